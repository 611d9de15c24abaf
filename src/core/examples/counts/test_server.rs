//! Server with simulated sockets and several shards. Publishers always have data to send, and
//! subscribers accept everything.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::{AuthRules, Credentials, Login, Nonce, Refusal, User};
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{
    Batch, Edge, Engine, EngineConfig, Lane, Lanes, NewConnection, Next, Ready, Received, Sent,
    Setup,
};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::permissions::{AccessLists, Entry, Permissions, Rules};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::time::Time;

/// Capacity of each inter-shard queue, in batches. Matches the real server.
const LANE_ENTRIES: usize = 8;

/// Server with simulated sockets and one or more shards (threads).
pub(crate) struct TestServer {
    shards: Vec<Shard>,
    now: u64,
}

struct Shard {
    engine: Engine,
    edge: Sockets,
}

/// Identifies a client by its shard (thread) and connection key.
#[derive(Clone, Copy)]
pub(crate) struct Client {
    shard: usize,
    key: ConnKey,
}

/// Data that a simulated client sends.
#[derive(Default)]
struct Peer {
    /// Bytes that the client sends repeatedly.
    stream: Vec<u8>,
    at: usize,
    /// Number of bytes currently available for the server to read.
    due: usize,
}

/// Simulated I/O for one shard (thread): its sockets and its queues to other shards.
struct Sockets {
    own: usize,
    /// User that all clients log in as, or `None` if authentication is disabled.
    user: Option<Arc<User>>,
    peers: Vec<Peer>,
    mesh: Rc<RefCell<Mesh>>,
}

/// The test server's inter-shard queues.
#[derive(Default)]
struct Mesh {
    shards: usize,
    /// Queues (lanes) between the shards, sorted by sending shard, receiving shard and
    /// [`Lane::index`].
    lanes: Vec<Queue>,
}

#[derive(Default)]
struct Queue {
    full: VecDeque<Batch>,
    /// Number of batches at the end of `full` that are not visible to the receiver yet.
    hidden: usize,
    empty: Vec<Batch>,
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
        };
        TestServer::with_user(1, Some(Arc::new(user)))
    }

    fn with_user(shards: u16, user: Option<Arc<User>>) -> Self {
        let count = usize::from(shards);
        let lanes = (0..count * count * Lane::ALL.len()).map(|_| Queue::default());
        let mesh = Rc::new(RefCell::new(Mesh {
            shards: count,
            lanes: lanes.collect(),
        }));
        let shard = |own: u16| Shard {
            engine: Engine::new(setup(own, shards, user.is_some()), Time::ZERO),
            edge: Sockets {
                own: own.into(),
                user: user.clone(),
                peers: Vec::new(),
                mesh: Rc::clone(&mesh),
            },
        };
        TestServer {
            shards: (0..shards).map(shard).collect(),
            now: 1,
        }
    }

    /// Connects a client, which sends CONNECT and then `hello`.
    pub(crate) fn connect(&mut self, shard: usize, hello: &str) -> Client {
        let Shard { engine, edge } = &mut self.shards[shard];
        let key = ConnKey(edge.peers.len() as u32);
        edge.peers.push(Peer::default());
        let opening = NewConnection::new(u64::from(key.0) + 1, Ipv4Addr::LOCALHOST.into(), 1);
        engine.open(edge, key, opening, Time(self.now));
        let client = Client { shard, key };
        let connect = r#"CONNECT {"verbose":false,"pedantic":false,"headers":true}"#;
        self.play(client, format!("{connect}\r\n{hello}PING\r\n").into_bytes());
        client
    }

    /// Sets the data that a client sends repeatedly from now on.
    pub(crate) fn repeat(&mut self, client: Client, stream: Vec<u8>) {
        *self.peer(client) = Peer {
            stream,
            ..Peer::default()
        };
    }

    /// Sends `text` from `client`, then runs all shards until they are idle.
    fn play(&mut self, client: Client, text: Vec<u8>) {
        let len = text.len();
        self.repeat(client, text);
        self.send(client, len);
        for shard in 0..self.shards.len() {
            self.settle(shard);
        }
    }

    /// Feeds the next `bytes` bytes of a client's data to the server and runs one iteration of its
    /// shard's event loop.
    pub(crate) fn send(&mut self, client: Client, bytes: usize) {
        self.peer(client).due = bytes;
        let ready = Ready {
            key: client.key,
            readable: true,
            writable: false,
        };
        self.turn(client.shard, &[ready]);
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

    fn peer(&mut self, client: Client) -> &mut Peer {
        &mut self.shards[client.shard].edge.peers[client.key.0 as usize]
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

fn setup(shard: u16, shards: u16, is_required: bool) -> Setup {
    Setup {
        shard,
        shards,
        cluster_shard: None,
        config: Arc::new(EngineConfig {
            info: info(),
            auth: AuthRules {
                is_required,
                timeout: Duration::from_secs(1),
                ..AuthRules::default()
            },
            ..EngineConfig::default()
        }),
        seed: u64::from(shard) + 1,
        hash_seed: 1,
        closed_max: 0,
    }
}

impl Sockets {
    fn queue<R>(&self, from: usize, to: usize, lane: Lane, f: impl FnOnce(&mut Queue) -> R) -> R {
        let mesh = &mut *self.mesh.borrow_mut();
        let at = (from * mesh.shards + to) * Lane::ALL.len() + lane.index();
        f(&mut mesh.lanes[at])
    }

    fn others(&self) -> impl Iterator<Item = usize> + use<> {
        let own = self.own;
        let shards = self.mesh.borrow().shards;
        (0..shards).filter(move |&other| other != own)
    }
}

impl Lanes for Sockets {
    fn entries(&self, _: Lane) -> usize {
        LANE_ENTRIES
    }

    fn room(&mut self, to: u16, lane: Lane) -> usize {
        self.queue(self.own, to.into(), lane, |queue| {
            LANE_ENTRIES - queue.full.len()
        })
    }

    fn push(&mut self, to: u16, lane: Lane, batch: &mut Batch) {
        self.queue(self.own, to.into(), lane, |queue| {
            let empty = queue.empty.pop().unwrap_or_default();
            queue.full.push_back(std::mem::replace(batch, empty));
            queue.hidden += 1;
        });
    }

    fn publish(&mut self) {
        for to in self.others() {
            for lane in Lane::ALL {
                self.queue(self.own, to, lane, |queue| queue.hidden = 0);
            }
        }
    }

    fn has_news(&self) -> bool {
        let is_there = |queue: &mut Queue| queue.full.len() > queue.hidden;
        self.others().any(|from| {
            Lane::ALL.map(|lane| self.queue(from, self.own, lane, is_there)) != [false; 2]
        })
    }

    fn take(&mut self, from: u16, lane: Lane, batch: &mut Batch) -> bool {
        self.queue(from.into(), self.own, lane, |queue| {
            if queue.full.len() == queue.hidden {
                return false;
            }
            let full = queue.full.pop_front().expect("an entry");
            queue.empty.push(std::mem::replace(batch, full));
            true
        })
    }
}

impl Edge for Sockets {
    fn receive(&mut self, key: ConnKey, into: &mut [u8]) -> Received {
        let peer = &mut self.peers[key.0 as usize];
        let len = into.len().min(peer.due);
        if len == 0 {
            return Received::Blocked;
        }
        let mut filled = 0;
        while filled < len {
            let some = (len - filled).min(peer.stream.len() - peer.at);
            into[filled..filled + some].copy_from_slice(&peer.stream[peer.at..peer.at + some]);
            filled += some;
            peer.at = (peer.at + some) % peer.stream.len();
        }
        peer.due -= len;
        Received::Bytes(len)
    }

    fn send(&mut self, _: ConnKey, slices: &[IoSlice<'_>]) -> Sent {
        Sent::Bytes(slices.iter().map(|slice| slice.len()).sum())
    }

    fn take_read_overhead(&mut self) -> usize {
        0
    }

    fn buffered_bytes_sent(&self, _: ConnKey) -> u64 {
        0
    }

    fn log_in(&mut self, _: ConnKey, _: &Credentials, _: Option<&Nonce>) -> Login {
        match &self.user {
            Some(user) => Login::Granted(Arc::clone(user)),
            None => Login::Refused(Refusal::default()),
        }
    }

    fn arm_read(&mut self, _: ConnKey) {}
    fn arm_write(&mut self, _: ConnKey) {}
    fn ended(&mut self, _: ConnKey, reason: CloseReason) {
        panic!("a connection ended: {reason}");
    }
    fn has_unsent(&self, _: ConnKey) -> bool {
        false
    }

    fn shutdown_write(&mut self, _: ConnKey) {}
    fn cut(&mut self, _: ConnKey) {}
    fn release(&mut self, _: ConnKey) {}
}
