//! S10 to S19: limits for the resident memory that each input of `inputs.rs` adds to a server.

use std::time::Instant;

use gnatsd_support::{Driver, Server, TIMEOUT, heavy, on_shards, process, wait_until};

use super::inputs::{self, Clients, Input, MIB};

/// Value of `max_pending` in bytes.
const MAX_PENDING: usize = 8 * MIB;

/// Limit for inputs that have no lower limit of their own, in bytes.
const GENERAL_BYTES_MAX: usize = MAX_PENDING + 64 * MIB;

/// Memory that a pattern may take on each shard, as a multiple of the length of its SUB line.
const PATTERN_FACTOR_MAX: usize = 16;

/// Server that has received an input, and the growth of its memory.
struct Measurement {
    server: Server,
    /// Code of the test case, driver and number of shards.
    label: String,
    /// Number of clients, subscriptions or messages in the input.
    count: usize,
    /// Resident memory before the input, in bytes.
    base_bytes: usize,
    /// Peak of the resident memory above the base, in bytes.
    grown_bytes: usize,
}

fn measure(code: &str, driver: Driver, cores: usize, input: Input) -> Measurement {
    let _alone = heavy();
    // Some inputs are meant to fill the lanes.
    let conf = format!("max_pending: {MAX_PENDING}\nmove_connections: false");
    let server = inputs::builder(driver, cores, &conf).start();
    let mut clients = Clients::new(&server, 1);
    assert_eq!(server.shard_connections(), vec![1; cores]);
    let count = input(&mut clients);
    let base_bytes = clients.base_bytes as usize;
    Measurement {
        label: format!("{code} {} x{cores}", driver.name()),
        count,
        base_bytes,
        grown_bytes: (process::rss_peak_bytes(server.pid()) as usize).saturating_sub(base_bytes),
        server,
    }
}

impl Measurement {
    /// Prints the growth and checks it against `bytes_max`. `items` says what the input counts.
    #[track_caller]
    fn assert_within(&self, items: &str, bytes_max: usize) {
        let mib = |bytes| bytes as f64 / MIB as f64;
        println!(
            "{}: {} {items}: RSS {:.1} + {:.1} MiB (limit {:.1}), {} B each, {} slow consumers",
            self.label,
            self.count,
            mib(self.base_bytes),
            mib(self.grown_bytes),
            mib(bytes_max),
            self.grown_bytes / self.count,
            self.server.varz()["slow_consumers"],
        );
        assert!(self.grown_bytes <= bytes_max, "too much memory");
    }
}

#[test]
fn s10_copies_for_one_connection() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let result = measure("S10", driver, cores, inputs::copies_for_one_connection);
        result.assert_within("subscriptions for 1 MiB", GENERAL_BYTES_MAX);
        assert_eq!(result.server.varz()["slow_consumers"], 1);
    });
}

#[test]
fn s11_announced_payloads() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let result = measure("S11", driver, cores, inputs::announced_payloads);
        result.assert_within("announced payloads", result.count * 16 * 1024);
    });
}

#[test]
fn s12_paused_publishers() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let result = measure("S12", driver, cores, inputs::paused_publishers);
        result.assert_within("paused publishers", 64 * MIB);
    });
}

#[test]
fn s13_reply_permits() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let result = measure("S13", driver, cores, inputs::reply_permits);
        result.assert_within("receivers with reply permits", 16 * MIB);
        assert!(result.server.sum_over_shards("out_msgs") >= 100 * result.count as u64);
    });
}

#[test]
fn s14_long_group_names() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let result = measure("S14", driver, cores, inputs::long_group_names);
        result.assert_within("groups with long names", 16 * MIB);
        assert_eq!(result.server.varz()["out_msgs"], 20 * cores * result.count);
    });
}

#[test]
fn s15_long_subject_for_a_group() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let result = measure("S15", driver, cores, inputs::long_subject_for_a_group);
        result.assert_within("members for a long subject", 16 * MIB);
    });
}

#[test]
fn s16_closed_connections() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let result = measure("S16", driver, cores, inputs::closed_connections);
        result.assert_within("closed connections", cores * 4 * MIB);
    });
}

#[test]
fn s17_idle_connections() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let mut result = measure("S17", driver, cores, inputs::idle_connections);
        let server = &result.server;
        wait_until(TIMEOUT, "no connections", || {
            server.varz()["connections"] == 0
        });
        let bytes_max = result.base_bytes / 10 + 2 * MIB;
        let begin = Instant::now();
        // The wait ends without a panic, so that a failed test prints its figure, too.
        let took = wait_until(2 * TIMEOUT, "memory returned", || {
            result.grown_bytes = (server.rss_bytes() as usize).saturating_sub(result.base_bytes);
            result.grown_bytes <= bytes_max || begin.elapsed() >= TIMEOUT
        });
        result.assert_within(&format!("idle connections left {took:.1?} ago"), bytes_max);
    });
}

#[test]
fn s18_large_messages_in_lanes() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let result = measure("S18", driver, cores, inputs::large_messages_in_lanes);
        result.assert_within("messages of 1 MiB", GENERAL_BYTES_MAX);
        let crossed = result.server.sum_over_shards("crossed_in") as usize;
        assert_eq!(crossed, result.count * (cores - 1));
    });
}

#[test]
fn s19_short_patterns() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let result = measure("S19", driver, cores, inputs::short_patterns);
        let sent = result.count * inputs::short_pattern_line(0).len();
        let bytes_max = sent * cores * PATTERN_FACTOR_MAX;
        result.assert_within("patterns of 17 bytes", bytes_max);
    });
}

#[test]
fn s19_deep_patterns() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let result = measure("S19", driver, cores, inputs::deep_patterns);
        let sent = result.count * inputs::deep_pattern_line(0).len();
        let bytes_max = sent * cores * PATTERN_FACTOR_MAX;
        result.assert_within("patterns of 2000 tokens", bytes_max);
    });
}
