//! Fuzz target for all that a leaf sends to its hub, or a hub to its leaf.
//!
//! The first byte of the input is a [`Mode`], and the second one the size of the pieces. A client,
//! another leaf and a route watch what the connection causes.
#![no_main]

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use gnatsd_core::accounts::{AccountSpec, Accounts, AccountsSpec, ExportSpec, ImportSpec};
use gnatsd_core::auth::{AuthRules, Login, Refusal, User};
use gnatsd_core::dial::ServerUrl;
use gnatsd_core::engine::{EngineConfig, PortRules, Timeouts};
use gnatsd_core::leaf::{LeafConfig, Remote};
use gnatsd_core::permissions::{AccessLists, Entry, Permissions, Rules};
use gnatsd_core::port::PortKind;
use gnatsd_core::proto::leaf::{HubInfo, parse_leaf};
use gnatsd_core::proto::route::{ParsedRoute, RouteLimits, RouteOp, parse_route};
use gnatsd_core::route::Address;
use gnatsd_fuzz::server::{Conn, Server};
use gnatsd_fuzz::strict_reader::{Seen, read_client, read_leaf};
use gnatsd_fuzz::{cluster, cut};
use libfuzzer_sys::fuzz_target;

const LIMITS: RouteLimits = RouteLimits {
    line_bytes_max: 1 << 20,
    message_bytes_max: 1 << 20,
};
/// Subject that a restricted connection may neither send nor receive.
const DENIED: &str = "a.no";
/// Subject that never crosses a leaf connection.
const LOCAL: &str = "$JS.API.INFO";

const CLIENT_INPUT: &[u8] =
    b"CONNECT {\"verbose\":false,\"headers\":true}\r\nSUB > 1\r\nSUB bar q 2\r\n";
/// This leaf has no name, so that no other one can replace it.
const LEAF_INPUT: &[u8] = b"CONNECT {\"cluster\":\"L\"}\r\nLS+ >\r\nLS+ bar r 2\r\n";
const ROUTE_INPUT: &[u8] = b"CONNECT {\"name\":\"H\"}\r\n\
    INFO {\"server_id\":\"H\",\"proto\":2,\"headers\":true,\"lnoc\":true,\"lnocu\":true}\r\n\
    RS+ A >\r\nRS+ A bar s 1\r\n";

/// The fuzzed connection joins `A`, which shares subjects with `B` in the second variant.
static ACCOUNTS: LazyLock<[Arc<Accounts>; 2]> = LazyLock::new(|| {
    let sharing = |name, other| {
        AccountSpec::named(name)
            .exporting(ExportSpec::stream("a.*"))
            .exporting(ExportSpec::service("bar"))
            .importing(ImportSpec::stream(other, "a.*").prefixed("in"))
            .importing(ImportSpec::service(other, "bar").to("ask"))
            .mapping("old", "bar")
    };
    let variants = [
        ["A", "B"].map(AccountSpec::named),
        [sharing("A", "B"), sharing("B", "A")],
    ];
    variants.map(|accounts| {
        let compiled = Accounts::compile(AccountsSpec::of(accounts), &Accounts::with_seed(1));
        Arc::new(compiled.expect("valid accounts"))
    })
});

/// Options of a run, in the order of their bits from the lowest one.
#[derive(Clone, Copy)]
struct Mode {
    /// Whether the input comes from a hub.
    is_dialled: bool,
    /// Whether the credentials of a leaf are wrong.
    is_refused: bool,
    /// Whether their check ends only after the input.
    is_pending: bool,
    /// Whether [`DENIED`] must not cross.
    is_restricted: bool,
    has_imports: bool,
    has_small_limits: bool,
    is_traced: bool,
}

impl Mode {
    fn new(bits: u8) -> Self {
        let has = |bit: u8| bits >> bit & 1 == 1;
        Mode {
            is_dialled: has(0),
            is_refused: has(1) && !has(0),
            is_pending: has(2) && !has(0),
            is_restricted: has(3),
            has_imports: has(4),
            has_small_limits: has(5),
            is_traced: has(6),
        }
    }

    fn config(self) -> EngineConfig {
        let mut config = EngineConfig {
            accounts: Arc::clone(&ACCOUNTS[usize::from(self.has_imports)]),
            auth: AuthRules {
                is_required: true,
                timeout: Duration::from_secs(1),
                ..AuthRules::default()
            },
            leaves: Some(LeafConfig {
                remotes: Vec::from_iter(self.is_dialled.then(|| Arc::new(self.remote()))),
                reconnect_delay: Duration::from_secs(1),
                ..LeafConfig::default()
            }),
            debug: self.is_traced,
            trace: self.is_traced,
            ..cluster::config()
        };
        if self.has_small_limits {
            config.limits.turn_work = 64;
            config.limits.large_message_bytes = 64;
            config.limits.subscriptions_max = 4;
        }
        *config.other_ports.slot(PortKind::Leaf) = Some(PortRules {
            info: config.info.clone(),
            auth: config.auth.clone(),
            timeouts: Timeouts::of(&config.limits),
        });
        config
    }

    fn remote(self) -> Remote {
        let denied = Vec::from_iter(self.is_restricted.then(|| DENIED.to_owned()));
        Remote {
            account: "A".into(),
            urls: vec![ServerUrl {
                address: Address {
                    host: "hub".into(),
                    port: 7422,
                },
                requires_tls: false,
                websocket_path: None,
                credentials: None,
            }],
            deny_imports: denied.clone(),
            deny_exports: denied,
            ..Remote::default()
        }
    }

    /// Returns the final result for the login of a leaf.
    fn login(self) -> Login {
        if self.is_refused {
            return Login::Refused(Refusal::default());
        }
        let lists = AccessLists {
            allow: None,
            deny: vec![Entry {
                subject: DENIED.into(),
                queue: None,
            }],
        };
        let rules = self.is_restricted.then(|| Rules {
            publish: lists.clone(),
            subscribe: lists,
            responses: None,
        });
        Login::Granted(Arc::new(User {
            name: "leaf".into(),
            permissions: rules.map(|rules| Arc::new(Permissions::new(rules))),
            account: Some("A".into()),
            terms: None,
        }))
    }

    /// Returns the number of bytes at the start of `input` that cannot complete a login.
    fn len_before_login(self, input: &[u8]) -> usize {
        let mut end = 0;
        while let Ok(ParsedRoute::Op(op, len)) = parse_leaf(&input[end..], &LIMITS) {
            end += len;
            let logs_in = match op {
                RouteOp::Connect(_) => !(self.is_dialled || self.is_refused || self.is_pending),
                RouteOp::Info(json) => {
                    self.is_dialled && HubInfo::parse(json).is_ok_and(|info| info.connect_info)
                }
                _ => false,
            };
            if logs_in {
                return end - 1;
            }
        }
        input.len()
    }

    fn check_crossed(self, messages: &[Seen]) {
        for Seen { subject, .. } in messages {
            let is_denied = self.is_restricted && subject == DENIED.as_bytes();
            let is_forbidden = is_denied || subject == LOCAL.as_bytes();
            assert!(!is_forbidden, "{} has crossed", subject.escape_ascii());
        }
    }
}

/// Server with the fuzzed connection and those that watch it.
struct Scene {
    mode: Mode,
    server: Server,
    fuzzed: Conn,
    client: Conn,
    /// Client in the account `B`.
    stranger: Conn,
    leaf: Conn,
    route: Conn,
}

impl Scene {
    fn new(mode: Mode) -> Self {
        let room = if mode.has_small_limits {
            300
        } else {
            usize::MAX
        };
        let mut server = Server::new(mode.config(), room);
        let mut connect = |account, shard, kind, input| {
            server.grant(account);
            let conn = server.open_on_port(shard, kind);
            server.send(conn, input);
            conn
        };
        let stranger = connect("B", 0, PortKind::Client, CLIENT_INPUT);
        let client = connect("A", 0, PortKind::Client, CLIENT_INPUT);
        let leaf = connect("A", 1, PortKind::Leaf, LEAF_INPUT);
        let route = connect("$G", 1, PortKind::Route, ROUTE_INPUT);
        server.set_login(&if mode.is_pending {
            Login::Pending
        } else {
            mode.login()
        });
        let fuzzed = match mode.is_dialled {
            true => server.open_to_hub(),
            false => server.open_on_port(1, PortKind::Leaf),
        };
        server.send(fuzzed, b"");
        for conn in [fuzzed, client, stranger, leaf, route] {
            assert!(!server.take_output(conn).is_empty() && server.ended(conn).is_none());
        }
        Scene {
            mode,
            server,
            fuzzed,
            client,
            stranger,
            leaf,
            route,
        }
    }

    fn send(&mut self, bytes: &[u8], mean: u8) {
        for piece in cut(bytes, mean) {
            self.server.send(self.fuzzed, piece);
        }
    }

    /// Checks that nothing has been delivered or announced in either direction.
    fn check_silence(&mut self) {
        let watchers = [self.client, self.stranger, self.leaf, self.route];
        for conn in watchers {
            let output = self.server.take_output(conn);
            assert!(
                output.is_empty(),
                "an effect without a login: {}",
                output.escape_ascii()
            );
        }
        self.server
            .send(self.client, b"SUB new 3\r\nPUB bar 0\r\n\r\n");
        self.server.send(self.client, b"UNSUB 3\r\n");
        let output = self.server.take_output(self.fuzzed);
        for line in output.split_inclusive(|&byte| byte == b'\n') {
            let is_harmless = line == b"PONG\r\n" || line.starts_with(b"-ERR ");
            assert!(
                is_harmless,
                "output without a login: {}",
                line.escape_ascii()
            );
        }
        for conn in watchers {
            self.server.take_output(conn);
        }
    }

    /// Checks the messages from the fuzzed connection, and sends some to it.
    fn check_messages(&mut self) {
        let Scene { mode, server, .. } = self;
        mode.check_crossed(&read_client(&server.take_output(self.client)));
        let foreign = read_client(&server.take_output(self.stranger));
        assert!(
            mode.has_imports || foreign.is_empty(),
            "a message has left its account"
        );
        let mut output = server.take_output(self.fuzzed);
        let echoes = read_leaf(&output);
        assert!(
            echoes.is_empty(),
            "a message has returned: {}",
            output.escape_ascii()
        );
        for request in foreign
            .iter()
            .filter(|it| it.subject == b"bar" && !it.reply.is_empty())
        {
            server.send(
                self.stranger,
                &[b"PUB ", &request.reply[..], b" 0\r\n\r\n"].concat(),
            );
        }
        let messages = ["a.b", "bar", "ask", DENIED, LOCAL]
            .map(|subject| format!("HPUB {subject} re 12 14\r\nNATS/1.0\r\n\r\nhi\r\n"));
        for client in [self.client, self.stranger] {
            server.send(client, messages.concat().as_bytes());
        }
        server.send(self.leaf, b"LMSG a.b + re q 2\r\nhi\r\n");
        server.send(self.route, b"RMSG A a.b | q 2\r\nhi\r\n");
        output = server.take_output(self.fuzzed);
        mode.check_crossed(&read_leaf(&output));
    }

    /// Checks that the other servers have got valid lines, and that their connections still work.
    fn check_others(&mut self) {
        let server = &mut self.server;
        read_leaf(&server.take_output(self.leaf));
        let output = server.take_output(self.route);
        let mut rest = &output[..];
        while let Ok(ParsedRoute::Op(_, len)) = parse_route(rest, &LIMITS) {
            rest = &rest[len..];
        }
        assert!(
            rest.is_empty(),
            "a route cannot read {}",
            rest.escape_ascii()
        );
        server.take_output(self.client);
        server.send(self.leaf, b"LMSG ok 0\r\n\r\n");
        server.send(self.route, b"RMSG A ok 0\r\n\r\n");
        let received = read_client(&server.take_output(self.client));
        assert_eq!(received.len(), 2, "another connection is disturbed");
    }

    /// Returns the interest that a new leaf learns.
    fn offered_interest(&mut self) -> Vec<u8> {
        let newcomer = self.server.open_on_port(1, PortKind::Leaf);
        self.server.send(newcomer, b"");
        self.server.grant("A");
        self.server.take_output(newcomer);
        self.server.send(newcomer, b"CONNECT {}\r\n");
        self.server.take_output(newcomer)
    }
}

/// What a new leaf learns without the fuzzed connection, for both variants of the accounts.
static OFFERED: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
    [false, true].map(|has_imports| {
        let mut scene = Scene::new(Mode {
            has_imports,
            ..Mode::new(0)
        });
        scene.offered_interest()
    })
});

fuzz_target!(|input: &[u8]| {
    let &[bits, mean, ref bytes @ ..] = input else {
        return;
    };
    let mode = Mode::new(bits);
    let mut scene = Scene::new(mode);
    let (before, after) = bytes.split_at(mode.len_before_login(bytes));
    scene.send(before, mean);
    scene.check_silence();
    if mode.is_pending {
        scene.server.finish_login(scene.fuzzed, mode.login());
    }
    if mode.is_refused {
        scene.check_silence();
    }
    scene.send(after, mean);
    scene.check_messages();
    scene.server.check_invariants();
    scene.server.close(scene.fuzzed);
    scene.check_others();
    let offered = scene.offered_interest();
    let is_same = offered == OFFERED[usize::from(mode.has_imports)];
    assert!(
        is_same,
        "interest is left behind: {}",
        offered.escape_ascii()
    );
    scene.server.finish();
});
