//! The committer of a stream in a group, whose commits are *rounds*.
//!
//! A round asks a majority. It is an entry with all changes or, if there are none, a read that
//! confirms the leadership. All output waits for a round that begins after it.

use super::{CONSUMER_DELAY, Committer, Flight, Health, JournalEnd, Unwritten};
use crate::api::{ApiError, StreamState};
use crate::interface::{Mutant, Nanos};
use crate::runtime::NEVER;

impl Committer {
    /// Starts a reign with an entry. `last` is the last committed sequence.
    pub(crate) fn lead(&mut self, last: u64) {
        self.health = Health::Writable;
        self.has_files = true;
        self.written = last;
        self.demand_journal();
    }

    /// Ends a reign, or the time before the first one. All output so far is dropped.
    pub(crate) fn resign(&mut self) {
        self.gate.demand_rounds();
        self.summary.borrow_mut().revision = 0;
        self.give_up(&ApiError::write_failed());
        self.health = Health::Offline {
            reason: "another replica leads".to_owned(),
        };
        self.journal = JournalEnd::default();
    }

    /// Accepts or refuses further messages. Requests that free space go on in any case.
    pub(crate) fn set_room(&mut self, has_room: bool) {
        if self.health.is_writing() {
            self.health = if has_room {
                Health::Writable
            } else {
                Health::Full
            };
        }
    }

    /// Returns whether the next round must be an entry.
    pub(crate) fn has_changes(&self, unwritten: &Unwritten) -> bool {
        unwritten.record_bytes > 0
            || self.journal.is_demanded
            || unwritten.has_definition
            || unwritten.has_consumer_changes
            || unwritten.has_progress
    }

    /// Sets the time by which an entry gets those changes that nobody waits for.
    pub(crate) fn schedule_round(&mut self, unwritten: &Unwritten) {
        if self.has_changes(unwritten) {
            self.journal
                .due
                .get_or_insert(self.runtime.now() + CONSUMER_DELAY);
        } else if self.flight.is_some() && self.runtime.has_mutant(Mutant::ReadJoinsRound) {
            self.gate.flush(false);
        }
    }

    /// Returns when the next round is due, if none runs.
    pub(crate) fn next_round(&self, unwritten: &Unwritten) -> Nanos {
        if self.has_promises(unwritten.record_bytes) {
            self.promises_due()
        } else {
            self.journal.due.unwrap_or(NEVER)
        }
    }

    /// Lets all output so far wait for a round. `state` is the state of the stream after it.
    pub(crate) fn begin_round(&mut self, unwritten: &Unwritten, state: StreamState) {
        assert!(self.flight.is_none(), "one round is in flight at a time");
        self.journal = JournalEnd::default();
        self.hold_output(state.last_seq, unwritten);
        self.flight = Some(Flight {
            promised: Some(state),
            revision: self.revision,
            record_bytes: unwritten.record_bytes,
        });
    }

    /// Sends the output of the running round, which a majority has confirmed.
    pub(crate) fn end_round(&mut self) {
        if let Some(flight) = self.flight.take() {
            self.keep_promises(flight);
        }
    }
}
