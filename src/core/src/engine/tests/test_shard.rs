//! An engine with simulated sockets and a clock that is set by the test.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use super::sockets::{MockSocket, MockSockets};
use crate::auth::Login;
use crate::client::CloseReason;
use crate::engine::connections::{Connection, ConnectionState, Farewell, Wait};
use crate::engine::parts::Parts;
use crate::engine::schedule::Job;
use crate::engine::{Engine, EngineConfig, Limits, LogLine, NewConnection, Next, Setup};
use crate::interest::ConnKey;
use crate::port::PortKind;
use crate::proto::info::ServerInfo;
use crate::time::Time;

/// Maximum number of turns to wait for the engine to go idle before failing the test.
const TURNS_MAX: usize = 100_000;

/// Engine of one shard with simulated clients and a simulated clock.
pub(super) struct TestShard {
    pub(super) engine: Engine,
    pub(super) sockets: MockSockets,
    pub(super) now: Time,
    pub(super) log: Vec<LogLine>,
    /// Most recently assigned connection id.
    pub(super) cids: u64,
}

pub(super) fn info() -> ServerInfo {
    ServerInfo {
        server_id: "S".into(),
        server_name: "S".into(),
        version: "2.0.0".into(),
        proto: 1,
        go: "rust".into(),
        host: "127.0.0.1".into(),
        port: 4222,
        headers: true,
        max_payload: 1024 * 1024,
        ..ServerInfo::default()
    }
}

/// Returns a configuration with authentication disabled and debug logging enabled.
pub(super) fn config() -> EngineConfig {
    EngineConfig {
        info: info(),
        debug: true,
        ..EngineConfig::default()
    }
}

/// Returns the engine setup for a single-shard server.
pub(super) fn setup(config: EngineConfig) -> Setup {
    Setup {
        shard: 0,
        shards: 1,
        cluster_shard: None,
        config: Arc::new(config),
        seed: 7,
        hash_seed: 7,
        closed_max: 4,
    }
}

pub(super) fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

impl TestShard {
    pub(super) fn new() -> Self {
        TestShard::with(Limits::default())
    }

    pub(super) fn with(limits: Limits) -> Self {
        TestShard::configured(EngineConfig { limits, ..config() })
    }

    pub(super) fn configured(config: EngineConfig) -> Self {
        TestShard::from(setup(config))
    }

    pub(super) fn from(setup: Setup) -> Self {
        let now = Time(1_000_000_000_000);
        TestShard {
            engine: Engine::new(setup, now),
            sockets: MockSockets::default(),
            now,
            log: Vec::new(),
            cids: 0,
        }
    }

    /// Opens a connection that has not received or sent anything.
    pub(super) fn open(&mut self) -> ConnKey {
        self.open_with(false)
    }

    pub(super) fn open_with(&mut self, is_refused: bool) -> ConnKey {
        let key = self.sockets.open();
        self.cids += 1;
        let ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let opening = NewConnection {
            is_refused,
            kind: match self.engine.is_cluster_shard() {
                true => PortKind::Route,
                false => PortKind::Client,
            },
            ..NewConnection::new(self.cids, ip, 1000)
        };
        self.engine.open(&mut self.sockets, key, opening, self.now);
        self.run_until_idle();
        key
    }

    /// Opens a connection that has received INFO and sent CONNECT.
    ///
    /// `members` holds extra JSON fields for CONNECT. `verbose` and `pedantic` are off by default.
    pub(super) fn connect_with(&mut self, members: &str) -> ConnKey {
        let key = self.open();
        let comma = if members.is_empty() { "" } else { "," };
        self.send(
            key,
            format!("CONNECT {{\"verbose\":false,\"pedantic\":false{comma}{members}}}\r\n"),
        );
        let got = self.received(key);
        let line = got.strip_suffix("+OK\r\n").unwrap_or(&got);
        assert!(
            line.starts_with("INFO {") && line.ends_with("} \r\n"),
            "{got}"
        );
        key
    }

    pub(super) fn connect(&mut self) -> ConnKey {
        self.connect_with("")
    }

    /// Applies `change` to the configuration and runs the engine until it is idle.
    pub(super) fn reconfigure(&mut self, change: impl FnOnce(&mut EngineConfig)) {
        let mut config = (*self.engine.parts.cx.config).clone();
        change(&mut config);
        self.engine.reconfigure(Arc::new(config), self.now);
        self.run_until_idle();
        assert!(!self.engine.is_reconfiguring());
    }

    /// Reports the result of a login that was pending.
    pub(super) fn complete_login(&mut self, key: ConnKey, cid: u64, login: Login) {
        let now = self.now;
        self.engine
            .handle_login_result(&mut self.sockets, key, cid, login, now);
        self.run_until_idle();
    }

    /// Makes bytes available for reading without running the engine.
    pub(super) fn add_input(&mut self, key: ConnKey, bytes: impl AsRef<[u8]>) {
        self.sockets.peer(key).incoming.extend(bytes.as_ref());
    }

    /// Sends bytes as a client and runs the engine until it is idle.
    pub(super) fn send(&mut self, key: ConnKey, bytes: impl AsRef<[u8]>) {
        self.add_input(key, bytes);
        self.run_until_idle();
    }

    /// Sends bytes in pieces of `size` bytes. The engine reads each piece separately.
    pub(super) fn send_in_pieces(&mut self, key: ConnKey, bytes: impl AsRef<[u8]>, size: usize) {
        for piece in bytes.as_ref().chunks(size) {
            self.send(key, piece);
        }
    }

    /// Closes the client's side of the connection.
    pub(super) fn finish(&mut self, key: ConnKey) {
        self.sockets.peer(key).is_finished = true;
        self.run_until_idle();
    }

    /// Lets the socket accept `bytes` more bytes and runs the engine until it is idle.
    pub(super) fn accept_bytes(&mut self, key: ConnKey, bytes: usize) {
        self.set_room(key, bytes);
        self.run_until_idle();
    }

    pub(super) fn set_room(&mut self, key: ConnKey, bytes: usize) {
        self.sockets.peer(key).room = bytes;
    }

    /// Returns the bytes that the client has received since the last call.
    pub(super) fn received_bytes(&mut self, key: ConnKey) -> Vec<u8> {
        std::mem::take(&mut self.sockets.peer(key).outgoing)
    }

    /// Returns the text that the client has received since the last call.
    pub(super) fn received(&mut self, key: ConnKey) -> String {
        String::from_utf8_lossy(&self.received_bytes(key)).into_owned()
    }

    pub(super) fn socket(&mut self, key: ConnKey) -> &mut MockSocket {
        self.sockets.peer(key)
    }

    pub(super) fn ended(&mut self, key: ConnKey) -> Option<CloseReason> {
        self.sockets.peer(key).ended
    }

    pub(super) fn connection(&self, key: ConnKey) -> &Connection {
        self.engine
            .parts
            .connections
            .get(key)
            .expect("a connection")
    }

    /// Ends a connection as a broken socket would, without running a turn.
    pub(super) fn end_at_once(&mut self, key: ConnKey, reason: CloseReason) {
        let Parts {
            cx, connections, ..
        } = &mut self.engine.parts;
        connections.end(cx, key, reason, Farewell::AtOnce);
        self.engine.finish_ends(&mut self.sockets);
    }

    pub(super) fn has_searches(&self) -> bool {
        self.engine
            .parts
            .cx
            .jobs
            .iter()
            .any(|job| matches!(job, Job::Search(..)))
    }

    pub(super) fn has_removals(&self) -> bool {
        self.engine
            .parts
            .cx
            .jobs
            .iter()
            .any(|job| matches!(job, Job::Remove(_)))
    }

    /// Returns the work of the last turn.
    pub(super) fn work(&self) -> usize {
        self.engine.parts.cx.quota.spent()
    }

    pub(super) fn pending(&self, key: ConnKey) -> usize {
        self.connection(key).outbox.pending_bytes()
    }

    /// Runs one turn of the engine.
    pub(super) fn turn(&mut self) -> Next {
        let ready = self.sockets.take_ready();
        let next = self.engine.turn(&mut self.sockets, &ready, self.now);
        self.log.append(&mut self.sockets.log);
        self.log.extend(self.engine.poll_log());
        next
    }

    /// Runs turns until the engine has nothing more to do at the current time. Returns the time of
    /// the next timer.
    pub(super) fn run_until_idle(&mut self) -> Option<Time> {
        for _ in 0..TURNS_MAX {
            if let Next::Park(until) = self.turn()
                && !self.sockets.has_ready()
                && until.is_none_or(|until| until > self.now)
            {
                self.check_idle(until);
                return until;
            }
        }
        panic!("the engine does not come to rest");
    }

    /// Advances the clock, running the engine at each timer deadline along the way.
    pub(super) fn advance(&mut self, by: Duration) {
        let end = self.now + by;
        while let Some(until) = self.run_until_idle()
            && until <= end
        {
            self.now = until;
        }
        self.now = end;
        self.run_until_idle();
    }

    /// Advances the clock in one step, as if the process had been stopped.
    pub(super) fn jump(&mut self, by: Duration) {
        self.now = self.now + by;
        self.run_until_idle();
    }

    /// Advances the clock in one step and runs the timers before the engine knows which sockets are
    /// ready.
    pub(super) fn jump_unread(&mut self, by: Duration) {
        self.now = self.now + by;
        self.engine.turn(&mut self.sockets, &[], self.now);
        self.run_until_idle();
    }

    /// Returns the number of log lines that contain `text`.
    pub(super) fn count_log_lines(&self, text: &str) -> usize {
        self.log
            .iter()
            .filter(|line| line.text.contains(text))
            .count()
    }

    /// Checks that an idle engine has not forgotten any work.
    fn check_idle(&mut self, until: Option<Time>) {
        self.engine.check_invariants();
        // Input and timers wait for the end of a halt.
        if !self.engine.is_moving() {
            self.check_no_work_is_left(until);
        }
    }

    fn check_no_work_is_left(&mut self, until: Option<Time>) {
        let (cx, connections) = (&self.engine.parts.cx, &self.engine.parts.connections);
        assert!(connections.output().is_empty() && cx.ready.is_empty() && cx.jobs.is_empty());
        for connection in connections.iter_from(0) {
            let key = connection.id().key();
            let socket = self.sockets.peer(key);
            if let Some(at) = connection.timer_at() {
                assert!(
                    until.is_some_and(|until| until <= at),
                    "the engine sleeps longer than the timer of {key:?}"
                );
            }
            let is_looked_at = connection.timer_at().is_some();
            match connection.state() {
                ConnectionState::Open => {
                    if connection.is_waiting() {
                        let waits_for = |reasons: [Wait; 2]| {
                            reasons.into_iter().any(|r| connection.waits_for(r))
                        };
                        // The lane, the edge or a notice ends these waits, and a timer the others.
                        let is_told = waits_for([Wait::Room, Wait::Login]) || connection.is_held();
                        let is_timed = waits_for([Wait::Subscriber, Wait::Hold]) && is_looked_at;
                        assert!(is_told || is_timed, "nothing ends the wait of {key:?}");
                    } else {
                        assert!(!connection.has_backlog, "{key:?} has unprocessed input");
                        assert!(
                            socket.is_read_armed,
                            "{key:?} has requested no read notification"
                        );
                    }
                    // A client that has not answered its PINGs is checked again 1 ms later, or
                    // within 1 s while it waits for room.
                    let waits = connection.waits_for(Wait::Room);
                    let delay = millis(if waits { 1000 } else { 1 });
                    let asked_by = connection.ping.due().max(self.now + delay);
                    assert!(
                        until.is_some_and(|until| until <= asked_by) || connection.is_internal(),
                        "the engine sleeps longer than the PING timer of {key:?}"
                    );
                }
                ConnectionState::Flushing { .. } => {
                    assert!(
                        is_looked_at && connection.is_blocked,
                        "{key:?} cannot finish flushing"
                    )
                }
                ConnectionState::Lingering { .. } => {
                    assert!(
                        is_looked_at && socket.is_read_armed,
                        "{key:?} cannot finish lingering"
                    )
                }
                ConnectionState::Dropped | ConnectionState::Gone => {
                    panic!("{key:?} is closed and still registered")
                }
            }
            if connection.outbox.pending_bytes() > 0 {
                assert!(
                    connection.is_blocked && socket.is_write_armed,
                    "{key:?} has requested no write notification"
                );
                let needs_deadline = !connection.is_internal();
                assert!(
                    is_looked_at || !needs_deadline,
                    "{key:?} has no write deadline"
                );
            }
        }
    }
}
