//! What every answer and every event says about the server that sends it.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use jiff::Timestamp;
use serde::Serialize;

use super::options::Identity;
use crate::monitor::{ActiveConfig, Health};

/// Start of the `type` of an event.
const EVENT_TYPE: &str = "io.nats.server.advisory.v1.";

/// The object `server` of a message.
#[derive(Debug, Serialize)]
pub(super) struct Server<'a> {
    name: &'a str,
    host: &'a str,
    id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cluster: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    domain: &'a str,
    ver: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    tags: &'a [String],
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: &'a BTreeMap<String, String>,
    jetstream: bool,
    /// Capabilities of `JetStream`. The lowest bit says that it is enabled.
    flags: u8,
    seq: u64,
    time: String,
}

/// Event with a type. The fields of `content` follow the others.
#[derive(Debug, Serialize)]
struct Typed<'a, T> {
    r#type: String,
    id: String,
    timestamp: String,
    server: Server<'a>,
    #[serde(flatten)]
    content: T,
}

/// Returns the names by which requests select this server.
pub(super) fn identity(config: &ActiveConfig) -> Identity<'_> {
    Identity {
        name: &config.info.server_name,
        cluster: &config.info.cluster,
        domain: if config.info.jetstream {
            &config.info.domain
        } else {
            ""
        },
        host: &config.info.host,
        tags: &config.options.monitoring.tags,
    }
}

/// Encodes `value` as one line of JSON.
pub(super) fn to_json(value: &impl Serialize) -> Vec<u8> {
    // Only maps with keys other than strings can fail, and no message has one.
    serde_json::to_vec(value).unwrap_or_default()
}

/// Creates messages, and numbers them.
pub(super) struct Envelopes {
    health: Arc<Health>,
    /// Number of messages so far.
    seq: u64,
    /// Random key from which the ids of events are derived.
    ids: RandomState,
}

impl Envelopes {
    pub(super) fn new(health: &Arc<Health>) -> Self {
        Envelopes {
            health: Arc::clone(health),
            seq: 0,
            ids: RandomState::new(),
        }
    }

    /// Returns the description of the server for the next message.
    pub(super) fn server<'a>(&mut self, config: &'a ActiveConfig) -> Server<'a> {
        let identity = identity(config);
        let jetstream = self.health.announces_streams();
        self.seq += 1;
        Server {
            name: identity.name,
            host: identity.host,
            id: &config.info.server_id,
            cluster: identity.cluster,
            domain: if jetstream { identity.domain } else { "" },
            ver: &config.info.version,
            tags: identity.tags,
            metadata: &config.options.monitoring.metadata,
            jetstream,
            flags: jetstream.into(),
            seq: self.seq,
            time: Timestamp::now().to_string(),
        }
    }

    /// Returns an object with the server and further `fields`, whose values are JSON.
    pub(super) fn wrap(&mut self, config: &ActiveConfig, fields: &[(&str, &[u8])]) -> Vec<u8> {
        let mut out = [&b"{\"server\":"[..], &to_json(&self.server(config))].concat();
        for (name, json) in fields {
            out.extend_from_slice(format!(",\"{name}\":").as_bytes());
            out.extend_from_slice(json);
        }
        out.push(b'}');
        out
    }

    /// Returns an event. `kind` is the last word of its type.
    pub(super) fn event(
        &mut self,
        config: &ActiveConfig,
        kind: &str,
        content: impl Serialize,
    ) -> Vec<u8> {
        let server = self.server(config);
        to_json(&Typed {
            r#type: format!("{EVENT_TYPE}{kind}"),
            id: self.event_id(),
            timestamp: server.time.clone(),
            server,
            content,
        })
    }

    /// Returns 22 letters and digits that differ for each message of each server.
    fn event_id(&self) -> String {
        const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
        let half = |which: u8| u128::from(self.ids.hash_one((self.seq, which)));
        let number = half(0) << 64 | half(1);
        let digit = |place| char::from(DIGITS[(number / 62_u128.pow(place) % 62) as usize]);
        (0..22).map(digit).collect()
    }
}
