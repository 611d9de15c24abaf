//! Accounts in a cluster of real servers.

use gnatsd_support::{Driver, RawClient, Server, TIMEOUT, both_drivers, wait_until};

use super::{Group, wait_complete};
use crate::reload::reload;

/// Accounts of all tests. `A` imports a stream and a service from `P`.
const ACCOUNTS: &str = r#"
    P { users: [{user: p, password: x}], exports: [{stream: "ev.>"}, {service: svc}] }
    A { users: [{user: a, password: x}], imports: [
        {stream: {account: P, subject: "ev.>"}, prefix: in}
        {service: {account: P, subject: svc}, to: ask}
    ] }
"#;

/// Returns the configuration of the server `at`, whose only seed is the first server.
fn conf(group: &Group, at: usize, more: &str) -> String {
    let seeds = if at == 0 { &[][..] } else { &[0] };
    format!(
        "{}accounts {{ {ACCOUNTS} {more} }}",
        group.conf_of(at, seeds, "")
    )
}

fn start(driver: Driver, count: usize) -> Group {
    let mut group = Group::prepare(driver, 2, count);
    group.conf = (0..count).map(|at| conf(&group, at, "")).collect();
    group.start_all();
    wait_complete(&group.servers);
    group
}

/// Connects `user`, and sends `lines`.
fn client(server: &Server, user: &str, lines: &str) -> RawClient {
    let login = format!(r#"{{"verbose":false,"headers":true,"user":"{user}","pass":"x"}}"#);
    let mut client = server.login(&login);
    client.send(lines);
    client.ping();
    client
}

/// Waits until other servers want exactly the sorted `subjects`, besides the replies to imports.
#[track_caller]
fn wait_interest(server: &Server, subjects: &[&str]) {
    wait_until(TIMEOUT, &format!("interest in {subjects:?}"), || {
        let page = server.http("/routez?subs=1").json();
        let routes = page["routes"].as_array().expect("a list of routes").iter();
        let lists = routes.filter_map(|route| route["subscriptions_list"].as_array());
        let mut known: Vec<_> = lists
            .flatten()
            .filter_map(|subject| subject.as_str())
            .collect();
        known.retain(|subject| !subject.starts_with("_R_."));
        known.sort_unstable();
        known == subjects
    });
}

#[test]
fn accounts_stay_apart_also_after_a_restart() {
    both_drivers(|driver| {
        let mut group = start(driver, 3);
        let mut subscribers = ["a", "p"]
            .map(|user| client(&group.servers[1], user, "SUB news 1\r\nSUB work q 2\r\n"));
        for _ in 0..2 {
            // These two servers have only heard of each other.
            wait_interest(&group.servers[2], &["news", "news", "work", "work"]);
            for user in ["a", "p"] {
                let lines = format!("PUB news 1\r\n{user}\r\nPUB work 1\r\n{user}\r\n");
                client(&group.servers[2], user, &lines);
            }
            for (subscriber, user) in subscribers.iter_mut().zip(["a", "p"]) {
                subscriber.expect(format!(
                    "MSG news 1 1\r\n{user}\r\nMSG work 2 1\r\n{user}\r\n"
                ));
                assert_eq!(subscriber.ping_and_read(), "");
            }
            group.servers[2].kill();
            group.restart(2);
        }
    });
}

#[test]
fn imports_reach_the_clients_of_other_servers() {
    both_drivers(|driver| {
        let group = start(driver, 2);
        let [here, there] = [0, 1].map(|at| &group.servers[at]);
        let mut importer = client(here, "a", "SUB in.ev.* 1\r\nSUB inbox 2\r\n");
        let mut exporter = client(there, "p", "SUB svc 1\r\n");
        wait_interest(here, &["svc"]);
        importer.send("PUB ask inbox 1\r\n?\r\n");
        // The interest of the importer has arrived before its request.
        let request = exporter.message();
        let sender = format!(r#""server":{},"cluster":"c""#, here.varz()["server_name"]);
        let headers = String::from_utf8_lossy(&request.headers);
        assert!(headers.contains(&sender), "{headers}");
        let reply = request.reply.expect("a reply subject");
        exporter.send(format!("PUB {reply} 1\r\n!\r\n"));
        importer.expect("MSG inbox 2 1\r\n!\r\n");
        exporter.send("PUB ev.a 0\r\n\r\n");
        importer.expect("MSG in.ev.a 1 0\r\n\r\n");
    });
}

#[test]
fn an_account_is_added_to_one_member_after_the_other() {
    both_drivers(|driver| {
        let group = start(driver, 2);
        let [first, second] = [0, 1].map(|at| &group.servers[at]);
        let added = "B { users: [{user: b, password: x}] }";
        reload(first, &conf(&group, 0, added));
        let mut subscriber = client(first, "b", "SUB news 1\r\n");
        second.wait_log("an account that this one lacks: \"B\"", TIMEOUT);
        reload(second, &conf(&group, 1, added));
        wait_interest(second, &["news"]);
        client(second, "b", "PUB news 0\r\n\r\n");
        subscriber.expect("MSG news 1 0\r\n\r\n");
    });
}
