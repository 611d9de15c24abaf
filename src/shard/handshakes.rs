//! Handshakes of new connections: their scheduling, their timeouts and how many run at once. A
//! handshake consists of TLS, of the HTTP exchange that starts WebSocket, or of both.
//!
//! TLS costs as much CPU time as a few thousand messages. Each turn therefore runs only a few
//! handshake steps, in the order in which clients have sent data, and the number of handshakes in
//! progress is limited. Steps with slow keys run on other threads. If many clients connect at once,
//! their handshakes take longer, and other connections are hardly affected. A client that sends
//! nothing costs no more than its socket. An incomplete `ClientHello` or HTTP request costs no more
//! than the memory for its bytes.
//!
//! Each handshake has one deadline, which the client cannot extend. Data that the client sent in
//! time is still processed if this process was stopped or very busy when the deadline passed.

mod exchange;
mod hello;
mod helpers;
mod places;
mod websocket;

use std::collections::{BTreeMap, VecDeque};
use std::io::{Read, Write};
use std::mem;
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gnatsd_core::auth::Nonce;
use gnatsd_core::client::Transport;
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::route::DialId;
use gnatsd_shards::{Io, Token};

use self::exchange::{Exchange, FailureLog};
use self::hello::{HandshakeStream, Hello, HelloState, is_silent};
use self::helpers::Prepared;
pub(super) use self::helpers::{HandshakeHelpers, SlowStep};
use self::places::{PlaceAction, Places};
use super::config::ShardConfig;
use super::sockets::{Socket, Sockets, Stage};
use super::stream::{Stream, Workspace};
use crate::tls::{HandshakeFirst, Scratch, Session, Step};
use crate::websocket::Refusal;

/// Maximum number of TLS handshake steps per event loop turn. Together they take about 0.5 ms with
/// ECDSA keys.
const STEPS_PER_TURN: usize = 4;
/// Time budget per turn for starting TLS handshake steps. A step count alone is not enough, because
/// one signature with a large RSA key takes longer than [`STEPS_PER_TURN`] ECDSA steps.
const STEPS_TIME: Duration = Duration::from_micros(500);
/// Maximum number of handshake steps a shard may have pending on helper threads. At the limit,
/// other handshakes wait with their input unread.
const STEPS_AWAY_MAX: usize = 16;
/// How late the shard must be in noticing a handshake timeout for the handshake to get a [`GRACE`]
/// period.
const LATE_MIN: Duration = Duration::from_millis(100);
/// Grace period for a handshake whose timeout was detected late, measured from detection. It allows
/// for processing data that has already arrived, plus one more round trip.
const GRACE: Duration = Duration::from_secs(1);
/// Approximate memory freed by a failed handshake, in bytes, excluding buffered TLS records.
const FAILED_BYTES: usize = 4096;
/// Minimum amount of memory, in bytes, that failed handshakes must free before it is returned to
/// the system.
const FREED_BYTES_MIN: usize = 8 * 1024 * 1024;
/// Maximum number of WebSocket handshakes on a shard that only serve to tell a client that the
/// server has too many connections. Further such clients are closed at once.
const SURPLUS_MAX: usize = 256;
/// Error message for a handshake timeout.
const TIMED_OUT: &str = "i/o timeout";
/// Error message for a client that sends non-TLS data instead of a handshake.
const NOT_TLS: &str = "tls: first record does not look like a TLS handshake";
/// Error message for a stalled handshake that is aborted to make room for waiting ones.
const TOO_SLOW: &str = "too slow, and others are waiting";

/// State of a new connection until it is handed to the engine.
#[derive(Debug)]
pub(super) struct Handshake {
    /// Configuration in effect when the handshake started.
    config: Arc<ShardConfig>,
    pub(super) peer: SocketAddr,
    pub(super) transport: Transport,
    /// Address for which a proxy claims to connect.
    pub(super) forwarded_for: Option<IpAddr>,
    pub(super) nonce: Option<Nonce>,
    pub(super) start: Instant,
    /// Outbound connection attempt that produced this connection. `None` for inbound connections.
    pub(super) dial: Option<DialId>,
    /// Whether INFO has been sent, in plaintext before TLS or with the response of WebSocket.
    pub(super) is_greeted: bool,
    /// Whether the handshake is queued in [`Handshakes::ready`] or waiting for a concurrency slot.
    is_ready: bool,
    /// Whether the TLS handshake has started.
    is_tls: bool,
    /// Whether the handshake is past its deadline and will end unless its next step transfers data.
    /// A transfer clears the flag, leaving [`GRACE`] as the only limit.
    is_late: bool,
    /// When the handshake last sent or received data.
    last_transfer: Instant,
    /// Whether the handshake holds a concurrency slot. See [`Places`].
    has_place: bool,
    /// Whether this handshake's steps are slow enough to run on a helper thread. See
    /// [`HandshakeHelpers`].
    is_slow: bool,
    /// Whether the TLS session is currently held by a helper thread.
    is_away: bool,
    hello: Hello,
    /// Setup error that will fail the handshake at its next step.
    start_error: Option<String>,
    /// TLS session. For inbound connections, this is `None` until the first TLS record arrives.
    session: Option<Box<Session>>,
    /// HTTP exchange of a WebSocket client. It starts after TLS, and takes over its session.
    exchange: Option<Exchange>,
}

/// Finished handshake. Its socket is already in [`Stage::Layered`] or [`Stage::Clear`].
#[derive(Debug)]
pub(super) struct FinishedHandshake {
    pub(super) token: Token,
    pub(super) handshake: Box<Handshake>,
    /// Outcome of the handshake. On failure, holds the reason for closing the connection.
    pub(super) result: Result<(), String>,
}

/// Handshakes in progress on one shard.
#[derive(Debug, Default)]
pub(super) struct Handshakes {
    /// Handshakes that can continue, oldest first.
    ready: VecDeque<Token>,
    /// Token of each handshake, by its deadline and connection id.
    deadlines: BTreeMap<(Instant, u64), Token>,
    /// End of the grace period for each overdue handshake, with its token and connection id. Sorted
    /// by time.
    final_deadlines: VecDeque<(Instant, Token, u64)>,
    /// Deadlines for falling back to a plaintext INFO if a client has not started TLS, each with
    /// the token and connection id. Sorted by time.
    info_deadlines: VecDeque<(Instant, Token, u64)>,
    places: Places,
    /// Number of handshake steps pending on helper threads.
    steps_away: usize,
    /// Number of connections whose handshake has not finished.
    count: usize,
    /// Number of those connections that are on the WebSocket port.
    websocket_count: usize,
    /// Number of those connections that exceed the limit of connections.
    surplus_count: usize,
    failures: FailureLog,
    /// Memory freed by failed handshakes since it was last returned to the system, in bytes.
    freed: usize,
}

impl Handshakes {
    /// Returns the number of TCP clients that have not been handed to the engine yet. What connects
    /// to the WebSocket port counts as a client only after its handshake.
    pub(super) fn client_count(&self) -> usize {
        self.count - self.websocket_count
    }

    /// Returns whether a further client beyond the limit of connections may have a handshake.
    pub(super) fn admits_surplus(&self) -> bool {
        self.surplus_count < SURPLUS_MAX
    }

    /// Frees unused memory and returns `true` if no handshake is in progress.
    pub(super) fn free_if_idle(&mut self) -> bool {
        let rests = self.count == 0;
        if rests && !self.deadlines.is_empty() {
            *self = Handshakes {
                freed: self.freed,
                steps_away: self.steps_away,
                failures: self.failures,
                ..Handshakes::default()
            };
        }
        rests
    }

    /// Registers the handshake of a new connection. The caller stores the returned state in
    /// [`Stage::Handshake`].
    pub(super) fn begin(
        &mut self,
        config: &Arc<ShardConfig>,
        transport: Transport,
        socket: &Socket,
        peer: SocketAddr,
        nonce: Option<Nonce>,
        now: Instant,
    ) -> Handshake {
        let (token, cid) = (socket.token, socket.cid);
        let tls = config.tls(transport);
        self.count += 1;
        self.websocket_count += usize::from(transport == Transport::WebSocket);
        self.surplus_count += usize::from(!socket.is_counted);
        self.deadlines
            .insert((now + config.handshake_timeout(transport), cid), token);
        if let Some(HandshakeFirst::After(wait)) = tls.map(|tls| tls.handshake_first) {
            self.info_deadlines.push_back((now + wait, token, cid));
        }
        Handshake {
            config: Arc::clone(config),
            peer,
            transport,
            forwarded_for: None,
            nonce,
            start: now,
            dial: None,
            is_greeted: false,
            is_ready: false,
            is_tls: false,
            is_late: false,
            last_transfer: now,
            has_place: false,
            is_slow: tls.is_some_and(|tls| tls.routes.is_none() && tls.server.is_slow()),
            is_away: false,
            hello: Hello::default(),
            start_error: None,
            session: None,
            exchange: tls.is_none().then(|| Exchange::new(None)),
        }
    }

    /// Queues a handshake whose socket has become ready.
    pub(super) fn mark_ready(&mut self, sockets: &mut Sockets, token: Token) {
        if let Some(handshake) = handshake_at(sockets, token.index())
            && !handshake.is_ready
        {
            handshake.is_ready = true;
            self.ready.push_back(token);
        }
    }

    /// Returns whether a handshake can continue without waiting for its socket.
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty() && self.steps_away < STEPS_AWAY_MAX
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

    /// Runs up to [`STEPS_PER_TURN`] handshake steps and appends the finished handshakes to `done`.
    pub(super) fn run_steps(
        &mut self,
        io: &mut impl Io,
        sockets: &mut Sockets,
        done: &mut Vec<FinishedHandshake>,
    ) {
        self.end_overdue(sockets, io.now(), done);
        let begin = Instant::now();
        for _ in 0..STEPS_PER_TURN {
            let Some(token) = self
                .ready
                .pop_front_if(|_| self.steps_away < STEPS_AWAY_MAX)
            else {
                return;
            };
            if let Some(result) = self.step(io, sockets, token) {
                self.end(sockets, token, result, done);
            }
            if begin.elapsed() >= STEPS_TIME {
                return;
            }
        }
    }

    /// Ends the handshakes that have timed out. If the shard noticed a timeout late, that handshake
    /// is queued for one last step instead.
    fn end_overdue(
        &mut self,
        sockets: &mut Sockets,
        now: Instant,
        done: &mut Vec<FinishedHandshake>,
    ) {
        while let Some((&(at, cid), &token)) = self.deadlines.first_key_value() {
            let handshake = find(sockets, token, cid);
            if handshake.is_some() && at > now {
                break;
            }
            self.deadlines.pop_first();
            let Some(handshake) = handshake else { continue };
            if now.duration_since(at) < LATE_MIN {
                let result = handshake.timeout_result();
                self.end(sockets, token, result, done);
                continue;
            }
            // If a step has ended after the deadline, the client had no time yet to answer it.
            handshake.is_late = handshake.last_transfer <= at;
            self.final_deadlines.push_back((now + GRACE, token, cid));
            self.mark_ready(sockets, token);
        }
    }

    /// Runs one step of a handshake. Returns its result if it has finished, and `None` if it
    /// continues.
    fn step(
        &mut self,
        io: &mut impl Io,
        sockets: &mut Sockets,
        token: Token,
    ) -> Option<Result<(), String>> {
        let socket = sockets.find(token.index())?;
        let (stream, cid) = (Rc::clone(&socket.stream), socket.cid);
        let handshake = handshake_at(sockets, token.index())?;
        handshake.is_ready = false;
        if handshake.is_away {
            return None;
        }
        if handshake.exchange.is_none() {
            let transport = handshake.transport;
            match self.step_tls(io, sockets, token, (&stream, cid))? {
                Ok(()) if transport == Transport::WebSocket => self.begin_exchange(sockets, token),
                result => return Some(result),
            }
        }
        self.step_exchange(io, sockets, token, (&stream, cid))
    }

    /// Runs one step of a TLS handshake. The return value is the same as for [`step`](Self::step).
    fn step_tls(
        &mut self,
        io: &mut impl Io,
        sockets: &mut Sockets,
        token: Token,
        (mut stream, cid): (&TcpStream, u64),
    ) -> Option<Result<(), String>> {
        let handshake = handshake_at(sockets, token.index())?;
        let config = Arc::clone(&handshake.config);
        let tls = config.tls(handshake.transport)?;
        if let Some(text) = handshake.start_error.take() {
            return Some(Err(text));
        }
        if handshake.session.is_none() {
            match handshake.hello.poll(stream) {
                HelloState::NoData if handshake.is_late => {
                    return Some(handshake.timeout_result());
                }
                HelloState::NoData => {
                    io.arm_read(token);
                    return None;
                }
                HelloState::Partial => {
                    handshake.is_tls = true;
                    handshake.is_late = false;
                    io.arm_read(token);
                    return None;
                }
                HelloState::Ready => {
                    handshake.is_tls = true;
                    if !self.places.take(handshake, token, cid, io.now()) {
                        handshake.is_ready = true;
                        return None;
                    }
                    handshake.session = Some(Box::new(tls.server.session()));
                }
                HelloState::Closed if handshake.is_tls => {
                    return Some(Err("unexpected EOF".to_owned()));
                }
                HelloState::Closed => return Some(Err("EOF".to_owned())),
                HelloState::Clear if tls.is_optional => return Some(Ok(())),
                HelloState::Clear if handshake.transport == Transport::WebSocket => {
                    self.refuse(io, sockets, token, (stream, cid), &Refusal::without_tls());
                    return None;
                }
                HelloState::Clear => {
                    // Closing a socket with unread data resets the connection, so read the data
                    // first.
                    let _ = stream.read(&mut [0; 4096]);
                    return Some(Err(NOT_TLS.to_owned()));
                }
            }
        }
        if handshake.is_slow
            && let ControlFlow::Break(result) = self.step_elsewhere(io, sockets, token)
        {
            return result;
        }
        step_here(io, sockets, token, stream)
    }

    /// Offloads the next handshake step to a helper thread if it may be slow.
    ///
    /// Returns `Continue` if the shard must run the step itself, or `Break` with the value for
    /// [`step`](Self::step) to return.
    fn step_elsewhere(
        &mut self,
        io: &mut impl Io,
        sockets: &mut Sockets,
        token: Token,
    ) -> ControlFlow<Option<Result<(), String>>> {
        let (helpers, shard) = (Arc::clone(&sockets.logins), sockets.shard);
        let Some(socket) = sockets.find(token.index()) else {
            return ControlFlow::Break(None);
        };
        let (stream, cid) = (Rc::clone(&socket.stream), socket.cid);
        let Some((handshake, scratch)) = with_scratch(sockets, token.index()) else {
            return ControlFlow::Break(None);
        };
        match SlowStep::prepare(handshake, &stream, token, cid) {
            Prepared::Fast => return ControlFlow::Continue(()),
            Prepared::Blocked { .. } if handshake.is_late => {
                return ControlFlow::Break(Some(handshake.timeout_result()));
            }
            Prepared::Blocked { wants_write: true } => io.arm_write(token),
            Prepared::Blocked { wants_write: false } => io.arm_read(token),
            Prepared::Slow(step) => {
                (handshake.is_away, handshake.is_late) = (true, false);
                self.steps_away += 1;
                if let Err(mut step) = helpers.run_handshake_step(shard, step) {
                    step.run(scratch);
                    self.finish_slow_step(sockets, step);
                }
            }
        }
        ControlFlow::Break(None)
    }

    /// Continues a handshake after a step that ran on another thread.
    pub(super) fn finish_slow_step(&mut self, sockets: &mut Sockets, step: SlowStep) {
        self.steps_away -= 1;
        let socket = sockets.find(step.token.index());
        let stream = socket.map(|socket| Rc::clone(&socket.stream));
        // The handshake may have timed out meanwhile.
        let (Some(stream), Some(handshake)) = (stream, find(sockets, step.token, step.cid)) else {
            return;
        };
        let mut session = step.session;
        if let Some(Step::Failed(text)) = step.result {
            // If the socket does not accept the alert now, the client does not receive it.
            let _ = session.flush(&mut &*stream);
            handshake.start_error = Some(text);
        }
        handshake.session = Some(session);
        handshake.is_away = false;
        self.mark_ready(sockets, step.token);
    }

    /// Ends a handshake, appends its result to `done` and passes its concurrency slot to a waiting
    /// handshake.
    fn end(
        &mut self,
        sockets: &mut Sockets,
        token: Token,
        result: Result<(), String>,
        done: &mut Vec<FinishedHandshake>,
    ) {
        let Some(socket) = sockets.find_mut(token.index()) else {
            return;
        };
        let mut handshake = match mem::replace(&mut socket.stage, Stage::Clear) {
            Stage::Handshake(handshake) => handshake,
            other => {
                socket.stage = other;
                return;
            }
        };
        self.count = self.count.saturating_sub(1);
        self.surplus_count -= usize::from(!socket.is_counted);
        if handshake.transport == Transport::WebSocket {
            self.websocket_count -= 1;
            if let Err(text) = &result {
                self.log_failure(&handshake, text);
            }
        }
        let (session, exchange) = (handshake.session.take(), handshake.exchange.take());
        if result.is_err() {
            self.freed += exchange.map_or(0, |exchange| exchange.head_bytes());
            let session_bytes = session.as_ref().map(|s| s.buffered_bytes() + FAILED_BYTES);
            self.freed += handshake.hello.buffered_bytes() + session_bytes.unwrap_or(0);
        } else if let Some(mut exchange) = exchange {
            socket.stage = Stage::Layered(mem::take(exchange.stream_mut()));
        } else if session.is_some() {
            socket.stage = Stage::Layered(Stream::new(session));
        }
        if handshake.has_place {
            self.ready.extend(self.places.reassign(sockets));
        }
        done.push(FinishedHandshake {
            token,
            handshake,
            result,
        });
    }

    /// Runs the timers that are due, and returns the time of the next one.
    ///
    /// The timers send INFO to clients that have not started TLS, end handshakes that have timed
    /// out, and reassign concurrency slots to waiting handshakes.
    pub(super) fn poll(
        &mut self,
        sockets: &mut Sockets,
        now: Instant,
        done: &mut Vec<FinishedHandshake>,
    ) -> Option<Instant> {
        while let Some(&(at, token, cid)) = self.info_deadlines.front() {
            let is_waiting = |h: &mut Handshake| !h.is_tls && !h.is_greeted;
            let waits = find(sockets, token, cid).is_some_and(is_waiting);
            if waits && at > now {
                break;
            }
            self.info_deadlines.pop_front();
            // A client that has sent data has started by itself, even if the data has not been
            // processed yet.
            let is_silent = sockets
                .find(token.index())
                .is_some_and(|s| is_silent(&s.stream));
            if waits && is_silent {
                send_info(sockets, token);
            }
        }
        while let Some(&(at, token, cid)) = self.final_deadlines.front() {
            let result = find(sockets, token, cid).map(|h| h.timeout_result());
            if result.is_some() && at > now {
                break;
            }
            self.final_deadlines.pop_front();
            let Some(result) = result else { continue };
            self.end(sockets, token, result, done);
        }
        let place_at = loop {
            match self.places.check_oldest(sockets, now) {
                PlaceAction::Wait(until) => break until,
                PlaceAction::Release => self.ready.extend(self.places.reassign(sockets)),
                PlaceAction::Abort(token) => {
                    self.end(sockets, token, Err(TOO_SLOW.to_owned()), done)
                }
            }
        };
        let lists = [&self.info_deadlines, &self.final_deadlines];
        let next = lists.into_iter().filter_map(VecDeque::front);
        let timeout = self.deadlines.keys().next().map(|&(at, _)| at);
        next.map(|&(at, ..)| at)
            .chain(timeout)
            .chain(place_at)
            .min()
    }
}

impl Handshake {
    /// Marks the handshake as belonging to an outgoing connection to another server. Such a
    /// handshake starts without waiting for data, and is exempt from the limit on handshakes in
    /// progress.
    ///
    /// If `session` is an error, the handshake fails with that error text.
    pub(super) fn dialled(self, dial: DialId, session: Result<Session, String>) -> Self {
        let (session, start_error) = match session {
            Ok(session) => (Some(Box::new(session)), None),
            Err(text) => (None, Some(text)),
        };
        Handshake {
            dial: Some(dial),
            is_tls: true,
            start_error,
            session,
            ..self
        }
    }

    /// Returns the INFO that the client has received or will receive during the handshake.
    pub(super) fn info(&self) -> &ServerInfo {
        self.config.engine.info_for(self.transport)
    }

    /// Returns the result of a handshake that has timed out.
    fn timeout_result(&self) -> Result<(), String> {
        let is_optional = self
            .config
            .tls(self.transport)
            .is_some_and(|tls| tls.is_optional);
        // If TLS is optional, a client that has received INFO may stay silent for a while.
        if is_optional && !self.is_tls {
            Ok(())
        } else {
            Err(TIMED_OUT.to_owned())
        }
    }
}

/// Runs a TLS handshake step on the shard's own thread. The return value is the same as for
/// [`Handshakes::step`].
fn step_here(
    io: &mut impl Io,
    sockets: &mut Sockets,
    token: Token,
    stream: &TcpStream,
) -> Option<Result<(), String>> {
    let (handshake, scratch) = with_scratch(sockets, token.index())?;
    let session = handshake.session.as_mut()?;
    let mut wire = HandshakeStream {
        hello: &mut handshake.hello,
        stream,
        has_transferred: false,
    };
    let step = session.handshake(&mut wire, scratch);
    if wire.has_transferred {
        (handshake.is_late, handshake.last_transfer) = (false, Instant::now());
    }
    match step {
        Step::Done => return Some(Ok(())),
        Step::Failed(text) => return Some(Err(text)),
        Step::Blocked { .. } if handshake.is_late => {
            return Some(handshake.timeout_result());
        }
        Step::Blocked { wants_write: true } => io.arm_write(token),
        Step::Blocked { wants_write: false } => io.arm_read(token),
    }
    None
}

/// Sends INFO in plaintext. A new socket always has room for the whole line, so a short write shuts
/// the connection down.
pub(super) fn send_info(sockets: &mut Sockets, token: Token) {
    let Some(socket) = sockets.find_mut(token.index()) else {
        return;
    };
    let cid = socket.cid;
    let Stage::Handshake(handshake) = &mut socket.stage else {
        return;
    };
    handshake.is_greeted = true;
    let line = handshake
        .info()
        .line(cid, handshake.peer.ip(), handshake.nonce.as_ref());
    if !matches!((&*socket.stream).write(&line), Ok(n) if n == line.len()) {
        let _ = socket.stream.shutdown(Shutdown::Both);
    }
}

/// Returns the handshake on the socket with index `at`.
fn handshake_at(sockets: &mut Sockets, at: usize) -> Option<&mut Handshake> {
    with_scratch(sockets, at).map(|(handshake, _)| handshake)
}

/// Returns the handshake for the socket at index `at`, along with the shared TLS scratch buffers.
fn with_scratch(sockets: &mut Sockets, at: usize) -> Option<(&mut Handshake, &mut Scratch)> {
    with_workspace(sockets, at).map(|(handshake, workspace)| (handshake, &mut workspace.tls))
}

/// Returns the handshake for the socket at index `at`, along with the buffers of all layers.
fn with_workspace(sockets: &mut Sockets, at: usize) -> Option<(&mut Handshake, &mut Workspace)> {
    let (socket, workspace) = sockets.with_workspace(at)?;
    match &mut socket.stage {
        Stage::Handshake(handshake) => Some((handshake, workspace)),
        Stage::Clear | Stage::Layered(_) => None,
    }
}

/// Returns the handshake of connection `cid`, or `None` if it has ended. Tokens are reused, so the
/// token alone does not identify the connection.
fn find(sockets: &mut Sockets, token: Token, cid: u64) -> Option<&mut Handshake> {
    let is_same = sockets.find(token.index()).is_some_and(|s| s.cid == cid);
    if is_same {
        handshake_at(sockets, token.index())
    } else {
        None
    }
}
