//! Types that the engine exchanges with its caller.

pub(super) mod audience;
pub(super) mod config;
pub(super) mod edge;
pub(super) mod events;
pub(super) mod lanes;
pub(super) mod limits;
pub(super) mod log;
pub(super) mod moves;
pub(super) mod mutant;
pub(super) mod setup;
pub mod snapshot;
