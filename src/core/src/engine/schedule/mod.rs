//! Decides what runs next in a turn, and for how long. This folder knows connections only by their
//! references.

mod jobs;
mod mode;
pub(crate) mod policy;
pub(crate) mod prices;
mod quota;
mod ready;

pub(crate) use jobs::{Job, Jobs, Step};
pub(crate) use mode::Mode;
pub(crate) use policy::Share;
pub(crate) use quota::Quota;
pub use quota::{TurnPart, UsedBudget};
pub(crate) use ready::{Class, ReadyMark, ReadyQueue};
