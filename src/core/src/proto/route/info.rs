//! `INFO` and `CONNECT` between servers.

use serde::{Deserialize, Serialize};

use crate::auth::Secret;

/// Dialect of the protocol between servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Dialect of gnatsd 1.x, which sends every subscription.
    One,
    /// Dialect of nats-server 2.x, which sends each subject once.
    Two,
}

/// First `proto` value of a server that uses [`Dialect::Two`].
const PROTO_OF_DIALECT_TWO: i64 = 2;

/// Content of the INFO message with which servers introduce themselves to each other. Unknown
/// fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteInfo {
    /// ID of the server process.
    pub server_id: String,
    /// Name of the server. Servers of version 2.x refuse a second server with the same name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server_name: String,
    /// Version of the server in the form `N.N.N`.
    pub version: String,
    /// Version of the protocol between servers: 0 and 1 for gnatsd 1.x, 2 and 3 for nats-server
    /// 2.x.
    pub proto: i64,
    /// Version of the compiler. Only the Go server uses it.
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
    /// Maximum payload size for clients in bytes.
    pub max_payload: i64,
    /// Address for new routes to the server, such as `nats-route://10.0.0.1:6222/`. The server that
    /// passes the message on to others adds it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ip: String,
    /// Name of the cluster. Servers of version 1.x have none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Whether the cluster name was generated rather than configured, so that the server may adopt
    /// a different name.
    #[serde(skip_serializing_if = "is_false")]
    pub cluster_dynamic: bool,
    /// Addresses for clients of the server, in the form `host:port`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connect_urls: Vec<String>,
    /// Whether the server is in lame duck mode and will stop soon.
    #[serde(skip_serializing_if = "is_false")]
    pub ldm: bool,
    /// Account that the connection is reserved for. Such a connection is not a route to this
    /// server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route_account: Option<String>,
    /// Whether the server supports the route protocols of both gnatsd 1.x and nats-server 2.x. Only
    /// this implementation sends the field.
    #[serde(skip_serializing_if = "is_false")]
    pub bilingual: bool,
    /// Permissions that select which client subscriptions the server announces to its peers. `None`
    /// allows all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import: Option<SubjectLists>,
    /// Subscriptions of other servers that the server accepts. `None` means all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<SubjectLists>,
    /// ID of a client connection. It is only set in an INFO for clients, which gnatsd 1.4 also
    /// sends to other servers.
    #[serde(skip_serializing)]
    pub client_id: Option<u64>,
}

/// Subjects that the permissions between two servers allow and deny.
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

impl RouteInfo {
    /// Parses the argument of an INFO message.
    ///
    /// # Errors
    ///
    /// Returns the JSON error.
    pub fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }

    /// Returns the dialect that the server uses on this route.
    pub fn dialect(&self) -> Dialect {
        if self.proto >= PROTO_OF_DIALECT_TWO {
            Dialect::Two
        } else {
            Dialect::One
        }
    }

    /// Returns the INFO line. There is a space before CR LF, as in the Go server.
    pub fn line(&self) -> Vec<u8> {
        // Strings, numbers and flags can always be serialized.
        let json = serde_json::to_string(self).unwrap_or_else(|_| "{}".to_owned());
        format!("INFO {json} \r\n").into_bytes()
    }
}

/// Content of the CONNECT message of a server that has opened a route.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct RouteConnect {
    /// User name of the route.
    pub user: Option<String>,
    /// Password of the route.
    pub pass: Option<Secret>,
    /// ID of the server process.
    pub name: String,
    /// Name of the cluster. Servers of version 1.x have none.
    pub cluster: String,
    /// Whether the cluster name was generated rather than configured, so that the server may adopt
    /// a different name.
    pub cluster_dynamic: bool,
    /// Whether the server requires TLS on its own port for routes.
    pub tls_required: bool,
    /// Programming language of a client. Servers do not send it.
    pub lang: String,
    /// Name of the cluster of a server that wants to open a gateway instead of a route.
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

    /// Returns the CONNECT line of a server with this ID, cluster name and credentials.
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
        }
        let line = Line {
            echo: true,
            verbose: false,
            pedantic: false,
            user: self.user.as_deref(),
            pass: self.pass.as_ref().map(Secret::reveal),
            tls_required: self.tls_required,
            headers: true,
            name: &self.name,
            cluster: &self.cluster,
            cluster_dynamic: self.cluster_dynamic,
        };
        let json = serde_json::to_string(&line).unwrap_or_else(|_| "{}".to_owned());
        format!("CONNECT {json}\r\n").into_bytes()
    }
}
