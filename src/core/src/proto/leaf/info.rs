//! `INFO` and `CONNECT` between a leaf node and its hub.

use serde::{Deserialize, Serialize};

use crate::auth::{Credentials, Secret};
use crate::proto::info::ServerInfo;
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
    /// Whether the hub understands `VIA`.
    pub via: bool,
    /// Account that the leaf has joined at the hub.
    pub remote_account: String,
    /// Subjects that the leaf may receive.
    pub import: Option<SubjectLists>,
    /// Subjects that the leaf may send.
    pub export: Option<SubjectLists>,
    /// Name of the mode of compression, or empty. A leaf sends it in an INFO, too.
    pub compression: String,
    /// Version of the protocol.
    pub proto: i64,
}

impl HubInfo {
    /// Returns the INFO with which a leaf starts the compression in the mode with this name.
    pub fn line_of_leaf(compression: &str) -> Vec<u8> {
        line("INFO", &serde_json::json!({"compression": compression}))
    }

    /// Parses the body of an INFO message.
    ///
    /// # Errors
    /// Returns an error if the JSON is invalid.
    pub fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }
}

/// INFO that a hub sends after the login of a leaf.
#[derive(Debug, Serialize)]
pub struct LoginInfo {
    /// The fields of the first INFO, and the account.
    #[serde(flatten)]
    pub server: ServerInfo,
    /// Whether the hub understands `VIA`. Only a leaf that does so, too, is told.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub via: bool,
    /// Subjects that the leaf may receive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import: Option<SubjectLists>,
    /// Subjects that the leaf may send.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<SubjectLists>,
}

impl LoginInfo {
    /// Serializes this message as an INFO line.
    pub fn line(&self) -> Vec<u8> {
        line("INFO", self)
    }
}

/// The fields in the CONNECT of a leaf, apart from its credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeafConnect {
    /// Version of the server in the form `N.N.N`.
    pub version: String,
    /// ID of the server process.
    pub server_id: String,
    /// Name of the server, or else its ID.
    pub name: String,
    /// Name of the leaf's cluster, or of a single server that has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Whether the leaf supports message headers.
    pub headers: bool,
    /// Whether the leaf has JetStream.
    pub jetstream: bool,
    /// JetStream domain of the leaf, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub domain: String,
    /// Subjects that the hub must not send.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny_pub: Vec<String>,
    /// Account at the leaf. nats-server 2.9 does not send it.
    pub remote_account: String,
    /// Whether the leaf understands `VIA`. Only this implementation sends the field.
    pub via: bool,
    /// Whether the two servers should swap their roles.
    #[serde(skip_serializing)]
    pub is_hub: bool,
    /// Whether the leaf should not learn the interest of other leaves.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub isolate: bool,
    /// Version of the protocol.
    pub protocol: i64,
    /// Language of a client library. No server sends it.
    #[serde(skip_serializing)]
    pub lang: String,
    /// Cluster of a server that wants to open a gateway.
    #[serde(skip_serializing)]
    pub gateway: String,
}

impl LeafConnect {
    /// Parses the argument of a CONNECT message.
    ///
    /// # Errors
    /// Returns the JSON error, which may contain a password.
    pub fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }

    /// Serializes this message as a CONNECT line with `credentials`.
    pub fn line(&self, credentials: &Credentials) -> Vec<u8> {
        let mut json = serde_json::json!(self);
        let login = [
            ("user", credentials.user.as_deref()),
            ("pass", credentials.password.as_ref().map(Secret::reveal)),
            ("auth_token", credentials.token.as_ref().map(Secret::reveal)),
            ("nkey", credentials.nkey.as_deref()),
            ("jwt", credentials.jwt.as_ref().map(Secret::reveal)),
            ("sig", credentials.signature.as_ref().map(Secret::reveal)),
        ];
        for (name, value) in login.into_iter().filter(|(_, value)| value.is_some()) {
            json[name] = value.into();
        }
        line("CONNECT", &json)
    }
}

fn line(verb: &str, body: &impl Serialize) -> Vec<u8> {
    // Strings, numbers and flags can always be serialized.
    let json = serde_json::to_string(body).unwrap_or_else(|_| "{}".to_owned());
    format!("{verb} {json}\r\n").into_bytes()
}
