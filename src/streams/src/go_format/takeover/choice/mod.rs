//! Which copy of each stream a cluster takes from its volumes. All members compute the same result.
//! CLUSTER.md in this crate has the rules.

mod consumers;
mod copied;
mod divergence;
mod memory;
#[cfg(test)]
mod tests;
mod updates;
mod witnesses;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::Serialize;

use super::assignments::{Assignment, Assignments};
use super::comparison::Comparison;
use super::tail::Tail;
use super::volume::{GoCopy, Volume};
use crate::api::{Retention, SECOND, StreamConfig};
use crate::files::StreamDefinition;
use crate::format::{Record, Runs, TimedSequence};
use crate::go_format::content::SavedConsumer;
use crate::go_format::feeds::go_copy;
use crate::go_format::import::go_stream::GoStream;
use crate::go_format::import::go_stream::check_stored;
use crate::interface::{Member, Nanos};
use crate::subjects::Filter;

/// Time by which the creation times of two copies may differ.
const CREATION_SPREAD: Nanos = 2 * SECOND;

/// What becomes of one stream.
#[derive(Default, Serialize)]
pub(super) struct Choice<'a> {
    pub(super) key: &'a str,
    pub(super) definition: StreamDefinition,
    /// The members that get the stream. The first one imports it.
    pub(super) holders: Vec<Member>,
    /// The members whose copies were compared. Any other copy is unreadable, or has other messages.
    #[serde(skip)]
    pub(super) compared: Vec<Member>,
    /// The copy of the first holder. Without one, the stream is empty.
    pub(super) copy: Option<&'a GoCopy>,
    /// The tail of that copy, if it is imported.
    pub(super) tail: Option<&'a Tail>,
    /// The index up to which a majority may have the Raft log of that copy.
    pub(super) confirmed: u64,
    /// The sequences whose removal may be only in the Raft logs, or on another replica.
    removed: Vec<Range<u64>>,
    /// See [`GoCopy::finished`].
    finished: Vec<Range<u64>>,
    pub(super) consumers: BTreeMap<String, SavedConsumer>,
    /// Names of the consumers whose state is lost.
    pub(super) restarted: BTreeSet<String>,
    /// Whether an update since the index may have raised the limit for each subject.
    pub(super) may_be_raised: bool,
    /// The sequences about which the copies disagree without a cause.
    disputed: Runs,
    /// Why the stream stays offline until an operator decides.
    pub(super) doubt: Option<String>,
    pub(super) warnings: Vec<String>,
}

impl Choice<'_> {
    pub(super) fn add_doubt(&mut self, reason: String) {
        let earlier = self.doubt.take().map(|it| it + ". Also, ");
        self.doubt = Some(earlier.unwrap_or_default() + &reason);
    }

    /// Returns whether the stream has changed after the index of its copy, as before a kill.
    pub(super) fn is_inexact(&self) -> bool {
        self.tail.is_some() || self.copy.is_some_and(|it| !it.is_clean)
    }

    /// Returns the time of the first message that this index lacks.
    pub(super) fn unindexed_since(&self) -> Option<Nanos> {
        let stored = self.copy?.unindexed.first_time;
        stored.or(self.tail.map(|it| it.first_time))
    }

    /// Returns the time of the last message.
    pub(super) fn last_time(&self) -> Nanos {
        let stored = self.copy.map_or(0, |it| it.end.last_time);
        self.tail.map_or(stored, |it| it.time)
    }

    pub(super) fn has_removals(&self) -> bool {
        !self.removed.is_empty() || !self.finished.is_empty()
    }

    /// Returns a function that tells whether a restart of nats-server would remove a message.
    pub(super) fn removals(&self) -> impl Fn(&Record) -> bool {
        let [removed, finished] =
            [&self.removed, &self.finished].map(|it| Runs::from_unordered(it.clone()).searcher());
        let consumers = self.consumers.values();
        let consumers =
            Vec::from_iter(consumers.map(|it| (it, Filter::new(it.definition.config.filters()))));
        // The tail also has messages without interest, which must not displace others.
        let needs_room = self.definition.config.retention == Retention::Interest
            && self.tail.is_some_and(|it| it.overflows);
        move |record| {
            let mut matching = consumers.iter().filter(|it| it.1.matches(record.subject));
            removed.contains(record.sequence)
                || ((needs_room || finished.contains(record.sequence))
                    && matching.all(|it| it.0.has_passed(record.sequence)))
        }
    }
}

#[derive(Clone, Copy)]
struct Candidate<'a> {
    member: &'a Member,
    volume: &'a Volume,
    comparison: &'a Comparison,
    copy: &'a GoCopy,
    /// Whether the server knew the last members of the stream. If not, it has missed what followed.
    knows_group: bool,
}

/// The volumes of all members.
pub(super) struct Volumes<'a> {
    all: &'a [(Member, &'a Volume, &'a Comparison)],
    /// The name of the cluster, if it is one of several.
    cluster: Option<&'a str>,
    /// The last state of the cluster that any volume has.
    last_known: Option<&'a Assignments>,
    /// The final state of the cluster. It is known only if a majority of the volumes has a state.
    newest: Option<&'a Assignments>,
}

impl<'a> Volumes<'a> {
    /// Compares `all`, which must be in the order of the names. Fails if the cluster had more
    /// servers, unless they are overdue and a minority.
    pub(super) fn new(
        all: &'a [(Member, &'a Volume, &'a Comparison)],
        cluster: Option<&'a str>,
        are_overdue: bool,
    ) -> Result<Self, String> {
        let known = || all.iter().filter_map(|it| it.1.assignments.as_ref());
        let last_known = known().max_by_key(|it| it.place);
        let servers = last_known.map_or(0, |it| it.servers_of(cluster));
        let newest = last_known.filter(|_| 2 * known().count() > servers);
        if all.len() < servers && !(are_overdue && newest.is_some()) {
            return Err(format!(
                "the cluster had {servers} servers, but only {} members are connected. If this \
                 lasts for more than a minute, start the others, with an empty store for a lost one",
                all.len()
            ));
        }
        Ok(Self {
            all,
            cluster,
            last_known,
            newest,
        })
    }

    /// Returns the keys of the streams whose group has this kind of `store`.
    fn assigned(&self, store: &str) -> impl Iterator<Item = &'a String> {
        let cluster = self.cluster;
        self.last_known
            .into_iter()
            .flat_map(move |it| it.streams_of(cluster))
            .filter(move |it| it.1.group.store == store)
            .map(|it| it.0)
    }

    /// Decides about all streams. `domain` is that of the cluster.
    pub(super) fn choose_all(&self, domain: &str) -> Vec<Choice<'a>> {
        let keys = BTreeSet::from_iter(
            self.all
                .iter()
                .flat_map(|it| it.1.copies.keys())
                .chain(self.assigned("file"))
                .chain(self.assigned("memory")),
        );
        let mut choices = Vec::from_iter(keys.iter().map(|key| {
            self.choose_in_memory(key)
                .unwrap_or_else(|| self.choose(key))
        }));
        let in_memory = BTreeSet::from_iter(self.assigned("memory"));
        let is_lost = |[its_domain, account, name]: [&str; 3]| {
            its_domain == domain && in_memory.contains(&format!("{account}/{name}"))
        };
        choices.sort_by_key(|it| it.definition.created);
        let mut rest = &mut choices[..];
        while let Some(choice) = rest.split_off_first_mut() {
            let own = &choice.definition;
            let later = rest
                .iter()
                .filter(|it| it.doubt.is_none() && it.definition.account == own.account);
            if own
                .config
                .check_overlap(later.map(|it| &it.definition.config))
                .is_err()
            {
                choice
                    .doubt
                    .get_or_insert("a later stream has its subjects".to_owned());
            }
            // The consumer of a mirror or source in memory would hold all messages.
            choice
                .consumers
                .retain(|_, it| !go_copy(&it.definition.config).is_some_and(is_lost));
        }
        choices
    }

    /// Returns the last state of a stream in files, if that is certain.
    fn assignment(&self, key: &str) -> Option<&'a Assignment> {
        self.newest?
            .streams
            .get(key)
            .filter(|it| it.group.store == "file")
    }

    fn choose(&self, key: &'a str) -> Choice<'a> {
        let assignment = self.assignment(key);
        let all = Vec::from_iter(self.all.iter().filter_map(|(member, volume, comparison)| {
            Some(Candidate {
                member,
                volume,
                comparison,
                copy: volume.copy(key)?,
                knows_group: volume.assignment(key).map(|it| &it.group)
                    == assignment.map(|it| &it.group),
            })
        }));
        let mut copies = same_stream(key, &all, assignment);
        let warnings = remove_abandoned(key, &mut copies, assignment);
        let Some(defining) = copies.iter().max_by_key(|it| {
            let votes = count(&copies, |other| {
                other.definition.config == it.copy.definition.config
            });
            (it.knows_group, votes, it.volume.place())
        }) else {
            let mut all = self.all.iter();
            let error = all.find_map(|it| it.1.copies.get(key)?.as_ref().err());
            return self.without_copy(key, error);
        };
        let mut definition = defining.copy.definition.clone();
        definition.created = assignment.map_or(definition.created, |it| it.created);
        let replicas = definition.config.replicas();
        rank(key, &mut copies);
        let tail = longest_tail(&copies, replicas);
        if let Some((at, _)) = tail.filter(|it| it.1.is_plain) {
            copies.swap(0, at);
        }
        let tail = tail.map(|it| it.1);
        let retention = definition.config.retention;
        let doubt = self.doubt_about_copies(key, &copies, all.len(), replicas);
        let mut choice = Choice {
            key,
            definition,
            compared: copies.iter().map(|it| it.member.clone()).collect(),
            copy: Some(copies[0].copy),
            tail: tail.filter(|it| it.is_plain),
            finished: copies
                .iter()
                .filter(|it| it.copy.definition.config.retention == retention)
                .flat_map(|it| it.copy.finished.clone())
                .collect(),
            warnings,
            doubt: doubt.or_else(|| doubt_about_messages(&copies, tail)),
            ..Choice::default()
        };
        choice.add_consumers(&copies, assignment);
        choice.compare(&mut copies);
        let tail = choice.tail;
        let logs = tail.into_iter().chain(majority_log(&copies, replicas));
        choice.removed = logs.flat_map(|it| it.removed.clone()).collect();
        choice.judge_copied(&copies);
        choice.confirmed = tail.map_or(confirmed_index(&copies, replicas), |it| {
            it.extent.last.index
        });
        choice.holders = Vec::from_iter(copies.iter().take(replicas).map(|it| it.member.clone()));
        choice.may_be_raised = choice.suspects_lower_limit(&copies);
        choice
    }

    /// Returns why these `copies` may not be the last stream with their key, which was `found` on
    /// so many volumes.
    fn doubt_about_copies(
        &self,
        key: &str,
        copies: &[Candidate],
        found: usize,
        replicas: usize,
    ) -> Option<String> {
        let assignment = self.assignment(key);
        let names = Vec::from_iter(copies.iter().map(|it| &**it.member)).join(", ");
        if self.newest.is_some() && assignment.is_none() {
            Some(format!(
                "nats-server had deleted it, but it was still on {names}"
            ))
        } else if assignment.is_none() && 2 * copies.len() <= found {
            Some(format!(
                "the volumes have different streams with its name. This one is from {names}"
            ))
        } else if 2 * copies.len() <= replicas {
            Some(format!(
                "it had {replicas} replicas, but was readable only on {names}, so it may be \
                 deleted or incomplete"
            ))
        } else if copies
            .iter()
            .all(|it| it.shares_server(key, assignment) == Some(false))
        {
            Some(format!(
                "nats-server had given it to other servers, but it was readable only on {names}, \
                 so it may be incomplete"
            ))
        } else {
            None
        }
    }

    /// Returns an empty stream that keeps the name, so that no client creates it unnoticed.
    fn without_copy(&self, key: &'a str, error: Option<&String>) -> Choice<'a> {
        let GoStream { account, name } = GoStream::of_key(key);
        let mut config = StreamConfig {
            name,
            ..StreamConfig::default()
        };
        // This only fills in the defaults.
        let _ = check_stored(&mut config);
        Choice {
            key,
            definition: StreamDefinition {
                account,
                config,
                ..StreamDefinition::default()
            },
            holders: Vec::from_iter(
                self.all
                    .iter()
                    .find(|it| !it.1.copies.is_empty() || it.1.digest() != 0)
                    .map(|it| it.0.clone()),
            ),
            doubt: Some(format!(
                "only its name is imported, because {}",
                error.map_or("no volume has its files", |it| it)
            )),
            ..Choice::default()
        }
    }
}

/// Returns the copies of the assigned stream, or else those of the last one with this key.
fn same_stream<'a>(
    key: &str,
    all: &[Candidate<'a>],
    wanted: Option<&Assignment>,
) -> Vec<Candidate<'a>> {
    let latest = all
        .iter()
        .map(|it| it.copy.definition.created)
        .max()
        .unwrap_or(0);
    let is_same = |Candidate { volume, copy, .. }: &Candidate| {
        let last_seen = copy.definition.created.max(copy.end.last_time);
        match (wanted, &volume.assignments) {
            (Some(wanted), Some(own)) => {
                let is_leftover = own.recently_removed.contains(key)
                    && !copy.is_clean
                    && last_seen < wanted.created.min(latest.saturating_sub(CREATION_SPREAD));
                !is_leftover
                    && own
                        .streams
                        .get(key)
                        .is_some_and(|it| it.is_same_stream(wanted))
            }
            _ => {
                last_seen >= latest
                    || copy.definition.created >= latest.saturating_sub(CREATION_SPREAD)
            }
        }
    };
    all.iter().copied().filter(is_same).collect()
}

impl Candidate<'_> {
    /// Returns whether the group that this server knew has a server in common with the `last` one.
    fn shares_server(&self, key: &str, last: Option<&Assignment>) -> Option<bool> {
        let own = self.volume.assignment(key)?.group.peers.as_ref()?;
        Some(last?.group.peers().any(|it| own.contains(it)))
    }
}

/// Removes the copies whose sequences the stream has used again without their server, as after a
/// `peer-remove`. Returns a warning for each one with messages.
fn remove_abandoned(
    key: &str,
    copies: &mut Vec<Candidate>,
    last: Option<&Assignment>,
) -> Vec<String> {
    let current = copies
        .iter()
        .filter(|it| last.is_some() && it.knows_group && it.copy.end.sequence > 0);
    let current = Vec::from_iter(current.map(|it| it.copy));
    let is_abandoned = |old: &mut Candidate| {
        let was_alone = old.copy.definition.config.replicas() == 1
            && old.shares_server(key, last) != Some(true);
        let is_contradicted = old.copy.ends.is_some_and(|[_, last]| {
            let mut ends = current.iter().filter_map(|it| it.ends).flatten();
            ends.any(|it| it.sequence <= last.sequence && it.time > last.time)
        });
        !old.knows_group && !current.is_empty() && (was_alone || is_contradicted)
    };
    let abandoned = copies
        .extract_if(.., is_abandoned)
        .filter(|it| !it.copy.held.is_empty());
    Vec::from_iter(abandoned.map(|it| {
        format!(
            "nats-server had gone on without the copy on {}, whose {} messages stay only in its \
             old files",
            it.member,
            it.copy.held.count()
        )
    }))
}

fn count(copies: &[Candidate], is_counted: impl Fn(&GoCopy) -> bool) -> usize {
    copies.iter().filter(|it| is_counted(it.copy)).count()
}

/// Puts the best copy first.
fn rank(key: &str, copies: &mut [Candidate]) {
    let all = copies.to_vec();
    let knows_limits = |own: &Candidate| !all.iter().any(|it| own.has_missed_limits(key, it));
    copies.sort_by_key(|own| {
        let Candidate { member, copy, .. } = own;
        let ahead = count(&all, |it| {
            let both = copy.tail.as_ref().zip(it.tail.as_ref());
            both.is_some_and(|(own, other)| own.extent.is_behind(&other.extent))
        });
        // A copy that has missed a lower limit looks like a killed one, whose messages return.
        let agreeing = all.iter().filter(|it| {
            (it.copy.end.sequence, &it.copy.held, it.copy.checksum)
                == (copy.end.sequence, &copy.held, copy.checksum)
                && knows_limits(it)
        });
        // This spreads the imports of equal copies over the members.
        let lot = crc32fast::hash(format!("{member}{key}").as_bytes());
        Reverse((
            copy.end.sequence,
            copy.first_lost.is_none(),
            own.knows_group,
            2 * agreeing.count() > all.len(),
            ahead == 0,
            knows_limits(own),
            copy.is_clean,
            copy.held.count(),
            lot,
        ))
    });
}

/// Returns the newest tail with the place of its copy, if a majority may have logged messages
/// behind the first copy. Only such messages can be acknowledged.
fn longest_tail<'a>(copies: &[Candidate<'a>], replicas: usize) -> Option<(usize, &'a Tail)> {
    let stored = copies[0].copy;
    let tails = copies
        .iter()
        .enumerate()
        .filter_map(|(at, it)| Some((at, it.copy.tail.as_ref()?)));
    let (ahead, others): (Vec<_>, Vec<_>) =
        tails.partition(|(_, it)| stored.end.precedes(it.last, it.time, it.is_in_batch));
    let possible = ahead.len().max(replicas.saturating_sub(others.len()));
    ahead
        .into_iter()
        .max_by_key(|(at, it)| (it.extent.last, it.is_plain, Reverse(*at)))
        .filter(|_| 2 * possible > replicas)
}

/// Returns the longest log that a majority has. Its removals can be confirmed.
fn majority_log<'a>(copies: &[Candidate<'a>], replicas: usize) -> Option<&'a Tail> {
    let current = copies.iter().filter(|it| it.knows_group);
    let mut logs = Vec::from_iter(current.filter_map(|it| it.copy.tail.as_ref()));
    logs.sort_by_key(|it| Reverse(it.extent.last));
    let middle = logs.get(replicas / 2)?;
    logs[0].extent.has(middle.extent.last).then_some(middle)
}

/// Returns the index up to which the log of the first copy is known to be committed or shared.
fn confirmed_index(copies: &[Candidate], replicas: usize) -> u64 {
    let Some(own) = copies[0].copy.tail.as_ref().map(|it| &it.extent) else {
        return 0;
    };
    let shared = majority_log(copies, replicas).map(|it| it.extent.last);
    let shared = shared.filter(|it| copies[0].knows_group && it.term == own.last.term);
    own.committed.max(shared.map_or(0, |it| it.index))
}

/// Returns why the first copy may lack acknowledged messages that the volumes have.
fn doubt_about_messages(copies: &[Candidate], tail: Option<&Tail>) -> Option<String> {
    if tail.is_some_and(|it| !it.is_plain) {
        return Some(
            "it lacks its last messages, which only a restart of nats-server can store".to_owned(),
        );
    }
    let GoCopy { ends, end, .. } = copies[0].copy;
    // The time of a removed message can be missing, or come from another clock.
    let removed = (end.last_time > 0).then(|| TimedSequence {
        sequence: end.sequence,
        time: end.last_time.saturating_add(CREATION_SPREAD),
    });
    let last = ends.map(|[_, last]| last).or(removed);
    let has_reused_sequence = |other: &GoCopy| {
        let both = last.zip(other.ends);
        both.is_some_and(|(own, [_, other])| {
            other.sequence <= own.sequence && other.time > own.time
        })
    };
    if 2 * count(copies, has_reused_sequence) > copies.len() {
        return Some(format!(
            "its longest copy is on {}, but the others have younger messages",
            copies[0].member
        ));
    }
    let first_lost = copies[0].copy.first_lost?;
    let other = copies[1..]
        .iter()
        .find(|it| first_lost <= it.copy.end.sequence)?;
    Some(format!(
        "its newest copy is damaged, and {} may have the missing messages",
        other.member
    ))
}
