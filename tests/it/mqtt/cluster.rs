//! Devices on three members, of which one dies or hands over.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use gnatsd_support::{Driver, Members, RawClient, Server, TIMEOUT};
use rustix::process::Signal;

use super::client::{
    ACCEPTED, CLEAN, PUBACK, PUBCOMP, PUBREC, PUBREL, QOS_1, QOS_2, RESUMED, RETAINED, ack,
    connect_5, device, disconnect, next_packet, persistent, ping, publish, publish_with_id,
    receive, send_connect, store, subscribe, subscribe_5,
};
use super::{wait_consumers, wait_stored};
use crate::gateways::streams::Storing;
use crate::jetstream::{login, request};

fn start(members: &Members, ack_wait: &str) -> Vec<Server> {
    let block =
        format!("mqtt {{ listen: '127.0.0.1:-1', stream_replicas: 3, ack_wait: '{ack_wait}' }}");
    members
        .start_with(|at, builder| builder.conf(&format!("{}\n{block}", members.conf(at, "", ""))))
}

#[test]
fn killed_member_leaves_a_will_an_expired_session_and_its_share_of_a_group() {
    let members = Members::new(Driver::Epoll, 1, 3);
    let mut all = start(&members, "1s");
    let (mut doomed, _) = connect_5(&all[0], "doomed", 3, Some(1));
    let (mut worker, _) = connect_5(&all[1], "worker", 200, Some(1));
    for device in [&mut doomed, &mut worker] {
        subscribe_5(device, "$share/g/jobs", 1);
    }
    subscribe_5(&mut doomed, "own", 1);
    let mut office = device(&all[2], 0, &["office"]);
    subscribe(&mut office, "gone/+", 0, 0);
    all[2].move_leader("$MQTT_sess", 0);
    ('a'..='t').for_each(|it| store(&mut office, QOS_1, "jobs", &it.to_string()));
    all[0].kill();

    let mut missing = Vec::from_iter(b'a'..=b't');
    let deadline = Instant::now() + 3 * TIMEOUT;
    while !missing.is_empty() {
        assert!(Instant::now() < deadline, "{missing:?}");
        let (_, body) = next_packet(&mut worker);
        worker.send([PUBACK, 2, body[6], body[7]]);
        missing.retain(|it| Some(it) != body.last());
    }
    office.expect(publish("gone/doomed", "doomed"));
    wait_stored(&all[2], "$MQTT_sess", 1);
    wait_consumers(&all[2], "$MQTT_msgs", 1);
    wait_stored(&all[2], "$MQTT_rmsgs", 1);
    assert!(!connect_5(&all[2], "doomed", 0, None).1);
}

#[test]
fn devices_of_all_members_update_the_stream_of_the_sessions_at_once() {
    let members = Members::new(Driver::Epoll, 1, 3);
    let all = start(&members, "1h");
    let config = r#"{"name": "$MQTT_sess", "subjects": ["$MQTT.sess.old.>"], "num_replicas": 3}"#;
    let mut operator = login(&all[0], "");
    let answer = request(&mut operator, "$JS.API.STREAM.CREATE.$MQTT_sess", config);
    assert!(answer["did_create"] == true, "{answer}");
    let connect = |at: usize| send_connect(&all[at % 3], 0, 0, &[&format!("pump{at}")]);
    for mut pump in Vec::from_iter((0..12).map(connect)) {
        pump.expect(ACCEPTED);
    }
    wait_stored(&all[0], "$MQTT_sess", 12);
}

#[test]
fn device_gets_suback_while_the_retained_messages_cannot_be_read() {
    let members = Members::new(Driver::Epoll, 1, 3);
    let all = start(&members, "1h");
    let mut panel = device(&all[2], 0, &["panel"]);
    all[2].move_leader("$MQTT_rmsgs", 0);
    all[..2].iter().for_each(|it| it.signal(Signal::STOP));
    for filter in ["hall/+", "yard/+"] {
        subscribe(&mut panel, filter, 0, 0);
    }
    ping(&mut panel);
}

/// Publishes a burst of numbered messages, and waits for all acknowledgements.
fn store_burst(sensor: &mut RawClient, flags: u8, topic: &str, numbers: Range<u16>) {
    for number in numbers.clone() {
        sensor.send(publish_with_id(flags, number, topic, &number.to_string()));
    }
    if flags & QOS_2 == 0 {
        return numbers.for_each(|it| sensor.expect(ack(PUBACK, it)));
    }
    for number in numbers.clone() {
        sensor.expect(ack(PUBREC, number));
    }
    numbers.clone().for_each(|it| sensor.send(ack(PUBREL, it)));
    numbers.for_each(|it| sensor.expect(ack(PUBCOMP, it)));
}

/// Expects each of the numbered messages once and in order, and acknowledges them.
fn receive_burst(office: &mut RawClient, flags: u8, topic: &str, numbers: Range<u16>) {
    let next = |it| receive(office, flags & !RETAINED, &format!("{topic} {it}"));
    let ids = Vec::from_iter(numbers.map(next));
    if flags & QOS_2 == 0 {
        return ids.iter().for_each(|it| office.send(ack(PUBACK, *it)));
    }
    ids.iter().for_each(|it| office.send(ack(PUBREC, *it)));
    let mut missing = BTreeSet::from_iter(ids);
    for _ in 0..missing.len() {
        let (first, body) = next_packet(office);
        let id = u16::from_be_bytes([body[0], body[1]]);
        assert!(first == PUBREL && missing.remove(&id), "{first:x} {id}");
        office.send(ack(PUBCOMP, id));
    }
}

#[test]
fn handovers_close_no_device_and_keep_the_order_of_its_messages() {
    const BURST: u16 = 8;
    let members = Members::new(Driver::Epoll, 1, 3);
    let all = start(&members, "60s");
    let flows = [(0, QOS_1 | RETAINED), (1, QOS_1), (2, QOS_2)].map(|(at, flags)| {
        let topic = format!("temp/{at}");
        let mut office = persistent(&all[at], &format!("office{at}"), ACCEPTED);
        subscribe(&mut office, &topic, flags >> 1, flags >> 1);
        let sensor = persistent(&all[at], &format!("sensor{at}"), ACCEPTED);
        (sensor, office, flags, topic)
    });
    let (is_over, deadline) = (&AtomicBool::new(false), Instant::now() + 6 * TIMEOUT);
    let goes_on = || !is_over.load(Ordering::Relaxed) && Instant::now() < deadline;
    thread::scope(|scope| {
        for (mut sensor, mut office, flags, topic) in flows {
            scope.spawn(move || {
                for first in (1..60_000).step_by(BURST.into()).take_while(|_| goes_on()) {
                    store_burst(&mut sensor, flags, &topic, first..first + BURST);
                    receive_burst(&mut office, flags, &topic, first..first + BURST);
                }
                ping(&mut office);
            });
        }
        // Each new session stores its record, and creates a consumer.
        scope.spawn(|| {
            for number in (0..200).take_while(|_| goes_on()) {
                let mut guest = persistent(&all[0], &format!("guest{number}"), ACCEPTED);
                subscribe(&mut guest, "other", 1, 1);
            }
        });
        for at in [0, 1, 2] {
            for stream in ["msgs", "rmsgs", "qos2in", "out", "sess"] {
                all[at].move_leader(&format!("$MQTT_{stream}"), at);
            }
        }
        is_over.store(true, Ordering::Relaxed);
    });
}

/// No stream has the subject between two leaders. An update makes that last.
#[test]
fn message_that_no_stream_takes_is_sent_again() {
    let members = Members::new(Driver::Epoll, 1, 3);
    let all = start(&members, "1s");
    let [mut sensor, mut office] = ["sensor", "office"].map(|it| device(&all[2], 0, &[it]));
    subscribe(&mut office, "temp", 0, 0);
    let mut operator = login(&all[2], "");
    let mut config = request(&mut operator, "$JS.API.STREAM.INFO.$MQTT_rmsgs", "")["config"].take();
    let mut listen_to = |subject: &str| {
        config["subjects"][0] = subject.into();
        let body = config.to_string();
        let answer = request(&mut operator, "$JS.API.STREAM.UPDATE.$MQTT_rmsgs", &body);
        assert_eq!(answer["config"]["subjects"][0], subject, "{answer}");
    };
    all[2].move_leader("$MQTT_rmsgs", 2);
    listen_to("other");
    sensor.send(publish_with_id(QOS_1 | RETAINED, 1, "temp", "21"));
    office.expect(publish("temp", "21"));
    listen_to("$MQTT.rmsgs.>");
    sensor.expect(ack(PUBACK, 1));
}

#[test]
fn session_moves_to_another_cluster_with_its_messages() {
    let storing = Storing::new();
    let [east, west] = storing.start("mqtt { listen: '127.0.0.1:-1' }");
    let mut office = persistent(&east, "office", ACCEPTED);
    subscribe(&mut office, "temp", 1, 1);
    disconnect(office);
    let mut sensor = device(&west, 0, &["sensor"]);
    store(&mut sensor, QOS_1, "temp", "21");
    let mut office = persistent(&west, "office", RESUMED);
    receive(&mut office, QOS_1, "temp 21");
}

#[test]
fn clean_session_works_while_the_cluster_with_the_streams_is_away() {
    let storing = Storing::new();
    let [mut east, west] = storing.start("mqtt { listen: '127.0.0.1:-1' }");
    disconnect(persistent(&east, "first", ACCEPTED));
    east.kill();
    west.wait_gateways(&[]);
    let mut lamp = device(&west, CLEAN, &["lamp"]);
    subscribe(&mut lamp, "light", 1, 0);
    lamp.send(publish("light", "on"));
    lamp.expect(publish("light", "on"));
    persistent(&west, "first", [0x20, 2, 0, 3]);
}
