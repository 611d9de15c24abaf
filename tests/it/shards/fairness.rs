//! X11 to X13: a server under full load still serves new clients and replies to PINGs quickly.
//!
//! Only the long versions check times and rates.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::background::{while_flooding, while_reading};
use gnatsd_support::load::publication;
use gnatsd_support::soak::long_time;
use gnatsd_support::times::measure_until;
use gnatsd_support::{
    Driver, RawClient, Server, Times, heavy, is_soak_run, long, on_shards, process, wait_until,
};

use super::{LIMIT, server_with};

/// Number of short clients that connect in a second.
const CLIENTS_PER_SECOND: f64 = 5000.0;

/// Number of short clients that one thread connects together.
const CLIENTS_PER_BURST: usize = 25;

/// Number of threads for short clients. They can keep the rate if a burst takes up to 320 ms.
///
/// A SUB waits for the earlier messages of other shards, and a full load keeps the lanes full. With
/// too few threads, this wait would limit the rate of the test and not that of the server.
const CLIENT_THREADS: usize = 64;

/// Number of bursts between two counts of the server's descriptors. A count takes milliseconds.
const BURSTS_PER_COUNT: usize = 50;

/// Limit for the 99th percentile of the time from a PING to its PONG, if each shard has its own
/// CPU.
const PING_P99_MAX: Duration = Duration::from_millis(3);

/// Publishers that send messages of 128 bytes at full speed to all subscriptions of the readers.
#[derive(Clone, Copy, Debug)]
struct Load {
    publishers: usize,
    readers: usize,
    subscriptions_per_reader: usize,
}

impl Load {
    /// Starts the load and runs `body` after the first delivery.
    fn during<T>(self, server: &Server, body: impl FnOnce() -> T) -> T {
        let connect = |count| (0..count).map(|_| server.raw_client()).collect::<Vec<_>>();
        let (publishers, mut readers) = (connect(self.publishers), connect(self.readers));
        for reader in &mut readers {
            let sids = 0..self.subscriptions_per_reader;
            reader.send_numbered(sids, |sid| format!("SUB load {sid}\r\n"));
        }
        while_reading(readers, || {
            while_flooding(publishers, &publication("load", 128), || {
                wait_until(LIMIT, "a delivery", || server.varz()["out_msgs"] != 0);
                body()
            })
        })
    }
}

/// Starts a server that sends no PINGs, because the clients of the load do not reply to them.
fn start_server(driver: Driver, cores: usize) -> Server {
    process::raise_nofile();
    server_with(driver, cores, "ping_interval: 86400")
}

/// Connects clients that subscribe once, wait for the confirmation and leave.
fn run_burst(server: &Server, burst: usize) {
    let connect = |index| {
        let mut client = RawClient::connect_without_info(server.address());
        client.send(format!(
            "CONNECT {{\"verbose\":false}}\r\nSUB z{burst}.{index} 1\r\nPING\r\n"
        ));
        client
    };
    let mut clients: Vec<RawClient> = (0..CLIENTS_PER_BURST).map(connect).collect();
    for client in &mut clients {
        assert!(client.line().starts_with("INFO "));
        client.expect("PONG\r\n");
    }
    // Only one client closes normally, because that blocks its port for a minute.
    clients.into_iter().skip(1).for_each(RawClient::reset);
}

/// Runs bursts of short clients at a fixed rate. Returns the peak of the server's descriptors, and
/// the times from the planned start of each burst to its end.
fn run_bursts(server: &Server, bursts: usize) -> (usize, Times) {
    let (begin, next, peak) = (Instant::now(), AtomicUsize::new(0), AtomicUsize::new(0));
    let run = || {
        let mut times = Times::default();
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for burst in numbers.take_while(|burst| *burst < bursts) {
            let due = (burst * CLIENTS_PER_BURST) as f64 / CLIENTS_PER_SECOND;
            let due = begin + Duration::from_secs_f64(due);
            // This sleep sets the rate and does not wait for a condition.
            thread::sleep(due.saturating_duration_since(Instant::now()));
            run_burst(server, burst);
            times.add_planned(due.elapsed());
            if burst % BURSTS_PER_COUNT == 0 {
                peak.fetch_max(server.fd_count(), Ordering::Relaxed);
            }
        }
        times
    };
    let mut times = Times::default();
    thread::scope(|scope| {
        let threads: Vec<_> = (0..CLIENT_THREADS).map(|_| scope.spawn(run)).collect();
        for thread in threads {
            times.join(thread.join().expect("short clients"));
        }
    });
    (peak.into_inner(), times)
}

fn run_x11(driver: Driver, cores: usize) {
    let _alone = heavy();
    let server = start_server(driver, cores);
    let time = long_time(Duration::from_millis(40), 1.0);
    let bursts = (time.as_secs_f64() * CLIENTS_PER_SECOND) as usize / CLIENTS_PER_BURST;
    let load = Load {
        publishers: 4,
        readers: long(10, 200),
        subscriptions_per_reader: 1,
    };
    load.during(&server, || {
        let (base, begin) = (server.fd_count(), Instant::now());
        let (peak, times) = run_bursts(&server, bursts);
        let clients = bursts * CLIENTS_PER_BURST;
        let rate = clients as f64 / begin.elapsed().as_secs_f64();
        let back = wait_until(LIMIT, "descriptors returned", || server.fd_count() <= base);
        let slow_consumers = &server.varz()["slow_consumers"];
        println!(
            "X11 {} x{cores}: all {clients} clients served, {rate:.0}/s; {base} descriptors, peak \
             {peak}, back after {back:.1?}; {slow_consumers} slow consumers; bursts: {times}",
            driver.name(),
        );
        if is_soak_run() {
            assert_eq!(slow_consumers, 0, "the load has lost readers");
            assert!(rate >= 0.98 * CLIENTS_PER_SECOND, "the clients fell behind");
        }
    });
}

/// Measures PINGs for `time`, at least one.
fn probe_for(time: Duration, probe: &mut RawClient) -> Times {
    let (begin, stop) = (Instant::now(), AtomicBool::new(false));
    measure_until(&stop, || {
        probe.ping();
        stop.store(begin.elapsed() >= time, Ordering::Relaxed);
    })
}

/// Measures the PINGs of two clients on each shard during the load.
///
/// The second client has a subscription, so its PONG waits for earlier messages of other shards.
/// Its times are printed, but have no limit.
fn run_pings(code: &str, driver: Driver, cores: usize, load: Load) {
    let _alone = heavy();
    let server = start_server(driver, cores);
    let mut probes = server.clients_on(&(0..cores).chain(0..cores).collect::<Vec<_>>());
    for probe in &mut probes[cores..] {
        probe.subscribe("unused", 1);
    }
    let time = long_time(Duration::from_millis(50), 1.0);
    let (times, varz) = load.during(&server, || {
        thread::scope(|scope| {
            let spawn = |probe| scope.spawn(move || probe_for(time, probe));
            let threads: Vec<_> = probes.iter_mut().map(spawn).collect();
            let times = threads.into_iter().map(|t| t.join().expect("a probe"));
            (times.collect::<Vec<Times>>(), server.varz())
        })
    });
    let label = format!("{code} {} x{cores}", driver.name());
    println!(
        "{label}: {load:?}, {:.1} M deliveries/s, {} slow consumers",
        varz["out_msgs"].as_f64().expect("a number") / time.as_secs_f64() / 1e6,
        varz["slow_consumers"],
    );
    for (index, times) in times.iter().enumerate() {
        let (shard, subs) = (index % cores, index / cores);
        let turn = &varz["shards"][shard]["longest_turn_us"];
        println!("{label}: PING on shard {shard}, {subs} subs: {times}; longest turn {turn} µs");
    }
    if is_soak_run() {
        assert_eq!(varz["slow_consumers"], 0, "the load has lost readers");
        // A PING also waits for the turns of the other shards on the same CPU.
        let cpus = thread::available_parallelism().expect("the number of CPUs");
        let p99_max = PING_P99_MAX * cores.div_ceil(cpus.get()) as u32;
        for times in &times[..cores] {
            assert!(times.quantile(0.99) <= p99_max, "{times}");
        }
    }
}

#[test]
fn x11_short_clients() {
    on_shards(&[1, 2, 4], |driver, cores| {
        run_x11(driver, cores);
    });
}

#[test]
fn x12_many_publishers() {
    on_shards(&[4], |driver, cores| {
        let count = long(10, 100);
        let load = Load {
            publishers: count,
            readers: count,
            subscriptions_per_reader: 1,
        };
        run_pings("X12", driver, cores, load);
    });
}

#[test]
fn x13_many_subscriptions() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let load = Load {
            publishers: 1,
            readers: long(4, 100),
            subscriptions_per_reader: 1000,
        };
        run_pings("X13", driver, cores, load);
    });
}
