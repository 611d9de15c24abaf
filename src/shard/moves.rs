//! Takes sockets to other shards, and tells the placement thread when there is traffic.

use std::collections::VecDeque;
use std::mem;
use std::net::TcpStream;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use gnatsd_core::engine::{Flow, MovedConnection};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::time::Time;
use gnatsd_shards::Io;

use super::control::Control;
use super::sockets::{Socket, Sockets, Stage, key_of};
use super::stream::Stream;

/// What a shard knows about its load, and about who has sent to whom since its last report.
#[derive(Clone, Debug, Default)]
pub struct FlowReport {
    /// Shard index.
    pub shard: u16,
    /// Whether the shard owns the cluster routes. If so, it serves no clients.
    pub owns_routes: bool,
    /// Time at which the shard has made this report.
    pub at: Time,
    /// Time that the shard has waited for work since its start, asleep or spinning.
    pub parked: Duration,
    /// Sample of its deliveries.
    pub flows: Vec<Flow>,
}

/// Connection on its way to another shard.
#[derive(Debug)]
struct Parcel {
    stream: TcpStream,
    layers: Option<Stream>,
    cid: u64,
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

    pub(super) fn take_deferred(&mut self) -> Option<Control> {
        self.deferred.pop_front()
    }
}

impl Sockets {
    /// Implements [`Edge::send_connection`](gnatsd_core::engine::Edge::send_connection).
    pub(super) fn send_away(
        &mut self,
        io: &mut impl Io,
        (key, to): (ConnKey, u16),
        detach: impl FnOnce() -> MovedConnection,
    ) {
        let is_free = |socket: &&Socket| {
            socket.is_counted && !socket.layers().is_some_and(Stream::has_unsent)
        };
        // The driver may keep its descriptor until it has cancelled its polls.
        let socket = self.find(key.0 as usize).filter(is_free);
        let Some(Ok(stream)) = socket.map(|socket| socket.stream.try_clone()) else {
            return;
        };
        // The check of the certificates visits the sockets in the order of their keys.
        if self.recheck.is_running() {
            return;
        }
        let Some(socket) = self.remove(key.0 as usize) else {
            return;
        };
        io.detach(socket.token);
        self.readable.retain(|&token| token != socket.token);
        self.counts.moved(self.shard, usize::from(to));
        let parcel = Parcel {
            stream,
            layers: match socket.stage {
                Stage::Layered(layers) => Some(layers),
                Stage::Clear | Stage::Handshake(_) => None,
            },
            cid: socket.cid,
            connection: detach(),
        };
        // This fails only if that shard has given up waiting for the others at a stop.
        let _ = self.moves.to_shards[usize::from(to)].send(parcel);
    }

    /// Implements [`Edge::take_connection`](gnatsd_core::engine::Edge::take_connection).
    pub(super) fn take_in(
        &mut self,
        io: &mut impl Io,
    ) -> Option<(Option<ConnKey>, MovedConnection)> {
        let parcel = self.moves.arrivals.try_recv().ok()?;
        let (stream, cid) = (Rc::new(parcel.stream), parcel.cid);
        let token = match io.attach(Rc::clone(&stream)) {
            Ok(token) => token,
            Err(error) => {
                log::error!("cid:{cid} - cannot watch connection after its move: {error}");
                self.counts.ended(self.shard);
                return Some((None, parcel.connection));
            }
        };
        let socket = Socket {
            stream,
            token,
            cid,
            is_counted: true,
            stage: parcel.layers.map_or(Stage::Clear, Stage::Layered),
        };
        self.recheck.check_arrival(&socket, self.config.current());
        self.insert(socket);
        Some((Some(key_of(token)), parcel.connection))
    }
}
