//! Sockets and lanes in memory.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::rc::Rc;

use gnatsd_core::auth::{Credentials, Login, Nonce, Refusal};
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{self, Edge, Lane, Ready, Received, Sent};
use gnatsd_core::interest::ConnKey;

/// Capacity of each inter-shard queue, in batches.
const LANE_BATCHES: usize = 4;
/// Number of sockets per shard.
const SOCKETS: usize = 2;

/// In-memory queues connecting the two shards under test.
#[derive(Default)]
pub struct Lanes {
    /// Queued batches, indexed by receiving shard and then by [`Lane::index`].
    queues: [[VecDeque<Vec<u8>>; 2]; 2],
    transfers: u64,
}

/// An in-memory socket.
#[derive(Default)]
struct MemorySocket {
    incoming: VecDeque<u8>,
    outgoing: Vec<u8>,
    is_read_armed: bool,
    is_write_armed: bool,
    ended: Option<CloseReason>,
    is_released: bool,
}

/// In-memory [`Edge`] implementation for one shard. Each socket accepts `room` bytes, then blocks
/// until the next readiness event.
pub struct MemoryEdge {
    own: usize,
    lanes: Rc<RefCell<Lanes>>,
    /// Outgoing batches not yet visible to the other shard, each paired with its queue index.
    staged: Vec<(usize, Vec<u8>)>,
    sockets: [MemorySocket; SOCKETS],
    room: usize,
    used: [usize; SOCKETS],
}

impl MemoryEdge {
    pub fn new(own: usize, lanes: Rc<RefCell<Lanes>>, room: usize) -> Self {
        MemoryEdge {
            own,
            lanes,
            staged: Vec::new(),
            sockets: Default::default(),
            room,
            used: [0; SOCKETS],
        }
    }

    /// Returns the total number of batches sent and received by the two shards.
    pub fn transfers(&self) -> u64 {
        self.lanes.borrow().transfers
    }

    /// Makes data available for reading, unless the connection has been closed.
    pub fn add_input(&mut self, key: ConnKey, bytes: &[u8]) {
        let socket = &mut self.sockets[key.0 as usize];
        if !socket.is_released {
            socket.incoming.extend(bytes);
        }
    }

    pub fn take_output(&mut self, key: ConnKey) -> Vec<u8> {
        std::mem::take(&mut self.sockets[key.0 as usize].outgoing)
    }

    pub fn ended(&self, key: ConnKey) -> Option<CloseReason> {
        self.sockets[key.0 as usize].ended
    }

    /// Returns the pending socket readiness events.
    pub fn ready(&mut self) -> Vec<Ready> {
        self.used = [0; SOCKETS];
        let mut ready = Vec::new();
        for (key, socket) in (0..).map(ConnKey).zip(&mut self.sockets) {
            let readable = socket.is_read_armed && !socket.incoming.is_empty();
            let writable = socket.is_write_armed;
            if readable || writable {
                socket.is_read_armed &= !readable;
                socket.is_write_armed = false;
                ready.push(Ready {
                    key,
                    readable,
                    writable,
                });
            }
        }
        ready
    }

    fn socket(&mut self, key: ConnKey) -> &mut MemorySocket {
        let socket = &mut self.sockets[key.0 as usize];
        assert!(!socket.is_released, "a released connection is used");
        socket
    }
}

impl engine::Lanes for MemoryEdge {
    fn entries(&self, _: Lane) -> usize {
        LANE_BATCHES
    }

    fn room(&mut self, to: u16, lane: Lane) -> usize {
        let staged = self.staged.iter().filter(|(at, _)| *at == lane.index());
        let lanes = self.lanes.borrow();
        LANE_BATCHES - lanes.queues[usize::from(to)][lane.index()].len() - staged.count()
    }

    fn push(&mut self, to: u16, lane: Lane, batch: &mut Vec<u8>) {
        assert!(self.room(to, lane) > 0, "a batch for a full lane");
        self.staged.push((lane.index(), std::mem::take(batch)));
    }

    fn publish(&mut self) {
        let mut lanes = self.lanes.borrow_mut();
        for (lane, batch) in self.staged.drain(..) {
            lanes.queues[1 - self.own][lane].push_back(batch);
            lanes.transfers += 1;
        }
    }

    fn has_news(&self) -> bool {
        let lanes = self.lanes.borrow();
        lanes.queues[self.own].iter().any(|queue| !queue.is_empty())
    }

    fn take(&mut self, _: u16, lane: Lane, batch: &mut Vec<u8>) -> bool {
        let mut lanes = self.lanes.borrow_mut();
        let Some(taken) = lanes.queues[self.own][lane.index()].pop_front() else {
            return false;
        };
        lanes.transfers += 1;
        *batch = taken;
        true
    }
}

impl Edge for MemoryEdge {
    fn receive(&mut self, key: ConnKey, into: &mut [u8]) -> Received {
        let socket = self.socket(key);
        let n = socket.incoming.len().min(into.len());
        if n == 0 {
            return Received::Blocked;
        }
        for (byte, sent) in into.iter_mut().zip(socket.incoming.drain(..n)) {
            *byte = sent;
        }
        Received::Bytes(n)
    }

    fn send(&mut self, key: ConnKey, slices: &[IoSlice<'_>]) -> Sent {
        let mut room = self.room.saturating_sub(self.used[key.0 as usize]);
        if room == 0 {
            return Sent::Blocked;
        }
        let before = room;
        let socket = self.socket(key);
        for slice in slices {
            let n = slice.len().min(room);
            socket.outgoing.extend_from_slice(&slice[..n]);
            room -= n;
        }
        self.used[key.0 as usize] += before - room;
        Sent::Bytes(before - room)
    }

    fn take_read_overhead(&mut self) -> usize {
        0
    }

    fn buffered_bytes_sent(&self, _: ConnKey) -> u64 {
        0
    }

    fn log_in(&mut self, _: ConnKey, _: &Credentials, _: Option<&Nonce>) -> Login {
        Login::Refused(Refusal::default())
    }

    fn arm_read(&mut self, key: ConnKey) {
        self.socket(key).is_read_armed = true;
    }

    fn arm_write(&mut self, key: ConnKey) {
        self.socket(key).is_write_armed = true;
    }

    fn ended(&mut self, key: ConnKey, reason: CloseReason) {
        let socket = self.socket(key);
        assert!(socket.ended.is_none(), "a connection ends once");
        socket.ended = Some(reason);
    }

    fn has_unsent(&self, _: ConnKey) -> bool {
        false
    }

    fn shutdown_write(&mut self, key: ConnKey) {
        self.socket(key);
    }

    fn cut(&mut self, key: ConnKey) {
        self.socket(key).is_read_armed = false;
    }

    fn release(&mut self, key: ConnKey) {
        self.socket(key).is_released = true;
    }
}
