//! A leaf in operator mode, which gets the JWTs of accounts from its hub.

use gnatsd_support::{Driver, Nkey, Server, TIMEOUT, reserve_port, wait_until};
use rustix::process::Signal;
use serde_json::json;

use super::pair::{expect_path, hub, url};
use crate::operator::{A, SYSTEM, Tenant, full, push};
use crate::reload::reload;

/// Returns the configuration of a leaf that compares its JWTs at this `interval`.
fn conf(hub: &Server, accounts: &[Tenant], interval: &str) -> String {
    let url = url("nats://", hub);
    let remote = |id| format!("{{url: '{url}', account: {id}, creds: '@DIR@/{id}'}}\n");
    let remotes: String = accounts.iter().map(|it| remote(it.id())).collect();
    full("@DIR@/jwt".as_ref(), &format!("interval: '{interval}'"))
        + &format!("leafnodes {{ reconnect: '50ms', remotes: [{remotes}] }}")
}

fn start_leaf(conf: &str) -> Server {
    let mut leaf = Server::with(Driver::Epoll).cores(1).conf(conf);
    for account in [SYSTEM, A] {
        let jwt = account.user(json!({"nats": {"bearer_token": true}}));
        let seed = Nkey::new(9).seed();
        leaf = leaf.file(
            &account.id(),
            format!("---\n{jwt}\n---\n---\n{seed}\n---\n"),
        );
    }
    leaf.start()
}

fn start_hub() -> Server {
    let hub = hub(Driver::Epoll, "", &full("@DIR@/jwt".as_ref(), ""))
        .monitor()
        .start();
    push(&hub, &A.jwt(json!({})));
    hub
}

#[test]
fn remote_waits_for_its_account_which_the_hub_supplies() {
    let hub = start_hub();
    let leaf = start_leaf(&conf(&hub, &[A], "1h"));
    leaf.wait_log(&format!("local account {} is not loaded", A.id()), TIMEOUT);
    reload(&leaf, &conf(&hub, &[A, SYSTEM], "1h"));
    leaf.wait_log(&format!("created for account: {}", A.id()), TIMEOUT);
}

#[test]
fn revocation_during_an_outage_arrives_afterwards() {
    let hub = start_hub();
    let leaf = start_leaf(&conf(&hub, &[], "100ms"));
    push(&leaf, &A.jwt(json!({})));
    push(&hub, &A.revoking(5));
    A.knock(&leaf).expect("PONG\r\n");
    reload(&leaf, &conf(&hub, &[SYSTEM], "100ms"));
    wait_until(TIMEOUT, "a refusal", || {
        A.knock(&leaf).line().starts_with("-ERR")
    });
}

#[test]
fn empty_answer_of_a_leaf_does_not_count_as_that_of_a_member() {
    let start = |keys: String| {
        let rest = full("@DIR@/jwt".as_ref(), "interval: '1h', timeout: '20s'")
            + &format!("cluster {{ name: C, host: '127.0.0.1', {keys} }}");
        hub(Driver::Epoll, "", &rest).start()
    };
    let port = reserve_port();
    let member = start(format!("port: {port}"));
    push(&member, &A.jwt(json!({})));
    let hub = start(format!("port: -1, routes: ['nats://127.0.0.1:{port}']"));
    let leaf = start_leaf(&conf(&hub, &[SYSTEM], "1h"));
    let mut watcher = SYSTEM.client(&hub);
    for other in [&member, &leaf] {
        expect_path(&mut watcher, &mut SYSTEM.client(other));
    }
    watcher.subscribe(&format!("$SYS._INBOX.*.{}", A.id()), 2);
    member.signal(Signal::STOP);
    let mut client = A.knock(&hub);
    watcher.message();
    member.signal(Signal::CONT);
    client.expect("PONG\r\n");
}

#[test]
fn remote_ends_with_its_local_account_and_warns_of_an_auth_service() {
    let hub = start_hub();
    let leaf = start_leaf(&conf(&hub, &[A], "1h"));
    push(
        &leaf,
        &A.jwt(json!({"nats": {"authorization": {"auth_users": [Nkey::new(9).public()]}}})),
    );
    leaf.wait_log("could read the passwords", TIMEOUT);
    wait_until(TIMEOUT, "the leaf", || hub.varz()["leafnodes"] == 1);
    push(&leaf, &A.jwt(json!({"exp": 1})));
    wait_until(TIMEOUT, "its end", || hub.varz()["leafnodes"] == 0);
}
