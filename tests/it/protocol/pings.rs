//! PINGs of the server: when it sends them, and when it closes the connection of a client that does
//! not answer.

use std::time::{Duration, Instant};

use gnatsd_support::{
    Driver, RawClient, Server, TIMEOUT, assert_has_lasted, both_drivers, repeat_if_delayed,
};

/// Server ping interval used by most tests in this module.
const PING_INTERVAL: Duration = Duration::from_millis(300);

/// Maximum scheduling delay tolerated in tests where the client must answer PINGs promptly.
const DELAY_MAX: Duration = Duration::from_millis(50);

fn start_server(driver: Driver) -> Server {
    Server::with(driver)
        .conf("ping_interval: \"300ms\"\n")
        .start()
}

/// Reads until the connection is closed. Returns the number of PINGs and all other data.
fn read_pings_to_end(client: &mut RawClient) -> (usize, String) {
    let text = String::from_utf8(client.read_to_end()).expect("text");
    let pings = text.matches("PING\r\n").count();
    (pings, text.replace("PING\r\n", ""))
}

/// With a 1 s ping interval, a client that sends nothing, not even CONNECT, must be
/// disconnected after 3 s.
#[test]
fn silent_client_is_closed_after_two_pings() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf("ping_interval: 1\n")
            .args(&["-D"])
            .start();
        let start = Instant::now();
        let mut client = server.bare_client();
        for seconds in 1..=2 {
            client.expect("PING\r\n");
            assert_has_lasted(start, Duration::from_secs(seconds));
        }
        client.expect_last("-ERR 'Stale Connection'\r\n");
        assert_has_lasted(start, Duration::from_secs(3));
        server.wait_log("Stale Client Connection - Closing", TIMEOUT);
    });
}

#[test]
fn ping_max_limits_unanswered_pings() {
    both_drivers(|driver| {
        for (ping_max, pings) in [(1, 1), (3, 3)] {
            let conf = format!("ping_interval: \"200ms\"\nping_max: {ping_max}\n");
            let server = Server::with(driver).conf(&conf).start();
            let mut client = server.bare_client();
            assert_eq!(
                read_pings_to_end(&mut client),
                (pings, "-ERR 'Stale Connection'\r\n".to_owned())
            );
        }
    });
}

#[test]
fn one_pong_answers_all_pings() {
    both_drivers(|driver| {
        let server = start_server(driver);
        repeat_if_delayed(DELAY_MAX, || {
            let mut client = server.raw_client();
            // Without the PONGs, the server would close the connection instead of sending the third
            // PING.
            for _ in 0..3 {
                client.expect("PING\r\n");
                client.send("PONG\r\n");
            }
            // One PONG answers both PINGs.
            client.expect("PING\r\nPING\r\n");
            client.send("PONG\r\n");
            client.expect("PING\r\nPING\r\n");
        });
    });
}

/// A client that ignores PINGs must be disconnected, even if it keeps publishing.
#[test]
fn active_client_must_answer_pings() {
    both_drivers(|driver| {
        let server = start_server(driver);
        let mut client = server.bare_client();
        client.send("CONNECT {\"verbose\":false}\r\n");
        client.expect("PING\r\nPING\r\n");
        let start = Instant::now();
        while start.elapsed() < 4 * PING_INTERVAL && client.try_send("PUB a 0\r\n\r\n").is_ok() {
            std::thread::sleep(PING_INTERVAL / 20);
        }
        client.expect_last("-ERR 'Stale Connection'\r\n");
    });
}

/// The server must not ping clients that keep publishing, subscribing, sending CONNECT or
/// receiving messages. The test runs for 2.5 ping intervals.
#[test]
fn activity_delays_the_ping() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf("ping_interval: \"1500ms\"\n")
            .start();
        repeat_if_delayed(PING_INTERVAL, || {
            let mut publisher = server.raw_client();
            let mut subscriber = server.raw_client();
            let mut connecter = server.raw_client();
            let mut receiver = server.raw_client();
            receiver.subscribe("a", 1);
            let start = Instant::now();
            let mut rounds = 0;
            while start.elapsed() < Duration::from_millis(3750) {
                publisher.send("PUB a 0\r\n\r\n");
                subscriber.send("SUB b 1\r\nUNSUB 1\r\n");
                connecter.send("CONNECT {}\r\n");
                rounds += 1;
                std::thread::sleep(Duration::from_millis(20));
            }
            // These calls fail if a PING has arrived.
            for client in [&mut publisher, &mut subscriber, &mut connecter] {
                client.ping();
            }
            receiver.expect("MSG a 1 0\r\n\r\n".repeat(rounds));
            receiver.ping();
        });
    });
}

#[test]
fn client_pings_do_not_delay_server_pings() {
    both_drivers(|driver| {
        let server = start_server(driver);
        repeat_if_delayed(DELAY_MAX, || {
            let mut client = server.raw_client();
            let start = Instant::now();
            let mut pings = 0;
            let mut pongs = 0;
            // The client answers each PONG with a new PING, so the connection is always active.
            client.send("PING\r\n");
            while pings < 2 {
                match client.line().as_str() {
                    "PING" => pings += 1,
                    "PONG" => {
                        pongs += 1;
                        std::thread::sleep(PING_INTERVAL / 20);
                        client.send("PING\r\n");
                    }
                    other => panic!("{other}"),
                }
                assert!(start.elapsed() < TIMEOUT, "{pings} PINGs, {pongs} PONGs");
            }
            assert!(pongs >= 2, "not busy");
        });
    });
}

#[test]
fn unrequested_pongs_are_accepted() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.bare_client();
        client.send("PONG\r\n".repeat(10));
        client.ping();
        client.send("CONNECT {\"verbose\":false}\r\nPONG\r\nPONG\r\n");
        client.ping();
    });
}
