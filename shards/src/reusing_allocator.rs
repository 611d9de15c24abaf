//! An allocator that can keep large freed blocks for the next request.
//!
//! The system's allocator [returns these at once](crate::set_mmap_threshold). Each page of the next
//! block then costs a page fault, which is several times the time of filling it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr::{self, NonNull};
use std::sync::Mutex;

/// Sizes of the blocks that can be kept.
const BYTES_MIN: usize = 256 << 10;
const BYTES_MAX: usize = 32 << 20;

/// Most blocks that are kept.
const BLOCKS_MAX: usize = 64;

/// A block of the system's allocator that nobody uses.
struct Block {
    start: NonNull<u8>,
    layout: Layout,
}

// SAFETY: A `Block` is the only owner of its memory, and any thread may free that.
unsafe impl Send for Block {}

impl Block {
    fn free(self) {
        // SAFETY: The system's allocator has returned this block with this layout, and `self` is
        // its only owner.
        unsafe { System.dealloc(self.start.as_ptr(), self.layout) };
    }
}

/// The kept blocks, the oldest one first. They need no allocation themselves.
struct Spares {
    blocks: [Option<Block>; BLOCKS_MAX],
    count: usize,
    bytes: usize,
    bytes_max: usize,
}

impl Spares {
    fn remove(&mut self, index: usize) -> Option<Block> {
        let block = self.blocks[index].take()?;
        self.blocks[index..self.count].rotate_left(1);
        self.count -= 1;
        self.bytes -= block.layout.size();
        Some(block)
    }

    /// Removes and returns the block whose size is closest to `bytes`, if within a factor of 2.
    fn take(&mut self, bytes: usize) -> Option<Block> {
        let sizes = self.blocks[..self.count].iter().flatten();
        let (index, _) = (sizes.map(|it| it.layout.size()).enumerate())
            .filter(|(_, size)| (bytes / 2 + 1..2 * bytes).contains(size))
            .min_by_key(|(index, size)| (size.abs_diff(bytes), usize::MAX - index))?;
        self.remove(index)
    }

    /// Frees the oldest blocks until there is room for `count` further ones with `bytes` together.
    fn make_room(&mut self, count: usize, bytes: usize) {
        while (self.count + count > BLOCKS_MAX || self.bytes + bytes > self.bytes_max)
            && let Some(oldest) = self.remove(0)
        {
            oldest.free();
        }
    }

    fn add(&mut self, block: Block) {
        self.make_room(1, block.layout.size());
        self.bytes += block.layout.size();
        self.blocks[self.count] = Some(block);
        self.count += 1;
    }
}

/// The system's allocator, with a store of freed byte buffers from 256 KiB to 32 MiB.
///
/// No allocation waits for that store. While another thread uses it, the system serves the call.
pub struct ReusingAllocator(Mutex<Spares>);

/// Returns whether a block with this layout can be kept. Only buffers of bytes can.
#[inline(always)]
fn is_large(layout: Layout) -> bool {
    layout.size() >= BYTES_MIN && layout.size() <= BYTES_MAX && layout.align() == 1
}

/// Returns the layout that the system sees. There are eight large sizes between two powers of 2.
fn rounded(layout: Layout) -> Layout {
    if !is_large(layout) {
        return layout;
    }
    let step = layout.size().next_power_of_two() / 16;
    Layout::from_size_align(layout.size().next_multiple_of(step), 1).unwrap_or(layout)
}

impl ReusingAllocator {
    /// Creates an allocator that keeps nothing.
    #[expect(clippy::new_without_default, reason = "only a static can use it")]
    pub const fn new() -> Self {
        Self(Mutex::new(Spares {
            blocks: [const { None }; BLOCKS_MAX],
            count: 0,
            bytes: 0,
            bytes_max: 0,
        }))
    }

    /// Sets how many bytes may be kept, and frees the blocks beyond that.
    pub fn keep_at_most(&self, bytes: usize) {
        if let Ok(mut spares) = self.0.lock() {
            spares.bytes_max = bytes;
            spares.make_room(0, 0);
        }
    }

    /// Returns a kept block with a [`rounded`] layout.
    fn reuse(&self, layout: Layout) -> Option<NonNull<u8>> {
        let block = self.0.try_lock().ok()?.take(layout.size())?;
        if block.layout == layout {
            return Some(block.start);
        }
        // SAFETY: The block comes from the system with its layout, which has the alignment of the
        // wanted one. The kernel moves its pages, so only new ones cause faults.
        let moved = unsafe { System.realloc(block.start.as_ptr(), block.layout, layout.size()) };
        if moved.is_null() {
            block.free();
        }
        NonNull::new(moved)
    }

    #[cold]
    fn allocate_large(&self, layout: Layout) -> *mut u8 {
        let layout = rounded(layout);
        // SAFETY: The size is not 0.
        (self.reuse(layout)).map_or_else(|| unsafe { System.alloc(layout) }, NonNull::as_ptr)
    }

    #[cold]
    fn free_large(&self, block: Block) {
        match self.0.try_lock() {
            Ok(mut spares) if block.layout.size() <= spares.bytes_max => spares.add(block),
            _ => block.free(),
        }
    }

    /// Works like [`GlobalAlloc::realloc`] if at least one of both layouts is large.
    ///
    /// # Safety
    /// This allocator must have returned `start` for the `old` layout, and nobody may use it after
    /// a success. Both layouts have the same alignment.
    #[cold]
    unsafe fn resize_large(&self, start: *mut u8, old: Layout, new: Layout) -> *mut u8 {
        let (from, to) = (rounded(old), rounded(new));
        if from == to {
            return start;
        }
        let grows = is_large(new) && new.size() > old.size();
        let Some(spare) = grows.then(|| self.reuse(to)).flatten() else {
            // SAFETY: The system has returned the block with the layout `from`.
            return unsafe { System.realloc(start, from, to.size()) };
        };
        // SAFETY: Both blocks are allocated, so they do not overlap, and the spare one is larger.
        // The caller gives up the old one.
        unsafe {
            ptr::copy_nonoverlapping(start, spare.as_ptr(), old.size());
            self.dealloc(start, old);
        }
        spare.as_ptr()
    }
}

// SAFETY: The system sees each block with the `rounded` layout of its user, which is at least as
// large and as aligned. A freed block has one owner, the store, until one caller takes it from
// there.
unsafe impl GlobalAlloc for ReusingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_large(layout) {
            return self.allocate_large(layout);
        }
        // SAFETY: The caller keeps the rules of this method.
        unsafe { System.alloc(layout) }
    }

    /// Never uses a kept block. The system has zeros without touching any page.
    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: The caller keeps the rules of this method.
        unsafe { System.alloc_zeroed(rounded(layout)) }
    }

    #[inline]
    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        if is_large(layout)
            && let Some(start) = NonNull::new(start)
        {
            let layout = rounded(layout);
            return self.free_large(Block { start, layout });
        }
        // SAFETY: The caller keeps the rules of this method.
        unsafe { System.dealloc(start, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, start: *mut u8, old: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: The caller keeps the rules of this method, by which the new layout is valid.
        unsafe {
            let new = Layout::from_size_align_unchecked(bytes, old.align());
            match is_large(old) || is_large(new) {
                true => self.resize_large(start, old, new),
                false => System.realloc(start, old, bytes),
            }
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    /// A block whose first and last bytes, and one of each page, have a value.
    struct Marked<'a> {
        allocator: &'a ReusingAllocator,
        start: *mut u8,
        layout: Layout,
        value: u8,
    }

    impl<'a> Marked<'a> {
        fn new(allocator: &'a ReusingAllocator, bytes: usize, align: usize, value: u8) -> Self {
            let layout = Layout::from_size_align(bytes, align).unwrap();
            // SAFETY: No test asks for 0 bytes.
            let start = unsafe { allocator.alloc(layout) };
            let mut block = Self {
                allocator,
                start,
                layout,
                value,
            };
            block.mark();
            block
        }

        fn places(bytes: usize) -> impl Iterator<Item = usize> {
            (0..bytes).step_by(4096)
        }

        fn mark(&mut self) {
            assert!(!self.start.is_null() && self.start.addr().is_multiple_of(self.layout.align()));
            for at in Self::places(self.layout.size()).chain([self.layout.size() - 1]) {
                // SAFETY: The place is in the block.
                unsafe { self.start.add(at).write(self.value) };
            }
        }

        fn check(&self, bytes: usize) {
            for at in Self::places(bytes) {
                // SAFETY: The place is in the block, and has been written.
                let value = unsafe { self.start.add(at).read() };
                assert_eq!(value, self.value);
            }
        }

        fn resize(&mut self, bytes: usize) {
            // SAFETY: The block has this layout, and the new size is valid.
            self.start = unsafe { self.allocator.realloc(self.start, self.layout, bytes) };
            self.check(bytes.min(self.layout.size()));
            self.layout = Layout::from_size_align(bytes, self.layout.align()).unwrap();
            self.mark();
        }
    }

    impl Drop for Marked<'_> {
        fn drop(&mut self) {
            self.check(self.layout.size());
            // SAFETY: The block has this layout, and is not used again.
            unsafe { self.allocator.dealloc(self.start, self.layout) };
        }
    }

    fn kept_bytes(allocator: &ReusingAllocator) -> usize {
        allocator.0.lock().unwrap().bytes
    }

    #[test]
    fn block_is_reused_only_within_the_limit() {
        let allocator = ReusingAllocator::new();
        drop(Marked::new(&allocator, 1 << 20, 1, 1));
        assert_eq!(kept_bytes(&allocator), 0);
        allocator.keep_at_most(2 << 20);
        let blocks = [1, 2, 3].map(|it| Marked::new(&allocator, 1 << 20, 1, it));
        let last = blocks[2].start;
        drop(blocks);
        assert_eq!(kept_bytes(&allocator), 2 << 20);
        let similar = Marked::new(&allocator, (1 << 20) - 1000, 1, 4);
        assert_eq!(similar.start, last);
        allocator.keep_at_most(0);
        assert_eq!(kept_bytes(&allocator), 0);
    }

    #[test]
    fn blocks_keep_their_content_while_threads_allocate_resize_and_free() {
        let allocator = ReusingAllocator::new();
        allocator.keep_at_most(4 << 20);
        let work = |seed: u64| {
            let mut state = seed;
            let mut random = move |end: usize| {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                (state >> 33) as usize % end
            };
            let mut blocks: [Option<Marked>; 4] = Default::default();
            for step in 0..1000_u32 {
                let bytes = [1 + random(4 * BYTES_MIN), BYTES_MIN - random(2)][random(8) / 7];
                match &mut blocks[random(4)] {
                    Some(block) if random(2) == 0 => block.resize(bytes),
                    place => {
                        let align = [1, 1, 4096][random(3)];
                        *place = Some(Marked::new(&allocator, bytes, align, step as u8));
                    }
                }
            }
        };
        std::thread::scope(|scope| {
            for seed in 1..4 {
                scope.spawn(move || work(seed));
            }
        });
        assert!(kept_bytes(&allocator) <= 4 << 20);
        allocator.keep_at_most(0);
    }
}
