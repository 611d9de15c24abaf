//! Server in a cluster, for fuzzing what another server sends to it.
//!
//! One shard has a client, and the other has two routes: the fuzzed one, and a healthy route that
//! must stay unaffected.

use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{ClusterConfig, EngineConfig};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::proto::route::{ParsedRoute, RouteInfo, RouteLimits, RouteOp, parse_route};

use crate::cut;
use crate::server::Server;

/// Handshake and subscriptions sent by the test client.
const CLIENT_INPUT: &[u8] =
    b"CONNECT {\"verbose\":false,\"headers\":true}\r\nSUB > 1\r\nSUB bar q 2\r\nSUB a.* 3\r\n";
/// Handshake and subscription sent by the well-behaved peer.
const HEALTHY_INPUT: &[u8] =
    b"CONNECT {\"name\":\"H\"}\r\nINFO {\"server_id\":\"H\",\"proto\":2}\r\nRS+ $G b.*\r\n";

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
    /// Output sent to the fuzzed route, as [`stable_output`] returns it.
    route: Vec<u8>,
    ended: Option<CloseReason>,
}

/// Returns the options of a member of a cluster.
pub fn config() -> EngineConfig {
    let cluster = ClusterConfig {
        info: RouteInfo {
            server_id: "S".into(),
            proto: 2,
            headers: true,
            ..RouteInfo::default()
        },
        ..ClusterConfig::default()
    };
    EngineConfig {
        info: ServerInfo {
            server_id: "S".into(),
            headers: true,
            ..ServerInfo::default()
        },
        cluster: Some(cluster),
        ..EngineConfig::default()
    }
}

/// Returns the output to a route without the operations that depend on the timing of its input.
///
/// - Several INFO messages can make the server send its subscriptions again.
/// - A message for a queue group without a local member is passed back at the end of the turn. By
///   then, the route may have sent a PING, removed its member or ended.
///
/// # Panics
/// Panics if the output is malformed.
fn stable_output(mut output: &[u8]) -> Vec<u8> {
    let limits = RouteLimits {
        line_bytes_max: 1 << 20,
        message_bytes_max: 1 << 20,
    };
    let mut stable = Vec::new();
    // The output of a route that has ended can stop in the middle of an operation.
    while let ParsedRoute::Op(op, len) = parse_route(output, &limits).expect("valid output") {
        let (bytes, rest) = output.split_at(len);
        if !matches!(
            op,
            RouteOp::Message(_) | RouteOp::AddInterest { .. } | RouteOp::Subscribe { .. }
        ) {
            stable.extend_from_slice(bytes);
        }
        output = rest;
    }
    stable.extend_from_slice(output);
    stable
}

fn exchange(pieces: &[&[u8]], room: usize, proto: u8) -> Effect {
    let mut server = Server::new(config(), room);
    let client = server.open(0);
    server.send(client, CLIENT_INPUT);
    let healthy = server.open(1);
    server.send(healthy, HEALTHY_INPUT);
    let route = server.open(1);
    let hello = format!("CONNECT {{}}\r\nINFO {{\"server_id\":\"P\",\"proto\":{proto}}}\r\n");
    server.send(route, hello.as_bytes());
    for output in [client, route, healthy] {
        server.take_output(output);
    }
    for piece in pieces.iter().filter(|piece| !piece.is_empty()) {
        server.send(route, piece);
    }
    server.check_invariants();
    let effect = Effect {
        client: server.take_output(client),
        route: stable_output(&server.take_output(route)),
        ended: server.ended(route),
    };
    server.send(healthy, b"RMSG $G ok 2\r\nhi\r\n");
    server.send(client, b"PING\r\n");
    let answer = server.take_output(client);
    assert!(
        answer == b"MSG ok 1 2\r\nhi\r\nPONG\r\n",
        "another connection is disturbed: {}",
        answer.escape_ascii()
    );
    effect
}
