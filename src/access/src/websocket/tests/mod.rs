//! Tests of WebSocket without sockets. `tungstenite` writes and reads the frames of the client.

mod receiving;
mod sending;
mod upgrade;

use flate2::{Compress, Compression, FlushCompress};
use proptest::prelude::*;
use tungstenite::protocol::frame::coding::OpCode;
use tungstenite::protocol::frame::{Frame, FrameHeader};

use super::{Features, fuzzing};

/// Features of a client without extensions.
const PLAIN: Features = Features {
    masks: true,
    compresses: false,
};
/// Features of a browser.
const DEFLATE: Features = Features {
    masks: true,
    compresses: true,
};

/// Returns a masked frame with the flags and the opcode in `first`.
fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let header = FrameHeader {
        is_final: first & 0x80 != 0,
        rsv1: first & 0x40 != 0,
        rsv2: first & 0x20 != 0,
        rsv3: first & 0x10 != 0,
        opcode: OpCode::from(first & 0x0f),
        mask: Some([0x9a, payload.len() as u8, 0x01, first]),
    };
    let mut bytes = Vec::new();
    Frame::from_payload(header, payload.to_vec().into())
        .format(&mut bytes)
        .unwrap();
    bytes
}

/// Compresses a message. `FlushCompress::Finish` ends it with a final block.
fn deflate(data: &[u8], level: u32, flush: FlushCompress) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(2 * data.len() + 128);
    let mut stream = Compress::new(Compression::new(level), false);
    stream.compress_vec(data, &mut bytes, flush).unwrap();
    if flush == FlushCompress::Sync {
        bytes.truncate(bytes.len() - 4);
    }
    bytes
}

/// Returns `len` bytes that repeat after `period` of them. A long period cannot be compressed.
fn pattern(len: usize, period: usize) -> Vec<u8> {
    let byte = |at: usize| {
        let mixed = ((at % period) as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 40) as u8
    };
    (0..len).map(byte).collect()
}

/// Generates payloads, with many lengths near those at which the header changes its form.
fn payloads() -> impl Strategy<Value = Vec<u8>> {
    let lengths = prop_oneof![6 => 0..140_usize, 3 => 0..5000_usize, 1 => 65_530..65_540_usize];
    (lengths, prop_oneof![1..40_usize, Just(usize::MAX)])
        .prop_map(|(len, period)| pattern(len, period))
}

fn config(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases: gnatsd_tiers::cases(cases),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

const FRAMES_SEED: &[u8] = include_bytes!("../../../../../tests/fuzz/seeds/websocket_frames/mixed");
const REQUEST_SEED: &[u8] =
    include_bytes!("../../../../../tests/fuzz/seeds/websocket_request/browser");

#[test]
fn the_seeds_of_the_fuzz_targets_are_valid() {
    let expected = format!("PONG\r\n{}", "PING\r\n".repeat(20));
    assert_eq!(fuzzing::frames(FRAMES_SEED), expected.as_bytes());
    assert!(fuzzing::request(REQUEST_SEED));
}

proptest! {
    #![proptest_config(config(5000))]

    #[test]
    fn changed_seeds_pass_the_checks_of_the_fuzz_targets(changes in prop::collection::vec(any::<(usize, u8)>(), 1..4)) {
        let changed = |seed: &[u8]| {
            let mut bytes = seed.to_vec();
            changes.iter().for_each(|&(at, byte)| bytes[at % seed.len()] = byte);
            bytes
        };
        fuzzing::frames(&changed(FRAMES_SEED));
        fuzzing::request(&changed(REQUEST_SEED));
    }
}
