//! Lets the result of a search travel with a message to another shard.
//!
//! If a subject matches nothing but one pattern of another shard, its message gets the *label* of
//! that pattern. The other shard searches once, and remembers the receiver for the label. All
//! subjects with that label have the same receiver if two conditions hold:
//!
//! - The sender knew all interest of the receiving shard. A label therefore contains the number of
//!   changes that the sender had applied.
//! - The table of the receiving shard has not changed since its search.
//!
//! Otherwise the subject is searched for again, so a label never changes who gets a message.

use super::admission::SIMPLE_WORK;
use super::subs::SubId;
use super::{Interest, Receivers};
use crate::meter::MATCH_WORK;

/// Number of labels that a shard remembers. A new one replaces the content of its row.
const ROWS: usize = 1024;

/// Pattern of the receiving shard, as the sending shard knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label(u64);

impl Label {
    /// Creates a label from the id of the sender's `copy` of the pattern, and the number of
    /// `changes` that the sender has applied from the pattern's shard.
    #[inline]
    pub(super) fn new(copy: SubId, changes: u32) -> Self {
        Label(u64::from(changes) << 32 | u64::from(copy.0))
    }

    #[inline]
    pub(crate) fn to_bytes(self) -> [u8; 8] {
        self.0.to_le_bytes()
    }

    #[inline]
    pub(crate) fn from_bytes(bytes: [u8; 8]) -> Self {
        Label(u64::from_le_bytes(bytes))
    }

    /// Returns the row for this label of shard `from`. Shards use similar ids, so each has an
    /// offset.
    #[inline]
    fn row_index(self, from: u16) -> usize {
        (self.0 as u32 as usize + usize::from(from) * 397) % ROWS
    }
}

#[derive(Clone, Copy, Debug)]
struct Row {
    from: u16,
    label: Label,
    /// [`Interest::version`] at the time of the search.
    version: u64,
    receiver: SubId,
    /// Work of the search.
    work: usize,
}

/// Receivers of recent labels. It is empty until the first use.
#[derive(Debug, Default)]
pub(super) struct Labels(Vec<Option<Row>>);

impl Interest {
    /// Returns the receivers of a message with a `label` of shard `from`, if they are known.
    ///
    /// This is charged like the search. Moves weigh traffic by its work, and would otherwise
    /// overlook the messages that cross.
    #[inline(always)]
    pub(crate) fn find_labelled(&mut self, from: u16, label: Label) -> Option<Receivers> {
        let row = self.labels.0.get(label.row_index(from))?.as_ref()?;
        (row.label == label && row.from == from && row.version == self.version()).then(|| {
            self.meter.charge(row.work);
            Receivers::One(row.receiver)
        })
    }

    /// Remembers the receiver that a search has `found` for a message with a `label`, if it is the
    /// only one and shard `from` knew all interest of this shard.
    #[inline]
    pub(crate) fn learn_label(&mut self, from: u16, label: Label, found: Receivers) {
        if let (Receivers::One(receiver), Some(announced)) = (found, &self.announced)
            && announced.is_complete_after((label.0 >> 32) as u32)
        {
            let version = self.version();
            self.labels.0.resize(ROWS, None);
            self.labels.0[label.row_index(from)] = Some(Row {
                from,
                label,
                version,
                receiver,
                work: self.meter.work().clamp(MATCH_WORK, SIMPLE_WORK),
            });
        }
    }
}
