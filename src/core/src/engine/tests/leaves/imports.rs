//! Mappings and imports in the account of a leaf connection.

use super::clusters::{NEW, in_cluster, route};
use super::*;
use crate::accounts::{AccountSpec, Accounts, AccountsSpec, ExportSpec, ImportSpec};

/// Returns options in which the account `A` imports from `P`, and has a mapping from `source`.
pub(super) fn accounts(source: &str) -> EngineConfig {
    let provider = AccountSpec::named("P")
        .exporting(ExportSpec::stream("ev.*"))
        .exporting(ExportSpec::service("svc"));
    let importer = AccountSpec::named("A")
        .importing(ImportSpec::stream("P", "ev.*").prefixed("in"))
        .importing(ImportSpec::service("P", "svc").to("ask"))
        .mapping(source, "new");
    let accounts = Accounts::compile(
        AccountsSpec::of([provider, importer]),
        &Accounts::with_seed(1),
    );
    EngineConfig {
        accounts: Arc::new(accounts.unwrap()),
        ..config()
    }
}

#[test]
fn imported_stream_crosses_once_under_its_local_subject() {
    let mut server = Server::with(accounts("old"), []);
    server.grant("A", None);
    let leaf = server.leaf("L", "E", "LS+ in.>\r\nLS+ in.ev.1\r\n");
    server.grant("P", None);
    server.client(0, &"PUB ev.1 0\r\n\r\n".repeat(20));
    server.leaf("L", "E", "LMSG ev.1 0\r\n\r\n");
    assert_eq!(server.messages(leaf), ["LMSG in.ev.1 0"; 21]);
}

#[test]
fn reloaded_mapping_is_announced_and_reaches_queue_groups() {
    let mut server = Server::with(accounts("old"), []);
    server.grant("A", None);
    let member = server.client(0, "SUB new q 1\r\n");
    let leaf = server.leaf("L", "", "");
    assert_eq!(server.lines(leaf), ["LS+ ask", "LS+ new q 1", "LS+ old"]);
    let new = Accounts::clone(&server.shard().engine.parts.cx.config.accounts);
    let specs = AccountsSpec::of(
        accounts("other")
            .accounts
            .iter()
            .map(|it| it.spec().clone()),
    );
    let new = Arc::new(Accounts::compile(specs, &new).unwrap());
    server.shard().reconfigure(|config| config.accounts = new);
    server.send(leaf, "LMSG other 0\r\n\r\n");
    assert_eq!(server.lines(leaf), ["LS+ other", "LS- old"]);
    assert_eq!(server.lines(member), ["MSG new 1 0"]);
}

#[test]
fn request_of_a_leaf_is_answered_by_another_member() {
    let mut server = Server::with(in_cluster(accounts("old")), []);
    let route = route(&mut server, NEW, "RS+ P svc q 1\r\n");
    server.grant("A", None);
    let leaf = server.leaf("L", "E", "LS+ inbox\r\nLMSG ask inbox 0\r\n\r\n");
    let request = server.messages(route).remove(0);
    assert!(request.starts_with("HMSG P svc + _R_."), "{request}");
    let reply = request.split(' ').nth(4).unwrap();
    server.send(route, &format!("RMSG P {reply} 2\r\nok\r\n"));
    assert_eq!(server.messages(leaf), ["LMSG inbox 2"]);
}

#[test]
fn leaf_speaks_only_for_its_own_account() {
    let mut server = Server::with(accounts("old"), []);
    server.grant("P", None);
    let service = server.client(0, "SUB svc 1\r\n");
    let headers = "NATS/1.0\r\nnats-request-info: {\"ACC\":\"X\",\"svc\":\"X\",\"rtt\":1}\r\n\r\n";
    server.leaf(
        "L",
        "",
        &format!("HMSG svc r {0} {0}\r\n{headers}\r\n", headers.len()),
    );
    assert_eq!(
        server.lines(service)[2..],
        [r#"Nats-Request-Info: {"acc":"P","rtt":1}"#]
    );
}

#[test]
fn new_limits_of_the_account_count_subjects_and_reach_the_leaf() {
    let mut server = Server::with(accounts("old"), []);
    server.grant("A", None);
    let leaf = server.leaf("L", "", "LS+ a q 30\r\nLS+ b\r\n");
    for (max, expected) in [(2, r#""max_payload":77"#), (1, "-ERR")] {
        let mut spec = AccountSpec::named("A");
        spec.limits.subscriptions_max = Some(max);
        spec.limits.payload_bytes_max = Some(77);
        let old = &server.shard().engine.parts.cx.config.accounts;
        let new = Arc::new(Accounts::compile(AccountsSpec::of([spec]), old).unwrap());
        server.shard().reconfigure(|config| config.accounts = new);
        server.0.run_until_idle();
        assert!(server.0.received(leaf).contains(expected), "{expected}");
        assert_eq!(server.ended(leaf).is_some(), max == 1);
    }
}
