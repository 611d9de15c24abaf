//! Server in a cluster, for fuzzing what another server sends to it.
//!
//! One shard has a client, and the other has two routes: the fuzzed one, and a healthy route that
//! must stay unaffected.

mod edge;

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::sync::Arc;

use edge::{Lanes, MemoryEdge};
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{ClusterConfig, Engine, EngineConfig, NewConnection, Next, Setup};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::proto::route::RouteInfo;
use gnatsd_core::time::Time;

/// Shard and connection key of the client.
const CLIENT: (usize, ConnKey) = (0, ConnKey(0));
/// Shard and connection key of the fuzzed route.
const ROUTE: (usize, ConnKey) = (1, ConnKey(0));
/// Shard and connection key of the route to a well-behaved peer.
const HEALTHY: (usize, ConnKey) = (1, ConnKey(1));
/// Handshake and subscriptions sent by the test client.
const CLIENT_INPUT: &[u8] =
    b"CONNECT {\"verbose\":false,\"headers\":true}\r\nSUB > 1\r\nSUB bar q 2\r\nSUB a.* 3\r\n";
/// Handshake and subscription sent by the well-behaved peer.
const HEALTHY_INPUT: &[u8] =
    b"CONNECT {\"name\":\"H\"}\r\nINFO {\"server_id\":\"H\",\"proto\":2}\r\nRS+ $G b.*\r\n";
/// Maximum number of rounds that the shards may take to become idle.
const ROUNDS_MAX: usize = 100_000;

/// Checks that a peer's input has the same effect whether it arrives whole or in pieces, and that
/// other connections keep working.
///
/// The first two bytes of `input` control the fragmentation. `proto` selects the peer's protocol
/// dialect.
pub fn check(input: &[u8], proto: u8) {
    let [mean, room, bytes @ ..] = input else {
        return;
    };
    let room = 64 + usize::from(*room) * 16;
    let whole = exchange(&[bytes], usize::MAX, proto);
    let split = exchange(&cut(bytes, *mean), room, proto);
    assert_eq!(whole.ended, split.ended, "the end depends on the division");
    for (whole, split) in [(&whole.client, &split.client), (&whole.route, &split.route)] {
        assert!(
            whole == split,
            "the output depends on the division:\n  {}\n  {}",
            whole.escape_ascii(),
            split.escape_ascii()
        );
    }
}

/// The output that each connection received during a fuzz run.
struct Effect {
    client: Vec<u8>,
    /// Output sent to the fuzzed route. Subscription lines are excluded, because multiple INFO
    /// messages can cause them to be resent a varying number of times.
    route: Vec<u8>,
    ended: Option<CloseReason>,
}

struct Server {
    engines: [Engine; 2],
    edges: [MemoryEdge; 2],
}

impl Server {
    fn new(room: usize) -> Self {
        let lanes = Rc::new(RefCell::new(Lanes::default()));
        let edges = [0, 1].map(|own| MemoryEdge::new(own, Rc::clone(&lanes), room));
        let engines = [0, 1].map(|shard| Engine::new(setup(shard), Time::ZERO));
        let mut server = Server { engines, edges };
        for ((shard, key), input) in [(CLIENT, CLIENT_INPUT), (HEALTHY, HEALTHY_INPUT)] {
            server.open(shard, key);
            server.send((shard, key), input);
        }
        server
    }

    fn open(&mut self, shard: usize, key: ConnKey) {
        let cid = shard as u64 * 10 + u64::from(key.0) + 1;
        let opening = NewConnection::new(cid, IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
        self.engines[shard].open(&mut self.edges[shard], key, opening, Time::ZERO);
    }

    /// Sends a piece of input and waits until the server is idle.
    fn send(&mut self, (shard, key): (usize, ConnKey), piece: &[u8]) {
        self.edges[shard].add_input(key, piece);
        self.settle();
    }

    fn settle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let before = self.edges[0].transfers();
            let mut is_idle = true;
            for (engine, edge) in self.engines.iter_mut().zip(&mut self.edges) {
                let ready = edge.ready();
                let next = engine.turn(edge, &ready, Time::ZERO);
                engine.poll_log();
                is_idle &= ready.is_empty() && matches!(next, Next::Park(_));
            }
            if is_idle && self.edges[0].transfers() == before {
                for engine in &self.engines {
                    engine.check_invariants();
                }
                return;
            }
        }
        panic!("the engines do not come to rest");
    }

    fn take_output(&mut self, (shard, key): (usize, ConnKey)) -> Vec<u8> {
        self.edges[shard].take_output(key)
    }
}

fn setup(shard: u16) -> Setup {
    let cluster = ClusterConfig {
        info: RouteInfo {
            server_id: "S".into(),
            proto: 2,
            headers: true,
            ..RouteInfo::default()
        },
        ..ClusterConfig::default()
    };
    let config = EngineConfig {
        info: ServerInfo {
            server_id: "S".into(),
            headers: true,
            ..ServerInfo::default()
        },
        cluster: Some(cluster),
        ..EngineConfig::default()
    };
    Setup {
        shard,
        shards: 2,
        cluster_shard: Some(1),
        config: Arc::new(config),
        seed: 1,
        hash_seed: 1,
        closed_max: 2,
    }
}

fn exchange(pieces: &[&[u8]], room: usize, proto: u8) -> Effect {
    let mut server = Server::new(room);
    server.open(ROUTE.0, ROUTE.1);
    let hello = format!("CONNECT {{}}\r\nINFO {{\"server_id\":\"P\",\"proto\":{proto}}}\r\n");
    server.send(ROUTE, hello.as_bytes());
    for output in [CLIENT, ROUTE, HEALTHY] {
        server.take_output(output);
    }
    for piece in pieces.iter().filter(|piece| !piece.is_empty()) {
        server.send(ROUTE, piece);
    }
    let mut effect = Effect {
        client: server.take_output(CLIENT),
        route: Vec::new(),
        ended: server.edges[ROUTE.0].ended(ROUTE.1),
    };
    let output = server.take_output(ROUTE);
    let is_subscription = |line: &&[u8]| line.starts_with(b"RS+ ") || line.starts_with(b"SUB ");
    for line in output.split_inclusive(|&b| b == b'\n') {
        if !is_subscription(&line) {
            effect.route.extend_from_slice(line);
        }
    }
    server.send(HEALTHY, b"RMSG $G ok 2\r\nhi\r\n");
    server.send(CLIENT, b"PING\r\n");
    let answer = server.take_output(CLIENT);
    assert!(
        answer == b"MSG ok 1 2\r\nhi\r\nPONG\r\n",
        "another connection is disturbed: {}",
        answer.escape_ascii()
    );
    effect
}

/// Splits `bytes` into pieces of varying length, up to about twice the `mean`.
fn cut(mut bytes: &[u8], mean: u8) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    let mut step = usize::from(mean);
    while !bytes.is_empty() {
        step = (step * 7 + 3) % (usize::from(mean) * 2 + 1);
        let (piece, rest) = bytes.split_at((step + 1).min(bytes.len()));
        pieces.push(piece);
        bytes = rest;
    }
    pieces
}
