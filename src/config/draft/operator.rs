//! Operator mode while it is read from the file.

use std::collections::BTreeMap;

use gnatsd_core::conf::Position;

use crate::auth::jwt::Trust;
use crate::config::settings::ResolverOptions;

/// What the file says about operator mode.
#[derive(Default)]
pub(in crate::config) struct OperatorDraft {
    pub(in crate::config) trust: Trust,
    pub(in crate::config) resolver: Option<ResolverOptions>,
    pub(in crate::config) preload: BTreeMap<String, String>,
    /// Position of `jwt_cookie` in the `websocket` block.
    pub(in crate::config) cookie: Option<Position>,
}
