//! Mistakes in the block `leafnodes`, and its reloads.

use gnatsd_support::{Driver, Server, TIMEOUT, both_drivers, reserve_port, wait_until};

use super::pair::{VIOLATION, client, expect_joined, expect_path, hub, hub_conf, leaf, url};
use crate::reload::{reload, reload_fails};

#[test]
fn mistakes_fail_the_check_and_show_no_secret() {
    for (keys, rest, reason) in [
        ("hub: true", "", "\"hub\" is not supported"),
        ("nkey: hush", "", "not a valid nkey seed"),
        ("creds: '@DIR@/text'", "", "expected a JWT and a seed"),
        ("tls { ca_file: '@DIR@/text' }", "", "root ca certificate"),
        (
            "account: '$SYS'",
            "jetstream { store_dir: '@DIR@', extension_hint: will_extend }",
            "will_extend is not supported",
        ),
    ] {
        let conf =
            format!("leaf {{ remotes: [{{url: 'nats://hush@127.0.0.1', {keys} }}] }}\n{rest}");
        let server = Server::with(Driver::Epoll).file("text", "hush").conf(&conf);
        let end = server.args(&["-t"]).run_to_exit(TIMEOUT);
        assert_eq!(end.code, Some(1), "{keys}");
        assert!(
            end.log.contains(reason) && !end.log.contains("hush"),
            "{}",
            end.log
        );
    }
}

#[test]
fn reload_cannot_open_the_port() {
    let server = Server::with(Driver::Epoll).conf("debug: false").start();
    reload_fails(&server, &hub_conf("", ""), "not supported for leafnodes");
}

#[test]
fn reload_closes_only_the_leaf_whose_user_is_gone() {
    both_drivers(|driver| {
        let users = |more| format!("authorization {{ users: [{{user: kept, pass: p}}, {more}] }}");
        let hub = hub(driver, &users("{user: gone, pass: p}"), "").start();
        let [kept, gone] = ["nats://kept:p@", "nats://gone:p@"]
            .map(|start| expect_joined(leaf(driver, &url(start, &hub), ""), &hub, ""));
        let mark = kept.log_mark();
        reload(&hub, &hub_conf(&users(""), ""));
        gone.wait_log(VIOLATION, TIMEOUT);
        expect_path(&mut kept.raw_client(), &mut client(&hub, ""));
        assert!(!kept.log()[mark..].contains("lid:"), "{}", kept.log());
    });
}

fn remote_conf(hub: &Server, keys: &str) -> String {
    format!(
        "\nleafnodes {{ remotes: [{{url: '{}', {keys} }}] }}",
        url("nats://", hub)
    )
}

#[test]
fn first_remote_gets_the_interest_from_before_its_reload() {
    const ALONE: &str = "accounts { A { exports: [{stream: shared}], users: [{user: a, pass: p}] }
        B { imports: [{stream: {account: A, subject: shared}}], users: [{user: b, pass: p}] } }";
    both_drivers(|driver| {
        for cores in [1, 3] {
            let hub = hub(driver, "", "").monitor().start();
            let edge = Server::with(driver)
                .cores(cores)
                .conf(ALONE)
                .monitor()
                .start();
            let (mut office, mut old) = (
                hub.raw_client(),
                ["a", "a", "a", "b"].map(|it| client(&edge, it)),
            );
            old[0].send_numbered(100..5000, |sid| format!("SUB many.{sid} {sid}\r\n"));
            for (client, subject) in old.iter_mut().zip(["other", "w.*", "job q", "shared"]) {
                client.subscribe(subject, 1);
            }
            for _ in 0..2 {
                reload(
                    &edge,
                    &(ALONE.to_owned() + &remote_conf(&hub, "account: A")),
                );
                expect_path(&mut old[0], &mut office);
                for (client, subject) in old.iter_mut().zip(["many.4999", "w.x", "job", "shared"]) {
                    office.send(format!("PUB {subject} 0\r\n\r\n"));
                    assert_eq!(client.message().subject, subject);
                }
                assert_eq!(edge.varz()["leafnodes"], 1);
                reload(&edge, ALONE);
                wait_until(TIMEOUT, "the end", || hub.varz()["leafnodes"] == 0);
            }
        }
    });
}

#[test]
fn first_remote_of_a_member_gets_the_interest_of_its_clients() {
    let hub = hub(Driver::Epoll, "", "").start();
    let conf = format!(
        "cluster {{ name: c, listen: '127.0.0.1:{}' }}",
        reserve_port()
    );
    let edge = Server::with(Driver::Epoll).conf(&conf).start();
    let (mut office, mut old) = (hub.raw_client(), edge.raw_client());
    old.subscribe("a", 1);
    reload(&edge, &(conf + &remote_conf(&hub, "")));
    expect_path(&mut old, &mut office);
    office.send("PUB a 0\r\n\r\n");
    old.expect("MSG a 1 0\r\n\r\n");
}

#[test]
fn edge_serves_clients_without_its_credentials() {
    let hub = hub(Driver::Epoll, "", "").start();
    let edge = leaf(
        Driver::Epoll,
        &url("nats://", &hub),
        "creds: '$PLACE/missing'",
    )
    .env("PLACE", "/nowhere")
    .start();
    edge.wait_log("/nowhere/missing", TIMEOUT);
    edge.raw_client().ping();
}
