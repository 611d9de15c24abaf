//! `INFO` and `CONNECT` between a leaf node and its hub.

use serde::Deserialize;

use crate::proto::route::SubjectLists;

/// The fields that a leaf reads in an INFO of its hub.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct HubInfo {
    /// ID of the server process.
    pub server_id: String,
    /// Name of the hub.
    pub server_name: String,
    /// Name of the hub's cluster, or empty.
    pub cluster: String,
    /// JetStream domain of the hub, or empty.
    pub domain: String,
    /// Whether the hub has JetStream.
    pub jetstream: bool,
    /// Whether the hub supports message headers.
    pub headers: bool,
    /// Largest message that the hub accepts, in bytes. There is no limit if it is not positive.
    pub max_payload: i64,
    /// Whether the leaf must start TLS after this INFO.
    pub tls_required: bool,
    /// Text that a leaf with an nkey signs.
    pub nonce: String,
    /// Id of the connection at the hub.
    pub client_id: u64,
    /// Whether another INFO follows the login.
    pub info_on_connect: bool,
    /// Whether this is the INFO that follows the login.
    pub connect_info: bool,
    /// Addresses at which the members of the hub's cluster accept leaves.
    pub leafnode_urls: Option<Vec<String>>,
    /// Addresses of their WebSocket ports.
    pub ws_connect_urls: Vec<String>,
    /// Account that the leaf has joined at the hub.
    pub remote_account: String,
    /// Subjects that the leaf may receive.
    pub import: Option<SubjectLists>,
    /// Subjects that the leaf may send.
    pub export: Option<SubjectLists>,
}

impl HubInfo {
    /// Parses the body of an INFO message.
    ///
    /// # Errors
    /// Returns an error if the JSON is invalid.
    pub fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }
}
