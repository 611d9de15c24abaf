//! Sessions with QoS 1 and 2: crashes, takeovers, and devices or streams that do not keep up.

use gnatsd_support::{Driver, TIMEOUT, both_drivers};
use serde_json::json;
use tempfile::TempDir;

use super::client::{
    ACCEPTED, PUBACK, PUBCOMP, PUBREC, PUBREL, QOS_1, QOS_2, REPEATED, RESUMED, ack, complete,
    device, disconnect, next_delivery, persistent, ping, publish_with_id, receive, store,
    subscribe,
};
use super::{builder, start_in, wait_closed, wait_stored};
use crate::jetstream::{login, request};

#[test]
fn persistent_session_gets_each_message_once_after_a_kill() {
    both_drivers(|driver| {
        let folder = TempDir::new().unwrap();
        let mut server = start_in(&folder, driver, "");
        let mut pump = persistent(&server, "pump", ACCEPTED);
        subscribe(&mut pump, "jobs/#", 2, 2);
        disconnect(pump);
        let mut office = persistent(&server, "office", ACCEPTED);
        store(&mut office, QOS_1, "jobs/a", "1");
        store(&mut office, QOS_2, "jobs/b", "2");
        office.send(publish_with_id(QOS_2, 9, "jobs/c", "3"));
        office.expect(ack(PUBREC, 9));
        server.kill();

        let server = start_in(&folder, driver, "");
        let mut office = persistent(&server, "office", RESUMED);
        office.send(publish_with_id(QOS_2 | REPEATED, 9, "jobs/c", "3"));
        office.expect(ack(PUBREC, 9));
        for _ in 0..2 {
            office.send(ack(PUBREL, 9));
            office.expect(ack(PUBCOMP, 9));
        }
        store(&mut office, QOS_1, "jobs/d", "4");
        let mut pump = persistent(&server, "pump", RESUMED);
        let first = receive(&mut pump, QOS_1, "jobs/a 1");
        let exact = ["jobs/b 2", "jobs/c 3"].map(|it| receive(&mut pump, QOS_2, it));
        let last = receive(&mut pump, QOS_1, "jobs/d 4");
        pump.send([ack(PUBACK, first), ack(PUBACK, last)].concat());
        exact.into_iter().for_each(|id| complete(&mut pump, id));
        for stream in ["$MQTT_msgs", "$MQTT_qos2in", "$MQTT_out"] {
            wait_stored(&server, stream, 0);
        }
    });
}

#[test]
fn open_deliveries_with_qos_2_go_on_after_a_kill() {
    let folder = TempDir::new().unwrap();
    let mut server = start_in(&folder, Driver::Epoll, "");
    let mut pump = persistent(&server, "pump", ACCEPTED);
    subscribe(&mut pump, "jobs", 2, 2);
    let mut office = device(&server, 0, &["office"]);
    store(&mut office, QOS_2, "jobs", "1");
    store(&mut office, QOS_2, "jobs", "2");
    let [released, open] = ["jobs 1", "jobs 2"].map(|it| receive(&mut pump, QOS_2, it));
    pump.send(ack(PUBREC, released));
    pump.expect(ack(PUBREL, released));
    server.kill();

    let server = start_in(&folder, Driver::Epoll, "");
    let mut pump = persistent(&server, "pump", RESUMED);
    let again = [
        ack(PUBREL, released),
        publish_with_id(QOS_2 | REPEATED, open, "jobs", "2"),
    ];
    // Two consumers send these packets, so they have no order.
    let both = pump.bytes(again.concat().len());
    let reversed = [&again[1][..], &again[0]].concat();
    assert!(both == again.concat() || both == reversed, "{both:x?}");
    pump.send(ack(PUBCOMP, released));
    complete(&mut pump, open);
    wait_stored(&server, "$MQTT_msgs", 0);
    wait_stored(&server, "$MQTT_out", 0);
    ping(&mut pump);
}

#[test]
fn takeover_repeats_the_open_deliveries_before_new_ones() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "max_ack_pending: 3");
    let mut old = persistent(&server, "pump", ACCEPTED);
    subscribe(&mut old, "jobs", 1, 1);
    let mut office = device(&server, 0, &["office"]);
    for payload in ["1", "2", "3", "4", "5"] {
        store(&mut office, QOS_1, "jobs", payload);
    }
    let ids = ["jobs 1", "jobs 2", "jobs 3"].map(|it| receive(&mut old, QOS_1, it));
    old.send(ack(PUBACK, ids[1]));
    let fourth = receive(&mut old, QOS_1, "jobs 4");

    let mut new = persistent(&server, "pump", RESUMED);
    old.expect_closed();
    wait_closed(&server, "pump", "Duplicate Client ID");
    let again = ["jobs 1", "jobs 3", "jobs 4"].map(|it| receive(&mut new, QOS_1 | REPEATED, it));
    assert_eq!(again, [ids[0], ids[2], fourth]);
    new.send(ack(PUBACK, fourth));
    receive(&mut new, QOS_1, "jobs 5");
}

#[test]
fn clean_session_discards_the_stored_one_and_leaves_nothing() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    let mut pump = persistent(&server, "pump", ACCEPTED);
    subscribe(&mut pump, "jobs", 1, 1);
    disconnect(pump);
    let mut office = device(&server, 0, &["office"]);
    store(&mut office, QOS_1, "jobs", "old");

    let mut pump = device(&server, 0, &["pump"]);
    subscribe(&mut pump, "jobs", 1, 1);
    store(&mut office, QOS_1, "jobs", "new");
    receive(&mut pump, QOS_1, "jobs new");
    wait_stored(&server, "$MQTT_sess", 0);
    pump.reset();
    wait_stored(&server, "$MQTT_msgs", 0);
    persistent(&server, "pump", ACCEPTED);
}

#[test]
fn stream_of_the_sessions_takes_only_those_of_its_domain() {
    let folder = TempDir::new().unwrap();
    // The later starts find a stream with the subject of the former one.
    for (domain, stored) in [("edge", 1), ("", 2), ("plant", 3)] {
        let streams = format!(
            "jetstream {{ store_dir: {:?}, domain: {domain:?} }}",
            folder.path()
        );
        let server = builder(Driver::Epoll, "", &streams).start();
        let mut pump = persistent(&server, "pump", ACCEPTED);
        if !domain.is_empty() {
            let mut hub = server.raw_client();
            hub.send("PUB $MQTT.sess.hub.aZToAAwi 2\r\n{}\r\n");
            hub.ping();
        }
        // Its record is stored after that of the hub would be.
        subscribe(&mut pump, "jobs", 0, 0);
        wait_stored(&server, "$MQTT_sess", stored);
    }
}

#[test]
fn refused_update_of_the_stream_of_the_sessions_is_logged() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    let mut operator = login(&server, "");
    for (name, subject) in [("$MQTT_sess", "$MQTT.sess.*"), ("X", "$MQTT.sess.hub.>")] {
        let config = json!({"name": name, "subjects": [subject]}).to_string();
        let subject = format!("$JS.API.STREAM.CREATE.{name}");
        assert!(request(&mut operator, &subject, &config)["error"].is_null());
    }
    persistent(&server, "pump", ACCEPTED);
    server.wait_log("cannot update the stream of the sessions", TIMEOUT);
}

#[test]
fn device_that_never_acknowledges_gets_only_its_window_and_delays_nobody() {
    const COUNT: u64 = 50;
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "max_ack_pending: 4");
    let [mut stuck, mut healthy, mut office] =
        ["stuck", "healthy", "office"].map(|id| device(&server, 0, &[id]));
    // The limit applies to the session, and not to each of its filters.
    subscribe(&mut stuck, "jobs/0", 1, 1);
    subscribe(&mut stuck, "jobs/1", 1, 1);
    subscribe(&mut healthy, "jobs/+", 1, 1);
    let mut sent = Vec::new();
    for number in 0..COUNT {
        let topic = format!("jobs/{}", number % 2);
        store(&mut office, QOS_1, &topic, &number.to_string());
        let message = format!("{topic} {number}");
        let id = receive(&mut healthy, QOS_1, &message);
        healthy.send(ack(PUBACK, id));
        sent.push(message);
    }
    let mut got = Vec::from_iter((0..4).map(|_| next_delivery(&mut stuck)));
    ping(&mut stuck);
    wait_stored(&server, "$MQTT_msgs", COUNT);

    for place in 0..sent.len() {
        stuck.send(ack(PUBACK, got[place].1));
        if got.len() < sent.len() {
            got.push(next_delivery(&mut stuck));
        }
    }
    for topic in ["jobs/0", "jobs/1"] {
        let is_on_topic = |it: &&String| it.starts_with(topic);
        let found = Vec::from_iter(got.iter().map(|it| &it.2).filter(is_on_topic));
        assert_eq!(found, Vec::from_iter(sent.iter().filter(is_on_topic)));
    }
    wait_stored(&server, "$MQTT_msgs", 0);
}

#[test]
fn message_that_cannot_be_stored_closes_its_publisher_without_an_acknowledgement() {
    let folder = TempDir::new().unwrap();
    let streams = format!(
        "jetstream {{ store_dir: {:?}, max_file: 100K }}",
        folder.path()
    );
    let server = builder(Driver::Epoll, "", &streams).start();
    let mut pump = persistent(&server, "pump", ACCEPTED);
    subscribe(&mut pump, "jobs", 1, 1);
    disconnect(pump);
    let [mut office, mut other] = ["office", "other"].map(|id| device(&server, 0, &[id]));
    // The message that passes the limit is the last one that is stored.
    store(&mut office, QOS_1, "jobs", &"x".repeat(200_000));
    office.send(publish_with_id(QOS_1, 2, "jobs", "refused"));
    office.expect_closed();
    server.wait_log("MQTT: cannot store a message", TIMEOUT);
    wait_closed(&server, "office", "JetStream Failure");
    ping(&mut other);
}
