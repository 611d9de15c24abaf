//! `INFO` and `CONNECT` on a gateway connection. Its other lines are those of a
//! [route](super::route) that is not pinned.

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::auth::Secret;

/// Value of `gateway_cmd` in the report about a third cluster.
const REPORT: u8 = 1;
/// Values of `gateway_cmd` at the start and the end of the interest in an account.
const ACCOUNT_COMMANDS: [u8; 2] = [2, 3];

/// Body of an INFO on a gateway connection. Unknown fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayInfo {
    /// ID of the server process.
    pub server_id: String,
    /// Name of the server.
    pub server_name: String,
    /// Version of the server in the form `N.N.N`.
    pub version: String,
    /// Version of the protocol between servers.
    pub proto: i64,
    /// Whether the server supports message headers.
    pub headers: bool,
    /// Whether the server expects credentials in CONNECT.
    pub auth_required: bool,
    /// Whether the port uses TLS.
    pub tls_required: bool,
    /// Largest payload that the server accepts from its clients, in bytes.
    pub max_payload: i64,
    /// Name of the server's cluster, or of the reported one.
    pub gateway: String,
    /// Address of the server's port for gateways, as `host:port`.
    pub gateway_url: String,
    /// Addresses of all members of that cluster.
    pub gateway_urls: Vec<String>,
    /// Whether the server wraps replies with the prefix `_GR_`.
    pub gateway_nrp: bool,
    /// Whether the server announces all of its interest, and sends only what has interest.
    pub gateway_iom: bool,
    /// Kind of an INFO that does not describe its sender, or 0.
    #[serde(skip_serializing)]
    pub gateway_cmd: u8,
    /// Whether the server understands [`Via`](super::route::Via), receipts and slow subjects. Only
    /// this implementation sends the field.
    pub via: bool,
    /// Whether the server has JetStream. Only this implementation sends the field.
    pub streams: bool,
}

impl GatewayInfo {
    /// Parses the body of an INFO.
    ///
    /// # Errors
    /// Returns an error if the JSON is invalid.
    pub fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }

    /// Returns the INFO line of a server whose cluster has the addresses `urls`.
    pub(crate) fn line(&self, urls: &[String]) -> Vec<u8> {
        let gateway_urls = urls.to_vec();
        info_line(&GatewayInfo {
            gateway_urls,
            ..self.clone()
        })
    }

    /// Returns whether this INFO reports a third cluster.
    pub(crate) fn is_report(&self) -> bool {
        self.gateway_cmd == REPORT
    }

    /// Returns the line with which this server reports a `cluster` to a route or a gateway.
    pub(crate) fn report(&self, cluster: &str, urls: &[String]) -> Vec<u8> {
        info_line(&json!({
            // nats-server takes an INFO with the id of its route for one about that server.
            "server_id": format!("GW{}", self.server_id),
            "gateway": cluster,
            "gateway_urls": urls,
            "gateway_cmd": REPORT,
        }))
    }

    /// Appends the lines without which a nats-server ignores the interest in an `account`.
    pub(crate) fn write_account_start(&self, out: &mut Vec<u8>, account: &[u8]) {
        for command in ACCOUNT_COMMANDS {
            out.extend(info_line(&json!({
                "gateway": self.gateway,
                "gateway_cmd": command,
                "gateway_cmd_payload": BASE64.encode(account),
            })));
        }
    }

    /// Returns the CONNECT of this server, with a user and a password if there are any.
    pub(crate) fn connect_line(&self, login: Option<(&str, &Secret)>) -> Vec<u8> {
        let mut connect = json!({
            "verbose": false,
            "pedantic": false,
            "tls_required": self.tls_required,
            "name": self.server_id,
            "gateway": self.gateway,
        });
        if let Some((user, password)) = login {
            connect["user"] = user.into();
            connect["pass"] = password.reveal().into();
        }
        format!("CONNECT {connect}\r\n").into_bytes()
    }
}

fn info_line(body: &impl Serialize) -> Vec<u8> {
    // Strings, numbers and flags can always be serialized.
    let json = serde_json::to_string(body).unwrap_or_else(|_| "{}".to_owned());
    format!("INFO {json}\r\n").into_bytes()
}

const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The token for the name of a cluster, or for the id of a server.
pub(crate) type NameHash = [u8; 6];

/// Returns the token for a name. Source: nats-server 2.15.
pub(crate) fn name_hash(name: &str) -> NameHash {
    let digest = Sha256::digest(name);
    std::array::from_fn(|at| DIGITS[usize::from(digest[at]) % DIGITS.len()])
}
