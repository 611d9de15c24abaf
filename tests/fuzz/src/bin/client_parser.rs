//! Fuzz target for the input of a client. The output of the engine must not depend on how this
//! input is split.
//!
//! One engine receives the bytes in a single piece. Another one receives them in many pieces, and
//! its sockets accept only a few bytes at a time. Both must send the same data to all clients.
//! Their log lines may differ, because they show the result of single reads.
#![no_main]

use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{EngineConfig, Limits};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_fuzz::cut;
use gnatsd_fuzz::server::Server;
use libfuzzer_sys::fuzz_target;

/// Input sent by an observer client that subscribes to every subject.
const LISTENER_INPUT: &[u8] =
    b"CONNECT {\"verbose\":false,\"headers\":true}\r\nSUB > all\r\nSUB a.* few one\r\n";

fn config(is_logged: bool) -> EngineConfig {
    EngineConfig {
        limits: Limits {
            control_line_bytes_max: 512,
            payload_bytes_max: 4096,
            ..Limits::default()
        },
        info: ServerInfo {
            server_id: "S".into(),
            server_name: "S".into(),
            version: "2.0.0".into(),
            proto: 1,
            go: "rust".into(),
            host: "127.0.0.1".into(),
            port: 4222,
            headers: true,
            max_payload: 4096,
            ..ServerInfo::default()
        },
        debug: is_logged,
        trace: is_logged,
        ..EngineConfig::default()
    }
}

/// Feeds `pieces` to an engine as client input. Returns the output and close reason for both the
/// fuzzed client and the observer client.
fn exchange(pieces: &[&[u8]], room: usize, is_logged: bool) -> Vec<(Vec<u8>, Option<CloseReason>)> {
    let mut server = Server::new(config(is_logged), room);
    let (listener, client) = (server.open(0), server.open(0));
    server.send(listener, LISTENER_INPUT);
    for piece in pieces {
        server.send(client, piece);
    }
    server.finish();
    let effect = |conn| (server.take_output(conn), server.ended(conn));
    [listener, client].map(effect).into()
}

fuzz_target!(|input: &[u8]| {
    let [mean, room, bytes @ ..] = input else {
        return;
    };
    // Smaller writes would make an input of 8 KiB slow without testing more.
    let room = 64 + usize::from(*room) * 16;
    let whole = exchange(&[bytes], usize::MAX, false);
    let split = exchange(&cut(bytes, *mean), room, true);
    for (whole, split) in whole.iter().zip(&split) {
        assert_eq!(whole.1, split.1, "the end depends on how the input is cut");
        assert!(
            whole.0 == split.0,
            "the output depends on how the input is cut:\n  {}\n  {}",
            whole.0.escape_ascii(),
            split.0.escape_ascii()
        );
    }
});
