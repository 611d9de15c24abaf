//! The packets of MQTT 5, 3.1.1 and 3.1, and the subjects for its topics.
//!
//! ```text
//! packet   type and flags u8 | length of the rest, 1 to 4 bytes | rest
//! ```
//!
//! A parsed packet borrows from the input. A number such as `[MQTT-2.2.2-2]` is that of a statement
//! in the standard of version 3.1.1, and `[MQTT5-2.2.1-3]` one in that of version 5.

mod fields;
mod parse;
mod properties;
mod reason;
#[cfg(test)]
mod tests;
pub mod topic;
pub mod write;

pub use fields::is_accepted;
pub use parse::{Filters, Parsed, announced_version, parse};
pub use properties::{Properties, Property, Value, allowed};
pub use reason::{Fault, Reason};

use super::headers;
use crate::permissions::copies::HELD_PREFIX;

/// Header with the subject of a message with QoS 2 that a stream holds until its PUBREL.
pub(crate) const HELD_SUBJECT: &str = "Nmqtt-Subject";

/// Returns the subject in the `headers` of a message on `subject`, if it is such a held one.
pub(crate) fn held_subject<'a>(subject: &[u8], headers: &'a [u8]) -> Option<&'a [u8]> {
    (subject.starts_with(HELD_PREFIX.as_bytes())).then(|| headers::value(headers, HELD_SUBJECT))?
}

/// Version of the protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// MQTT 3.1.1, or 3.1.
    #[default]
    V3,
    /// MQTT 5.
    V5,
}

/// Packet of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packet<'a> {
    /// The first packet.
    Connect(Connect<'a>),
    /// A CONNECT for a version that this server does not have.
    UnknownVersion,
    /// A message.
    Publish(Publish<'a>),
    /// A step of the message with this identifier.
    Acknowledgement(Ack, u16),
    /// New filters, after the identifier for the answer.
    Subscribe(u16, Filters<'a>),
    /// Filters that end, after the identifier for the answer.
    Unsubscribe(u16, Filters<'a>),
    /// PINGREQ.
    Ping,
    /// The orderly end.
    Disconnect {
        /// Whether the will is published all the same.
        keeps_will: bool,
        /// New time for which the session outlasts the connection, in seconds.
        expiry_s: Option<u32>,
    },
}

/// Step after a PUBLISH. Its value is the first byte of its packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// PUBACK ends a message with QoS 1.
    Accepted = 0x40,
    /// PUBREC answers a message with QoS 2.
    Received = 0x50,
    /// PUBREL answers PUBREC.
    Released = 0x62,
    /// PUBCOMP answers PUBREL, and frees the identifier.
    Completed = 0x70,
}

/// Content of CONNECT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connect<'a> {
    /// Version of all packets of the connection.
    pub version: Version,
    /// Id of the client, which may be empty.
    pub client_id: &'a str,
    /// Whether an older session is discarded. Before MQTT 5, the new one ends with the connection.
    pub is_clean: bool,
    /// Longest time between two packets of the client in seconds, or 0 for no limit.
    pub keep_alive_s: u16,
    /// Properties, which only MQTT 5 has.
    pub properties: Properties<'a>,
    /// Message that is published if the connection ends without DISCONNECT.
    pub will: Option<Publish<'a>>,
    /// Name of the user.
    pub user: Option<&'a str>,
    /// Password, token or JWT.
    pub password: Option<&'a [u8]>,
}

/// Content of PUBLISH, or a will.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publish<'a> {
    /// Topic, which has no wildcard. It is only empty beside an alias.
    pub topic: &'a str,
    /// Quality of service, from 0 to 2.
    pub qos: u8,
    /// Whether later subscribers get the message, too.
    pub is_retained: bool,
    /// Identifier for the acknowledgements. It is 0 with QoS 0, and in a will.
    pub id: u16,
    /// Properties, which only MQTT 5 has.
    pub properties: Properties<'a>,
    /// Payload.
    pub payload: &'a [u8],
}

/// What a client asks for with a filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilterOptions {
    /// Highest quality of service.
    pub qos: u8,
    /// Whether the client's own messages are left out.
    pub is_no_local: bool,
    /// Whether a message has the retain flag that its publisher has given it.
    pub keeps_retain_flag: bool,
    /// Whether the retained messages are sent.
    pub retain_handling: RetainHandling,
    /// Subscription identifier that each message gets, or 0.
    pub id: u32,
}

/// When SUBSCRIBE causes the retained messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RetainHandling {
    /// Each time.
    #[default]
    Always,
    /// Only if the session has not had the filter.
    IfNew,
    /// Never.
    Never,
}
