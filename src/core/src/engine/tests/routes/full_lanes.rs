//! Tests of subscriptions while the lane to the shard that owns the routes is full.

use super::{CLUSTER_SHARD, server};
use crate::engine::tests::tickets::{publish, send_alone, subscriber};
use crate::engine::{Batch, Lane, Lanes};

#[test]
fn removal_requests_room_and_a_new_subscription_waits() {
    let mut s = server(0, &[]);
    let (gone, client) = (subscriber(&mut s, 0, "foo"), s.connect(0, ""));
    let lanes = &mut s.test_shard(0).sockets;
    while lanes.room(CLUSTER_SHARD as u16, Lane::Data) > 0 {
        lanes.push(CLUSTER_SHARD as u16, Lane::Data, &mut Batch::default());
    }
    lanes.publish();
    s.break_connection(gone);
    let requests = s.test_shard(0).engine.crossing.room_requests[Lane::Data.index()];
    assert!(requests.contains(CLUSTER_SHARD as u16));
    send_alone(
        &mut s,
        client,
        "SUB bar 1\r\n".to_owned() + &publish("bar", 0),
    );
    assert_eq!(s.received(client), "");
    s.run_until_idle();
    assert_eq!(s.received(client), "MSG bar 1 0\r\n\r\n");
}

/// Sending the batch for the cluster shard also takes the last room in an interest lane.
#[test]
fn burst_of_subscriptions_waits_for_a_shard_that_does_not_run() {
    for subject_len in [1, 200, 1000, 3000] {
        let mut s = server(0, &[]);
        let (client, publisher) = (s.connect(0, ""), s.connect(1, ""));
        let subject = |n| format!("{}.{n}", "a".repeat(subject_len));
        let subs = (0..2000).map(|n| format!("SUB {} {n}\r\n", subject(n)));
        send_alone(&mut s, client, subs.collect::<String>() + "PING\r\n");
        for _ in 0..20 {
            s.test_shard(CLUSTER_SHARD).run_until_idle();
            s.test_shard(0).run_until_idle();
        }
        assert_eq!(s.received(client), "");
        s.run_until_idle();
        assert_eq!(s.received(client), "PONG\r\n");
        s.send(
            publisher,
            (0..2000)
                .map(|n| publish(&subject(n), 0))
                .collect::<String>(),
        );
        assert_eq!(s.received(client).matches("MSG").count(), 2000);
    }
}
