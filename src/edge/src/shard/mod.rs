//! Connects the engine of a shard to its sockets and its event loop.

mod batch;
mod blocking;
pub mod clock;
mod config;
pub mod control;
mod edge;
pub mod fetch;
mod gateway_dial;
mod handshake;
mod handshakes;
mod hub_dial;
pub mod lanes;
mod layers;
mod link_owners;
pub mod links;
pub mod login_queue;
pub mod logins;
mod long_turns;
pub mod members;
pub mod memory;
pub mod move_lock;
pub mod moves;
mod newcomers;
mod pace;
mod peer_name;
mod planted;
mod recheck;
mod rollout;
mod routes;
mod server_socket;
mod sockets;
mod start;
pub mod summary;
pub mod system;
mod turn_cause;

use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use gnatsd_access::auth::new_nonce;
use gnatsd_access::websocket::Sizes;
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{self, Batch, Engine, NewConnection};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::leaf::HubGreeting;
use gnatsd_core::port::PortKind;
use gnatsd_core::route::{Dial, DialId};
use gnatsd_core::time::Time;
use gnatsd_shards::{Io, Next, Ready, Service, Token};

use crate::listen::{Accepted, OpenCounts};
use batch::WriteBatch;
use clock::Clock;
pub use config::ShardConfig;
use control::{Control, FlowReport, InboxSearch, LoginDecision, RouteReport, ShardReport};
use edge::{Services, SocketEdge, write_log};
use handshake::{Ending, Part};
pub use handshakes::HandshakeHelpers;
use handshakes::{Finished, Handshakes};
use lanes::ShardLanes;
use layers::Layers;
use links::{LinkControl, LinkOwner, Links};
use logins::LoginService;
use long_turns::LongTurns;
use members::MemberPort;
use memory::ClientMemory;
use moves::MovePort;
use newcomers::Newcomers;
use pace::Pace;
use planted::PlantedPanic;
use recheck::CertificateRecheck;
use rollout::LiveConfig;
pub use rollout::roll_out;
use server_socket::ServerSocket;
use sockets::{Socket, Sockets, key_of};
pub use start::start;
use system::{EventSender, SystemControl};
use turn_cause::TurnCause;

/// Per-shard service that connects the engine to its sockets and inter-shard queues.
#[derive(Debug)]
struct ShardService {
    engine: Engine,
    sockets: Sockets,
    lanes: ShardLanes,
    services: Services,
    handshakes: Handshakes,
    newcomers: Newcomers,
    clock: Clock,
    ready: Vec<Ready>,
    engine_ready: Vec<engine::Ready>,
    pace: Pace,
    long_turns: LongTurns,
    turn_cause: TurnCause,
    planted: PlantedPanic,
    /// Queue to the system account. `None` if the server has no such account.
    events: Option<EventSender>,
    /// Way to the streams. `None` except on the shard that owns the routes of a member.
    member: Option<MemberPort>,
    /// Handles of all shards if this one owns the links.
    shards: Vec<gnatsd_shards::Handle<Control>>,
    /// Whether the spare shard may still lack older interest of this one.
    is_joining: bool,
}

impl ShardService {
    /// Creates the service for one shard. `engine` must use the same options as `config`.
    fn new(
        engine: Engine,
        config: &Arc<ShardConfig>,
        (lanes, moves): (ShardLanes, MovePort),
        clock: Clock,
        counts: Arc<OpenCounts>,
        memory: Arc<ClientMemory>,
        (logins, helpers): (Arc<LoginService>, Arc<HandshakeHelpers>),
    ) -> Self {
        let shard = usize::from(engine.shard());
        let sizes = Sizes::new(config.engine.limits.payload_bytes_max);
        ShardService {
            planted: PlantedPanic::from_env(engine.shard()),
            lanes,
            sockets: Sockets::new(counts, shard, sizes),
            services: Services {
                config: LiveConfig::new(config),
                logins,
                memory,
                moves,
                routes: None,
                recheck: CertificateRecheck::default(),
                batch: WriteBatch::default(),
                late_time: Duration::MAX,
            },
            handshakes: Handshakes::new(shard, helpers),
            newcomers: Newcomers::default(),
            engine,
            clock,
            ready: Vec::new(),
            engine_ready: Vec::new(),
            pace: Pace::default(),
            long_turns: LongTurns::default(),
            turn_cause: TurnCause::default(),
            events: None,
            member: None,
            shards: Vec::new(),
            is_joining: false,
        }
    }

    /// Returns the engine with the edge and the time that its methods take.
    #[inline]
    fn parts<'a, I: Io>(&'a mut self, io: &'a mut I) -> (&'a mut Engine, SocketEdge<'a, I>, Time) {
        let now = self.clock.time_at(io.now());
        let edge = SocketEdge {
            io,
            sockets: &mut self.sockets,
            lanes: &mut self.lanes,
            services: &mut self.services,
        };
        (&mut self.engine, edge, now)
    }

    /// Starts serving a connection. `dial` is `Some` for outbound connections.
    fn open(&mut self, io: &mut impl Io, accepted: Accepted, dial: Option<Dial>) {
        self.poll_config(io);
        self.planted.count_connection();
        let Accepted {
            stream,
            cid,
            peer,
            kind,
            is_refused,
        } = accepted;
        let config = Arc::clone(self.services.config.current());
        let is_websocket = kind == PortKind::WebSocket;
        // A reload may have removed the port since the connection was accepted.
        let Some(port) = config.port(kind) else {
            return self.abandon(io, (kind, is_refused), dial, "no port");
        };
        let socket = match Socket::attach(io, stream, (cid, kind), !is_refused) {
            Ok(socket) => socket,
            Err(error) => {
                log::error!("{peer} - cid:{cid} - cannot watch connection: {error}");
                return self.abandon(io, (kind, is_refused), dial, &error.to_string());
            }
        };
        let connection = NewConnection {
            kind,
            is_refused,
            nonce: port.sends_nonce.then(new_nonce),
            dial: dial.as_ref().map(|dial| dial.id),
            ..NewConnection::new(cid, peer.ip(), peer.port())
        };
        // A refused TCP client gets its error message without TLS, because a handshake would only
        // cost time.
        if is_websocket || (port.tls.is_some() || port.accepts_proxy_header) && !is_refused {
            return self.handshakes.begin(io, &config, socket, connection, dial);
        }
        let key = self.sockets.insert(socket, Layers::default());
        self.pass_to_engine(io, key, connection);
    }

    /// Lets the engine serve a connection whose socket is ready for the protocol.
    fn pass_to_engine(&mut self, io: &mut impl Io, key: ConnKey, connection: NewConnection) {
        let overdue = match connection.kind {
            kind @ (PortKind::Route | PortKind::Leaf | PortKind::Gateway) => {
                self.newcomers.add(kind, key, connection.cid)
            }
            _ => None,
        };
        let (engine, mut edge, now) = self.parts(io);
        if let Some((key, cid)) = overdue {
            engine.end_if_silent(key, cid, now);
        }
        engine.open(&mut edge, key, connection, now);
    }

    /// Reports the failure of a new connection that is closed before it is served.
    fn abandon(
        &mut self,
        io: &impl Io,
        (kind, is_refused): (PortKind, bool),
        dial: Option<Dial>,
        error: &str,
    ) {
        if let Some(dial) = dial {
            let now = self.clock.time_at(io.now());
            self.engine.handle_failed_dial(dial.id, error, now);
        }
        let Sockets { counts, shard, .. } = &self.sockets;
        if kind == PortKind::WebSocket {
            counts.end_upgrade(*shard, !is_refused, false);
        } else if !is_refused {
            counts.ended(*shard);
        }
    }

    /// Runs a few handshake steps and hands the finished connections to the engine.
    ///
    /// Returns whether more steps are ready to run, and the next timer deadline.
    fn run_handshakes(&mut self, io: &mut impl Io) -> (bool, Option<Instant>) {
        if self.handshakes.is_idle() {
            return (false, None);
        }
        let start = Instant::now();
        self.poll_config(io);
        let (config, scratch) = (
            self.services.config.current(),
            &mut self.sockets.workspace.tls,
        );
        let next = self.handshakes.run(io, config, scratch);
        for finished in self.handshakes.take_finished() {
            self.finish_handshake(io, finished);
        }
        self.turn_cause.record("TLS handshakes", start);
        (self.handshakes.has_ready(), next)
    }

    /// Hands a connection to the engine after its handshake, or closes it.
    fn finish_handshake(&mut self, io: &mut impl Io, finished: Finished) {
        self.poll_config(io);
        let (token, mut socket) = (finished.socket.token, finished.socket);
        let config = self.services.config.current();
        let (mut connection, ending) = finished.handshake.finish(finished.ending, config);
        self.handshakes
            .record_ending(&connection, &ending, io.now());
        if connection.kind == PortKind::WebSocket {
            let sockets = &self.sockets;
            let is_client = matches!(ending, Ending::Open(_)) && !connection.is_websocket_leaf;
            socket.is_counted =
                sockets
                    .counts
                    .end_upgrade(sockets.shard, socket.is_counted, is_client);
            connection.is_refused = !socket.is_counted;
        }
        match ending {
            Ending::Open(layers) if connection.is_websocket_leaf => {
                // The driver may keep its descriptor until it has cancelled its polls.
                if let Ok(stream) = socket.stream.try_clone() {
                    io.detach(token);
                    return self.handshakes.pass_on(ServerSocket::new(
                        stream,
                        layers,
                        PortKind::Leaf,
                        connection,
                    ));
                }
            }
            Ending::Open(layers) => {
                if connection.is_websocket_device {
                    (connection.kind, socket.kind) = (PortKind::Mqtt, PortKind::Mqtt);
                }
                let key = self.sockets.insert(socket, layers);
                self.sockets.flush_layers(io, token);
                self.pass_to_engine(io, key, connection);
                // The session may already have received data behind the end of the handshake.
                return self.engine_ready.push(readable(token));
            }
            // What connects to the WebSocket port is a client only after its handshake.
            Ending::Failed(failure) if connection.kind != PortKind::WebSocket => {
                let [start, now] = [finished.start, io.now()].map(|at| self.clock.time_at(at));
                let reason = match failure.part {
                    Part::Proxy => CloseReason::ProtocolViolation,
                    Part::Tls | Part::Upgrade => CloseReason::TlsHandshakeFailure,
                };
                self.engine
                    .record_failed_connection(&connection, reason, start, now);
                if let Some(dial) = connection.dial {
                    let peer = SocketAddr::new(connection.ip, connection.port);
                    let error = format!("{peer}: TLS handshake error: {}", failure.reason);
                    self.engine.handle_failed_dial(dial, &error, now);
                }
            }
            Ending::Failed(_) | Ending::Refused => {}
        }
        self.sockets.ended(&socket);
        let _ = socket.stream.shutdown(Shutdown::Both);
        io.detach(token);
    }

    /// Starts serving a leaf node from the WebSocket port.
    fn open_leaf(&mut self, io: &mut impl Io, leaf: ServerSocket) {
        self.poll_config(io);
        if self.engine.is_stopping() || self.services.config.current().websocket_leaves().is_none()
        {
            return;
        }
        match leaf.attach(io, &mut self.sockets) {
            Ok((key, connection)) => self.pass_to_engine(io, key, connection),
            Err(error) => log::error!("cannot watch the connection of a leaf node: {error}"),
        }
    }

    /// Starts serving a connection to a hub.
    fn open_to_hub(
        &mut self,
        io: &mut impl Io,
        id: DialId,
        (socket, greeting): (ServerSocket, HubGreeting),
    ) {
        self.poll_config(io);
        if self.engine.is_stopping() {
            return;
        }
        let (engine, mut edge, now) = self.parts(io);
        match socket.attach(edge.io, edge.sockets) {
            Ok((key, connection)) => engine.open_to_hub(&mut edge, key, connection, greeting, now),
            Err(error) => engine.handle_failed_hub_dial(id, &error.to_string(), now),
        }
    }

    /// Starts serving a connection to another cluster, or reports why there is none.
    fn open_to_cluster(
        &mut self,
        io: &mut impl Io,
        id: DialId,
        opened: Result<Box<ServerSocket>, String>,
    ) {
        self.poll_config(io);
        if self.engine.is_stopping() {
            return;
        }
        let (engine, mut edge, now) = self.parts(io);
        match opened.and_then(|it| {
            it.attach(edge.io, edge.sockets)
                .map_err(|it| it.to_string())
        }) {
            Ok((key, connection)) => engine.open(&mut edge, key, connection, now),
            Err(error) => engine.handle_failed_gateway_dial(id, &error, now),
        }
    }

    /// Switches to new options if all shards have received them.
    fn poll_config(&mut self, io: &mut impl Io) {
        let (engine, mut edge, now) = self.parts(io);
        engine.poll_config(&mut edge, now);
    }

    /// Reports that the options are applied, if they are.
    fn finish_rollout(&mut self) {
        self.is_joining = self.is_joining && !self.engine.has_announced();
        if !self.is_joining && self.engine.is_configured() {
            self.services.config.finish();
        }
    }

    /// Carries out a request of the system account.
    fn serve_system(&mut self, io: &mut impl Io, request: SystemControl) {
        let (engine, mut edge, now) = self.parts(io);
        match request {
            SystemControl::Report(to) => {
                engine.record_events();
                self.events = Some(to);
            }
            SystemControl::FindUser(cid, to) => {
                if let Some(user) = engine.user_of(cid) {
                    let _ = to.try_send(user);
                }
            }
            SystemControl::MemberLeaves(id) => engine.mark_member_leaving(&id),
            SystemControl::Kick(cid, to) => {
                if engine.kick(&mut edge, cid, now) {
                    let _ = to.try_send(Ok(()));
                }
            }
            SystemControl::SendLameDuck(cid, to) => {
                if let Some(is_sent) = engine.send_lame_duck(cid, now) {
                    let error = "client does not support Lame Duck Mode or is not ready to \
                                 receive the notification";
                    let _ = to.try_send(is_sent.then_some(()).ok_or(error));
                }
            }
        }
    }

    /// Handles a message for the links.
    fn serve_links(&mut self, io: &mut impl Io, owner: LinkOwner, message: LinkControl) {
        let (config, now) = (
            &*self.services.config.current().engine,
            self.clock.time_at(io.now()),
        );
        match (message, self.sockets.links.of_owner(owner)) {
            (LinkControl::Commands(commands), Some(links)) => {
                for command in commands {
                    let reserve = || {
                        let token = io.lend_token();
                        (key_of(token), token)
                    };
                    if let Some(token) =
                        links.execute(reserve, (&mut self.engine, config), command, now)
                    {
                        io.return_token(token);
                    }
                }
            }
            (LinkControl::Flush(flushed), Some(links)) => links.port_mut().await_flush(flushed),
            (LinkControl::Inboxes(inboxes), Some(links)) => links.add_inboxes(inboxes),
            (_, None) => {}
        }
    }

    /// Hands the output of the links to their owners. Returns whether another turn is needed.
    #[inline(never)]
    fn hand_over(&mut self, io: &mut impl Io) -> bool {
        let (engine, mut edge, now) = self.parts(io);
        // A message can arrive before a change of interest that its publisher has seen confirmed.
        let is_outdated = edge.sockets.links.active().iter().any(Links::has_news)
            && engine::Lanes::has_news(&edge);
        if is_outdated {
            engine.update_interest(&mut edge);
        }
        let mut needs_turn = false;
        let mut searches = Vec::new();
        for links in edge.sockets.links.active() {
            needs_turn |= links.end_turn(engine, now);
            searches.extend(links.take_searches());
        }
        edge.sockets.links.deactivate_idle();
        for (shard, replies) in searches {
            let owner = self.shards[0].clone();
            let search = Control::FindInboxes(InboxSearch { replies, owner });
            // Sending fails only while the server stops, which answers all questions.
            let _ = self.shards[usize::from(shard)].send(search);
        }
        needs_turn || is_outdated
    }

    /// Closes clients whose certificates are no longer trusted. Returns whether some certificates
    /// have not been checked yet.
    #[inline]
    fn recheck_certificates(&mut self, io: &mut impl Io) -> bool {
        if !self.services.recheck.is_running() {
            return false;
        }
        let services = &mut self.services;
        for key in services
            .recheck
            .run(&self.sockets, services.config.current())
        {
            let (engine, mut edge, now) = self.parts(io);
            engine.close_untrusted(&mut edge, key, now);
        }
        self.services.recheck.is_running()
    }

    /// Dispatches socket readiness events to the handshakes or the engine.
    fn dispatch_ready(&mut self, io: &mut impl Io) {
        io.take_ready(&mut self.ready);
        for links in self.sockets.links.active() {
            links.begin_turn(&self.engine, &mut self.engine_ready);
        }
        for token in self.sockets.readable.drain(..) {
            self.engine_ready.push(readable(token));
        }
        for ready in self.ready.drain(..) {
            if self.sockets.find(key_of(ready.token)).is_none() {
                self.handshakes.mark_ready(ready.token);
                continue;
            }
            if ready.writable {
                self.sockets.flush_layers(io, ready.token);
            }
            self.engine_ready.push(engine::Ready {
                key: key_of(ready.token),
                readable: ready.readable,
                writable: ready.writable,
            });
        }
    }

    fn take_flows(&mut self, io: &impl Io) -> FlowReport {
        self.services.moves.begin_sample();
        FlowReport {
            shard: self.engine.shard(),
            owns_routes: self.engine.is_cluster_shard(),
            at: self.clock.time_at(io.now()),
            parked: io.stats().parked,
            flows: self.engine.take_flows(),
        }
    }

    /// Handles the control messages that have waited for a halt, or defers them again.
    #[cold]
    fn resume_control(&mut self, io: &mut impl Io) {
        for message in self.services.moves.take_deferred() {
            self.control(io, message);
        }
    }

    /// Passes the events of a turn to the streams. They are dropped if no streams run.
    #[inline(never)]
    fn pass_route_events(&mut self) {
        let events = self.engine.take_route_events();
        if let Some(member) = &self.member {
            member.hand_over(events);
        }
    }

    fn report(&mut self, io: &impl Io) -> ShardReport {
        let at = self.clock.time_at(io.now());
        // The monitor asks for a report every second.
        self.engine.refresh_subject_sample(at);
        let mut engine = self.engine.stats();
        engine.client_memory += self.sockets.input_bytes() as u64;
        // Count connections in their handshake, too, because they have been accepted.
        engine.connections += self.handshakes.client_count() as u64;
        engine.connections_total += self.handshakes.client_count() as u64;
        ShardReport {
            shard: self.engine.shard(),
            owns_routes: self.engine.is_cluster_shard(),
            at,
            engine,
            run: io.stats(),
            lane_depth: self.lanes.depth() as u64,
            refused_origins: self.handshakes.refused_origins(),
            longest_turn_cause: self.turn_cause.of_longest_turn(),
        }
    }
}

impl Service for ShardService {
    type Control = Control;
    type Batch = Batch;

    fn control(&mut self, io: &mut impl Io, message: Control) {
        self.turn_cause.has_control_messages = true;
        if message.must_wait(&self.engine) {
            return self.services.moves.defer(message);
        }
        let (engine, mut edge, now) = self.parts(io);
        // Sending a response fails if the requester has stopped waiting.
        match message {
            Control::Stop => engine.stop(now),
            Control::Move(moves) => engine.begin_moves(&moves),
            Control::AwaitMoves(running) => drop(running),
            Control::Flows(to) => drop(to.try_send(self.take_flows(io))),
            Control::Members(to) => drop(to.try_send(engine.members())),
            // Dropping the connection closes it.
            Control::Open(_) | Control::Dialled(_, Ok(_)) if engine.is_stopping() => {}
            Control::Open(accepted) => self.open(io, accepted, None),
            Control::Configure(config, rollout) => {
                engine.prepare_reconfiguration(&mut edge, now);
                self.services.config.receive(&config, rollout);
            }
            Control::JoinSpare => {
                engine.join_spare();
                self.is_joining = true;
            }
            Control::StartRoutes(routes) => {
                edge.services.routes = Some(routes);
                engine.start_routes(now);
            }
            Control::StartMember(port) => self.member = Some(port),
            Control::RouteCommands(all) => {
                all.run(|it| engine.execute_route_command(&mut edge, it, now))
            }
            Control::Dialled(dial, Ok(accepted)) => self.open(io, accepted, Some(dial)),
            Control::Dialled(dial, Err(error)) => engine.handle_failed_dial(dial.id, &error, now),
            Control::DialledHub(id, Ok(opened)) => self.open_to_hub(io, id, *opened),
            Control::DialledHub(id, Err(error)) => engine.handle_failed_hub_dial(id, &error, now),
            Control::DialledGateway(id, opened) => self.open_to_cluster(io, id, opened),
            Control::OpenLeaf(leaf) => self.open_leaf(io, *leaf),
            Control::Resolved(id, result) => {
                engine.handle_lookup(id, result.as_deref().map_err(String::as_str), now);
            }
            Control::Routes(to) => drop(to.try_send(RouteReport::new(engine, now))),
            Control::ForgetMissingMembers => engine.forget_missing_members(),
            Control::LoginDecided(LoginDecision { key, cid, login }) => {
                engine.handle_login_result(&mut edge, key, cid, login, now);
            }
            Control::StartLinks(port, shards) => {
                self.sockets.links.add(port);
                self.shards = shards;
            }
            Control::FindInboxes(search) => search.run(engine, now),
            Control::HandshakeStep(step) => self.handshakes.resume(step),
            Control::CheckCertificates => self.services.recheck.start(),
            Control::Stats(to) => drop(to.try_send(self.report(io))),
            Control::Connections(query, to) => {
                drop(to.try_send(engine.connections_page(&query, now)));
            }
            Control::Summary(query) => query.answer(engine, edge.sockets, now),
            Control::System(request) => self.serve_system(io, request),
            Control::Links(owner, message) => self.serve_links(io, owner, message),
            Control::KeepClosed(count) => engine.set_closed_max(count),
            Control::ClientIds(to) => drop(to.try_send(engine.client_ids())),
            Control::CloseSurplus(ids) => engine.close_surplus(&mut edge, ids, now),
            Control::CloseClients(ids) => engine.close_clients(&mut edge, &ids, now),
            Control::Subscriptions(from, limit, to) => {
                drop(to.try_send(engine.subscriptions_page(from, limit)));
            }
        }
    }

    fn turn(&mut self, io: &mut impl Io) -> Next {
        self.turn_cause.begin_turn(io.now());
        self.dispatch_ready(io);
        let is_moving = self.engine.is_moving();
        let (has_more, handshakes_at) = if self.engine.is_halted() || self.engine.is_stopping() {
            (false, None)
        } else {
            self.run_handshakes(io)
        };
        let now = self.clock.time_at(io.now());
        let has_more = !is_moving && self.recheck_certificates(io) || has_more;
        let work_max = self
            .pace
            .begin_turn(now, self.engine.has_quiet_clients(now));
        let time_outside_engine = self.turn_cause.time_outside_engine();
        self.services.late_time = time_outside_engine + pace::LATE_TIME;
        let mut edge = SocketEdge {
            io,
            sockets: &mut self.sockets,
            lanes: &mut self.lanes,
            services: &mut self.services,
        };
        let next = self
            .engine
            .turn_within(&mut edge, &self.engine_ready, now, work_max);
        if self.engine.is_cluster_shard() {
            self.pass_route_events();
        }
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
        if self.services.config.is_unfinished() {
            self.finish_rollout();
        }
        if self.engine.has_freed_much() | self.handshakes.has_freed_much() {
            self.services.memory.request_release();
        }
        self.engine_ready.clear();
        if self.engine.has_flows() {
            self.services.moves.announce_sample();
        }
        if is_moving && !self.engine.is_halted() {
            // The engine asks for another turn when it handles input again.
            self.resume_control(io);
        }
        let has_more = self.sockets.links.has_active() && self.hand_over(io) || has_more;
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
        self.lanes.has_inbound() || self.services.config.is_next_ready()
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
