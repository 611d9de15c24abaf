//! Counts the work and the writes of a turn against its budget.
//!
//! A budget limits the amount of work and not its duration, which page faults can multiply. A busy
//! turn therefore asks the [`Edge`] at intervals whether it is *late*. The current share then ends,
//! and the remaining ones are very small. Nothing is carried over to the next turn.

use super::policy::{self, Share, WRITES_PER_WORK};
use crate::engine::Edge;

/// Work budget of a finished turn, and how much of it was used.
#[derive(Clone, Copy, Debug)]
pub struct UsedBudget {
    /// Work that the turn was allowed to do.
    pub total: usize,
    /// Work that the turn has done, or the equivalent of its writes if that is more.
    pub used: usize,
}

/// Phase of a turn, for monitoring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnPart {
    /// Input of clients and other servers, with its deliveries.
    Input,
    /// Deliveries and searches that take several turns.
    LongOperations,
    /// Messages from other shards.
    OtherShards,
    /// Writes to sockets.
    Writes,
    /// Timers, changed options and the removal of subscriptions.
    Maintenance,
}

impl TurnPart {
    /// Returns the name that monitoring shows.
    pub fn name(self) -> &'static str {
        match self {
            TurnPart::Input => "input",
            TurnPart::LongOperations => "long operations",
            TurnPart::OtherShards => "messages from other shards",
            TurnPart::Writes => "writes",
            TurnPart::Maintenance => "timers and removals",
        }
    }
}

/// End of a share that [`Quota::narrow`] has interrupted.
#[must_use]
pub(crate) struct OuterShare(usize);

/// Budget of the current turn, and the share of it that is being used.
#[derive(Debug)]
pub(crate) struct Quota {
    /// Number of the current turn.
    turn: u64,
    /// Budget that the caller has chosen for the turn.
    planned: usize,
    /// Budget that the shares divide. It is less than `planned` in a late turn.
    total: usize,
    spent: usize,
    /// Value of `spent` at which the current share ends.
    end: usize,
    /// Value of `spent` at which the edge is asked next whether the turn is late.
    time_check_at: usize,
    /// Value of `spent` from which a delivery is added to the [traffic
    /// sample](crate::engine::flow_sample).
    pick_at: isize,
    /// Work after which a search is suspended.
    search_work: usize,
    written: usize,
    is_late: bool,
    /// Work for long operations, for other shards and for maintenance. The rest was for input.
    parts: [usize; 3],
}

impl Quota {
    #[inline]
    pub(crate) fn new(total: usize) -> Self {
        debug_assert!(total > 0, "a turn without a budget makes no progress");
        Quota {
            turn: 0,
            planned: total,
            total,
            spent: 0,
            end: total,
            time_check_at: policy::time_check_work(total),
            pick_at: isize::MAX,
            search_work: policy::search_work(total),
            written: 0,
            is_late: false,
            parts: [0; 3],
        }
    }

    #[inline]
    pub(crate) fn begin_turn(&mut self, total: usize) {
        let (turn, pick_at) = (
            self.turn + 1,
            (self.pick_at - self.spent.cast_signed()).max(0),
        );
        *self = Quota {
            turn,
            pick_at,
            ..Quota::new(total)
        };
    }

    /// Makes the next pick due after `work`, also in a later turn. `None` means never.
    pub(crate) fn pick_after(&mut self, work: Option<usize>) {
        self.pick_at = work.map_or(isize::MAX, |work| (self.spent + work).cast_signed());
    }

    /// Lets the sample count `work` that is only charged after the deliveries that it belongs to.
    /// [`end_advance`](Self::end_advance) must follow these. Otherwise the next pick would blame
    /// another connection.
    #[inline(always)]
    pub(crate) fn advance_pick(&mut self, work: usize) {
        self.pick_at -= work.cast_signed();
    }

    #[inline(always)]
    pub(crate) fn end_advance(&mut self, work: usize) {
        self.pick_at = self.pick_at.saturating_add_unsigned(work);
    }

    #[inline(always)]
    pub(crate) fn is_pick_due(&self) -> bool {
        self.spent.cast_signed() >= self.pick_at
    }

    pub(crate) fn work_since_pick_was_due(&self) -> usize {
        self.spent.saturating_add_signed(-self.pick_at)
    }

    /// Ends the current share and begins the next one.
    #[inline(always)]
    pub(crate) fn begin(&mut self, share: Share) {
        self.end = share.end(self.total, self.spent);
        if let Share::All = share {
            self.search_work = usize::MAX;
        }
    }

    /// Begins a share inside the current one, until [`widen`](Self::widen) is called.
    #[inline(always)]
    pub(crate) fn narrow(&mut self, share: Share) -> OuterShare {
        let outer = OuterShare(self.end);
        self.end = self.end.min(share.end(self.total, self.spent));
        outer
    }

    /// Returns to the share that [`narrow`](Self::narrow) has interrupted. It stays ended if the
    /// turn has become late.
    #[inline]
    pub(crate) fn widen(&mut self, outer: OuterShare) {
        self.end = match self.is_late && outer.0 != usize::MAX {
            true => outer.0.min(self.end),
            false => outer.0,
        };
    }

    #[inline]
    pub(crate) fn charge(&mut self, work: usize) {
        self.spent += work;
    }

    /// Charges the work of applying the interest changes of other shards.
    pub(crate) fn charge_remote_changes(&mut self, work: usize) {
        self.spent += work.min(policy::remote_change_work(self.total));
    }

    /// Returns whether the current share has ended. This is the only question that a loop asks. It
    /// asks after each step, so that it always makes progress.
    #[inline]
    pub(crate) fn is_spent(&mut self, edge: &impl Edge) -> bool {
        if self.spent >= self.time_check_at {
            self.record_time_check(edge.is_turn_late());
        }
        self.spent >= self.end
    }

    #[cold]
    fn record_time_check(&mut self, is_late: bool) {
        let work = policy::time_check_work(self.planned);
        self.time_check_at = self.spent + work;
        if is_late {
            (self.is_late, self.time_check_at) = (true, usize::MAX);
            self.total = work.div_ceil(2);
            if self.end != usize::MAX {
                (self.end, self.search_work) = (self.spent, policy::search_work(self.total));
            }
        }
    }

    /// Returns the work that is left of the current share.
    #[inline]
    pub(crate) fn left(&self) -> usize {
        self.end.saturating_sub(self.spent)
    }

    /// Returns the work after which a delivery that starts now is suspended.
    #[inline]
    pub(crate) fn delivery_work(&self) -> usize {
        self.left()
            .saturating_add(policy::delivery_slack(self.total))
    }

    /// Returns the work after which a search that starts now is suspended.
    #[inline]
    pub(crate) fn search_work(&self) -> usize {
        self.search_work
    }

    /// Returns for how many turns a connection must sit out whose input was handled from the work
    /// `start` on.
    #[inline]
    pub(crate) fn debt(&self, start: usize) -> usize {
        policy::debt(self.planned, self.spent - start)
    }

    /// Charges `work` to the write budget.
    #[inline]
    pub(crate) fn charge_write(&mut self, edge: &impl Edge, work: usize) {
        self.written += work;
        self.time_check_at = self.time_check_at.saturating_sub(work);
        if self.spent >= self.time_check_at {
            self.record_time_check(edge.is_turn_late());
        }
    }

    /// Returns the rest of the write budget. Writes can always keep up with the work of the turn.
    #[inline]
    pub(crate) fn writes_left(&self) -> usize {
        (self.total.max(self.spent) * WRITES_PER_WORK).saturating_sub(self.written)
    }

    /// Returns the number of the turn in which writing `bytes` bytes to sockets should end.
    pub(crate) fn turn_after_writing(&self, bytes: usize) -> u64 {
        self.turn + (bytes / (self.planned * WRITES_PER_WORK)) as u64
    }

    #[inline]
    pub(crate) fn turn(&self) -> u64 {
        self.turn
    }

    #[inline]
    pub(crate) fn planned(&self) -> usize {
        self.planned
    }

    /// Returns the work of the turn so far.
    #[inline]
    pub(crate) fn spent(&self) -> usize {
        self.spent
    }

    #[inline]
    pub(crate) fn is_late(&self) -> bool {
        self.is_late
    }

    /// Returns whether the turn has done enough work to use up one of its shares.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        self.spent >= policy::busy_work(self.planned)
    }

    /// Returns the budget and the work of the turn, if the budget has limited it.
    #[inline]
    pub(crate) fn used(&self) -> Option<UsedBudget> {
        (self.is_busy() || self.writes_left() == 0).then(|| UsedBudget {
            total: self.planned,
            used: self.spent.max(self.written / WRITES_PER_WORK),
        })
    }

    /// Records that the work since `start` was not for input, but for `part`.
    pub(crate) fn attribute(&mut self, part: TurnPart, start: usize) {
        let at = match part {
            TurnPart::LongOperations => 0,
            TurnPart::OtherShards => 1,
            _ => 2,
        };
        self.parts[at] += self.spent - start;
    }

    /// Returns the phase of the turn that has done the most work.
    ///
    /// # Cost
    /// Compares five numbers.
    pub(crate) fn largest_part(&self) -> TurnPart {
        let [long, shards, maintenance] = self.parts;
        let parts = [
            (self.spent - long - shards - maintenance, TurnPart::Input),
            (long, TurnPart::LongOperations),
            (shards, TurnPart::OtherShards),
            (self.written, TurnPart::Writes),
            (maintenance, TurnPart::Maintenance),
        ];
        let largest = parts.into_iter().max_by_key(|(work, _)| *work);
        largest.map_or(TurnPart::Input, |(_, part)| part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_class_gets_a_share_after_an_overdraft() {
        let mut quota = Quota::new(8000);
        quota.charge(20_000);
        let shares = [
            (Share::New(6), 1000),
            (Share::Tickets, 1),
            (Share::Busy, 1000),
            (Share::Jobs(false), 5000),
            (Share::Lane(2), 2000),
            (Share::Timers, 2000),
        ];
        for (share, left) in shares {
            quota.begin(share);
            assert_eq!(quota.left(), left, "{share:?}");
        }
    }

    #[test]
    fn lateness_ends_the_shares_and_is_forgotten_in_the_next_turn() {
        let mut quota = Quota::new(8000);
        quota.begin(Share::Busy);
        let outer = quota.narrow(Share::OneConnection);
        quota.charge(600);
        quota.record_time_check(true);
        quota.widen(outer);
        assert_eq!((quota.left(), quota.writes_left()), (0, 1200));
        quota.begin(Share::Timers);
        assert_eq!(quota.left(), 126);
        quota.begin_turn(8000);
        assert_eq!((quota.left(), quota.writes_left()), (8000, 16_000));
    }

    #[test]
    fn unlimited_share_survives_lateness() {
        let mut quota = Quota::new(8000);
        quota.begin(Share::All);
        quota.record_time_check(true);
        assert_eq!(quota.left(), usize::MAX);
    }
}
