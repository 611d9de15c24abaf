//! The limits and totals of an account for each number of replicas, which is a *tier*.
//!
//! Plain limits count the bytes of each replica, in all tiers together. Those of a JWT's tier count
//! its own streams, each once. A consumer counts in the tier of the replicas that it asks for.

use std::cell::Cell;

use super::Totals;
use crate::api::{ConsumerConfig, Retention, Storage, StreamConfig};
use crate::interface::{AccountLimits, Quota};

/// Bytes of the streams that have no replica on this server, by tier and kind of storage.
pub(crate) type RemoteBytes = [[u64; 2]; 5];

#[derive(Default)]
struct Tier {
    /// The limits, or `None` if the account may have no such stream.
    limits: Cell<Option<AccountLimits>>,
    totals: [Totals; 2],
}

impl Tier {
    #[inline]
    fn quota(&self, storage: Storage) -> u64 {
        self.limits
            .get()
            .map_or(Some(0), |it| match storage {
                Storage::File => it.max_storage,
                Storage::Memory => it.max_memory,
            })
            .unwrap_or(u64::MAX)
    }
}

/// The limits of an account for the consumers of one stream.
#[derive(Clone, Copy, Default)]
pub(crate) struct ConsumerTiers {
    /// The limits of each tier that has its own.
    separate: [Option<AccountLimits>; 5],
    /// The limits of the stream's tier.
    of_stream: AccountLimits,
    /// Number of replicas of the stream.
    replicas: usize,
    retention: Retention,
}

impl ConsumerTiers {
    /// Returns the number of replicas in whose tier a consumer counts. That is the tier of its
    /// stream if the account lacks the one that nats-server selects.
    pub(crate) fn tier(&self, consumer: &ConsumerConfig) -> usize {
        let asked = match usize::try_from(consumer.num_replicas) {
            _ if consumer.feeds_copy() => self.replicas,
            Ok(0) if !consumer.is_durable() && self.retention == Retention::Limits => 1,
            Ok(count @ 1..) => count.min(self.replicas),
            _ => self.replicas,
        };
        self.separate_limits(asked).map_or(self.replicas, |_| asked)
    }

    fn separate_limits(&self, tier: usize) -> Option<AccountLimits> {
        *self.separate.get(tier.checked_sub(1)?)?
    }

    /// Returns the limits that apply to a consumer.
    pub(crate) fn limits(&self, consumer: &ConsumerConfig) -> AccountLimits {
        self.separate_limits(self.tier(consumer))
            .unwrap_or(self.of_stream)
    }

    /// Returns the most consumers that the stream may have in the tier of this one.
    pub(crate) fn count_max(&self, consumer: &ConsumerConfig) -> Option<u64> {
        self.limits(consumer).max_consumers.filter(|max| *max > 0)
    }

    /// Returns whether no tier has too many of `all` consumers.
    pub(crate) fn admit<'a>(&self, mut all: impl Iterator<Item = &'a ConsumerConfig>) -> bool {
        let mut counts = [0; 6];
        all.all(|consumer| {
            let count = &mut counts[self.tier(consumer)];
            *count += 1;
            self.count_max(consumer).is_none_or(|max| *count <= max)
        })
    }
}

/// The five tiers of an account. A single server uses only the first.
#[derive(Default)]
pub(crate) struct Tiers {
    tiers: [Tier; 5],
    /// Whether each tier has limits of its own.
    are_separate: Cell<bool>,
    /// See [`quota`](Self::quota).
    quotas: [Cell<u64>; 2],
    remote: Cell<RemoteBytes>,
}

impl Tiers {
    /// Sets the limits to those of a tiered `quota`, or else to the `plain` ones.
    pub(super) fn configure(
        &self,
        plain: AccountLimits,
        quota: Option<&Quota>,
        is_clustered: bool,
    ) {
        self.are_separate
            .set(matches!(quota, Some(Quota::Tiered(_))));
        for (replicas, tier) in (1..).zip(&self.tiers) {
            tier.limits.set(match quota {
                Some(Quota::Tiered(tiers)) => tiers
                    .get(&format!("R{}", if is_clustered { replicas } else { 1 }))
                    .copied(),
                _ => Some(plain),
            });
        }
        for storage in [Storage::File, Storage::Memory] {
            self.quotas[storage as usize].set(
                self.tiers
                    .iter()
                    .map(|it| it.quota(storage))
                    .fold(0, u64::max),
            );
        }
    }

    pub(crate) fn set_remote(&self, bytes: RemoteBytes) {
        self.remote.set(bytes);
    }

    /// Returns the limits for a stream, or `None` if the account lacks its tier.
    pub(crate) fn limits(&self, config: &StreamConfig) -> Option<AccountLimits> {
        self.tiers[config.replicas() - 1].limits.get()
    }

    /// Returns the limits for the consumers of a stream.
    pub(crate) fn for_consumers(&self, stream: &StreamConfig) -> ConsumerTiers {
        let separate = |tier: &Tier| tier.limits.get().filter(|_| self.are_separate.get());
        ConsumerTiers {
            separate: self.tiers.each_ref().map(separate),
            of_stream: self.limits(stream).unwrap_or_default(),
            replicas: stream.replicas(),
            retention: stream.retention,
        }
    }

    /// Returns whether two streams count for the same limits.
    pub(super) fn are_shared(&self, a: &StreamConfig, b: &StreamConfig) -> bool {
        !self.are_separate.get() || a.replicas() == b.replicas()
    }

    pub(super) fn totals(&self, config: &StreamConfig) -> &Totals {
        &self.tiers[config.replicas() - 1].totals[config.storage as usize]
    }

    /// Returns the bytes of the messages on this server.
    pub(super) fn used(&self, storage: Storage) -> u64 {
        self.tiers
            .iter()
            .map(|it| it.totals[storage as usize].used.get())
            .sum()
    }

    /// Returns the highest limit of any tier, in bytes.
    #[inline]
    pub(super) fn quota(&self, storage: Storage) -> u64 {
        self.quotas[storage as usize].get()
    }

    /// Returns the most bytes that a stream could have as the only one.
    pub(crate) fn capacity(&self, config: &StreamConfig) -> u64 {
        self.left_by_others(config, |_| 0)
    }

    /// Returns the most bytes that the streams in the tier of this one may now have on this server.
    #[inline]
    pub(crate) fn room(&self, config: &StreamConfig) -> u64 {
        match self.quota(config.storage) {
            u64::MAX if !self.are_separate.get() => u64::MAX,
            _ => self.limited_room(config),
        }
    }

    #[inline(never)]
    fn limited_room(&self, config: &StreamConfig) -> u64 {
        let storage = config.storage as usize;
        let remote = self.remote.get();
        self.left_by_others(config, |tier| {
            remote[tier][storage].saturating_add(self.tiers[tier].totals[storage].used.get())
        })
        .saturating_sub(remote[config.replicas() - 1][storage])
    }

    /// Returns the bytes by which the `max_bytes` of a stream may grow, if it gives up the
    /// reservation of an `old` configuration.
    pub(super) fn unreserved(&self, config: &StreamConfig, old: Option<&StreamConfig>) -> u64 {
        let freed = |tier| {
            old.filter(|it| it.replicas() - 1 == tier)
                .map_or(0, |it| it.max_bytes.max(0) as u64)
        };
        let reserved = |tier: usize| {
            self.tiers[tier].totals[config.storage as usize]
                .reserved
                .get()
                .saturating_sub(freed(tier))
        };
        self.left_by_others(config, reserved)
            .saturating_sub(reserved(config.replicas() - 1))
    }

    /// Returns the limit for one copy of each stream in a tier, if the other tiers have `bytes`.
    fn left_by_others(&self, config: &StreamConfig, bytes: impl Fn(usize) -> u64) -> u64 {
        let own = config.replicas() - 1;
        let quota = self.tiers[own].quota(config.storage);
        if self.are_separate.get() || quota == u64::MAX {
            return quota;
        }
        let others = (0..self.tiers.len()).filter(|tier| *tier != own);
        others
            .map(|tier| bytes(tier).saturating_mul(tier as u64 + 1))
            .fold(quota, u64::saturating_sub)
            / config.replicas() as u64
    }
}
