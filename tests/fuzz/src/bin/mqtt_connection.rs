//! Fuzz target for the input of a device, on a server without streams. The output of the engine
//! must not depend on how this input is split, and must be well-formed.
//!
//! One engine receives the bytes in a single piece. Another one receives them in many pieces, and
//! its sockets accept only a few bytes at a time. A NATS client subscribes to everything.
#![no_main]

use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{EngineConfig, Limits};
use gnatsd_core::port::PortKind;
use gnatsd_core::proto::mqtt::{Version, announced_version};
use gnatsd_fuzz::cut;
use gnatsd_fuzz::mqtt::{decode_five, split_other};
use gnatsd_fuzz::server::Server;
use gnatsd_fuzz::strict_reader::{Seen, read_client};
use libfuzzer_sys::fuzz_target;
use mqute_codec::protocol::{PacketType, v4};

/// Input of the NATS client.
const LISTENER_INPUT: &[u8] = b"CONNECT {\"verbose\":false,\"headers\":true}\r\nSUB > all\r\n";

/// What the input of a device has caused.
#[derive(Debug, PartialEq)]
struct Effect {
    to_device: Vec<u8>,
    to_listener: Vec<Seen>,
    close_reason: Option<CloseReason>,
}

fn config(is_logged: bool) -> EngineConfig {
    EngineConfig {
        limits: Limits {
            control_line_bytes_max: 512,
            payload_bytes_max: 4096,
            ..Limits::default()
        },
        debug: is_logged,
        trace: is_logged,
        ..EngineConfig::default()
    }
}

/// Feeds `pieces` to an engine as the input of a device.
fn exchange(pieces: &[&[u8]], room: usize, is_logged: bool) -> Effect {
    let mut server = Server::new(config(is_logged), room);
    let (listener, device) = (server.open(0), server.open_on_port(0, PortKind::Mqtt));
    server.send(listener, LISTENER_INPUT);
    for piece in pieces {
        server.send(device, piece);
    }
    // The listener gets the will.
    server.close(device);
    assert_eq!(server.ended(listener), None);
    server.finish();
    let mut to_listener = read_client(&server.take_output(listener));
    // The server's own messages have no fixed place among those of the device.
    to_listener.retain(|it| !it.subject.starts_with(b"$MQTT."));
    Effect {
        to_device: server.take_output(device),
        to_listener,
        close_reason: server.ended(device),
    }
}

/// Checks with a second codec that `output` consists of valid packets, and starts with CONNACK.
fn check_packets(output: &[u8], version: Version) {
    let mut rest = output;
    while !rest.is_empty() {
        let raw = split_other(rest).expect("a complete packet");
        let (kind, is_first) = (raw.header.packet_type(), rest.len() == output.len());
        rest = &rest[raw.header.packet_len()..];
        assert_eq!(kind == PacketType::ConnAck, is_first);
        // [MQTT5-3.14.4-1]
        assert!(kind != PacketType::Disconnect || version == Version::V5 && rest.is_empty());
        match version {
            Version::V3 => drop(v4::Packet::decode(raw).expect("a valid packet")),
            Version::V5 => drop(decode_five(raw).expect("a valid packet")),
        }
    }
}

fuzz_target!(|input: &[u8]| {
    let [mean, room, bytes @ ..] = input else {
        return;
    };
    let room = 64 + usize::from(*room) * 16;
    let whole = exchange(&[bytes], usize::MAX, false);
    assert_eq!(whole, exchange(&cut(bytes, *mean), room, true));
    check_packets(&whole.to_device, announced_version(bytes));
});
