//! Fuzz target for all that a server of another cluster sends, as the dialler or the acceptor.
//!
//! The first byte of the input has the options, and the second one the size of the pieces. A
//! client and a route watch what the connection causes.
#![no_main]

use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::{AuthRules, Login, Refusal};
use gnatsd_core::dial::ServerUrl;
use gnatsd_core::engine::{EngineConfig, PortRules, Timeouts};
use gnatsd_core::gateway::{GatewayConfig, RemoteCluster};
use gnatsd_core::port::PortKind;
use gnatsd_core::proto::gateway::GatewayInfo;
use gnatsd_core::proto::route::{ParsedRoute, RouteLimits, RouteOp, parse_route};
use gnatsd_core::route::Address;
use gnatsd_fuzz::server::Server;
use gnatsd_fuzz::strict_reader::read_client;
use gnatsd_fuzz::{cluster, cut};
use libfuzzer_sys::fuzz_target;

const CLIENT_INPUT: &[u8] =
    b"CONNECT {\"verbose\":false,\"headers\":true}\r\nSUB > 1\r\nSUB bar q 2\r\n";
const ROUTE_INPUT: &[u8] = b"CONNECT {\"name\":\"H\"}\r\n\
    INFO {\"server_id\":\"H\",\"proto\":2,\"headers\":true,\"gateway_url\":\"h:7222\"}\r\n\
    RS+ $G >\r\nRS+ $G bar s 1\r\n";
/// Start of the connection from `WEST` that exists beside a fuzzed one to it, and the reverse.
const WEST_CONNECT: &[u8] = b"CONNECT {\"gateway\":\"WEST\"}\r\n";
/// INFO on that connection.
const WEST_INFO: &[u8] =
    b"INFO {\"gateway\":\"WEST\",\"gateway_iom\":true,\"gateway_nrp\":true}\r\nPONG\r\n";

/// Returns the options of a member of `EAST`, which dials `WEST`.
fn config(has_small_limits: bool, is_traced: bool) -> EngineConfig {
    let url = ServerUrl {
        address: Address {
            host: "west".into(),
            port: 7222,
        },
        requires_tls: false,
        websocket_path: None,
        credentials: None,
    };
    let mut config = EngineConfig {
        gateway: Some(GatewayConfig {
            info: GatewayInfo {
                server_id: "S".into(),
                gateway: "EAST".into(),
                headers: true,
                ..GatewayInfo::default()
            },
            remotes: vec![Arc::new(RemoteCluster {
                name: "WEST".into(),
                urls: vec![url],
            })],
            ..GatewayConfig::default()
        }),
        debug: is_traced,
        trace: is_traced,
        ..cluster::config()
    };
    if has_small_limits {
        config.limits.turn_work = 64;
        config.limits.large_message_bytes = 64;
    }
    *config.other_ports.slot(PortKind::Gateway) = Some(PortRules {
        info: config.info.clone(),
        auth: AuthRules {
            is_required: true,
            timeout: Duration::from_secs(1),
            ..AuthRules::default()
        },
        timeouts: Timeouts::of(&config.limits),
    });
    config
}

/// Returns the number of messages in the output to a server. Panics unless that can read it all.
fn count_messages(mut output: &[u8]) -> usize {
    let limits = RouteLimits {
        line_bytes_max: 1 << 20,
        message_bytes_max: 1 << 20,
    };
    let mut count = 0;
    while let Ok(ParsedRoute::Op(op, len)) = parse_route(output, &limits) {
        count += usize::from(matches!(op, RouteOp::Message(_)));
        output = &output[len..];
    }
    assert!(output.is_empty(), "unreadable: {}", output.escape_ascii());
    count
}

fuzz_target!(|input: &[u8]| {
    let &[bits, mean, ref bytes @ ..] = input else {
        return;
    };
    let has = |bit: u8| bits >> bit & 1 == 1;
    let (is_dialled, is_refused) = (has(0), has(1) && !has(0));
    let mut server = Server::new(config(has(2), has(3)), usize::MAX);
    server.grant("$G");
    let (client, route) = (server.open(0), server.open(1));
    server.send(client, CLIENT_INPUT);
    server.send(route, ROUTE_INPUT);
    let outbound = server.open_to_cluster();
    let inbound = server.open_on_port(1, PortKind::Gateway);
    let (fuzzed, healthy, start) = match is_dialled {
        true => (outbound, inbound, WEST_CONNECT),
        false => (inbound, outbound, &b""[..]),
    };
    server.send(healthy, &[start, WEST_INFO].concat());
    if is_refused {
        server.set_login(&Login::Refused(Refusal::default()));
    }
    for conn in [client, route, fuzzed, healthy] {
        server.take_output(conn);
    }
    for piece in cut(bytes, mean) {
        server.send(fuzzed, piece);
    }
    let delivered = read_client(&server.take_output(client)).len();
    let passed = count_messages(&server.take_output(route));
    let may_send = !is_dialled && !is_refused;
    assert!(may_send || delivered + passed == 0, "a message has entered");

    server.send(client, b"SUB new 3\r\nPUB bar re 0\r\n\r\nPUB re 0\r\n\r\n");
    let output = [inbound, outbound].map(|conn| server.take_output(conn));
    let [to_inbound, _] = output.each_ref().map(|it| count_messages(it));
    assert_eq!(to_inbound, 0, "a message has left in the wrong direction");
    let is_harmless = |line: &[u8]| line == b"PONG\r\n" || line.starts_with(b"-ERR ");
    let mut lines = output[0].split_inclusive(|&byte| byte == b'\n');
    assert!(
        !is_refused || lines.all(is_harmless),
        "output without a login"
    );

    server.check_invariants();
    server.close(fuzzed);
    server.take_output(client);
    server.send(route, b"RMSG $G ok 0\r\n\r\n");
    let is_served = read_client(&server.take_output(client)).len() == 1;
    let is_open = server.ended(healthy).is_none();
    assert!(is_served && is_open, "another connection is disturbed");
    server.finish();
});
