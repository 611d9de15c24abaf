//! Random numbers for the simulator.

/// SplitMix64 random number generator. A single seed determines every random choice in a
/// simulation.
#[derive(Clone, Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Rng(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Creates an independent random number generator for a part of the simulation.
    pub(crate) fn split(&mut self) -> Rng {
        Rng(self.next())
    }

    /// Returns a random number that is below `bound`, or 0 if `bound` is 0.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        // Both factors are below 2^32, so the upper half of the product is below `bound`.
        (((self.next() >> 32) * bound as u64) >> 32) as usize
    }

    /// Returns a random number from `low` to `high`, inclusive.
    pub(crate) fn between(&mut self, low: usize, high: usize) -> usize {
        low + self.below(high - low + 1)
    }

    /// Returns `true` with a probability of 1 in `one_in`.
    pub(crate) fn once_in(&mut self, one_in: usize) -> bool {
        self.below(one_in) == 0
    }

    /// Returns a random element of `items`.
    pub(crate) fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_same_numbers_within_bounds() {
        let (mut a, mut b) = (Rng::new(3), Rng::new(3));
        let mut counts = [0u32; 4];
        for _ in 0..4_000 {
            let n = a.between(1, 4);
            assert_eq!(n, b.between(1, 4));
            counts[n - 1] += 1;
        }
        assert!(
            counts.iter().all(|&n| (850..1_150).contains(&n)),
            "{counts:?}"
        );
        assert_eq!(a.below(0), 0);
        assert_ne!(a.split().next(), a.split().next());
    }
}
