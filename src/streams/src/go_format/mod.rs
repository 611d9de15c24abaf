//! The formats of nats-server: its store directory and the archives of backups.
//!
//! Readers block, so they run in disk jobs. They trust no size, path or number.
//!
//! | file | content |
//! | --- | --- |
//! | `import.rs`, `go_stream.rs`, `receipt.rs`, `progress.rs` | taking over a store |
//! | `dry_run.rs` | what an import would do |
//! | `volume.rs`, `choice/`, `chosen.rs`, `takeover.rs` | taking over the stores of a cluster |
//! | `raft.rs`, `assignments.rs`, `tail.rs` | what only the Raft logs of that cluster have |
//! | `snapshot.rs`, `operations.rs`, `purges.rs`, `deletions.rs` | the Raft group of a stream |
//! | `lasting/`, `comparison.rs` | what the copies of a stream should have in common |
//! | `restore.rs`, `build.rs` | unpacking an archive, and writing a stream from either origin |
//! | `archive.rs` | reading both kinds of archives, and writing the newer one |
//! | `survey.rs`, `tree.rs` | the files of one stream, in a directory or a tar archive |
//! | `block.rs`, `index.rs`, `loss.rs`, `content/` | messages, their fate, and consumers |
//! | `replaced.rs`, `schedules.rs` | what later messages have done to earlier ones |
//! | `unindexed.rs`, `room.rs` | what a kill leaves unknown, and what that means for the limits |
//! | `feeds.rs` | the consumers of mirrors and sources |
//! | `copiers.rs`, `arrivals.rs` | the jobs that mirrors and sources have taken from work queues |
//! | `starts.rs`, `last_copies.rs` | the positions that nats-server has not stored |
//! | `s2.rs`, `input.rs` | compression, numbers and checksums |

mod archive;
mod arrivals;
mod assignments;
mod block;
mod build;
mod choice;
mod chosen;
mod comparison;
mod content;
mod copiers;
mod deletions;
mod dry_run;
mod feeds;
pub(crate) mod fuzzing;
mod go_stream;
mod import;
mod index;
mod input;
mod last_copies;
mod lasting;
mod loss;
mod operations;
mod progress;
mod purges;
mod raft;
mod record;
mod replaced;
mod restore;
mod room;
mod s2;
mod schedules;
mod snapshot;
mod starts;
mod survey;
mod tail;
mod takeover;
#[cfg(test)]
mod tests;
mod tree;
mod unindexed;
mod volume;

pub(crate) use archive::ArchiveWriter;
pub(crate) use comparison::Comparison;
pub(crate) use content::SavedConsumer;
pub(crate) use dry_run::{DryRun, has_streams};
pub(crate) use go_stream::GoStream;
pub(crate) use import::import_all;
pub(crate) use lasting::Sequels;
pub(crate) use progress::ImportProgress;
pub(crate) use record::RecordFile;
pub(crate) use restore::{Unpacked, Upload};
pub(crate) use takeover::{GoStore, Takings, Terms, take_over};
pub(crate) use volume::Volume;
