//! Listening sockets, the threads that accept connections, and connections to other servers.
//!
//! This module does not depend on the shards. The caller passes a function that hands a new
//! connection over.

mod acceptor;
mod dialler;
mod open_counts;
mod socket;

pub use acceptor::{Accepted, Acceptor, ConnectionIds};
pub use dialler::{connect, connect_within, resolve};
pub use open_counts::OpenCounts;
pub use socket::{bind, is_shut_down, listen, listen_in_place_of};
