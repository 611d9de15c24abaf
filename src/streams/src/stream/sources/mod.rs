//! Mirrors and sources.
//!
//! A [`SourceReader`] copies one other stream, its *origin*. It is a client of that stream: it
//! creates a push consumer through the API, also in another account. At any gap it creates a new
//! one that starts behind the last copy, so no message is missed or doubled while the origin keeps
//! its history. A *copy* is such a stored message, or the mirror or source that has it. SOURCES.md
//! in this crate has the rules.
//!
//! | file | content |
//! | --- | --- |
//! | `reader/` | the client, with its phases |
//! | `calls.rs`, `answers.rs` | what the stream does with the answers of an origin |
//! | `verdict.rs`, `copying.rs` | whether a delivery is stored, and storing it |
//! | `rollback.rs`, `search.rs`, `trial.rs` | following an origin that uses sequences again |
//! | `refetched.rs`, `recent.rs`, `prints.rs` | recognizing repeats by their content |
//! | `resets.rs` | the floor of a durable consumer |
//! | `continuity.rs`, `lost_end.rs` | the side of the origin |

mod answers;
mod calls;
pub(super) mod continuity;
mod copying;
mod delivery;
mod lost_end;
mod prints;
mod reader;
mod recent;
mod refetched;
mod resets;
mod rollback;
mod search;
mod trial;
mod verdict;

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::Deserialize;
use serde_json::Value;

use self::calls::{Repeats, SourceCalls};
use self::reader::{SourceReader, SourceSpec};
use super::publish::{Buffers, Intake};
use crate::api::{ApiError, SourceInfo, Time};
use crate::commit::{Committer, Gate};
use crate::contents::Contents;
use crate::format::SEQUENCE_MAX;
use crate::interface::Nanos;
use crate::links::protocol::Message;
use crate::runtime::NEVER;
use crate::services::Account;
use crate::store::Fault;

/// Most consumers that one run of the timers creates.
const STARTS_MAX: usize = 256;

/// Returns a text that tells a stream from the other copies of its origins, on any server.
fn identity(account: &Account, contents: &Contents) -> String {
    // A stream in memory is created anew after each start, and then takes over its old consumers.
    let created = contents.directory().map_or(0, |_| contents.created());
    let domain = &account.services().options().domain;
    format!(
        "{domain} {} {} {created}",
        account.name(),
        contents.config().name
    )
}

/// Works like [`identity`], with the server in place of the creation time.
///
/// A copy in files deletes the consumer of an earlier one with its site. Cloned sites have equal
/// names, so it names this start of the server. A copy in memory must be known after a restart.
fn site(account: &Account, contents: &Contents) -> Option<String> {
    let options = account.services().options();
    let server = match contents.directory() {
        Some(_) => &options.site.run_id,
        None => &options.site.server_name,
    };
    let server = Some(server).filter(|it| !it.is_empty())?;
    Some(format!(
        "{server} {} {} {}",
        options.domain,
        account.name(),
        contents.config().name
    ))
}

/// Returns the sequence after which a new consumer with this `info` starts.
fn start_of(info: &Value) -> u64 {
    let reset = info["reset_seq"].as_u64().map(|it| it.saturating_sub(1));
    let passed = reset.or(info["delivered"]["stream_seq"].as_u64());
    passed.unwrap_or(0).min(SEQUENCE_MAX / 2)
}

/// Returns the time of the origin in an `answer`. Version 2.9 tells only that of a new consumer.
fn time_of(answer: &Value) -> Option<Nanos> {
    let time = Time::deserialize(answer.get("ts").unwrap_or(&answer["created"]));
    time.ok().map(|it| it.0)
}

/// The readers of a stream, in the order of its configuration and of its positions.
pub(super) struct Sources {
    account: Rc<Account>,
    readers: Vec<SourceReader>,
    /// Number of connections to other servers that the readers have been told of.
    connections: u64,
    repeats: Repeats,
}

impl Sources {
    pub(super) fn new(account: Rc<Account>) -> Self {
        Self {
            connections: account.services().connections(),
            account,
            readers: Vec::new(),
            repeats: Repeats::default(),
        }
    }

    /// Starts and stops readers so that they match a configuration.
    pub(super) fn configure(&mut self, contents: &mut Contents, gate: &mut Gate) {
        let config = contents.config().clone();
        if self.repeats.trial.is_some() {
            self.stop();
        }
        let old = self
            .readers
            .drain(..)
            .map(|it| (it.spec().key().to_owned(), it));
        let mut old = BTreeMap::from_iter(old);
        for source in config.origins() {
            let spec = SourceSpec::new(source, config.mirror.is_some(), &self.account);
            let mut reader = old.remove(spec.key()).unwrap_or_default();
            reader.configure(spec);
            if contents.positions().get(self.readers.len()).take_reset() {
                reader.stop(&self.account);
            }
            self.readers.push(reader);
        }
        for reader in old.values_mut() {
            reader.leave(&self.account, gate);
        }
    }

    /// Gives up all consumers, because the stream is deleted.
    pub(super) fn leave(&mut self, gate: &mut Gate) {
        for reader in &mut self.readers {
            reader.leave(&self.account, gate);
        }
    }

    /// Ends all requests. The next run of the timers starts new ones.
    pub(super) fn stop(&mut self) {
        self.repeats.trial = None;
        self.repeats.recent = None;
        for reader in &mut self.readers {
            reader.comparison().demand_search();
            reader.stop(&self.account);
        }
    }

    pub(super) fn next_timer(&self) -> Nanos {
        let times = self.readers.iter().map(SourceReader::due);
        times.min().unwrap_or(NEVER)
    }

    /// Confirms the copies, and sends the requests that are due.
    pub(super) fn run_timers(&mut self, contents: &mut Contents, gate: &mut Gate) {
        let connections = self.account.services().connections();
        if std::mem::replace(&mut self.connections, connections) != connections {
            self.readers.iter_mut().for_each(SourceReader::hurry);
        }
        let Repeats {
            trial,
            recent,
            prints,
        } = &mut self.repeats;
        recent.take_if(|it| it.has_expired(self.account.runtime().now()));
        prints.end_refills_if(|| {
            (0..self.readers.len()).all(|it| {
                trial
                    .as_ref()
                    .unwrap_or(contents.positions().get(it))
                    .lost()
                    .is_empty()
            })
        });
        let mut starts = 0;
        for (index, reader) in self.readers.iter_mut().enumerate() {
            if reader.due() > self.account.runtime().now() || starts == STARTS_MAX {
                reader.confirm(
                    trial.as_ref().unwrap_or(contents.positions().get(index)),
                    gate,
                );
                continue;
            }
            let owner = reader::Owner {
                name: contents.config().name.clone(),
                identity: identity(&self.account, contents),
                site: site(&self.account, contents),
                is_in_memory: contents.directory().is_none(),
            };
            let is_mirror = reader.spec().is_mirror();
            let last = contents.store().last();
            let last_time = contents.store().last_time();
            let position = contents.positions().get(index);
            if is_mirror {
                position.follow_mirror(last, last_time);
            }
            if reader.origin().is_old() {
                position.forget_go_consumer();
            }
            position.prepare(is_mirror, last_time);
            reader.start(
                trial.as_ref().unwrap_or(position),
                &owner,
                &self.account,
                gate,
            );
            starts += 1;
        }
    }

    pub(super) fn infos(&self) -> Vec<SourceInfo> {
        let now = self.account.runtime().now();
        let mut infos = Vec::from_iter(self.readers.iter().map(|reader| reader.info(now)));
        if let Some(trial) = &self.repeats.trial {
            infos[0].error.get_or_insert(match trial.may_get_repeats() {
                true => ApiError::ORIGIN_CATCHES_UP,
                false => ApiError::ORIGIN_DIFFERS,
            });
        }
        infos
    }

    /// Returns the handlers of the reader whose open request has the `id` of a message. Handles the
    /// message if it belongs to a sweep instead. One for an earlier request is ignored, because
    /// the next consumer starts at the position.
    #[inline]
    fn calls<'a>(
        &'a mut self,
        id: u64,
        message: Message,
        contents: &'a mut Contents,
        committer: &'a mut Committer,
    ) -> Option<SourceCalls<'a>> {
        let account = &*self.account;
        account.runtime().charge(self.readers.len());
        let Some(index) = self.readers.iter().position(|it| it.has_request(id)) else {
            let index = self.readers.iter().position(|it| it.has_sweep(id))?;
            let position = contents.positions().get(index);
            self.readers[index].go_on_with_sweep(message, position, account, committer);
            return None;
        };
        Some(SourceCalls {
            account,
            reader: &mut self.readers[index],
            index,
            repeats: &mut self.repeats,
            contents,
            committer,
        })
    }

    /// Handles an answer of an origin.
    pub(super) fn handle_answer(
        &mut self,
        id: u64,
        message: Message,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        if let Some(mut calls) = self.calls(id, message, contents, committer) {
            calls.handle_answer(message);
        }
    }

    /// Handles a message from a consumer on an origin.
    pub(super) async fn copy(
        &mut self,
        id: u64,
        message: Message<'_>,
        intake: &Intake,
        contents: &mut Contents,
        committer: &mut Committer,
        buffers: &mut Buffers,
    ) -> Result<(), Fault> {
        match self.calls(id, message, contents, committer) {
            Some(mut calls) => calls.copy(message, intake, buffers).await,
            None => Ok(()),
        }
    }
}
