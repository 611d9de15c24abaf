//! Takes sockets to other shards, and tells the placement thread when there is traffic.

use std::collections::VecDeque;
use std::mem;
use std::net::TcpStream;
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use gnatsd_core::engine::MovedConnection;
use gnatsd_core::interest::ConnKey;
use gnatsd_core::port::PortKind;
use gnatsd_shards::Io;

use super::control::Control;
use super::layers::Layers;
use super::sockets::{Socket, Sockets};

/// Connection on its way to another shard.
#[derive(Debug)]
struct Parcel {
    stream: TcpStream,
    layers: Layers,
    cid: u64,
    kind: PortKind,
    connection: MovedConnection,
}

/// A shard's access to the other shards and to the placement thread.
#[derive(Debug)]
pub struct MovePort {
    /// The ways to all shards. They need no wake-up, because the reports of the halt follow.
    to_shards: Arc<[Sender<Parcel>]>,
    arrivals: Receiver<Parcel>,
    to_placement: Sender<()>,
    /// Whether the placement thread has been told about the present sample.
    has_told: bool,
    /// Control messages that wait for the end of a halt.
    deferred: VecDeque<Control>,
}

/// Returns a port for each shard, and a channel that gets a message when one has a new sample.
pub fn connect(shards: usize) -> (Vec<MovePort>, Receiver<()>) {
    let (senders, receivers): (Vec<_>, Vec<_>) = (0..shards).map(|_| unbounded()).unzip();
    let (to_shards, (to_placement, samples)) = (Arc::from(senders), bounded(1));
    let ports = receivers.into_iter().map(|arrivals| MovePort {
        to_shards: Arc::clone(&to_shards),
        arrivals,
        to_placement: to_placement.clone(),
        has_told: false,
        deferred: VecDeque::new(),
    });
    (ports.collect(), samples)
}

impl MovePort {
    /// Tells the placement thread that there is a sample, unless it knows.
    #[inline]
    pub(super) fn announce_sample(&mut self) {
        if !mem::replace(&mut self.has_told, true) {
            // If the channel is full, the thread will ask all shards anyway.
            let _ = self.to_placement.try_send(());
        }
    }

    pub(super) fn begin_sample(&mut self) {
        self.has_told = false;
    }

    pub(super) fn defer(&mut self, message: Control) {
        self.deferred.push_back(message);
    }

    pub(super) fn take_deferred(&mut self) -> VecDeque<Control> {
        mem::take(&mut self.deferred)
    }

    /// Implements [`Edge::send_connection`](gnatsd_core::engine::Edge::send_connection).
    pub(super) fn send_away(
        &self,
        io: &mut impl Io,
        sockets: &mut Sockets,
        (key, to): (ConnKey, u16),
        detach: impl FnOnce() -> MovedConnection,
    ) {
        let is_free = |socket: &&Socket| socket.is_counted && !socket.layers.has_unsent();
        // The driver may keep its descriptor until it has cancelled its polls.
        let socket = sockets.find(key).filter(is_free);
        let Some(Ok(stream)) = socket.map(|socket| socket.stream.try_clone()) else {
            return;
        };
        let Some(socket) = sockets.remove(key) else {
            return;
        };
        io.detach(socket.token);
        sockets.readable.retain(|&token| token != socket.token);
        sockets.counts.moved(sockets.shard, usize::from(to));
        let parcel = Parcel {
            stream,
            layers: socket.layers,
            cid: socket.cid,
            kind: socket.kind,
            connection: detach(),
        };
        // This fails only if that shard has given up waiting for the others at a stop.
        let _ = self.to_shards[usize::from(to)].send(parcel);
    }

    /// Implements [`Edge::take_connection`](gnatsd_core::engine::Edge::take_connection).
    pub(super) fn take_in(
        &self,
        io: &mut impl Io,
        sockets: &mut Sockets,
    ) -> Option<(Option<ConnKey>, MovedConnection)> {
        let parcel = self.arrivals.try_recv().ok()?;
        let cid = parcel.cid;
        let key = match Socket::attach(io, parcel.stream, (cid, parcel.kind), true) {
            Ok(socket) => Some(sockets.insert(socket, parcel.layers)),
            Err(error) => {
                log::error!("cid:{cid} - cannot watch connection after its move: {error}");
                sockets.counts.ended(sockets.shard);
                None
            }
        };
        Some((key, parcel.connection))
    }
}
