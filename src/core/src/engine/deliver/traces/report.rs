//! The report of a trace, with the fields of nats-server 2.15.

use std::borrow::Cow;

use serde_json::{Map, Value, json};

use crate::accounts::AccountId;
use crate::engine::connections::Protocol;
use crate::engine::parts::Parts;
use crate::interest::ConnKey;
use crate::proto::info::ServerInfo;
use crate::proto::{self, Publish, trace};

/// Size of the events in bytes from which further ones are left out. That is about 2000 copies.
pub(super) const EVENT_BYTES_MAX: usize = 256 * 1024;
/// Most bytes of the headers of a message that its report repeats.
const HEADER_BYTES_MAX: usize = 16 * 1024;

pub(super) fn text(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

/// Appends an event as a line of JSON. Its empty fields are left out.
///
/// # Cost
/// An event has fewer than ten fields.
pub(super) fn push_event(lines: &mut Vec<u8>, time: &str, mut event: Value) {
    event["ts"] = time.into();
    if let Value::Object(fields) = &mut event {
        fields.retain(|_, value| !value.is_null() && *value != "");
    }
    lines.extend(event.to_string().into_bytes());
    lines.push(b'\n');
}

/// Returns the start of the event for the arrival of a message, or for a copy.
pub(super) fn event_of_connection(parts: &Parts, kind: &str, key: ConnKey) -> Value {
    let connection = &parts.connections[key];
    let number = match connection.peer.protocol() {
        Protocol::Client | Protocol::Mqtt => 0,
        Protocol::Route => 1,
        Protocol::Gateway => 2,
        Protocol::Leaf => 4,
    };
    let name = match parts.connections.wires().get(key) {
        Some(wire) => &wire.name,
        None => connection.client.texts.as_ref().map_or("", |it| &it.name),
    };
    json!({"type": kind, "kind": number, "cid": connection.peer.cid, "name": name})
}

/// Change of a message on the shard of its publisher.
#[derive(Debug)]
pub(crate) enum Step<'a> {
    /// A mapping has given it this subject.
    Mapping(&'a [u8]),
    /// A service import takes it into another account, under another subject.
    Import {
        exporter: &'a str,
        from: &'a [u8],
        to: &'a [u8],
    },
}

impl Step<'_> {
    pub(super) fn line(&self, time: &str) -> Vec<u8> {
        let event = match *self {
            Step::Mapping(to) => json!({"type": "sm", "to": text(to)}),
            Step::Import { exporter, from, to } => {
                json!({"type": "si", "acc": exporter, "from": text(from), "to": text(to)})
            }
        };
        let mut line = Vec::new();
        push_event(&mut line, time, event);
        line
    }
}

/// What one server has found out about a message.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) account: AccountId,
    pub(super) destination: Box<[u8]>,
    request: Value,
    arrival: Value,
    /// The events after the arrival, one in each line.
    events: Vec<u8>,
    /// Approximate memory without `events`, in bytes.
    fixed_bytes: usize,
}

impl Report {
    pub(super) fn new(
        parts: &Parts,
        time: &str,
        (key, account): (ConnKey, AccountId),
        publish: &Publish<'_>,
    ) -> Self {
        let headers = publish.header_bytes();
        let shown = &headers[..headers.len().min(HEADER_BYTES_MAX)];
        let mut fields = Map::new();
        let is_shown = |(name, value): &(&[u8], &[u8])| !name.is_empty() && !value.is_empty();
        for (name, value) in proto::headers::fields(shown).filter(is_shown) {
            if let Value::Array(values) = fields.entry(text(name)).or_insert(json!([])) {
                values.push(text(value).into());
            }
        }
        let mut arrival = event_of_connection(parts, "in", key);
        let name = parts
            .cx
            .config
            .accounts
            .get(account)
            .map_or("", |it| it.name());
        arrival["ts"] = time.into();
        arrival["acc"] = name.into();
        arrival["subj"] = text(publish.subject).into();
        let destination = trace::destination(headers).unwrap_or_default();
        Report {
            account,
            destination: destination.into(),
            request: json!({"header": fields, "msgsize": publish.body.len()}),
            arrival,
            events: Vec::new(),
            fixed_bytes: 1024 + 8 * shown.len() + publish.subject.len() + destination.len(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.fixed_bytes + self.events.len()
    }

    pub(super) fn set_error(&mut self, text: &'static str) {
        self.arrival["error"] = text.into();
    }

    /// # Cost
    /// Copies at most [`EVENT_BYTES_MAX`] and one line.
    pub(super) fn add_events(&mut self, lines: &[u8]) {
        for line in lines.split_inclusive(|&byte| byte == b'\n') {
            if self.events.len() >= EVENT_BYTES_MAX {
                return self.set_error(
                    "the report is incomplete, because the message has too many receivers",
                );
            }
            self.events.extend_from_slice(line);
        }
    }

    /// # Cost
    /// Linear in the size of the events, which [`EVENT_BYTES_MAX`] bounds.
    pub(super) fn json(&self, server: &ServerInfo, time: &str) -> String {
        let lines = self.events.split(|&byte| byte == b'\n');
        let later = lines.filter_map(|line| serde_json::from_slice(line).ok());
        let mut events: Vec<Value> = [self.arrival.clone()].into_iter().chain(later).collect();
        // As in nats-server, only a receiver in another account names that.
        for event in events.iter_mut().filter_map(Value::as_object_mut) {
            if event["type"] == "eg" && event.get("acc") == self.arrival.get("acc") {
                event.remove("acc");
            }
        }
        let mut report = json!({
            "server": {
                "name": server.server_name,
                "host": server.host,
                "id": server.server_id,
                "ver": server.version,
                "jetstream": server.jetstream,
                "time": time,
            },
            "request": self.request,
            "hops": events.iter().filter(|it| it.get("hop").is_some()).count(),
            "events": events,
        });
        for (name, value) in [("cluster", &server.cluster), ("domain", &server.domain)] {
            if !value.is_empty() {
                report["server"][name] = value.as_str().into();
            }
        }
        report.to_string()
    }
}
