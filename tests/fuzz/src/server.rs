//! Server with simulated sockets and lanes, and a clock that stands still.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use gnatsd_core::auth::{Credentials, Login, User};
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{Audience, Edge, Engine, EngineConfig, NewConnection, Next, Setup};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::leaf::HubGreeting;
use gnatsd_core::link::Pacing;
use gnatsd_core::link::members::RouteEvent;
use gnatsd_core::port::PortKind;
use gnatsd_core::proto::leaf::HubInfo;
use gnatsd_core::time::Time;

use crate::sockets::{LaneEnds, MockSocket, MockSockets};

/// Capacity of each lane, in batches.
const LANE_BATCHES: usize = 4;
/// Maximum number of rounds that the shards may take to become idle.
const ROUNDS_MAX: usize = 100_000;

/// Shard and key of a connection. Open all connections before one can end, because the key of a
/// closed connection is used again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Conn(usize, ConnKey);

/// Engines of all shards with their sockets.
pub struct Server {
    shards: Vec<(Engine, MockSockets)>,
    connections: Vec<Conn>,
    /// Number of bytes that a socket accepts in each turn.
    room: usize,
}

impl Server {
    /// Creates a server with one shard for clients. If `config` has a cluster, shard 1 owns the
    /// routes. Each socket accepts `room` bytes in a turn.
    pub fn new(config: EngineConfig, room: usize) -> Self {
        let cluster_shard = config.cluster.as_ref().map(|_| 1);
        let count = 1 + u16::from(cluster_shard.is_some());
        let config = Arc::new(config);
        let ends = LaneEnds::all(count.into(), LANE_BATCHES);
        let shards = (0..).zip(ends).map(|(shard, ends)| {
            let setup = Setup {
                shard,
                shards: count,
                cluster_shard,
                config: Arc::clone(&config),
                seed: 1,
                hash_seed: 1,
                closed_max: 2,
            };
            let mut sockets = MockSockets::default();
            sockets.ends = (count > 1).then_some(ends);
            (Engine::new(setup, Time::ZERO), sockets)
        });
        Server {
            shards: shards.collect(),
            connections: Vec::new(),
            room,
        }
    }

    /// Opens the connection of a client, or a route on the shard for routes.
    pub fn open(&mut self, shard: usize) -> Conn {
        match self.shards[shard].0.is_cluster_shard() {
            true => self.open_on_port(shard, PortKind::Route),
            false => self.open_on_port(shard, PortKind::Client),
        }
    }

    /// Accepts a connection to a port on a shard.
    pub fn open_on_port(&mut self, shard: usize, kind: PortKind) -> Conn {
        let (conn, opening) = self.add_socket(shard, kind);
        let (engine, sockets) = &mut self.shards[shard];
        engine.open(sockets, conn.1, opening, Time::ZERO);
        conn
    }

    /// Lets the only remote reach its hub, which has yet to confirm the login.
    pub fn open_to_hub(&mut self) -> Conn {
        self.shards[1].0.start_routes(Time::ZERO);
        self.run_until_idle();
        let (conn, mut opening) = self.add_socket(1, PortKind::Leaf);
        let (engine, sockets) = &mut self.shards[1];
        opening.dial = Some(sockets.hub_dials.pop().expect("a remote").id);
        let greeting = HubGreeting {
            expires: None,
            compression: Default::default(),
            round_trip: Default::default(),
            info: HubInfo {
                client_id: 1,
                info_on_connect: true,
                ..HubInfo::default()
            },
            signed: Credentials::default(),
        };
        engine.open_to_hub(sockets, conn.1, opening, greeting, Time::ZERO);
        conn
    }

    /// Lets the server reach the only listed cluster, which has yet to send its INFO.
    pub fn open_to_cluster(&mut self) -> Conn {
        self.shards[1].0.start_routes(Time::ZERO);
        self.run_until_idle();
        let (conn, mut opening) = self.add_socket(1, PortKind::Gateway);
        let (engine, sockets) = &mut self.shards[1];
        opening.dial = Some(sockets.gateway_dials.pop().expect("a listed cluster").id);
        engine.open(sockets, conn.1, opening, Time::ZERO);
        conn
    }

    /// Adds a socket. The id of its connection is its position in `connections` plus one.
    fn add_socket(&mut self, shard: usize, kind: PortKind) -> (Conn, NewConnection) {
        let conn = Conn(shard, self.shards[shard].1.open());
        self.connections.push(conn);
        let cid = self.connections.len() as u64;
        let opening = NewConnection::new(cid, IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
        (conn, NewConnection { kind, ..opening })
    }

    /// Lets the next logins succeed. Those of clients lead into `account`.
    pub fn grant(&mut self, account: &str) {
        let user = Arc::new(User {
            name: account.into(),
            permissions: None,
            account: Some(account.into()),
            terms: None,
        });
        self.set_login(&Login::Granted(user));
    }

    /// Sets the result of the next logins.
    pub fn set_login(&mut self, login: &Login) {
        for (_, sockets) in &mut self.shards {
            sockets.login = login.clone();
        }
    }

    /// Ends the check of a login, if one is pending.
    pub fn finish_login(&mut self, conn: Conn, login: Login) {
        let at = self.connections.iter().rposition(|&other| other == conn);
        let cid = at.expect("a connection") as u64 + 1;
        let (engine, sockets) = &mut self.shards[conn.0];
        engine.handle_login_result(sockets, conn.1, cid, login, Time::ZERO);
        self.run_until_idle();
    }

    /// Opens a link of the streams on shard 0.
    pub fn open_link(&mut self, account: &str, pacing: Pacing) -> Conn {
        let (engine, sockets) = &mut self.shards[0];
        let conn = Conn(0, sockets.open());
        assert!(engine.open_link(conn.1, account, pacing, Time::ZERO));
        sockets.arm_read(conn.1);
        self.connections.push(conn);
        conn
    }

    /// Closes the other side of a connection.
    pub fn close(&mut self, conn: Conn) {
        self.socket(conn).is_finished = true;
        self.run_until_idle();
    }

    /// Returns whether a message of a link would reach anybody. See [`Engine::audience`].
    pub fn has_receivers(&mut self, link: Conn, subject: &[u8], literal_in: Option<&[u8]>) -> bool {
        self.shards[0].0.audience(link.1, subject, literal_in) == Audience::Known(true)
    }

    /// Returns the version of the interest on shard 0.
    pub fn interest_version(&self) -> u64 {
        self.shards[0].0.interest_version()
    }

    /// Sends a piece of input and runs the server until it is idle.
    pub fn send(&mut self, conn: Conn, piece: &[u8]) {
        self.socket(conn).incoming.extend(piece);
        self.run_until_idle();
    }

    /// Closes the other side of all connections. Panics if the server does not release them.
    pub fn finish(&mut self) {
        self.check_invariants();
        for conn in self.connections.clone() {
            self.socket(conn).is_finished = true;
        }
        self.run_until_idle();
        self.check_invariants();
        for conn in self.connections.clone() {
            assert!(self.socket(conn).is_released, "a connection stays open");
        }
    }

    /// Panics if the state of an engine is inconsistent. This takes much longer than a piece of
    /// input, so targets call it only after the last one.
    pub fn check_invariants(&self) {
        for (engine, _) in &self.shards {
            engine.check_invariants();
        }
    }

    /// Returns the bytes that a connection has received since the last call.
    pub fn take_output(&mut self, conn: Conn) -> Vec<u8> {
        std::mem::take(&mut self.socket(conn).outgoing)
    }

    /// Returns the events of the routes since the last call.
    pub fn take_route_events(&mut self) -> Vec<RouteEvent> {
        self.shards[1].0.take_route_events()
    }

    /// Returns why a connection has ended, or `None` if it is open.
    pub fn ended(&mut self, conn: Conn) -> Option<CloseReason> {
        self.socket(conn).ended
    }

    fn socket(&mut self, Conn(shard, key): Conn) -> &mut MockSocket {
        self.shards[shard].1.peer(key)
    }

    /// Returns the total number of batches that the shards have sent and received.
    fn transfers(&self) -> u64 {
        let ends = self.shards[0].1.ends.as_ref();
        ends.map_or(0, LaneEnds::transfers)
    }

    fn run_until_idle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            for &Conn(shard, key) in &self.connections {
                self.shards[shard].1.peer(key).room = self.room;
            }
            let before = self.transfers();
            let mut is_idle = true;
            for (engine, sockets) in &mut self.shards {
                let ready = sockets.take_ready();
                let next = engine.turn(sockets, &ready, Time::ZERO);
                sockets.log.clear();
                engine.poll_log();
                is_idle &= ready.is_empty() && matches!(next, Next::Park(_));
            }
            // A socket that was filled in this round gets room in the next one.
            let is_waiting = |&Conn(shard, key): &Conn| {
                let socket = self.shards[shard].1.peer(key);
                socket.is_write_armed && !socket.is_cut
            };
            is_idle &= !self.connections.iter().any(is_waiting);
            is_idle &= !self.shards.iter().any(|(_, sockets)| sockets.has_ready());
            if is_idle && self.transfers() == before {
                return;
            }
        }
        panic!("the engines do not come to rest");
    }
}
