//! S6: each message has a subject that is never used again. The server must not keep them in
//! memory.

use std::fmt::Write;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::StopOnDrop;
use gnatsd_support::sink::sink;
use gnatsd_support::times::probe_until;
use gnatsd_support::{
    Case, RawClient, Report, Times, heavy, is_soak_run, long, on_shards, process, wait_until,
};
use gnatsd_tiers::by_tier;

use super::{LIMIT, SLACK_BYTES, server};

/// Number of bytes that the publisher writes to its socket at once.
const BATCH_BYTES: usize = 64 * 1024;

/// Publishes one message to each of `count` subjects under `prefix`. Returns the number of bytes
/// that a wildcard subscriber should receive.
fn publish_once_each(client: &mut RawClient, prefix: &str, count: u64) -> u64 {
    client.set_timeout(Duration::from_secs(60));
    let (mut batch, mut bytes) = (String::new(), 0);
    for number in 0..count {
        // Two tokens of the subject vary, because a cache could store subjects or single tokens.
        let from = batch.len();
        let written = write!(batch, "PUB {prefix}.{}.{number} 2\r\nhi\r\n", number % 1000);
        written.expect("a string takes it");
        // The server turns `PUB subject 2` into `MSG subject 1 2`, which is two bytes longer.
        bytes += (batch.len() - from + 2) as u64;
        if batch.len() >= BATCH_BYTES {
            client.send(&batch);
            batch.clear();
        }
    }
    client.send(&batch);
    client.ping();
    bytes
}

#[test]
fn s6_distinct_subjects() {
    on_shards(&[1, 2], |driver, cores| {
        let _alone = heavy();
        let count: u64 = long(by_tier(200_000, 1_000_000), 10_000_000);
        let server = server(driver, cores);
        let mut publisher = server.client_on(0);
        let mut probe = server.client_on(0);
        let mut readers = server.clients_on(&(0..cores).collect::<Vec<_>>());
        let base = server.rss_bytes();
        let begin = Instant::now();
        publish_once_each(&mut publisher, "nobody", count);
        let (alone, unheard) = (begin.elapsed(), process::rss_peak_bytes(server.pid()));
        for reader in &mut readers {
            reader.subscribe(">", 1);
        }
        let begin = Instant::now();
        let (is_published, is_read) = (AtomicBool::new(false), AtomicBool::new(false));
        let taken = AtomicU64::new(0);
        let times: Times = thread::scope(|scope| {
            let (readers, taken, is_read) = (&readers, &taken, &is_read);
            let _read = StopOnDrop(is_read);
            let _published = StopOnDrop(&is_published);
            scope.spawn(move || sink(readers, taken, is_read));
            let probing = scope.spawn(|| probe_until(&is_published, &mut probe));
            let due = publish_once_each(&mut publisher, "somebody", count) * cores as u64;
            is_published.store(true, Ordering::Relaxed);
            wait_until(LIMIT, "every byte", || taken.load(Ordering::Relaxed) >= due);
            assert_eq!(taken.load(Ordering::Relaxed), due);
            probing.join().expect("the probe")
        });
        for reader in &mut readers {
            reader.ping();
        }
        let more = process::rss_peak_bytes(server.pid()).saturating_sub(base);
        println!(
            "S6 {} x{cores}: {count} subjects in {alone:.2?} for nobody, {:.2?} for `>`; RSS {} KiB, + {} KiB, \
             then + {} KiB, {} KiB afterwards; PING beside it {times}",
            driver.name(),
            begin.elapsed(),
            base / 1024,
            unheard.saturating_sub(base) / 1024,
            more / 1024,
            server.rss_bytes() / 1024,
        );
        let report = Report {
            received: count * cores as u64,
            ..Report::default()
        };
        let worst = times.worst();
        Case {
            id: "S6",
            driver,
            cores,
            inputs: 2 * count,
            worst,
        }
        .finish(&server, &report);
        assert!(more <= SLACK_BYTES, "{more} bytes more");
        // No input may block a shard for longer. On a busy machine, this cannot be measured.
        if is_soak_run() {
            assert!(
                times.quantile(0.999) <= Duration::from_millis(50),
                "{times}"
            );
        }
    });
}
