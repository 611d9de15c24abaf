//! Start, reload and stop of a server with streams, and the check of its store.

use std::fs;
use std::process::Command;

use gnatsd_support::cluster::{cluster_conf, member};
use gnatsd_support::{TIMEOUT, both_drivers, on_shards, wait_until};
use rustix::process::Signal;

use super::*;
use crate::reload::{reload, reload_fails};

const PULL: &str = "PUB $JS.API.CONSUMER.MSG.NEXT.S.c r 0\r\n\r\n";

#[test]
fn messages_and_acknowledgements_survive_a_kill_and_a_stop() {
    on_shards(&[1, 4], |driver, cores| {
        let store = Store::new();
        let mut server = store.server(driver).cores(cores).start();
        fill(&mut login(&server, ""), &["one", "two"]);
        for payload in ["one", "two"] {
            server.kill();
            server = store.server(driver).cores(cores).start();
            let mut client = login(&server, "");
            client.send(PULL);
            let message = client.message();
            assert_eq!(
                (&*message.subject, &*message.payload),
                ("S", payload.as_bytes())
            );
            request(&mut client, &message.reply.unwrap(), "+ACK");
        }
        let mut client = login(&server, "");
        client.send(PULL);
        assert_eq!(
            request(&mut client, "$JS.API.CONSUMER.INFO.S.c", "")["num_waiting"],
            1
        );
        server.signal(Signal::TERM);
        assert!(
            client
                .message()
                .headers
                .starts_with(b"NATS/1.0 409 Server Shutdown")
        );
        assert_eq!(server.wait_exit(TIMEOUT), Some(0));
        assert_eq!(stored(&mut login(&store.server(driver).start(), "")), 2);
    });
}

#[test]
fn new_store_lies_inside_of_jetstream_and_an_old_one_stays_outside() {
    let store = Store::new();
    let inside = store.0.path().join("jetstream/$G/streams-gnatsd");
    let outside = store.0.path().join("streams-gnatsd");
    let mut server = store.server(Driver::Epoll).start();
    fill(&mut login(&server, ""), &["one"]);
    server.kill();
    assert_eq!(store.0.path().read_dir().unwrap().count(), 1);

    fs::rename(&inside, &outside).unwrap();
    let mut server = store.server(Driver::Epoll).start();
    server.wait_log("This store lies outside of", TIMEOUT);
    assert_eq!(stored(&mut login(&server, "")), 1);
    server.kill();
    assert!(!inside.exists());

    fs::create_dir(&inside).unwrap();
    let mut server = store.server(Driver::Epoll).start_without_waiting();
    server.wait_log("there are two stores", TIMEOUT);
    assert_eq!(server.wait_exit(TIMEOUT), Some(1));
}

#[test]
fn only_a_server_that_stores_streams_has_threads_and_files_for_them() {
    for (conf, flag, line, stores) in [
        ("", "-js", "after its sync", true),
        (
            "jetstream { sync_interval: '2m' }",
            "-js",
            "only for streams without replicas",
            true,
        ),
        ("", "-js=false", "Server is ready", false),
        (
            "cluster { listen: '127.0.0.1:-1' }",
            "-js",
            "a member of a cluster stores nothing",
            false,
        ),
        (
            "jetstream { tpm { keys_file: k } }",
            "-js",
            "the key cannot come from a TPM",
            false,
        ),
    ] {
        let store = Store::new();
        let server = store.server(Driver::Epoll).conf(conf).args(&[flag]).start();
        server.wait_log(line, TIMEOUT);
        let tasks = fs::read_dir(format!("/proc/{}/task", server.pid()))
            .unwrap()
            .flatten();
        let mut names = tasks.flat_map(|task| fs::read_to_string(task.path().join("comm")));
        let mut client = login(&server, "");
        let signs = [
            names.any(|name| name == "streams\n" || name.starts_with("disk")),
            store.0.path().read_dir().unwrap().next().is_some(),
            client.info()["jetstream"] == true,
            client.info()["api_lvl"] == 4,
            request(&mut client, "$JS.API.INFO", "").is_object(),
        ];
        assert_eq!(signs, [stores; 5], "{conf} {flag}");
    }
}

#[test]
fn reload_changes_limits_accounts_and_the_domain_and_keeps_the_data() {
    both_drivers(|driver| {
        let store = Store::new();
        let server = store.server(driver).cores(2).conf(ACCOUNTS).start();
        let mut b = login(&server, "b");
        fill(&mut login(&server, "a"), &["kept"]);
        fill(&mut b, &[]);
        assert_eq!(try_stream(&mut b, "T"), 10027);
        reload(
            &server,
            &ACCOUNTS
                .replace("max_streams: 1", "max_streams: 2")
                .replace("A {", "NEW {"),
        );
        assert_eq!(try_stream(&mut b, "T"), Value::Null);
        fill(&mut login(&server, "a"), &["new", "account"]);
        reload(&server, &format!("{ACCOUNTS}\njetstream {{ domain: hub }}"));
        let mut a = login(&server, "a");
        gnatsd_support::wait_until(TIMEOUT, "the stream of A", || {
            request(&mut a, "S", "")["seq"] == 2
        });
        assert_eq!(request(&mut a, "$JS.hub.API.INFO", "")["domain"], "hub");
        reload_fails(
            &server,
            &format!("{ACCOUNTS}\njetstream {{ key: k }}"),
            "not supported for the key",
        );
    });
}

#[test]
fn check_of_the_store_finds_a_changed_byte() {
    let store = Store::new();
    let check = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_gnatsd"));
        let output = command
            .args(["--check-store", "-sd"])
            .arg(store.0.path())
            .output()
            .unwrap();
        (
            output.status.code(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    };
    let expect = |code, text| {
        let found = check();
        assert!(found.0 == Some(code) && found.1.contains(text), "{found:?}");
    };
    expect(1, "Can't check");
    let mut server = store.server(Driver::Epoll).start();
    fill(&mut login(&server, ""), &["one", "the second", "three"]);
    expect(1, "another server");
    server.signal(Signal::TERM);
    server.wait_exit(TIMEOUT);
    expect(0, "Streams: 1, messages: 3, findings: 0");
    store.damage("the second");
    expect(1, "messages: 2");
    assert_eq!(check(), check());
}

#[test]
fn streams_follow_a_renamed_account() {
    let store = Store::new();
    let rename = |accounts: &str, code, text: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_gnatsd"));
        command.args(["--rename-account", accounts, "-sd"]);
        let output = command.arg(store.0.path()).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && printed.contains(text),
            "{printed}"
        );
    };
    let mut server = store.server(Driver::Epoll).start();
    fill(&mut login(&server, ""), &["one", "two"]);
    rename("$G=A", 1, "another server");
    server.kill();
    rename("A", 1, "two different accounts");
    rename("B=A", 1, "account 'B' has no streams");
    rename("$G=A", 0, "Moved 1 stream(s)");
    let mut server = store.server(Driver::Epoll).conf(ACCOUNTS).start();
    let mut a = login(&server, "a");
    assert_eq!(request(&mut a, "S", "three")["seq"], 3);
    a.send(PULL);
    assert_eq!(&*a.message().payload, b"one");
    assert_eq!(try_stream(&mut login(&server, "b"), "S"), Value::Null);
    server.kill();
    rename("A=B", 1, "already has a stream 'S'");
}

#[test]
fn member_with_a_locked_store_runs_without_streams_also_after_a_reload() {
    let conf = "server_name: a, no_sys_acc: true, cluster { name: C, listen: '127.0.0.1:-1' }";
    let store = Store::new();
    let mut owner = store.server(Driver::Epoll).conf(conf).start();
    assert_eq!(login(&owner, "").info()["jetstream"], true);
    let server = store.server(Driver::Epoll).monitor().conf(conf).start();
    server.wait_log("Can't start JetStream", TIMEOUT);
    owner.signal(Signal::TERM);
    assert_eq!(owner.wait_exit(TIMEOUT), Some(0));
    for _ in 0..2 {
        assert_ne!(login(&server, "").info()["jetstream"], true);
        let health = server.http("/healthz");
        assert_eq!(health.status, 503);
        assert!(health.text().contains("Repair the store directory"));
        assert!(reload(&server, conf).contains("JetStream stays off"));
    }
}

#[test]
fn hidden_system_account_carries_the_api_across_routes() {
    let stores = [Store::new(), Store::new()];
    let start = |at: usize, routes: &[String]| {
        let cluster = cluster_conf(routes, "name: C");
        let conf = format!("server_name: n{at}, no_sys_acc: true, {cluster}");
        stores[at]
            .server(Driver::Epoll)
            .monitor()
            .conf(&conf)
            .start()
    };
    let first = start(0, &[]);
    let second = start(1, &[format!("nats://{}", first.route_address())]);
    let plain = member(Driver::Epoll, &[&first], "name: C").start();
    plain.wait_routes(2);
    wait_until(TIMEOUT, "the cluster", || {
        second.http("/healthz").status == 200
    });
    let mut client = login(&plain, "");
    wait_until(TIMEOUT, "an answer", || {
        request(&mut client, "$JS.API.INFO", "")["streams"] == 0
    });
}
