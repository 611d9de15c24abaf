//! Checks that queue groups share their messages by the number of members on each shard.
//!
//! One simulation has too few messages to show a bias, so the deviations of all seeds are summed.

/// Number of standard deviations that chance does not reach in any number of seeds.
const DEVIATIONS_MAX: f64 = 6.0;
/// Shards for which a bias is plausible. Each has a sum of its own.
const KINDS: [&str; 4] = [
    "the publisher's shard",
    "the shard with the most members",
    "the first shard",
    "the last shard",
];

/// Deviations of the numbers of messages from their expected values.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shares {
    excess: [f64; KINDS.len()],
    variance: [f64; KINDS.len()],
}

impl Shares {
    /// Records the `counts` of messages from the shard `own` to shards with `weights` members.
    pub(crate) fn record(&mut self, own: usize, weights: &[usize], counts: &[u32]) {
        let heaviest = (0..weights.len()).max_by_key(|&shard| weights[shard]);
        let shards = [own, heaviest.unwrap_or(0), 0, weights.len() - 1];
        let all = f64::from(counts.iter().sum::<u32>());
        for (kind, shard) in shards.into_iter().enumerate() {
            let p = weights[shard] as f64 / weights.iter().sum::<usize>() as f64;
            self.excess[kind] += f64::from(counts[shard]) - all * p;
            self.variance[kind] += all * p * (1.0 - p);
        }
    }

    pub(crate) fn add(&mut self, other: &Shares) {
        for kind in 0..KINDS.len() {
            self.excess[kind] += other.excess[kind];
            self.variance[kind] += other.variance[kind];
        }
    }

    /// Describes a deviation that chance cannot explain.
    pub(crate) fn bias(&self) -> Option<String> {
        let is_biased =
            |&kind: &usize| self.excess[kind].abs() > DEVIATIONS_MAX * self.variance[kind].sqrt();
        let kind = (0..KINDS.len()).find(is_biased)?;
        let (name, excess) = (KINDS[kind], self.excess[kind]);
        Some(format!(
            "in all seeds up to this one, {name} has got {excess:+.0} queue messages"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_bias_shows_in_the_sum() {
        let (mut fair, mut biased) = (Shares::default(), Shares::default());
        for seed in 0..200 {
            fair.record(1, &[1, 1], &[[120, 130], [130, 120]][seed % 2]);
            biased.record(1, &[1, 1], &[120, 130]);
            assert!(seed > 0 || biased.bias().is_none());
        }
        assert_eq!(fair.bias(), None);
        assert!(biased.bias().is_some_and(|it| it.contains("+1000")));
    }
}
