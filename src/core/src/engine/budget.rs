//! Budgets of a turn, for work and for writes to sockets.
//!
//! The unit of work is about one copied byte, see `Limits::turn_work`.

/// Size of the write budget as a multiple of the work budget. With a smaller write budget, pending
/// data would accumulate.
const WRITES_PER_WORK: usize = 2;

/// Work budget of the current turn, and the amount spent so far.
#[derive(Debug)]
pub(super) struct Budget {
    total: usize,
    spent: usize,
    /// Value of `spent` at which the connection that is being served has to wait. Never above
    /// `total`.
    input_max: usize,
    writes_left: usize,
}

impl Budget {
    /// Creates the budget for a turn that may do `total` work.
    #[inline]
    pub(super) fn new(total: usize) -> Self {
        debug_assert!(total > 0, "a turn without a budget makes no progress");
        Budget {
            total,
            spent: 0,
            input_max: total,
            writes_left: total * WRITES_PER_WORK,
        }
    }

    /// Starts a turn that may do `total` work.
    #[inline]
    pub(super) fn begin_turn(&mut self, total: usize) {
        debug_assert_eq!(self.input_max, self.total, "a limit has outlived its turn");
        *self = Budget::new(total);
    }

    /// Returns the work that the whole turn may do.
    #[inline]
    pub(super) fn total(&self) -> usize {
        self.total
    }

    /// Returns the work of the turn so far. It can exceed [`total`](Self::total), because some
    /// parts of a turn have a share of their own.
    #[inline]
    pub(super) fn spent(&self) -> usize {
        self.spent
    }

    /// Adds to the work of the turn.
    #[inline]
    pub(super) fn charge(&mut self, work: usize) {
        self.spent += work;
    }

    /// Returns the value that [`spent`](Self::spent) will have after another `1 / divisor` of the
    /// budget is used. This is the limit for a part of the turn that starts now.
    #[inline]
    pub(super) fn end_of_share(&self, divisor: usize) -> usize {
        self.spent + self.total / divisor
    }

    /// Limits the connection that is served next to `work`, until
    /// [`end_input_limit`](Self::end_input_limit) is called.
    #[inline]
    pub(super) fn limit_input(&mut self, work: usize) {
        debug_assert_eq!(self.input_max, self.total, "limits cannot be nested");
        self.input_max = self.total.min(self.spent + work);
    }

    /// Lets connections use the whole budget again.
    #[inline]
    pub(super) fn end_input_limit(&mut self) {
        self.input_max = self.total;
    }

    /// Returns whether the work budget is used up, or the part of it for the connection that is
    /// being served.
    #[inline]
    pub(super) fn is_used_up(&self) -> bool {
        self.spent >= self.input_max
    }

    /// Returns the remaining budget for writes to sockets.
    #[inline]
    pub(super) fn writes_left(&self) -> usize {
        self.writes_left
    }

    /// Returns the used part of the budget for writes to sockets.
    pub(super) fn written(&self) -> usize {
        self.total * WRITES_PER_WORK - self.writes_left
    }

    /// Subtracts the work of a write from the budget for writes to sockets.
    #[inline]
    pub(super) fn charge_write(&mut self, work: usize) {
        self.writes_left = self.writes_left.saturating_sub(work);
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
