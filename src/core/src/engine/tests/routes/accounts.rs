//! Tests of accounts on routes: between servers of this implementation, and with nats-server.

use std::sync::Arc;

use super::permissions::subscriptions;
use super::{CLUSTER_SHARD, Cluster, Conn, join, join_with, server_with};
use crate::accounts::{AccountSpec, Accounts, AccountsSpec, ExportSpec, ImportSpec};
use crate::auth::{Login, User};
use crate::engine::tests::test_shard::{config, millis};
use crate::interest::ConnKey;
use crate::link::Hold;
use crate::link::members::RouteCommand;

/// Accounts that use the indices 0, 1 and 2 of a pool of three.
const POOLED: [&str; 3] = ["A", "C", "orders"];

/// Compiles the accounts `names` and `$SYS`. `A` imports a service of `P` if both exist, and `T`
/// a stream with the same subject.
fn compile(names: &[&str], previous: &Accounts) -> Arc<Accounts> {
    let specs = names
        .iter()
        .map(|&name| match (name, AccountSpec::named(name)) {
            ("P", spec) => spec
                .exporting(ExportSpec::service("svc"))
                .exporting(ExportSpec::stream("svc")),
            ("T", spec) => spec.importing(ImportSpec::stream("P", "svc")),
            ("A", spec) if names.contains(&"P") => spec.importing(ImportSpec::service("P", "svc")),
            (_, spec) => spec,
        });
    let spec = AccountsSpec {
        system: Some("$SYS".into()),
        ..AccountsSpec::of(specs)
    };
    Arc::new(Accounts::compile(spec, previous).expect("valid accounts"))
}

impl Cluster {
    /// Starts a server for each list of accounts.
    fn with_accounts(lists: &[&[&str]]) -> Self {
        let servers = lists.iter().enumerate().map(|(at, names)| {
            let mut config = config();
            config.accounts = compile(names, &Accounts::with_seed(at as u64));
            server_with(at, &[0], config)
        });
        let mut cluster = Cluster {
            servers: servers.collect(),
            links: Vec::new(),
        };
        cluster.advance(millis(300));
        cluster
    }

    fn accounts(&mut self, server: usize) -> Arc<Accounts> {
        Arc::clone(&self.cluster_shard(server).engine.parts.cx.config.accounts)
    }

    fn reload_accounts(&mut self, server: usize, names: &[&str]) {
        let accounts = compile(names, &self.accounts(server));
        for shard in 0..=CLUSTER_SHARD {
            let shard = self.servers[server].test_shard(shard);
            shard.reconfigure(|config| config.accounts = Arc::clone(&accounts));
        }
        self.advance(millis(100));
    }

    /// Connects a client of `account`.
    fn log_in(&mut self, server: usize, account: &str) -> (usize, Conn) {
        let shard = self.servers[server].test_shard(0);
        // A reload logs all clients in again, as the last user.
        if !shard.engine.parts.cx.config.auth.is_required {
            shard.reconfigure(|config| config.auth.is_required = true);
        }
        shard.sockets.login = Login::Granted(Arc::new(User {
            name: account.into(),
            permissions: None,
            account: Some(account.into()),
            terms: None,
        }));
        self.connect(server, 0)
    }

    /// Opens one connection of a nats-server with a pool of three, and discards our INFO.
    fn join_pool(&mut self, place: &str) -> (ConnKey, String) {
        let fields = format!(r#""proto":3,"headers":true,"ln":true,"route_pool_size":3,{place}"#);
        let key = join_with(self, "GO", &fields);
        let got = self.on_route(key);
        (key, got.split_once('\n').expect("INFO").1.to_owned())
    }

    fn join_indices(&mut self) -> [(ConnKey, String); 3] {
        [0, 1, 2].map(|index| self.join_pool(&format!(r#""route_pool_idx":{index}"#)))
    }

    fn join_pinned(&mut self, account: &str) -> (ConnKey, String) {
        self.join_pool(&format!(r#""route_account":"{account}""#))
    }

    fn send_on_route(&mut self, route: ConnKey, text: &str) {
        self.cluster_shard(0).add_input(route, text);
        self.run();
    }

    /// Returns what the first server has sent on a route, with `_R_.` for its reply prefix.
    fn on_route(&mut self, route: ConnKey) -> String {
        let prefix = String::from_utf8_lossy(self.accounts(0).reply_prefix()).into_owned();
        self.cluster_shard(0)
            .received(route)
            .replace(&prefix, "_R_.")
    }

    fn cut(&mut self, route: ConnKey) {
        self.cluster_shard(0).socket(route).is_finished = true;
        self.run();
    }
}

#[test]
fn messages_and_queue_groups_stay_in_their_accounts() {
    let long = "L".repeat(100);
    let names = ["$G", "A", "$SYS", &long];
    // The ids of the accounts differ between the servers.
    let mut cluster = Cluster::with_accounts(&[&["A", &long], &[&long, "A"]]);
    let subscribers = names.map(|name| cluster.log_in(0, name));
    for subscriber in subscribers {
        cluster.send(subscriber, "SUB a 1\r\nSUB b q 2\r\n");
    }
    for at in 0..names.len() {
        let publisher = cluster.log_in(1, names[at]);
        let headers = format!("12 13\r\nNATS/1.0\r\n\r\n{at}\r\n");
        cluster.send(
            publisher,
            &format!("PUB a 1\r\n{at}\r\nHPUB a {headers}PUB b r 1\r\n{at}\r\n"),
        );
        let mut wanted = [""; 4];
        let all = format!("MSG a 1 1\r\n{at}\r\nHMSG a 1 {headers}MSG b 2 r 1\r\n{at}\r\n");
        wanted[at] = &all;
        assert_eq!(subscribers.map(|client| cluster.received(client)), wanted);
    }
    // The figures leave out the system account.
    let [to, from] = [0, 1].map(|at| {
        cluster
            .cluster_shard(at)
            .engine
            .routes()
            .remove(0)
            .connection
    });
    assert_eq!(
        (to.in_msgs, from.out_msgs, from.out_bytes),
        (9, 9, to.in_bytes)
    );
    assert_eq!((to.subscriptions, from.subscriptions), (0, 6));
}

#[test]
fn server_of_dialect_one_sees_only_the_default_account() {
    let mut cluster = Cluster::with_accounts(&[&["A"]]);
    let [global, other] = ["$G", "A"].map(|name| cluster.log_in(0, name));
    cluster.send(other, "SUB early 1\r\n");
    let route = join(&mut cluster, "ONE", 0);
    cluster.send(global, "SUB a 1\r\n");
    cluster.send(other, "SUB a 2\r\n");
    cluster.send_on_route(
        route,
        "SUB b RSID:1:1\r\nRS+ A b\r\nRMSG A a 0\r\n\r\nMSG a RSID:1:1 0\r\n\r\n",
    );
    cluster.send(other, "PUB b 0\r\n\r\nUNSUB 1\r\n");
    let got = cluster.on_route(route);
    assert_eq!(got.lines().skip(1).collect::<Vec<_>>(), ["SUB a  RSID:1:1"]);
    assert_eq!(
        [global, other].map(|c| cluster.received(c)),
        ["MSG a 1 0\r\n\r\n", ""]
    );
}

#[test]
fn each_account_uses_its_connection_of_a_pool() {
    let mut cluster = Cluster::with_accounts(&[&POOLED]);
    let clients = POOLED.map(|name| cluster.log_in(0, name));
    let admin = cluster.log_in(0, "$SYS");
    for client in clients.into_iter().chain([admin]) {
        cluster.send(client, "SUB a 1\r\n");
    }
    cluster.send(admin, "SUB $SYS.REQ.USER.*.INFO 2\r\n");
    let pool = cluster.join_indices();
    for (at, (route, announced)) in pool.iter().enumerate() {
        let name = POOLED[at];
        assert_eq!(*announced, format!("RS+ {name} a\r\n"));
        cluster.send_on_route(*route, &format!("RS+ {name} b\r\nRMSG {name} a 0\r\n\r\n"));
        cluster.send(clients[at], "SUB c q 2\r\nPUB b c 0\r\n\r\n");
        let wanted = format!("RS+ {name} c q 1\r\nRMSG {name} b c 0\r\n\r\n");
        assert_eq!(cluster.on_route(*route), wanted);
        assert_eq!(cluster.received(clients[at]), "MSG a 1 0\r\n\r\n");
    }
    assert_eq!(cluster.join_pinned("$SYS").1, "RS+ _R_.>\r\nRS+ a\r\n");
    cluster.cut(pool[1].0);
    assert_eq!(
        cluster.join_pool(r#""route_pool_idx":1"#).1,
        "RS+ C a\r\nRS+ C c q 1\r\n"
    );
    let routes = cluster.cluster_shard(0).engine.routes();
    let pinned: Vec<_> = routes
        .iter()
        .filter_map(|route| route.account.as_deref())
        .collect();
    assert_eq!((routes.len(), pinned), (4, vec!["$SYS"]));
}

#[test]
fn lines_of_a_pinned_connection_name_no_account() {
    let mut cluster = Cluster::with_accounts(&[&["A"]]);
    let [global, client] = ["$G", "A"].map(|name| cluster.log_in(0, name));
    let (route, _) = cluster.join_pinned("A");
    cluster.send(global, "SUB > 1\r\n");
    cluster.send(client, "SUB a q 1\r\nSUB $G 2\r\n");
    assert_eq!(cluster.on_route(route), "RS+ a q 1\r\nRS+ $G\r\n");
    let lines = "RS+ b\r\nRS+ c g 2\r\nLS+ E d\r\nLS+ E e g 1\r\nLS- E e g\r\nRS+ f\r\nRS- f\r\n\
                 SUB > RSID:1:1\r\nMSG a RSID:1:1 0\r\n\r\nRMSG $G a 0\r\n\r\n\
                 HMSG a + re q 12 13\r\nNATS/1.0\r\n\r\n!\r\nLMSG E a | q 0 1\r\nx\r\n";
    for size in [1, 7, lines.len()] {
        for piece in lines.as_bytes().chunks(size) {
            cluster.cluster_shard(0).add_input(route, piece);
            cluster.run();
        }
        let wanted =
            "MSG $G 2 a 0\r\n\r\nHMSG a 1 re 12 13\r\nNATS/1.0\r\n\r\n!\r\nMSG a 1 1\r\nx\r\n";
        assert_eq!([global, client].map(|c| cluster.received(c)), ["", wanted]);
    }
    let messages = ["b", "c", "d", "e", "f"].map(|subject| format!("PUB {subject} 0\r\n\r\n"));
    cluster.send(global, &messages.concat());
    cluster.send(client, &messages.concat());
    let wanted = "RMSG b 0\r\n\r\nRMSG c | g 0\r\n\r\nRMSG d 0\r\n\r\n";
    assert_eq!(cluster.on_route(route), wanted);
}

#[test]
fn interest_moves_when_a_member_pins_and_unpins_an_account() {
    let mut cluster = Cluster::with_accounts(&[&["A", "B"]]);
    let [client, other] = ["A", "B"].map(|name| cluster.log_in(0, name));
    let [(pool, _), ..] = cluster.join_indices();
    cluster.send(client, "SUB a 1\r\n");
    cluster.send_on_route(pool, "RS+ A b\r\nRS+ B b\r\n");
    assert_eq!(cluster.on_route(pool), "RS+ A a\r\n");
    let request = r#"{"server_id":"","route_account":"A","route_acc_add_reqid":"r1"}"#;
    cluster.send_on_route(pool, &format!("INFO {request}\r\n"));
    assert!(cluster.on_route(pool).starts_with("RS- A a\r\nINFO "));
    cluster.send(client, "SUB c 2\r\nPUB b 0\r\n\r\n");
    cluster.send(other, "PUB b 0\r\n\r\n");
    assert_eq!(cluster.on_route(pool), "RMSG B b 0\r\n\r\n");
    let (pinned, announced) = cluster.join_pinned("A");
    assert_eq!(announced, "RS+ a\r\nRS+ c\r\n");
    cluster.cut(pinned);
    assert_eq!(cluster.on_route(pool), "RS+ A a\r\nRS+ A c\r\n");
    // The member may also open the connection without a notice.
    cluster.join_pinned("A");
    assert_eq!(cluster.on_route(pool), "RS- A a\r\nRS- A c\r\n");
}

#[test]
fn account_that_only_this_server_pins_uses_the_pool() {
    let mut cluster = Cluster::with_accounts(&[&["A"]]);
    cluster.reconfigure(0, |config| config.mesh.pinned_accounts = vec!["A".into()]);
    let client = cluster.log_in(0, "A");
    cluster.send(client, "SUB a 1\r\n");
    let [(pool, announced), ..] = cluster.join_indices();
    assert_eq!(announced, "");
    cluster.send_on_route(pool, "RS+ A b\r\n");
    assert_eq!(cluster.on_route(pool), "RS+ A a\r\n");
}

#[test]
fn interest_in_a_missing_account_takes_effect_after_a_reload() {
    let mut cluster = Cluster::with_accounts(&[&[]]);
    let route = join_with(&mut cluster, "GO", r#""proto":2,"ln":true"#);
    let many: String = (0..3000).map(|n| format!("RS+ B many.{n}\r\n")).collect();
    cluster.send_on_route(route, &many);
    cluster.send_on_route(
        route,
        "RS+ B a\r\nRS+ B b q 3\r\nLS+ E B c\r\nRS+ B d\r\nRS- B d\r\n\
         RS+ BB d\r\nRMSG B a 0\r\n\r\n",
    );
    assert!(!cluster.on_route(route).contains("-ERR"));
    assert_eq!(
        cluster.cluster_shard(0).count_log_lines("this one lacks"),
        1
    );
    let count = |cluster: &mut Cluster| {
        cluster.cluster_shard(0).engine.routes()[0]
            .connection
            .subscriptions
    };
    for _ in 0..2 {
        assert_eq!(count(&mut cluster), 0);
        cluster.reload_accounts(0, &["B"]);
        assert_eq!(count(&mut cluster), 3005);
        let client = cluster.log_in(0, "B");
        cluster.send(client, "PUB a 0\r\n\r\nPUB b 0\r\n\r\nPUB d 0\r\n\r\n");
        assert_eq!(
            cluster.on_route(route),
            "RMSG B a 0\r\n\r\nRMSG B b | q 0\r\n\r\n"
        );
        cluster.reload_accounts(0, &[]);
    }
    cluster.send_on_route(route, "LS- E B c\r\nRS+ B b q 1\r\n");
    cluster.reload_accounts(0, &["B"]);
    assert_eq!(count(&mut cluster), 3002);
}

#[test]
fn interest_in_missing_accounts_is_bounded() {
    let mut cluster = Cluster::with_accounts(&[&[]]);
    let route = join(&mut cluster, "GO", 2);
    let long = "x".repeat(32 * 1024);
    for n in 0..300 {
        cluster.send_on_route(route, &format!("RS+ B {long}.{n}\r\n"));
    }
    cluster.reload_accounts(0, &["B"]);
    let shard = cluster.cluster_shard(0);
    assert_eq!(shard.engine.routes()[0].connection.subscriptions, 255);
    assert_eq!(
        (
            shard.count_log_lines("Too much interest"),
            shard.ended(route)
        ),
        (1, None)
    );
}

#[test]
fn servers_that_are_reloaded_one_after_the_other_exchange_messages() {
    let mut cluster = Cluster::with_accounts(&[&[], &[]]);
    cluster.reload_accounts(0, &["B"]);
    let subscriber = cluster.log_in(0, "B");
    cluster.send(subscriber, "SUB a 1\r\n");
    cluster.reload_accounts(1, &["B"]);
    let publisher = cluster.log_in(1, "B");
    cluster.send(publisher, "PUB a 0\r\n\r\n");
    assert_eq!(cluster.received(subscriber), "MSG a 1 0\r\n\r\n");
}

#[test]
fn reply_prefix_follows_the_imports_and_the_permissions() {
    let mut cluster = Cluster::with_accounts(&[&["A"]]);
    let route = join(&mut cluster, "GO", 2);
    assert!(cluster.on_route(route).ends_with(" \r\nRS+ $SYS _R_.>\r\n"));
    cluster.reload_accounts(0, &["A", "P"]);
    assert_eq!(cluster.on_route(route), "RS+ A _R_.>\r\nRS+ P _R_.>\r\n");
    // The member may have got the account only now.
    cluster.send_on_route(route, "RS+ P svc\r\nRS+ P other\r\n");
    assert_eq!(cluster.on_route(route), "RS+ P _R_.>\r\n");
    cluster.reload_accounts(0, &["A"]);
    assert_eq!(cluster.on_route(route), "RS- A _R_.>\r\nRS- P _R_.>\r\n");
    cluster.reconfigure(0, |config| config.import = subscriptions(&["a"], &[]));
    assert_eq!(cluster.on_route(route), "RS- $SYS _R_.>\r\n");
    cluster.reconfigure(0, |config| config.import = subscriptions(&["_R_.*.*"], &[]));
    assert_eq!(cluster.on_route(route), "RS+ $SYS _R_.>\r\n");
}

#[test]
fn imported_request_is_answered_by_another_server() {
    let mut cluster = Cluster::with_accounts(&[&["A", "P"], &["A", "P"]]);
    // The reply subjects of this server have more tokens than those of nats-server.
    cluster.reconfigure(0, |config| config.import = subscriptions(&["_R_.*.*"], &[]));
    let (client, responder) = (cluster.log_in(0, "A"), cluster.log_in(1, "P"));
    cluster.send(responder, "SUB svc q 1\r\n");
    cluster.send(client, "SUB inbox 1\r\nPUB svc inbox 0\r\n\r\n");
    let request = cluster.received(responder);
    let reply = request.split(' ').nth(3).expect("a reply subject");
    let stranger = cluster.log_in(1, "$SYS");
    cluster.send(stranger, &format!("PUB {reply} 2\r\nno\r\n"));
    cluster.send(responder, &format!("PUB {reply} 2\r\nok\r\n").repeat(2));
    assert_eq!(cluster.received(client), "MSG inbox 1 2\r\nok\r\n");
}

#[test]
fn reply_that_names_no_shard_with_clients_is_dropped() {
    let mut cluster = Cluster::with_accounts(&[&["A", "P"]]);
    let route = join(&mut cluster, "GO", 2);
    let client = cluster.log_in(0, "A");
    cluster.send_on_route(route, "RS+ P svc\r\n");
    cluster.send(client, "SUB inbox 1\r\nPUB svc inbox 0\r\n\r\n");
    let sent = cluster.cluster_shard(0).received(route);
    let reply = sent.split(' ').rfind(|word| word.starts_with("_R_."));
    let reply = reply.expect("a reply subject");
    for shard in [2, 3, 70_000, 1, 0] {
        let subject = reply.replace(".0.", &format!(".{shard}."));
        cluster.send_on_route(route, &format!("RMSG P {subject} 0\r\n\r\n"));
        assert_eq!(cluster.received(client).is_empty(), shard != 0, "{subject}");
    }
}

#[test]
fn imported_request_reaches_no_importer_of_a_stream_on_another_server() {
    let mut cluster = Cluster::with_accounts(&[&["A", "P", "T"], &["A", "P", "T"]]);
    let third = cluster.log_in(1, "T");
    cluster.send(third, "SUB svc 1\r\nSUB svc q 2\r\n");
    let requester = cluster.log_in(0, "A");
    let options = r#"{"verbose":false,"headers":true,"no_responders":true}"#;
    cluster.send(requester, &format!("CONNECT {options}\r\nSUB inbox 1\r\n"));
    cluster.send(requester, "PUB svc inbox 0\r\n\r\n");
    assert!(cluster.received(requester).contains("NATS/1.0 503"));
    let responder = cluster.log_in(1, "P");
    cluster.send(responder, "SUB svc q 1\r\n");
    cluster.send(requester, &"PUB svc inbox 0\r\n\r\n".repeat(20));
    assert_eq!(cluster.received(responder).matches("MSG").count(), 20);
    assert_eq!(cluster.received(third), "");
}

#[test]
fn hold_reaches_the_publishers_of_another_gnatsd_and_is_kept_from_a_nats_server() {
    let mut c = Cluster::with_accounts(&[&["P", "T"], &["P", "T"]]);
    let go = join(&mut c, "GO", 3);
    let stream = c.log_in(0, "T");
    c.send(stream, "SUB svc 1\r\nSUB other 2\r\n");
    let hold = |c: &mut Cluster, is_held| {
        let (account, subject, id) = ("T".to_owned(), "svc".to_owned(), 1);
        let command = RouteCommand::Hold(Box::new(Hold {
            account,
            subject,
            id,
            is_held,
        }));
        let w = c.cluster_shard(0);
        w.engine
            .execute_route_command(&mut w.sockets, command, w.now);
        c.advance(millis(10));
    };
    hold(&mut c, true);
    let clients = [("T", "svc"), ("P", "svc"), ("T", "other")].map(|(account, subject)| {
        let client = c.log_in(1, account);
        for _ in 0..10 {
            c.send(
                client,
                &format!("PUB {subject} 10000\r\n{:10000}\r\n", "").repeat(2),
            );
        }
        c.send(client, "PING\r\n");
        client
    });
    let pongs = |c: &mut Cluster| clients.map(|it| c.received(it).contains("PONG"));
    assert_eq!(pongs(&mut c), [false, true, true]);
    hold(&mut c, false);
    assert_eq!(pongs(&mut c), [true, false, false]);
    assert!(!c.on_route(go).contains("+OK "));
}
