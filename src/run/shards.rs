//! Starts the shards.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::thread;

use crossbeam_channel::Receiver;
use gnatsd_config::Options;
use gnatsd_core::engine::{SHARDS_MAX, Setup};
use gnatsd_edge::listen::OpenCounts;
use gnatsd_edge::shard::clock::Clock;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::logins::LoginService;
use gnatsd_edge::shard::{self, ShardConfig, lanes};
use gnatsd_shards::Runtime;

/// Longest list of closed connections that is not divided among the shards.
const CLOSED_UNDIVIDED_MAX: usize = 1024;

/// How the shards are split between client connections and other servers.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardCounts {
    /// Number of shards that serve clients.
    pub(super) clients: usize,
    /// Whether an additional shard is reserved for routes and leaf connections.
    has_routes: bool,
    /// Whether a reload can start that shard instead.
    has_spare: bool,
}

impl ShardCounts {
    /// Decides how many shards serve clients and whether one is reserved for other servers.
    ///
    /// That shard counts toward the configured total, unless that would leave no shard for
    /// clients.
    pub(super) fn new(options: &Options) -> Self {
        let configured = options.cores.unwrap_or_else(default_shards);
        let has_routes = options.connects_servers();
        ShardCounts {
            clients: configured.saturating_sub(usize::from(has_routes)).max(1),
            has_routes,
            has_spare: !has_routes
                && options.config_file.is_some()
                && configured < SHARDS_MAX.into(),
        }
    }

    /// Returns the number of shards at the start.
    pub(super) fn total(self) -> usize {
        self.clients + usize::from(self.has_routes)
    }

    /// Returns the index of the shard reserved for other servers, if any.
    fn cluster_shard(self) -> Option<u16> {
        let shard = u16::try_from(self.clients).ok();
        shard.filter(|_| self.has_routes || self.has_spare)
    }
}

/// Starts the shards and waits until all of them are running. The channel gets a message when one
/// of them has a new sample of its traffic.
pub(super) fn start_shards(
    options: &Options,
    counts_of_shards: ShardCounts,
    config: &Arc<ShardConfig>,
    clock: &Clock,
    counts: &Arc<OpenCounts>,
    logins: &Arc<LoginService>,
) -> Result<(Runtime<Control>, Receiver<()>), String> {
    let (shards, cluster_shard) = (counts_of_shards.total(), counts_of_shards.cluster_shard());
    if let Some(note) = super::pin::unused_cpus_note(shards, available_cpus()) {
        log::info!("{note}");
    }
    let runtime_config = gnatsd_shards::Config {
        shards,
        driver: options.driver,
        pin: super::pin::pins_shards(options.pin, shards),
        thread_name: "shard".to_owned(),
        lanes: lanes::configs(shards),
    };
    let count = u16::try_from(shards).unwrap_or(u16::MAX);
    let hash_seed = random_number();
    let setups = (0..count + u16::from(counts_of_shards.has_spare)).map(|shard| Setup {
        shard,
        shards: count.max(shard + 1),
        config: Arc::clone(&config.engine),
        cluster_shard,
        seed: random_number(),
        hash_seed,
        closed_max: closed_max(options.monitoring.closed_max, shard.into(), shards),
    });
    shard::start(
        runtime_config,
        setups.collect(),
        Arc::clone(config),
        clock.clone(),
        Arc::clone(counts),
        Arc::clone(logins),
    )
}

/// Returns the default number of shards: one per available CPU, up to [`SHARDS_MAX`].
fn default_shards() -> usize {
    available_cpus().min(usize::from(SHARDS_MAX))
}

/// Returns the number of CPUs that the process may use, by its CPU affinity and cgroup quotas.
fn available_cpus() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Returns how many of the server's `all` closed connections a shard keeps for monitoring. A long
/// list is split evenly among the shards.
pub(super) fn closed_max(all: usize, shard: usize, shards: usize) -> usize {
    match all {
        // The newest ones may all have been on one shard. `/connz` leaves out the surplus.
        ..=CLOSED_UNDIVIDED_MAX => all,
        _ => all / shards + usize::from(shard < all % shards),
    }
}

/// Returns a random number that clients cannot predict, derived from the standard library's
/// OS-seeded hash keys.
pub(super) fn random_number() -> u64 {
    RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests;
