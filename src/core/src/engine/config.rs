//! Options of the server that its engines use.

use super::{ClusterConfig, Limits};
use crate::auth::AuthRules;
use crate::proto::info::ServerInfo;

/// Server options used by each shard's engine.
///
/// All shards share one immutable instance, which is replaced when the options change.
#[derive(Clone, Debug, Default)]
pub struct EngineConfig {
    /// Limits that apply to every connection.
    pub limits: Limits,
    /// Information about the server that clients receive in INFO.
    pub info: ServerInfo,
    /// Authentication rules for clients.
    pub auth: AuthRules,
    /// Options for the routes to other servers. `None` if the server is not in a cluster.
    pub cluster: Option<ClusterConfig>,
    /// Whether [`Level::Debug`](super::Level::Debug) logging is enabled.
    pub debug: bool,
    /// Whether protocol lines are logged at [`Level::Trace`](super::Level::Trace).
    pub trace: bool,
    /// Maximum number of message bytes shown in a trace log line. 0 means no limit.
    pub traced_bytes_max: usize,
}
