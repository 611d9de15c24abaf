//! Server with simulated sockets and several shards. Publishers always have data to send, and
//! subscribers accept everything.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::accounts::{AccountSpec, Accounts, AccountsSpec};
use gnatsd_core::auth::{AuthRules, Login, User};
use gnatsd_core::engine::{
    ClusterConfig, Edge, Engine, EngineConfig, NewConnection, Next, Ready, Setup,
};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::link::Pacing;
use gnatsd_core::permissions::{AccessLists, Entry, Permissions, Rules};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::proto::route::RouteInfo;
use gnatsd_core::time::Time;

use crate::sockets::{LaneEnds, MockSockets, RepeatedInput};

/// Capacity of each inter-shard queue, in batches. Matches the real server.
const LANE_ENTRIES: usize = 8;

/// Server with simulated sockets and one or more shards (threads).
pub(crate) struct TestServer {
    shards: Vec<Shard>,
    clients: Vec<Client>,
    now: u64,
}

struct Shard {
    engine: Engine,
    edge: MockSockets,
}

/// Identifies a client by its shard (thread) and connection key.
#[derive(Clone, Copy)]
pub(crate) struct Client {
    shard: usize,
    key: ConnKey,
}

impl TestServer {
    /// Creates a test server without connections.
    pub(crate) fn new(shards: u16) -> Self {
        TestServer::with_user(shards, None)
    }

    /// Creates a single-shard test server that requires authentication and allows each client 20
    /// publish and 20 subscribe subjects.
    ///
    /// The benchmarked subjects come last in each list.
    pub(crate) fn with_policy() -> Self {
        let list = || {
            let others = (0..16).map(|n| match n % 3 {
                0 => format!("other.{n}.bar"),
                1 => format!("other.{n}.*"),
                _ => format!("other.*.{n}.>"),
            });
            let needed = ["bar", "foo.*.x", "foo.bar", "foo.*"].map(str::to_owned);
            let entry = |subject: String| Entry {
                subject: subject.into(),
                queue: None,
            };
            AccessLists {
                allow: Some(others.chain(needed).map(entry).collect()),
                deny: Vec::new(),
            }
        };
        let rules = Rules {
            publish: list(),
            subscribe: list(),
            ..Rules::default()
        };
        let user = User {
            name: "u".into(),
            permissions: Some(Arc::new(Permissions::new(rules))),
            account: None,
            terms: None,
        };
        TestServer::with_user(1, Some(Arc::new(user)))
    }

    /// Creates a server with one shard and these accounts.
    pub(crate) fn with_accounts(specs: impl IntoIterator<Item = AccountSpec>) -> Self {
        let accounts = Accounts::compile(AccountsSpec::of(specs), &Accounts::default());
        let mut config = config(true, false);
        config.accounts = Arc::new(accounts.expect("valid accounts"));
        TestServer::start(1, None, config)
    }

    /// Lets the clients that connect from now on log in to `account`.
    pub(crate) fn enter(&mut self, account: &str) -> &mut Self {
        let user = Arc::new(User {
            name: "u".into(),
            permissions: None,
            account: Some(account.into()),
            terms: None,
        });
        for shard in &mut self.shards {
            shard.edge.login = Login::Granted(Arc::clone(&user));
        }
        self
    }

    /// Creates a member of a cluster. Shard 0 is for clients, and shard 1 for routes.
    pub(crate) fn in_cluster() -> Self {
        TestServer::start(2, None, config(false, true))
    }

    fn with_user(shards: u16, user: Option<Arc<User>>) -> Self {
        let config = config(user.is_some(), false);
        TestServer::start(shards, user, config)
    }

    fn start(shards: u16, user: Option<Arc<User>>, config: EngineConfig) -> Self {
        let config = Arc::new(config);
        let shard = |(own, ends)| {
            let mut edge = MockSockets::default();
            edge.ends = (shards > 1).then_some(ends);
            if let Some(user) = &user {
                edge.login = Login::Granted(Arc::clone(user));
            }
            let engine = Engine::new(setup(own, shards, &config), Time::ZERO);
            Shard { engine, edge }
        };
        let ends = LaneEnds::all(shards.into(), LANE_ENTRIES);
        TestServer {
            shards: (0..).zip(ends).map(shard).collect(),
            clients: Vec::new(),
            now: 1,
        }
    }

    /// Connects a client, which sends CONNECT and then `hello`.
    pub(crate) fn connect(&mut self, shard: usize, hello: &str) -> Client {
        let connect = r#"CONNECT {"verbose":false,"pedantic":false,"headers":true}"#;
        self.open(shard, format!("{connect}\r\n{hello}PING\r\n"))
    }

    /// Connects another server, which sends CONNECT, INFO and then `hello`.
    pub(crate) fn connect_route(&mut self, hello: &str) -> Client {
        let connect = r#"CONNECT {"name":"B","cluster":"c","headers":true}"#;
        let info = r#"INFO {"server_id":"B","cluster":"c","proto":2,"headers":true,"via":true}"#;
        self.open(1, format!("{connect}\r\n{info}\r\n{hello}PING\r\n"))
    }

    /// Opens the link of a consumer on shard 0.
    pub(crate) fn open_link(&mut self) -> Client {
        let Shard { engine, edge } = &mut self.shards[0];
        let key = edge.open();
        assert!(engine.open_link(key, "$G", Pacing::Always, Time(self.now)));
        edge.arm_read(key);
        Client { shard: 0, key }
    }

    fn open(&mut self, shard: usize, text: String) -> Client {
        let Shard { engine, edge } = &mut self.shards[shard];
        let key = edge.open();
        edge.peer(key).is_output_dropped = true;
        let mut opening = NewConnection::new(u64::from(key.0) + 1, Ipv4Addr::LOCALHOST.into(), 1);
        if engine.is_cluster_shard() {
            opening.kind = gnatsd_core::port::PortKind::Route;
        }
        engine.open(edge, key, opening, Time(self.now));
        let client = Client { shard, key };
        self.clients.push(client);
        self.play(client, text.into_bytes());
        client
    }

    /// Sets the data that a client sends repeatedly from now on.
    pub(crate) fn repeat(&mut self, client: Client, stream: Vec<u8>) {
        *self.input(client) = RepeatedInput {
            bytes: stream,
            ..RepeatedInput::default()
        };
    }

    /// Sends `text` from `client`, then runs all shards until they are idle.
    fn play(&mut self, client: Client, text: Vec<u8>) {
        let len = text.len();
        self.repeat(client, text);
        self.exchange(client, len);
    }

    /// Like [`send`](Self::send), but runs all shards until they have handled the bytes.
    pub(crate) fn exchange(&mut self, client: Client, bytes: usize) {
        self.send(client, bytes);
        loop {
            let is_read = self.input(client).due == 0;
            (0..self.shards.len()).for_each(|shard| self.settle(shard));
            if is_read {
                return;
            }
        }
    }

    /// Feeds the next `bytes` bytes of a client's data to the server and runs one iteration of its
    /// shard's event loop.
    pub(crate) fn send(&mut self, client: Client, bytes: usize) {
        self.input(client).due = bytes;
        let ready = Ready {
            key: client.key,
            readable: true,
            writable: false,
        };
        self.turn(client.shard, &[ready]);
    }

    /// Returns what a client has received since the last call. Before the first one, that is not
    /// kept.
    pub(crate) fn take_output(&mut self, client: Client) -> String {
        let socket = self.shards[client.shard].edge.peer(client.key);
        socket.is_output_dropped = false;
        let output = String::from_utf8_lossy(&socket.outgoing).into_owned();
        socket.outgoing.clear();
        output
    }

    /// Runs a shard's event loop until it is idle.
    pub(crate) fn settle(&mut self, shard: usize) {
        while self.turn(shard, &[]) == Next::Again {}
    }

    fn turn(&mut self, shard: usize, ready: &[Ready]) -> Next {
        self.now += 1;
        let Shard { engine, edge } = &mut self.shards[shard];
        engine.turn(edge, ready, Time(self.now))
    }

    fn input(&mut self, client: Client) -> &mut RepeatedInput {
        &mut self.shards[client.shard].edge.peer(client.key).repeated
    }

    /// Returns the number of messages that the test server has received from publishers.
    pub(crate) fn messages_in(&self) -> u64 {
        let each = self.shards.iter();
        each.map(|shard| shard.engine.stats().in_msgs).sum()
    }

    /// Returns the number of messages that the test server has delivered to subscribers.
    pub(crate) fn deliveries(&self) -> u64 {
        let each = self.shards.iter();
        each.map(|shard| shard.engine.stats().out_msgs).sum()
    }
}

impl Drop for TestServer {
    /// Panics if a connection has ended, because the case has then measured something else.
    fn drop(&mut self) {
        for &Client { shard, key } in &self.clients {
            let ended = self.shards[shard].edge.peer(key).ended;
            assert_eq!(ended, None, "a connection has ended");
        }
    }
}

/// Returns the content of the INFO message for a test server.
pub(crate) fn info() -> ServerInfo {
    ServerInfo {
        server_id: "NDFXQ2NUVMK3R6ESPQWAJ4".into(),
        server_name: "NDFXQ2NUVMK3R6ESPQWAJ4".into(),
        version: "2.0.0".into(),
        proto: 1,
        go: "rust".into(),
        host: "127.0.0.1".into(),
        port: 4222,
        headers: true,
        max_payload: 1 << 20,
        ..ServerInfo::default()
    }
}

fn config(is_required: bool, is_member: bool) -> EngineConfig {
    let cluster = ClusterConfig {
        info: RouteInfo {
            server_id: "A".into(),
            cluster: "c".into(),
            proto: 2,
            headers: true,
            via: true,
            imports: true,
            ..RouteInfo::default()
        },
        ..ClusterConfig::default()
    };
    EngineConfig {
        info: info(),
        cluster: is_member.then_some(cluster),
        auth: AuthRules {
            is_required,
            timeout: Duration::from_secs(1),
            ..AuthRules::default()
        },
        ..EngineConfig::default()
    }
}

fn setup(shard: u16, shards: u16, config: &Arc<EngineConfig>) -> Setup {
    Setup {
        shard,
        shards,
        cluster_shard: config.cluster.is_some().then_some(shards - 1),
        config: Arc::clone(config),
        seed: u64::from(shard) + 1,
        hash_seed: 1,
        closed_max: 0,
    }
}
