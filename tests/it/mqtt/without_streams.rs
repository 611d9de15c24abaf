//! Devices on a server without JetStream, which have clean sessions and QoS 0.

use std::time::Duration;

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Driver, Server, TIMEOUT, both_drivers, wait_until};

use super::builder;
use super::client::{
    ACCEPTED, CLEAN, LOGIN, WILL, device, packet, ping, publish, send_connect, subscribe, text,
};
use crate::reload::{reload, reload_fails};

fn start(driver: Driver, conf: &str) -> Server {
    builder(driver, "", conf).start()
}

#[test]
fn devices_and_clients_on_all_shards_reach_each_other() {
    both_drivers(|driver| {
        let server = start(driver, "");
        let mut clients = [(); 2].map(|()| server.raw_client());
        let mut devices = ["a", "b"].map(|id| device(&server, 0, &[id]));
        clients
            .iter_mut()
            .for_each(|it| it.subscribe("hall.*.t", 1));
        devices
            .iter_mut()
            .for_each(|it| subscribe(it, "hall/#", 1, 0));
        for payload in [String::new(), "21".into(), "x".repeat(300_000)] {
            let sent = publish("hall/a.b c/t", &payload);
            devices[0].send(&sent);
            devices.iter_mut().for_each(|it| it.expect(&sent));
            for client in &mut clients {
                let message = client.message();
                assert_eq!(message.subject, "hall.a//b/20c.t");
                assert!(message.payload == payload.as_bytes());
            }
            let line = format!("PUB hall reply {}\r\n{payload}\r\n", payload.len());
            clients[0].send(line.repeat(3));
            devices
                .iter_mut()
                .for_each(|it| it.expect(publish("hall", &payload).repeat(3)));
        }
        devices[0].send(packet(0xa2, &[&[0, 8][..], &text("hall/#")].concat()));
        devices[0].expect([0xb0, 2, 0, 8]);
        clients[0].send("PUB hall.x 0\r\n\r\n");
        devices[1].expect(publish("hall/x", ""));
        ping(&mut devices[0]);
        let page = server.http("/connz?mqtt_client=b").json();
        assert_eq!(page["total"], 1);
        assert_eq!(page["connections"][0]["type"], "mqtt");
        assert_eq!(page["connections"][0]["mqtt_client"], "b");
    });
}

#[test]
fn logins_permissions_and_imports_apply() {
    let server = start(
        Driver::Epoll,
        "accounts {
        A { users: [{user: a, password: p}], exports: [{stream: '>'}] }
        B { users: [{user: b, password: p, permissions {subscribe {deny: secret}}},
                    {user: tcp, password: p, allowed_connection_types: [STANDARD]}]
            imports: [{stream {account: A, subject: 'news.>'}, prefix: from}] } }",
    );
    for login in [["id", "b", "wrong"], ["id", "tcp", "p"]] {
        send_connect(&server, CLEAN | LOGIN, 0, &login).expect_last([0x20, 2, 0, 5]);
    }
    let [mut a, mut b] = ["a", "b"].map(|user| device(&server, LOGIN, &["id", user, "p"]));
    subscribe(&mut b, "secret", 1, 0x80);
    subscribe(&mut b, "#", 1, 0);
    b.send(publish("secret", "1"));
    a.send([publish("own", "2"), publish("news/x", "3")].concat());
    b.expect(publish("from/news/x", "3"));
    ping(&mut b);
}

#[test]
fn will_follows_only_an_unexpected_end() {
    let server = start(Driver::Epoll, "");
    let mut watcher = device(&server, 0, &[""]);
    subscribe(&mut watcher, "gone/+", 1, 0);
    let mut polite = device(&server, WILL, &["a", "gone/a", "1"]);
    polite.send([0xe0, 0]);
    polite.expect_closed();
    drop(device(&server, WILL, &["b", "gone/b", "2"]));
    watcher.expect(publish("gone/b", "2"));
    send_connect(&server, CLEAN | WILL, 1, &["c", "gone/c", "3"]).expect_last(ACCEPTED);
    watcher.expect(publish("gone/c", "3"));
}

#[test]
fn later_connection_ends_the_one_with_its_client_id_on_any_member() {
    let first = start(Driver::Epoll, &cluster_conf(&[], ""));
    let second = start(
        Driver::Epoll,
        &cluster_conf(&[format!("nats://{}", first.route_address())], ""),
    );
    let mut old = device(&first, 0, &["id"]);
    let mut new = device(&first, 0, &["id"]);
    old.expect_closed();
    subscribe(&mut new, "a", 1, 0);
    let mut client = second.raw_client();
    wait_until(TIMEOUT, "the route has the interest", || {
        client.send("PUB a 0\r\n\r\n");
        new.has_more(Duration::from_millis(50))
    });
    let mut newest = device(&second, 0, &["id"]);
    new.read_to_end();
    ping(&mut newest);
}

#[test]
fn what_would_not_be_kept_or_is_malformed_closes_only_its_connection() {
    let server = start(Driver::Epoll, "max_payload: 100");
    let mut watcher = device(&server, 0, &[""]);
    subscribe(&mut watcher, "#", 1, 0);
    send_connect(&server, 0, 0, &["persistent"]).expect_last([0x20, 2, 0, 3]);
    server.wait_log("need JetStream", TIMEOUT);
    for (bytes, reason) in [
        (
            packet(0x32, &[&text("a")[..], &[0, 1]].concat()),
            "need JetStream",
        ),
        (packet(0x31, &text("a")), "need JetStream"),
        (publish("a", &"x".repeat(100)), "exceeds max_payload"),
        (publish("a\r\nPUB b", ""), "a control character"),
        (publish("$MQTT/id/1", ""), "belong to the server"),
        (vec![0x30, 0xff, 0xff, 0xff, 0xff], "MQTT: "),
    ] {
        let mark = server.log_mark();
        let mut device = device(&server, 0, &[""]);
        device.send(bytes);
        device.expect_closed();
        server.wait_log_since(mark, reason, TIMEOUT);
    }
    ping(&mut watcher);
}

#[test]
fn port_for_devices_gives_no_user_the_direction_that_its_list_leaves_out() {
    let users = |more| {
        format!(
            "authorization {{ users: [{{user: a, pass: p, permissions {{ subscribe: news, {more} }} }}] }}"
        )
    };
    let server = Server::with(Driver::Epoll).conf(&users("")).start();
    let with_port = |more| users(more) + "\nmqtt { listen: '127.0.0.1:-1' }";
    reload_fails(&server, &with_port(""), "to deny all add: publish: []");
    reload(&server, &with_port("publish: []"));
    let mut client = server.login(r#"{"verbose":false,"user":"a","pass":"p"}"#);
    client.send("PUB door 0\r\n\r\n");
    assert!(client.line().contains("Permissions Violation"));
}
