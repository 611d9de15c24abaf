//! The subjects of JetStream. Clients, permissions and imports depend on them.

use gnatsd_core::subject::is_beside_calls;

use crate::links::protocol::number;

/// Start of all subjects of the API, without its last dot.
pub(crate) const API: &str = "$JS.API";

/// Pattern of all subjects of the API.
pub(crate) const ALL_OF_API: &str = "$JS.API.>";

/// Pattern of all advisories and metrics.
pub(crate) const ALL_EVENTS: &str = "$JS.EVENT.>";

/// Patterns of the subjects on which servers answer requests.
pub(crate) const ANSWERED: [&str; 3] = ["$JS.>", "$JSC.>", "$NRG.>"];

/// Start of the reply subject of a delivery.
pub(crate) const ACK: &str = "$JS.ACK.";

/// Start of the subjects for flow control.
const FLOW_CONTROL: &str = "$JS.FC.";

/// Returns the part of a subject after `$JS.API.`.
pub(crate) fn api_call(subject: &[u8]) -> Option<&[u8]> {
    subject.strip_prefix(API.as_bytes())?.strip_prefix(b".")
}

/// Returns whether a prefix is the API of a domain, or lies beside the calls of an API.
pub(crate) fn is_other_api(prefix: &str) -> bool {
    match Vec::from_iter(prefix.splitn(3, '.'))[..] {
        ["$JS", "API", ..] => api_call(prefix.as_bytes()).is_some_and(is_beside_calls),
        ["$JS", _, "API"] => true,
        ["$JS", "ACK" | "FC" | "SNAPSHOT" | "EVENT", ..] => false,
        ["$JS", _, rest] => rest
            .as_bytes()
            .strip_prefix(b"API.")
            .is_some_and(is_beside_calls),
        _ => false,
    }
}

/// Returns the subject of an event. `kind` is `ADVISORY` or `METRIC`.
pub(crate) fn event(kind: &str, rest: &str) -> String {
    format!("$JS.EVENT.{kind}.{rest}")
}

/// Returns the subjects of the direct gets of a stream, without and with a subject at the end.
pub(crate) fn direct_gets(stream: &str) -> [String; 2] {
    ["", ".>"].map(|end| format!("{API}.DIRECT.GET.{stream}{end}"))
}

/// Returns the subject of the pull requests of a consumer.
pub(crate) fn pulls(stream: &str, consumer: &str) -> String {
    format!("{API}.CONSUMER.MSG.NEXT.{stream}.{consumer}")
}

/// Returns the pattern of the acknowledgements for a consumer.
pub(crate) fn acknowledgements(stream: &str, consumer: &str) -> String {
    format!("{ACK}{stream}.{consumer}.>")
}

/// Returns a subject for the flow control of a consumer.
pub(crate) fn flow_control(stream: &str, consumer: &str, token: &str) -> String {
    format!("{FLOW_CONTROL}{stream}.{consumer}.{token}")
}

pub(crate) fn is_flow_control(subject: &[u8]) -> bool {
    subject.starts_with(FLOW_CONTROL.as_bytes())
}

/// Returns the subject that creates a consumer. An empty `api` stands for that of the own account.
pub(crate) fn consumer_create(api: &str, stream: &str) -> String {
    let api = if api.is_empty() { API } else { api };
    format!("{api}.CONSUMER.CREATE.{stream}")
}

/// Returns the subject that deletes a consumer through the API of another account or domain.
pub(crate) fn consumer_delete(api: &str, stream: &str, consumer: &str) -> String {
    let api = if api.is_empty() { API } else { api };
    format!("{api}.CONSUMER.DELETE.{stream}.{consumer}")
}

/// Returns the subject that resets a consumer behind the prefix `api`.
pub(crate) fn consumer_reset(api: &str, stream: &str, consumer: &str) -> String {
    let api = if api.is_empty() { API } else { api };
    format!("{api}.CONSUMER.RESET.{stream}.{consumer}")
}

/// Returns the subject that asks for the state of a stream behind the prefix `api`.
pub(crate) fn stream_info(api: &str, stream: &str) -> String {
    let api = if api.is_empty() { API } else { api };
    format!("{api}.STREAM.INFO.{stream}")
}

/// Last token of the subject for flow control on which a copy tells its position unasked.
pub(crate) const COPIED: &str = "copied";

/// Returns the deliver subject of a mirror or source. `prefix` may be empty.
pub(crate) fn copies(prefix: &str, is_mirror: bool, token: &str) -> String {
    let prefix = if prefix.is_empty() { "$JS" } else { prefix };
    let kind = if is_mirror { "M" } else { "S" };
    format!("{prefix}.{kind}.{token}")
}

/// Returns the reply subject for a request of the server itself.
pub(crate) fn server_reply(token: &str) -> String {
    format!("$JSC.R.{token}")
}

/// Returns the start of the reply subjects for the chunks of a backup.
pub(crate) fn backup_replies(stream: &str, token: &str) -> String {
    format!("$JS.SNAPSHOT.ACK.{stream}.{token}")
}

/// Returns the subject to which a client sends the chunks of a restore.
pub(crate) fn restore_chunks(stream: &str, token: &str) -> String {
    format!("$JS.SNAPSHOT.RESTORE.{stream}.{token}")
}

/// Returns the tokens that precede the name of the stream in the long form of the subjects for
/// acknowledgements and flow control. Source: nats-server 2.15, `js_ack_fc_v2`.
pub(crate) fn site_tokens(domain: &str, account: &str) -> String {
    format!(
        "{}.{}.",
        if domain.is_empty() { "_" } else { domain },
        super::short_hash(account)
    )
}

/// Returns the numbers in the reply subject of a delivery of any server: deliveries, stream
/// sequence, consumer sequence, time and pending messages.
pub(crate) fn delivery_numbers(reply: &[u8]) -> Option<[u64; 5]> {
    first_numbers(memchr::memchr_iter(b'.', reply).count() >= 10, reply)
}

/// Returns the first `N` [`delivery_numbers`]. A long subject has the [`site_tokens`].
#[inline]
pub(crate) fn first_numbers<const N: usize>(is_long: bool, reply: &[u8]) -> Option<[u64; N]> {
    let names = if is_long { 4 } else { 2 };
    let mut rest = reply.strip_prefix(ACK.as_bytes())?.iter();
    for _ in 0..names {
        rest.find(|byte| **byte == b'.')?;
    }
    let mut numbers = [0; N];
    for place in &mut numbers {
        let start = rest.as_slice();
        *place = number(&start[..rest.position(|byte| *byte == b'.').unwrap_or(start.len())])?;
    }
    Some(numbers)
}

/// Returns whether only the system account may make a call in a cluster.
pub(crate) fn is_for_operators(call: &[u8]) -> bool {
    [&b"META."[..], b"SERVER.", b"ACCOUNT."]
        .iter()
        .any(|it| call.starts_with(it))
}
