//! Finds out which part of a turn has done the most work, for monitoring.

use super::Engine;

/// Part of a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnPart {
    /// Input of clients and other servers, and the delivery of their messages.
    Input,
    /// Deliveries and searches for receivers that take several turns.
    LongOperations,
    /// Messages from other shards.
    OtherShards,
    /// Writes to sockets.
    Writes,
    /// Timers, changed options, and removed subscriptions.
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

/// Cumulative work at the end of each part of a turn, in the unit of `Limits::turn_work`.
#[derive(Debug, Default)]
pub(super) struct PartEnds {
    pub(super) input: usize,
    pub(super) long_operations: usize,
    pub(super) other_shards: usize,
}

impl Engine {
    /// Returns the part of the last turn that has done the most work.
    pub fn largest_turn_part(&self) -> TurnPart {
        let ends = &self.part_ends;
        // Writes have a budget of their own.
        let writes = self.budget.written();
        let parts = [
            (ends.input, TurnPart::Input),
            (
                ends.long_operations.saturating_sub(ends.input),
                TurnPart::LongOperations,
            ),
            (
                ends.other_shards.saturating_sub(ends.long_operations),
                TurnPart::OtherShards,
            ),
            (writes, TurnPart::Writes),
            (
                self.budget.spent().saturating_sub(ends.other_shards),
                TurnPart::Maintenance,
            ),
        ];
        let largest = parts.into_iter().max_by_key(|(work, _)| *work);
        largest.map_or(TurnPart::Input, |(_, part)| part)
    }
}
