//! The layers and checks between a socket and the NATS protocol. This crate opens no sockets.
//!
//! - [`proxy`] parses the header of a load balancer.
//! - [`tls`] encrypts connections, and checks certificates.
//! - [`websocket`] has the handshake and the frames of WebSocket. [`http`] parses requests and
//!   encodes responses, also for the monitoring port.
//! - [`compression`] packs and unpacks the bytes of a leaf connection.
//! - [`auth`] checks credentials and JWTs.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   auth, websocket > tls > compression, http, proxy
//! ```
#![forbid(unsafe_code)]

pub mod auth;
pub mod compression;
pub mod http;
pub mod proxy;
pub mod tls;
pub mod websocket;
