//! One reader together with the parts of its stream that it changes.

use super::prints::Prints;
use super::reader::SourceReader;
use super::recent::Recent;
use crate::commit::Committer;
use crate::contents::{Contents, SourcePosition};
use crate::services::Account;

/// What all readers of a stream use to recognize messages that an origin has fetched again.
#[derive(Default)]
pub(super) struct Repeats {
    /// The position of a mirror during its [trial](super::trial).
    pub(super) trial: Option<SourcePosition>,
    /// The hashes of the last messages while an origin fetches lost ones.
    pub(super) recent: Option<Box<Recent>>,
    pub(super) prints: Prints,
}

/// The handlers for the answers and deliveries of one origin.
pub(super) struct SourceCalls<'a> {
    pub(super) account: &'a Account,
    pub(super) reader: &'a mut SourceReader,
    /// Index of the origin in the configuration.
    pub(super) index: usize,
    pub(super) repeats: &'a mut Repeats,
    pub(super) contents: &'a mut Contents,
    pub(super) committer: &'a mut Committer,
}

type Parts<'a> = (
    &'a mut SourceReader,
    &'a mut SourcePosition,
    &'a mut Committer,
);

impl SourceCalls<'_> {
    /// Returns the position that the journal gets.
    #[inline]
    pub(super) fn position(&mut self) -> &mut SourcePosition {
        self.contents.positions().get(self.index)
    }

    /// Returns the reader, the position that the journal gets, and the committer.
    #[inline]
    pub(super) fn parts(&mut self) -> Parts<'_> {
        (
            self.reader,
            self.contents.positions().get(self.index),
            self.committer,
        )
    }

    /// Works like [`parts`](Self::parts) with the position from which the reader goes on. That
    /// differs during a trial.
    #[inline]
    pub(super) fn reading_parts(&mut self) -> Parts<'_> {
        let stored = self.contents.positions().get(self.index);
        (
            self.reader,
            self.repeats.trial.as_mut().unwrap_or(stored),
            self.committer,
        )
    }

    /// Logs a warning. `text` gets the key of the source, and follows the name of the stream.
    pub(super) fn warn(&self, text: impl FnOnce(&str) -> String) {
        log::warn!(
            "{} {}",
            self.contents.name(),
            text(self.reader.spec().key())
        );
    }
}
