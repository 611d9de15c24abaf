//! Queue groups: distribution of messages, members with different patterns, and skipped members.

use std::collections::HashMap;

use gnatsd_support::{RawClient, Server, both_drivers};

/// Returns how many messages the client receives for each sid.
fn count_by_sid(client: &mut RawClient) -> HashMap<String, usize> {
    let mut counts = HashMap::new();
    for message in client.messages_until_pong() {
        *counts.entry(message.sid).or_default() += 1;
    }
    counts
}

#[test]
fn one_member_gets_each_message() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        client.send("SUB a q 1\r\nSUB a q 2\r\n");
        client.send("PUB a 0\r\n\r\n".repeat(1000));
        let counts = count_by_sid(&mut client);
        assert_eq!(counts.values().sum::<usize>(), 1000);
        // The tests of gnatsd use the same share. With only 100 messages, one in 500 runs would
        // fail, because the members are chosen at random.
        assert!(
            counts.len() == 2 && counts.values().all(|n| *n >= 350),
            "{counts:?}"
        );
    });
}

#[test]
fn each_group_and_each_plain_subscription_gets_a_copy() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        client
            .send("SUB a q1 1\r\nSUB a q1 2\r\nSUB a q2 3\r\nSUB a 4\r\nSUB > 5\r\nSUB b q1 6\r\n");
        client.send("PUB a 0\r\n\r\n".repeat(40));
        let counts = count_by_sid(&mut client);
        let of = |sid| counts.get(sid).copied().unwrap_or(0);
        assert_eq!(
            (of("1") + of("2"), of("3"), of("4"), of("5"), of("6")),
            (40, 40, 40, 40, 0)
        );
    });
}

#[test]
fn group_includes_members_of_all_matching_patterns() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        client.send("SUB a.b q 1\r\nSUB a.* q 2\r\nSUB > q 3\r\nSUB *.b q 4\r\n");
        client.send("PUB a.b 0\r\n\r\n".repeat(200));
        let counts = count_by_sid(&mut client);
        assert_eq!(counts.values().sum::<usize>(), 200);
        assert!(
            counts.len() == 4 && counts.values().all(|n| *n >= 15),
            "{counts:?}"
        );
        client.send("PUB a.c 0\r\n\r\n".repeat(50));
        let counts = count_by_sid(&mut client);
        assert_eq!(counts.values().sum::<usize>(), 50);
        assert!(
            !counts.contains_key("1") && !counts.contains_key("4"),
            "{counts:?}"
        );
    });
}

#[test]
fn members_on_several_connections_share_the_messages() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut members: Vec<_> = (0..4).map(|_| server.raw_client()).collect();
        for member in &mut members {
            member.send("SUB a q 1\r\n");
            member.ping();
        }
        let mut publisher = server.raw_client();
        for number in 0..400 {
            publisher.send(format!("PUB a 4\r\n{number:04}\r\n"));
        }
        publisher.ping();
        let messages = members.iter_mut().map(RawClient::messages_until_pong);
        let counts: Vec<_> = messages
            .map(|messages| {
                let payloads: Vec<_> = messages.into_iter().map(|m| m.payload).collect();
                assert!(payloads.is_sorted(), "out of order");
                payloads
            })
            .collect();
        assert!(counts.iter().all(|payloads| payloads.len() >= 50), "uneven");
        let mut all: Vec<_> = counts.concat();
        all.sort();
        let expected: Vec<_> = (0..400).map(|n| format!("{n:04}").into_bytes()).collect();
        assert_eq!(all, expected);
    });
}

#[test]
fn members_that_reached_unsub_max_are_skipped() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        client.send("SUB a q 1\r\nUNSUB 1 3\r\nSUB a q 2\r\nUNSUB 2 7\r\n");
        client.send("PUB a 0\r\n\r\n".repeat(30));
        let counts = count_by_sid(&mut client);
        assert_eq!((counts["1"], counts["2"]), (3, 7));
        client.ping();
    });
}

/// Publishes 500 messages to two queue groups of 500 members. Each member must receive exactly
/// one.
#[test]
fn two_groups_of_500_members_with_unsub_max_1() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let (mut one, mut two) = (server.raw_client(), server.raw_client());
        for sid in 0..500 {
            one.send(format!("SUB a q1 {sid}\r\nUNSUB {sid} 1\r\n"));
            two.send(format!("SUB a q2 {sid}\r\nUNSUB {sid} 1\r\n"));
        }
        one.ping();
        two.ping();
        let mut publisher = server.raw_client();
        publisher.send("PUB a 0\r\n\r\n".repeat(500));
        publisher.ping();
        for client in [&mut one, &mut two] {
            let counts = count_by_sid(client);
            assert_eq!(counts.len(), 500);
            assert!(counts.values().all(|n| *n == 1));
        }
    });
}

#[test]
fn removed_members_get_no_messages() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut stays = server.raw_client();
        stays.send("SUB a q 1\r\n");
        stays.ping();
        let mut leaves = server.raw_client();
        leaves.send("SUB a q 1\r\n");
        leaves.ping();
        leaves.send("UNSUB 1\r\n");
        leaves.ping();
        let mut ends = server.raw_client();
        ends.send("SUB a q 1\r\n");
        ends.ping();
        ends.half_close();
        ends.expect_closed();
        let mut publisher = server.raw_client();
        publisher.send("PUB a 0\r\n\r\n".repeat(50));
        publisher.ping();
        assert_eq!(stays.messages_until_pong().len(), 50);
        leaves.ping();
    });
}
