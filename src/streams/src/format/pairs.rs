//! Numbers that belong together. Their JSON is a pair, which members exchange.

use serde::{Deserialize, Serialize};

use crate::interface::Nanos;

/// The sequence of a message with its time. Its JSON is the pair of both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "(u64, Nanos)", into = "(u64, Nanos)")]
pub(crate) struct TimedSequence {
    pub(crate) sequence: u64,
    pub(crate) time: Nanos,
}

impl From<(u64, Nanos)> for TimedSequence {
    fn from((sequence, time): (u64, Nanos)) -> Self {
        Self { sequence, time }
    }
}

impl From<TimedSequence> for (u64, Nanos) {
    fn from(it: TimedSequence) -> Self {
        (it.sequence, it.time)
    }
}

/// The term and the index of a log entry. The later one of two logs has the greater position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub(crate) struct LogPosition {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

impl From<(u64, u64)> for LogPosition {
    fn from((term, index): (u64, u64)) -> Self {
        Self { term, index }
    }
}

impl From<LogPosition> for (u64, u64) {
    fn from(it: LogPosition) -> Self {
        (it.term, it.index)
    }
}
