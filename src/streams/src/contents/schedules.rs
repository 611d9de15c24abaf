//! What a stream knows about its schedules beyond their records.
//!
//! The message of each run names the time of the next one, so no crash repeats or skips a run. The
//! journal gets that time, too, because the message can be removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::{SECOND, Schedule};
use crate::format::Batch;
use crate::interface::Nanos;
use crate::runtime::NEVER;

/// Largest step back of the clock after which a cron pattern does not repeat its last runs.
const SMALL_STEP: Nanos = 60 * SECOND;

/// The patterns and next times of schedules, by the sequences of their messages.
#[derive(Default)]
pub(super) struct Schedules {
    repeating: BTreeMap<u64, Schedule>,
    /// The next times of the schedules that have run. A cancelled one has [`NEVER`].
    next_runs: BTreeMap<u64, Nanos>,
    /// The entries of `next_runs` that the journal lacks.
    changed: BTreeSet<u64>,
}

impl Schedules {
    /// Starts with the times that the journal has.
    pub(super) fn resumed(next_runs: BTreeMap<u64, Nanos>) -> Self {
        Self {
            next_runs,
            ..Self::default()
        }
    }

    /// Adds a schedule that was stored at `time`, and returns when it runs.
    pub(super) fn add(&mut self, sequence: u64, schedule: Schedule, time: Nanos) -> Nanos {
        let known = self.next_runs.get(&sequence).copied();
        let next = known.or_else(|| schedule.after(time)).unwrap_or(NEVER);
        if schedule.repeats() && next != NEVER {
            self.repeating.insert(sequence, schedule);
        }
        next
    }

    pub(super) fn remove(&mut self, sequence: u64) {
        self.repeating.remove(&sequence);
        self.next_runs.remove(&sequence);
        self.changed.remove(&sequence);
    }

    #[inline]
    pub(super) fn has_repeating(&self) -> bool {
        !self.repeating.is_empty()
    }

    pub(super) fn next_runs(&self) -> &BTreeMap<u64, Nanos> {
        &self.next_runs
    }

    pub(super) fn is_repeating(&self, sequence: u64) -> bool {
        self.repeating.contains_key(&sequence)
    }

    /// Sets when a schedule runs next. [`NEVER`] cancels it.
    pub(super) fn set_next_run(&mut self, sequence: u64, time: Nanos) {
        if time == NEVER {
            self.repeating.remove(&sequence);
        }
        self.next_runs.insert(sequence, time);
        self.changed.insert(sequence);
    }

    /// Returns the time of the run after the one that was `due`, if the schedule repeats. All runs
    /// that were missed until `now` count as one.
    pub(super) fn following_run(&self, sequence: u64, due: Nanos, now: Nanos) -> Option<Nanos> {
        let schedule = self.repeating.get(&sequence)?;
        let regular = schedule.after(due).filter(|next| *next > now);
        Some(regular.or_else(|| schedule.after(now)).unwrap_or(NEVER))
    }

    /// Returns when a repeating schedule that was stored at `time` runs next. A clock that was
    /// ahead does not put that off beyond the first run after `now`.
    pub(super) fn corrected_run(&self, sequence: u64, time: Nanos, now: Nanos) -> Option<Nanos> {
        let schedule = self.repeating.get(&sequence)?;
        let known = self.next_runs.get(&sequence).copied();
        let planned = known.or_else(|| schedule.after(time))?;
        if matches!(schedule, Schedule::Cron(_))
            && Some(planned) <= schedule.after(now + SMALL_STEP)
        {
            return Some(planned);
        }
        Some(planned.min(schedule.after(now).unwrap_or(NEVER)))
    }

    /// Adds the times that have changed since the last call to a batch of the journal.
    pub(super) fn take_changes(&mut self, batch: &mut Batch) {
        while let Some(sequence) = self.changed.pop_first() {
            batch.next_run(sequence, self.next_runs[&sequence]);
        }
    }

    /// Adds all times to a snapshot of the journal.
    pub(super) fn write_all(&self, batch: &mut Batch) {
        for (sequence, time) in &self.next_runs {
            batch.next_run(*sequence, *time);
        }
    }
}
