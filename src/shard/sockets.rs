//! Client sockets of a shard, with and without TLS, and the engine's access to them.

use std::io::{self, IoSlice};
use std::mem;
use std::net::{Shutdown, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::{Credentials, Login, Nonce, User};
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{
    Batch, Edge, EngineConfig, Lane, Lanes, Level, LogLine, Received, Sent, Transmit,
};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::route::{ClientUrls, Dial, Lookup};
use gnatsd_shards::{Io, SocketWrite, Token};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use super::PeerName;
use super::handshakes::Handshake;
use super::lanes::ShardLanes;
use super::logins::{LoginRequest, LoginService};
use super::memory::ClientMemory;
use super::recheck::CertificateRecheck;
use super::rollout::LiveConfig;
use super::routes::{ClusterChange, RouteServices};
use crate::auth::{Authenticator, Check};
use crate::listen::OpenCounts;
use crate::logging::wait_for_log;
use crate::tls::{PeerNames, Scratch, Session};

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
    /// Scratch buffers shared by all of the shard's TLS sessions. They hold no data between calls.
    pub(super) scratch: Scratch,
    /// TLS connections with buffered plaintext or a pending EOF. They are readable even if their
    /// sockets are empty.
    pub(super) tls_readable: Vec<Token>,
    /// Reusable allocation for the writes in [`SocketEdge::send_each`]. Empty between calls.
    writes: Vec<SocketWrite<'static>>,
    /// TLS processing cost not yet reported to the engine, expressed as an equivalent number of
    /// copied bytes.
    hidden_work: usize,
    pub(super) recheck: CertificateRecheck,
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
    /// The connection uses the NATS protocol without TLS.
    Clear,
    /// The TLS handshake is in progress, and the connection has not been handed to the engine yet.
    Handshake(Box<Handshake>),
    /// The connection uses the NATS protocol over TLS.
    Tls(Box<Session>),
}

impl Sockets {
    pub(super) fn new(
        config: LiveConfig,
        counts: Arc<OpenCounts>,
        memory: Arc<ClientMemory>,
        shard: usize,
        logins: Arc<LoginService>,
    ) -> Self {
        Sockets {
            slots: Vec::new(),
            counts,
            memory,
            shard,
            config,
            logins,
            route_services: None,
            scratch: Scratch::default(),
            tls_readable: Vec::new(),
            writes: Vec::new(),
            hidden_work: 0,
            recheck: CertificateRecheck::default(),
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

    /// Returns the socket for `key` if it is a plaintext connection.
    #[inline]
    fn find_clear(&self, key: ConnKey) -> Option<&Socket> {
        self.find(key.0 as usize)
            .filter(|socket| matches!(socket.stage, Stage::Clear))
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

    /// Returns a socket together with the buffers that its TLS session needs.
    #[inline]
    pub(super) fn with_scratch(&mut self, at: usize) -> Option<(&mut Socket, &mut Scratch)> {
        let socket = self.slots.get_mut(at)?.as_mut()?;
        Some((socket, &mut self.scratch))
    }

    /// Decrements the open connection count, if the ended connection was included in it.
    pub(super) fn ended(&self, key: ConnKey) {
        if self.find(key.0 as usize).is_some_and(|s| s.is_counted) {
            self.counts.ended(self.shard);
        }
    }

    /// Flushes a TLS session's buffered ciphertext to its socket.
    ///
    /// Returns `false` if some data is left. The caller must then wait until the socket is writable
    /// again.
    pub(super) fn flush_tls(&mut self, at: usize) -> bool {
        let Some(socket) = self.find_mut(at) else {
            return true;
        };
        match &mut socket.stage {
            // The next read or write reports an error of the socket.
            Stage::Tls(session) if session.has_unsent() => {
                session.flush(&mut &*socket.stream).unwrap_or(true)
            }
            _ => true,
        }
    }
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

/// Converts the result of a socket write to the engine's `Sent` type.
#[inline]
fn sent(result: &io::Result<usize>) -> Sent {
    match result {
        Ok(n) => Sent::Bytes(*n),
        Err(e) if e.kind() == io::ErrorKind::WouldBlock => Sent::Blocked,
        Err(_) => Sent::Failed,
    }
}

/// Clears `writes` and reuses its allocation for a vector with a different lifetime.
fn recycle<'a>(mut writes: Vec<SocketWrite<'_>>) -> Vec<SocketWrite<'a>> {
    writes.clear();
    // The standard library reuses the memory, because the types have the same size.
    writes.into_iter().map_while(|_| None).collect()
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
        let names = match &socket.stage {
            Stage::Tls(session) if config.maps_certificates => session.peer_names(),
            _ => None,
        };
        let request = LoginRequest {
            stream: &socket.stream,
            shard: self.sockets.shard,
            key,
            cid: socket.cid,
        };
        let check = check(&config.authenticator, names.as_ref());
        let timeout = config.engine.auth.timeout;
        self.sockets.logins.finish(check, request, timeout)
    }

    #[inline]
    fn socket(&self, key: ConnKey) -> Option<&Socket> {
        self.sockets.find(key.0 as usize)
    }

    /// Reads decrypted data until `into` is full or no more is available. The engine takes a partly
    /// filled buffer to mean that the socket is empty.
    fn receive_under_tls(&mut self, key: ConnKey, into: &mut [u8]) -> Received {
        let tls_readable = &mut self.sockets.tls_readable;
        let Some(Some(socket)) = self.sockets.slots.get_mut(key.0 as usize) else {
            return Received::Failed;
        };
        let Stage::Tls(session) = &mut socket.stage else {
            return Received::Blocked;
        };
        let scratch = &mut self.sockets.scratch;
        let mut filled = 0;
        let result = loop {
            match session.receive(&mut &*socket.stream, &mut into[filled..], scratch) {
                Ok(0) => break Received::Eof,
                Ok(n) => filled += n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break Received::Blocked,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => {
                    if let (Some(text), Ok(peer)) = (session.refusal(), socket.stream.peer_addr()) {
                        PeerName::new(peer, socket.cid, true).log_tls_error(text);
                    }
                    break Received::Failed;
                }
            }
            if filled == into.len() || !session.has_plaintext() {
                break Received::Bytes(filled);
            }
        };
        self.sockets.hidden_work += session.take_work();
        if filled == 0 {
            return result;
        }
        // Report the connection as readable again, because its socket may stay silent. The next
        // read returns the remaining data or the end of the stream.
        if session.has_plaintext() || matches!(result, Received::Eof | Received::Failed) {
            tls_readable.push(socket.token);
        }
        Received::Bytes(filled)
    }

    fn send_under_tls(&mut self, key: ConnKey, slices: &[IoSlice<'_>]) -> Sent {
        let Some((socket, scratch)) = self.sockets.with_scratch(key.0 as usize) else {
            return Sent::Failed;
        };
        let Stage::Tls(session) = &mut socket.stage else {
            return Sent::Blocked;
        };
        let sent = loop {
            match session.send(&mut &*socket.stream, slices, scratch) {
                Ok(n) => break Sent::Bytes(n),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break Sent::Blocked,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break Sent::Failed,
            }
        };
        if session.has_unsent() {
            self.io.arm_write(socket.token);
        }
        sent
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
    #[inline]
    fn receive(&mut self, key: ConnKey, into: &mut [u8]) -> Received {
        let Some(socket) = self.socket(key) else {
            return Received::Failed;
        };
        if !matches!(socket.stage, Stage::Clear) {
            return self.receive_under_tls(key, into);
        }
        loop {
            // A direct system call avoids the checks of the C library for thread cancellation.
            return match recv(&socket.stream, &mut *into, RecvFlags::empty()) {
                Ok((0, _)) => Received::Eof,
                Ok((n, _)) => Received::Bytes(n),
                Err(Errno::AGAIN) => Received::Blocked,
                Err(Errno::INTR) => continue,
                Err(_) => Received::Failed,
            };
        }
    }

    #[inline]
    fn send(&mut self, key: ConnKey, slices: &[IoSlice<'_>]) -> Sent {
        let Some(socket) = self.socket(key) else {
            return Sent::Failed;
        };
        if !matches!(socket.stage, Stage::Clear) {
            return self.send_under_tls(key, slices);
        }
        let mut write = SocketWrite::new(&socket.stream, slices);
        write.execute();
        sent(&write.result)
    }

    fn send_each(&mut self, transmits: &mut [Transmit<'_>]) {
        let mut writes = recycle(mem::take(&mut self.sockets.writes));
        for transmit in &mut *transmits {
            // TLS encrypts the data into its own buffers.
            if self.sockets.find_clear(transmit.key).is_none() {
                transmit.sent = self.send(transmit.key, transmit.slices);
            }
        }
        let sockets = &*self.sockets;
        writes.extend(transmits.iter().filter_map(|transmit| {
            let socket = sockets.find_clear(transmit.key)?;
            Some(SocketWrite::new(&socket.stream, transmit.slices))
        }));
        self.io.write_each(&mut writes);
        let clear = transmits
            .iter_mut()
            .filter(|transmit| sockets.find_clear(transmit.key).is_some());
        for (transmit, write) in clear.zip(&writes) {
            transmit.sent = sent(&write.result);
        }
        self.sockets.writes = recycle(writes);
    }

    #[inline]
    fn take_read_overhead(&mut self) -> usize {
        mem::take(&mut self.sockets.hidden_work)
    }

    fn buffered_bytes_sent(&self, key: ConnKey) -> u64 {
        match self.socket(key).map(|socket| &socket.stage) {
            Some(Stage::Tls(session)) => session.sent_bytes(),
            _ => 0,
        }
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
        config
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
        let previous = self.sockets.config.previous_users();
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

    fn has_unsent(&self, key: ConnKey) -> bool {
        match self.socket(key).map(|socket| &socket.stage) {
            Some(Stage::Tls(session)) => session.has_unsent(),
            _ => false,
        }
    }

    fn unacknowledged_bytes(&self, key: ConnKey) -> usize {
        let Some(socket) = self.socket(key) else {
            return 0;
        };
        usize::from(self.has_unsent(key)) + gnatsd_shards::unacknowledged_bytes(&socket.stream)
    }

    fn shutdown_write(&mut self, key: ConnKey) {
        if let Some(socket) = self.sockets.find_mut(key.0 as usize) {
            if let Stage::Tls(session) = &mut socket.stage {
                session.close_notify(&mut &*socket.stream);
            }
            // This fails only if the client has already closed the connection.
            let _ = socket.stream.shutdown(Shutdown::Write);
        }
    }

    fn cut(&mut self, key: ConnKey) {
        if let Some(socket) = self.sockets.find_mut(key.0 as usize) {
            // `close_notify` tells the client that it has received everything. Leave it out if data
            // is unsent.
            if let Stage::Tls(session) = &mut socket.stage
                && !session.has_unsent()
            {
                session.close_notify(&mut &*socket.stream);
            }
            let _ = socket.stream.shutdown(Shutdown::Both);
        }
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
            services.announce(ClusterChange::ClientUrls(urls.tcp.clone()));
        }
    }

    fn announce_cluster_name(&mut self, name: &str) {
        if let Some(services) = &self.sockets.route_services {
            services.announce(ClusterChange::Name(name.to_owned()));
        }
    }

    fn release(&mut self, key: ConnKey) {
        if let Some(socket) = self.sockets.remove(key.0 as usize) {
            self.io.detach(socket.token);
        }
    }
}
