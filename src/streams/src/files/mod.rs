//! Blocking work on the files of streams. All of it runs in disk jobs.

mod aside;
mod blocks;
mod builder;
mod check;
mod commit;
mod definition;
mod delete;
mod dictionaries;
mod directory;
mod judge;
pub(crate) mod log;
mod probe;
mod read;
mod rename;
pub(crate) mod replica;
pub(crate) mod rescue;
mod reserve;
mod rewrite;
mod rollbacks;
pub(crate) mod shared_log;
pub(crate) mod staging;
mod summaries;
mod survey;

pub(crate) use aside::{set_directory_aside, set_segment_aside, take_duplicates};
pub(crate) use blocks::read_around;
pub(crate) use builder::{Builder, SizeEstimate};
pub use check::{Check, check};
pub(crate) use commit::{Commit, CommitError, JournalWrite, Outcome, SegmentWrite, erase};
pub(crate) use definition::{ConsumerDefinition, StreamDefinition};
pub(crate) use directory::{CATALOGUE_ACCOUNT, Directory, ROOT, SegmentName};
pub(crate) use probe::Probe;
pub(crate) use read::{
    Found, FoundSegment, Trust, covering, find_streams, list_segment, open, open_until,
};
pub use rename::rename_account;
pub use reserve::with_spare_room;
pub(crate) use reserve::{RESERVE_BYTES, exercise_disk, restore_reserve};
pub(crate) use rewrite::{Goal, Rewrite, Rewritten, write_index};
pub(crate) use rollbacks::Rollbacks;
pub(crate) use summaries::{Described, describe_segment};
pub(crate) use survey::{Survey, Verdicts};
