//! Client sockets of a shard, with and without layers such as TLS, and the engine's access to them.

use std::io::IoSlice;
use std::net::{Shutdown, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::{Credentials, Login, Nonce, User};
use gnatsd_core::client::{CloseReason, Transport};
use gnatsd_core::engine::{
    Batch, Edge, EngineConfig, Lane, Lanes, Level, LogLine, MovedConnection, Received, Sent,
    Transmit,
};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::route::{ClientUrls, Dial, Lookup};
use gnatsd_shards::{Io, SocketWrite, Token};
use rustix::io::Errno;

use super::PeerName;
use super::batch::{self, WriteBatch};
use super::handshakes::Handshake;
use super::lanes::ShardLanes;
use super::logins::{LoginRequest, LoginService};
use super::memory::ClientMemory;
use super::moves::MovePort;
use super::recheck::CertificateRecheck;
use super::rollout::LiveConfig;
use super::routes::{ClusterChange, RouteServices};
use super::stream::{Stream, Workspace, read_socket, sent};
use crate::auth::{Authenticator, Check};
use crate::listen::OpenCounts;
use crate::logging::wait_for_log;
use crate::tls::{PeerNames, Session};
use crate::websocket::{Sizes, WebSocket};

/// All client sockets of a shard, indexed by their token.
#[derive(Debug)]
pub(super) struct Sockets {
    slots: Vec<Option<Socket>>,
    pub(super) counts: Arc<OpenCounts>,
    pub(super) memory: Arc<ClientMemory>,
    pub(super) shard: usize,
    /// The shard's configuration. TLS handshakes in progress keep the configuration they started
    /// with.
    pub(super) config: LiveConfig,
    pub(super) logins: Arc<LoginService>,
    /// Services for connecting to peer servers. `None` except on the shard that owns the routes.
    pub(super) route_services: Option<RouteServices>,
    /// Buffers that the layers of all connections share.
    pub(super) workspace: Workspace,
    /// Connections whose layers hold input or its end. They are readable even if their sockets are
    /// empty.
    pub(super) readable: Vec<Token>,
    pub(super) batch: WriteBatch,
    /// Whether the last read may have left data in its socket, although it has returned less than
    /// the engine asked for.
    has_more_input: bool,
    pub(super) recheck: CertificateRecheck,
    pub(super) moves: MovePort,
    /// Time since its start after which the current turn is late.
    pub(super) late_time: Duration,
}

/// Client socket.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) stream: Rc<TcpStream>,
    pub(super) token: Token,
    /// Id of the connection.
    pub(super) cid: u64,
    /// Whether the connection is included in [`OpenCounts`]. Refused connections are not.
    pub(super) is_counted: bool,
    pub(super) stage: Stage,
}

/// Protocol state of a connection.
#[derive(Debug)]
pub(super) enum Stage {
    /// The connection uses the NATS protocol directly on its socket.
    Clear,
    /// The TLS or WebSocket handshake is in progress, and the connection has not been handed to the
    /// engine yet.
    Handshake(Box<Handshake>),
    /// The connection uses the NATS protocol over TLS, WebSocket or both.
    Layered(Stream),
}

impl Socket {
    /// Returns the layers of an established connection, if it has any.
    #[inline]
    pub(super) fn layers(&self) -> Option<&Stream> {
        match &self.stage {
            Stage::Layered(layers) => Some(layers),
            Stage::Clear | Stage::Handshake(_) => None,
        }
    }

    /// Returns the TLS session of an established connection, if it has one.
    pub(super) fn tls(&self) -> Option<&Session> {
        self.layers()?.tls()
    }

    /// Returns the transport of an established connection.
    pub(super) fn transport(&self) -> Transport {
        self.layers().map_or(Transport::Tcp, Stream::transport)
    }
}

impl Sockets {
    pub(super) fn new(
        config: LiveConfig,
        counts: Arc<OpenCounts>,
        memory: Arc<ClientMemory>,
        shard: usize,
        logins: Arc<LoginService>,
        moves: MovePort,
    ) -> Self {
        Sockets {
            slots: Vec::new(),
            workspace: Workspace::new(Sizes::new(config.current().engine.limits.payload_bytes_max)),
            counts,
            memory,
            shard,
            config,
            logins,
            route_services: None,
            readable: Vec::new(),
            batch: WriteBatch::default(),
            has_more_input: false,
            recheck: CertificateRecheck::default(),
            moves,
            late_time: Duration::MAX,
        }
    }

    pub(super) fn insert(&mut self, socket: Socket) {
        let at = socket.token.index();
        if self.slots.len() <= at {
            self.slots.resize_with(at + 1, || None);
        }
        self.slots[at] = Some(socket);
    }

    /// Returns an exclusive upper bound on the socket indices in use.
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    #[inline]
    pub(super) fn find(&self, at: usize) -> Option<&Socket> {
        self.slots.get(at)?.as_ref()
    }

    /// Returns the socket for `key` if the connection has no layers.
    #[inline]
    pub(super) fn find_clear(&self, key: ConnKey) -> Option<&TcpStream> {
        let socket = self.find(key.0 as usize)?;
        matches!(socket.stage, Stage::Clear).then_some(&socket.stream)
    }

    /// Returns the frames of a WebSocket connection without TLS.
    #[inline]
    pub(super) fn clear_websocket(&mut self, key: ConnKey) -> Option<&mut WebSocket> {
        self.with_layers(key)?.layers.clear_websocket()
    }

    #[inline]
    pub(super) fn find_mut(&mut self, at: usize) -> Option<&mut Socket> {
        self.slots.get_mut(at)?.as_mut()
    }

    pub(super) fn remove(&mut self, at: usize) -> Option<Socket> {
        let socket = self.slots.get_mut(at).and_then(Option::take);
        while let Some(None) = self.slots.last() {
            self.slots.pop();
        }
        if self.slots.len() < self.slots.capacity() / 4 {
            self.slots.shrink_to(self.slots.capacity() / 2);
        }
        socket
    }

    /// Returns a socket together with the buffers that its layers need.
    #[inline]
    pub(super) fn with_workspace(&mut self, at: usize) -> Option<(&mut Socket, &mut Workspace)> {
        let socket = self.slots.get_mut(at)?.as_mut()?;
        Some((socket, &mut self.workspace))
    }

    /// Returns all that a call of the layers of a connection needs, if it has layers.
    #[inline]
    fn with_layers(&mut self, key: ConnKey) -> Option<Layered<'_>> {
        let (socket, workspace) = self.with_workspace(key.0 as usize)?;
        let Stage::Layered(layers) = &mut socket.stage else {
            return None;
        };
        Some(Layered {
            layers,
            socket: &socket.stream,
            token: socket.token,
            cid: socket.cid,
            workspace,
        })
    }

    /// Decrements the open connection count, if the ended connection was included in it.
    pub(super) fn ended(&self, key: ConnKey) {
        if self.find(key.0 as usize).is_some_and(|s| s.is_counted) {
            self.counts.ended(self.shard);
        }
    }

    /// Writes the data that the layers of a connection hold, and waits for a writable socket if
    /// some is left.
    pub(super) fn flush_layers(&mut self, io: &mut impl Io, token: Token) {
        if let Some(it) = self.with_layers(key_of(token))
            && !it.layers.flush(it.socket, it.workspace)
        {
            io.arm_write(token);
        }
    }

    #[inline(never)]
    pub(super) fn send_through_layers(
        &mut self,
        io: &mut impl Io,
        key: ConnKey,
        slices: &[IoSlice<'_>],
    ) -> Sent {
        let Some(it) = self.with_layers(key) else {
            return Sent::Failed;
        };
        let sent = it.layers.send(it.socket, slices, it.workspace);
        if it.layers.has_unsent() {
            io.arm_write(it.token);
        }
        sent
    }

    #[inline(never)]
    fn receive_through_layers(
        &mut self,
        io: &mut impl Io,
        key: ConnKey,
        into: &mut [u8],
    ) -> Received {
        let Some(it) = self.with_layers(key) else {
            return Received::Failed;
        };
        let arrival = it.layers.receive(it.socket, into, it.workspace);
        // A layer may have answered something.
        if it.layers.has_unsent() {
            io.arm_write(it.token);
        }
        match arrival.received {
            Received::Bytes(_) | Received::Blocked if it.layers.has_input() => {
                let token = it.token;
                self.readable.push(token);
            }
            Received::Failed | Received::Invalid => {
                let name = |is_route| {
                    Some(PeerName::new(
                        it.socket.peer_addr().ok()?,
                        it.cid,
                        is_route,
                        it.layers.transport(),
                    ))
                };
                if let Some((violation, name)) =
                    arrival.violation.and_then(|v| Some((v, name(false)?)))
                {
                    log::error!("{name} - read error: {violation}");
                } else if let Some(text) = it.layers.tls().and_then(Session::refusal)
                    && let Some(name) = name(true)
                {
                    name.log_tls_error(text);
                }
            }
            _ => {}
        }
        self.has_more_input = arrival.has_more;
        arrival.received
    }
}

/// Connection with layers, and the buffers for them.
struct Layered<'a> {
    layers: &'a mut Stream,
    socket: &'a TcpStream,
    token: Token,
    cid: u64,
    workspace: &'a mut Workspace,
}

/// Returns the key that the engine uses for the connection with this token.
pub(super) fn key_of(token: Token) -> ConnKey {
    // The index of a token always fits, because a token is a `u32`.
    ConnKey(u32::try_from(token.index()).unwrap_or(u32::MAX))
}

pub(super) fn write_log(line: &LogLine) {
    let level = match line.level {
        Level::Error => log::Level::Error,
        Level::Warn => log::Level::Warn,
        Level::Info => log::Level::Info,
        Level::Debug => log::Level::Debug,
        Level::Trace => log::Level::Trace,
    };
    log::log!(level, "{}", line.text);
}

/// Gives the engine access to its shard's sockets and inter-shard queues.
pub(super) struct SocketEdge<'a, I> {
    pub(super) io: &'a mut I,
    pub(super) sockets: &'a mut Sockets,
    pub(super) lanes: &'a mut ShardLanes,
}

impl<I: Io> SocketEdge<'_, I> {
    /// Verifies a client's credentials by calling `check`. The closure receives the authenticator
    /// and, if certificate mapping is enabled, the names in the client's certificate.
    fn check_credentials(
        &self,
        key: ConnKey,
        check: impl FnOnce(&Authenticator, Option<&PeerNames>) -> Check,
    ) -> Login {
        let Some(socket) = self.socket(key) else {
            return Login::Refused(Default::default());
        };
        let config = self.sockets.config.current();
        let Some(port) = config.port(socket.transport()) else {
            return Login::Refused(Default::default());
        };
        let session = socket.tls().filter(|_| port.maps_certificates);
        let names = session.and_then(Session::peer_names);
        let request = LoginRequest {
            stream: &socket.stream,
            shard: self.sockets.shard,
            key,
            cid: socket.cid,
        };
        let check = check(&port.authenticator, names.as_ref());
        let timeout = port.authenticator.rules().timeout;
        self.sockets.logins.finish(check, request, timeout)
    }

    #[inline]
    fn socket(&self, key: ConnKey) -> Option<&Socket> {
        self.sockets.find(key.0 as usize)
    }

    fn shut_down(&mut self, key: ConnKey, how: Shutdown) {
        if let Some(socket) = self.sockets.find_mut(key.0 as usize) {
            if let Stage::Layered(layers) = &mut socket.stage {
                layers.close_tls(&socket.stream);
            }
            // This fails only if the client has already closed the connection.
            let _ = socket.stream.shutdown(how);
        }
    }
}

impl<I: Io> Lanes for SocketEdge<'_, I> {
    #[inline]
    fn entries(&self, lane: Lane) -> usize {
        self.lanes.entries(lane)
    }

    #[inline]
    fn room(&mut self, to: u16, lane: Lane) -> usize {
        self.lanes.room(to, lane)
    }

    #[inline]
    fn push(&mut self, to: u16, lane: Lane, batch: &mut Batch) {
        self.lanes.push(to, lane, batch);
    }

    #[inline]
    fn publish(&mut self) {
        self.lanes.publish();
    }

    #[inline]
    fn has_news(&self) -> bool {
        self.lanes.has_news()
    }

    #[inline]
    fn take(&mut self, from: u16, lane: Lane, batch: &mut Batch) -> bool {
        self.lanes.take(from, lane, batch)
    }

    #[inline]
    fn ask_room(&mut self, to: u16, lane: Lane) -> usize {
        self.lanes.ask_room(to, lane)
    }
}

impl<I: Io> Edge for SocketEdge<'_, I> {
    fn timestamp(&self, age: std::time::Duration) -> String {
        let now = jiff::Timestamp::now();
        now.checked_sub(age).unwrap_or(now).to_string()
    }

    #[inline]
    fn receive(&mut self, key: ConnKey, into: &mut [u8]) -> Received {
        let Some(socket) = self.sockets.find_clear(key) else {
            return self.sockets.receive_through_layers(self.io, key, into);
        };
        let result = read_socket(socket, into);
        self.sockets.has_more_input = false;
        match result {
            Ok(0) => Received::Eof,
            Ok(n) => Received::Bytes(n),
            Err(Errno::AGAIN) => Received::Blocked,
            Err(_) => Received::Failed,
        }
    }

    #[inline]
    fn has_more_input(&self) -> bool {
        self.sockets.has_more_input
    }

    #[inline]
    fn send(&mut self, key: ConnKey, slices: &[IoSlice<'_>]) -> Sent {
        let Some(socket) = self.sockets.find_clear(key) else {
            return self.sockets.send_through_layers(self.io, key, slices);
        };
        let mut write = SocketWrite::new(socket, slices);
        write.execute();
        sent(&write.result)
    }

    fn send_each(&mut self, transmits: &mut [Transmit<'_>]) {
        batch::send_each(self.io, self.sockets, transmits);
    }

    #[inline]
    fn take_read_overhead(&mut self) -> usize {
        self.sockets.workspace.take_work()
    }

    fn buffered_bytes_sent(&self, key: ConnKey) -> u64 {
        let layers = self.socket(key).and_then(Socket::layers);
        layers.map_or(0, Stream::sent_bytes)
    }

    #[inline]
    fn take_config(&mut self) -> Option<Arc<EngineConfig>> {
        if !self.sockets.config.is_next_ready() {
            return None;
        }
        let old = Arc::clone(self.sockets.config.current());
        let config = self.sockets.config.switch();
        let new = self.sockets.config.current();
        self.sockets.recheck.config_changed(&old, new);
        self.sockets.workspace.sizes = Sizes::new(new.engine.limits.payload_bytes_max);
        config
    }

    fn take_cookies(&mut self, key: ConnKey) -> Option<Credentials> {
        self.sockets.with_layers(key)?.layers.take_cookies()
    }

    fn log_in(&mut self, key: ConnKey, credentials: &Credentials, nonce: Option<&Nonce>) -> Login {
        self.check_credentials(key, |authenticator, names| {
            authenticator.check(credentials, nonce, names)
        })
    }

    fn log_in_again(
        &mut self,
        key: ConnKey,
        user: &Arc<User>,
        credentials: &Credentials,
        nonce: Option<&Nonce>,
    ) -> Login {
        let transport = self.socket(key).map_or(Transport::Tcp, Socket::transport);
        let previous = self.sockets.config.previous_users(transport);
        self.check_credentials(key, |authenticator, names| {
            authenticator.check_again(previous, user, credentials, nonce, names)
        })
    }

    fn arm_read(&mut self, key: ConnKey) {
        if let Some(token) = self.socket(key).map(|s| s.token) {
            self.io.arm_read(token);
        }
    }

    fn arm_write(&mut self, key: ConnKey) {
        if let Some(token) = self.socket(key).map(|s| s.token) {
            self.io.arm_write(token);
        }
    }

    fn ended(&mut self, key: ConnKey, _reason: CloseReason) {
        self.sockets.ended(key);
    }

    fn end_output(&mut self, key: ConnKey, reason: CloseReason) {
        if let Some(it) = self.sockets.with_layers(key) {
            it.layers.end_output(it.socket, reason, it.workspace);
        }
    }

    fn has_unsent(&self, key: ConnKey) -> bool {
        let layers = self.socket(key).and_then(Socket::layers);
        layers.is_some_and(Stream::has_unsent)
    }

    fn unacknowledged_bytes(&self, key: ConnKey) -> usize {
        let Some(socket) = self.socket(key) else {
            return 0;
        };
        usize::from(self.has_unsent(key)) + gnatsd_shards::unacknowledged_bytes(&socket.stream)
    }

    fn shutdown_write(&mut self, key: ConnKey) {
        self.shut_down(key, Shutdown::Write);
    }

    fn cut(&mut self, key: ConnKey) {
        self.shut_down(key, Shutdown::Both);
    }

    fn log(&mut self, lines: &mut Vec<LogLine>) {
        for line in lines.drain(..) {
            write_log(&line);
        }
        wait_for_log();
    }

    fn report_client_memory(&mut self, bytes: usize) -> usize {
        self.sockets.memory.report(self.sockets.shard, bytes)
    }

    fn is_turn_late(&self) -> bool {
        self.io.now().elapsed() > self.sockets.late_time
    }

    fn resolve(&mut self, lookup: Lookup) {
        if let Some(services) = &self.sockets.route_services {
            services.resolve(lookup);
        }
    }

    fn dial(&mut self, dial: Dial) {
        if let Some(services) = &self.sockets.route_services {
            services.dial(dial);
        }
    }

    fn announce_client_urls(&mut self, urls: &ClientUrls) {
        if let Some(services) = &self.sockets.route_services {
            services.announce(ClusterChange::ClientUrls(urls.clone()));
        }
    }

    fn announce_cluster_name(&mut self, name: &str) {
        if let Some(services) = &self.sockets.route_services {
            services.announce(ClusterChange::Name(name.to_owned()));
        }
    }

    fn send_connection(&mut self, key: ConnKey, to: u16, detach: impl FnOnce() -> MovedConnection) {
        self.sockets.send_away(self.io, (key, to), detach);
    }

    fn take_connection(&mut self) -> Option<(Option<ConnKey>, MovedConnection)> {
        self.sockets.take_in(self.io)
    }

    fn release(&mut self, key: ConnKey) {
        if let Some(socket) = self.sockets.remove(key.0 as usize) {
            self.io.detach(socket.token);
        }
    }
}
