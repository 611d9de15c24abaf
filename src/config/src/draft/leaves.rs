//! Options for leaf nodes while they are read.

use gnatsd_core::position::Position;

use crate::settings::LeafOptions;

/// Warning text for the timeouts of leaf connections.
pub(crate) const NO_TIMEOUTS: &str = "the general timeouts apply";

/// Content of the `leafnodes` block.
#[derive(Default)]
pub(crate) struct LeafDraft {
    pub(crate) options: LeafOptions,
    /// Accounts that the block names, with their positions.
    pub(crate) accounts: Vec<(String, Position)>,
    /// Name and position of each user that has neither a password nor an nkey.
    pub(crate) without_password: Vec<(String, Position)>,
}
