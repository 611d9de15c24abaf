//! Estimate of the memory that the allocator needs for a block.

/// Approximate allocator overhead per allocation, in bytes.
const OVERHEAD_BYTES: usize = 16;

/// Estimates the memory used by a `len`-byte heap allocation, including overhead. Returns 0 if
/// `len` is 0.
#[inline]
pub(crate) fn allocated_bytes(len: usize) -> usize {
    match len {
        0 => 0,
        _ => len + OVERHEAD_BYTES,
    }
}

/// Returns the memory of a list in bytes, without what its items point to.
pub(crate) fn list_bytes<T>(list: &Vec<T>) -> usize {
    allocated_bytes(list.capacity() * size_of::<T>())
}
