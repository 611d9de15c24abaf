//! Options while they are read from the file and the flags.

use gnatsd_core::conf::Position;

use super::block::Positions;
use super::options::Options;
use super::options::cluster::ClusterDraft;
use super::options::commands::Request;
use super::options::logins::Logins;
use super::options::tls::TlsFlags;

/// Partially parsed server options. `load.rs` turns them into the final options.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) options: Options,
    /// Actions requested on the command line, such as printing the version.
    pub(super) request: Request,
    /// Host for the monitoring listener. If `None`, the client listener's host is used once it is
    /// known.
    pub(super) http_host: Option<String>,
    pub(super) logins: Logins,
    /// Source position of the last `authorization` block.
    pub(super) logins_position: Option<Position>,
    /// Name of the user assigned to clients that send no credentials.
    pub(super) no_auth_user: Option<String>,
    pub(super) tls_flags: TlsFlags,
    pub(super) cluster: ClusterDraft,
    /// Source positions of the top-level options.
    pub(super) positions: Positions,
}
