//! The model of a stream: a plain list of messages, which knows nothing about files.
//!
//! A [`Ledger`] records what clients have sent and seen. Replaying it gives a [`State`], in which
//! each message must exist, may exist, or must not exist. Without faults the state is exact, except
//! for messages that expire or that the server adds by itself.

mod events;
mod ledger;
mod rules;
mod state;

pub(crate) use events::{Change, Content, Event, Observation, Publication, Truth};
pub(crate) use ledger::Ledger;
pub(crate) use rules::{Origin, Retention, Rules};
pub(crate) use state::{Consumer, State};
