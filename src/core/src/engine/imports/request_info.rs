//! The header `Nats-Request-Info`, which tells a service who has sent an imported request.
//!
//! Services and JetStream trust this header. Whatever a client sends under its name is removed.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

use crate::auth::ShownOrigin;
use crate::engine::Edge;
use crate::engine::parts::Parts;
use crate::gateway::RemoteCluster;
use crate::interest::ConnKey;
use crate::link::dead_letter;

const NAME: &[u8] = b"Nats-Request-Info";
/// End of the reply subject of a message in a fast batch.
const FAST_BATCH_END: &[u8] = b".$FI";
const FIRST_LINE: &[u8] = b"NATS/1.0";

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

/// Iterates over the lines of a header block that are not empty, without their ends.
pub(super) fn lines(headers: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = headers.split(|&byte| byte == b'\n');
    let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    lines.filter(|line| !line.is_empty())
}

/// Returns whether a line has the name of the header anywhere, and in any case.
///
/// # Cost
/// Linear in the length of the line.
fn mentions_name(line: &[u8]) -> bool {
    line.windows(NAME.len())
        .any(|it| it.eq_ignore_ascii_case(NAME))
}

/// Returns whether a reader could take a line for the header itself. Some readers also end a line
/// at a CR, or ignore blanks around a name.
///
/// # Cost
/// Linear in the length of the line.
fn is_forged(line: &[u8]) -> bool {
    line.split(|&byte| byte == b'\r').any(|part| {
        let name = part.split(|&byte| byte == b':').next().unwrap_or_default();
        name.trim_ascii().eq_ignore_ascii_case(NAME)
    })
}

/// Appends a header block with the client's `headers` and with `info`. The block is well-formed
/// even if that of the client is not.
///
/// `info` usually comes last. But nats-server 2.9 reads the header where it first finds the name,
/// so `info` precedes every line that mentions the name.
///
/// # Cost
/// Linear in the length of `headers`, which the caller charges.
pub(super) fn write_headers(out: &mut Vec<u8>, headers: &[u8], info: &impl Serialize) {
    let push_line = |out: &mut Vec<u8>, line: &[u8]| {
        out.extend_from_slice(line);
        out.extend_from_slice(b"\r\n");
    };
    let mut lines = lines(headers).filter(|line| !is_forged(line)).peekable();
    let first = lines.next_if(|line| line.starts_with(FIRST_LINE));
    push_line(
        out,
        first
            .filter(|line| !mentions_name(line))
            .unwrap_or(FIRST_LINE),
    );
    while let Some(line) = lines.next_if(|line| !mentions_name(line)) {
        push_line(out, line);
    }
    out.extend_from_slice(NAME);
    out.extend_from_slice(b": ");
    // Texts and numbers can always be written, and JSON has no line breaks in them.
    let _ = serde_json::to_writer(&mut *out, info);
    out.extend_from_slice(b"\r\n");
    // A line that begins with a blank would continue the value.
    for line in lines.skip_while(|line| line[0].is_ascii_whitespace()) {
        push_line(out, line);
    }
    out.extend_from_slice(b"\r\n");
}

/// Returns `headers` with `account` in the header of the requester, or `None` if they lack that
/// header. A leaf connection speaks only for its own account.
///
/// # Cost
/// Linear in the length of `headers`, which the caller charges.
pub(crate) fn bind_to_account(headers: &[u8], account: &str) -> Option<Vec<u8>> {
    let line = lines(headers).find(|line| line.len() >= NAME.len() && is_forged(line))?;
    let value = line
        .splitn(2, |&byte| byte == b':')
        .nth(1)
        .unwrap_or_default();
    let mut info: Map<String, Value> = serde_json::from_slice(value).unwrap_or_default();
    // JetStream acts for `svc` if that is there, and Go ignores the case of these names.
    info.retain(|name, _| {
        name.is_ascii() && !matches!(&*name.to_ascii_lowercase(), "acc" | "svc" | "may_publish")
    });
    info.insert("acc".to_owned(), account.into());
    let mut bound = Vec::new();
    write_headers(&mut bound, headers, &info);
    Some(bound)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_that_mentions_the_header_stays_behind_it() {
        for (lines, behind) in [
            (
                "X-Nats-Request-Info: 1\r\nB: 2\r\n",
                "X-Nats-Request-Info: 1\r\nB: 2\r\n",
            ),
            (
                "B: see nats-request-info\r\n",
                "B: see nats-request-info\r\n",
            ),
            (" x Nats-Request-Info: 1\r\nB: 2\r\n", "B: 2\r\n"),
        ] {
            let mut block = Vec::new();
            write_headers(
                &mut block,
                format!("NATS/1.0\r\nA: 1\r\n{lines}\r\n").as_bytes(),
                &7,
            );
            let expected = format!("NATS/1.0\r\nA: 1\r\nNats-Request-Info: 7\r\n{behind}\r\n");
            assert_eq!(String::from_utf8_lossy(&block), expected);
        }
    }

    #[test]
    fn client_cannot_forge_or_hide_the_header() {
        for (sent, kept) in [
            ("", "NATS/1.0\r\n"),
            (
                "NATS/1.0 100\r\nA: 1\r\nA: 2\r\n\r\n",
                "NATS/1.0 100\r\nA: 1\r\nA: 2\r\n",
            ),
            (
                "NATS/1.0\r\nNats-Request-Info: 1\r\nA: 1\r\nnats-request-info:2\r\n\r\n",
                "NATS/1.0\r\nA: 1\r\n",
            ),
            (
                "NATS/1.0\r\nA: \rNats-Request-Info: 1\r\n\r\n",
                "NATS/1.0\r\n",
            ),
            ("NATS/1.0 Nats-Request-Info: 1\r\n\r\n", "NATS/1.0\r\n"),
            (
                "NATS/1.0\r\n\r\nA: 1\n\nB: 2",
                "NATS/1.0\r\nA: 1\r\nB: 2\r\n",
            ),
            ("A: 1", "NATS/1.0\r\nA: 1\r\n"),
        ] {
            let mut block = Vec::new();
            write_headers(&mut block, sent.as_bytes(), &"a\r\nb");
            let expected = format!("{kept}Nats-Request-Info: \"a\\r\\nb\"\r\n\r\n");
            assert_eq!(String::from_utf8_lossy(&block), expected);
        }
    }
}
