//! NATS client protocol: a parser for the operations of clients, and the lines that the server
//! sends.
//!
//! This module does not depend on sockets or subscriptions. It is step 2 (parse) in the path of a
//! PUB, see ARCHITECTURE.md.

mod canonical;
pub mod connect;
pub mod encode;
pub mod error;
pub mod info;
mod line;
mod op;
mod parser;
pub mod route;
mod run;
mod trace;

pub use canonical::{parse_publish, parse_repeat};
pub use error::{ParseError, ProtocolError};
pub use op::{Headers, Op, Publish};
pub use parser::{ParseLimits, Parsed, parse};
pub use run::{Run, RunLens, RunShape, count_repeats};
pub use trace::{is_trace_only, may_be_trace_only};

#[cfg(test)]
mod tests;
