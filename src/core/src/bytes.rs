//! Helpers that divide, compare and search short byte strings.

/// Removes the first `len` bytes from `bytes` and returns them. If `bytes` is shorter, returns
/// `None` and leaves it unchanged.
#[inline]
pub(crate) fn take<'a>(bytes: &mut &'a [u8], len: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(len)?;
    *bytes = rest;
    Some(taken)
}

/// Compares two slices of equal length. Avoids calling `memcmp` for up to 32 bytes, since most
/// protocol lines and subjects are short, and for slices that differ in their first 32.
#[inline(always)]
pub(crate) fn bytes_equal(a: &[u8], b: &[u8]) -> bool {
    if a.len() > 32 {
        return a.first_chunk::<32>() == b.first_chunk() && a == b;
    }
    ends_equal::<16>(a, b)
        .or_else(|| ends_equal::<8>(a, b))
        .or_else(|| ends_equal::<4>(a, b))
        .unwrap_or_else(|| a == b)
}

/// Compares the first and the last `N` bytes of two slices. Returns `None` if a slice is shorter
/// than `N` bytes.
#[inline(always)]
fn ends_equal<const N: usize>(a: &[u8], b: &[u8]) -> Option<bool> {
    let heads = a.first_chunk::<N>()? == b.first_chunk::<N>()?;
    Some(heads & (a.last_chunk::<N>()? == b.last_chunk::<N>()?))
}

/// Calls `found` with the position of each `wanted` byte in `text`, in ascending order.
///
/// Scans 8 bytes at a time, which is faster than `memchr` on short inputs with several matches.
#[inline(always)]
pub(crate) fn for_each_position(wanted: u8, text: &[u8], mut found: impl FnMut(usize)) {
    const LOW_BITS: u64 = u64::from_ne_bytes([0x7f; 8]);
    let Some(last) = text.last_chunk::<8>() else {
        return (0..text.len())
            .filter(|&at| text[at] == wanted)
            .for_each(found);
    };
    let mut start = 0;
    while start < text.len() {
        // The last word overlaps the one before it.
        let (word, overlap) = match text[start..].first_chunk::<8>() {
            Some(word) => (word, 0),
            None => (last, start + 8 - text.len()),
        };
        let other = u64::from_le_bytes(*word) ^ u64::from_ne_bytes([wanted; 8]);
        // The highest bit of each byte is set if that byte of `other` is 0.
        let mut hits = !(((other & LOW_BITS) + LOW_BITS) | other | LOW_BITS) >> (8 * overlap);
        while hits != 0 {
            found(start + hits.trailing_zeros() as usize / 8);
            hits &= hits - 1;
        }
        start += 8;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn all_positions_are_found(text in vec(prop_oneof![45..48_u8, Just(0xae), any::<u8>()], 0..40)) {
            let mut found = Vec::new();
            for_each_position(b'.', &text, |at| found.push(at));
            prop_assert_eq!(found, memchr::memchr_iter(b'.', &text).collect::<Vec<_>>());
        }
    }
}
