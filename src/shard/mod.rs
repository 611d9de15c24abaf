//! Connects the engine of a shard to its sockets and its event loop.

mod batch;
pub mod clock;
mod config;
pub mod control;
mod handshakes;
pub mod lanes;
pub mod logins;
mod long_turns;
pub mod memory;
pub mod moves;
mod pace;
mod planted;
mod recheck;
mod rollout;
pub mod routes;
mod sockets;
mod stream;
pub mod summary;
pub mod system;
mod turn_cause;

use std::fmt;
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gnatsd_core::client::{CloseReason, Transport};
use gnatsd_core::engine::snapshot::Encryption;
use gnatsd_core::engine::{self, Batch, Engine, NewConnection};
use gnatsd_core::route::Dial;
use gnatsd_core::time::Time;
use gnatsd_shards::{Io, Next, Ready, Service, Token};

use crate::auth::new_nonce;
use crate::listen::{Accepted, OpenCounts};
use crate::tls::{HandshakeFirst, Session};
use clock::Clock;
pub use config::ShardConfig;
use control::{Control, LoginDecision, RouteReport, ShardReport};
use handshakes::{FinishedHandshake, Handshake, Handshakes};
use lanes::ShardLanes;
use logins::LoginService;
use long_turns::LongTurns;
use memory::ClientMemory;
use moves::{FlowReport, MovePort};
use pace::Pace;
use planted::PlantedPanic;
use recheck::CertificateRecheck;
use rollout::LiveConfig;
pub use rollout::{Rollout, roll_out};
use sockets::{Socket, SocketEdge, Sockets, Stage, key_of, write_log};
use system::{EventSender, SystemControl};
use turn_cause::TurnCause;

/// Per-shard service that connects the engine to its sockets and inter-shard queues.
#[derive(Debug)]
pub struct ShardIo {
    engine: Engine,
    sockets: Sockets,
    lanes: ShardLanes,
    handshakes: Handshakes,
    /// Handshakes that have finished in this turn. Empty between turns.
    finished_handshakes: Vec<FinishedHandshake>,
    clock: Clock,
    ready: Vec<Ready>,
    engine_ready: Vec<engine::Ready>,
    pace: Pace,
    long_turns: LongTurns,
    turn_cause: TurnCause,
    planted: PlantedPanic,
    /// Queue to the system account. `None` if the server has no such account.
    events: Option<EventSender>,
}

impl ShardIo {
    /// Creates the service for one shard. `engine` must use the same options as `config`.
    pub fn new(
        engine: Engine,
        config: &Arc<ShardConfig>,
        (lanes, moves): (gnatsd_shards::Lanes<Batch>, MovePort),
        clock: Clock,
        counts: Arc<OpenCounts>,
        memory: Arc<ClientMemory>,
        logins: Arc<LoginService>,
    ) -> Self {
        let shard = usize::from(engine.shard());
        ShardIo {
            planted: PlantedPanic::from_env(engine.shard()),
            lanes: ShardLanes::new(engine.shard(), lanes),
            sockets: Sockets::new(
                LiveConfig::new(config, engine.is_cluster_shard()),
                counts,
                memory,
                shard,
                logins,
                moves,
            ),
            engine,
            handshakes: Handshakes::default(),
            finished_handshakes: Vec::new(),
            clock,
            ready: Vec::new(),
            engine_ready: Vec::new(),
            pace: Pace::default(),
            long_turns: LongTurns::default(),
            turn_cause: TurnCause::default(),
            events: None,
        }
    }

    /// Starts serving a connection. `dial` is `Some` for outbound connections.
    fn open(&mut self, io: &mut impl Io, accepted: Accepted, dial: Option<Dial>) {
        self.poll_config(io);
        self.planted.count_connection();
        let Accepted {
            stream,
            cid,
            peer,
            transport,
            is_refused,
        } = accepted;
        let config = Arc::clone(self.sockets.config.current());
        let is_websocket = transport == Transport::WebSocket;
        // A reload may have removed the port since the connection was accepted.
        let port = config.port(transport);
        let Some(port) =
            port.filter(|_| !(is_websocket && is_refused) || self.handshakes.admits_surplus())
        else {
            return self.abandon(io, is_refused, dial, "no port");
        };
        let stream = Rc::new(stream);
        let token = match io.attach(Rc::clone(&stream)) {
            Ok(token) => token,
            Err(error) => {
                log::error!("{peer} - cid:{cid} - cannot watch connection: {error}");
                return self.abandon(io, is_refused, dial, &error.to_string());
            }
        };
        // Clients only need a nonce if a user logs in with a signature.
        let nonce = port.authenticator.wants_nonce().then(new_nonce);
        let socket = Socket {
            stream,
            token,
            cid,
            is_counted: !is_refused,
            stage: Stage::Clear,
        };
        // A refused TCP client gets its error message without TLS, because a handshake would only
        // cost time.
        if is_websocket || port.tls.is_some() && !is_refused {
            let handshake =
                self.handshakes
                    .begin(&config, transport, &socket, peer, nonce, io.now());
            return self.begin_handshake(io, socket, handshake, dial);
        }
        self.sockets.insert(socket);
        let opening = NewConnection {
            is_refused,
            nonce,
            dial: dial.map(|dial| dial.id),
            ..NewConnection::new(cid, peer.ip(), peer.port())
        };
        self.open_in_engine(io, token, opening);
    }

    /// Stores a new connection with its handshake, and starts that.
    fn begin_handshake(
        &mut self,
        io: &mut impl Io,
        mut socket: Socket,
        mut handshake: Handshake,
        dial: Option<Dial>,
    ) {
        let (config, token) = (Arc::clone(self.sockets.config.current()), socket.token);
        // A WebSocket client always speaks first, and the log names it only after its handshake.
        let Some(tls) = config
            .tls(Transport::Tcp)
            .filter(|_| handshake.transport == Transport::Tcp)
        else {
            socket.stage = Stage::Handshake(Box::new(handshake));
            self.sockets.insert(socket);
            return io.arm_read(token);
        };
        let (is_route, is_dialled) = (tls.routes.is_some(), dial.is_some());
        let name = PeerName::new(handshake.peer, socket.cid, is_route, Transport::Tcp);
        name.log_created();
        if let (Some(dial), Some(routes)) = (dial, &tls.routes) {
            handshake = handshake.dialled(dial.id, routes.connect(&dial.certificate_host));
        }
        socket.stage = Stage::Handshake(Box::new(handshake));
        self.sockets.insert(socket);
        if tls.handshake_first == HandshakeFirst::No {
            handshakes::send_info(&mut self.sockets, token);
        }
        name.debug(match (is_route, is_dialled) {
            (false, _) => "Starting TLS client connection handshake",
            (true, false) => "Starting TLS route server handshake",
            (true, true) => "Starting TLS route client handshake",
        });
        if is_dialled {
            self.handshakes.mark_ready(&mut self.sockets, token);
        } else {
            io.arm_read(token);
        }
    }

    /// Reports the failure of a new connection that is closed before it is served.
    fn abandon(&mut self, io: &impl Io, is_refused: bool, dial: Option<Dial>, error: &str) {
        if let Some(dial) = dial {
            let now = self.clock.time_at(io.now());
            self.engine.handle_failed_dial(dial.id, error, now);
        }
        if !is_refused {
            self.sockets.counts.ended(self.sockets.shard);
        }
    }

    /// Hands a connection to the engine.
    fn open_in_engine(&mut self, io: &mut impl Io, token: Token, opening: NewConnection) {
        let now = self.clock.time_at(io.now());
        let mut edge = SocketEdge {
            io,
            sockets: &mut self.sockets,
            lanes: &mut self.lanes,
        };
        self.engine.open(&mut edge, key_of(token), opening, now);
    }

    /// Runs a few handshake steps and hands the finished connections to the engine.
    ///
    /// Returns whether more steps are ready to run, and the next timer deadline.
    fn run_handshakes(&mut self, io: &mut impl Io) -> (bool, Option<Instant>) {
        if self.handshakes.free_if_idle() {
            return (false, None);
        }
        let start = Instant::now();
        self.poll_config(io);
        let mut finished_handshakes = std::mem::take(&mut self.finished_handshakes);
        self.handshakes
            .run_steps(io, &mut self.sockets, &mut finished_handshakes);
        let now = io.now();
        let next = self
            .handshakes
            .poll(&mut self.sockets, now, &mut finished_handshakes);
        for finished in finished_handshakes.drain(..) {
            self.finish_handshake(io, finished);
        }
        self.finished_handshakes = finished_handshakes;
        self.turn_cause.record("TLS handshakes", start);
        (self.handshakes.has_ready(), next)
    }

    fn finish_handshake(&mut self, io: &mut impl Io, finished: FinishedHandshake) {
        let FinishedHandshake {
            token,
            handshake,
            result,
        } = finished;
        self.poll_config(io);
        let Some(socket) = self.sockets.find(token.index()) else {
            return;
        };
        let config = self.sockets.config.current();
        let result = result.and_then(|()| recheck::check_new(socket, &handshake, config));
        let (cid, peer, transport) = (socket.cid, handshake.peer, handshake.transport);
        // A reload may have removed the port in this turn.
        let result = result.and_then(|()| config.port(transport).map(drop).ok_or_else(String::new));
        let name = PeerName::new(peer, cid, self.engine.is_cluster_shard(), transport);
        let suite = socket.tls().and_then(Session::suite_number);
        let is_first = !handshake.is_greeted;
        let opening = NewConnection {
            transport,
            forwarded_for: handshake.forwarded_for,
            is_refused: !socket.is_counted,
            encryption: suite.map(|suite| Encryption { suite, is_first }),
            nonce: handshake.nonce,
            is_greeted: handshake.is_greeted,
            misses_info: handshake.is_greeted
                && handshake.info() != config.engine.info_for(transport),
            is_logged: transport == Transport::Tcp,
            dial: handshake.dial,
            ..NewConnection::new(cid, peer.ip(), peer.port())
        };
        match result {
            Ok(()) => {
                if let Some(session) = socket.tls() {
                    name.debug("TLS handshake complete");
                    let (version, suite) = (session.version(), session.cipher());
                    name.debug(format_args!("TLS version {version}, cipher suite {suite}"));
                }
                self.sockets.flush_layers(io, token);
                self.open_in_engine(io, token, opening);
                // The session may already have received data behind the end of the handshake.
                self.engine_ready.push(readable(token));
            }
            // The handshakes have logged the reason.
            Err(_) if transport == Transport::WebSocket => self.discard(io, token),
            Err(text) => {
                name.log_tls_error(&text);
                name.log_closed();
                let (start, now) = (handshake.start, io.now());
                let time = |at| self.clock.time_at(at);
                let reason = CloseReason::TlsHandshakeFailure;
                self.engine
                    .record_failed_connection(&opening, reason, time(start), time(now));
                if let Some(dial) = handshake.dial {
                    let error = format!("{peer}: TLS handshake error: {text}");
                    self.engine.handle_failed_dial(dial, &error, time(now));
                }
                self.discard(io, token);
            }
        }
    }

    /// Closes a connection that has not been handed to the engine.
    fn discard(&mut self, io: &mut impl Io, token: Token) {
        self.sockets.ended(key_of(token));
        if let Some(socket) = self.sockets.remove(token.index()) {
            let _ = socket.stream.shutdown(Shutdown::Both);
        }
        io.detach(token);
    }

    fn finish_login(&mut self, io: &mut impl Io, decision: LoginDecision) {
        let now = self.clock.time_at(io.now());
        let mut edge = SocketEdge {
            io,
            sockets: &mut self.sockets,
            lanes: &mut self.lanes,
        };
        let LoginDecision { key, cid, login } = decision;
        self.engine
            .handle_login_result(&mut edge, key, cid, login, now);
    }

    /// Switches to new options if all shards have received them.
    fn poll_config(&mut self, io: &mut impl Io) {
        let now = self.clock.time_at(io.now());
        let mut edge = SocketEdge {
            io,
            sockets: &mut self.sockets,
            lanes: &mut self.lanes,
        };
        self.engine.poll_config(&mut edge, now);
    }

    /// Stores new options until all shards have received them.
    fn receive_config(&mut self, io: &mut impl Io, config: &Arc<ShardConfig>, rollout: Rollout) {
        let now = self.clock.time_at(io.now());
        let mut edge = SocketEdge {
            io,
            sockets: &mut self.sockets,
            lanes: &mut self.lanes,
        };
        self.engine.prepare_reconfiguration(&mut edge, now);
        self.sockets.config.receive(config, rollout);
    }

    fn close_clients(&mut self, io: &mut impl Io, ids: &[u64]) {
        let now = self.clock.time_at(io.now());
        let mut edge = SocketEdge {
            io,
            sockets: &mut self.sockets,
            lanes: &mut self.lanes,
        };
        self.engine.close_clients(&mut edge, ids, now);
    }

    fn serve_system(&mut self, io: &mut impl Io, request: SystemControl) {
        let now = self.clock.time_at(io.now());
        let mut edge = SocketEdge {
            io,
            sockets: &mut self.sockets,
            lanes: &mut self.lanes,
        };
        request.apply(&mut self.engine, &mut edge, &mut self.events, now);
    }

    /// Closes clients whose certificates are no longer trusted. Returns whether some certificates
    /// have not been checked yet.
    #[inline]
    fn recheck_certificates(&mut self, io: &mut impl Io, now: Time) -> bool {
        if !self.sockets.recheck.is_running() {
            return false;
        }
        let untrusted = CertificateRecheck::run(&mut self.sockets);
        let mut edge = SocketEdge {
            io,
            sockets: &mut self.sockets,
            lanes: &mut self.lanes,
        };
        for token in untrusted {
            self.engine.close_untrusted(&mut edge, key_of(token), now);
        }
        self.sockets.recheck.is_running()
    }

    /// Dispatches socket readiness events to the handshakes or the engine.
    fn dispatch_ready(&mut self, io: &mut impl Io) {
        io.take_ready(&mut self.ready);
        for token in self.sockets.readable.drain(..) {
            self.engine_ready.push(readable(token));
        }
        for ready in self.ready.drain(..) {
            let Some(socket) = self.sockets.find(ready.token.index()) else {
                continue;
            };
            match &socket.stage {
                Stage::Handshake(_) => {
                    self.handshakes.mark_ready(&mut self.sockets, ready.token);
                    continue;
                }
                Stage::Layered(_) if ready.writable => self.sockets.flush_layers(io, ready.token),
                Stage::Layered(_) | Stage::Clear => {}
            }
            self.engine_ready.push(engine::Ready {
                key: key_of(ready.token),
                readable: ready.readable,
                writable: ready.writable,
            });
        }
    }

    fn take_flows(&mut self, io: &impl Io) -> FlowReport {
        self.sockets.moves.begin_sample();
        FlowReport {
            shard: self.engine.shard(),
            owns_routes: self.engine.is_cluster_shard(),
            at: self.clock.time_at(io.now()),
            parked: io.stats().parked,
            flows: self.engine.take_flows(),
        }
    }

    /// Handles the control messages that have waited for a halt, until one begins the next.
    #[cold]
    fn resume_control(&mut self, io: &mut impl Io) {
        while !self.engine.is_moving()
            && let Some(message) = self.sockets.moves.take_deferred()
        {
            self.control(io, message);
        }
    }

    fn report(&mut self, io: &impl Io) -> ShardReport {
        let at = self.clock.time_at(io.now());
        // The monitor asks for a report every second.
        self.engine.refresh_subject_sample(at);
        let mut engine = self.engine.stats();
        if !self.engine.is_cluster_shard() {
            // Count connections in their handshake, too, because they have been accepted.
            engine.connections += self.handshakes.client_count() as u64;
            engine.connections_total += self.handshakes.client_count() as u64;
        }
        ShardReport {
            shard: self.engine.shard(),
            owns_routes: self.engine.is_cluster_shard(),
            at,
            engine,
            run: io.stats(),
            lane_depth: self.lanes.depth() as u64,
            longest_turn_cause: self.turn_cause.of_longest_turn(),
        }
    }
}

impl Service for ShardIo {
    type Control = Control;
    type Batch = Batch;

    fn control(&mut self, io: &mut impl Io, message: Control) {
        self.turn_cause.has_control_messages = true;
        // Sending a response fails if the requester has stopped waiting.
        match message {
            Control::Stop => self.engine.stop(self.clock.time_at(io.now())),
            // In particular, new options wait, so that a connection arrives under those it had.
            message if self.engine.is_moving() => self.sockets.moves.defer(message),
            Control::Move(moves) => self
                .engine
                .begin_moves(&moves, self.clock.time_at(io.now())),
            Control::Flows(to) => drop(to.try_send(self.take_flows(io))),
            #[cfg(feature = "mutants")]
            Control::Members(to) => drop(to.try_send(self.engine.members())),
            // Dropping the connection closes it.
            Control::Open(_) | Control::Dialled(_, Ok(_)) if self.engine.is_stopping() => {}
            Control::Open(accepted) => self.open(io, accepted, None),
            Control::Configure(config, rollout) => self.receive_config(io, &config, rollout),
            Control::StartRoutes(services) => {
                self.sockets.route_services = Some(services);
                self.engine.start_routes(self.clock.time_at(io.now()));
            }
            Control::Dialled(dial, Ok(accepted)) => self.open(io, accepted, Some(dial)),
            Control::Dialled(dial, Err(error)) => {
                let now = self.clock.time_at(io.now());
                self.engine.handle_failed_dial(dial.id, &error, now);
            }
            Control::Resolved(id, result) => {
                let result = result.as_deref().map_err(String::as_str);
                self.engine
                    .handle_lookup(id, result, self.clock.time_at(io.now()));
            }
            Control::Routes(to) => {
                let (open, down) = (self.engine.routes(), self.engine.down_routes());
                drop(to.try_send(RouteReport { open, down }));
            }
            Control::LoginDecided(decision) => self.finish_login(io, decision),
            Control::HandshakeStep(step) => {
                self.handshakes.finish_slow_step(&mut self.sockets, step);
            }
            Control::CheckCertificates => self.sockets.recheck.start(),
            Control::Stats(to) => drop(to.try_send(self.report(io))),
            Control::Connections(query, to) => {
                let now = self.clock.time_at(io.now());
                drop(to.try_send(self.engine.connections_page(&query, now)))
            }
            Control::Summary(query) => query.answer(&mut self.engine, self.clock.time_at(io.now())),
            Control::System(request) => self.serve_system(io, request),
            Control::KeepClosed(count) => self.engine.set_closed_max(count),
            Control::ClientIds(to) => drop(to.try_send(self.engine.client_ids())),
            Control::CloseSurplus(ids) => {
                let now = self.clock.time_at(io.now());
                let mut edge = SocketEdge {
                    io,
                    sockets: &mut self.sockets,
                    lanes: &mut self.lanes,
                };
                self.engine.close_surplus(&mut edge, ids, now);
            }
            Control::CloseClients(ids) => self.close_clients(io, &ids),
            Control::Subscriptions(from, limit, to) => {
                drop(to.try_send(self.engine.subscriptions_page(from, limit)));
            }
        }
    }

    fn turn(&mut self, io: &mut impl Io) -> Next {
        self.turn_cause.begin_turn(io.now());
        self.dispatch_ready(io);
        let is_moving = self.engine.is_moving();
        let (has_more, handshakes_at) = if is_moving || self.engine.is_stopping() {
            (false, None)
        } else {
            self.run_handshakes(io)
        };
        let now = self.clock.time_at(io.now());
        let has_more = !is_moving && self.recheck_certificates(io, now) || has_more;
        let work_max = self
            .pace
            .begin_turn(now, self.engine.has_quiet_clients(now));
        let time_outside_engine = self.turn_cause.time_outside_engine();
        self.sockets.late_time = time_outside_engine + pace::LATE_TIME;
        let mut edge = SocketEdge {
            io,
            sockets: &mut self.sockets,
            lanes: &mut self.lanes,
        };
        let next = self
            .engine
            .turn_within(&mut edge, &self.engine_ready, now, work_max);
        for line in self.engine.poll_log() {
            write_log(&line);
        }
        if let Some(events) = self.events.as_ref().filter(|_| self.engine.has_events()) {
            self.engine
                .poll_events()
                .into_iter()
                .for_each(|event| events.send(event));
        }
        if let Some(budget) = self.engine.used_budget() {
            let took = io.now().elapsed().saturating_sub(time_outside_engine);
            self.pace.record(now, budget, took);
        }
        // The log line about the end of a reload follows all others of it.
        if !self.engine.is_reconfiguring() {
            self.sockets.config.finish();
        }
        if self.engine.has_freed_much() | self.handshakes.has_freed_much() {
            self.sockets.memory.request_release();
        }
        self.engine_ready.clear();
        if self.engine.has_flows() {
            self.sockets.moves.announce_sample();
        }
        if is_moving {
            // The engine asks for another turn when its halt ends.
            self.resume_control(io);
        }
        let trim_at = self.lanes.trim(io.now());
        match next {
            engine::Next::Stop => Next::Stop,
            engine::Next::Again => Next::Again,
            engine::Next::Park(_) if has_more || !self.sockets.readable.is_empty() => Next::Again,
            engine::Next::Park(until) => {
                let until = until.map(|time| self.clock.instant_at(time));
                Next::Park(until.into_iter().chain(trim_at).chain(handshakes_at).min())
            }
        }
    }

    fn has_inbound(&self) -> bool {
        self.lanes.has_inbound() || self.sockets.config.is_next_ready()
    }

    fn yield_interval(&self) -> Option<Duration> {
        self.pace.yield_interval()
    }

    fn longest_turn(&mut self, took: Duration) {
        let part = self.engine.largest_turn_part();
        self.turn_cause.record_longest_turn(took, part);
    }

    fn long_turn(&mut self, took: Duration) {
        // Long turns delay nobody any more.
        if self.engine.is_stopping() {
            return;
        }
        let line = self
            .long_turns
            .line(self.engine.shard(), took, Instant::now());
        if let Some(line) = line {
            log::warn!("{line}");
        }
    }
}

/// Creates a synthetic readable event, for a connection that may have data even though its socket
/// is empty.
fn readable(token: Token) -> engine::Ready {
    engine::Ready {
        key: key_of(token),
        readable: true,
        writable: false,
    }
}

/// Log prefix for a connection that has not been handed to the engine yet. It shows the address and
/// id in the engine's format.
#[derive(Clone, Copy, Debug)]
struct PeerName {
    peer: SocketAddr,
    cid: u64,
    /// Whether the peer is another server.
    is_route: bool,
    transport: Transport,
}

impl PeerName {
    fn new(peer: SocketAddr, cid: u64, is_route: bool, transport: Transport) -> Self {
        PeerName {
            peer,
            cid,
            is_route,
            transport,
        }
    }

    fn debug(self, text: impl fmt::Display) {
        log::debug!("{self} - {text}");
    }

    fn log_created(self) {
        if self.is_route {
            log::info!("{self} - Route connection created");
        } else {
            self.debug("Client connection created");
        }
    }

    /// Logs that the TLS handshake has failed.
    fn log_tls_error(self, text: &str) {
        let kind = if self.is_route { "route " } else { "" };
        log::error!("{self} - TLS {kind}handshake error: {text}");
    }

    fn log_closed(self) {
        let kind = if self.is_route { "Router" } else { "Client" };
        self.debug(format_args!("{kind} connection closed"));
    }
}

impl fmt::Display for PeerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.transport {
            _ if self.is_route => "rid",
            Transport::Tcp => "cid",
            Transport::WebSocket => "wid",
        };
        let (ip, port) = (self.peer.ip(), self.peer.port());
        write!(f, "{ip}:{port} - {kind}:{}", self.cid)
    }
}
