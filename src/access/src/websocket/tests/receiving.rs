//! Tests of the frames that a client sends.

use flate2::FlushCompress;
use gnatsd_core::client::CloseReason;
use proptest::prelude::*;
use tungstenite::error::Error;
use tungstenite::protocol::{Message, Role};

use super::{DEFLATE, PLAIN, config, deflate, frame, pattern, payloads};
use crate::websocket::fuzzing::{Socket, connection, receive_all};
use crate::websocket::{Buffers, Features, Input, Sizes, Violation};

/// Limit of a compressed message in these tests, in bytes.
const MESSAGE_BYTES_MAX: usize = 512 * 1024;

fn socket(incoming: &[u8], read_bytes: usize) -> Socket<'_> {
    Socket {
        incoming,
        read_bytes,
        room: usize::MAX,
        ..Socket::default()
    }
}

fn receive(features: Features, bytes: &[u8]) -> (Vec<u8>, Input) {
    let mut socket = socket(bytes, usize::MAX);
    receive_all(
        &mut connection(features),
        &mut socket,
        4096,
        &mut Buffers::default(),
    )
}

/// Returns the frames of one message, which is divided at `cuts`. A ping follows each fragment.
fn fragments(first: u8, mut data: &[u8], cuts: &[usize]) -> Vec<u8> {
    let (mut bytes, mut first) = (Vec::new(), first);
    for cut in cuts {
        let part = data.split_off(..cut % (data.len() + 1)).unwrap();
        bytes.extend([frame(first, part), frame(0x89, &part[..part.len().min(9)])].concat());
        first = 0;
    }
    bytes.extend(frame(0x80 | first, data));
    bytes
}

/// Returns the payload that `tungstenite` reads from a client, and whether it finds a fault.
fn receive_with_tungstenite(bytes: &[u8]) -> (Vec<u8>, bool) {
    let mut server =
        tungstenite::WebSocket::from_raw_socket(socket(bytes, usize::MAX), Role::Server, None);
    let mut payload = Vec::new();
    loop {
        match server.read() {
            Ok(Message::Close(_)) | Err(Error::Io(_)) => return (payload, false),
            Ok(Message::Ping(_) | Message::Pong(_)) => {}
            Ok(message) => payload.extend_from_slice(&message.into_data()),
            Err(_) => return (payload, true),
        }
    }
}

/// Generates the first byte of a frame. Most are valid somewhere in a stream.
fn first_bytes() -> impl Strategy<Value = u8> {
    let common = prop::sample::select(&[0x82_u8, 0x82, 0x81, 0x02, 0x00, 0x80, 0x89, 0x8a][..]);
    // Close frames have a test of their own, because `tungstenite` accepts more codes.
    prop_oneof![12 => common, 1 => any::<u8>().prop_filter("close", |first| first & 0x0f != 8)]
}

proptest! {
    #![proptest_config(config(1000))]

    #[test]
    fn messages_arrive_however_they_are_divided(
        messages in prop::collection::vec((payloads(), 0..5_u32, prop::collection::vec(any::<usize>(), 0..3)), 1..5),
        read_bytes in prop_oneof![1..20_usize, 1..100_000_usize],
        buffer_bytes in prop_oneof![1..20_usize, 1..100_000_usize],
    ) {
        let (mut bytes, mut expected) = (Vec::new(), Vec::new());
        for (payload, form, cuts) in &messages {
            bytes.extend(match form {
                0 | 1 => fragments(*form as u8 + 1, payload, cuts),
                2 => fragments(0x42, &deflate(payload, 0, FlushCompress::Sync), cuts),
                3 => fragments(0x41, &deflate(payload, 6, FlushCompress::Sync), cuts),
                _ => fragments(0x42, &deflate(payload, 1, FlushCompress::Finish), cuts),
            });
            expected.extend_from_slice(payload);
        }
        let mut socket = socket(&bytes, read_bytes);
        let got = receive_all(&mut connection(DEFLATE), &mut socket, buffer_bytes, &mut Buffers::default());
        prop_assert!(got == (expected, Input::Blocked), "{} bytes, {:?}", got.0.len(), got.1);
    }

    #[test]
    fn tungstenite_finds_the_same_faults(frames in prop::collection::vec((first_bytes(), 0..135_usize), 1..6)) {
        let bytes: Vec<u8> = frames.iter().flat_map(|&(first, len)| frame(first, &vec![b'a' + first % 16; len])).collect();
        let ((ours, end), (theirs, has_fault)) = (receive(PLAIN, &bytes), receive_with_tungstenite(&bytes));
        prop_assert_eq!(matches!(end, Input::Invalid(_)), has_fault, "{:?}", end);
        // Only our decoder passes on the fragments of an incomplete message.
        let data = frames.iter().rev().find(|(first, _)| first & 0x0f < 8);
        let is_complete = !has_fault && data.is_none_or(|(first, _)| first & 0x80 != 0);
        let is_same = if is_complete { ours == theirs } else { ours.starts_with(&theirs) };
        prop_assert!(is_same);
    }
}

#[test]
fn each_fault_has_its_close_code_and_follows_the_valid_payload() {
    let long = [&[0x82, 0xff, 0x80][..], &[0; 11]].concat();
    let cut = &deflate(&pattern(100, 100), 0, FlushCompress::Sync)[..5];
    for (features, bytes, violation, code) in [
        (PLAIN, vec![0x82, 0], Violation::MaskMissing, 1002),
        (PLAIN, frame(0xc2, b""), Violation::ReservedBit, 1002),
        (DEFLATE, frame(0xc9, b""), Violation::ReservedBit, 1002),
        (
            DEFLATE,
            [frame(0x42, b""), frame(0xc0, b"")].concat(),
            Violation::ReservedBit,
            1002,
        ),
        (PLAIN, frame(0x83, b""), Violation::Opcode, 1002),
        (PLAIN, frame(0x09, b""), Violation::ControlFrame, 1002),
        (PLAIN, frame(0x8a, &[0; 126]), Violation::ControlFrame, 1002),
        (PLAIN, frame(0x80, b""), Violation::Continuation, 1002),
        (
            PLAIN,
            [frame(2, b""), frame(0x82, b"")].concat(),
            Violation::UnfinishedMessage,
            1002,
        ),
        (PLAIN, long, Violation::Length, 1002),
        (PLAIN, frame(0x88, b"\x03"), Violation::CloseCode, 1002),
        (
            PLAIN,
            frame(0x88, &1005_u16.to_be_bytes()),
            Violation::CloseCode,
            1002,
        ),
        (
            PLAIN,
            frame(0x88, b"\x03\xe8\xff"),
            Violation::CloseText,
            1007,
        ),
        (DEFLATE, frame(0xc2, b"\xff\xff"), Violation::Deflate, 1007),
        (DEFLATE, frame(0xc2, cut), Violation::Deflate, 1007),
    ] {
        let bytes = [frame(0x82, b"before"), bytes, frame(0x82, b"after")].concat();
        let (mut connection, mut socket) = (connection(features), socket(&bytes, 7));
        let got = receive_all(&mut connection, &mut socket, 64, &mut Buffers::default());
        assert_eq!(got, (b"before".to_vec(), Input::Invalid(violation)));
        connection.close(CloseReason::ReadError);
        assert!(connection.flush(&mut socket).unwrap());
        assert_eq!(
            (socket.outgoing[0], &socket.outgoing[2..4]),
            (0x88, &u16::to_be_bytes(code)[..])
        );
    }
}

#[test]
fn a_close_frame_is_repeated_after_the_pong() {
    for payload in [&b""[..], b"\x03\xe8bye", b"\x13\x87"] {
        let bytes = [
            frame(0x89, b"p"),
            frame(0x88, payload),
            frame(0x82, b"late"),
        ]
        .concat();
        let (mut connection, mut socket) = (connection(PLAIN), socket(&bytes, usize::MAX));
        let got = receive_all(&mut connection, &mut socket, 64, &mut Buffers::default());
        assert_eq!(got, (Vec::new(), Input::Closed));
        connection.close(CloseReason::ClientClosed);
        connection.close(CloseReason::ServerShutdown);
        assert!(connection.flush(&mut socket).unwrap());
        assert_eq!(
            socket.outgoing,
            [b"\x8a\x01p\x88", &[payload.len() as u8][..], payload].concat()
        );
    }
}

#[test]
fn a_client_that_does_not_read_has_at_most_two_pongs_waiting() {
    let bytes: Vec<u8> = (0..=255)
        .flat_map(|number| frame(0x89, &[number]))
        .collect();
    let mut socket = Socket {
        room: 0,
        ..socket(&bytes, 7)
    };
    let mut connection = connection(PLAIN);
    receive_all(&mut connection, &mut socket, 64, &mut Buffers::default());
    socket.room = usize::MAX;
    assert!(connection.flush(&mut socket).unwrap());
    assert_eq!(socket.outgoing, [0x8a, 1, 0, 0x8a, 1, 255]);
}

#[test]
fn without_masking_no_key_is_read_even_if_the_bit_is_set() {
    let features = Features {
        masks: false,
        ..PLAIN
    };
    assert_eq!(
        receive(features, b"\x82\x02ab\x82\x82cd"),
        (b"abcd".to_vec(), Input::Blocked)
    );
}

#[test]
fn empty_messages_and_an_empty_last_fragment_are_accepted() {
    let data = deflate(b"PING\r\n", 6, FlushCompress::Sync);
    let bytes = [
        frame(0xc2, b""),
        frame(0xc2, b"\0"),
        frame(0x42, &data),
        frame(0x80, b""),
    ]
    .concat();
    assert_eq!(
        receive(DEFLATE, &bytes),
        (b"PING\r\n".to_vec(), Input::Blocked)
    );
}

#[test]
fn a_compressed_message_is_limited_before_and_after_inflating() {
    let message = |len| frame(0xc2, &deflate(&vec![0; len], 6, FlushCompress::Sync));
    let (payload, end) = receive(DEFLATE, &message(MESSAGE_BYTES_MAX).repeat(2));
    assert_eq!(
        (payload.len(), end),
        (2 * MESSAGE_BYTES_MAX, Input::Blocked)
    );
    let (payload, end) = receive(DEFLATE, &message(MESSAGE_BYTES_MAX + 1));
    assert_eq!(
        (payload.len(), end),
        (MESSAGE_BYTES_MAX, Input::Invalid(Violation::TooLarge))
    );
    let empty_blocks = [0, 0, 0, 0xff, 0xff].repeat(1000);
    let endless = [frame(0x42, b""), frame(0, &empty_blocks).repeat(110)].concat();
    assert_eq!(
        receive(DEFLATE, &endless),
        (Vec::new(), Input::Invalid(Violation::TooLarge))
    );
}

#[test]
fn one_call_inflates_only_one_buffer_and_reports_its_work() {
    let bytes = frame(0xc2, &deflate(&vec![0; 400_000], 6, FlushCompress::Sync));
    let (mut connection, mut buffers) = (connection(DEFLATE), Buffers::default());
    let input = connection.receive(
        &mut socket(&bytes, usize::MAX),
        &mut [0; 8192],
        Sizes::new(-1),
        &mut buffers,
    );
    assert!(matches!(input, Ok(Input::Bytes { len: 8192, .. })));
    assert!(connection.has_input());
    assert!((8192..3 * 8192).contains(&buffers.take_work()));
}

#[test]
fn connections_that_inflate_in_turns_do_not_mix_their_data() {
    let data = [pattern(50_000, 777), pattern(50_000, 333)];
    let frames = data
        .each_ref()
        .map(|data| frame(0xc2, &deflate(data, 6, FlushCompress::Sync)));
    let (mut buffers, mut got) = (Buffers::default(), [Vec::new(), Vec::new()]);
    let mut connections = [connection(DEFLATE), connection(DEFLATE)];
    for piece in 0..1000 {
        for at in 0..2 {
            let mut socket = socket(frames[at].chunks(50).nth(piece).unwrap_or_default(), 50);
            got[at].extend(receive_all(&mut connections[at], &mut socket, 999, &mut buffers).0);
        }
    }
    assert!(got == data);
}
