//! Reloads with many open connections under load: their duration, and the delay of other clients.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::{StopOnDrop, flood, publication, read_slowly};
use gnatsd_support::{RawClient, Server, heavy, is_soak_run, long, on_shards, wait_until};

use super::{RELOAD_TIMEOUT, reload};

/// Maximum duration of a reload in a soak run.
const RELOAD_MAX: Duration = Duration::from_millis(1500);
/// Longest event loop iteration allowed during a reload, in microseconds. Only enforced in soak
/// runs.
const TURN_MAX_US: u64 = 5000;
/// Number of subscriptions per client. The test's second reload removes half of them.
const SUBSCRIPTIONS: usize = 10;
/// Number of bytes that the load generator keeps in flight.
const AHEAD: usize = 64 * 1024;

/// Returns a configuration with a user who may subscribe to `subjects`.
fn conf(subjects: &str, max_payload: usize) -> String {
    format!(
        "max_payload: {max_payload}\nauthorization {{ users: [ {{ user: a, password: p, \
         permissions: {{ publish: \">\", subscribe: [{subjects}] }} }} ] }}\n"
    )
}

/// Creates the subscriptions for the client with index `client`.
fn subscribe(mut connection: RawClient, client: usize) -> RawClient {
    let line = |sid: usize| {
        let kind = if sid.is_multiple_of(2) {
            "keep"
        } else {
            "lose"
        };
        format!("SUB {kind}.{client}.{sid} {sid}\r\n")
    };
    connection.send((0..SUBSCRIPTIONS).map(line).collect::<String>());
    connection.ping();
    connection
}

/// Sends PINGs until `stop` is set. Keeps their longest time in `longest_ping`, in microseconds.
fn ping_until(stop: &AtomicBool, mut probe: RawClient, longest_ping: &AtomicU64) {
    while !stop.load(Ordering::Relaxed) {
        let begin = Instant::now();
        probe.ping_and_read();
        let micros = begin.elapsed().as_micros().try_into().unwrap_or(u64::MAX);
        longest_ping.fetch_max(micros, Ordering::Relaxed);
        thread::sleep(Duration::from_micros(500));
    }
}

#[test]
fn a_reload_with_many_clients_is_done_in_steps() {
    on_shards(&[2], |driver, cores| {
        let _heavy = heavy();
        let count = long(300, 9_900);
        let all = "\"keep.>\", \"lose.>\", load";
        let server = Server::with(driver)
            .cores(cores)
            .monitor()
            .conf(&conf(all, 1000))
            .start();
        let login = || server.login(r#"{"user":"a","pass":"p","verbose":false,"protocol":1}"#);
        let clients: Vec<RawClient> = (0..count)
            .map(|client| subscribe(login(), client))
            .collect();
        let probes = server.clients_on_with(&[0, 1], login);
        // These two get no new INFO among their messages.
        let login = || server.login(r#"{"user":"a","pass":"p","verbose":false}"#);
        let (mut publisher, mut receiver) = (login(), login());
        receiver.subscribe("load", 1);
        let (stop, longest_ping) = (AtomicBool::new(false), AtomicU64::new(0));
        thread::scope(|scope| {
            let (stop, longest_ping) = (&stop, &longest_ping);
            let _stop = StopOnDrop(stop);
            scope.spawn(move || flood(&mut publisher, &publication("load", 100), AHEAD, stop));
            scope.spawn(move || read_slowly(&receiver, AHEAD, Duration::ZERO, stop));
            for probe in probes {
                scope.spawn(move || ping_until(stop, probe, longest_ping));
            }
            let mut slow = Vec::new();
            let ping_ms = || longest_ping.swap(0, Ordering::Relaxed) as f64 / 1e3;
            for (change, text) in [
                ("nothing", conf(all, 1000)),
                ("a limit", conf(all, 2000)),
                ("permissions", conf("\"keep.>\", load", 2000)),
            ] {
                // The pause is the input: the delay without a reload, for comparison.
                ping_ms();
                thread::sleep(Duration::from_millis(300));
                let (usual, turn) = (ping_ms(), server.max_over_shards("longest_turn_us"));
                let begin = Instant::now();
                reload(&server, &text);
                let took = begin.elapsed();
                let longest = server.max_over_shards("longest_turn_us");
                println!(
                    "reload {} x{cores}: {count} clients, {change} changes: {took:.1?}, longest PING {:.1} ms \
                     (usually {usual:.1}), longest turn {:.1} ms (before {:.1})",
                    driver.name(),
                    ping_ms(),
                    longest as f64 / 1e3,
                    turn as f64 / 1e3,
                );
                // The longest turn is the maximum since the start of the server.
                if took > RELOAD_MAX || longest > TURN_MAX_US.max(turn) {
                    slow.push(format!("{change}: {took:.1?}, a turn of {longest} us"));
                }
            }
            assert!(!is_soak_run() || slow.is_empty(), "{slow:?}");
        });
        let left = (count * SUBSCRIPTIONS / 2) as u64;
        wait_until(RELOAD_TIMEOUT, "fewer subscriptions", || {
            server.varz()["subscriptions"] == left
        });
        drop(clients);
    });
}
