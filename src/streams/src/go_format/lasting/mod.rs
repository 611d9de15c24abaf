//! The *lasting* messages of a copy: those that nothing on its volume can have removed.
//!
//! Another copy lacks such a message only if it knows of a later removal, or if the replicas have
//! diverged. The rules here overestimate removals, so they must never remove a message.

mod limits;

use std::collections::BTreeMap;
use std::io;

use serde::Deserialize;

use super::assignments::Assignment;
use super::content::{SavedConsumer, has_expired};
use super::operations::{Operation, Removal, kind, renamed, replay};
use super::purges::Purges;
use super::raft::GoGroup;
use super::snapshot::Snapshot;
use crate::api::{ConsumerConfig, Retention, StreamConfig};
use crate::format::{Record, Runs};
use crate::interface::Nanos;
use crate::subjects::{Filter, FilterIndex};
use limits::Limits;

/// The consumers of a work queue or an interest stream.
pub(super) struct Readers<'a> {
    retention: Retention,
    /// The filters, by the places in `states`.
    filters: FilterIndex,
    /// `None` if another volume has the state.
    states: Vec<Option<&'a SavedConsumer>>,
    found: Vec<u64>,
}

impl<'a> Readers<'a> {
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
    limits: Limits<'a>,
}

impl<'a> Suspicions<'a> {
    pub(super) fn read(group: &GoGroup, config: &'a StreamConfig) -> io::Result<Self> {
        let (place, snapshot) = group.snapshot()?;
        let snapshot = Snapshot::decode(&snapshot);
        let mut deleted = Vec::new();
        let mut purged = BTreeMap::new();
        group.replay(place, |_, kind, data| {
            if kind == kind::DELETE {
                let sequence = serde_json::from_slice::<Removal>(data)?.seq;
                deleted.push(sequence..sequence.saturating_add(1));
            } else if kind == kind::PURGE {
                Purges::add(
                    &mut purged,
                    serde_json::from_slice::<Removal>(data)?.purged_at_most(),
                );
            }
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
            limits,
        })
    }

    /// Returns a test for lasting messages, which must get all messages of the copy in order.
    pub(super) fn tester(
        &mut self,
        mut readers: Readers,
        now: Nanos,
    ) -> impl FnMut(&Record) -> bool {
        let mut is_earlier = self.earlier.tester();
        let mut is_deleted = self.deleted.tester();
        let Self {
            config,
            purges,
            limits,
            ..
        } = self;
        move |record| {
            // A logged message with such a sequence has used it again, so no consumer knows it.
            let was_removed = is_earlier(record.sequence);
            !((was_removed && limits.is_older(record))
                || limits.may_remove(record)
                || is_deleted(record.sequence)
                || purges.cover(record)
                || has_expired(record, config, now)
                || (!was_removed && readers.have_finished(record)))
        }
    }
}
