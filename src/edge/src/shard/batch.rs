//! Writes to many sockets with few system calls.
//!
//! WebSocket connections without TLS take part, too. Each of them gets the headers of its frames
//! between the slices of the engine, so that no payload is copied.

use std::io::IoSlice;
use std::mem;
use std::ops::Range;

use gnatsd_access::websocket::Framing;
use gnatsd_core::engine::{Sent, Transmit};
use gnatsd_shards::{Io, SocketWrite};

use super::layers::sent;
use super::sockets::Sockets;

/// Lists for the writes of one batch. They are empty between two batches, and keep their memory.
#[derive(Debug, Default)]
pub(super) struct WriteBatch {
    writes: Vec<SocketWrite<'static>>,
    /// Frames for each WebSocket connection of the batch, with the index of its transmit.
    framings: Vec<(usize, Framing)>,
    /// Headers and payload of all these frames.
    slices: Vec<IoSlice<'static>>,
    /// Part of `slices` for each entry of `framings`.
    ranges: Vec<Range<usize>>,
}

/// Clears `list` and reuses its allocation for items that differ only in their lifetime.
fn recycle<T, U>(mut list: Vec<T>) -> Vec<U> {
    list.clear();
    // The standard library reuses the memory, because the types have the same size.
    list.into_iter().map_while(|_| None).collect()
}

impl WriteBatch {
    /// Makes the write of each transmit, and stores its result there.
    #[inline]
    pub(super) fn send_each(
        &mut self,
        io: &mut impl Io,
        sockets: &mut Sockets,
        transmits: &mut [Transmit<'_>],
    ) {
        let mut writes = recycle(mem::take(&mut self.writes));
        writes.extend(transmits.iter().filter_map(|transmit| {
            Some(SocketWrite::new(
                sockets.find_clear(transmit.key)?,
                transmit.slices,
            ))
        }));
        let has_layers = writes.len() < transmits.len();
        io.write_each(&mut writes);
        let clear = transmits
            .iter_mut()
            .filter(|transmit| !has_layers || sockets.find_clear(transmit.key).is_some());
        for (transmit, write) in clear.zip(&writes) {
            transmit.sent = sent(&write.result);
        }
        self.writes = recycle(writes);
        if has_layers {
            send_through_layers(io, sockets, transmits, self);
        }
    }
}

/// Makes the writes for the connections with TLS or WebSocket.
#[inline(never)]
fn send_through_layers(
    io: &mut impl Io,
    sockets: &mut Sockets,
    transmits: &mut [Transmit<'_>],
    batch: &mut WriteBatch,
) {
    let sizes = sockets.workspace.sizes;
    for (at, transmit) in transmits.iter_mut().enumerate() {
        let websocket = sockets.clear_websocket(transmit.key);
        if let Some(framing) = websocket.and_then(|frames| frames.framing(transmit.slices, sizes)) {
            batch.framings.push((at, framing));
        } else if sockets.find_clear(transmit.key).is_none() {
            // Encryption and compression write from buffers of their own.
            transmit.sent = sockets.send_through_layers(io, transmit.key, transmit.slices);
        }
    }
    if !batch.framings.is_empty() {
        write_frames(io, sockets, transmits, batch);
    }
    for (at, framing) in batch.framings.drain(..) {
        let transmit = &mut transmits[at];
        if let (Sent::Bytes(written), Some(frames)) =
            (transmit.sent, sockets.clear_websocket(transmit.key))
        {
            // If a header is left unfinished, the write is short, and the engine waits for room.
            transmit.sent = Sent::Bytes(frames.record_write(&framing, written));
        }
    }
}

/// Writes the frames of `batch`. The result in each transmit counts the headers, too.
fn write_frames(
    io: &mut impl Io,
    sockets: &Sockets,
    transmits: &mut [Transmit<'_>],
    batch: &mut WriteBatch,
) {
    let mut slices = recycle(mem::take(&mut batch.slices));
    for (at, framing) in &batch.framings {
        let start = slices.len();
        framing.interleave(transmits[*at].slices, |slice| slices.push(slice));
        batch.ranges.push(start..slices.len());
    }
    let mut writes = recycle(mem::take(&mut batch.writes));
    for ((at, _), range) in batch.framings.iter().zip(batch.ranges.drain(..)) {
        let socket = sockets.find(transmits[*at].key);
        let socket = socket.expect("a connection with frames has a socket");
        writes.push(SocketWrite::new(&socket.stream, &slices[range]));
    }
    io.write_each(&mut writes);
    for ((at, _), write) in batch.framings.iter().zip(&writes) {
        transmits[*at].sent = sent(&write.result);
    }
    batch.writes = recycle(writes);
    batch.slices = recycle(slices);
}
