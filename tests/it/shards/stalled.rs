//! S5: fifty subscribers never read during a flood of messages. The server must stay within 512
//! MiB.
//!
//! When the server closes one of them, a new one takes its place. The amount of pending data
//! therefore stays at its maximum.

use std::collections::VecDeque;
use std::env;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::{StopOnDrop, TINY_RCVBUF, flood, publication};
use gnatsd_support::soak::long_time;
use gnatsd_support::{
    Builder, Case, Driver, RawClient, Report, Server, heavy, long, on_shards, process, wait_until,
};

use super::{LIMIT, SLACK_BYTES};

const MIB: usize = 1024 * 1024;

/// Limit for the private memory of the server, in KiB. An allocation beyond it ends the process.
pub(crate) const DATA_MAX_KIB: u32 = 512 * 1024;

/// Number of subscribers that never read.
pub(crate) const STALLED: usize = 50;

/// Maximum number of subscriber sockets that the test retains, including those closed by the
/// server.
///
/// The server closes the oldest ones first, so the latest few hundred include all that are still
/// open.
pub(crate) const OPEN_MAX: usize = 400;

/// Interval between checks for closed connections.
const ROUND_PAUSE: Duration = Duration::from_millis(10);

/// Environment variable that names a cgroup directory whose memory limit should also apply to the
/// server.
const CGROUP_VARIABLE: &str = "GNATSD_SOAK_CGROUP";

/// Limits the memory of a server to [`DATA_MAX_KIB`], and by a control group if one is given.
pub(crate) fn limit_memory(builder: Builder) -> Builder {
    let builder = builder.ulimit_data_kib(DATA_MAX_KIB);
    match env::var(CGROUP_VARIABLE) {
        Ok(directory) => builder.cgroup(&directory),
        Err(_) => builder,
    }
}

fn stalled_client(server: &Server) -> RawClient {
    let mut client = RawClient::connect_rcvbuf(server.address(), TINY_RCVBUF);
    client.connect_quiet();
    client.send("SUB s5 1\r\n");
    client
}

fn run_s5(driver: Driver, cores: usize, bytes: usize) {
    let _alone = heavy();
    let max_pending = long(1, 4) * MIB;
    process::raise_nofile();
    let builder = Server::with(driver)
        .cores(cores)
        .monitor()
        .ulimit_nofile(4096);
    let builder = builder.conf(&format!("max_pending: {max_pending}\n{}", super::NO_MOVES));
    let server = limit_memory(builder).start();
    let base = server.rss_bytes();
    let mut publishers = server.clients_on(&(0..cores).collect::<Vec<_>>());
    let mut healthy = server.raw_client();
    let others = server.shard_connections().iter().sum::<u64>() as usize;
    let time = long_time(Duration::from_millis(1500), 1.0);
    let message = publication("s5", bytes);
    let mut clients: VecDeque<RawClient> = VecDeque::new();
    let stop = AtomicBool::new(false);
    let (published, longest) = thread::scope(|scope| {
        let (stop, message) = (&stop, &message);
        let _stop = StopOnDrop(stop);
        let flooding: Vec<_> = publishers
            .iter_mut()
            .map(|publisher| scope.spawn(move || flood(publisher, message, MIB, stop)))
            .collect();
        let begin = Instant::now();
        let mut longest = Duration::ZERO;
        // A busy machine may need more time until each of the stalled subscribers is full.
        let is_full = || server.varz()["slow_consumers"].as_u64() >= Some(STALLED as u64);
        while begin.elapsed() < time || (begin.elapsed() < time + LIMIT && !is_full()) {
            let alive = server.varz()["connections"].as_u64().expect("a number") as usize;
            for _ in alive..others + STALLED {
                clients.push_back(stalled_client(&server));
            }
            while clients.len() > OPEN_MAX {
                clients.pop_front();
            }
            let sent = Instant::now();
            healthy.ping();
            longest = longest.max(sent.elapsed());
            thread::sleep(ROUND_PAUSE);
        }
        stop.store(true, Ordering::Relaxed);
        let published = flooding
            .into_iter()
            .map(|flood| flood.join().expect("a publisher"));
        (published.sum::<u64>(), longest)
    });
    let peak = process::rss_peak_bytes(server.pid());
    let cut = server.varz()["slow_consumers"].as_u64().expect("a number");
    drop(clients);
    wait_until(LIMIT, "the stalled ones gone", || {
        server.varz()["connections"] == others
    });
    let allowed = base + SLACK_BYTES / 2;
    let back = wait_until(LIMIT, "memory given back", || server.rss_bytes() <= allowed);
    println!(
        "S5 {} x{cores}: {STALLED} stalled x {} MiB, {bytes} B for {time:.1?}: {cut} cut, RSS {} KiB, peak + {} KiB, \
         afterwards + {} KiB after {back:.1?}",
        driver.name(),
        max_pending / MIB,
        base / 1024,
        peak.saturating_sub(base) / 1024,
        server.rss_bytes().saturating_sub(base) / 1024,
    );
    let report = Report {
        received: published,
        ..Report::default()
    };
    Case {
        id: "S5",
        driver,
        cores,
        inputs: published,
        worst: longest,
    }
    .finish(&server, &report);
    assert!(cut >= STALLED as u64, "only {cut} were ever full");
    let allowed = base + (STALLED * max_pending) as u64 + SLACK_BYTES;
    assert!(peak <= allowed, "{peak} bytes of memory, {allowed} allowed");
    healthy.ping();
}

#[test]
fn s5_small_messages() {
    on_shards(&[1, 2], |driver, cores| {
        run_s5(driver, cores, 16);
    });
}

#[test]
fn s5_larger_messages() {
    on_shards(&[1, 2], |driver, cores| {
        run_s5(driver, cores, 1024);
    });
}
