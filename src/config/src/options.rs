//! Definitions of all options of the server.
//!
//! Each file below `options/` defines the options of one topic. `table.rs` lists them, and
//! `settings.rs` has their values.

pub(super) mod accounts;
pub(super) mod callout;
pub(super) mod cluster;
pub(super) mod commands;
pub(super) mod gateway;
pub(super) mod jetstream;
pub(super) mod leaves;
pub(super) mod limits;
pub(super) mod listen;
pub(super) mod logging;
pub(super) mod logins;
pub(super) mod monitor;
pub(super) mod mqtt;
pub(super) mod operator;
pub(super) mod permissions;
mod port_logins;
pub(super) mod runtime;
pub(super) mod services;
pub(super) mod tls;
pub(super) mod websocket;
