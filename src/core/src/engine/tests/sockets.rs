//! Simulated sockets and lanes for the engine.
//!
//! A test fails if the engine uses a socket incorrectly: after its release, with an empty buffer,
//! or by closing it twice.
//!
//! The fuzz targets and the example `counts` include this file, too. It may therefore use only
//! public items of this crate, and its reads and writes are part of the instruction counts.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{IoSlice, Read};
use std::rc::Rc;
use std::sync::Arc;

use crate::auth::{Credentials, Login, Nonce, Refusal};
use crate::client::{Client, CloseReason};
use crate::engine::{
    Batch, Edge, EngineConfig, Lane, Lanes, LogLine, MovedConnection, Ready, Received, Sent,
};
use crate::gateway::GatewayDial;
use crate::interest::ConnKey;
use crate::leaf::HubDial;
use crate::route::{ClientUrls, Dial};

/// Input that a client sends again and again.
#[derive(Debug, Default)]
pub(super) struct RepeatedInput {
    pub(super) bytes: Vec<u8>,
    /// Position of the next byte in `bytes`.
    pub(super) at: usize,
    /// Number of bytes that the client has sent and the engine has not read yet.
    pub(super) due: usize,
}

impl RepeatedInput {
    /// Copies the bytes that are due, as far as they fit. Returns their number.
    fn read(&mut self, into: &mut [u8]) -> usize {
        let len = into.len().min(self.due);
        let mut filled = 0;
        while filled < len {
            let some = (len - filled).min(self.bytes.len() - self.at);
            into[filled..filled + some].copy_from_slice(&self.bytes[self.at..self.at + some]);
            filled += some;
            self.at = (self.at + some) % self.bytes.len();
        }
        self.due -= len;
        len
    }
}

/// Simulated socket of one connection.
#[derive(Debug)]
pub(super) struct MockSocket {
    /// Bytes that the client has sent and the engine has not read yet.
    pub(super) incoming: VecDeque<u8>,
    /// Further input, which is read when `incoming` is empty.
    pub(super) repeated: RepeatedInput,
    /// Maximum number of bytes that one read returns.
    pub(super) read_bytes_max: usize,
    /// Whether the client has closed its side.
    pub(super) is_finished: bool,
    /// Whether all reads and writes fail.
    pub(super) is_broken: bool,
    /// Whether writes fail while reads still succeed.
    pub(super) is_write_broken: bool,
    /// Number of bytes that the socket can still accept.
    pub(super) room: usize,
    /// Whether to suppress writable notifications. This mimics a real socket, which only reports
    /// writability once much of its buffer is free.
    pub(super) is_room_unannounced: bool,
    /// Bytes that the engine has sent and the test has not checked yet.
    pub(super) outgoing: Vec<u8>,
    /// Whether the socket accepts all writes without keeping their bytes in `outgoing`.
    pub(super) is_output_dropped: bool,
    pub(super) is_read_armed: bool,
    pub(super) is_write_armed: bool,
    /// Total number of bytes that the engine has read.
    pub(super) read_bytes: usize,
    /// Number of log lines at the time of the last `-ERR` message.
    pub(super) lines_before_error: Option<usize>,
    pub(super) ended: Option<CloseReason>,
    /// Whether some of the data that the engine has sent is still buffered.
    pub(super) has_unsent: bool,
    /// Number of sent bytes not yet acknowledged by the client's TCP stack.
    pub(super) unacknowledged_bytes: usize,
    pub(super) is_sending_finished: bool,
    pub(super) is_cut: bool,
    pub(super) is_released: bool,
}

impl MockSocket {
    fn new() -> Self {
        MockSocket {
            incoming: VecDeque::new(),
            repeated: RepeatedInput::default(),
            read_bytes_max: usize::MAX,
            is_finished: false,
            is_broken: false,
            is_write_broken: false,
            room: usize::MAX,
            is_room_unannounced: false,
            outgoing: Vec::new(),
            is_output_dropped: false,
            is_read_armed: false,
            is_write_armed: false,
            read_bytes: 0,
            lines_before_error: None,
            ended: None,
            has_unsent: false,
            unacknowledged_bytes: 0,
            is_sending_finished: false,
            is_cut: false,
            is_released: false,
        }
    }

    /// Returns which notifications are due, as `(readable, writable)`.
    fn readiness(&self) -> (bool, bool) {
        let has_input = !self.incoming.is_empty() || self.repeated.due > 0;
        let is_readable = has_input || self.is_finished || self.is_broken;
        let is_writable = self.room > 0 && !self.is_room_unannounced && !self.has_unsent
            || self.is_broken
            || self.is_write_broken;
        (
            !self.is_cut && self.is_read_armed && is_readable,
            !self.is_cut && self.is_write_armed && is_writable,
        )
    }
}

/// Simulated sockets of one shard, indexed by connection key.
#[derive(Debug)]
pub(super) struct MockSockets {
    /// Whether each turn is late as soon as the engine asks.
    pub(super) is_turn_late: bool,
    sockets: Vec<MockSocket>,
    /// Result to return for every login attempt.
    pub(super) login: Login,
    /// Recorded login attempts.
    pub(super) logins: Vec<(ConnKey, Credentials, Option<Nonce>)>,
    /// Options that the engine must switch to.
    pub(super) next_config: Option<Arc<EngineConfig>>,
    /// Queues to and from the other shards. `None` in tests with a single shard.
    pub(super) ends: Option<LaneEnds>,
    /// Lanes for which the engine has requested a wake-up, with their receiving shards.
    pub(super) room_requests: Vec<(u16, Lane)>,
    /// Outbound route connections requested by the engine.
    pub(super) dials: Vec<Dial>,
    /// Connections to hubs requested by the engine.
    pub(super) hub_dials: Vec<HubDial>,
    /// Connections to other clusters requested by the engine.
    pub(super) gateway_dials: Vec<GatewayDial>,
    /// Client URLs most recently reported by the engine.
    pub(super) client_urls: Vec<String>,
    /// Cluster name most recently reported by the engine.
    pub(super) cluster_name: String,
    /// Log lines that the engine flushed before writing to clients.
    pub(super) log: Vec<LogLine>,
    /// Simulated client memory usage of the other shards, in bytes.
    pub(super) memory_elsewhere: usize,
    /// Connection that the engine has sent away, or that it can take in.
    pub(super) moving: Rc<RefCell<Option<(u16, MockSocket, MovedConnection)>>>,
    pub(super) shard: u16,
    /// Key of the connection that the engine has taken in last.
    pub(super) arrived: Option<ConnKey>,
}

impl Default for MockSockets {
    fn default() -> Self {
        MockSockets {
            is_turn_late: false,
            sockets: Vec::new(),
            login: Login::Refused(Refusal::default()),
            logins: Vec::new(),
            next_config: None,
            ends: None,
            room_requests: Vec::new(),
            dials: Vec::new(),
            hub_dials: Vec::new(),
            gateway_dials: Vec::new(),
            client_urls: Vec::new(),
            cluster_name: String::new(),
            log: Vec::new(),
            memory_elsewhere: 0,
            moving: Rc::default(),
            shard: 0,
            arrived: None,
        }
    }
}

impl MockSockets {
    /// Opens a socket and returns the lowest free key.
    pub(super) fn open(&mut self) -> ConnKey {
        let at = self
            .sockets
            .iter()
            .position(|w| w.is_released)
            .unwrap_or(self.sockets.len());
        if at == self.sockets.len() {
            self.sockets.push(MockSocket::new());
        } else {
            self.sockets[at] = MockSocket::new();
        }
        ConnKey(u32::try_from(at).unwrap())
    }

    /// Returns a socket for use by the test.
    pub(super) fn peer(&mut self, key: ConnKey) -> &mut MockSocket {
        &mut self.sockets[key.0 as usize]
    }

    /// Takes the readiness notifications that are due. Each fires once and must then be re-armed.
    pub(super) fn take_ready(&mut self) -> Vec<Ready> {
        let mut ready = Vec::new();
        for (key, socket) in (0..).map(ConnKey).zip(&mut self.sockets) {
            let (readable, writable) = socket.readiness();
            socket.is_read_armed &= !readable;
            socket.is_write_armed &= !writable;
            if readable || writable {
                ready.push(Ready {
                    key,
                    readable,
                    writable,
                });
            }
        }
        ready
    }

    /// Returns whether any readiness notification is due.
    pub(super) fn has_ready(&self) -> bool {
        self.sockets
            .iter()
            .any(|socket| socket.readiness() != (false, false))
    }

    /// Returns a socket for use by the engine. Panics if the engine has already released it.
    fn engine_socket(&mut self, key: ConnKey) -> &mut MockSocket {
        let socket = &mut self.sockets[key.0 as usize];
        assert!(!socket.is_released, "{key:?} is used after its release");
        socket
    }
}

/// Simulated queues between all shards in a test.
#[derive(Debug)]
pub(super) struct Mesh {
    /// Visible batches, indexed by sending shard, receiving shard and [`Lane::index`].
    queues: Vec<Vec<[VecDeque<Batch>; 2]>>,
    /// Empty buffers that receivers have returned, indexed by [`Lane::index`].
    spare: [Vec<Batch>; 2],
    capacity: usize,
    /// Total number of batches that were sent and received.
    transfers: u64,
}

/// One shard's handle to the simulated inter-shard queues.
#[derive(Debug)]
pub(super) struct LaneEnds {
    own: usize,
    mesh: Rc<RefCell<Mesh>>,
    /// Sent batches that other shards cannot see yet. Each entry also contains the receiving shard
    /// and [`Lane::index`].
    staged: Vec<(usize, usize, Batch)>,
}

impl LaneEnds {
    /// Creates the queues between `shards` shards and returns one handle for each shard.
    pub(super) fn all(shards: usize, capacity: usize) -> Vec<LaneEnds> {
        let queues = || (0..shards).map(|_| Default::default()).collect();
        let mesh = Rc::new(RefCell::new(Mesh {
            queues: (0..shards).map(|_| queues()).collect(),
            spare: Default::default(),
            capacity,
            transfers: 0,
        }));
        (0..shards)
            .map(|own| LaneEnds {
                own,
                mesh: Rc::clone(&mesh),
                staged: Vec::new(),
            })
            .collect()
    }

    /// Returns the total number of batches sent and received by all shards.
    pub(super) fn transfers(&self) -> u64 {
        self.mesh.borrow().transfers
    }

    /// Returns whether another shard has sent a batch that this shard can receive.
    pub(super) fn has_inbound(&self) -> bool {
        let mesh = self.mesh.borrow();
        mesh.queues
            .iter()
            .any(|to| to[self.own].iter().any(|queue| !queue.is_empty()))
    }
}

impl Lanes for MockSockets {
    fn entries(&self, _: Lane) -> usize {
        self.ends
            .as_ref()
            .map_or(0, |ends| ends.mesh.borrow().capacity)
    }

    fn room(&mut self, to: u16, lane: Lane) -> usize {
        let Some(ends) = &self.ends else { return 0 };
        let mesh = ends.mesh.borrow();
        let place = (usize::from(to), lane.index());
        let staged = ends.staged.iter().filter(|s| (s.0, s.1) == place);
        let batches = mesh.queues[ends.own][place.0][place.1]
            .iter()
            .chain(staged.map(|s| &s.2));
        mesh.capacity
            .saturating_sub(batches.map(Batch::weight).sum())
    }

    fn push(&mut self, to: u16, lane: Lane, batch: &mut Batch) {
        assert!(self.room(to, lane) > 0, "a batch for a full lane");
        let ends = self.ends.as_mut().expect("a lane");
        let spare = ends.mesh.borrow_mut().spare[lane.index()].pop();
        let entry = std::mem::replace(batch, spare.unwrap_or_default());
        ends.staged.push((usize::from(to), lane.index(), entry));
    }

    fn publish(&mut self) {
        let ends = self.ends.as_mut().expect("a lane");
        let mut mesh = ends.mesh.borrow_mut();
        for (to, lane, batch) in ends.staged.drain(..) {
            mesh.queues[ends.own][to][lane].push_back(batch);
            mesh.transfers += 1;
        }
    }

    fn has_news(&self) -> bool {
        self.ends.as_ref().is_some_and(LaneEnds::has_inbound)
    }

    fn take(&mut self, from: u16, lane: Lane, batch: &mut Batch) -> bool {
        assert!(batch.is_empty(), "a buffer that is not empty");
        let ends = self.ends.as_ref().expect("a lane");
        let mut mesh = ends.mesh.borrow_mut();
        let taken = mesh.queues[usize::from(from)][ends.own][lane.index()].pop_front();
        let Some(entry) = taken else { return false };
        mesh.transfers += 1;
        mesh.spare[lane.index()].push(std::mem::replace(batch, entry));
        true
    }

    fn ask_room(&mut self, to: u16, lane: Lane) -> usize {
        self.room_requests.push((to, lane));
        self.room(to, lane)
    }
}

impl Edge for MockSockets {
    fn send_connection(&mut self, key: ConnKey, to: u16, detach: impl FnOnce() -> MovedConnection) {
        let vacant = MockSocket {
            is_released: true,
            ..MockSocket::new()
        };
        let socket = std::mem::replace(self.engine_socket(key), vacant);
        self.moving.replace(Some((to, socket, detach())));
    }

    fn take_connection(&mut self) -> Option<(Option<ConnKey>, MovedConnection)> {
        let (_, socket, moved) = self.moving.borrow_mut().take_if(|it| it.0 == self.shard)?;
        let key = self.open();
        *self.peer(key) = MockSocket {
            is_read_armed: false,
            is_write_armed: false,
            ..socket
        };
        self.arrived = Some(key);
        Some((Some(key), moved))
    }

    fn is_turn_late(&self) -> bool {
        self.is_turn_late
    }

    fn report_client_memory(&mut self, bytes: usize) -> usize {
        bytes + self.memory_elsewhere
    }

    fn receive(&mut self, key: ConnKey, into: &mut [u8]) -> Received {
        let socket = self.engine_socket(key);
        assert!(!socket.is_cut, "read after the close");
        assert!(!into.is_empty(), "read of nothing");
        if socket.is_broken {
            return Received::Failed;
        }
        let len = into.len().min(socket.read_bytes_max);
        let into = &mut into[..len];
        let n = if socket.incoming.is_empty() {
            socket.repeated.read(into)
        } else {
            let n = len.min(socket.incoming.len());
            socket.incoming.read_exact(&mut into[..n]).expect("n bytes");
            n
        };
        if n == 0 {
            return if socket.is_finished {
                Received::Eof
            } else {
                Received::Blocked
            };
        }
        socket.read_bytes += n;
        Received::Bytes(n)
    }

    fn send(&mut self, key: ConnKey, slices: &[IoSlice<'_>]) -> Sent {
        let lines = self.log.len();
        let is_published = self.ends.as_ref().is_none_or(|ends| ends.staged.is_empty());
        assert!(is_published, "write to a socket before batches were sent");
        let socket = self.engine_socket(key);
        assert!(
            !socket.is_cut && !socket.is_sending_finished,
            "write after the end"
        );
        let len = slices.iter().map(|slice| slice.len()).sum();
        assert!(len > 0, "write of nothing");
        if socket.is_output_dropped {
            return Sent::Bytes(len);
        }
        if socket.is_broken || socket.is_write_broken {
            return Sent::Failed;
        }
        let is_error = |s: &IoSlice<'_>| s.windows(5).any(|bytes| bytes == b"-ERR ");
        if slices.iter().any(is_error) {
            socket.lines_before_error = Some(lines);
        }
        let mut sent = 0;
        for slice in slices {
            let n = slice.len().min(socket.room);
            socket.outgoing.extend_from_slice(&slice[..n]);
            sent += n;
            if socket.room != usize::MAX {
                socket.room -= n;
            }
        }
        if sent == 0 {
            Sent::Blocked
        } else {
            Sent::Bytes(sent)
        }
    }

    fn dial(&mut self, dial: Dial) {
        self.dials.push(dial);
    }

    fn dial_gateway(&mut self, dial: GatewayDial) {
        self.gateway_dials.push(dial);
    }

    fn dial_hub(&mut self, dial: HubDial) {
        self.hub_dials.push(dial);
    }

    fn announce_client_urls(&mut self, urls: &ClientUrls) {
        self.client_urls.clone_from(&urls.tcp);
    }

    fn announce_cluster_name(&mut self, name: &str) {
        name.clone_into(&mut self.cluster_name);
    }

    fn take_read_overhead(&mut self) -> usize {
        0
    }

    fn buffered_bytes_sent(&self, _: ConnKey) -> u64 {
        0
    }

    fn take_config(&mut self) -> Option<Arc<EngineConfig>> {
        self.next_config.take()
    }

    fn log_in(&mut self, key: ConnKey, client: &Client, nonce: Option<&Nonce>) -> Login {
        self.logins
            .push((key, client.credentials().clone(), nonce.copied()));
        self.login.clone()
    }

    fn arm_read(&mut self, key: ConnKey) {
        self.engine_socket(key).is_read_armed = true;
    }

    fn arm_write(&mut self, key: ConnKey) {
        self.engine_socket(key).is_write_armed = true;
    }

    fn ended(&mut self, key: ConnKey, reason: CloseReason) {
        let socket = self.engine_socket(key);
        assert_eq!(socket.ended, None, "a connection ends once");
        socket.ended = Some(reason);
    }

    fn has_unsent(&self, key: ConnKey) -> bool {
        self.sockets[key.0 as usize].has_unsent
    }

    fn unacknowledged_bytes(&self, key: ConnKey) -> usize {
        self.sockets[key.0 as usize].unacknowledged_bytes
    }

    fn has_hung_up(&self, key: ConnKey) -> bool {
        let socket = &self.sockets[key.0 as usize];
        socket.is_finished || socket.is_broken
    }

    fn shutdown_write(&mut self, key: ConnKey) {
        let socket = self.engine_socket(key);
        assert!(
            socket.ended.is_some() && !socket.is_cut && !socket.is_sending_finished,
            "one end of sending"
        );
        socket.is_sending_finished = true;
    }

    fn cut(&mut self, key: ConnKey) {
        let socket = self.engine_socket(key);
        assert!(
            socket.ended.is_some() && !socket.is_cut,
            "one cut, of a connection that ended"
        );
        socket.is_cut = true;
    }

    fn log(&mut self, lines: &mut Vec<LogLine>) {
        self.log.append(lines);
    }

    fn release(&mut self, key: ConnKey) {
        let socket = self.engine_socket(key);
        assert!(socket.is_cut, "release before the close");
        socket.is_released = true;
    }
}
