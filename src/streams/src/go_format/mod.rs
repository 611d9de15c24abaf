//! The formats of nats-server: its store directory and the archives of backups.
//!
//! Readers block, so they run in disk jobs. They trust no size, path or number.
//!
//! | job | content |
//! | --- | --- |
//! | `backup/` | the archives of backups |
//! | `import/` | the import of one store |
//! | `takeover/` | the import of the stores of a cluster |
//! | `dry_run.rs` | what an import would do |
//! | `old_files.rs` | what stays after an import, and which of it may be removed |
//!
//! These jobs share the other files:
//!
//! | file | content |
//! | --- | --- |
//! | `survey.rs`, `tree.rs` | the files of one stream, in a directory or a tar archive |
//! | `block.rs`, `index.rs`, `loss.rs`, `content/` | messages, their fate, and consumers |
//! | `raft.rs`, `snapshot.rs` | the files of a Raft group |
//! | `replaced.rs`, `schedules.rs` | what later messages have done to earlier ones |
//! | `unindexed.rs` | what a kill leaves unknown |
//! | `feeds.rs` | the consumers of mirrors and sources |
//! | `starts.rs`, `last_copies.rs` | the positions that nats-server has not stored |
//! | `build.rs` | writing what was read as one of our streams |
//! | `s2.rs`, `input.rs` | compression, numbers and checksums |

mod backup;
mod block;
mod build;
mod content;
mod dry_run;
mod feeds;
pub(crate) mod fuzzing;
mod import;
mod index;
mod input;
mod last_copies;
mod loss;
mod old_files;
mod raft;
mod replaced;
mod s2;
mod schedules;
mod snapshot;
mod starts;
mod survey;
mod takeover;
#[cfg(test)]
mod tests;
mod tree;
mod unindexed;

pub(crate) use backup::archive::ArchiveWriter;
pub(crate) use backup::restore::{Unpacked, Upload};
pub(crate) use content::SavedConsumer;
pub(crate) use dry_run::{DryRun, has_streams};
pub(crate) use import::go_stream::GoStream;
pub(crate) use import::import_all;
pub(crate) use import::progress::ImportProgress;
pub(crate) use import::record::RecordFile;
pub use input::go_checksum;
pub(crate) use old_files::OldFiles;
pub use old_files::{Clearance, judge_old_files};
pub(crate) use takeover::comparison::Comparison;
pub(crate) use takeover::lasting::Sequels;
pub(crate) use takeover::volume::Volume;
pub(crate) use takeover::{GoStore, Takings, Terms, take_over};
