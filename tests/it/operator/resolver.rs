//! The resolver `full`, beside imports, streams, restarts and other members.

use std::fs;

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Driver, TIMEOUT, wait_until};
use tempfile::TempDir;

use super::*;
use crate::jetstream::fill;
use crate::reload::reload;

fn start(conf: &str) -> Server {
    Server::with(Driver::Epoll)
        .cores(3)
        .monitor()
        .conf(conf)
        .start()
}

fn file(directory: &TempDir, account: Tenant, ending: &str) -> std::path::PathBuf {
    directory.path().join(format!("{}.{ending}", account.id()))
}

fn exporting(subject: &str) -> String {
    B.jwt(json!({"nats": {"exports": [{"type": "stream", "subject": subject}]}}))
}

/// Returns a JWT of `A`, which imports the subject `S` from `B` and has these limits.
fn importing(limits: &Value) -> String {
    let import = json!({"type": "stream", "subject": "S", "account": B.id()});
    A.jwt(json!({"nats": {"imports": [import], "limits": limits}}))
}

#[test]
fn push_is_in_effect_for_importers_on_all_shards_when_it_is_answered() {
    let directory = TempDir::new().unwrap();
    let server = start(&full(directory.path(), ""));
    push(&server, &importing(&json!({})));
    let mut readers = [(); 6].map(|()| A.client(&server));
    readers.iter_mut().for_each(|it| it.subscribe("S", 2));
    for (subject, count) in [("S", 1), ("other", 0), ("*", 1)] {
        push(&server, &exporting(subject));
        let mut writer = B.client(&server);
        writer.send("PUB S 0\r\n\r\n");
        writer.ping();
        for reader in &mut readers {
            assert_eq!(reader.messages_until_pong().len(), count, "{subject}");
        }
    }
}

#[test]
fn files_change_only_as_the_operator_and_the_options_allow() {
    let directory = TempDir::new().unwrap();
    let server = start(&full(directory.path(), "limit: 2"));
    let own = A.jwt(json!({}));
    push(&server, &A.revoking(5));
    push(&server, &own);
    server.wait_log("replaces a younger one", TIMEOUT);
    let rival = KeyPair::from_seed(KeyKind::Operator, &[7; 32]);
    assert!(
        try_push(&server, &issue("account", &A.id(), json!({}), &rival)).contains("may not sign")
    );
    assert!(try_push(&server, &B.jwt(json!({}))).contains("limit of 2"));
    assert!(delete(&server, A).contains("allow_delete"));
    assert_eq!(fs::read_to_string(file(&directory, A, "jwt")).unwrap(), own);
    fs::write(file(&directory, B, "jwt"), &own).unwrap();
    B.knock(&server).expect_last(VIOLATION);

    let mut client = A.client(&server);
    fs::write(file(&directory, A, "jwt"), A.revoking(6) + "\n").unwrap();
    reload(
        &server,
        &full(directory.path(), "allow_delete: true, hard_delete: true"),
    );
    client.expect_last(REVOKED);
    assert_eq!(delete(&server, A) + &delete(&server, B), "");
    assert_eq!(directory.path().read_dir().unwrap().count(), 1);
}

#[test]
fn older_preload_does_not_revive_an_expired_account() {
    let directory = TempDir::new().unwrap();
    let resolver = format!("{{ type: full, dir: {:?} }}", directory.path());
    let text = conf(&resolver, &[(A, &A.jwt(json!({"iat": 1})))]);
    let mut server = start(&text);
    let mut client = A.client(&server);
    push(&server, &A.jwt(json!({"iat": 2, "exp": ahead(1)})));
    client.expect_last(EXPIRED);
    wait_until(TIMEOUT, "the file is set aside", || {
        file(&directory, A, "jwt.expired").exists()
    });
    server.kill();
    A.knock(&start(&text)).expect_last(VIOLATION);
}

#[test]
fn streams_outlast_reloads_deletions_expiry_and_kills_and_need_no_login() {
    let [directory, store] = [(); 2].map(|()| TempDir::new().unwrap());
    let text = full(directory.path(), "allow_delete: true")
        + &format!("jetstream {{ store_dir: {:?} }}", store.path());
    let mut server = start(&text);
    push(&server, &exporting("S"));
    push(
        &server,
        &importing(&json!({"disk_storage": -1, "mem_storage": -1})),
    );
    let (mut client, mut writer) = (A.client(&server), B.client(&server));
    let in_memory = request(
        &mut client,
        "$JS.API.STREAM.CREATE.M",
        r#"{"name":"M","storage":"memory"}"#,
    );
    assert_eq!(in_memory["config"]["name"], "M");
    fill(&mut client, &["one"]);
    reload(&server, &text);
    assert_eq!(request(&mut client, "S", "two")["seq"], 2);
    assert_eq!(delete(&server, A), "");
    client.expect_last(EXPIRED);
    push(
        &server,
        &importing(&json!({"tiered_limits": {"R1": {"disk_storage": 1 << 20}}})),
    );
    writer.send("PUB S 5\r\nthree\r\n");
    writer.ping();
    push(&server, &A.jwt(json!({"exp": 1})));
    writer.send("PUB S 4\r\nfour\r\n");
    writer.ping();
    push(&server, &importing(&json!({"disk_storage": -1})));
    let mut client = A.client(&server);
    assert_eq!(request(&mut client, "S", "five")["seq"], 5);
    assert_eq!(
        request(&mut client, "$JS.API.STREAM.NAMES", "")["streams"],
        json!(["S"])
    );
    server.kill();

    let server = start(&text);
    let mut writer = B.client(&server);
    writer.send("PUB S 3\r\nsix\r\n");
    writer.ping();
    assert_eq!(request(&mut A.client(&server), "S", "seven")["seq"], 7);
}

#[test]
fn members_look_accounts_up_and_agree_on_the_younger_jwt() {
    let [first, second] = [(); 2].map(|()| TempDir::new().unwrap());
    fs::write(file(&first, A, "jwt"), A.jwt(json!({}))).unwrap();
    fs::write(file(&first, B, "jwt"), B.revoking(2)).unwrap();
    fs::write(file(&second, B, "jwt"), B.jwt(json!({"iat": 1}))).unwrap();
    let old = start(&(full(first.path(), "interval: '50ms'") + &cluster_conf(&[], "")));
    let mut admin = SYSTEM.client(&old);
    admin.subscribe("marker", 2);
    let mut reader = A.client(&old);
    reader.subscribe("early", 2);
    let routes = cluster_conf(&[format!("nats://{}", old.route_address())], "");
    let new = start(&(full(second.path(), "timeout: '1h'") + &routes));
    let mut probe = SYSTEM.client(&new);
    wait_until(TIMEOUT, "the interest of the other member", || {
        probe.send("PUB marker r 0\r\n\r\n");
        probe.messages_until_pong().is_empty()
    });
    A.client(&new).send("PUB early 0\r\n\r\n");
    assert_eq!(reader.message().subject, "early");
    Tenant(4).knock(&new).expect_last(VIOLATION);
    let mut client = B.client(&new);
    reload(&new, &(full(second.path(), "interval: '50ms'") + &routes));
    client.expect_last(REVOKED);
    assert_eq!(
        fs::read_to_string(file(&first, B, "jwt")).unwrap(),
        B.revoking(2)
    );
}

#[test]
fn lost_directory_closes_nobody_and_no_push_locks_the_operator_out() {
    let directory = TempDir::new().unwrap();
    let text = full(directory.path(), "");
    let mut server = start(&text);
    fs::remove_file(file(&directory, SYSTEM, "jwt")).unwrap();
    reload(&server, &text);
    let limited = SYSTEM.jwt(json!({"nats": {"limits": {"data": 1}}}));
    push(&server, &limited);
    SYSTEM.client(&server);
    server.kill();
    fs::write(
        file(&directory, SYSTEM, "jwt"),
        SYSTEM.jwt(json!({"iat": 5, "exp": 6})),
    )
    .unwrap();
    SYSTEM.client(&start(&text));
}

#[test]
fn push_that_closes_a_cycle_loses_its_own_import_until_the_cycle_ends() {
    let directory = TempDir::new().unwrap();
    let server = start(&full(directory.path(), ""));
    let link = |account: Tenant, exporter: Option<Tenant>| {
        let service = |it: Tenant| json!({"type": "service", "subject": "x", "account": it.id()});
        let nats = json!({"exports": [service(account)], "imports": Vec::from_iter(exporter.map(service))});
        push(&server, &account.jwt(json!({"nats": nats})));
        account.client(&server);
    };
    let is_off = |account: Tenant| {
        let page = server
            .http(&format!("/accountz?acc={}", account.id()))
            .json();
        page["account_detail"]["imports"][0]["invalid"] == true
    };
    let c = Tenant(4);
    for (account, exporter) in [(A, None), (B, Some(A)), (c, Some(B)), (A, Some(c))] {
        link(account, exporter);
    }
    assert_eq!([A, B, c].map(is_off), [true, false, false]);
    link(B, None);
    assert_eq!([A, c].map(is_off), [false; 2]);
}

#[test]
fn deleted_account_stays_deleted_despite_its_preload() {
    let directory = TempDir::new().unwrap();
    let resolver = format!(
        "{{ type: full, dir: {:?}, allow_delete: true }}",
        directory.path()
    );
    let text = conf(&resolver, &[(A, &A.jwt(json!({})))]);
    assert_eq!(delete(&start(&text), A), "");
    let server = start(&text);
    A.knock(&server).expect_last(VIOLATION);
    push(&server, &A.jwt(json!({})));
    A.client(&server);
}

#[test]
fn odd_files_of_nats_server_start_and_open_no_door() {
    let text = full("@DIR@/jwt".as_ref(), "limit: -1, ttl: 1");
    for text in [
        text.split("resolver_preload").next().unwrap().to_owned() + "authorization { timeout: 30 }",
        text.replace(&format!("{}:", SYSTEM.id()), "LABEL:"),
        text.replace("timeout: 30", "timeout: 30, token: t"),
    ] {
        let server = start(&text);
        push(&server, &A.jwt(json!({})));
        A.client(&server);
        let mut guest = server.bare_client();
        guest.send("CONNECT {\"auth_token\":\"t\"}\r\n");
        guest.expect_last(VIOLATION);
    }
}
