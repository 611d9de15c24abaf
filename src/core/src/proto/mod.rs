//! NATS client protocol: a parser for the operations of clients, and the lines that the server
//! sends.
//!
//! This module does not depend on sockets or subscriptions. It is step 2 (parse) in the path of a
//! PUB, see ARCHITECTURE.md.

mod canonical;
pub mod connect;
pub mod encode;
pub mod error;
pub mod gateway;
pub mod headers;
pub mod info;
pub mod leaf;
mod line;
pub mod mqtt;
mod op;
mod parser;
pub mod route;
mod run;
pub(crate) mod schedule;
pub mod server_headers;
mod server_line;
pub mod trace;

pub(crate) use canonical::{may_need_checks, needs_checks};
pub use canonical::{parse_publish, parse_repeat};
pub use error::{ParseError, ProtocolError};
pub use op::{Headers, Op, Publish};
pub use parser::{ParseLimits, Parsed, parse};
pub use run::{Run, RunLens, RunShape, count_repeats};
pub use server_line::{Malformed, MessageLine, ServerLine};

/// Most digits of a size that the server passes on. nats-server closes a route with a longer one.
const SIZE_DIGITS_MAX: usize = 9;

#[cfg(test)]
mod tests;
