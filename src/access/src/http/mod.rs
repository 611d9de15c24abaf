//! HTTP/1.1 for the monitoring port, the start of WebSocket connections, and the resolver `URL`.
//!
//! This module does not depend on sockets or threads. A caller collects bytes until
//! [`find_head_end`] finds the end of a request head, parses them with [`Request::parse`], and
//! sends the bytes of a [`Response`]. No other module uses the crates `httparse` and `tiny_http`.

mod access;
mod client;
mod head;
mod response;
mod target;
mod tunnel;

pub use access::credentials;
pub use client::{Answer, HttpUrl};
pub use head::{Body, HEAD_BYTES_MAX, HeadError, Request, find_head_end};
pub use response::{Response, ResponseFormat};
pub use target::{Target, clean_path, escape_path, unescape};
pub use tunnel::{check_tunnel, tunnel_request};
