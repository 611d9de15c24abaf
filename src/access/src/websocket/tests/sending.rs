//! Tests of the frames that the server sends.

use std::io::{Cursor, IoSlice, Write};

use flate2::{Decompress, FlushDecompress};
use gnatsd_core::client::CloseReason;
use proptest::prelude::*;
use tungstenite::protocol::frame::FrameSocket;

use super::{DEFLATE, PLAIN, config, frame, pattern, payloads};
use crate::websocket::fuzzing::{Socket, connection, receive_all};
use crate::websocket::{Buffers, Features, Sizes, WebSocket};

/// Content of the frames that a client has read.
#[derive(Debug, Default)]
struct Read {
    payload: Vec<u8>,
    /// Length of each data frame on the wire, and whether it is compressed.
    frames: Vec<(usize, bool)>,
    pongs: usize,
    close: Option<Vec<u8>>,
}

/// Reads frames with `tungstenite`, and checks that each is a whole message that is not empty.
fn read(bytes: &[u8]) -> Read {
    let (mut socket, mut read) = (FrameSocket::new(Cursor::new(bytes)), Read::default());
    let mut len = 0;
    while let Some(frame) = socket.read(None).unwrap() {
        let (header, data) = (frame.header(), frame.payload());
        assert!(header.is_final && header.mask.is_none() && read.close.is_none());
        // The length of a frame is that of the shortest form of its header.
        len += frame.len();
        match (u8::from(header.opcode), header.rsv1) {
            (2, false) => read.payload.extend_from_slice(data),
            (2, true) => {
                let (input, mut into) = (
                    [data, &[0, 0, 0xff, 0xff]].concat(),
                    Vec::with_capacity(1 << 17),
                );
                Decompress::new(false)
                    .decompress_vec(&input, &mut into, FlushDecompress::Sync)
                    .unwrap();
                read.payload.extend(into);
            }
            (8, false) => read.close = Some(data.to_vec()),
            (10, false) => read.pongs += 1,
            other => panic!("unexpected frame {other:?}"),
        }
        if u8::from(header.opcode) == 2 {
            assert!(!data.is_empty());
            read.frames.push((data.len(), header.rsv1));
        }
    }
    assert_eq!(len, bytes.len());
    read
}

/// Sends as a shard does in a batch: with a write of its own if the connection allows that.
fn send_in_batch(
    connection: &mut WebSocket,
    socket: &mut Socket<'_>,
    slices: &[IoSlice<'_>],
    sizes: Sizes,
    buffers: &mut Buffers,
) -> usize {
    let Some(framing) = connection.framing(slices, sizes) else {
        return connection.send(socket, slices, sizes, buffers).unwrap();
    };
    let mut framed = Vec::new();
    framing.interleave(slices, |slice| framed.push(slice));
    let written = socket.write_vectored(&framed).unwrap_or(0);
    connection.record_write(&framing, written)
}

/// Sends each of `messages` to a socket with room. Returns the frames and the number of writes.
fn send_all(features: Features, messages: &[&[u8]], buffers: &mut Buffers) -> (Read, usize) {
    let mut socket = Socket {
        room: usize::MAX,
        ..Socket::default()
    };
    let mut connection = connection(features);
    for message in messages {
        let slices: Vec<_> = message.chunks(30_000).map(IoSlice::new).collect();
        let sent = connection.send(&mut socket, &slices, Sizes::new(1 << 20), buffers);
        assert_eq!(sent.unwrap(), message.len());
    }
    let read = read(&socket.outgoing);
    assert!(read.payload == messages.concat());
    (read, socket.writes)
}

proptest! {
    #![proptest_config(config(1000))]

    #[test]
    fn partial_writes_and_pongs_keep_the_frames_whole(
        data in prop::collection::vec(payloads(), 1..4),
        steps in prop::collection::vec((prop_oneof![0..8_usize, 0..3000_usize, Just(1 << 20)], 1..80_000_usize, any::<[bool; 2]>()), 0..30),
        slice_bytes in prop_oneof![1..50_usize, 1..70_000_usize],
        payload_max in prop_oneof![Just(16_i64), Just(100), Just(-1)],
        compresses: bool,
    ) {
        let (data, ping, sizes) = (data.concat(), frame(0x89, b"ping"), Sizes::new(payload_max));
        let mut connection = connection(Features { compresses, ..PLAIN });
        let (mut socket, mut buffers) = (Socket { read_bytes: 99, ..Socket::default() }, Buffers::default());
        let (mut at, mut pings) = (0, 0);
        for (room, offered, [has_ping, is_batch]) in steps.into_iter().chain([(usize::MAX, usize::MAX, [false; 2])]) {
            socket.room = room;
            if has_ping {
                (socket.incoming, pings) = (&ping, pings + 1);
                receive_all(&mut connection, &mut socket, 9, &mut buffers);
            }
            let offered = &data[at..][..offered.min(data.len() - at)];
            let slices: Vec<_> = offered.chunks(slice_bytes).map(IoSlice::new).collect();
            let sent = match is_batch && !offered.is_empty() {
                true => send_in_batch(&mut connection, &mut socket, &slices, sizes, &mut buffers),
                false => connection.send(&mut socket, &slices, sizes, &mut buffers).unwrap(),
            };
            // The engine waits for a writable socket after a short write.
            prop_assert!(sent == offered.len() || socket.room == 0);
            at += sent;
        }
        connection.close(CloseReason::ServerShutdown);
        prop_assert!(connection.flush(&mut socket).unwrap());
        let read = read(&socket.outgoing);
        prop_assert!(read.payload == data);
        prop_assert!(read.pongs <= pings && (read.pongs > 0) == (pings > 0));
        prop_assert_eq!(read.close.as_deref(), Some(&b"\x03\xe9Server Shutdown"[..]));
        let frame_max = usize::try_from(8 * payload_max).unwrap_or(65_535);
        prop_assert!(read.frames.iter().all(|&(len, _)| len <= frame_max));
    }
}

#[test]
fn a_batch_takes_one_write_and_as_few_frames_as_possible() {
    let (read, writes) = send_all(
        PLAIN,
        &[&[1; 60_000], &[2; 140_000]],
        &mut Buffers::default(),
    );
    let lengths: Vec<usize> = read.frames.iter().map(|&(len, _)| len).collect();
    assert_eq!((lengths, writes), (vec![60_000, 65_535, 65_535, 8930], 2));
}

#[test]
fn only_large_messages_that_shrink_are_compressed() {
    let (text, random) = (pattern(2000, 10), pattern(2000, usize::MAX));
    let mut messages = vec![&text[..511], &text[..512], &random];
    messages.extend([&text[..]; 8]);
    let (read, _) = send_all(DEFLATE, &messages, &mut Buffers::default());
    let compressed: Vec<usize> = (0..11).filter(|&at| read.frames[at].1).collect();
    // After the random message, compression pauses.
    assert_eq!(compressed, [1, 10]);
}

#[test]
fn the_shared_compressor_tells_similar_messages_apart() {
    let mut buffers = Buffers::default();
    let (first, mut second) = (pattern(40_000, 10), pattern(40_000, 10));
    second[39_999] ^= 1;
    for message in [&first[..], &first, &second, &first[..39_999], &first] {
        assert!(send_all(DEFLATE, &[message], &mut buffers).0.frames[0].1);
    }
}

#[test]
fn the_greeting_is_a_message_of_its_own_after_the_response() {
    let mut socket = Socket {
        room: usize::MAX,
        ..Socket::default()
    };
    let mut connection = WebSocket::new(DEFLATE, b"HTTP".to_vec(), b"INFO");
    let sent = connection.send(
        &mut socket,
        &[IoSlice::new(b"PONG")],
        Sizes::new(-1),
        &mut Buffers::default(),
    );
    assert_eq!(
        (sent.unwrap(), &*socket.outgoing),
        (4, &b"HTTP\x82\x04INFO\x82\x04PONG"[..])
    );
}

#[test]
fn each_close_reason_fits_into_a_close_frame() {
    for reason in CloseReason::ALL {
        let (mut connection, mut socket) = (
            connection(PLAIN),
            Socket {
                room: 127,
                ..Socket::default()
            },
        );
        connection.close(reason);
        assert!(connection.flush(&mut socket).unwrap());
        assert_eq!(
            &read(&socket.outgoing).close.unwrap()[2..],
            reason.text().as_bytes()
        );
    }
}
