//! The sessions of MQTT clients, which are called *devices*.
//!
//! All that outlasts a connection is in five streams of the account, in the format of nats-server.
//! A `Session` is an ordinary client of these streams. It takes packets, messages and the time,
//! and returns packets and *commands*, which are operations of the NATS protocol. The engine runs
//! the commands for the connection of the device. A session is plain data, so it moves with that.
//!
//! Each module only uses those above it:
//!
//! | module | content |
//! | --- | --- |
//! | `config`, `names` | options; streams, subjects and headers |
//! | `filter` | a filter, and the sids of its subscriptions |
//! | `headers` | the properties of MQTT 5 as headers |
//! | `message`, `will` | the copies that a message of a device causes |
//! | `packets` | messages as packets for the device |
//! | `surroundings` | what the engine provides for a call, and the end of a session |
//! | `record` | the filters and consumers of a session, and their stored form |
//! | `ask`, `api` | requests to the streams, and their answers |
//! | `streams` | the configurations of the five streams |
//! | `timer` | the expiry of a session, and its delayed will |
//! | `incoming` | PUBLISH and PUBREL of the device |
//! | `outgoing` | deliveries with QoS 1 and 2 |
//! | `retained`, `shared` | retained messages for new filters; members of groups that hang |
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
pub(crate) mod headers;
mod incoming;
mod message;
mod names;
mod outgoing;
mod packets;
mod record;
mod retained;
mod session;
mod shared;
mod streams;
mod surroundings;
pub mod timer;
mod will;

pub(crate) use api::message_in_answer;
pub(crate) use changes::Asked;
pub use config::MqttConfig;
pub(crate) use filter::{Filter, is_direct};
pub(crate) use message::DeviceMessage;
pub(crate) use names::{RESERVED_PREFIX, assigned_id, is_hidden};
pub(crate) use packets::{Packets, Publication, Terms};
pub(crate) use session::{Arrival, Session, Start};
pub(crate) use surroundings::{End, Surroundings};
pub use will::Will;
