//! Names of the streams, subjects and headers. Source: nats-server 2.15.

use sha2::{Digest, Sha256};

pub(crate) use crate::permissions::copies::RESERVED_PREFIX;
use crate::permissions::copies::{HELD_PREFIX, RETAINED_PREFIX, STORED_PREFIX};
pub(super) use crate::proto::headers::value as header;

/// One of the streams of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    /// The records of the sessions.
    Sessions,
    /// Messages with QoS 1 and 2, until all consumers have them.
    Messages,
    Retained,
    /// Messages with QoS 2 between PUBLISH and PUBREL of their publishers.
    Held,
    /// A *marker* for each delivery with QoS 2 between PUBREC and PUBCOMP.
    Markers,
}

impl Stream {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Stream::Sessions => "$MQTT_sess",
            Stream::Messages => "$MQTT_msgs",
            Stream::Retained => "$MQTT_rmsgs",
            Stream::Held => "$MQTT_qos2in",
            Stream::Markers => "$MQTT_out",
        }
    }

    /// Returns the start of the stream's subjects.
    pub(super) fn prefix(self) -> &'static str {
        match self {
            Stream::Sessions => "$MQTT.sess.",
            Stream::Messages => STORED_PREFIX,
            Stream::Retained => RETAINED_PREFIX,
            Stream::Held => HELD_PREFIX,
            Stream::Markers => "$MQTT.out.",
        }
    }
}

/// Returns eight letters and digits that stand for `text`.
pub(super) fn hash(text: &str) -> String {
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let digit = |byte: &u8| char::from(DIGITS[usize::from(byte % 62)]);
    Sha256::digest(text)[..8].iter().map(digit).collect()
}

/// Returns the client id for a device of MQTT 5 that has none.
pub(crate) fn assigned_id(server_id: &str, cid: u64) -> String {
    format!("{}{cid}", hash(server_id))
}

/// Returns whether `text` can be one token of a subject.
pub(super) fn is_token(text: &str) -> bool {
    let is_odd = |it: char| it.is_whitespace() || it.is_control() || matches!(it, '.' | '*' | '>');
    !text.is_empty() && !text.contains(is_odd)
}

/// The subjects of one session.
#[derive(Clone, Debug)]
pub(super) struct Names {
    pub(super) client_id: Box<str>,
    /// The [`hash`] of the client id.
    pub(super) hash: Box<str>,
    /// The JetStream domain that stores the session, or empty.
    pub(super) domain: Box<str>,
}

impl Names {
    pub(super) fn new(client_id: &str, domain: &str) -> Self {
        Names {
            client_id: client_id.into(),
            hash: hash(client_id).into(),
            domain: domain.into(),
        }
    }

    pub(super) fn record(&self) -> String {
        self.in_domain(&self.hash)
    }

    fn in_domain(&self, last: &str) -> String {
        let dot = if self.domain.is_empty() { "" } else { "." };
        format!("{}{}{dot}{last}", Stream::Sessions.prefix(), self.domain)
    }

    /// Returns the subject of a stream. The records of other domains must not match it, because a
    /// nats-server takes the first answer for that of its own stream.
    pub(super) fn subject_of(&self, stream: Stream) -> String {
        match stream {
            Stream::Sessions => self.in_domain(">"),
            _ => format!("{}>", stream.prefix()),
        }
    }

    /// Returns the subject on which a connection with a will answers when it has handled a claim.
    pub(super) fn will(&self) -> String {
        format!("$MQTT.will.{}{}", self.hash, self.domain)
    }

    pub(super) fn markers(&self) -> String {
        format!("{}pubrel.{}", Stream::Markers.prefix(), self.hash)
    }

    /// Returns the subject of the held message with an identifier. The streams of other domains
    /// store it, too, and can have a session with the same client id.
    pub(super) fn held(&self, id: u16) -> String {
        let dash = if self.domain.is_empty() { "" } else { "-" };
        self.held_by_nats_server(format_args!("{id}{dash}{}", self.domain))
    }

    /// Returns the subject of a held message without a domain, whose last token is `last`.
    pub(super) fn held_by_nats_server(&self, last: impl std::fmt::Display) -> String {
        /// Start of the token for an id that cannot be one. No id that stands for itself has it.
        const HASHED: &str = "/~";
        let (prefix, id) = (Stream::Held.prefix(), &*self.client_id);
        match is_token(id) && id.len() <= 1024 && !id.starts_with(HASHED) {
            true => format!("{prefix}{id}.{last}"),
            false => format!("{prefix}{HASHED}{}.{last}", self.hash),
        }
    }
}

/// Returns whether a filter that begins with a wildcard must not get `subject`. [MQTT-4.7.2-1]
#[inline]
pub(crate) fn is_hidden(pattern: &[u8], subject: &[u8]) -> bool {
    subject.starts_with(b"$") && matches!(pattern, [b'*' | b'>', ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_is_that_of_nats_server() {
        assert_eq!(hash("truck"), "aZToAAwi");
    }

    #[test]
    fn no_client_id_reaches_the_held_messages_of_another() {
        let held = |id: &str| Names::new(id, "").held(7);
        assert_eq!(held("a/b"), "$MQTT.qos2.in.a/b.7");
        let alias = format!("/~{}", hash("a.b"));
        assert_eq!(held("a.b"), format!("$MQTT.qos2.in.{alias}.7"));
        assert_ne!(held(&alias), held("a.b"));
        assert!(!held("*").contains('*'));
    }
}
