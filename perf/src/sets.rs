//! Named sets of scenarios, with the servers and times for their comparison.

use std::time::Duration;

use crate::scenario::Scenario;

/// Result label for a server with one shard.
pub(crate) const ONE_SHARD: &str = "one shard";

/// Result label for a two-shard server with all connections on the same shard.
pub(crate) const SAME_SHARD: &str = "same shard";

/// Result label for a server whose messages travel between shards.
pub(crate) const ACROSS_SHARDS: &str = "across";

/// Named set of scenarios and options for a comparison.
#[derive(Debug)]
pub(crate) struct Set {
    name: &'static str,
    scenarios: &'static [&'static str],
    /// Names of the servers to compare, in display order. An empty list means all servers.
    pub(crate) peers: &'static [&'static str],
    /// Candidate baseline servers, in order of preference. The first one present in the comparison
    /// is used.
    pub(crate) references: &'static [&'static str],
    /// Number of times each server is measured per scenario.
    pub(crate) rounds: usize,
    /// Duration of each measurement, excluding warm-up.
    pub(crate) measured_time: Duration,
    /// Duration of the warm-up phase before each measurement.
    pub(crate) warmup: Duration,
    /// Time limit for the whole comparison, if any.
    pub(crate) time_max: Option<Duration>,
}

/// Default scenarios and options for `perf compare`.
pub(crate) const DEFAULT: Set = Set {
    name: "",
    scenarios: &["1to1:16", "1to1:128"],
    peers: &[],
    references: &[],
    rounds: 5,
    measured_time: Duration::from_secs(3),
    warmup: Duration::from_millis(500),
    time_max: None,
};

/// Scenarios and options for `perf crossing`. Covers every scenario evaluated in
/// `compare/claims.rs`.
pub(crate) const CROSSING: Set = Set {
    name: "",
    scenarios: &["1to1:16", "1to1:128", "fanin4:16", "fanin4:128"],
    peers: &[],
    references: &[SAME_SHARD],
    rounds: 7,
    measured_time: Duration::from_secs(1),
    warmup: Duration::from_millis(300),
    time_max: None,
};

/// Scenarios and options for `perf moves`. The connections find their places during the warm-up.
/// With an odd number of pairs, each publisher starts on another shard than its subscriber.
pub(crate) const MOVES: Set = Set {
    scenarios: &[
        "reqrep:16",
        "reqrep16:16",
        "paced8000x7:128",
        "partners8000x7:128",
    ],
    references: &[ONE_SHARD],
    measured_time: Duration::from_secs(2),
    warmup: Duration::from_secs(2),
    ..DEFAULT
};

/// Scenarios and options for `perf scale`.
pub(crate) const SCALE: Set = Set {
    scenarios: &["pairs4:128", "fanout8:128", "reqrep8:16"],
    ..MOVES
};

const SETS: [Set; 7] = [
    // Traffic as applications send it. The README quotes this set first.
    Set {
        name: "everyday",
        scenarios: &[
            "telemetry:120",
            "million:64",
            "users:120",
            "headers:350",
            "workers:170",
            "topics:128",
            "blobs:65536",
            "blobs:200000",
            "telemetry-tls:120",
            "telemetry-route:120",
            "workers-route:170",
            "telemetry-leaf:120",
            "telemetry-gateway:120",
        ],
        peers: &["uring", "gnatsd-1x", "newest", "floor"],
        references: &["newest", "gnatsd-1x"],
        rounds: 5,
        measured_time: Duration::from_millis(800),
        warmup: Duration::from_millis(300),
        time_max: Some(Duration::from_secs(9 * 60 + 30)),
    },
    // The best and the worst cases. Five rounds of thirteen scenarios leave about
    // one and a half seconds for each measurement.
    Set {
        name: "headline",
        scenarios: &[
            "pub:16",
            "1to1:16",
            "1to1:128",
            "1to1:1024",
            "1to1:16384",
            "mixed8:128",
            "fanout10:16",
            "fanout100:128",
            "pairs8:128",
            "fanin8:128",
            "reqrep:16",
            "flooded:16",
            "idle1000",
        ],
        peers: &["uring", "epoll", "debian", "newest", "floor"],
        references: &["newest", "debian"],
        rounds: 5,
        measured_time: Duration::from_millis(1000),
        warmup: Duration::from_millis(300),
        time_max: Some(Duration::from_secs(9 * 60 + 30)),
    },
    // Loads with small batches, for which the server mostly waits. Old servers written in Go are
    // faster with some of them than the newest one.
    Set {
        name: "waiting",
        scenarios: &[
            "paced20000x500:128",
            "paced50000x1000:128",
            "bursts100000x500:128",
            "pacedfanout1000x100:128",
            "pacedfanout100x1000:128",
            "fanout1000:128",
            "reqrep1:16",
            "reqrep8:16",
            "reqrep64:16",
        ],
        peers: &["uring", "epoll", "gnatsd-1x", "debian", "newest", "floor"],
        references: &["newest", "debian", "gnatsd-1x"],
        rounds: 5,
        measured_time: Duration::from_millis(1200),
        warmup: Duration::from_millis(300),
        time_max: Some(Duration::from_secs(9 * 60 + 30)),
    },
    // JetStream, with the same durability on both servers.
    Set {
        name: "streams",
        scenarios: &[
            "js-publish-always:120",
            "js-publish-2m:120",
            "js-memory-2m:120",
            "js-compressed-2m:160",
            "js-encrypted-always:120",
            "js-fast-always:120",
            "js-fast-2m:120",
            "js-sync1-always:120",
            "js-sync1-2m:120",
            "js-sync64-always:120",
            "js-sync64-2m:120",
            "js-many-always:120",
            "js-many-2m:120",
            "js-flooded-always:120",
            "js-pull-always:120",
            "js-pull-2m:120",
            "js-replay-2m:120",
            "js-queue-always:120",
            "js-queue-2m:120",
            "js-put-always:128",
            "js-put-2m:128",
            "js-get-2m:128",
            "js-start-2m:64",
            "js-recover-2m:64",
        ],
        peers: &["uring", "newest", "js-floor"],
        references: &["newest"],
        rounds: 3,
        measured_time: Duration::from_millis(1000),
        warmup: Duration::from_millis(250),
        time_max: Some(Duration::from_secs(9 * 60 + 30)),
    },
    // Three replicas. With `2m`, only gnatsd syncs before it acknowledges.
    Set {
        name: "replicas",
        scenarios: &[
            "js3-publish-2m:120",
            "js3-chunks-2m:131072",
            "js3-sync1-2m:120",
            "js3-sync64-2m:120",
            "js3-put-2m:128",
            "js3-get-2m:128",
            "js3-queue-2m:120",
            "js3-many-2m:120",
        ],
        peers: &["uring", "newest"],
        references: &["newest"],
        rounds: 3,
        measured_time: Duration::from_millis(1000),
        warmup: Duration::from_millis(250),
        time_max: Some(Duration::from_secs(9 * 60 + 30)),
    },
    // Devices that use MQTT.
    Set {
        name: "mqtt",
        scenarios: &["mqtt-qos0:120", "mqtt-qos1:120", "mqtt-storm", "mqtt-idle"],
        peers: &["uring", "newest"],
        references: &["newest"],
        rounds: 3,
        measured_time: Duration::from_secs(2),
        warmup: Duration::from_millis(500),
        time_max: Some(Duration::from_secs(9 * 60 + 30)),
    },
    Set {
        name: "quick",
        scenarios: &[
            "1to1:16",
            "1to1:128",
            "mixed8:128",
            "fanout10:16",
            "reqrep:16",
        ],
        peers: &["uring", "epoll", "debian", "newest", "floor"],
        references: &["newest", "debian"],
        rounds: 3,
        measured_time: Duration::from_millis(800),
        warmup: Duration::from_millis(200),
        time_max: Some(Duration::from_secs(110)),
    },
];

/// Finds a set of scenarios by its name, such as `quick`.
pub(crate) fn named(name: &str) -> Option<&'static Set> {
    SETS.iter().find(|set| set.name == name)
}

impl Set {
    /// Returns `chosen`, or the scenarios of this set if that list is empty.
    pub(crate) fn scenarios_or(&self, chosen: Vec<Scenario>) -> Vec<Scenario> {
        if chosen.is_empty() {
            self.scenarios()
        } else {
            chosen
        }
    }

    /// Returns the scenarios in this set, in display order.
    pub(crate) fn scenarios(&self) -> Vec<Scenario> {
        let scenarios = self.scenarios.iter().map(|name| name.parse());
        scenarios.collect::<crate::Result<_>>().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_scenarios_are_valid() {
        for set in SETS.iter().chain([&DEFAULT, &CROSSING, &MOVES, &SCALE]) {
            assert_eq!(set.scenarios().len(), set.scenarios.len(), "{}", set.name);
        }
    }

    #[test]
    fn sets_with_floods_include_mixed_traffic() {
        for set in SETS.iter().filter(|set| set.scenarios.contains(&"1to1:16")) {
            assert!(set.scenarios.contains(&"mixed8:128"), "{}", set.name);
        }
    }

    #[test]
    fn sets_fit_their_time_limit() {
        for set in &SETS {
            let window = set.measured_time + set.warmup + Duration::from_millis(200);
            let windows = set.rounds * set.scenarios.len() * set.peers.len();
            let all = window * u32::try_from(windows).expect("few");
            let time_max = set.time_max.expect("a set has a limit");
            assert!(all < time_max, "{}: {all:?}", set.name);
        }
    }
}
