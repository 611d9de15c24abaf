//! The header `Nats-Request-Info`, which tells a service who has sent an imported request.
//!
//! Services and JetStream trust this header. Whatever a client sends under its name is removed.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Serialize, Serializer};

use crate::auth::ShownOrigin;
use crate::engine::Edge;
use crate::engine::parts::Parts;
use crate::gateway::RemoteCluster;
use crate::interest::ConnKey;
use crate::link::dead_letter;

/// End of the reply subject of a message in a fast batch.
const FAST_BATCH_END: &[u8] = b".$FI";

/// Value of the header, with the fields of nats-server.
#[derive(Debug, Serialize)]
pub(super) struct RequestInfo<'a> {
    /// Account of the client.
    pub(super) acc: &'a str,
    /// Account that has imported the service, if the request has passed other imports before.
    #[serde(skip_serializing_if = "Option::is_none")]
    svc: Option<&'a str>,
    /// Round-trip time of the client in nanoseconds, once it has answered a PING.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rtt: Option<u64>,
    #[serde(skip_serializing_if = "str::is_empty")]
    server: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cluster: &'a str,
    /// The listed clusters. nats-server places a stream there if `cluster` cannot take it.
    #[serde(skip_serializing_if = "<[_]>::is_empty", serialize_with = "names")]
    alts: &'a [Arc<RemoteCluster>],
    /// Subject in `acc` that the client may publish to. See [`dead_letter`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) may_publish: Option<&'a str>,
    /// The reply subject of the client, if it has the place of the message in a fast batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    reply: Option<&'a str>,
    #[serde(flatten)]
    client: Option<ClientDetails<'a>>,
}

/// # Cost
/// Linear in the number of listed clusters.
fn names<S: Serializer>(clusters: &[Arc<RemoteCluster>], out: S) -> Result<S::Ok, S::Error> {
    out.collect_seq(clusters.iter().map(|it| &it.name))
}

/// Fields that need `share` in the import.
#[derive(Debug, Serialize)]
struct ClientDetails<'a> {
    start: String,
    host: IpAddr,
    id: u64,
    #[serde(skip_serializing_if = "str::is_empty")]
    user: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    lang: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    ver: &'a str,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    origin: Option<Box<ShownOrigin>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name_tag: Option<&'a str>,
    kind: &'static str,
    client_type: &'static str,
}

impl<'a> RequestInfo<'a> {
    /// Describes the client `key`. `svc` is the importer in a chain.
    pub(super) fn new(
        parts: &'a Parts,
        edge: &impl Edge,
        key: ConnKey,
        svc: Option<&'a str>,
        shares: bool,
    ) -> Self {
        let (config, connection) = (&parts.cx.config, &parts.connections[key]);
        let texts = connection.client.texts.as_deref();
        let account = config.accounts.get(connection.account());
        let has_server = shares || config.cluster.is_some() || config.gateway.is_some();
        RequestInfo {
            acc: account.map_or("", |account| account.name()),
            svc,
            rtt: connection.ping.rtt().map(|rtt| rtt.as_nanos() as u64),
            server: if has_server {
                &config.info.server_name
            } else {
                ""
            },
            cluster: &config.info.cluster,
            alts: config.gateway.as_ref().map_or(&[], |it| &it.remotes),
            may_publish: None,
            reply: None,
            client: shares.then(|| ClientDetails {
                start: edge.timestamp(parts.cx.now.since(connection.start)),
                host: connection.peer.ip,
                id: connection.peer.cid,
                user: connection.login_name(),
                name: texts.map_or("", |texts| &texts.name),
                lang: texts.map_or("", |texts| &texts.lang),
                ver: texts.map_or("", |texts| &texts.version),
                origin: connection
                    .user()
                    .and_then(|it| Some(Box::new(it.origin()?.shown()))),
                name_tag: connection
                    .user()
                    .and_then(|it| Some(&*it.origin()?.label.name))
                    .filter(|it| !it.is_empty()),
                kind: connection.peer.kind.peer_name(),
                client_type: connection.peer.kind.client_type(),
            }),
        }
    }

    /// Passes on the reply subject of a fast batch, because the import replaces it. Returns whether
    /// it is one.
    #[inline]
    pub(super) fn note_reply(&mut self, reply: &'a [u8]) -> bool {
        if reply.ends_with(FAST_BATCH_END) {
            self.reply = str::from_utf8(reply).ok();
        }
        self.reply.is_some()
    }
}

/// Returns the subject for dead letters that a request asks for, if its client may publish there.
/// The permissions of a client behind a leaf connection are unknown.
#[cold]
pub(super) fn permitted_letters(parts: &mut Parts, key: ConnKey, body: &[u8]) -> Option<String> {
    parts.cx.quota.charge(body.len());
    let connection = &parts.connections[key];
    let is_client = connection.peer.kind.has_clients() && !connection.is_internal();
    // A mapping can keep a restricted client from the stream that has the subject.
    let account = parts.cx.config.accounts.get(connection.account())?;
    let is_diverted = |subject: &str| {
        connection.has_permissions() && account.map(subject.as_bytes(), |_| 0, &mut Vec::new())
    };
    dead_letter::requested_subject(body).filter(|subject| {
        is_client
            && subject.len() <= parts.cx.config.limits.control_line_bytes_max
            && connection.may_always_publish(subject.as_bytes())
            && !is_diverted(subject)
    })
}
