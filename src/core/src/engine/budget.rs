//! Budgets of a turn, for work and for writes to sockets.
//!
//! The unit of work is about one copied byte, see `Limits::turn_work`.
//!
//! A budget limits the amount of work and not its duration, which page faults can multiply. A busy
//! turn therefore asks the [`Edge`] at intervals whether it is *late*, that is, whether it has
//! exceeded its time limit. A late turn finishes with very small budgets. The next turn has a
//! smaller work budget, and performs the socket writes that the late turn has left out.

use super::Edge;

/// Size of the write budget as a multiple of the work budget. With a smaller write budget, pending
/// data would accumulate.
const WRITES_PER_WORK: usize = 2;
/// Fraction (`1 / n`) of the work budget after which the edge is asked whether the turn is late.
/// Half of this work is the budget of a late turn, from which each remaining phase takes its share.
const TIME_CHECK_DIVISOR: usize = 8;
/// Maximum work between two calls of [`Edge::is_turn_late`].
const TIME_CHECK_WORK_MAX: usize = 64 * 1024;
/// Fraction (`1 / n`) of the work budget that the turn after a late one may use.
const AFTER_LATE_DIVISOR: usize = 4;
/// Smallest work budget after a reduction. Some phases get an eighth of it.
const REDUCED_WORK_MIN: usize = 8;

/// Work budget of a finished turn, and how much of it was used.
#[derive(Clone, Copy, Debug)]
pub struct UsedBudget {
    /// Work that the turn was allowed to do.
    pub total: usize,
    /// Work that the turn has done, or the equivalent of its writes if that is more.
    pub used: usize,
}

/// Work budget of the current turn, and the amount spent so far.
#[derive(Debug)]
pub(super) struct Budget {
    /// Number of the current turn.
    turn: u64,
    /// Work budget that the caller has chosen for the turn.
    planned: usize,
    /// Work budget in effect. It is less than `planned` after [`reduce`](Self::reduce).
    total: usize,
    spent: usize,
    /// Value of `spent` at which the current connection must yield. Never exceeds `total`.
    input_max: usize,
    written: usize,
    /// Value of `written` at which writes end. See [`writes_left`](Self::writes_left).
    written_max: usize,
    /// Value of `spent + written` at which the edge is asked next whether the turn is late.
    time_check_at: usize,
    /// Write budget that was left when the turn became late. `None` if the turn is not late.
    omitted_writes: Option<usize>,
}

impl Budget {
    /// Creates a budget that allows `total` units of work per turn.
    #[inline]
    pub(super) fn new(total: usize) -> Self {
        debug_assert!(total > 0, "a turn without a budget makes no progress");
        Budget {
            turn: 0,
            planned: total,
            total,
            spent: 0,
            input_max: total,
            written: 0,
            written_max: total * WRITES_PER_WORK,
            time_check_at: time_check_work(total),
            omitted_writes: None,
        }
    }

    /// Resets the budget to `total` at the start of a turn.
    #[inline]
    pub(super) fn begin_turn(&mut self, total: usize) {
        debug_assert_eq!(self.input_max, self.total, "a limit has outlived its turn");
        let omitted_writes = self.omitted_writes;
        *self = Budget {
            turn: self.turn + 1,
            ..Budget::new(total)
        };
        if let Some(omitted_writes) = omitted_writes {
            self.reduce(total / AFTER_LATE_DIVISOR);
            self.written_max += omitted_writes.min(total * WRITES_PER_WORK);
        }
    }

    /// Lowers the work budget to `total`, and the remaining write budget to match it.
    #[cold]
    pub(super) fn reduce(&mut self, total: usize) {
        self.total = self.total.min(total.max(REDUCED_WORK_MIN));
        self.input_max = self.input_max.min(self.total);
        self.written_max = self.written + self.total * WRITES_PER_WORK;
    }

    /// Asks the edge whether the turn is late, if enough work was done since the last check.
    #[inline]
    pub(super) fn check_time(&mut self, edge: &impl Edge) {
        if self.spent + self.written >= self.time_check_at {
            self.record_time_check(edge.is_turn_late());
        }
    }

    #[cold]
    fn record_time_check(&mut self, is_late: bool) {
        let work = time_check_work(self.planned);
        if is_late {
            self.omitted_writes = Some(self.writes_left());
            self.time_check_at = usize::MAX;
            self.reduce(work / 2);
        } else {
            self.time_check_at = self.spent + self.written + work;
        }
    }

    /// Returns whether [`check_time`](Self::check_time) has found that the turn is late.
    #[inline]
    pub(super) fn is_late(&self) -> bool {
        self.omitted_writes.is_some()
    }

    /// Returns whether a phase must end, because the work has reached `work_max` or the turn is
    /// late. Call this after a step, so that the phase also makes progress in a late turn.
    ///
    /// A phase whose `work_max` is `usize::MAX` has no limit.
    #[inline]
    pub(super) fn must_stop(&mut self, edge: &impl Edge, work_max: usize) -> bool {
        self.check_time(edge);
        self.spent >= work_max || (self.is_late() && work_max != usize::MAX)
    }

    /// Returns the value of [`spent`](Self::spent) from which the current connection must call
    /// [`must_stop`](Self::must_stop).
    #[inline]
    pub(super) fn next_input_check(&self) -> usize {
        let time_check_at = self.time_check_at.saturating_sub(self.written);
        self.input_max.min(time_check_at)
    }

    /// Returns the number of the current turn.
    #[inline]
    pub(super) fn turn(&self) -> u64 {
        self.turn
    }

    /// Returns the number of the turn in which writing `bytes` bytes to sockets should end, if each
    /// turn has the current write budget.
    pub(super) fn turn_after_writing(&self, bytes: usize) -> u64 {
        self.turn + (bytes / (self.planned * WRITES_PER_WORK)) as u64
    }

    /// Returns the total work budget for the current turn.
    #[inline]
    pub(super) fn total(&self) -> usize {
        self.total
    }

    /// Returns the work budget without any reduction.
    #[inline]
    pub(super) fn planned(&self) -> usize {
        self.planned
    }

    /// Returns the work done so far in this turn. This can exceed [`total`](Self::total), because
    /// some phases of a turn have their own allowance.
    #[inline]
    pub(super) fn spent(&self) -> usize {
        self.spent
    }

    /// Returns the budget and the work of the turn so far.
    pub(super) fn used(&self) -> UsedBudget {
        UsedBudget {
            total: self.planned,
            used: self.spent.max(self.written / WRITES_PER_WORK),
        }
    }

    /// Returns whether the turn has done enough work to use up the share of one of its phases.
    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        self.spent >= self.planned / 4
    }

    /// Charges `work` to the current turn's budget.
    #[inline]
    pub(super) fn charge(&mut self, work: usize) {
        self.spent += work;
    }

    /// Returns the limit on [`spent`](Self::spent) for a phase that starts now and may use
    /// `1 / divisor` of the total budget.
    #[inline]
    pub(super) fn end_of_share(&self, divisor: usize) -> usize {
        self.spent + self.total / divisor
    }

    /// Caps the budget for the next connection's input at `work`, until
    /// [`end_input_limit`](Self::end_input_limit) is called.
    #[inline]
    pub(super) fn limit_input(&mut self, work: usize) {
        debug_assert_eq!(self.input_max, self.total, "limits cannot be nested");
        self.input_max = self.total.min(self.spent + work);
    }

    /// Returns the value of [`spent`](Self::spent) at which the current connection must yield.
    #[inline]
    pub(super) fn input_max(&self) -> usize {
        self.input_max
    }

    /// Lifts the per-connection cap on the work budget.
    #[inline]
    pub(super) fn end_input_limit(&mut self) {
        self.input_max = self.total;
    }

    /// Returns whether the turn's work budget, or the current connection's share of it, is
    /// exhausted.
    #[inline]
    pub(super) fn is_used_up(&self) -> bool {
        self.spent >= self.input_max
    }

    /// Returns the remaining socket write budget. Unless the turn is late, it grows if a large
    /// message exceeds the work budget, so that writes keep up with deliveries.
    #[inline]
    pub(super) fn writes_left(&self) -> usize {
        let delivered = if self.is_late() { 0 } else { self.spent };
        (self.written_max.max(delivered * WRITES_PER_WORK)).saturating_sub(self.written)
    }

    /// Returns how much of the socket write budget has been spent.
    pub(super) fn written(&self) -> usize {
        self.written
    }

    /// Charges `work` to the socket write budget.
    #[inline]
    pub(super) fn charge_write(&mut self, work: usize) {
        self.written += work;
    }
}

/// Returns the work between two calls of [`Edge::is_turn_late`] for a work budget of `planned`.
#[inline]
fn time_check_work(planned: usize) -> usize {
    (planned / TIME_CHECK_DIVISOR + 1).min(TIME_CHECK_WORK_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_of_a_connection_never_exceeds_the_turn() {
        let mut budget = Budget::new(100);
        budget.limit_input(30);
        budget.charge(30);
        assert!(budget.is_used_up());
        budget.end_input_limit();
        assert!(!budget.is_used_up());
        budget.limit_input(1000);
        budget.charge(70);
        assert!(budget.is_used_up());
    }
}
