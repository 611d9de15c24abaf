//! L9 and L10: each queue group gets each message, even if there are very many groups or if the
//! chosen member has just left.

use std::collections::HashSet;
use std::ops::Range;

use gnatsd_support::{Driver, RawClient, Server, heavy, is_soak_run, long, on_shards, wait_until};

use super::{LIMIT, server, server_with};

/// Number of deliveries in one round of L10.
const DELIVERIES: usize = 1000;

/// Joins the queue groups with these numbers, which are also the sids.
fn join_groups(client: &mut RawClient, groups: Range<usize>) {
    client.send_numbered(groups, |group| format!("SUB work q{group} {group}\r\n"));
}

/// Reads up to `count` messages. Returns the number of different pairs of sid and reply subject.
fn count_deliveries(member: &mut RawClient, count: usize, payload: &str) -> usize {
    let mut deliveries = HashSet::new();
    for message in (0..count).map_while(|_| member.message_within(LIMIT)) {
        assert!(message.payload == payload.as_bytes(), "a changed payload");
        deliveries.insert((message.sid, message.reply));
    }
    // An additional message would arrive before the PONG.
    member.ping();
    deliveries.len()
}

/// Lets a client on shard 1 join the groups and leave. Returns when its connection has ended.
///
/// The client has many other subscriptions. Their removal takes many turns, in which the other
/// shards still choose its shard.
fn join_and_leave(server: &Server, groups: usize) {
    let connections = server.varz()["connections"].clone();
    let mut member = server.client_on(1);
    let others = long(10_000, 300_000);
    let line = |sid| format!("SUB z{sid} z{sid}\r\n");
    member.send_numbered(0..others, line);
    join_groups(&mut member, 0..groups);
    member.send_numbered(others..2 * others, line);
    member.reset();
    wait_until(LIMIT, "the member gone", || {
        server.varz()["connections"] == connections
    });
}

/// Publishes from shard 0 to groups that have just lost one of their two members.
fn run_l10(driver: Driver, cores: usize, groups: usize, payload_bytes: usize) {
    let _alone = heavy();
    // The test reads only after it has published everything.
    let server = server_with(driver, cores, "max_pending: 2gb\nwrite_deadline: \"60s\"");
    let mut publisher = server.client_on(0);
    let mut member = server.client_on(2 % cores);
    join_groups(&mut member, 0..groups);
    let payload = "x".repeat(payload_bytes);
    let message = |number| format!("PUB work r{number} {payload_bytes}\r\n{payload}\r\n");
    // On a busy machine, the removal can end before the first message. The round is then repeated.
    for _ in 0..long(2, 20) {
        join_and_leave(&server, groups);
        (0..DELIVERIES / groups).for_each(|number| publisher.send(message(number)));
        let delivered = count_deliveries(&mut member, DELIVERIES, &payload);
        let rechosen = server.sum_over_shards("rechosen");
        println!(
            "L10 {} x{cores}: {delivered} of {DELIVERIES} messages of {payload_bytes} B for \
             {groups} groups, re-chosen {rechosen}, congestions {}",
            driver.name(),
            server.sum_over_shards("congestions"),
        );
        assert_eq!(delivered, DELIVERIES);
        if rechosen > 0 {
            return;
        }
    }
    assert!(
        !is_soak_run(),
        "no message went to the member that had left"
    );
}

#[test]
fn l9_more_groups_than_16_bits_can_count() {
    on_shards(&[2, 4], |driver, cores| {
        const GROUPS: usize = 66_000;
        let _alone = heavy();
        let server = server(driver, cores);
        let mut publisher = server.client_on(0);
        let mut member = server.client_on(1);
        join_groups(&mut member, 0..GROUPS);
        publisher.send("PUB work 1\r\nx\r\n");
        let served = count_deliveries(&mut member, GROUPS, "x");
        println!(
            "L9 {} x{cores}: {served} of {GROUPS} groups served",
            driver.name()
        );
        assert_eq!(served, GROUPS);
    });
}

#[test]
fn l10_one_message_for_many_groups() {
    on_shards(&[2, 4], |driver, cores| {
        run_l10(driver, cores, DELIVERIES, long(8, 1024) * 1024);
    });
}

#[test]
fn l10_many_messages_for_one_group() {
    on_shards(&[2, 4], |driver, cores| {
        run_l10(driver, cores, 1, long(8, 64) * 1024);
    });
}
