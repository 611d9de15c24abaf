//! Controls when the system allocator returns memory to the operating system.
//!
//! glibc keeps freed memory by default. gnatsd makes it return the memory in two cases:
//!
//! - Blocks of 256 KiB or more return when they are freed. The backlog of a slow subscriber is
//!   stored in blocks of this size, because with blocks of 64 KiB a few that are still in use keep
//!   80 MiB allocated after an overload. The price is page faults for each large message that finds
//!   no spare buffer, about 2 ms for 1 MiB on a 2 GHz Xeon. Busy streams avoid them with a
//!   [`ReusingAllocator`](crate::ReusingAllocator).
//! - Smaller blocks return after a shard has removed 65 536 subscriptions or freed 8 MiB of small
//!   blocks. After the removal of a million subscriptions, the process keeps 12 MiB instead of
//!   140 MiB. A separate thread does this in at most 15 calls of up to 6 ms. The shards postpone
//!   removals and long searches meanwhile, because these would wait for the allocator.

/// Makes the allocator return freed blocks of `bytes` or more to the operating system.
///
/// By default, glibc does this for blocks of 128 KiB and up, but only until the first one is freed.
/// Later blocks come from the heap, where a single live block pins all memory below it.
///
/// Call this before spawning threads. It is a no-op with other C libraries, which do not need it.
pub fn set_mmap_threshold(bytes: usize) {
    #[cfg(target_env = "gnu")]
    if let Ok(bytes) = libc::c_int::try_from(bytes) {
        // SAFETY: `mallopt` sets a number in the allocator. It takes no pointer, and the parameter
        // is valid. If it refuses the value, nothing changes.
        unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, bytes) };
    }
    #[cfg(not(target_env = "gnu"))]
    let _ = bytes;
}

/// Changes two settings of the allocator that make freeing many blocks take milliseconds.
///
/// - By default, glibc collects small freed blocks without a limit, and merges all of them in a
///   later call. They are now merged at once. The small cache of each thread is not affected.
/// - By default, glibc shrinks a heap if 128 KiB at its end are free, but also keeps 128 KiB. Each
///   freed page at the end then costs a system call. It now keeps less.
///
/// Call this before spawning threads. It is a no-op with other C libraries.
pub fn avoid_allocator_pauses() {
    #[cfg(target_env = "gnu")]
    for (setting, bytes) in [(libc::M_MXFAST, 0), (libc::M_TOP_PAD, 32 * 1024)] {
        // SAFETY: `mallopt` sets a number in the allocator. It takes no pointer, and the parameters
        // are valid.
        unsafe { libc::mallopt(setting, bytes) };
    }
}

/// Lets the allocator keep up to `bytes` of free memory at the end of each heap.
///
/// Buffers that one thread fills and another one frees would otherwise shrink and grow the heap all
/// the time, with a page fault for each page. It is a no-op with other C libraries than glibc.
pub fn set_trim_threshold(bytes: usize) {
    #[cfg(target_env = "gnu")]
    if let Ok(bytes) = libc::c_int::try_from(bytes) {
        // SAFETY: `mallopt` sets a number in the allocator. It takes no pointer, and the parameter
        // is valid.
        unsafe { libc::mallopt(libc::M_TRIM_THRESHOLD, bytes) };
    }
    #[cfg(not(target_env = "gnu"))]
    let _ = bytes;
}

/// Returns the allocator's unused memory to the operating system.
///
/// glibc otherwise holds on to memory freed in small blocks. Releasing a large amount takes a few
/// milliseconds and blocks other threads that allocate.
pub fn release_free_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` takes the allocator's own locks and touches only memory that is not
    // allocated.
    unsafe {
        libc::malloc_trim(0);
    }
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use super::*;
    use std::fs;

    fn resident_pages() -> usize {
        let text = fs::read_to_string("/proc/self/statm").unwrap();
        text.split(' ').nth(1).unwrap().parse().unwrap()
    }

    #[test]
    fn freed_blocks_go_back_though_others_live() {
        const BYTES: usize = 256 * 1024;
        set_mmap_threshold(BYTES);
        let before = resident_pages();
        let mut blocks: Vec<Vec<u8>> = (0..256).map(|_| vec![1; BYTES]).collect();
        let with_all = resident_pages();
        let mut at = 0;
        blocks.retain(|_| {
            at += 1;
            at % 16 == 0
        });
        let with_some = resident_pages();
        // 16 of 256 blocks are left. The limit is half of the memory, because other tests use
        // memory, too.
        assert!(with_all > before + 8192, "{before} to {with_all}");
        assert!(with_some < with_all - 8192, "{with_all} to {with_some}");
    }

    #[test]
    fn small_blocks_do_not_wait_to_be_merged() {
        avoid_allocator_pauses();
        let mut blocks: Vec<Vec<u8>> = (0..100_000).map(|_| vec![1; 32]).collect();
        std::hint::black_box(&mut blocks).clear();
        // SAFETY: `mallinfo` takes the allocator's own locks and only reads its state.
        let waiting = unsafe { libc::mallinfo() }.smblks;
        // Other tests may have freed blocks before the setting was changed.
        assert!(waiting < 50_000, "{waiting}");
    }

    #[test]
    fn small_blocks_that_were_freed_go_back_when_told() {
        let mut blocks: Vec<Vec<u8>> = (0..64 * 1024).map(|_| vec![1; 1024]).collect();
        let with_all = resident_pages();
        // The last block stays allocated, so the heap cannot shrink by itself.
        let last = blocks.pop();
        drop(blocks);
        release_free_memory();
        let with_one = resident_pages();
        assert!(with_one + 8192 < with_all, "{with_all} to {with_one}");
        drop(last);
    }
}
