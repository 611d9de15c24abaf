//! Events that the server publishes below `$JS.EVENT.`.
//!
//! A `client` is the value of the header `Nats-Request-Info`.

use std::borrow::Cow;

use serde_json::{Value, json};

use super::ClusterInfo;
use super::json::objects;
use super::response::StreamState;
use super::time::Time;
use crate::interface::Nanos;

/// An advisory or metric.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the fields have the names of those in JSON")]
pub enum Advisory<'a> {
    /// An event of the stream with this name.
    Stream(&'a str, StreamEvent<'a>),
    /// An event with the names of the stream and the consumer.
    Consumer(&'a str, &'a str, ConsumerEvent<'a>),
    /// A group has a new leader, or none. Without a stream, it is the catalogue.
    Leadership {
        account: &'a str,
        stream: &'a str,
        consumer: &'a str,
        group: &'a ClusterInfo,
    },
    /// An operator has removed a member.
    ServerRemoved { server: &'a str, cluster: &'a str },
    /// A request was answered.
    Api {
        server: &'a str,
        client: &'a [u8],
        subject: &'a [u8],
        request: &'a [u8],
        response: &'a [u8],
    },
    /// The disk is full. Only the system account gets this advisory.
    OutOfStorage {
        server: &'a str,
        server_id: &'a str,
        stream: &'a str,
    },
    /// Requests were refused because too many were waiting. Only the system account gets this
    /// advisory.
    ApiLimitReached { server: &'a str, dropped: u64 },
}

/// Event of a stream that an advisory reports.
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the names are those of the subjects and fields"
)]
pub enum StreamEvent<'a> {
    Created,
    Updated,
    Deleted,
    BatchAbandoned {
        batch: &'a str,
        reason: &'a str,
    },
    SnapshotCreate {
        client: &'a [u8],
        state: &'a StreamState,
    },
    SnapshotComplete {
        client: &'a [u8],
        start: Nanos,
        error: &'a str,
    },
    RestoreCreate {
        client: &'a [u8],
    },
    RestoreComplete {
        client: &'a [u8],
        start: Nanos,
        bytes: u64,
    },
}

/// Event of a consumer that an advisory or a metric reports.
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the names are those of the subjects and fields"
)]
pub enum ConsumerEvent<'a> {
    Created,
    Deleted,
    MaxDeliveries {
        stream_seq: u64,
        deliveries: u64,
    },
    Naked(Delivery),
    /// A client has given up a message for this reason.
    Terminated(Delivery, &'a str),
    /// A sampled acknowledgement, with the time since its delivery.
    Acked(Delivery, Nanos),
    /// The pause now ends at this time.
    Pause(Nanos),
    Pinned {
        account: &'a str,
        group: &'a str,
        pinned_id: &'a str,
    },
    Unpinned {
        account: &'a str,
        group: &'a str,
        reason: &'a str,
    },
}

objects! {
    /// The delivery that a client has answered.
    #[derive(Copy)]
    pub struct Delivery { consumer_seq: u64, stream_seq: u64, deliveries: u64, };
}

/// Parts of an event: the token in its subject, the end of its `type`, and its JSON fields.
type Parts = (&'static str, &'static str, Value);

impl Advisory<'_> {
    /// Returns the subject and the JSON body of the advisory.
    pub fn encode(&self, id: &str, now: Nanos, domain: &str) -> (String, Vec<u8>) {
        let parts = match *self {
            Self::Stream(stream, event) => {
                let (token, kind, mut body) = event.parts(now);
                body["stream"] = stream.into();
                (format!("STREAM.{token}.{stream}"), kind, body)
            }
            Self::Consumer(stream, consumer, event) => {
                let (token, kind, mut body) = event.parts(now);
                body["stream"] = stream.into();
                body["consumer"] = consumer.into();
                (format!("CONSUMER.{token}.{stream}.{consumer}"), kind, body)
            }
            Self::Api {
                server,
                client,
                subject,
                request,
                response,
            } => {
                let body = json!({
                    "server": server, "client": who(client), "subject": text(subject),
                    "request": text(request), "response": text(response),
                });
                ("API".into(), "api_audit", body)
            }
            Self::Leadership {
                account,
                stream,
                consumer,
                group,
            } => leadership(account, stream, consumer, group),
            Self::OutOfStorage {
                server,
                server_id,
                stream,
            } => {
                let body = json!({ "server": server, "server_id": server_id, "stream": stream });
                ("SERVER.OUT_OF_STORAGE".into(), "server_out_of_space", body)
            }
            Self::ServerRemoved { server, cluster } => {
                let body = json!({ "server": server, "server_id": super::short_hash(server), "cluster": cluster });
                ("SERVER.REMOVED".into(), "server_removed", body)
            }
            Self::ApiLimitReached { server, dropped } => {
                let body = json!({ "server": server, "dropped": dropped });
                ("API.LIMIT_REACHED".into(), "api_limit_reached", body)
            }
        };
        self.envelop(parts, id, now, domain)
    }

    /// Adds the fields that all advisories have.
    fn envelop(
        &self,
        (subject, kind, mut body): (String, &str, Value),
        id: &str,
        now: Nanos,
        domain: &str,
    ) -> (String, Vec<u8>) {
        let (token, class) = match self {
            Self::Consumer(.., ConsumerEvent::Acked(..)) => ("METRIC", "metric"),
            _ => ("ADVISORY", "advisory"),
        };
        body["type"] = format!("io.nats.jetstream.{class}.v1.{kind}").into();
        body["id"] = id.into();
        body["timestamp"] = json!(Time(now));
        body["domain"] = domain.into();
        if let Value::Object(fields) = &mut body {
            fields.retain(|_, value| value != "");
        }
        (
            super::subjects::event(token, &subject),
            serde_json::to_vec(&body).expect("all keys are texts"),
        )
    }
}

/// Returns the subject, the end of the `type`, and the fields of [`Advisory::Leadership`].
fn leadership(
    account: &str,
    stream: &str,
    consumer: &str,
    group: &ClusterInfo,
) -> (String, &'static str, Value) {
    let mut body = json!({
        "account": account, "stream": stream, "consumer": consumer,
        "leader": group.leader, "replicas": group.replicas,
    });
    let (subject, kind) = match (stream, consumer, &*group.leader) {
        ("", ..) => {
            body["cluster"] = json!(group.name);
            ("DOMAIN.LEADER_ELECTED".into(), "domain_leader_elected")
        }
        (_, "", "") => (format!("STREAM.QUORUM_LOST.{stream}"), "stream_quorum_lost"),
        (_, "", _) => (
            format!("STREAM.LEADER_ELECTED.{stream}"),
            "stream_leader_elected",
        ),
        (_, _, "") => (
            format!("CONSUMER.QUORUM_LOST.{stream}.{consumer}"),
            "consumer_quorum_lost",
        ),
        _ => (
            format!("CONSUMER.LEADER_ELECTED.{stream}.{consumer}"),
            "consumer_leader_elected",
        ),
    };
    (subject, kind, body)
}

/// Returns `bytes` as a text. The strict check is much faster than the lossy conversion.
fn text(bytes: &[u8]) -> Cow<'_, str> {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::from)
}

/// Returns the fields of `Nats-Request-Info` that an advisory shows of a client.
fn who(client: &[u8]) -> Value {
    let mut fields: serde_json::Map<_, _> = serde_json::from_slice(client).unwrap_or_default();
    fields.retain(|key, _| !matches!(&**key, "jwt" | "alts" | "reply" | "may_publish"));
    fields.into()
}

impl StreamEvent<'_> {
    fn parts(self, now: Nanos) -> Parts {
        let span = |client, start, field: &str, value: Value| json!({ "client": who(client), "start": Time(start), "end": Time(now), field: value });
        match self {
            Self::Created => ("CREATED", "stream_action", json!({ "action": "create" })),
            Self::Updated => ("UPDATED", "stream_action", json!({ "action": "modify" })),
            Self::Deleted => ("DELETED", "stream_action", json!({ "action": "delete" })),
            Self::BatchAbandoned { batch, reason } => (
                "BATCH_ABANDONED",
                "stream_batch_abandoned",
                json!({ "batch": batch, "reason": reason }),
            ),
            Self::SnapshotCreate { client, state } => (
                "SNAPSHOT_CREATE",
                "snapshot_create",
                json!({ "client": who(client), "state": state }),
            ),
            Self::SnapshotComplete {
                client,
                start,
                error,
            } => (
                "SNAPSHOT_COMPLETE",
                "snapshot_complete",
                span(client, start, "error", error.into()),
            ),
            Self::RestoreCreate { client } => (
                "RESTORE_CREATE",
                "restore_create",
                json!({ "client": who(client) }),
            ),
            Self::RestoreComplete {
                client,
                start,
                bytes,
            } => (
                "RESTORE_COMPLETE",
                "restore_complete",
                span(client, start, "bytes", bytes.into()),
            ),
        }
    }
}

impl ConsumerEvent<'_> {
    fn parts(self, now: Nanos) -> Parts {
        let with = |delivery: Delivery, field: &str, value: Value| {
            let mut body = json!(delivery);
            body[field] = value;
            body
        };
        match self {
            Self::Created => ("CREATED", "consumer_action", json!({ "action": "create" })),
            Self::Deleted => ("DELETED", "consumer_action", json!({ "action": "delete" })),
            Self::MaxDeliveries {
                stream_seq,
                deliveries,
            } => (
                "MAX_DELIVERIES",
                "max_deliver",
                json!({ "stream_seq": stream_seq, "deliveries": deliveries }),
            ),
            Self::Naked(delivery) => ("MSG_NAKED", "nak", json!(delivery)),
            Self::Terminated(delivery, reason) => (
                "MSG_TERMINATED",
                "terminated",
                with(delivery, "reason", reason.into()),
            ),
            Self::Acked(delivery, delay) => (
                "ACK",
                "consumer_ack",
                with(delivery, "ack_time", delay.into()),
            ),
            Self::Pause(until) => (
                "PAUSE",
                "consumer_pause",
                json!({ "paused": until > now, "pause_until": Time(until) }),
            ),
            Self::Pinned {
                account,
                group,
                pinned_id,
            } => (
                "PINNED",
                "consumer_group_pinned",
                json!({ "account": account, "group": group, "pinned_id": pinned_id }),
            ),
            Self::Unpinned {
                account,
                group,
                reason,
            } => (
                "UNPINNED",
                "consumer_group_unpinned",
                json!({ "account": account, "group": group, "reason": reason }),
            ),
        }
    }
}
