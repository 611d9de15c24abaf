//! UNSUB: with immediate effect, and after a maximum number of messages.

use gnatsd_support::{RawClient, Server, both_drivers};

/// Publishes `count` empty messages to `a` and returns how many the client receives.
#[track_caller]
fn publish_and_count_received(client: &mut RawClient, count: usize) -> usize {
    client.send("PUB a 0\r\n\r\n".repeat(count));
    client.messages_until_pong().len()
}

#[test]
fn unsub_without_max_takes_effect_immediately() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        for max in ["", " ", " 0", " 000", " abc", " -1", " 1.5", " 0x1", " +1"] {
            client.send("SUB a 1\r\n");
            assert_eq!(publish_and_count_received(&mut client, 2), 2);
            client.send(format!("UNSUB 1{max}\r\n"));
            assert_eq!(
                publish_and_count_received(&mut client, 2),
                0,
                "UNSUB 1{max}"
            );
        }
    });
}

#[test]
fn max_includes_messages_before_unsub() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        for (before, max, after) in [
            (0, 1, 1),
            (0, 5, 5),
            (2, 5, 3),
            (4, 5, 1),
            (5, 5, 0),
            (6, 5, 0),
            (3, 1, 0),
        ] {
            client.send("SUB a 1\r\n");
            assert_eq!(publish_and_count_received(&mut client, before), before);
            client.send(format!("UNSUB 1 {max}\r\n"));
            assert_eq!(
                publish_and_count_received(&mut client, 10),
                after,
                "{before} before, max {max}"
            );
            client.send("UNSUB 1\r\n");
        }
    });
}

#[test]
fn later_max_replaces_the_earlier_one() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        for (first, between, second, after) in [
            (2, 0, 4, 4),
            (4, 0, 2, 2),
            (4, 3, 6, 3),
            (4, 3, 2, 0),
            (9, 3, 3, 0),
        ] {
            client.send(format!("SUB a 1\r\nUNSUB 1 {first}\r\n"));
            assert_eq!(publish_and_count_received(&mut client, between), between);
            client.send(format!("UNSUB 1 {second}\r\n"));
            assert_eq!(
                publish_and_count_received(&mut client, 10),
                after,
                "{first}, then {second} after {between}"
            );
            client.send("UNSUB 1\r\n");
        }
    });
}

#[test]
fn unsub_without_max_overrides_an_earlier_max() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        client.send("SUB a 1\r\nUNSUB 1 5\r\n");
        assert_eq!(publish_and_count_received(&mut client, 2), 2);
        client.send("UNSUB 1\r\n");
        assert_eq!(publish_and_count_received(&mut client, 5), 0);
    });
}

#[test]
fn max_above_u64_means_no_limit() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        client.send("SUB a 1\r\nUNSUB 1 18446744073709551617\r\n");
        assert_eq!(publish_and_count_received(&mut client, 50), 50);
    });
}

#[test]
fn unknown_sid_is_ignored() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.bare_client();
        client.send("UNSUB 1\r\nUNSUB 1 5\r\nSUB a 1\r\n");
        client.expect("+OK\r\n+OK\r\n+OK\r\n");
        client.send("PUB a 0\r\n\r\n".repeat(7));
        let mut count = 0;
        while count < 7 {
            client.expect("+OK\r\nMSG a 1 0\r\n\r\n");
            count += 1;
        }
        client.ping();
    });
}

#[test]
fn reused_sid_counts_from_zero() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        client.send("SUB a 1\r\nUNSUB 1 3\r\n");
        assert_eq!(publish_and_count_received(&mut client, 5), 3);
        client.send("SUB a 1\r\n");
        assert_eq!(publish_and_count_received(&mut client, 5), 5);
        client.send("UNSUB 1 7\r\n");
        assert_eq!(publish_and_count_received(&mut client, 5), 2);
        client.send("SUB a 1\r\nUNSUB 1\r\nSUB a 1\r\nUNSUB 1 4\r\n");
        assert_eq!(publish_and_count_received(&mut client, 5), 4);
    });
}

/// An auto-unsubscribe limit must be exact, even if a single write contains more messages than
/// it allows.
#[test]
fn max_is_exact_within_one_write_of_the_publisher() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let (mut subscriber, mut publisher) = (server.raw_client(), server.raw_client());
        for round in 1..=20 {
            subscriber.send(format!("SUB a {round}\r\nUNSUB {round} {round}\r\n"));
            subscriber.ping();
            publisher.send("PUB a 0\r\n\r\n".repeat(30));
            publisher.ping();
            assert_eq!(subscriber.messages_until_pong().len(), round);
        }
    });
}

#[test]
fn each_unsub_gets_ok() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.bare_client();
        client.send("SUB a 1\r\nUNSUB 1 2\r\nUNSUB 1 3\r\nUNSUB 1\r\nUNSUB 1\r\n");
        client.expect("+OK\r\n".repeat(5));
        client.ping();
    });
}
