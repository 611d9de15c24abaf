//! Devices on three members, of which one dies or hands over.

use gnatsd_support::{Driver, Members, Server};

use super::client::{
    PUBACK, QOS_1, RETAINED, ack, connect_5, device, next_packet, publish, publish_with_id, store,
    subscribe, subscribe_5,
};
use super::{wait_consumers, wait_stored};
use crate::jetstream::{login, request};

fn start(members: &Members) -> Vec<Server> {
    let block = "mqtt { listen: '127.0.0.1:-1', stream_replicas: 3, ack_wait: '1s' }";
    members
        .start_with(|at, builder| builder.conf(&format!("{}\n{block}", members.conf(at, "", ""))))
}

#[test]
fn killed_member_leaves_a_will_an_expired_session_and_its_share_of_a_group() {
    let members = Members::new(Driver::Epoll, 1, 3);
    let mut all = start(&members);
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
    while !missing.is_empty() {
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

/// No stream has the subject while a leader hands over. A real handover can also drop a message
/// that is on its way, which ends the connection.
#[test]
fn message_that_no_stream_takes_is_sent_again() {
    let members = Members::new(Driver::Epoll, 1, 3);
    let all = start(&members);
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
