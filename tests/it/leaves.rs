//! Leaf nodes: the server as a leaf, and as a hub.

mod compression;
mod config;
mod domains;
mod equal_names;
mod isolation;
mod logins;
mod operator;
mod pair;
mod scripted;
mod tls;
mod traces;
mod websocket;
