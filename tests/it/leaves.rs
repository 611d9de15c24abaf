//! Leaf nodes: the server as a leaf, and as a hub.

mod compression;
mod config;
mod domains;
mod equal_names;
mod isolation;
mod logins;
mod operator;
pub(crate) mod pair;
mod scripted;
pub(crate) mod tls;
pub(crate) mod traces;
mod websocket;
