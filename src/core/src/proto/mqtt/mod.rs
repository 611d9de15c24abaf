//! The packets of MQTT 3.1.1 and 3.1, and the subjects for its topics.
//!
//! ```text
//! packet   type and flags u8 | length of the rest, 1 to 4 bytes | rest
//! ```
//!
//! A parsed packet borrows from the input. A number such as `[MQTT-2.2.2-2]` is that of a statement
//! in the standard.

mod parse;
#[cfg(test)]
mod tests;
pub mod topic;
pub mod write;

pub use parse::{Filters, Parsed, parse};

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
    /// The orderly end, which discards the will.
    Disconnect,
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
    /// Id of the client, which may be empty.
    pub client_id: &'a str,
    /// Whether the session ends with the connection.
    pub is_clean: bool,
    /// Longest time between two packets of the client in seconds, or 0 for no limit.
    pub keep_alive_s: u16,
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
    /// Topic, which is not empty and has no wildcard.
    pub topic: &'a str,
    /// Quality of service, from 0 to 2.
    pub qos: u8,
    /// Whether later subscribers get the message, too.
    pub is_retained: bool,
    /// Identifier for the acknowledgements. It is 0 with QoS 0, and in a will.
    pub id: u16,
    /// Payload.
    pub payload: &'a [u8],
}

/// Answer to CONNECT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectCode {
    /// The client is connected.
    Accepted = 0,
    /// The server does not have the version of the protocol.
    UnknownVersion = 1,
    /// The client id is not allowed.
    RefusedId = 2,
    /// The server cannot serve the client.
    Unavailable = 3,
    /// The login is refused.
    NotAuthorized = 5,
}
