//! What clients do to a stream, and what they learn about it.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::interface::Nanos;

use super::rules::Rules;
use crate::message::Message;

/// What the clients know about a statement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Truth {
    #[default]
    No,
    Maybe,
    Yes,
}

impl Truth {
    pub(crate) fn between(is_certain: bool, is_possible: bool) -> Self {
        match (is_certain, is_possible) {
            (true, _) => Self::Yes,
            (false, true) => Self::Maybe,
            (false, false) => Self::No,
        }
    }

    /// Converts a value that may be unknown.
    pub(crate) fn of(value: Option<bool>) -> Self {
        Self::between(value == Some(true), value.is_none())
    }

    pub(crate) fn negated(self) -> Self {
        Self::between(self == Self::No, self == Self::Maybe)
    }

    pub(crate) fn allows(self, fact: bool) -> bool {
        self != Self::of(Some(!fact))
    }
}

/// Subject and payload of a message. No two published messages have the same payload.
pub(crate) type Content = (String, Vec<u8>);

/// A published message, and what its headers ask for.
pub(crate) struct Publication {
    pub(crate) message: Message,
    /// Filter for the older messages that it replaces.
    pub(crate) replaces: Option<String>,
    /// Time at which its schedule removes it.
    pub(crate) due: Option<Nanos>,
}

/// The whole content of a stream at one time.
#[derive(Clone)]
pub(crate) struct Observation {
    pub(crate) last: u64,
    /// Answers to direct gets, by sequence.
    pub(crate) messages: BTreeMap<u64, Message>,
    pub(crate) lost: BTreeSet<u64>,
}

/// Something that changes a stream or the knowledge about it.
pub(crate) enum Change {
    Publish(Publication),
    Purge {
        filter: String,
        below: u64,
        keep: u64,
    },
    Delete(u64),
    Update(Rules),
    AddConsumer {
        name: String,
        filter: String,
        acks_all: bool,
    },
    DeleteConsumer(String),
    Acknowledge {
        consumer: String,
        sequence: u64,
    },
    Observe(Observation),
}

/// A change with its result.
pub(crate) struct Event {
    pub(crate) change: Change,
    /// Whether the change is in effect.
    pub(crate) outcome: Truth,
    /// Whether the client has not asked for an answer.
    pub(crate) is_unconfirmed: bool,
    /// Time before the change.
    pub(crate) start: Nanos,
    /// Time after the change.
    pub(crate) end: Nanos,
}
