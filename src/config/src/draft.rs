//! Options while they are read from the file and the flags.

pub(super) mod accounts;
pub(super) mod cluster;
pub(super) mod jetstream;
pub(super) mod leaves;
pub(super) mod logins;
pub(super) mod operator;
pub(super) mod permissions;
mod tls_flags;

use std::path::PathBuf;

use gnatsd_core::position::Position;

use super::error::ConfigError;
use super::findings::Positions;
use super::settings::{GatewayOptions, Options};
use accounts::AccountsDraft;
use cluster::ClusterDraft;
use jetstream::JetStreamDraft;
use logins::Logins;
use operator::OperatorDraft;
use tls_flags::TlsFlags;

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
    pub(super) accounts: AccountsDraft,
    pub(super) operator: OperatorDraft,
    pub(super) tls_flags: TlsFlags,
    pub(super) cluster: ClusterDraft,
    /// The block `gateway` with its position.
    pub(super) gateway: Option<(GatewayOptions, Position)>,
    pub(super) jetstream: JetStreamDraft,
    /// Digest of the file. Empty without a file.
    pub(super) digest: String,
    /// Source position of the `websocket` block, if it has a port.
    pub(super) websocket_position: Option<Position>,
    /// Source position of the `mqtt` block, if it has a port.
    pub(super) mqtt_position: Option<Position>,
    /// Directions that the permissions in `authorization` deny by leaving them out. They are errors
    /// only with a port for MQTT.
    pub(super) left_out_directions: Vec<ConfigError>,
    /// Accounts that the `leafnodes` block names, with their positions.
    pub(super) leaf_accounts: Vec<(String, Position)>,
    /// Source positions of the top-level options.
    pub(super) positions: Positions,
}

/// Actions requested on the command line instead of running the server.
#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) version: bool,
    pub(super) build: bool,
    pub(super) help: bool,
    pub(super) help_tls: bool,
    /// Signal command to send, such as `reload` or `quit=1234`. Empty if none was requested.
    pub(super) signal: String,
    /// Whether to validate the configuration file and exit.
    pub(super) check: bool,
    /// Whether to verify the files of JetStream and exit.
    pub(super) check_store: bool,
    /// The accounts between which stored streams are moved, as `old=new`.
    pub(super) rename_account: Option<String>,
    /// Whether to remove the imported files of nats-server and exit.
    pub(super) remove_imported: bool,
    /// The lost members in a request for a rescue, separated by commas.
    pub(super) rescue: Option<String>,
    /// Whether a setting that has no effect is an error.
    pub(super) is_strict: bool,
    /// Previous configuration file to compare against for `--test_reload`.
    pub(super) reload_from: Option<PathBuf>,
}
