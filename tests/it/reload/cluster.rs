//! Changed options of a cluster, and their effect on the routes between servers.

use std::time::Duration;

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Authority, Builder, Driver, Server, both_drivers, wait_until};
use serde_json::Value;

use super::{RELOAD_TIMEOUT, reload, reload_fails};

/// Starts a server whose `cluster` block also contains `more`.
fn start(driver: Driver, routes: &[&Server], more: &str) -> Server {
    let builder = Server::with(driver).monitor();
    builder.conf(&conf(routes, more)).start()
}

/// Returns a configuration with routes to these servers.
fn conf(routes: &[&Server], more: &str) -> String {
    let urls = routes.iter().map(|server| url(server, ""));
    cluster_conf(&urls.collect::<Vec<_>>(), &format!("name: c\n {more}"))
}

/// Returns the route URL for `server`. `user` must be empty or end with `@`.
fn url(server: &Server, user: &str) -> String {
    format!("nats-route://{user}{}", server.route_address())
}

/// Returns the IDs of a server's routes.
fn route_ids(server: &Server) -> Vec<Value> {
    let page = server.http("/routez").json();
    let routes = page["routes"].as_array().expect("a list of routes");
    routes.iter().map(|route| route["rid"].clone()).collect()
}

/// Returns whether a message published on `from` reaches a subscriber on `to`.
fn is_delivered(from: &Server, to: &Server, subject: &str) -> bool {
    let (mut subscriber, mut publisher) = (to.raw_client(), from.raw_client());
    let probe = "probe.end";
    subscriber.send(format!("SUB {subject} 1\r\nSUB {probe} 2\r\n"));
    subscriber.ping();
    // The order on a route is kept, so the first subscription is known when the second one is.
    let mut subjects = Vec::new();
    wait_until(RELOAD_TIMEOUT, "a message over the route", || {
        publisher.send(format!("PUB {subject} 0\r\n\r\nPUB {probe} 0\r\n\r\n"));
        publisher.ping();
        while let Some(message) = subscriber.message_within(Duration::from_millis(50)) {
            subjects.push(message.subject);
        }
        subjects.iter().any(|subject| subject == probe)
    });
    subjects.iter().any(|received| received == subject)
}

#[test]
fn unchanged_routes_stay_open() {
    both_drivers(|driver| {
        let (a, b) = (start(driver, &[], ""), start(driver, &[], ""));
        let c = start(driver, &[&a], "");
        c.wait_routes(1);
        let first = route_ids(&c);

        let log = reload(&c, &format!("{}max_payload: 1000\n", conf(&[&a], "")));
        assert!(!log.contains("Reloaded: cluster"), "{log}");
        let log = reload(&c, &conf(&[&b, &a], "connect_backoff: true"));
        assert!(log.contains("Reloaded: cluster\n"), "{log}");
        assert!(log.contains("Reloaded: cluster routes\n"), "{log}");
        for server in [&a, &b, &c] {
            server.wait_routes(2);
        }
        assert!(
            route_ids(&c).contains(&first[0]),
            "the first route was opened again"
        );
        assert!(is_delivered(&b, &c, "x") && is_delivered(&c, &a, "x"));
    });
}

#[test]
fn removed_routes_are_closed() {
    both_drivers(|driver| {
        let a = start(driver, &[], "");
        let b = start(driver, &[&a], "");
        b.wait_routes(1);
        let log = reload(&b, &conf(&[], ""));
        assert!(log.contains("Reloaded: cluster routes\n"), "{log}");
        b.wait_log(&format!("Removed route {}", url(&a, "")), RELOAD_TIMEOUT);
        a.wait_routes(0);
        reload(&b, &conf(&[&a], ""));
        a.wait_routes(1);
    });
}

#[test]
fn servers_with_an_old_password_are_disconnected() {
    both_drivers(|driver| {
        let login = |password: &str| format!("authorization {{ user: u, password: {password} }}");
        let a = start(driver, &[], &login("old"));
        let member = |password: &str| {
            let routes = [url(&a, &format!("u:{password}@"))];
            cluster_conf(&routes, &format!("name: c\n {}", login(password)))
        };
        let start_member = || Server::with(driver).monitor().conf(&member("old")).start();
        let (b, c) = (start_member(), start_member());
        a.wait_routes(2);
        let mark = a.log_mark();
        let log = reload(&a, &conf(&[], &login("other")));
        assert!(
            log.contains("Reloaded: cluster\n") && !log.contains("other"),
            "{log}"
        );
        a.wait_log_since(mark, "Authorization Error", RELOAD_TIMEOUT);
        a.wait_routes(0);
        for (server, count) in [(&b, 1), (&c, 2)] {
            reload(server, &member("other"));
            a.wait_routes(count);
        }
        b.wait_routes(2);
    });
}

#[test]
fn permissions_apply_to_existing_subscriptions() {
    both_drivers(|driver| {
        let a = start(driver, &[], "");
        let b = start(driver, &[&a], "");
        b.wait_routes(1);
        let before = route_ids(&a);
        let mut subscriber = b.raw_client();
        subscriber.send("SUB x 1\r\nSUB y 2\r\n");
        subscriber.ping();
        a.wait_interest(&["x", "y"]);
        reload(&a, &conf(&[], "permissions { export: x }"));
        a.wait_interest(&["x"]);
        assert_eq!(a.http("/routez").json()["export"]["allow"][0], "x");
        wait_until(
            RELOAD_TIMEOUT,
            "the permissions of the other server",
            || b.http("/routez").json()["routes"][0]["export"]["allow"][0] == "x",
        );
        reload(&a, &conf(&[], ""));
        a.wait_interest(&["x", "y"]);
        reload(&b, &conf(&[&a], "permissions { import: y }"));
        a.wait_interest(&["y"]);
        reload(&b, &conf(&[&a], ""));
        a.wait_interest(&["x", "y"]);
        assert_eq!(route_ids(&a), before, "the route was opened again");
    });
}

#[test]
fn clients_learn_other_addresses() {
    both_drivers(|driver| {
        let a = start(driver, &[], "");
        let b = start(driver, &[&a], "");
        b.wait_routes(1);
        let urls = || b.varz()["connect_urls"].clone();
        let wait_urls = |count: usize| {
            wait_until(RELOAD_TIMEOUT, "other addresses", || {
                urls().as_array().map_or(0, Vec::len) == count
            })
        };
        wait_urls(2);
        // The other server no longer names its address.
        reload(&a, &conf(&[], "no_advertise: true"));
        wait_urls(1);
        reload(&a, &format!("client_advertise: \"h:7\"\n{}", conf(&[], "")));
        wait_until(RELOAD_TIMEOUT, "the new address", || urls()[1] == "h:7");
        reload(&b, &conf(&[&a], "no_advertise: true"));
        wait_urls(0);
        reload(&b, &conf(&[&a], ""));
        wait_urls(2);
    });
}

#[test]
fn tls_applies_to_new_routes() {
    let authority = Authority::new();
    let identity = authority.member(&["127.0.0.1"]);
    let tls = "tls { cert_file: \"@DIR@/a-cert.pem\", key_file: \"@DIR@/a-key.pem\", \
               ca_file: \"@DIR@/ca.pem\", timeout: 5 }";
    let with_files =
        |builder: Builder| identity.files(builder, "a").file("ca.pem", authority.pem());
    let start = |routes: &[&Server]| {
        let builder = Server::with(Driver::Epoll)
            .monitor()
            .conf(&conf(routes, ""));
        with_files(builder).args(&["-D"]).start()
    };
    let a = start(&[]);
    let b = start(&[&a]);
    b.wait_routes(1);
    let before = route_ids(&a);
    for (server, routes) in [(&a, &[][..]), (&b, &[&a])] {
        let log = reload(server, &conf(routes, tls));
        assert!(log.contains("Reloaded: cluster\n"), "{log}");
    }
    assert_eq!(route_ids(&a), before, "the route was opened again");
    let c = with_files(
        Server::with(Driver::Epoll)
            .monitor()
            .conf(&conf(&[&a], tls)),
    )
    .start();
    c.wait_routes(2);
    b.wait_log("Starting TLS route client handshake", RELOAD_TIMEOUT);
    assert!(is_delivered(&a, &c, "x") && is_delivered(&c, &b, "x"));
}

#[test]
fn options_that_need_a_restart_are_named() {
    let server = start(Driver::Epoll, &[], "");
    let other_host = conf(&[], "").replace("127.0.0.1:-1", "localhost:-1");
    for (text, option) in [("", "port"), (&other_host, "host")] {
        let error = format!("Config reload not supported for cluster {option}: old=");
        reload_fails(&server, &format!("max_payload: 9\n{text}"), &error);
        assert_ne!(server.raw_client().info()["max_payload"], 9, "{text}");
    }
}

#[test]
fn cluster_gets_another_name_and_keeps_its_routes() {
    let a = start(Driver::Epoll, &[], "");
    let b = start(Driver::Epoll, &[&a], "");
    a.wait_routes(1);
    let before = route_ids(&a);
    for (server, routes) in [(&a, &[][..]), (&b, &[&a])] {
        reload(server, &conf(routes, "").replace("name: c", "name: d"));
        assert_eq!(server.raw_client().info()["cluster"], "d");
    }
    assert!(is_delivered(&a, &b, "x"));
    assert_eq!(route_ids(&a), before, "the route was opened again");
}
