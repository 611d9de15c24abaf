//! Connections move to the shard where their traffic is.

use std::time::{Duration, Instant};

use gnatsd_support::background::while_flooding;
use gnatsd_support::certs::tls_builder;
use gnatsd_support::{
    Authority, Driver, RawClient, Server, TlsClient, both_drivers, heavy, wait_until,
};
use rustix::process::Signal;

use super::LIMIT;

/// Time in which a pair would have come together several times over.
const LONG_ENOUGH: Duration = Duration::from_millis(1500);

fn start(driver: Driver, conf: &str) -> Server {
    Server::with(driver).cores(2).conf(conf).monitor().start()
}

/// Returns whether the server has exactly two clients, on one shard.
fn is_pair_together(server: &Server) -> bool {
    let mut counts = server.shard_connections();
    counts.sort_unstable();
    counts == [0, 2]
}

/// Requester and responder that start on different shards.
struct Pair {
    requester: RawClient,
    responder: RawClient,
    requests: u64,
}

impl Pair {
    fn new(server: &Server, connect: impl FnMut() -> RawClient) -> Self {
        let mut clients = server.clients_on_with(&[0, 1], connect);
        let (mut requester, mut responder) = (clients.remove(0), clients.remove(0));
        requester.subscribe("inbox", 1);
        responder.subscribe("service", 1);
        Pair {
            requester,
            responder,
            requests: 0,
        }
    }

    /// Makes some requests, one at a time. Each must arrive once, and so must its reply.
    fn talk(&mut self) {
        for _ in 0..50 {
            self.requests += 1;
            let text = format!("{:08}", self.requests);
            self.requester
                .send(format!("PUB service inbox 8\r\n{text}\r\n"));
            assert_eq!(self.responder.message().payload, text.as_bytes());
            self.responder.send(format!("PUB inbox 8\r\n{text}\r\n"));
            assert_eq!(self.requester.message().payload, text.as_bytes());
        }
    }

    /// Talks until both share a shard, and checks that nothing crosses afterwards.
    fn talk_until_together(&mut self, server: &Server) {
        let start = Instant::now();
        while !is_pair_together(server) {
            assert!(start.elapsed() < LIMIT, "the pair stays apart");
            self.talk();
        }
        let crossed = server.sum_over_shards("crossed_in");
        self.talk();
        assert_eq!(server.sum_over_shards("crossed_in"), crossed);
        let varz = server.varz();
        assert_eq!(varz["moves"], 1);
        assert_eq!(
            [&varz["in_msgs"], &varz["out_msgs"]],
            [2 * self.requests; 2]
        );
        assert!(server.sum_over_shards("halts") >= 2);
        assert_eq!(server.rescues(), 0);
    }
}

#[test]
fn a_requester_and_its_responder_come_together() {
    both_drivers(|driver| {
        let server = start(driver, "debug: true");
        Pair::new(&server, || server.raw_client()).talk_until_together(&server);
        server.wait_log("Moving connections between shards", LIMIT);
    });
}

#[test]
fn connections_move_with_their_tls_sessions() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "", "")
            .cores(2)
            .monitor()
            .start();
        let config = TlsClient::new(&authority).config();
        Pair::new(&server, || server.tls_client(&config)).talk_until_together(&server);
    });
}

#[test]
fn connections_stay_until_a_reload_allows_moves() {
    both_drivers(|driver| {
        let server = start(driver, "move_connections: false");
        let mut pair = Pair::new(&server, || server.raw_client());
        let begin = Instant::now();
        let crossing_share = || server.varz()["crossing_share"].as_f64();
        while begin.elapsed() < LONG_ENOUGH || crossing_share() < Some(0.9) {
            assert!(
                begin.elapsed() < LIMIT,
                "/varz does not show that the messages cross"
            );
            pair.talk();
        }
        assert_eq!(server.shard_connections(), [1, 1]);
        assert_eq!(server.sum_over_shards("halts"), 0);

        server.rewrite_conf("move_connections: true");
        server.signal(Signal::HUP);
        pair.talk_until_together(&server);
        let listed = server.connz("")["connections"].clone();
        let shard = listed[0]["shard"].as_u64().expect("a shard");
        assert_eq!(listed[1]["shard"], shard);
        assert_eq!(server.shard_connections()[shard as usize], 2);
    });
}

/// The clients repeat one buffer, so their shard is the bottleneck on any machine.
#[test]
fn two_floods_on_one_shard_end_on_different_shards() {
    both_drivers(|driver| {
        let _heavy = heavy();
        let server = start(driver, "ping_interval: 86400");
        let publishers = server.clients_on(&[0, 0]);
        let input: String = (0..100)
            .map(|n| format!("PUB flood.{n} 1\r\nx\r\n"))
            .collect();
        while_flooding(publishers, input.as_bytes(), || {
            wait_until(LIMIT, "a flood on each shard", || {
                server.shard_connections() == [1, 1]
            });
        });
    });
}
