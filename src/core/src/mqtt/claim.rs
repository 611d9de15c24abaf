//! The notice that a device has connected. Older connections with its client id must then end, on
//! all shards and servers of the account. [MQTT-3.1.4-2]
//!
//! nats-server watches the answers that other servers get when they store a record. A claim has
//! their subject and their form, so both kinds of server understand each other.

use serde::{Deserialize, Serialize};

use super::api::Api;
use super::filter::CLAIMS_SID;
use super::message::MessageCopy;
use super::names::Stream;

/// The place of a connection among those of its server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Claimant {
    /// Hash of the id of the server.
    pub(super) server: Box<str>,
    /// Time of CONNECT, and the id of the connection.
    pub(super) order: (u64, u64),
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Claim {
    stream: String,
    seq: u64,
    domain: String,
    /// Only gnatsd sends the other fields.
    id: Option<String>,
    claimant: Claimant,
}

impl Claimant {
    /// Ends the older connections, and listens for later ones.
    pub(super) fn claim(&self, api: &mut Api) {
        let pattern = format!("$MQTT.JSA.*.SP.{}.*", api.names.hash);
        api.subscribe(pattern.as_bytes(), None, CLAIMS_SID);
        self.announce(api);
    }

    /// Ends the other connections whose subscriptions this server knows.
    pub(super) fn announce(&self, api: &mut Api) {
        let names = &api.names;
        let claim = Claim {
            stream: Stream::Sessions.name().to_owned(),
            seq: i64::MAX as u64,
            domain: names.domain.to_string(),
            id: Some(names.client_id.to_string()),
            claimant: self.clone(),
        };
        let subject = format!("$MQTT.JSA.{}.SP.{}.claim", self.server, names.hash);
        let payload = serde_json::to_vec(&claim).expect("all keys are texts");
        api.publish(&MessageCopy::new(&subject, &[], &payload));
    }

    /// Returns whether a notice ends this connection, whose record has this `sequence`.
    pub(super) fn is_replaced(&self, api: &Api, notice: &[u8], sequence: u64) -> bool {
        serde_json::from_slice(notice).is_ok_and(|new: Claim| {
            new.seq > sequence
                && *new.domain == *api.names.domain
                && new.id.is_none_or(|it| *it == *api.names.client_id)
                && (new.claimant.server != self.server || new.claimant.order > self.order)
        })
    }
}
