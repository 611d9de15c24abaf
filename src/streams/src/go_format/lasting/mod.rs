//! The *lasting* messages of a copy: those that nothing on its volume, and nothing in the newer
//! logs of other volumes, can have removed.
//!
//! Another copy lacks such a message only if the replicas have diverged, or by an update or a
//! consumer that this one has missed. The rules here overestimate removals, so they must never
//! remove a message.

mod effects;
mod limits;
mod sequels;

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

use super::assignments::Assignment;
use super::content::{SavedConsumer, has_expired};
use super::purges::Purges;
use super::raft::GoGroup;
use super::snapshot::Snapshot;
use super::volume::{GoCopy, Volume, have_different_gaps, tolerate};
use crate::api::{ConsumerConfig, Retention, StreamConfig};
use crate::format::{Record, Runs, Searcher};
use crate::interface::{Disk, Member, Nanos};
use crate::subjects::{Filter, FilterIndex};
use effects::{Change, Effects, Log};
use limits::{Limits, Start};
pub(crate) use sequels::Sequels;
use sequels::{Sequel, chain};

/// The lasting messages of one copy.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Lasting {
    /// The messages of the copy that are not lasting.
    pub(super) suspects: Runs,
    /// The sequence before which the others may be removed after all, but only with all earlier
    /// ones.
    pub(super) trimmed_end: u64,
    /// The sequence before which they are older than the group, and may have been displaced then.
    pub(super) unlogged_end: u64,
    /// Whether the log of the copy lacks entries that may have removed a message.
    pub(super) is_outdated: bool,
}

/// The consumers of a work queue or an interest stream.
struct Consumers<'a> {
    retention: Retention,
    /// The filters, by the places in `states`.
    filters: FilterIndex,
    /// `None` if another volume has the state.
    states: Vec<Option<&'a SavedConsumer>>,
    found: Vec<u64>,
}

impl<'a> Consumers<'a> {
    fn new(
        retention: Retention,
        assignment: Option<&Assignment>,
        saved: &'a BTreeMap<String, SavedConsumer>,
    ) -> Self {
        let mut filters = FilterIndex::default();
        let mut states = Vec::new();
        for (id, (name, it)) in (0..).zip(assignment.iter().flat_map(|it| &it.consumers)) {
            let config = ConsumerConfig::deserialize(&it.consumer).unwrap_or_default();
            filters.set(&Filter::new(config.filters()), id, true);
            states.push(saved.get(name));
        }
        Self {
            retention,
            filters,
            states,
            found: Vec::new(),
        }
    }

    fn have_finished(&mut self, record: &Record) -> bool {
        if self.retention == Retention::Limits {
            return false;
        }
        self.filters.find(record.subject, &mut self.found);
        let mut states = self.found.iter().map(|it| self.states[*it as usize]);
        (self.retention == Retention::Interest || !self.found.is_empty())
            && states.all(|it| it.is_some_and(|it| it.has_passed(record.sequence)))
    }
}

/// What the Raft group of a stream may have removed from one copy. The whole log of that copy
/// counts, committed or not.
pub(super) struct Suspicions<'a> {
    config: &'a StreamConfig,
    now: Nanos,
    consumers: Consumers<'a>,
    /// What the snapshot lacks.
    earlier: Searcher,
    deleted: Searcher,
    purges: Purges,
    limits: Limits<'a>,
    found: Lasting,
}

impl<'a> Suspicions<'a> {
    /// Reads the log of a stream on the `own` volume of a `member`, and continues it with the
    /// sequels of `all` members. Returns `None` if the copies have the same gaps, or if the logs
    /// leave a part of the history unknown.
    pub(super) fn read(
        disk: &dyn Disk,
        key: &str,
        member: &Member,
        own: &'a Volume,
        all: &[(&Member, &Volume, &Sequels)],
        now: Nanos,
    ) -> io::Result<Option<Self>> {
        let is_needed = have_different_gaps(key, all.iter().map(|it| it.1));
        let copy = own.copy(key).filter(|_| is_needed);
        let Some((copy, sequels)) = copy.zip(chain(key, member, all)) else {
            return Ok(None);
        };
        let group = copy.log().and(own.group(disk, key));
        if group.is_none() && sequels.is_empty() {
            return Ok(None);
        }
        let suspicions = Self::new(copy, own.assignment(key), group.as_ref(), &sequels, now);
        Ok(tolerate(&format!("the Raft log of {key:?}"), suspicions)?.ok())
    }

    fn new(
        copy: &'a GoCopy,
        assignment: Option<&Assignment>,
        group: Option<&GoGroup>,
        sequels: &[&Sequel],
        now: Nanos,
    ) -> io::Result<Self> {
        let config = &copy.definition.config;
        // A snapshot in a sequel takes the place of all that precedes it.
        let first = sequels.iter().rposition(|it| it.start.is_some());
        let mut start = first.and_then(|at| sequels[at].start.clone());
        let mut log = None;
        if let Some(group) = group.filter(|_| start.is_none()) {
            let (place, snapshot) = group.snapshot()?;
            let snapshot = Snapshot::decode(&snapshot);
            start = Some(Start::new(&snapshot));
            log = Some(Log {
                group,
                config,
                start: place,
                last_sequence: snapshot.last_seq,
            });
        }
        let start = start.unwrap_or_default();
        let mut effects = log.map_or(Ok(Effects::default()), |it| it.effects(|_| true))?;
        for sequel in &sequels[first.unwrap_or(0)..] {
            effects.add(&sequel.effects);
        }
        let mut limits = Limits::new(config, &start, &effects, copy.end.sequence);
        if let Some(log) = log {
            log.replay(|_, change| {
                if let Change::Message(record) = change {
                    limits.pass_logged(record);
                }
            })?;
        }
        Ok(Self {
            config,
            now,
            consumers: Consumers::new(config.retention, assignment, &copy.consumers),
            earlier: start.removed.searcher(),
            deleted: effects.deleted.searcher(),
            purges: Purges::new(effects.purges),
            limits,
            found: Lasting {
                trimmed_end: effects.purged_end,
                is_outdated: sequels.iter().any(|it| **it != Sequel::default()),
                ..Lasting::default()
            },
        })
    }

    /// Notes the next message of the copy.
    pub(super) fn pass(&mut self, record: &Record) {
        let sequence = record.sequence;
        let was_removed = self.earlier.contains(sequence);
        let is_suspect = (was_removed && self.limits.is_older(record)) || {
            self.limits.pass(record);
            self.deleted.contains(sequence)
                || self.purges.cover(record)
                || has_expired(record, self.config, self.now)
                // No consumer knows a message that uses a sequence again.
                || (!was_removed && self.consumers.have_finished(record))
        };
        if is_suspect {
            self.found.suspects.push(sequence..sequence + 1);
        }
    }

    /// Returns what lasts of the messages that have passed.
    pub(super) fn finish(self) -> Lasting {
        let unlogged_end = self.limits.unlogged_end();
        let (displaced, end) = self.limits.finish();
        Lasting {
            suspects: self.found.suspects.union(&displaced),
            trimmed_end: self.found.trimmed_end.max(end),
            unlogged_end,
            ..self.found
        }
    }
}
