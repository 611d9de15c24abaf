//! Finds out which part of a turn has done the most work, for monitoring.

use super::Engine;

/// Phase of an event loop turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnPart {
    /// Processing input from clients and peer servers, including message delivery.
    Input,
    /// Continuing deliveries and subscriber lookups that span multiple turns.
    LongOperations,
    /// Delivering messages from other shards.
    OtherShards,
    /// Writing to sockets.
    Writes,
    /// Running timers, applying configuration changes and removing subscriptions.
    Maintenance,
}

impl TurnPart {
    /// Returns the name shown in monitoring output.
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

/// Cumulative work at the end of each phase of a turn, in the same unit as `Limits::turn_work`.
#[derive(Debug, Default)]
pub(super) struct PartEnds {
    pub(super) input: usize,
    pub(super) long_operations: usize,
    pub(super) other_shards: usize,
}

impl Engine {
    /// Returns the phase of the last turn that did the most work.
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
