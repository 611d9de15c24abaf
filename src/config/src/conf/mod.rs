//! Parser for the configuration language of NATS servers.
//!
//! The result is a tree of values. Every key and value has a position, so that error messages can
//! refer to it. The grammar is that of gnatsd 1.2.0, but no input hangs or crashes the parser.
//!
//! This module does not depend on the options of the server. It accesses files, environment
//! variables and what the server knows about its keys through [`Sources`].

mod error;
mod lexer;
mod limits;
mod number;
mod parser;
mod value;
mod variables;

pub use error::{ConfError, Construct, FoundChar, Problem};
pub use limits::{INPUT_BYTES_MAX, NESTING_MAX};
pub use parser::{ConfErrors, Sources, parse_file, parse_text};
pub use value::{Date, Entry, Located, Map, Value};

#[cfg(test)]
mod tests;
