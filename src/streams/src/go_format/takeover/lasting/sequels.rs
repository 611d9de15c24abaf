//! A *sequel* is what a Raft log has behind the end of an older log of its stream.
//!
//! Only the member with the newer log has these entries, and only the one with the older log has
//! the messages that they may have removed.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

use super::ReadCopy;
use super::effects::{Effects, Log, can_displace};
use super::start::{Start, Supplement};
use crate::api::{Retention, StreamConfig};
use crate::format::LogPosition;
use crate::go_format::import::go_stream::GoStream;
use crate::go_format::import::progress::ImportProgress;
use crate::go_format::raft::{Extent, GoGroup};
use crate::go_format::snapshot::Snapshot;
use crate::go_format::takeover::arrivals::Arrivals;
use crate::go_format::takeover::volume::{GoCopy, Volume, different_gaps, tolerate};
use crate::interface::{Disk, Member};

/// What follows an older log.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Sequel {
    /// The snapshot, if it has replaced entries that the older log lacks.
    pub(super) start: Option<Start>,
    pub(super) effects: Effects,
}

/// What the volume of one member tells about the removals on others.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Sequels {
    /// The sequels by the key of the stream and by the member with the older log. `None` means that
    /// the files do not tell what that member has missed.
    logs: BTreeMap<String, BTreeMap<Member, Option<Sequel>>>,
    /// The jobs that work queues have passed on to the streams of this volume.
    pub(super) arrivals: Arrivals,
}

/// Returns whether only their age removes messages from a stream.
fn is_append_only(config: &StreamConfig) -> bool {
    config.deny_delete
        && config.deny_purge
        && config.retention == Retention::Limits
        && !can_displace(config)
}

/// Returns whether a majority of the `replicas` can have had an entry, although some of their
/// `logs` lack it. A missing log may have had any entry.
fn may_be_committed(place: LogPosition, logs: &[&Extent], replicas: usize) -> bool {
    let lacking = logs.iter().filter(|it| it.last < place).count();
    2 * lacking < replicas || logs.iter().any(|it| place.index <= it.committed)
}

/// Returns whether a copy has missed entries of the `other` one. The sequences decide first,
/// because nats-server can reset a log, whose terms and indexes then start again.
fn has_missed_entries(copy: &GoCopy, other: &GoCopy) -> bool {
    let is_shorter = |a: &GoCopy, b: &GoCopy| a.sequence_max() < b.end.sequence;
    let place = |it: &GoCopy| it.log().map(|it| it.last);
    is_shorter(copy, other) || (place(copy) < place(other) && !is_shorter(other, copy))
}

impl Sequel {
    /// Reads what an `older` copy has missed in the `group` of the `own` one. `logs` are those of
    /// all copies.
    fn read(
        group: &GoGroup,
        own: &GoCopy,
        older: &GoCopy,
        logs: &[&Extent],
        read_own: ReadCopy,
    ) -> io::Result<Option<Self>> {
        let config = &own.definition.config;
        if is_append_only(config) {
            return Ok(Some(Self::default()));
        }
        let (place, snapshot) = group.snapshot()?;
        let snapshot = Snapshot::decode(&snapshot);
        let log = Log {
            group,
            config,
            start: place,
            last_sequence: snapshot.last_seq,
        };
        // After a reset, the entries can leave out sequences. Those of a mirror may always do so.
        let is_complete = |last: u64, messages| {
            config.mirror.is_some() || last.saturating_add(messages) >= own.end.sequence
        };
        let counts = |place| may_be_committed(place, logs, config.replicas());
        if let Some(extent) = older.log().filter(|it| it.reaches(place)) {
            let is_missed = |it: LogPosition| it.index > extent.committed && !extent.has(it);
            if is_complete(older.sequence_max(), log.count(is_missed)?) {
                return Ok(Some(Self {
                    start: None,
                    effects: log.effects(|it| is_missed(it) && counts(it))?,
                }));
            }
        }
        if !snapshot.is_consistent() || !is_complete(snapshot.last_seq, log.count(|_| true)?) {
            return Ok(None);
        }
        let mut start = Start::new(&snapshot);
        let effects = log.effects(counts)?;
        let wanted = start.sequences(older).without(&older.held);
        if !(effects.subjects.is_empty() || wanted.is_empty() || start.is_unknown()) {
            let supplement = start.supplement.insert(Supplement::default());
            let mut is_wanted = wanted.tester();
            read_own(&mut |record| {
                if is_wanted(record.sequence) {
                    supplement.add(&record, &effects);
                }
                Ok(())
            })?;
        }
        Ok(Some(Self {
            start: Some(start),
            effects,
        }))
    }
}

impl Sequels {
    /// Reads the logs on the `own` volume that are newer than others, if the copies of their
    /// streams have different gaps.
    pub(crate) fn read(
        disk: &dyn Disk,
        own: &Volume,
        volumes: &[(Member, &Volume)],
        progress: &ImportProgress,
    ) -> io::Result<Self> {
        let others = Vec::from_iter(volumes.iter().map(|it| it.1));
        let mut all = Self {
            logs: BTreeMap::new(),
            arrivals: Arrivals::read(disk, own, &others, progress)?,
        };
        for (key, copy) in own.readable_copies() {
            let Some(group) = copy.log().and(own.group(disk, key)) else {
                continue;
            };
            if different_gaps(key, volumes.iter().map(|it| it.1)).is_empty() {
                continue;
            }
            let peers = volumes.iter().filter(|it| it.1.shares_group(own, key));
            let peers = Vec::from_iter(peers.filter_map(|it| Some((&it.0, it.1.copy(key)?))));
            let logs = Vec::from_iter(peers.iter().filter_map(|it| it.1.log()));
            for (member, older) in peers
                .into_iter()
                .filter(|it| has_missed_entries(it.1, copy))
            {
                let stream = GoStream::of_key(key);
                progress.begin(format!(
                    "reads what {member} has missed of {:?}",
                    stream.path()
                ));
                let sequel = Sequel::read(&group, copy, older, &logs, &|sink| {
                    stream.read_messages(disk, progress, sink)
                });
                let sequel = tolerate(&format!("the Raft log of {key:?}"), sequel)?;
                let stream = all.logs.entry(key.clone()).or_default();
                stream.insert(member.clone(), sequel.ok().flatten());
            }
        }
        Ok(all)
    }
}

/// Returns the sequels that lead from the log of a `member` to the newest one, or `None` if a part
/// is unknown. Entries tell more than a snapshot, which also lacks the messages that were lost.
/// Only the first sequel can have a snapshot, because that takes the place of all before it.
pub(super) fn chain<'a>(
    key: &str,
    member: &'a Member,
    all: &[(&'a Member, &Volume, &'a Sequels)],
) -> Option<Vec<&'a Sequel>> {
    let mut chain = Vec::new();
    let mut reached = member;
    // Each step reaches a newer log, so a chain needs no member twice.
    for _ in all {
        let offers = all.iter().filter_map(|(sender, volume, sequels)| {
            let offered = sequels.logs.get(key)?;
            let mut sequel = offered.get(reached)?.as_ref();
            // A snapshot comes with the supplement for its receiver.
            if sequel.is_some_and(|it| it.start.is_some()) {
                let direct = offered.get(member).and_then(Option::as_ref);
                sequel = direct.filter(|it| it.start.is_some()).or(sequel);
            }
            Some((*sender, sequel, volume.copy(key)?.log()?.last))
        });
        let Some((sender, sequel, _)) =
            offers.max_by_key(|(_, sequel, last)| (sequel.map(|it| it.start.is_none()), *last))
        else {
            break;
        };
        if sequel?.start.is_some() {
            chain.clear();
        }
        chain.push(sequel?);
        reached = sender;
    }
    Some(chain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go_format::takeover::tail::Tail;

    fn log(last: LogPosition, committed: u64) -> Extent {
        let mut log = Extent::default();
        log.last = last;
        log.committed = committed;
        log
    }

    #[test]
    fn entry_counts_unless_half_of_the_replicas_lack_it() {
        let [old, new, committed] = [
            log((1, 4).into(), 3),
            log((1, 5).into(), 4),
            log((1, 6).into(), 5),
        ];
        for (logs, replicas, expected) in [
            (&[&new, &new, &old][..], 3, true),
            (&[&new, &old, &old], 3, false),
            (&[&committed, &old, &old], 3, true),
            (&[&new, &old], 3, true),
            (&[&new, &old], 2, false),
        ] {
            assert_eq!(may_be_committed((1, 5).into(), logs, replicas), expected);
        }
    }

    /// Returns a copy whose blocks and log have come to these sequences.
    fn copy(index: u64, stored: u64, logged: u64) -> GoCopy {
        let mut copy = GoCopy::default();
        copy.definition.config.num_replicas = 3;
        copy.end.sequence = stored;
        copy.tail = Some(Tail {
            extent: log((1, index).into(), index),
            sequence_max: logged,
            ..Tail::default()
        });
        copy
    }

    #[test]
    fn log_that_has_not_seen_a_stored_sequence_is_behind_whatever_its_index() {
        for (older, newer) in [
            (copy(4, 9, 9), copy(5, 9, 9)),
            (copy(4, 9, 9), copy(5, 2, 9)),
            (copy(0, 9, 0), copy(5, 9, 9)),
            (copy(32, 69, 70), copy(4, 142, 142)),
        ] {
            assert!(has_missed_entries(&older, &newer) && !has_missed_entries(&newer, &older));
        }
    }

    #[test]
    fn log_reaches_a_snapshot_that_has_only_an_election_more() {
        for (committed, snapshot, expected) in [
            (3, (1, 4), true),
            (3, (2, 4), true),
            (3, (3, 4), false),
            (4, (2, 5), false),
            (4, (3, 5), true),
            (3, (3, 5), false),
            (4, (3, 6), false),
        ] {
            let found = log((2, 4).into(), committed).reaches(snapshot.into());
            assert_eq!(found, expected, "{snapshot:?}");
        }
    }

    /// The logs of `a`, `b` and `c` end in this order. For the older logs, `c` has the given
    /// sequels, and `b` has one with entries. Each sequel has a number.
    #[test]
    fn chain_prefers_entries_and_ends_at_the_newest_log() {
        let sequel = |number, has_snapshot: bool| Sequel {
            start: has_snapshot.then(Start::default),
            effects: Effects {
                purged_end: number,
                ..Effects::default()
            },
        };
        let members = ["a", "b", "c"].map(Member::from);
        let volumes = [1, 2, 3].map(|index| Volume {
            copies: [("S".to_owned(), Ok(copy(index, 0, 0)))].into(),
            ..Volume::default()
        });
        for (for_a, for_b, expected) in [
            (Some(false), Some(false), Some(vec![2])),
            (Some(true), Some(false), Some(vec![1, 3])),
            (Some(true), Some(true), Some(vec![2])),
            (None, Some(true), Some(vec![3])),
            (None, None, None),
        ] {
            let of_c = vec![for_a.map(|it| sequel(2, it)), for_b.map(|it| sequel(3, it))];
            let sequels = [vec![], vec![Some(sequel(1, false))], of_c].map(|it| Sequels {
                logs: [("S".to_owned(), members.iter().cloned().zip(it).collect())].into(),
                ..Sequels::default()
            });
            let all = [0, 1, 2].map(|at| (&members[at], &volumes[at], &sequels[at]));
            let numbers =
                |chain: Vec<&Sequel>| chain.iter().map(|it| it.effects.purged_end).collect();
            assert_eq!(chain("S", &members[0], &all).map(numbers), expected);
            assert_eq!(chain("S", &members[2], &all).map(numbers), Some(vec![]));
        }
    }
}
