//! The *lasting* messages of a copy: those that nothing on its volume can have removed.
//!
//! Another copy lacks such a message only if it knows of a later removal, or if the replicas have
//! diverged. The rules here overestimate removals, so they must never remove a message.

mod limits;

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

use super::assignments::Assignment;
use super::content::{SavedConsumer, has_expired};
use super::input::invalid;
use super::operations::{Operation, Removal, kind, renamed, replay};
use super::purges::Purges;
use super::raft::{GoGroup, Place};
use super::snapshot::Snapshot;
use crate::api::{ConsumerConfig, Retention, StreamConfig};
use crate::format::{Record, Runs};
use crate::interface::Nanos;
use crate::subjects::{Filter, FilterIndex};
use limits::{Limits, can_displace};

/// The lasting messages of one copy.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Lasting {
    pub(super) sequences: Runs,
    /// The sequence before which they may be removed after all, but only with all earlier ones.
    pub(super) trimmed_end: u64,
    /// The sequence before which they are older than the group, and may have been displaced then.
    pub(super) unlogged_end: u64,
    /// The last entry of the log that may have removed a message, or else its snapshot.
    pub(super) last_removal: Place,
}

/// The consumers of a work queue or an interest stream.
pub(super) struct Consumers<'a> {
    retention: Retention,
    /// The filters, by the places in `states`.
    filters: FilterIndex,
    /// `None` if another volume has the state.
    states: Vec<Option<&'a SavedConsumer>>,
    found: Vec<u64>,
}

impl<'a> Consumers<'a> {
    pub(super) fn new(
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

/// What the Raft group of a copy may have removed. Its whole log counts, committed or not.
pub(super) struct Suspicions<'a> {
    config: &'a StreamConfig,
    /// What the snapshot lacks.
    earlier: Runs,
    deleted: Runs,
    purges: Purges,
    /// The sequence before which purges without a filter may apply.
    purged_end: u64,
    last_removal: Place,
    limits: Limits<'a>,
}

impl<'a> Suspicions<'a> {
    pub(super) fn read(group: &GoGroup, config: &'a StreamConfig) -> io::Result<Self> {
        let (place, snapshot) = group.snapshot()?;
        let snapshot = Snapshot::decode(&snapshot);
        let mut deleted = Vec::new();
        let mut purged = BTreeMap::new();
        let mut purged_end = 0;
        let mut last = snapshot.last_seq;
        let is_append_only = config.deny_delete
            && config.deny_purge
            && config.retention == Retention::Limits
            && !can_displace(config);
        let mut last_removal = if is_append_only {
            Place::default()
        } else {
            place
        };
        group.replay(place, |place, kind, data| {
            let removal = || serde_json::from_slice::<Removal>(data).map_err(invalid);
            match kind {
                kind::DELETE => {
                    let sequence = removal()?.seq;
                    deleted.push(sequence..sequence.saturating_add(1));
                }
                kind::PURGE => match removal()?.purged_at_most(last) {
                    ("", end) => purged_end = end.max(purged_end),
                    filtered => Purges::add(&mut purged, filtered),
                },
                _ => {
                    last = last.saturating_add(1);
                    if !can_displace(config) {
                        return Ok(());
                    }
                }
            }
            last_removal = place;
            Ok(())
        })?;
        let transform = config
            .subject_transform
            .as_ref()
            .and_then(|it| it.compile().ok());
        let limits = Limits::new(config, &snapshot, |visit| {
            let extent = replay(group, place, |operation| {
                if let Operation::Message { record, .. } | Operation::StoredMessage(record) =
                    operation
                {
                    visit(&renamed(record, transform.as_ref(), &mut Vec::new()));
                }
                Ok(())
            });
            extent.map(drop)
        })?;
        Ok(Self {
            config,
            earlier: snapshot.removed().unwrap_or_default(),
            deleted: Runs::from_unordered(deleted),
            purges: Purges::new(purged),
            purged_end,
            last_removal,
            limits,
        })
    }

    /// Finds the lasting messages among those that `read` visits.
    pub(super) fn sift<T>(
        mut self,
        mut consumers: Consumers,
        now: Nanos,
        read: impl FnOnce(&mut dyn FnMut(&Record)) -> io::Result<T>,
    ) -> io::Result<(T, Lasting)> {
        let mut is_earlier = self.earlier.tester();
        let mut is_deleted = self.deleted.tester();
        let mut sequences = Runs::default();
        let result = read(&mut |record| {
            let was_removed = is_earlier(record.sequence);
            if was_removed && self.limits.is_older(record) {
                return;
            }
            self.limits.pass(record);
            let is_suspect = is_deleted(record.sequence)
                || self.purges.cover(record)
                || has_expired(record, self.config, now)
                // No consumer knows a message that uses a sequence again.
                || (!was_removed && consumers.have_finished(record));
            if !is_suspect {
                sequences.push(record.sequence..record.sequence + 1);
            }
        })?;
        let unlogged_end = self.limits.unlogged_end();
        let logs_each_deletion =
            self.config.retention == Retention::Limits && !self.config.allow_msg_ttl;
        let (displaced, end) = self
            .limits
            .finish(logs_each_deletion.then(|| self.deleted.count()));
        let lasting = Lasting {
            sequences: sequences.without(&displaced),
            trimmed_end: end.max(self.purged_end),
            unlogged_end,
            last_removal: self.last_removal,
        };
        Ok((result, lasting))
    }
}
