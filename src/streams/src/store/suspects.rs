//! The store's part of the scan for damage: what a file should have, and reading what it lacked.

use super::segment::Segment;
use super::{Fault, Store};
use crate::files::{Probe, SegmentName};
use crate::format::Runs;

impl Store {
    fn segment_around(&self, sequence: u64) -> Option<&Segment> {
        let place = self.segments.partition_point(|it| it.last < sequence);
        self.segments
            .get(place)
            .filter(|it| it.name.first <= sequence)
    }

    /// Describes the file that covers a sequence, if it has messages.
    pub(crate) fn probe(&self, sequence: u64) -> Option<Probe> {
        let directory = self.directory.clone()?;
        let segment = self.segment_around(sequence)?;
        let bytes = segment.written_end();
        let written = segment
            .entries
            .partition_point(|it| (it.offset as usize) < bytes);
        let mut expected = segment.live_runs();
        if let Some(unwritten) = segment.entries.get(written) {
            expected = expected.without(&Runs::from(unwritten.sequence..segment.last + 1));
        }
        (!expected.is_empty()).then_some(Probe {
            directory,
            name: segment.name,
            bytes,
            expected,
        })
    }

    /// Notes messages that a scan has missed in a segment. Returns whether it still has any.
    pub(crate) fn suspect(&self, name: SegmentName, sequences: &Runs) -> bool {
        let first = sequences.iter().next();
        if let Some(segment) = first.and_then(|it| self.segment_around(it.start))
            && segment.name == name
        {
            let live = sequences.intersection(&segment.live_runs());
            self.suspects.replace_with(|it| it.union(&live));
        }
        !self.suspects.borrow().is_empty()
    }

    /// Reads the suspects from their files. After a fault, the next call goes on behind it.
    #[inline]
    pub(crate) async fn read_suspects(&mut self) -> Result<(), Fault> {
        if self.suspects.get_mut().is_empty() {
            return Ok(());
        }
        Box::pin(self.read_each_suspect()).await
    }

    async fn read_each_suspect(&mut self) -> Result<(), Fault> {
        self.window = Default::default();
        self.drop_copies();
        let suspects = self.suspects.take();
        for sequence in suspects.iter().flatten() {
            self.runtime.pace(50).await;
            if let Some(entry) = self.entry(sequence).await?
                && let Err(fault) = self.read(&entry).await
            {
                *self.suspects.get_mut() = suspects.without(&Runs::from(0..sequence + 1));
                return Err(fault);
            }
        }
        Ok(())
    }
}
