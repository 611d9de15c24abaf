//! Fuzz target for the bytes of a channel between two members, before and after its greeting.
#![no_main]

use gnatsd_core::link::members::RouteEvent;
use gnatsd_core::proto::route::ChannelOffer;
use gnatsd_fuzz::server::Server;
use gnatsd_fuzz::{cluster, cut};
use libfuzzer_sys::fuzz_target;

const ROUTE: &[u8] = b"CONNECT {}\r\nINFO {\"server_id\":\"P\",\"server_name\":\"p\",\"proto\":2,\
    \"channels\":{\"versions\":[1,1]}}\r\n";
const GREETING: &[u8] =
    b"CONNECT {}\r\nINFO {\"server_id\":\"P\",\"channel\":{\"to\":\"S\",\"flows\":true}}\r\n";
/// Length of the content of a piece after which its frame continues.
const FULL_BYTES: usize = 64 * 1024 - 15;

/// Turns the first lines into valid pieces. A line has the kind, the flow and the content.
fn pieces_of(lines: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    for line in lines.split(|&byte| byte == b'\n').take(8) {
        if let [kind, flow, content @ ..] = line {
            let mut content = content.to_vec();
            if kind & 1 == 0 {
                content.resize(FULL_BYTES, 0);
            }
            let [low, high] = (content.len() as u16).to_le_bytes();
            let head = [kind | 0xFE, low, high, *flow, 0, 0, 0, 0, 0, 0, 0];
            let sum = crc32fast::hash(&[&head[..], &content].concat());
            out.extend([&head[..], &sum.to_le_bytes(), &content].concat());
        }
    }
    out
}

fn frames(reads: &[&[u8]]) -> Vec<(Option<u64>, Vec<u8>)> {
    let mut config = cluster::config();
    config.cluster.as_mut().expect("a cluster").info.channels = Some(ChannelOffer::new(""));
    let mut server = Server::new(config, usize::MAX);
    let (route, channel) = (server.open(1), server.open(1));
    server.send(route, ROUTE);
    for bytes in reads {
        server.send(channel, bytes);
    }
    server.check_invariants();
    assert_eq!(server.ended(route), None);
    let frames = server
        .take_route_events()
        .into_iter()
        .map(|event| match event {
            RouteEvent::Frame(it) if &*it.member == "p" => (it.flow, it.bytes.to_vec()),
            other => panic!("{other:?}"),
        });
    frames.collect()
}

fuzz_target!(|input: &[u8]| {
    let [mean, mode, rest @ ..] = input else {
        return;
    };
    let greeting = if mode & 1 == 1 { GREETING } else { b"" };
    let (bytes, mean) = match mode & 2 {
        0 => ([greeting, rest].concat(), *mean),
        _ => ([greeting, &pieces_of(rest)].concat(), mean | 0x80),
    };
    let whole = frames(&[&bytes]);
    assert!(
        whole == frames(&cut(&bytes, mean)),
        "the frames depend on the division"
    );
    assert!(
        mode & 3 != 2 || whole.is_empty(),
        "a frame without a greeting"
    );
});
