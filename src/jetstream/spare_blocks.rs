//! Lets the process reuse its large buffers while much data flows through the streams.

use gnatsd_shards::ReusingAllocator;
use gnatsd_streams::interface::Nanos;

#[global_allocator]
static ALLOCATOR: ReusingAllocator = ReusingAllocator::new();

/// Most bytes of the freed buffers that are kept.
const KEPT_BYTES: usize = 32 << 20;

/// Input of one step from which buffers are kept.
const INPUT_BYTES_MIN: usize = 32 << 10;

/// Time after the last such step at which they are freed.
const KEPT_FOR: Nanos = 1_000_000_000;

/// Until when the freed buffers are kept.
#[derive(Default)]
pub(super) struct SpareBlocks(Option<Nanos>);

impl SpareBlocks {
    /// Notes the bytes of the input of a step.
    pub(super) fn note_input(&mut self, bytes: usize, now: Nanos) {
        if bytes >= INPUT_BYTES_MIN {
            if self.0.replace(now + KEPT_FOR).is_none() {
                ALLOCATOR.keep_at_most(KEPT_BYTES);
            }
        } else if self.0.take_if(|until| *until <= now).is_some() {
            ALLOCATOR.keep_at_most(0);
        }
    }

    /// Returns when a step must follow, so that an idle server gives the memory back.
    pub(super) fn due(&self) -> Option<Nanos> {
        self.0
    }
}
