//! S20: the inputs of S10 to S19 arrive one after the other during the load of S5. The server must
//! stay within 512 MiB and serve other clients.

use std::collections::VecDeque;
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::background::while_flooding;
use gnatsd_support::load::{TINY_RCVBUF, publication};
use gnatsd_support::soak::long_time;
use gnatsd_support::{
    Driver, RawClient, Server, TIMEOUT, Times, heavy, long, on_shards, process, wait_until,
};

use super::inputs::{self, Clients, INPUTS, Input, MIB, credentials};
use crate::shards::stalled::{DATA_MAX_KIB, OPEN_MAX, STALLED, limit_memory};

/// Divisor for the sizes of the inputs in the short version.
const SHORT_DIVISOR: usize = 50;

/// Subscribers that never read, and a client that checks whether the server still delivers.
struct OtherClients<'a> {
    server: &'a Server,
    stalled: VecDeque<RawClient>,
    /// Number of stalled subscribers that have connected, including the closed ones.
    connected: usize,
    healthy: RawClient,
}

impl OtherClients<'_> {
    /// Connects a stalled subscriber for each one that the server has closed.
    fn replace_stalled(&mut self) {
        let listed = self.server.subsz("subs=1&test=s20");
        let open = listed["total"].as_u64().unwrap_or(0) as usize;
        // One login at a time would be slower than the server closes the subscribers.
        let missing = long(2, STALLED).saturating_sub(open);
        for mut client in inputs::connect_many(self.server, missing, "any", |_| String::new()) {
            client.set_rcvbuf(TINY_RCVBUF);
            client.send("SUB s20 1\r\n");
            self.stalled.push_front(client);
            self.connected += 1;
        }
        self.stalled.truncate(OPEN_MAX);
    }

    /// Returns the time that a message from the healthy client to itself takes.
    fn round_trip(&mut self) -> Duration {
        let begin = Instant::now();
        self.healthy.send("PUB healthy 2\r\nok\r\n");
        self.healthy.expect("MSG healthy 1 2\r\nok\r\n");
        begin.elapsed()
    }
}

/// Repeats an input for `time`, at least once. Returns the peak of the resident memory in bytes.
fn repeat_input(server: &Server, input: Input, time: Duration) -> u64 {
    let (begin, mut peak) = (Instant::now(), 0);
    loop {
        let mut clients = Clients::new(server, SHORT_DIVISOR);
        input(&mut clients);
        peak = peak.max(clients.earlier_peak_bytes);
        drop(clients);
        wait_until(TIMEOUT, "the clients of the input gone", || {
            let varz = server.varz();
            let is_low = |name| varz[name].as_u64() < Some(2 * STALLED as u64);
            is_low("connections") && is_low("subscriptions")
        });
        if begin.elapsed() >= time {
            return peak.max(process::take_rss_peak_bytes(server.pid()));
        }
    }
}

fn run_s20(driver: Driver, cores: usize) {
    let _alone = heavy();
    // The server derives this limit from a control group of 512 MiB, but not from `ulimit`.
    let conf = "max_pending: 4mb\nmax_client_memory: 384mb";
    let server = &limit_memory(inputs::builder(driver, cores, conf)).start();
    let connect = || server.login(&credentials("any"));
    let publishers = (0..long(1, cores)).map(|_| connect()).collect();
    let mut others = OtherClients {
        server,
        stalled: VecDeque::new(),
        connected: 0,
        healthy: connect(),
    };
    others.healthy.subscribe("healthy", 1);
    let time = long_time(Duration::ZERO, 1.0) / INPUTS.len() as u32;
    let run_input = |(code, input)| {
        let mut times = Times::default();
        let peak = thread::scope(|scope| {
            let sender = scope.spawn(move || repeat_input(server, input, time));
            // Each step of an input has its own timeout.
            wait_until(Duration::MAX, "the end of the input", || {
                others.replace_stalled();
                times.add(others.round_trip());
                sender.is_finished()
            });
            sender.join().expect("the input")
        });
        println!(
            "S20 {} x{cores}: with {code}: peak RSS {} MiB, {} stalled so far; other client: {times}",
            driver.name(),
            peak / MIB as u64,
            others.connected,
        );
        assert!(peak <= u64::from(DATA_MAX_KIB) * 1024, "too much memory");
    };
    let message = publication("s20", 1024);
    while_flooding(publishers, &message, || {
        INPUTS.into_iter().for_each(run_input)
    });
}

#[test]
fn s20_all_inputs_within_512_mib() {
    on_shards(&[1, 2, 4], |driver, cores| {
        run_s20(driver, cores);
    });
}
