//! Leaf nodes: the server as a leaf, and as a hub.

mod config;
mod logins;
mod operator;
mod pair;
mod tls;
mod websocket;
