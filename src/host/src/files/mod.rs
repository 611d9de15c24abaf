//! Reads and writes the files that an operator names.
//!
//! A path in a configuration can lead to anything: a pipe that nobody writes to, a device without
//! an end, or a link that another user has placed. These functions neither wait forever nor fill
//! the memory, and they do not follow such links.

mod links;
mod read;
mod write;

pub use read::read;
pub use write::{append, create};
