//! Layout of the stored files. FORMAT.md in this crate describes it.

mod chains;
mod deflate;
mod dictionary;
mod index;
mod journal;
mod ledger;
mod notes;
mod numbers;
mod packed;
mod pairs;
mod record;
mod replica;
mod ring;
mod short_deflate;
mod summary;
#[cfg(test)]
mod tests;

pub(crate) use dictionary::Dictionary;
pub(crate) use index::{Ending, Entry, Packing, SegmentIndex};
pub(crate) use journal::{
    Batch, Death, Journal, Position, Progress, RECEIPT_START, StoredConsumer, Unacknowledged,
};
pub(crate) use ledger::Ledger;
pub(crate) use notes::{ConsumerNote, Losses, RemovedId};
pub(crate) use numbers::{Reader, Runs, Searcher, put, put_all, put_bytes};
pub(crate) use packed::{GAIN_BYTES_MIN, Packer, Unpacked, Unpacker};
pub(crate) use pairs::{LogPosition, TimedSequence};
pub(crate) use record::{
    FILE_HEAD_BYTES, FileKind, Flags, HEAD_BYTES, NUMBER_MAX, PAGE_BYTES, Record, Records,
    SEGMENT_BYTES, SEQUENCE_MAX, Salt, Version, decode_messages, stored_length, unknown,
};
pub(crate) use replica::{Checkpoint, Effects, Lineage, Membership, Revision};
pub(crate) use ring::{
    COPY_BYTES_MAX, LOG_ZEROS_MAX, Logged, Part, Ring, SEAL_HEAD_BYTES, SharedContent, seal_bytes,
};
pub(crate) use summary::{IndexHead, SegmentSummary};
