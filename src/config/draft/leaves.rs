//! Options for leaf nodes while they are read.

use gnatsd_core::conf::Position;

use crate::config::settings::LeafOptions;

/// Warning text for the options that compress leaf connections.
pub(in crate::config) const NOT_COMPRESSED: &str = "leaf connections are not compressed";
/// Warning text for the timeouts of leaf connections.
pub(in crate::config) const NO_TIMEOUTS: &str = "the general timeouts apply";

/// Content of the `leafnodes` block.
#[derive(Default)]
pub(in crate::config) struct LeafDraft {
    pub(in crate::config) options: LeafOptions,
    /// Accounts that the block names, with their positions.
    pub(in crate::config) accounts: Vec<(String, Position)>,
    /// Name and position of each user that has neither a password nor an nkey.
    pub(in crate::config) without_password: Vec<(String, Position)>,
}
