//! Set of shards.

use std::ops::{BitAnd, BitOr, BitOrAssign};

/// Set of shard (thread) indices in `0..64`, stored as a bitmask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ShardSet(u64);

impl ShardSet {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// Set of all possible shards.
    pub const ALL: Self = ShardSet(u64::MAX);

    /// Creates a set that contains only `shard`.
    #[inline]
    pub fn one(shard: u16) -> Self {
        debug_assert!(shard < 64, "a set holds shards below 64");
        Self(1 << (shard & 63))
    }

    /// Creates a set of all shards except `own`. `shards` is the total number of shards.
    pub fn others(shards: u16, own: u16) -> Self {
        (0..shards)
            .filter(|&shard| shard != own)
            .fold(Self::NONE, |set, shard| set | Self::one(shard))
    }

    /// Creates a set of shards from a bit mask. The lowest bit stands for shard 0.
    pub(crate) fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// Returns the set of shards as a bit mask. The lowest bit stands for shard 0.
    pub(crate) fn bits(self) -> u64 {
        self.0
    }

    /// Returns whether the set contains no shards.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns whether the set contains exactly one shard.
    #[inline]
    pub fn is_one(self) -> bool {
        self.0.is_power_of_two()
    }

    /// Returns whether the set contains `shard`.
    #[inline]
    pub fn contains(self, shard: u16) -> bool {
        !(self & Self::one(shard)).is_empty()
    }

    /// Adds a shard to the set.
    #[inline]
    pub fn insert(&mut self, shard: u16) {
        self.0 |= Self::one(shard).0;
    }

    /// Removes a shard from the set.
    #[inline]
    pub fn remove(&mut self, shard: u16) {
        self.0 &= !Self::one(shard).0;
    }

    /// Returns the shards of this set that are not in `other`.
    #[inline]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Splits the set into the indices below `shard` and those at or above it.
    pub fn split_at(self, shard: u16) -> (Self, Self) {
        let below = Self((1 << (shard & 63)) - 1);
        (self & below, self.without(below))
    }

    /// Returns an iterator over the shards in ascending order.
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = u16> {
        let mut bits = self.0;
        std::iter::from_fn(move || {
            if bits == 0 {
                return None;
            }
            // The position is below 64.
            let shard = bits.trailing_zeros() as u16;
            bits &= bits - 1;
            Some(shard)
        })
    }
}

impl BitOr for ShardSet {
    type Output = Self;

    #[inline]
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for ShardSet {
    type Output = Self;

    #[inline]
    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOrAssign for ShardSet {
    #[inline]
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn insert_remove_and_split() {
        let mut set = ShardSet::others(4, 1);
        assert_eq!(set.iter().collect::<Vec<_>>(), [0, 2, 3]);
        set.insert(63);
        set.remove(2);
        assert!(set.contains(63) && !set.contains(2) && !set.contains(1));
        assert_eq!(
            set.without(ShardSet::one(0)).iter().collect::<Vec<_>>(),
            [3, 63]
        );
        let (below, rest) = set.split_at(3);
        assert_eq!(below.iter().collect::<Vec<_>>(), [0]);
        assert_eq!(rest.iter().collect::<Vec<_>>(), [3, 63]);
        assert!(ShardSet::others(1, 0).is_empty());
    }
}
