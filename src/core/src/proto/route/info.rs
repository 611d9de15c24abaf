//! `INFO` and `CONNECT` between servers.

use serde::{Deserialize, Serialize};

use crate::auth::Secret;

/// Variant of the server-to-server (route) protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The gnatsd 1.x route protocol, which announces each subscription individually.
    One,
    /// The nats-server 2.x route protocol, which announces each subscribed subject once.
    Two,
}

/// Lowest `proto` value in INFO that indicates [`Dialect::Two`].
const PROTO_OF_DIALECT_TWO: i64 = 2;

/// Body of the INFO message exchanged between cluster peers. Unknown fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteInfo {
    /// ID of the server process.
    pub server_id: String,
    /// Server name. nats-server 2.x rejects peers with duplicate names.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server_name: String,
    /// Version of the server in the form `N.N.N`.
    pub version: String,
    /// Route protocol version: 0 or 1 for gnatsd 1.x, 2 or 3 for nats-server 2.x.
    pub proto: i64,
    /// Compiler version. Only used by the Go server.
    pub go: String,
    /// Host that other servers can connect to. It may be a wildcard address such as `0.0.0.0`.
    pub host: String,
    /// Port that other servers can connect to.
    pub port: u16,
    /// Whether the server supports message headers.
    #[serde(skip_serializing_if = "is_false")]
    pub headers: bool,
    /// Whether the server expects credentials in CONNECT.
    #[serde(skip_serializing_if = "is_false")]
    pub auth_required: bool,
    /// Whether routes to the server use TLS.
    #[serde(skip_serializing_if = "is_false")]
    pub tls_required: bool,
    /// Whether other servers must present a TLS certificate.
    #[serde(skip_serializing_if = "is_false")]
    pub tls_verify: bool,
    /// Maximum payload size accepted from clients, in bytes.
    pub max_payload: i64,
    /// The server's route URL, such as `nats-route://10.0.0.1:6222/`. Filled in by the peer that
    /// forwards this INFO to the rest of the cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ip: String,
    /// Cluster name. Empty for 1.x servers.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Whether the cluster name was auto-generated, in which case the server may adopt a different
    /// one.
    #[serde(skip_serializing_if = "is_false")]
    pub cluster_dynamic: bool,
    /// Addresses at which clients can reach the server, as `host:port`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connect_urls: Vec<String>,
    /// Addresses at which WebSocket clients can reach the server, as `host:port`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ws_connect_urls: Vec<String>,
    /// Address at which the server accepts leaf nodes. nats-server ignores a list of several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leafnode_urls: Vec<String>,
    /// Address at which the server accepts gateways, or an empty string.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gateway_url: String,
    /// Kind of an INFO about another cluster, or 0 for one about a member.
    #[serde(skip_serializing)]
    pub gateway_cmd: u8,
    /// Whether the server is in lame duck mode and will stop soon.
    #[serde(skip_serializing_if = "is_false")]
    pub ldm: bool,
    /// Number of connections in the server's route pool. It has no pool if this is not positive.
    #[serde(skip_serializing_if = "is_zero")]
    pub route_pool_size: i64,
    /// Index of the connection in the pool. Only the server that dials sends it.
    #[serde(skip_serializing_if = "is_zero")]
    pub route_pool_idx: i64,
    /// Account that is pinned to the connection. In a report, the account to dial a connection for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route_account: Option<String>,
    /// ID of a request to pin `route_account`. The answer has the same ID and no account.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub route_acc_add_reqid: String,
    /// Whether the server supports the route protocols of both gnatsd 1.x and nats-server 2.x. Only
    /// this implementation sends the field.
    #[serde(skip_serializing_if = "is_false")]
    pub bilingual: bool,
    /// Whether the server understands the operation [`Via`](super::Via). Only this implementation
    /// sends the field.
    #[serde(skip_serializing_if = "is_false")]
    pub via: bool,
    /// Whether the server keeps imported requests and replies from the importers of streams. It
    /// then understands [`IMPORTERS_ORIGIN`](super::IMPORTERS_ORIGIN) and the mark in a
    /// [`Via`](super::Via). Only this implementation sends the field.
    #[serde(skip_serializing_if = "is_false")]
    pub imports: bool,
    /// Whether the server understands `LS+`, `LS-` and `LMSG`.
    #[serde(skip_serializing_if = "is_false")]
    pub lnoc: bool,
    /// Whether the server names the origin in `LS-`, too, and counts each origin apart.
    #[serde(skip_serializing_if = "is_false")]
    pub lnocu: bool,
    /// Whether the server uses the origin `_` for leaf nodes without a cluster. This includes
    /// `lnoc` and `lnocu`.
    #[serde(skip_serializing_if = "is_false")]
    pub ln: bool,
    /// Permissions that select which client subscriptions the server announces to its peers. `None`
    /// allows all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import: Option<SubjectLists>,
    /// Permissions that select which subscriptions the server accepts from its peers. `None` allows
    /// all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<SubjectLists>,
    /// Present if the server stores streams in the cluster. Only this implementation sends it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub channels: Option<ChannelOffer>,
    /// Present if the sender has dialled this connection as a channel, and not as a route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub channel: Option<ChannelRequest>,
    /// Whether a nats-server has JetStream. It would expect a sender of this field in its groups.
    #[serde(skip_serializing)]
    pub jetstream: bool,
    /// Client connection ID. Only present in client-facing INFO messages, which gnatsd 1.4 also
    /// sends to its peers.
    #[serde(skip_serializing)]
    pub client_id: Option<u64>,
}

/// What two members compare before they open their channels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChannelOffer {
    /// Lowest and highest version of the channels and their frames that the server understands.
    pub versions: [u32; 2],
    /// JetStream domain, or an empty string.
    pub domain: String,
    /// Random id of the cluster in the server's store, or 0.
    pub cluster: u64,
}

impl ChannelOffer {
    /// Returns the offer of this release, without the id of a cluster.
    pub fn new(domain: &str) -> Self {
        ChannelOffer {
            versions: [1, 1],
            domain: domain.to_owned(),
            cluster: 0,
        }
    }
}

/// Which channel a connection is meant to be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChannelRequest {
    /// ID of the server at the other end of the route. Its address may lead to others, too.
    pub to: String,
    /// Whether the channel carries flows, and not the urgent frames.
    pub flows: bool,
}

/// Subject allow and deny lists for a cluster route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubjectLists {
    /// Allowed subjects. An empty list allows all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// Denied subjects. They take precedence over `allow`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny: Vec<String>,
}

// serde passes the field by reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_false(flag: &bool) -> bool {
    !flag
}

// serde passes the field by reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_zero(number: &i64) -> bool {
    *number == 0
}

impl RouteInfo {
    /// Returns the size of the server's route pool, or 0 if it has none.
    pub fn pool_size(&self) -> u32 {
        u32::try_from(self.route_pool_size.max(0)).unwrap_or(u32::MAX)
    }

    /// Parses the body of an INFO message.
    ///
    /// # Errors
    ///
    /// Returns an error if the JSON is invalid.
    pub fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }

    /// Returns the route protocol dialect spoken by the sender of this INFO.
    pub fn dialect(&self) -> Dialect {
        if self.proto >= PROTO_OF_DIALECT_TWO {
            Dialect::Two
        } else {
            Dialect::One
        }
    }

    /// Serializes this message as an INFO line. As in the Go server, a space precedes the CRLF.
    pub fn line(&self) -> Vec<u8> {
        // Strings, numbers and flags can always be serialized.
        let json = serde_json::to_string(self).unwrap_or_else(|_| "{}".to_owned());
        format!("INFO {json} \r\n").into_bytes()
    }
}

/// Body of the CONNECT message sent by the server that initiates a route.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct RouteConnect {
    /// Username for route authentication.
    pub user: Option<String>,
    /// Password for route authentication.
    pub pass: Option<Secret>,
    /// The connecting server's ID, which the protocol sends in the `name` field.
    pub name: String,
    /// Cluster name. Empty for 1.x servers.
    pub cluster: String,
    /// Whether the cluster name was auto-generated, in which case the server may adopt a different
    /// one.
    pub cluster_dynamic: bool,
    /// Whether the connecting server requires TLS on its own cluster port.
    pub tls_required: bool,
    /// Whether the connecting server supports message headers.
    pub headers: bool,
    /// Client library language. Sent only by clients, never by servers.
    pub lang: String,
    /// The sender's cluster name, set only if it is trying to open a gateway rather than a route.
    pub gateway: String,
    /// Whether each operation must be confirmed with `+OK`.
    pub verbose: bool,
}

impl RouteConnect {
    /// Parses the argument of a CONNECT message.
    ///
    /// # Errors
    ///
    /// Returns the JSON error, which may contain a password. Use
    /// [`RedactedError`](crate::proto::connect::RedactedError) to log it.
    pub fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }

    /// Serializes this message as a CONNECT line.
    pub fn line(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct Line<'a> {
            echo: bool,
            verbose: bool,
            pedantic: bool,
            #[serde(skip_serializing_if = "Option::is_none")]
            user: Option<&'a str>,
            #[serde(skip_serializing_if = "Option::is_none")]
            pass: Option<&'a str>,
            tls_required: bool,
            headers: bool,
            name: &'a str,
            #[serde(skip_serializing_if = "str::is_empty")]
            cluster: &'a str,
            #[serde(skip_serializing_if = "is_false")]
            cluster_dynamic: bool,
            lnoc: bool,
            ln: bool,
        }
        let line = Line {
            echo: true,
            verbose: false,
            pedantic: false,
            user: self.user.as_deref(),
            pass: self.pass.as_ref().map(Secret::reveal),
            tls_required: self.tls_required,
            headers: self.headers,
            name: &self.name,
            cluster: &self.cluster,
            cluster_dynamic: self.cluster_dynamic,
            lnoc: true,
            ln: true,
        };
        let json = serde_json::to_string(&line).unwrap_or_else(|_| "{}".to_owned());
        format!("CONNECT {json}\r\n").into_bytes()
    }
}
