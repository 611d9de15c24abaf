//! Handshakes of new connections: their scheduling, their timeouts and how many run at once.
//!
//! TLS costs as much CPU time as a few thousand messages. Each turn therefore runs only a few
//! handshake steps, and the number of handshakes in progress is limited. Started handshakes come
//! before new ones. Steps with slow keys run on other threads. If many clients connect at once,
//! their handshakes take longer, and other connections are hardly affected. A client that sends
//! nothing costs no more than its socket. An incomplete `ClientHello` or HTTP request costs no more
//! than the memory for its bytes.
//!
//! Each handshake has one deadline, which the client cannot extend. Data that the client sent in
//! time is still processed if this process was stopped or very busy when the deadline passed.

mod backlog;
mod failure_log;
mod helpers;
mod pending;
mod places;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{iter, mem};

use gnatsd_access::auth::PeerState;
use gnatsd_access::tls::{HandshakeFirst, Scratch};
use gnatsd_core::engine::NewConnection;
use gnatsd_core::port::{PortKind, Ports};
use gnatsd_core::route::Dial;
use gnatsd_shards::{Io, Token};

use self::backlog::{Backlog, OVERLOAD_WAIT};
use self::failure_log::FailureLog;
pub use self::helpers::HandshakeHelpers;
use self::pending::{Pending, Timer};
use self::places::Places;
use super::config::ShardConfig;
use super::handshake::{Ending, Handshake, Part, Progress, SlowStep};
use super::newcomers;
use super::peer_name::PeerName;
use super::server_socket::ServerSocket;
use super::sockets::Socket;

/// Maximum number of TLS handshake steps per event loop turn. Together they take about 0.5 ms with
/// ECDSA keys.
const STEPS_PER_TURN: usize = 4;
/// Time budget per turn for starting TLS handshake steps. A step count alone is not enough, because
/// one signature with a large RSA key takes longer than [`STEPS_PER_TURN`] ECDSA steps.
const STEPS_TIME: Duration = Duration::from_micros(500);
/// Number of steps of which one prefers a new handshake, so that started ones cannot take them all.
const STEPS_PER_NEW_ONE: u32 = 16;
/// Maximum number of handshake steps a shard may have pending on helper threads. At the limit,
/// other handshakes wait with their input unread.
const STEPS_AWAY_MAX: usize = 16;
/// How late the shard must be in noticing a handshake timeout for the handshake to get a [`GRACE`]
/// period.
const LATE_MIN: Duration = Duration::from_millis(100);
/// Grace period for a handshake whose timeout was detected late, measured from detection. It allows
/// for processing data that has already arrived, plus one more round trip. A refused client has the
/// same time to read its response.
const GRACE: Duration = Duration::from_secs(1);
/// Minimum amount of memory, in bytes, that failed handshakes must free before it is returned to
/// the system.
const FREED_BYTES_MIN: usize = 8 * 1024 * 1024;
/// Maximum number of WebSocket handshakes on a shard that have begun beyond the limit of
/// connections. A further one ends the oldest of them.
const SURPLUS_MAX: usize = 256;
/// Error message for a stalled handshake that is aborted to make room for waiting ones.
const TOO_SLOW: &str = "too slow, and others are waiting";

/// Handshake that has ended.
#[derive(Debug)]
pub(super) struct Finished {
    pub(super) socket: Socket,
    pub(super) handshake: Handshake,
    pub(super) start: Instant,
    pub(super) ending: Ending,
}

/// Handshakes in progress on one shard. Each is known by its connection id, which is never reused.
#[derive(Debug, Default)]
pub(super) struct Handshakes {
    shard: usize,
    helpers: Arc<HandshakeHelpers>,
    pending: BTreeMap<u64, Box<Pending>>,
    /// Connection id for the token index of each pending socket.
    ids: BTreeMap<usize, u64>,
    /// Time of the [`Timer`] of each pending handshake.
    timers: BTreeSet<(Instant, u64)>,
    /// Started handshakes that can continue, oldest first. Some of them may have ended.
    ready: VecDeque<u64>,
    /// Other handshakes that can continue.
    new: Backlog,
    /// Number of steps so far, modulo [`STEPS_PER_NEW_ONE`].
    steps: u32,
    places: Places,
    /// Handshakes that have ended in this turn.
    finished: Vec<Finished>,
    /// Number of handshake steps pending on helper threads.
    steps_away: usize,
    /// Number of pending connections that are not on the WebSocket port.
    client_count: usize,
    /// Accepted connections that the limit of connections does not cover, for each port.
    surplus: Ports<BTreeSet<u64>>,
    failures: FailureLog,
    /// Log for wrong PROXY headers.
    header_failures: FailureLog,
    /// Number of WebSocket requests from an origin that is not allowed.
    refused_origins: u64,
    /// Memory freed by failed handshakes since it was last returned to the system, in bytes.
    freed: usize,
}

impl Handshakes {
    pub(super) fn new(shard: usize, helpers: Arc<HandshakeHelpers>) -> Self {
        Handshakes {
            shard,
            helpers,
            ..Handshakes::default()
        }
    }

    /// Returns the number of TCP clients that have not been handed to the engine yet. What connects
    /// to the WebSocket port counts as a client only after its handshake.
    pub(super) fn client_count(&self) -> usize {
        self.client_count
    }

    /// Returns the number of WebSocket requests that were refused because of their origin.
    pub(super) fn refused_origins(&self) -> u64 {
        self.refused_origins
    }

    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.finished.is_empty()
    }

    /// Returns whether a handshake can continue without waiting for its socket.
    pub(super) fn has_ready(&self) -> bool {
        let has_any = !self.ready.is_empty() || !self.new.is_empty() || self.places.has_next();
        has_any && self.steps_away < STEPS_AWAY_MAX
    }

    /// Returns whether failed handshakes have freed at least [`FREED_BYTES_MIN`] since this last
    /// returned `true`. The caller should then return memory to the system.
    pub(super) fn has_freed_much(&mut self) -> bool {
        let has = self.freed >= FREED_BYTES_MIN;
        if has {
            self.freed = 0;
        }
        has
    }

    /// Starts the handshake of a new connection. `dial` is `Some` for outbound connections.
    pub(super) fn begin(
        &mut self,
        io: &mut impl Io,
        config: &Arc<ShardConfig>,
        socket: Socket,
        mut connection: NewConnection,
        dial: Option<Dial>,
    ) {
        let (cid, token, now) = (socket.cid, socket.token, io.now());
        let (port, tls) = (config.port(connection.kind), config.tls(connection.kind));
        let is_websocket = connection.kind == PortKind::WebSocket;
        // The log names a client only when it is known to be one, and when its address is known.
        connection.is_logged = !is_websocket && port.is_some_and(|it| !it.accepts_proxy_header);
        if connection.is_logged {
            name_of(&connection).log_start(dial.is_some());
        }
        let handshake = match dial.zip(tls.and_then(|tls| tls.routes.as_ref())) {
            Some((dial, routes)) => {
                Handshake::dialled(config, connection, routes.connect(&dial.certificate_host))
            }
            None => Handshake::accepted(config, connection),
        };
        let deadline = now + port.map_or(Duration::ZERO, |it| it.handshake_timeout);
        let mut pending = Box::new(Pending {
            socket,
            handshake,
            start: now,
            timer: (deadline, Timer::Deadline),
            place: None,
            has_started: connection.dial.is_some(),
            is_queued: false,
            last_transfer: now,
            is_late: false,
        });
        match tls.map(|tls| tls.options.handshake_first) {
            _ if is_websocket => {}
            None | Some(HandshakeFirst::No) => pending.on_wire(|it, wire| it.greet(wire)),
            Some(HandshakeFirst::After(wait)) if now + wait < deadline => {
                pending.timer = (now + wait, Timer::Greeting(deadline));
            }
            _ => {}
        }
        self.client_count += usize::from(connection.kind == PortKind::Client);
        self.timers.insert((pending.timer.0, cid));
        self.ids.insert(token.index(), cid);
        self.pending.insert(cid, pending);
        match connection.kind {
            kind @ (PortKind::Route | PortKind::Leaf | PortKind::Gateway)
                if connection.dial.is_none() =>
            {
                self.add_surplus(&connection, newcomers::limit(kind))
            }
            _ if connection.is_refused => self.add_surplus(&connection, SURPLUS_MAX),
            _ => {}
        }
        match connection.dial {
            Some(_) => self.queue(cid),
            None => io.arm_read(token),
        }
    }

    /// Queues a handshake whose socket has become ready.
    pub(super) fn mark_ready(&mut self, token: Token) {
        if let Some(&cid) = self.ids.get(&token.index()) {
            self.queue(cid);
        }
    }

    /// Continues a handshake after a step that ran on another thread.
    pub(super) fn resume(&mut self, step: SlowStep) {
        self.steps_away -= 1;
        let cid = step.cid;
        // The handshake may have timed out meanwhile.
        if let Some(pending) = self.pending.get_mut(&cid) {
            pending.on_wire(|it, wire| it.resume(step, wire));
            self.queue(cid);
        }
    }

    /// Runs the timers that are due and up to [`STEPS_PER_TURN`] steps. Returns the time of the
    /// next timer.
    pub(super) fn run(
        &mut self,
        io: &mut impl Io,
        config: &Arc<ShardConfig>,
        scratch: &mut Scratch,
    ) -> Option<Instant> {
        let now = io.now();
        while let Some(&(_, cid)) = self.timers.first().filter(|(at, _)| *at <= now) {
            self.run_timer(cid, now);
        }
        let begin = Instant::now();
        for _ in 0..STEPS_PER_TURN {
            let Some(cid) = self.next(now) else { break };
            self.step(io, cid, config, scratch);
            if begin.elapsed() >= STEPS_TIME {
                break;
            }
        }
        while let Some((_, cid)) = self.places.next_expiry().filter(|(at, _)| *at <= now) {
            self.take_place_from(cid);
        }
        let timers = self.timers.first().copied().into_iter();
        Some(timers.chain(self.places.next_expiry()).min()?.0)
    }

    /// Removes and returns the handshakes that have ended.
    pub(super) fn take_finished(&mut self) -> Vec<Finished> {
        mem::take(&mut self.finished)
    }

    /// Hands a leaf node from the WebSocket port to the shard for servers.
    pub(super) fn pass_on(&self, leaf: ServerSocket) {
        self.helpers.pass_on(leaf);
    }

    /// Logs the final result of a handshake, and counts the memory that it has freed.
    pub(super) fn record_ending(&mut self, it: &NewConnection, ending: &Ending, now: Instant) {
        let name = name_of(it);
        let failure = match ending {
            Ending::Open(layers) => return layers.tls().into_iter().for_each(|s| name.log_tls(s)),
            Ending::Failed(failure) => failure,
            Ending::Refused => return,
        };
        self.freed += failure.freed_bytes;
        let part = match (it.kind, failure.part) {
            (_, Part::Proxy) => {
                let text = format!("Error reading PROXY protocol header: {}", failure.reason);
                return self
                    .header_failures
                    .add("PROXY headers", peer_of(it), &text, false, now);
            }
            (
                PortKind::Monitor
                | PortKind::Client
                | PortKind::Mqtt
                | PortKind::Route
                | PortKind::Leaf
                | PortKind::Gateway,
                _,
            ) => {
                name.log_tls_error(&failure.reason);
                return name.log_closed();
            }
            (PortKind::WebSocket, Part::Tls) => "websocket TLS",
            (PortKind::WebSocket, Part::Upgrade) => "websocket",
        };
        let text = format!("{part} handshake error: {}", failure.reason);
        self.failures.add(
            "websocket handshakes",
            peer_of(it),
            &text,
            failure.is_silent,
            now,
        );
    }

    /// Adds a handshake to `surplus`, and ends the oldest one if there are more than `max`.
    fn add_surplus(&mut self, it: &NewConnection, max: usize) {
        let surplus = self.surplus.slot(it.kind).get_or_insert_default();
        surplus.insert(it.cid);
        if let Some(&oldest) = surplus.first().filter(|_| surplus.len() > max) {
            self.end(oldest, |handshake| handshake.abort(TOO_SLOW));
        }
    }

    fn queue(&mut self, cid: u64) {
        if let Some(pending) = self.pending.get_mut(&cid)
            && !mem::replace(&mut pending.is_queued, true)
        {
            match pending.has_started {
                true => self.ready.push_back(cid),
                false => self.new.push(cid, Instant::now()),
            }
        }
    }

    /// Removes and returns the handshake that runs next.
    fn next(&mut self, now: Instant) -> Option<u64> {
        if self.steps_away >= STEPS_AWAY_MAX {
            return None;
        }
        let is_pending = |cid| self.pending.contains_key(&cid);
        let mut started = || iter::from_fn(|| self.ready.pop_front()).find(|&cid| is_pending(cid));
        let mut new = || {
            let waiting = self.places.next(now, is_pending);
            waiting.or_else(|| self.new.pop(now, is_pending))
        };
        self.steps = (self.steps + 1) % STEPS_PER_NEW_ONE;
        match self.steps {
            0 => new().or_else(started),
            _ => started().or_else(new),
        }
    }

    fn step(
        &mut self,
        io: &mut impl Io,
        cid: u64,
        config: &Arc<ShardConfig>,
        scratch: &mut Scratch,
    ) {
        let Some(pending) = self.pending.get_mut(&cid) else {
            return;
        };
        let (token, now) = (pending.socket.token, io.now());
        let progress = pending.on_wire(|it, wire| it.step(wire, config, scratch));
        pending.is_queued = false;
        if !pending.handshake.uses_place() {
            self.places.release(pending.place.take());
        }
        match progress {
            Progress::WantsRead | Progress::WantsWrite if pending.is_late => {
                self.end(cid, Handshake::time_out);
            }
            Progress::WantsRead => io.arm_read(token),
            Progress::WantsWrite => io.arm_write(token),
            Progress::WantsPlace => {
                if self.admit(cid, now) {
                    self.step(io, cid, config, scratch);
                }
            }
            Progress::Offload(step) => {
                pending.is_late = false;
                self.steps_away += 1;
                if let Err(mut step) = self.helpers.run(self.shard, step) {
                    step.run(scratch);
                    self.resume(step);
                }
            }
            Progress::OnHelper => {}
            Progress::Refused(refusal) => {
                self.refused_origins += u64::from(refusal.is_for_origin);
                let text = format!("websocket handshake error: {}", refusal.reason);
                let peer = peer_of(pending.handshake.connection());
                self.failures
                    .add("websocket handshakes", peer, &text, false, now);
                let end = pending.timer.0.min(now + GRACE);
                self.set_timer(cid, end, Timer::End);
                io.arm_read(token);
            }
            Progress::Ended(ending) => self.end(cid, |_| ending),
        }
    }

    /// Lets a handshake start its costly work, and returns `true`. Otherwise the handshake waits
    /// for a place, or it ends because the work would be wasted.
    fn admit(&mut self, cid: u64, now: Instant) -> bool {
        let Some(pending) = self.pending.get_mut(&cid) else {
            return false;
        };
        if pending.handshake.is_before_tls() {
            // A client that has closed its side cannot send the end of the handshake.
            if PeerState::of(&*pending.socket.stream) != PeerState::Connected {
                self.end(cid, |handshake| handshake.abort("EOF"));
                return false;
            }
            // Behind other steps on the helper threads, or in a crowd that answers slowly, the
            // handshake would not end in time.
            let time_left = pending.deadline().saturating_duration_since(now);
            let waited = now.saturating_duration_since(pending.start);
            let is_behind_helpers =
                self.steps_away > 0 && time_left < OVERLOAD_WAIT && waited > OVERLOAD_WAIT;
            let others_wait = !self.new.is_empty() || self.places.has_next();
            if is_behind_helpers || (others_wait && self.places.is_too_late(waited, time_left, now))
            {
                self.end(cid, Handshake::time_out);
                return false;
            }
        }
        pending.place = self.places.take(cid, now);
        pending.is_queued = true;
        if pending.place.is_some() {
            pending.has_started = true;
            pending.handshake.admit();
        }
        pending.place.is_some()
    }

    fn set_timer(&mut self, cid: u64, at: Instant, timer: Timer) {
        if let Some(pending) = self.pending.get_mut(&cid) {
            self.timers.remove(&(pending.timer.0, cid));
            self.timers.insert((at, cid));
            pending.timer = (at, timer);
        }
    }

    /// Runs the timer of a handshake, which replaces or removes that timer.
    fn run_timer(&mut self, cid: u64, now: Instant) {
        let pending = self
            .pending
            .get_mut(&cid)
            .expect("timers end with their handshakes");
        match pending.timer {
            (_, Timer::Greeting(deadline)) => {
                pending.on_wire(|it, wire| it.greet_if_silent(wire));
                self.set_timer(cid, deadline, Timer::Deadline);
                // A PROXY header may have been read, and may have ended the handshake.
                self.queue(cid);
            }
            (at, Timer::Deadline) if now.duration_since(at) >= LATE_MIN => {
                // If a step has ended after the deadline, the client had no time yet to answer it.
                pending.is_late = pending.last_transfer <= at;
                self.set_timer(cid, now + GRACE, Timer::End);
                self.queue(cid);
            }
            (_, Timer::Deadline | Timer::End) => self.end(cid, Handshake::time_out),
        }
    }

    /// Frees the place of a handshake for a waiting one. The handshake ends if it holds memory.
    fn take_place_from(&mut self, cid: u64) {
        let pending = self
            .pending
            .get_mut(&cid)
            .expect("places end with their handshakes");
        self.places.release(pending.place.take());
        if pending.handshake.holds_memory(pending.is_queued) {
            self.end(cid, |handshake| handshake.abort(TOO_SLOW));
        }
    }

    /// Ends a handshake with the result that `ending` returns.
    fn end(&mut self, cid: u64, ending: impl FnOnce(&mut Handshake) -> Ending) {
        let Some(mut pending) = self.pending.remove(&cid) else {
            return;
        };
        let connection = pending.handshake.connection();
        self.client_count -= usize::from(connection.kind == PortKind::Client);
        if let Some(surplus) = self.surplus.slot(connection.kind) {
            surplus.remove(&cid);
        }
        self.ids.remove(&pending.socket.token.index());
        self.timers.remove(&(pending.timer.0, cid));
        self.places.release(pending.place);
        if self.pending.is_empty() {
            // This frees the memory of the queues.
            (self.ready, self.new, self.places) = Default::default();
        }
        self.finished.push(Finished {
            ending: ending(&mut pending.handshake),
            socket: pending.socket,
            handshake: pending.handshake,
            start: pending.start,
        });
    }
}

fn name_of(it: &NewConnection) -> PeerName {
    PeerName::new(peer_of(it), it.cid, it.kind)
}

fn peer_of(connection: &NewConnection) -> SocketAddr {
    SocketAddr::new(connection.ip, connection.port)
}
