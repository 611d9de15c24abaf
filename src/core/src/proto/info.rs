//! INFO message of the server.

use std::fmt::Write;
use std::net::IpAddr;

use serde::Serialize;

use crate::auth::Nonce;

/// Body of the INFO message that the server sends to clients.
///
/// As in the Go server, some fields are omitted when `false` or empty, which clients treat as
/// equivalent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ServerInfo {
    /// Random ID of the server process, in the form of a public nkey.
    pub server_id: String,
    /// Name of the server. The default is the server ID.
    pub server_name: String,
    /// Version of the server in the form `N.N.N`.
    pub version: String,
    /// Protocol version. Version 1 means that the server may send further INFO messages at any
    /// time.
    pub proto: u8,
    /// Git commit that the server was built from, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub git_commit: Option<String>,
    /// Version of the compiler that built the server. The field name comes from the Go server;
    /// clients only display the value.
    pub go: String,
    /// Host that clients can connect to: the listen host, or the host in `client_advertise`.
    pub host: String,
    /// Port that clients can connect to: the listen port, or the port in `client_advertise`.
    pub port: u16,
    /// Whether the server supports message headers.
    pub headers: bool,
    /// Whether clients must send credentials. On the client port, it is `false` if `no_auth_user`
    /// is configured, as in nats-server 2.x.
    #[serde(skip_serializing_if = "is_false")]
    pub auth_required: bool,
    /// Whether the client must start TLS after this message.
    #[serde(skip_serializing_if = "is_false")]
    pub tls_required: bool,
    /// Whether the client must present a TLS certificate.
    #[serde(skip_serializing_if = "is_false")]
    pub tls_verify: bool,
    /// Whether the client may start TLS after this message.
    #[serde(skip_serializing_if = "is_false")]
    pub tls_available: bool,
    /// Maximum payload size in bytes. A negative value means no limit.
    pub max_payload: i64,
    /// Whether the server is in lame duck mode. Clients should then connect to another server.
    #[serde(skip_serializing_if = "is_false")]
    pub ldm: bool,
    /// Name of the cluster, or an empty string if none is configured.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Whether this server stores streams.
    #[serde(skip_serializing_if = "is_false")]
    pub jetstream: bool,
    /// Level of the JetStream API, if this server stores streams.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_lvl: Option<u8>,
    /// JetStream domain, or an empty string if none is configured.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub domain: String,
    /// Addresses of the servers in the cluster, in the form `host:port`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connect_urls: Vec<String>,
    /// For leaf nodes: the addresses at which the servers of the cluster accept them. A
    /// nats-server before 2.15 knows the port by this field, even if it is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leafnode_urls: Option<Vec<String>>,
    /// For leaf nodes: the addresses of the WebSocket ports of the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ws_connect_urls: Vec<String>,
    /// For leaf nodes: whether another INFO follows the login.
    #[serde(skip_serializing_if = "is_false")]
    pub info_on_connect: bool,
    /// For leaf nodes: the mode of compression.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub compression: &'static str,
    /// Account of the client. It is only sent after the login, and if accounts are configured.
    #[serde(flatten)]
    pub account: Option<AccountInfo>,
}

/// Fields of INFO about the account of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AccountInfo {
    /// Always `true`. It tells the client that the other fields are there.
    pub connect_info: bool,
    /// Name of the account.
    pub remote_account: String,
    /// Whether it is the system account.
    #[serde(skip_serializing_if = "is_false")]
    pub acc_is_sys: bool,
}

// serde passes the field by reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_false(flag: &bool) -> bool {
    !flag
}

impl ServerInfo {
    /// Builds the INFO line for one connection. As in the Go server, a space precedes the CRLF.
    /// `ip` is `None` while the address of the client is not known.
    pub fn line(&self, cid: u64, ip: impl Into<Option<IpAddr>>, nonce: Option<&Nonce>) -> Vec<u8> {
        // Strings, numbers and flags can always be serialized.
        let mut json = serde_json::to_string(self).unwrap_or_else(|_| "{}".to_owned());
        json.pop();
        let _ = write!(json, ",\"client_id\":{cid}");
        if let Some(ip) = ip.into() {
            let _ = write!(json, ",\"client_ip\":\"{ip}\"");
        }
        if let Some(nonce) = nonce {
            let _ = write!(json, ",\"nonce\":\"{}\"", String::from_utf8_lossy(nonce));
        }
        json.push('}');
        ["INFO ", &json, " \r\n"].concat().into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn line_has_the_fields_clients_read() {
        let mut info = ServerInfo {
            account: None,
            server_id: "S".into(),
            server_name: "n\"m".into(),
            version: "2.0.0".into(),
            proto: 1,
            git_commit: None,
            go: "rust".into(),
            host: "0.0.0.0".into(),
            port: 4222,
            headers: true,
            auth_required: false,
            tls_required: false,
            tls_verify: false,
            tls_available: false,
            max_payload: 1_048_576,
            ldm: false,
            cluster: String::new(),
            jetstream: false,
            api_lvl: None,
            domain: String::new(),
            connect_urls: Vec::new(),
            ..ServerInfo::default()
        };
        let line = String::from_utf8(info.line(7, IpAddr::V4(Ipv4Addr::LOCALHOST), None)).unwrap();
        assert_eq!(
            line,
            "INFO {\"server_id\":\"S\",\"server_name\":\"n\\\"m\",\"version\":\"2.0.0\",\"proto\":1,\
             \"go\":\"rust\",\"host\":\"0.0.0.0\",\"port\":4222,\"headers\":true,\
             \"max_payload\":1048576,\"client_id\":7,\"client_ip\":\"127.0.0.1\"} \r\n"
        );
        info.ldm = true;
        info.cluster = "c".into();
        info.connect_urls.push("a:1".into());
        let line = String::from_utf8(info.line(7, IpAddr::V4(Ipv4Addr::LOCALHOST), None)).unwrap();
        assert!(line.contains("\"ldm\":true,\"cluster\":\"c\",\"connect_urls\":[\"a:1\"]"));
        (info.auth_required, info.tls_required) = (true, true);
        let line = info.line(7, IpAddr::V4(Ipv4Addr::LOCALHOST), Some(b"abcdefghijklmno"));
        let line = String::from_utf8(line).unwrap();
        assert!(line.contains(
            "\"headers\":true,\"auth_required\":true,\"tls_required\":true,\"max_payload\""
        ));
        assert!(line.ends_with(",\"nonce\":\"abcdefghijklmno\"} \r\n"));
    }
}
