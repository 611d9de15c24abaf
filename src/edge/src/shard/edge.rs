//! The engine's access to the sockets, lanes and services of its shard.

use std::io::IoSlice;
use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::{Authenticator, Check};
use gnatsd_access::tls::{PeerNames, Session};
use gnatsd_access::websocket::Sizes;
use gnatsd_core::auth::{Credentials, Login, Nonce, User};
use gnatsd_core::client::{Client, CloseReason};
use gnatsd_core::engine::{
    Batch, Edge, EngineConfig, Lane, Lanes, Level, LogLine, MovedConnection, Received, Sent,
    Transmit,
};
use gnatsd_core::gateway::GatewayDial;
use gnatsd_core::interest::ConnKey;
use gnatsd_core::leaf::{HubDial, Packing};
use gnatsd_core::route::{ClientUrls, Dial, Lookup};
use gnatsd_host::logging::wait_for_log;
use gnatsd_shards::{Io, SocketWrite};
use rustix::io::Errno;

use super::batch::WriteBatch;
use super::control::RouteServices;
use super::lanes::ShardLanes;
use super::layers::{read_socket, sent};
use super::logins::{LoginRequest, LoginService};
use super::memory::ClientMemory;
use super::moves::MovePort;
use super::recheck::CertificateRecheck;
use super::rollout::LiveConfig;
use super::sockets::{Socket, Sockets};

/// What the engine of a shard uses besides its sockets and lanes.
#[derive(Debug)]
pub(super) struct Services {
    pub(super) config: LiveConfig,
    pub(super) logins: Arc<LoginService>,
    pub(super) memory: Arc<ClientMemory>,
    pub(super) moves: MovePort,
    /// Services for connecting to peer servers. `None` except on the shard that owns the routes.
    pub(super) routes: Option<RouteServices>,
    pub(super) recheck: CertificateRecheck,
    pub(super) batch: WriteBatch,
    /// Time since its start after which the current turn is late.
    pub(super) late_time: Duration,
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

/// Implementation of [`Edge`] with real sockets.
pub(super) struct SocketEdge<'a, I> {
    pub(super) io: &'a mut I,
    pub(super) sockets: &'a mut Sockets,
    pub(super) lanes: &'a mut ShardLanes,
    pub(super) services: &'a mut Services,
}

impl<I: Io> SocketEdge<'_, I> {
    /// Verifies a client's credentials by calling `check`. The closure receives the authenticator
    /// and, if certificate mapping is enabled, the names in the client's certificate.
    fn check_credentials(
        &self,
        key: ConnKey,
        client: &Client,
        nonce: Option<&Nonce>,
        check: impl FnOnce(&Authenticator, Option<&PeerNames>) -> Check,
    ) -> Login {
        let Some(socket) = self.sockets.find(key) else {
            return Login::Refused(Default::default());
        };
        let config = self.services.config.current();
        let Some(port) = config.port_of(socket) else {
            return Login::Refused(Default::default());
        };
        let session = socket.layers.tls().filter(|_| port.maps_certificates());
        let names = session.and_then(Session::peer_names);
        let request = LoginRequest {
            socket,
            shard: self.sockets.shard,
            key,
            port,
            client,
            nonce,
        };
        let check = check(&port.authenticator, names.as_ref());
        self.services.logins.finish(check, request)
    }

    fn shut_down(&mut self, key: ConnKey, how: Shutdown) {
        if let Some((socket, _)) = self.sockets.find_mut(key) {
            socket.layers.close_tls(&socket.stream);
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
    fn unix_ms(&self) -> u64 {
        jiff::Timestamp::now()
            .as_millisecond()
            .max(0)
            .cast_unsigned()
    }

    fn timestamp(&self, age: Duration) -> String {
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
        self.services
            .batch
            .send_each(self.io, self.sockets, transmits);
    }

    #[inline]
    fn take_read_overhead(&mut self) -> usize {
        self.sockets.workspace.take_work()
    }

    fn buffered_bytes_sent(&self, key: ConnKey) -> u64 {
        self.sockets
            .find(key)
            .map_or(0, |it| it.layers.sent_bytes())
    }

    #[inline]
    fn take_config(&mut self) -> Option<Arc<EngineConfig>> {
        if !self.services.config.is_next_ready() {
            return None;
        }
        let old = Arc::clone(self.services.config.current());
        let config = self.services.config.switch();
        let new = self.services.config.current();
        self.services.recheck.config_changed(&old, new);
        self.sockets.workspace.sizes = Sizes::new(new.engine.limits.payload_bytes_max);
        config
    }

    fn take_cookies(&mut self, key: ConnKey) -> Option<Credentials> {
        self.sockets.find_mut(key)?.0.layers.take_cookies()
    }

    fn log_in(&mut self, key: ConnKey, client: &Client, nonce: Option<&Nonce>) -> Login {
        self.check_credentials(key, client, nonce, |authenticator, names| {
            authenticator.check(client.credentials(), nonce, names)
        })
    }

    fn log_in_again(
        &mut self,
        key: ConnKey,
        user: &Arc<User>,
        client: &Client,
        nonce: Option<&Nonce>,
    ) -> Login {
        let socket = self.sockets.find(key);
        let previous = socket.and_then(|it| self.services.config.previous_users(it));
        self.check_credentials(key, client, nonce, |authenticator, names| {
            let accounts = &self.services.config.current().engine.accounts;
            authenticator.renew(user, accounts).unwrap_or_else(|| {
                authenticator.check_again(previous, user, client.credentials(), nonce, names)
            })
        })
    }

    fn arm_read(&mut self, key: ConnKey) {
        if let Some(token) = self.sockets.find(key).map(|s| s.token) {
            self.io.arm_read(token);
        }
    }

    fn arm_write(&mut self, key: ConnKey) {
        if let Some(token) = self.sockets.find(key).map(|s| s.token) {
            self.io.arm_write(token);
        }
    }

    fn ended(&mut self, key: ConnKey, _reason: CloseReason) {
        if let Some(socket) = self.sockets.find(key) {
            self.sockets.ended(socket);
        } else if let Some(links) = self.sockets.links.with_key(key) {
            links.end(key);
        }
    }

    fn end_output(&mut self, key: ConnKey, reason: CloseReason) {
        self.sockets.end_output(key, reason);
    }

    fn has_unsent(&self, key: ConnKey) -> bool {
        self.sockets
            .find(key)
            .is_some_and(|it| it.layers.has_unsent())
    }

    fn unacknowledged_bytes(&self, key: ConnKey) -> usize {
        let Some(socket) = self.sockets.find(key) else {
            return 0;
        };
        usize::from(self.has_unsent(key)) + gnatsd_shards::unacknowledged_bytes(&socket.stream)
    }

    fn has_hung_up(&self, key: ConnKey) -> bool {
        self.sockets.find(key).is_some_and(Socket::has_hung_up)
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

    #[inline]
    fn layer_bytes_total(&self) -> usize {
        self.sockets.input_bytes()
    }

    fn layer_bytes(&self, key: ConnKey) -> usize {
        self.sockets
            .find(key)
            .map_or(0, |it| it.layers.input_bytes())
    }

    fn report_client_memory(&mut self, bytes: usize) -> usize {
        self.services.memory.report(self.sockets.shard, bytes)
    }

    fn is_turn_late(&self) -> bool {
        self.io.now().elapsed() > self.services.late_time
    }

    fn resolve(&mut self, lookup: Lookup) {
        if let Some(routes) = &self.services.routes {
            routes.resolve(lookup);
        }
    }

    fn dial(&mut self, dial: Dial) {
        if let Some(routes) = &self.services.routes {
            routes.dial(dial);
        }
    }

    fn dial_hub(&mut self, dial: HubDial) {
        if let Some(routes) = &self.services.routes {
            routes.dial_hub(dial, self.services.config.current());
        }
    }

    fn dial_gateway(&mut self, dial: GatewayDial) {
        if let Some(routes) = &self.services.routes {
            routes.dial_gateway(dial, self.services.config.current());
        }
    }

    fn set_packing(&mut self, key: ConnKey, packing: Packing) {
        if let Some((socket, _)) = self.sockets.find_mut(key) {
            socket.layers.set_packing(packing);
        }
    }

    fn announce_client_urls(&mut self, urls: &ClientUrls) {
        if let Some(routes) = &self.services.routes {
            routes.announce(|change| change.client_urls = Some(urls.clone()));
        }
    }

    fn announce_cluster_name(&mut self, name: &str) {
        if let Some(routes) = &self.services.routes {
            routes.announce(|change| change.name = Some(name.to_owned()));
        }
    }

    fn send_connection(&mut self, key: ConnKey, to: u16, detach: impl FnOnce() -> MovedConnection) {
        // The check of the certificates visits the sockets in the order of their keys.
        if !self.services.recheck.is_running() {
            self.services
                .moves
                .send_away(self.io, self.sockets, (key, to), detach);
        }
    }

    fn take_connection(&mut self) -> Option<(Option<ConnKey>, MovedConnection)> {
        let services = &mut *self.services;
        let (key, connection) = services.moves.take_in(self.io, self.sockets)?;
        if let Some(socket) = key.and_then(|key| self.sockets.find(key)) {
            services
                .recheck
                .check_arrival(socket, services.config.current());
        }
        Some((key, connection))
    }

    fn release(&mut self, key: ConnKey) {
        if let Some(socket) = self.sockets.remove(key) {
            self.io.detach(socket.token);
        } else if let Some(links) = self.sockets.links.with_key(key)
            && let Some(token) = links.release(key)
        {
            self.io.return_token(token);
        }
    }
}
