//! Tests of leaf connections. The test speaks for the other servers, line by line.

mod accepting;
mod clusters;
mod dialling;
mod headers;
mod imports;
mod slow_lines;

use std::net::Ipv4Addr;
use std::sync::Arc;

use super::lanes::{Conn, Shards};
use super::test_shard::{TestShard, config, info, millis};
use crate::auth::{AuthRules, Credentials, Login, User};
use crate::client::CloseReason;
use crate::dial::ServerUrl;
use crate::engine::{EngineConfig, NewConnection, PortRules, Timeouts};
use crate::leaf::{HubGreeting, LeafConfig, Remote};
use crate::permissions::{Permissions, Rules};
use crate::port::PortKind;
use crate::proto::leaf::HubInfo;
use crate::route::Address;

/// Index of the shard for servers. The two shards before it have clients.
const SERVERS: usize = 2;

pub(super) struct Server(pub(super) Shards);

/// Returns a remote in `$G` with a password.
pub(super) fn remote() -> Remote {
    let url = ServerUrl {
        address: Address::parse("hub:7422").unwrap(),
        requires_tls: false,
        websocket_path: None,
        credentials: Some(("edge".into(), Some("pw".into()))),
    };
    Remote {
        account: "$G".into(),
        urls: vec![url],
        ..Remote::default()
    }
}

impl Server {
    fn new() -> Self {
        Server::with(config(), [])
    }

    pub(super) fn with<const N: usize>(mut config: EngineConfig, remotes: [Remote; N]) -> Self {
        config.auth = AuthRules {
            is_required: true,
            timeout: millis(2000),
            ..AuthRules::default()
        };
        *config.other_ports.slot(PortKind::Leaf) = Some(PortRules {
            info: info(),
            auth: config.auth.clone(),
            timeouts: Timeouts::of(&config.limits),
        });
        config.leaves = Some(LeafConfig {
            remotes: remotes.map(Arc::new).into(),
            reconnect_delay: millis(1000),
            ..LeafConfig::default()
        });
        let mut server = Server(Shards::in_cluster(3, SERVERS as u16, &config));
        for shard in 0..=SERVERS {
            server.0.test_shard(shard).cids = 10_000 * shard as u64;
        }
        server.grant("$G", None);
        let shard = server.shard();
        shard.engine.start_routes(shard.now);
        shard.run_until_idle();
        server
    }

    pub(super) fn shard(&mut self) -> &mut TestShard {
        self.0.test_shard(SERVERS)
    }

    /// Sets the result of the next logins.
    fn grant(&mut self, account: &str, rules: Option<Rules>) {
        let user = Arc::new(User {
            name: "u".into(),
            permissions: rules.map(|it| Arc::new(Permissions::new(it))),
            account: Some(account.into()),
            terms: None,
        });
        for shard in 0..=SERVERS {
            self.0.test_shard(shard).sockets.login = Login::Granted(Arc::clone(&user));
        }
    }

    /// Connects a client that sends `text`.
    pub(super) fn client(&mut self, shard: usize, text: &str) -> Conn {
        let client = self
            .0
            .connect(shard, r#""headers":true,"no_responders":true"#);
        self.send(client, text);
        client
    }

    pub(super) fn new_connection(&mut self) -> (Conn, NewConnection) {
        let shard = self.shard();
        shard.cids += 1;
        let opened = NewConnection {
            kind: PortKind::Leaf,
            ..NewConnection::new(shard.cids, Ipv4Addr::LOCALHOST.into(), 1000)
        };
        ((SERVERS, shard.sockets.open()), opened)
    }

    /// Opens a connection to the port for leaves.
    fn open(&mut self) -> Conn {
        let (conn, opened) = self.new_connection();
        let shard = self.shard();
        shard
            .engine
            .open(&mut shard.sockets, conn.1, opened, shard.now);
        conn
    }

    /// Logs in a leaf of `cluster`, which then sends `text`.
    fn leaf(&mut self, name: &str, cluster: &str, text: &str) -> Conn {
        let leaf = self.open();
        let json =
            format!(r#"{{"name":"{name}","cluster":"{cluster}","headers":true,"protocol":3}}"#);
        self.send(leaf, &format!("CONNECT {json}\r\n{text}"));
        leaf
    }

    /// Answers the attempt of the remote with a first INFO.
    fn answer_dial(&mut self, info: HubInfo) -> Conn {
        let (conn, mut opened) = self.new_connection();
        let shard = self.shard();
        opened.dial = Some(shard.sockets.hub_dials.pop().expect("an attempt").id);
        let greeting = HubGreeting {
            expires: None,
            compression: Default::default(),
            round_trip: Default::default(),
            info,
            signed: Credentials::default(),
        };
        shard
            .engine
            .open_to_hub(&mut shard.sockets, conn.1, opened, greeting, shard.now);
        shard.run_until_idle();
        conn
    }

    /// Lets the remote join a hub that has further `fields` in its INFO, and then sends `text`.
    fn hub(&mut self, fields: &str, text: &str) -> Conn {
        let hub = self.answer_dial(HubInfo {
            client_id: 1,
            info_on_connect: true,
            ..HubInfo::default()
        });
        let json = format!(r#"{{{fields}"connect_info":true,"server_name":"H","headers":true}}"#);
        self.send(hub, &format!("INFO {json}\r\n{text}"));
        hub
    }

    pub(super) fn send(&mut self, to: Conn, text: &str) {
        self.0.send(to, text);
    }

    /// Takes the received lines, without empty ones and those that each connection gets.
    pub(super) fn lines(&mut self, from: Conn) -> Vec<String> {
        let usual = ["INFO", "CONNECT", "PING", "LS+ $LDS.", "LS+ _R_."];
        let is_news =
            |line: &&str| !line.is_empty() && !usual.iter().any(|it| line.starts_with(it));
        self.0
            .received(from)
            .lines()
            .filter(is_news)
            .map(str::to_owned)
            .collect()
    }

    /// Takes the received lines, and returns the first line of each message.
    pub(super) fn messages(&mut self, from: Conn) -> Vec<String> {
        let mut lines = self.lines(from);
        lines.retain(|line| line.contains("MSG "));
        lines
    }

    pub(super) fn pass_second(&mut self) {
        (0..=SERVERS).for_each(|it| self.0.test_shard(it).advance(millis(1000)));
        self.0.run_until_idle();
    }

    pub(super) fn ended(&mut self, conn: Conn) -> Option<CloseReason> {
        self.0.test_shard(conn.0).ended(conn.1)
    }
}

pub(super) const NOTHING: [&str; 0] = [];
