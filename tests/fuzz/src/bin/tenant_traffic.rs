//! Fuzz target for a tenant that writes its own claims, and whose traffic reaches a route.
//!
//! The input has a line with the claims of the account, one with those of the user, and then the
//! bytes of the client. A text between two `~` stands for up to 4096 copies of itself: its first
//! byte, modulo 13, is the logarithm of their number. Short inputs thus reach the limits.
#![no_main]

use std::sync::Arc;

use gnatsd_access::auth::fuzzing::chain::{admit, key};
use gnatsd_core::auth::Login;
use gnatsd_core::engine::EngineConfig;
use gnatsd_core::proto::route::{ParsedRoute, RouteLimits, RouteOp, parse_route};
use gnatsd_fuzz::server::Server;
use libfuzzer_sys::fuzz_target;

/// A chain whose first three lines are the operator, an exporter and an activation.
const CHAIN: &str = include_str!("../../seeds/jwt_chain/plain");
/// Most bytes of an input with its copies.
const INPUT_BYTES_MAX: usize = 1 << 20;
/// What another member with the default options accepts.
const ROUTE_LIMITS: RouteLimits = RouteLimits {
    line_bytes_max: 64 * 1024,
    message_bytes_max: 2 << 20,
};
/// Start of the input of both clients.
const CONNECT: &[u8] = b"CONNECT {\"verbose\":false,\"headers\":true}\r\n";

fn expand(input: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for (index, part) in input.split(|&byte| byte == b'~').enumerate() {
        let (count, text) = match part {
            [log, text @ ..] if index % 2 == 1 => (1 << (log % 13), text),
            _ => (1, part),
        };
        if bytes.len() + count * text.len() > INPUT_BYTES_MAX {
            return None;
        }
        bytes.extend(text.repeat(count));
    }
    Some(bytes)
}

fn check(input: &[u8]) -> Option<()> {
    let input = expand(input)?;
    let mut own = input.splitn(3, |&byte| byte == b'\n');
    let [account, user] = [(); 2].map(|()| str::from_utf8(own.next()?).ok());
    let mut fixed = CHAIN.lines();
    let admitted = admit([fixed.next()?, fixed.next()?, fixed.next()?, account?, user?])?;
    let name = admitted.user.account.clone()?;
    let mut config = EngineConfig {
        accounts: Arc::new(admitted.table),
        ..gnatsd_fuzz::cluster::config()
    };
    config.auth.is_required = true;
    config.auth.timeout = std::time::Duration::from_secs(1);
    let mut server = Server::new(config, usize::MAX);
    let [tenant, other, route] = [0, 0, 1].map(|shard| server.open(shard));
    server.grant("$G");
    server.send(other, &[CONNECT, b"SUB > 1\r\n"].concat());
    let exporter = key("$EXPORTER").public();
    let mut hello =
        "CONNECT {}\r\nINFO {\"server_id\":\"P\",\"proto\":2,\"headers\":true}\r\n".to_owned();
    hello.extend(["$G", &name, exporter].map(|it| format!("RS+ {it} >\r\n")));
    // The tenant also has queue groups with long names at the other member.
    hello.extend((0..20).map(|group| format!("RS+ {name} jobs {group:04000} 1\r\n")));
    server.send(route, hello.as_bytes());
    server.set_login(&Login::Granted(admitted.user));
    server.take_output(other);
    server.send(tenant, &[CONNECT, own.next()?].concat());
    server.send(other, b"PUB end 0\r\n\r\n");
    assert!(
        server.take_output(other) == b"MSG end 1 0\r\n\r\n",
        "another account is disturbed"
    );
    let output = server.take_output(route);
    let mut rest = output
        .strip_suffix(b"RMSG $G end 0\r\n\r\n")
        .expect("the route works");
    while !rest.is_empty() {
        let Ok(ParsedRoute::Op(op, len)) = parse_route(rest, &ROUTE_LIMITS) else {
            panic!("the other member cannot read the route")
        };
        assert!(
            !matches!(op, RouteOp::Message(_)) || !rest[4..].starts_with(b" $G "),
            "a message has left its account"
        );
        rest = &rest[len..];
    }
    server.finish();
    Some(())
}

fuzz_target!(|input: &[u8]| {
    check(input);
});
