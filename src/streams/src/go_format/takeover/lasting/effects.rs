//! What the operations in a part of a stream's Raft log can remove.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

use super::tallies::{Tallies, subject_id};
use crate::api::{Discard, PublishHeaders, StreamConfig};
use crate::format::{LogPosition, Record, Runs};
use crate::go_format::input::invalid;
use crate::go_format::raft::GoGroup;
use crate::go_format::takeover::operations::{Removal, decode, kind, renamed};
use crate::go_format::takeover::purges::Purges;
use crate::go_format::takeover::tail::Size;
use crate::interface::Nanos;

/// Returns whether a message can remove others from a stream.
pub(super) fn can_displace(config: &StreamConfig) -> bool {
    config.allow_rollup_hdrs
        || config.allow_msg_schedules
        || config.max_msgs_per_subject > 0
        || (config.discard == Discard::Old && config.max_msgs.max(config.max_bytes) > 0)
}

/// The sum of logged operations. It grows with their subjects and removals, and not with their
/// messages.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Effects {
    pub(super) deleted: Runs,
    /// The purges with a filter, as [`Purges::new`] takes them.
    pub(super) purges: BTreeMap<String, u64>,
    /// The sequence before which purges without a filter may apply.
    pub(super) purged_end: u64,
    /// The messages, if they can displace others.
    pub(super) size: Size,
    /// The messages by their subjects, if those have a limit.
    pub(super) subjects: Tallies,
    /// The time up to which a subject may be rolled up, by its [`subject_id`].
    pub(super) rollups: BTreeMap<u64, Nanos>,
    /// The time up to which all subjects may be rolled up.
    pub(super) rolled_up_until: Option<Nanos>,
}

/// The entries that follow a snapshot.
#[derive(Clone, Copy)]
pub(super) struct Log<'a> {
    pub(super) group: &'a GoGroup<'a>,
    pub(super) config: &'a StreamConfig,
    /// The place of the snapshot.
    pub(super) start: LogPosition,
    /// The last sequence of the snapshot.
    pub(super) last_sequence: u64,
}

/// An operation as far as it can remove messages.
pub(super) enum Change<'a> {
    Message(&'a Record<'a>),
    Deletion(u64),
    /// The filter, which may be empty, and the sequence before which the purge may apply.
    Purge(&'a str, u64),
}

impl Log<'_> {
    /// Visits each change with the place of its entry.
    pub(super) fn replay(&self, mut visit: impl FnMut(LogPosition, Change)) -> io::Result<()> {
        let transform = self.config.subject_transform.as_ref();
        let transform = transform.and_then(|it| it.compile().ok());
        let mut subject = Vec::new();
        let mut last = self.last_sequence;
        let extent = self.group.replay(self.start, |place, kind, data| {
            if matches!(kind, kind::DELETE | kind::PURGE) {
                let removal: Removal = serde_json::from_slice(data).map_err(invalid)?;
                let (filter, end) = removal.purged_at_most(last);
                match kind {
                    kind::DELETE => visit(place, Change::Deletion(removal.seq)),
                    _ => visit(place, Change::Purge(filter, end)),
                }
                return Ok(());
            }
            last = last.saturating_add(1);
            decode(place.index, kind, data, |operation| {
                if let Some(record) = operation.message() {
                    let record = renamed(record, transform.as_ref(), &mut subject);
                    visit(place, Change::Message(&record));
                }
                Ok(())
            })
        });
        extent.map(drop)
    }

    /// Returns the number of messages at the wanted places.
    pub(super) fn count(&self, is_wanted: impl Fn(LogPosition) -> bool) -> io::Result<u64> {
        let mut count = 0;
        self.replay(|place, change| {
            count += u64::from(matches!(change, Change::Message(_)) && is_wanted(place));
        })?;
        Ok(count)
    }

    /// Sums up the entries at the wanted places.
    pub(super) fn effects(&self, is_wanted: impl Fn(LogPosition) -> bool) -> io::Result<Effects> {
        let mut effects = Effects::default();
        let mut deleted = Vec::new();
        self.replay(|place, change| match change {
            _ if !is_wanted(place) => {}
            Change::Message(record) => effects.add_message(record, self.config),
            Change::Deletion(sequence) => deleted.push(sequence..sequence.saturating_add(1)),
            Change::Purge("", end) => effects.purged_end = end.max(effects.purged_end),
            Change::Purge(filter, end) => Purges::add(&mut effects.purges, (filter, end)),
        })?;
        effects.deleted = Runs::from_unordered(deleted);
        Ok(effects)
    }
}

impl Effects {
    pub(super) fn add_message(&mut self, record: &Record, config: &StreamConfig) {
        if can_displace(config) {
            self.size.add(record);
        }
        if config.max_msgs_per_subject > 0 {
            self.subjects.add(subject_id(record.subject), record);
        }
        let fields = PublishHeaders::parse(record.headers);
        // The messages of an atomic batch share their time.
        let before = record
            .time
            .saturating_sub(fields.batch_id.is_empty().into());
        if fields.rolls_up_all() {
            self.rolled_up_until = self.rolled_up_until.max(Some(before));
        }
        let rolls_up = fields.rolls_up_subject() || !fields.schedule.is_empty();
        let purged = [
            rolls_up.then_some(record.subject),
            fields.ends_schedule().then_some(fields.scheduler),
        ];
        for subject in purged.into_iter().flatten() {
            self.roll_up(subject_id(subject), before);
        }
    }

    fn roll_up(&mut self, subject: u64, until: Nanos) {
        let known = self.rollups.entry(subject).or_insert(until);
        *known = until.max(*known);
    }

    /// Adds the effects of further entries.
    pub(super) fn add(&mut self, other: &Self) {
        self.deleted = self.deleted.union(&other.deleted);
        for (filter, end) in &other.purges {
            Purges::add(&mut self.purges, (filter, *end));
        }
        self.purged_end = self.purged_end.max(other.purged_end);
        self.size = self.size.plus(other.size);
        self.subjects.add_all(&other.subjects);
        for (subject, until) in &other.rollups {
            self.roll_up(*subject, *until);
        }
        self.rolled_up_until = self.rolled_up_until.max(other.rolled_up_until);
    }
}
