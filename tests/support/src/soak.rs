//! Short and long versions of tests, and the result line of a test case.
//!
//! Tests run in the short version by default. `GNATSD_SOAK=1` selects the long version, and
//! `scripts/soak` sets it.

use std::env;
use std::time::Duration;

use super::checker::Report;
use super::driver::Driver;
use super::process;
use super::server::Server;

/// Environment variable that enables the long (soak) versions of the tests.
const SOAK_VARIABLE: &str = "GNATSD_SOAK";

/// Environment variable that sets the duration of soak tests, in minutes.
const MINUTES_VARIABLE: &str = "GNATSD_SOAK_MINUTES";

/// Returns whether the long (soak) versions of the tests are enabled.
///
/// `scripts/soak` runs them against a release build on an otherwise idle machine.
pub fn is_soak_run() -> bool {
    env::var_os(SOAK_VARIABLE).is_some_and(|value| value != "0")
}

/// Selects a test parameter: `long` in a soak run and `short` otherwise.
pub fn long<T>(short: T, long: T) -> T {
    if is_soak_run() { long } else { short }
}

/// Returns the duration of a test: `minutes` in a soak run and `short` otherwise.
///
/// `GNATSD_SOAK_MINUTES` overrides `minutes`.
pub fn long_time(short: Duration, minutes: f64) -> Duration {
    let minutes = env::var(MINUTES_VARIABLE).ok().map_or(minutes, |text| {
        text.parse()
            .unwrap_or_else(|e| panic!("{MINUTES_VARIABLE}={text}: {e}"))
    });
    long(short, Duration::from_secs_f64(minutes * 60.0))
}

/// Parameters and measurements printed in a test case's summary line.
#[derive(Clone, Copy, Debug)]
pub struct Case<'a> {
    /// Test case ID, such as `S1`. Run `scripts/soak --list` to see all IDs.
    pub id: &'a str,
    /// I/O driver of the server under test.
    pub driver: Driver,
    /// Shard count of the server under test.
    pub cores: usize,
    /// Number of rounds, deliveries or connections in the test, depending on the test case.
    pub inputs: u64,
    /// Longest duration that the test case has measured.
    pub worst: Duration,
}

impl Case<'_> {
    /// Prints the test case's summary line, then checks the delivery report and the server's
    /// counters.
    ///
    /// The server must still be running, with monitoring enabled.
    ///
    /// # Panics
    /// Panics if the report contains delivery errors, if a shard was not woken up for its work, or
    /// if the server has dropped a message for a queue group.
    #[track_caller]
    pub fn finish(&self, server: &Server, report: &Report) {
        let Self {
            id,
            driver,
            cores,
            inputs,
            worst,
        } = self;
        let (rescues, dropped) = (server.rescues(), server.sum_over_shards("rechoice_dropped"));
        println!(
            "{id} {} x{cores}: {inputs} inputs, {report}, worst {worst:.1?}, peak RSS {} KiB, \
             rescues {rescues}, lane stalls {}, re-chosen {}, longest turn {:.1} ms",
            driver.name(),
            process::rss_peak_bytes(server.pid()) / 1024,
            server.sum_over_shards("lane_stalls"),
            server.sum_over_shards("rechosen"),
            server.max_over_shards("longest_turn_us") as f64 / 1e3,
        );
        report.assert_six_zeros(id);
        assert_eq!(rescues, 0, "{id}: work that nobody woke a shard for");
        assert_eq!(dropped, 0, "{id}: queue messages without a member");
        if super::has_forced_moves() {
            let moves = server.varz()["moves"].as_u64();
            assert!(moves > Some(0), "{id}: no connection has moved");
            println!("{id}: {} forced moves", moves.unwrap_or_default());
        }
    }
}
