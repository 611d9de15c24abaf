//! Leaf nodes: the server as a leaf, and as a hub.

mod config;
mod equal_names;
mod logins;
mod operator;
mod pair;
mod scripted;
mod tls;
mod websocket;
