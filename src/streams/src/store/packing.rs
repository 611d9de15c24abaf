//! Deciding which segment is compressed, and which one is unpacked for an erasure.

use super::{Fault, Store};
use crate::format::Packing;

/// What a store wants to pack or unpack.
#[derive(Default)]
pub(super) struct PackingPlan {
    /// Whether the stream is configured with compression.
    is_enabled: bool,
    /// Whether background work has failed, and no segment has been filled or removed since.
    is_paused: bool,
    /// A message whose segment must lose its dictionary.
    to_unpack: Option<u64>,
}

impl PackingPlan {
    pub(super) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }
}

impl Store {
    pub(super) fn set_compressed(&mut self, is_compressed: bool) {
        if is_compressed && !self.packing.is_enabled && !self.segments.is_empty() {
            self.space.request();
        }
        self.packing.is_enabled = is_compressed;
    }

    /// Returns the place of the segment to pack next. The newest one stays for the longest time.
    pub(super) fn next_to_pack(&self) -> Option<usize> {
        let plan = &self.packing;
        if !plan.is_enabled || plan.is_paused {
            return None;
        }
        (0..self.segments.len()).rfind(|place| {
            let segment = &self.segments[*place];
            segment.packing == Packing::Untried
                && segment.is_sealed
                && !segment.is_sparse()
                && !self.is_held(*place)
        })
    }

    /// Returns whether a dictionary has bytes of a message. It cannot be erased then.
    pub(crate) async fn is_in_dictionary(&mut self, sequence: u64) -> Result<bool, Fault> {
        Ok(self.entry(sequence).await?.is_some() && {
            let dictionary = self.segments[self.segment_of(sequence)].dictionary.as_ref();
            dictionary.is_some_and(|it| it.has_sample_of(sequence))
        })
    }

    /// Lets the work behind the next commit replace the segment of a message by a plain one.
    pub(crate) fn request_unpacking(&mut self, sequence: u64) {
        self.packing.to_unpack = Some(sequence);
        self.space.request();
    }

    /// Takes the request for unpacking, and returns the place of its segment.
    pub(super) fn next_to_unpack(&mut self) -> Option<usize> {
        let sequence = self.packing.to_unpack.take()?;
        let place = self.segment_of(sequence);
        let segment = self.segments.get(place)?;
        (segment.packing == Packing::Packed && !segment.is_doubtful).then_some(place)
    }
}
