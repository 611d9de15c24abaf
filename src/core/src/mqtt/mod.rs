//! The sessions of MQTT clients, which are called *devices*.
//!
//! All that outlasts a connection is in five streams of the account, in the format of nats-server.
//! A [`Session`] is an ordinary client of these streams. It takes packets, messages and the time,
//! and returns packets and *commands*, which are operations of the NATS protocol. The engine runs
//! the commands for the connection of the device. A session is plain data, so it moves with that.
//!
//! Each module only uses those above it:
//!
//! | module | content |
//! | --- | --- |
//! | `config`, `names` | options; streams, subjects and headers |
//! | `filter` | a filter, and the sids of its subscriptions |
//! | `message` | the copies that a message of a device causes |
//! | `surroundings` | what the engine provides for a call, and the end of a session |
//! | `record` | the filters and consumers of a session, and their stored form |
//! | `ask`, `api` | requests to the streams, and their answers |
//! | `incoming` | PUBLISH and PUBREL of the device |
//! | `outgoing` | deliveries with QoS 1 and 2 |
//! | `retained` | retained messages for new filters |
//! | `control`, `changes` | the steps of CONNECT; those of SUBSCRIBE and UNSUBSCRIBE |
//! | `claim` | the notice that ends older connections with a client id |
//! | `session` | the owner of all these |

mod api;
mod ask;
mod changes;
mod claim;
mod config;
mod control;
mod filter;
mod incoming;
mod message;
mod names;
mod outgoing;
mod record;
mod retained;
mod session;
mod surroundings;

pub use config::MqttConfig;
pub(crate) use filter::{Filter, is_direct};
pub(crate) use message::{CERTIFICATES, DeviceMessage, HEADERS, Will};
pub(crate) use names::{RESERVED_PREFIX, is_hidden};
pub(crate) use session::{Arrival, Session, Start};
pub(crate) use surroundings::{End, NOT_STORED, Packets, Surroundings};
