//! Operator mode while it is read from the file.

use std::collections::BTreeMap;

use gnatsd_access::auth::jwt::Trust;
use gnatsd_core::position::Position;

use crate::settings::{ResolverOptions, TlsOptions};

/// What the file says about operator mode.
#[derive(Default)]
pub(crate) struct OperatorDraft {
    pub(crate) trust: Trust,
    pub(crate) resolver: Option<ResolverOptions>,
    /// The block `resolver_tls`.
    pub(crate) tls: Option<TlsOptions>,
    pub(crate) preload: BTreeMap<String, String>,
    /// Position of `jwt_cookie` in the `websocket` block.
    pub(crate) cookie: Option<Position>,
}
