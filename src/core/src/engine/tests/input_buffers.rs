//! Tests of the size and the reuse of the buffers for unhandled input.

use crate::engine::input_buffers::{HeldInput, InputBuffers};

/// Returns the size of the buffer for the first `received` of the `needed` bytes of an operation.
fn capacity_for(buffers: &mut InputBuffers, received: usize, needed: usize) -> usize {
    let mut held = HeldInput::default();
    buffers.append_received(&mut held, received, needed);
    buffers.take(&mut held).capacity()
}

#[test]
fn buffer_grows_in_few_steps_to_the_size_of_the_operation() {
    const BYTES: usize = 300_000;
    // 0 means that the size of the operation is unknown.
    for (needed, capacity_max) in [(BYTES, BYTES), (0, 2 * BYTES)] {
        let (mut buffers, mut held) = (InputBuffers::new(1), HeldInput::default());
        let mut capacities = Vec::new();
        while held.len() < BYTES {
            buffers.append_received(&mut held, 1000, needed);
            assert!(held.capacity() <= capacity_max.min(2 * held.len()));
            capacities.push(held.capacity());
        }
        capacities.dedup();
        assert!(capacities.len() < 12, "{capacities:?}");
    }
}

#[test]
fn only_a_small_buffer_is_reused_for_an_incomplete_operation() {
    for (bytes, is_reused) in [(500, true), (50_000, false)] {
        let (mut buffers, mut held) = (InputBuffers::new(1), HeldInput::default());
        buffers.hold(&mut held, &vec![0; bytes]);
        buffers.discard(&mut held);
        buffers.hold(&mut held, b"P");
        assert_eq!(held.capacity() >= bytes, is_reused);
    }
}

#[test]
fn spare_buffer_goes_to_an_operation_that_fills_a_part_of_it() {
    let mut buffers = InputBuffers::new(1);
    // The largest buffer within the limit is kept.
    for bytes in [500_000, 100_000, 16 << 20] {
        buffers.recycle_large(Vec::with_capacity(bytes));
    }
    assert!(capacity_for(&mut buffers, 100, 400_000) <= 200);
    assert_eq!(capacity_for(&mut buffers, 100_000, 900_000), 500_000);
    assert!(!buffers.has_spare());
}

#[test]
fn spare_buffer_is_freed_after_an_interval_without_use() {
    let mut buffers = InputBuffers::new(1);
    buffers.recycle_large(Vec::with_capacity(500_000));
    buffers.trim();
    assert!(buffers.has_spare());
    buffers.trim();
    assert!(!buffers.has_spare());
}
