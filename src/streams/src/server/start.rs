//! Loading all streams at the start.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use gnatsd_core::quote::Printable;

use super::Streams;
use crate::api::{SECOND, StreamConfig};
use crate::catalogue;
use crate::files::{self, Directory, RESERVE_BYTES, Trust};
use crate::go_format::{self, GoStream};
use crate::interface::{Disk, LACKS_KEY, Mutant, Nanos, Phase, Usage};
use crate::member::Agent;
use crate::runtime::Job;
use crate::services::Services;
use crate::stream::Command;
use crate::tasks::LOADING_MAX;

/// Time between two log lines about the progress.
const PROGRESS_PERIOD: Nanos = 5 * SECOND;

/// Our streams, and those of a nats-server that cannot be imported, with the reasons. It is `None`
/// if the server must not start, because the store of that nats-server needs the operator.
type Inventory = Option<(Vec<Directory>, Vec<(GoStream, String)>)>;

/// Progress of the start.
pub(super) enum Start {
    /// A job lists the directories, imports streams, and finds out whether the disk has space.
    Finding(Job<(io::Result<Inventory>, bool)>),
    /// A job lists the store of a member, and finds out whether the disk has space.
    Joining(Job<(io::Result<catalogue::Inventory>, bool)>),
    Loading {
        waiting: Vec<Directory>,
        running: Rc<Cell<usize>>,
        logged_at: Nanos,
    },
    /// All streams are loaded. Their subscriptions may not be in effect yet.
    Loaded,
    /// The streams cannot be listed. None may be created, because its name could exist.
    Failed,
}

impl Start {
    pub(super) fn new(services: &Services) -> Self {
        let bytes = services.runtime().scaled(RESERVE_BYTES);
        let seed = services.runtime().random();
        let mutant = services.runtime().mutant();
        if services.is_clustered() {
            let member = services.runtime().server_name().to_owned();
            let system = services.options().system_account.clone();
            return Self::Joining(services.runtime().spawn(move |disk| {
                (
                    find_as_member(disk, &member, &system),
                    files::restore_reserve(disk, bytes),
                )
            }));
        }
        Self::Finding(services.runtime().spawn(move |disk| {
            let found = disk
                .unlock()
                .and_then(|()| files::replica::check_single(disk))
                .and_then(|()| files::find_streams(disk, Trust::AfterSync))
                .map(|mut directories| {
                    if mutant != Some(Mutant::FirstDirectoryWins) {
                        set_duplicates_aside(disk, &mut directories);
                    }
                    let refused = go_format::import_all(disk, &mut directories, seed)
                        .inspect_err(|error| log::error!("{error}"));
                    Some((directories, refused.ok()?))
                });
            (found, files::restore_reserve(disk, bytes))
        }))
    }

    pub(super) fn has_loaded(&self) -> bool {
        matches!(self, Self::Loaded | Self::Failed)
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self, Self::Failed)
    }
}

fn find_as_member(disk: &dyn Disk, member: &str, system: &str) -> io::Result<catalogue::Inventory> {
    disk.unlock()?;
    let mut streams = files::find_streams(disk, Trust::AfterSync)?;
    // Once there is a catalogue, it tells which directory is the right one.
    if files::replica::check_single(disk).is_ok() {
        set_duplicates_aside(disk, &mut streams);
    }
    catalogue::Inventory::take(disk, member, system, streams)
}

/// Leaves one directory for each stream. The others are renamed before any client is served, so
/// that neither a later start nor the deletion of the stream brings one of them back.
fn set_duplicates_aside(disk: &dyn Disk, directories: &mut Vec<Directory>) {
    for (duplicate, winner) in files::take_duplicates(disk, directories) {
        let outcome = match files::set_directory_aside(disk, &duplicate) {
            Ok(path) => format!("is set aside as {path}"),
            Err(error) => format!("cannot be set aside: {error}"),
        };
        let text = format!(
            "{} has the same stream as {}, and {outcome}",
            duplicate.path(),
            winner.path()
        );
        log::error!("{}", Printable(text.as_bytes()));
    }
}

impl Streams {
    pub(super) fn continue_start(&mut self) {
        let now = self.services.runtime().now();
        if let Start::Joining(job) = &self.start
            && let Some((inventory, has_space)) = job.take()
        {
            self.services.set_disk_full(!has_space, "");
            self.note_lock(&inventory);
            self.agent = Some(Agent::new(inventory, &mut self.local()).into());
            return self.finish_loading();
        }
        if let Start::Finding(job) = &self.start
            && let Some((found, has_space)) = job.take()
        {
            let Some(found) = found.transpose() else {
                self.phase = Phase::Stopped;
                return;
            };
            self.services.set_disk_full(!has_space, "");
            self.note_lock(&found);
            let found = found.inspect_err(|error| {
                log::error!("JetStream is unavailable until a restart: {error}")
            });
            let found = found.map(|(directories, refused)| {
                self.keep_names(refused);
                directories
            });
            self.start = found.map_or(Start::Failed, |waiting| Start::Loading {
                waiting,
                running: Rc::default(),
                logged_at: now,
            });
            self.open_links();
        }
        if let Start::Loading {
            waiting,
            running,
            logged_at,
        } = &mut self.start
        {
            let left = waiting.len() + running.get();
            let running = running.clone();
            if now - *logged_at >= PROGRESS_PERIOD {
                log::info!("JetStream is still loading {left} stream(s)");
                *logged_at = now;
            }
            for directory in
                waiting.split_off(waiting.len().saturating_sub(LOADING_MAX - running.get()))
            {
                self.local().load(directory, None, running.clone());
            }
            if left == 0 {
                self.finish_loading();
            }
        } else if self.is_subscribed() {
            self.phase = Phase::Running;
        }
    }

    fn note_lock<T>(&mut self, listed: &io::Result<T>) {
        let error = listed.as_ref().err().filter(|it| it.kind() == LACKS_KEY);
        self.locked = error.map(ToString::to_string);
    }

    /// Returns whether the streams are loaded, and all their subscriptions are in effect.
    pub(super) fn is_subscribed(&self) -> bool {
        self.start.has_loaded()
            && self.tasks.have_taken_input()
            && self.services.links().are_all_confirmed()
    }

    fn keep_names(&mut self, refused: Vec<(GoStream, String)>) {
        for (go_stream, reason) in refused {
            let account = self
                .accounts
                .find_or_add(&go_stream.account, &self.services);
            let config = StreamConfig {
                name: go_stream.name.clone(),
                ..StreamConfig::default()
            };
            self.spawn_empty(&account, config, |stream| {
                stream.keep_name(go_stream.record_file(), reason);
                None
            });
        }
    }

    fn finish_loading(&mut self) {
        self.start = Start::Loaded;
        self.open_links();
        self.tasks.send_to_all(|| Command::Attach);
        let mut usage = Usage::default();
        for account in self.accounts.all() {
            account.add_usage(&mut usage);
        }
        let Usage {
            streams,
            messages,
            consumers,
            ..
        } = usage;
        if streams > 0 {
            log::info!(
                "JetStream has loaded {streams} stream(s) with {messages} message(s) and {consumers} consumer(s)"
            );
        }
    }
}
