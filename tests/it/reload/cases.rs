//! Test cases C2 to C4: reloads under load, and their exact effect on open connections.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::{Publisher, StopOnDrop};
use gnatsd_support::{
    Authority, Case, Checker, RawClient, Report, Server, TlsClient, both_drivers, heavy, long,
    on_shards, wait_until,
};

use super::{RELOAD_TIMEOUT, reload, reload_fails};

/// Number of messages that a publisher sends before waiting for the server, in test case C2.
const BATCH: u64 = 500;
/// Message size for test case C2, in bytes.
const BYTES: usize = 100;
/// Invalid configuration snippets. Each is combined with a valid change, which must not take
/// effect.
const INVALID: [&str; 5] = [
    "port: ]",
    "server_name: x",
    "tls { cert_file: a, key_file: b }",
    "include none",
    "debug: 5",
];

/// Returns the number of messages that all publishers have sent.
fn sum(published: &[AtomicU64]) -> u64 {
    published
        .iter()
        .map(|count| count.load(Ordering::Relaxed))
        .sum()
}

/// Reads and verifies messages until each publisher's final message has arrived.
fn read_to_last(client: &mut RawClient, run: u64, published: &[AtomicU64]) -> Report {
    let mut checker = Checker::new(run);
    let watch = checker.watch(format!("reader {}", client.cid()));
    let mut running = published.len();
    while running > 0 {
        let message = client.message();
        if message.subject == "c2.last" {
            running -= 1;
        } else {
            checker.received(watch, 0, &message.payload);
        }
    }
    for (publisher, count) in (0..).zip(published) {
        checker.must(watch, publisher, 0..count.load(Ordering::Acquire));
    }
    checker.finish()
}

/// Publishes batches until `stop` is set, and then a last message. Counts them in `count`.
fn publish_until(stop: &AtomicBool, mut publisher: Publisher, count: &AtomicU64) {
    while !stop.load(Ordering::Relaxed) {
        let next = count.load(Ordering::Relaxed);
        publisher.publish("c2.data", next..next + BATCH);
        count.store(next + BATCH, Ordering::Release);
    }
    publisher.client.send("PUB c2.last 0\r\n\r\n");
    publisher.client.ping();
}

/// Reloads a valid and an invalid file in each round. Returns the longest time of a valid reload.
fn reload_in_turn(server: &Server, rounds: u64, published: &[AtomicU64]) -> Duration {
    let mut worst = Duration::ZERO;
    for round in 0..rounds {
        let before = sum(published);
        wait_until(RELOAD_TIMEOUT, "load", || sum(published) > before + BATCH);
        let limit = 1000 + round;
        let begin = Instant::now();
        reload(server, &format!("max_payload: {limit}\n"));
        worst = worst.max(begin.elapsed());
        let invalid = INVALID[round as usize % INVALID.len()];
        reload_fails(
            server,
            &format!("max_payload: 5\n{invalid}\n"),
            "Failed to reload",
        );
        assert_eq!(server.varz()["max_payload"], limit, "after {invalid}");
    }
    worst
}

/// Alternately reloads valid and invalid configurations under load. No message may be lost, and
/// the invalid ones must have no effect.
#[test]
fn c2_reloads_under_load() {
    on_shards(&[2], |driver, cores| {
        let _heavy = heavy();
        let rounds: u64 = long(6, 200);
        let server = Server::with(driver)
            .cores(cores)
            .monitor()
            .conf("max_payload: 1000\n")
            .start();
        let run = u64::from(server.pid());
        let everywhere: Vec<usize> = (0..cores).collect();
        let patient = || {
            let mut client = server.raw_client();
            client.set_timeout(Duration::from_secs(60));
            client
        };
        let mut readers = server.clients_on_with(&everywhere, patient);
        for reader in &mut readers {
            reader.subscribe("c2.*", 1);
        }
        let publishers = server.clients_on_with(&everywhere, patient);
        let published: Vec<AtomicU64> = publishers.iter().map(|_| AtomicU64::new(0)).collect();
        let stop = AtomicBool::new(false);
        let (report, worst, rate) = thread::scope(|scope| {
            let (stop, published) = (&stop, &published[..]);
            let _stop = StopOnDrop(stop);
            let reading: Vec<_> = readers
                .iter_mut()
                .map(|client| scope.spawn(move || read_to_last(client, run, published)))
                .collect();
            for ((number, client), count) in (0..).zip(publishers).zip(published) {
                let publisher = Publisher {
                    client,
                    run,
                    number,
                    bytes: BYTES,
                };
                scope.spawn(move || publish_until(stop, publisher, count));
            }
            let begin = Instant::now();
            let worst = reload_in_turn(&server, rounds, published);
            let rate = sum(published) as f64 / begin.elapsed().as_secs_f64();
            stop.store(true, Ordering::Relaxed);
            let reports = reading
                .into_iter()
                .map(|reader| reader.join().expect("a reader"));
            (Report::sum(reports), worst, rate)
        });
        println!(
            "C2 {} x{cores}: {rate:.0} messages per second",
            driver.name()
        );
        Case {
            id: "C2",
            driver,
            cores,
            inputs: 2 * rounds,
            worst,
        }
        .finish(&server, &report);
    });
}

/// Checks in `/connz` which subscriptions each of the `users` has after the reload of test case C3.
fn check_remaining_subscriptions(server: &Server, users: usize) {
    let page = server.connz("subs=1&auth=1&limit=1000");
    let open = page["connections"].as_array().expect("connections");
    let subjects = |number: usize| {
        let name = format!("u{number}");
        let entry = open
            .iter()
            .find(|entry| entry["authorized_user"] == *name)?;
        let list = entry["subscriptions_list"].as_array().expect("subjects");
        Some(
            list.iter()
                .map(|subject| subject.as_str().expect("a text"))
                .collect::<BTreeSet<_>>(),
        )
    };
    for number in 0..users {
        let expected: Option<&[&str]> = match number % 4 {
            0 => Some(&["a.*", "a.y", "b.x", "c"]),
            1 => Some(&["a.*", "a.y"]),
            _ => None,
        };
        assert_eq!(
            subjects(number),
            expected.map(|all| all.iter().copied().collect()),
            "u{number}"
        );
    }
}

/// Revokes permissions, changes passwords and removes users. The affected subscriptions and
/// connections must end, and no others.
#[test]
fn c3_exact_subscriptions_and_clients_end() {
    on_shards(&[2, 4], |driver, cores| {
        const USERS: usize = 40;
        let conf = |user: &dyn Fn(usize) -> Option<String>| {
            let users: Vec<String> = (0..USERS).filter_map(user).collect();
            format!("authorization {{ users: [ {} ] }}\n", users.join("\n"))
        };
        let entry = |number: usize, password: &str, subjects: &str| {
            Some(format!(
                "{{user: u{number}, password: {password}, permissions: {{publish: \">\", subscribe: [{subjects}]}}}}"
            ))
        };
        let old = conf(&|number| entry(number, "p", "\"a.*\", \"b.*\", c"));
        let new = conf(&|number| match number % 4 {
            0 => entry(number, "p", "\"a.*\", \"b.*\", c"),
            1 => entry(number, "p", "\"a.*\""),
            2 => entry(number, "q", "\"a.*\", \"b.*\", c"),
            _ => None,
        });
        let server = Server::with(driver)
            .cores(cores)
            .monitor()
            .conf(&old)
            .start();
        let mut clients: Vec<RawClient> = (0..USERS)
            .map(|number| {
                let mut client = server.login(&format!(
                    r#"{{"user":"u{number}","pass":"p","verbose":false}}"#
                ));
                client.send("SUB a.* 1\r\nSUB b.x 2\r\nSUB c group 3\r\nSUB a.y 4\r\n");
                client.ping();
                client
            })
            .collect();
        reload(&server, &new);
        for (number, client) in clients.iter_mut().enumerate() {
            match number % 4 {
                0 => client.ping(),
                1 => {
                    let errors = client.ping_and_read();
                    let errors: BTreeSet<&str> = errors.lines().collect();
                    let expected = [("b.x", 2), ("c", 3)].map(|(subject, sid)| {
                        format!("-ERR 'Permissions Violation for Subscription to \"{subject}\" (sid {sid})'")
                    });
                    assert_eq!(
                        errors,
                        expected.iter().map(String::as_str).collect(),
                        "u{number}"
                    );
                }
                _ => client.expect_last("-ERR 'Authorization Violation'\r\n"),
            }
        }
        check_remaining_subscriptions(&server, USERS);
        println!(
            "C3 {} x{cores}: {USERS} clients, 0 differences",
            driver.name()
        );
    });
}

/// Checks how reloaded limits and TLS settings affect existing and new connections, against the
/// reference behaviour.
#[test]
fn c4_limits_and_tls() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let builder = Server::with(driver).conf("");
        let server = authority.server().files(builder, "server").start();
        let tls = TlsClient::new(&authority).config();
        let (mut large, mut long_line, mut plain) = (
            server.raw_client(),
            server.raw_client(),
            server.raw_client(),
        );

        reload(&server, "max_payload: 10; max_control_line: 100\n");
        large.send("PUB a 10\r\n0123456789\r\n");
        large.ping();
        large.send("PUB a 11\r\n");
        large.expect_last("-ERR 'Maximum Payload Violation'\r\n");
        long_line.send(format!("SUB {} 1\r\n", "x".repeat(90)));
        long_line.ping();
        long_line.send(format!("SUB {} 1\r\n", "x".repeat(150)));
        long_line.expect_last("-ERR 'maximum control line exceeded'\r\n");

        reload(
            &server,
            "tls { cert_file: \"@DIR@/server-cert.pem\", key_file: \"@DIR@/server-key.pem\" }\n",
        );
        plain.ping();
        let mut refused = server.bare_client();
        assert_eq!(refused.info()["tls_required"], true);
        refused.send("CONNECT {}\r\nPING\r\n");
        refused.read_to_end();
        let mut encrypted = server.tls_client(&tls);

        reload(&server, "max_connections: 2\n");
        encrypted.ping();
        plain.ping();
        assert!(server.bare_client().info()["tls_required"].is_null());
        server
            .bare_client()
            .expect_last("-ERR 'Maximum Connections Exceeded'\r\n");
        reload(&server, "max_connections: 1\n");
        plain.ping();
        encrypted.expect_last("-ERR 'Maximum Connections Exceeded'\r\n");
        println!("C4 {}: 12 exact results", driver.name());
    });
}
