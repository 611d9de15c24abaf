//! The formats of nats-server: its store directory and the archives of backups.
//!
//! Readers block, so they run in disk jobs. They trust no size, path or number.
//!
//! | file | content |
//! | --- | --- |
//! | `import.rs`, `restore.rs` | making a stream from a store or an archive |
//! | `archive.rs` | reading both kinds of archives, and writing the newer one |
//! | `survey.rs`, `tree.rs` | the files of one stream, in a directory or a tar archive |
//! | `block.rs`, `index.rs`, `content.rs` | messages, their removals, and consumers |
//! | `s2.rs`, `input.rs` | compression, numbers and checksums |

mod archive;
mod block;
mod content;
#[cfg(any(test, feature = "simulated"))]
pub mod fuzzing;
mod import;
mod index;
mod input;
mod restore;
mod s2;
mod survey;
#[cfg(test)]
mod tests;
mod tree;

pub(crate) use archive::ArchiveWriter;
pub(crate) use content::SavedConsumer;
pub(crate) use import::{GoStream, import_all};
pub(crate) use restore::{Unpacked, Upload};
