//! Budgets of a turn, for work and for writes to sockets.
//!
//! The unit of work is about one copied byte, see `Limits::turn_work`.

/// Size of the write budget as a multiple of the work budget. With a smaller write budget, pending
/// data would accumulate.
const WRITES_PER_WORK: usize = 2;
/// Size in bytes from which copying a message is a step of its own. New memory of this size causes
/// many page faults.
const SLOW_COPY_BYTES_MIN: usize = 512 * 1024;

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
    total: usize,
    spent: usize,
    /// Value of `spent` at which the current connection must yield. Never exceeds `total`.
    input_max: usize,
    written: usize,
    /// Part of `spent` that was used to look at undelivered messages from other shards.
    previewed: usize,
}

impl Budget {
    /// Creates a budget that allows `total` units of work per turn.
    #[inline]
    pub(super) fn new(total: usize) -> Self {
        debug_assert!(total > 0, "a turn without a budget makes no progress");
        Budget {
            turn: 0,
            total,
            spent: 0,
            input_max: total,
            written: 0,
            previewed: 0,
        }
    }

    /// Resets the budget to `total` at the start of a turn.
    #[inline]
    pub(super) fn begin_turn(&mut self, total: usize) {
        debug_assert_eq!(self.input_max, self.total, "a limit has outlived its turn");
        *self = Budget {
            turn: self.turn + 1,
            ..Budget::new(total)
        };
    }

    /// Returns the number of the current turn.
    #[inline]
    pub(super) fn turn(&self) -> u64 {
        self.turn
    }

    /// Returns the number of the first turn that may deliver a message of `bytes` bytes that has
    /// just been copied.
    pub(super) fn turn_after_copy(&self, bytes: usize) -> u64 {
        self.turn + u64::from(bytes >= SLOW_COPY_BYTES_MIN)
    }

    /// Returns the total work budget for the current turn.
    #[inline]
    pub(super) fn total(&self) -> usize {
        self.total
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
            total: self.total,
            used: self.spent.max(self.written / WRITES_PER_WORK),
        }
    }

    /// Returns whether the turn has done enough work to use up the share of one of its phases.
    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        self.spent >= self.total / 4
    }

    /// Charges `work` to the current turn's budget.
    #[inline]
    pub(super) fn charge(&mut self, work: usize) {
        self.spent += work;
    }

    /// Charges `work` for looking at undelivered messages from other shards.
    pub(super) fn charge_preview(&mut self, work: usize) {
        self.spent += work;
        self.previewed += work;
    }

    /// Returns the work that [`charge_preview`](Self::charge_preview) has charged in this turn.
    pub(super) fn previewed(&self) -> usize {
        self.previewed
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

    /// Returns the remaining socket write budget. It grows if a large message exceeds the work
    /// budget, so that writes keep up with deliveries.
    #[inline]
    pub(super) fn writes_left(&self) -> usize {
        (self.total.max(self.spent) * WRITES_PER_WORK).saturating_sub(self.written)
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
