//! Tests of subscriptions while the lane to the shard that owns the routes is full.

use super::{CLUSTER_SHARD, Cluster, server};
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
    let requests = s.test_shard(0).engine.parts.peers.room_requests(Lane::Data);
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

#[test]
fn request_does_not_overtake_its_inbox_if_the_batch_is_full() {
    let mut cluster = Cluster::new(2);
    let (responder, client) = (cluster.connect(1, 0), cluster.connect(0, 0));
    cluster.send(responder, "SUB service 1\r\n");
    let long = "a".repeat(3000);
    let subs = format!("SUB {long}.1 1\r\nSUB {long}.2 2\r\nSUB inbox 3\r\n");
    let server = &mut cluster.servers[0];
    send_alone(server, client.1, subs + "PUB service inbox 0\r\n\r\n");
    server.run_until_idle();
    let ends = cluster.links.concat().into_iter().filter(|end| end.0 == 0);
    let sent = ends.flat_map(|end| cluster.cluster_shard(0).received_bytes(end.1));
    let sent = String::from_utf8(sent.collect()).unwrap();
    let place = |text| sent.find(text).expect(text);
    assert!(place("RS+ $G inbox") < place("RMSG $G service"));
}
