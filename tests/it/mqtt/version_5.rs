//! MQTT 5: properties beside NATS clients, refusals, and sessions that end by time.

use gnatsd_support::{Driver, Server, TIMEOUT, wait_until};
use serde_json::json;
use tempfile::TempDir;

use super::client::{
    PUBACK, QOS_1, RESUMED, connect_5, device, disconnect, next_packet, packet, persistent, ping,
    publish, receive, store, subscribe, subscribe_5, text,
};
use super::{builder, start_in, wait_consumers, wait_stored};
use crate::jetstream::{login, request};

/// Returns a PUBLISH with QoS 1, the identifier 1 and these encoded `properties`.
fn with_properties(topic: &str, properties: &[u8]) -> Vec<u8> {
    let body = [
        &text(topic)[..],
        &[0, 1, properties.len() as u8],
        properties,
        b"x",
    ];
    packet(0x30 | QOS_1, &body.concat())
}

#[test]
fn response_topic_is_the_reply_subject_unless_that_belongs_to_the_server() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    let mut service = login(&server, "");
    service.send("SUB time 9\r\nPING\r\n");
    service.expect("PONG\r\n");
    let (mut lamp, _) = connect_5(&server, "lamp", 0, None);
    let response = |topic| [&[8][..], &text(topic)].concat();
    for (topic, reply) in [
        ("time", "$MQTT/sess/x"),
        ("time", "$JS/ACK/x"),
        ("$JS/API/INFO", "a"),
    ] {
        lamp.send(with_properties(topic, &response(reply)));
        lamp.expect([PUBACK, 3, 0, 1, 0x87]);
    }
    let pair = [&[38][..], &text("Tag"), &text("1")].concat();
    lamp.send(with_properties(
        "time",
        &[response("lamp/7"), pair].concat(),
    ));
    lamp.expect([PUBACK, 2, 0, 1]);
    let body = "55 56\r\nNATS/1.0\r\nNmqtt-Pub:1\r\nTag:1\r\nNmqtt-Response:lamp.7\r\n\r\nx\r\n";
    service.expect(format!("HMSG time 9 lamp.7 {body}"));
    // The answer has all headers of the request.
    subscribe_5(&mut lamp, "lamp/7", 1);
    service.send(format!("HPUB lamp.7 {body}"));
    assert!(next_packet(&mut lamp).1.starts_with(&text("lamp/7")));
}

#[test]
fn full_stream_refuses_a_message_and_keeps_the_connection() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    let (mut lamp, _) = connect_5(&server, "lamp", 0, None);
    subscribe_5(&mut lamp, "jobs", 1);
    let mut operator = login(&server, "");
    let mut config = request(&mut operator, "$JS.API.STREAM.INFO.$MQTT_msgs", "")["config"].take();
    config["max_msg_size"] = json!(1);
    request(
        &mut operator,
        "$JS.API.STREAM.UPDATE.$MQTT_msgs",
        &config.to_string(),
    );
    lamp.send(with_properties("jobs", b""));
    lamp.expect([PUBACK, 3, 0, 1, 0x97]);
    ping(&mut lamp);
}

#[test]
fn without_streams_connack_names_what_is_missing() {
    let server = builder(Driver::Epoll, "", "").start();
    let (mut lamp, is_present) = connect_5(&server, "lamp", 60, None);
    assert!(!is_present);
    lamp.send(with_properties("a", b""));
    assert_eq!(next_packet(&mut lamp), (0xe0, vec![0x9b, 0]));
}

#[test]
fn session_expires_and_its_will_comes_after_a_kill() {
    let folder = TempDir::new().unwrap();
    let mut server = start_in(&folder, Driver::Epoll, "");
    let mut devices =
        [("brief", 2), ("long", 200)].map(|it| connect_5(&server, it.0, it.1, Some(1)).0);
    devices.iter_mut().for_each(|it| subscribe_5(it, "jobs", 1));
    server.kill();

    let server = start_in(&folder, Driver::Epoll, "");
    wait_stored(&server, "$MQTT_rmsgs", 2);
    wait_stored(&server, "$MQTT_sess", 1);
    wait_consumers(&server, "$MQTT_msgs", 1);
    assert!(!connect_5(&server, "brief", 0, None).1 && connect_5(&server, "long", 0, None).1);
}

#[test]
fn absence_is_stored_so_that_no_restart_prolongs_a_session() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    drop(connect_5(&server, "pump", 200, None));
    let since = |server: &Server| {
        let all = request(
            &mut login(server, ""),
            "$JS.API.CONSUMER.LIST.$MQTT_sess",
            "",
        );
        all["consumers"][0]["config"]["metadata"]["gnatsd.mqtt.absent_since_ms"].clone()
    };
    wait_until(TIMEOUT, "the note of the absence", || {
        since(&server).is_string()
    });
    let before = since(&server);
    drop(server);
    let again = start_in(&folder, Driver::Epoll, "");
    assert_eq!(since(&again), before);
}

#[test]
fn session_changes_its_version_and_disconnect_discards_a_delayed_will() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    let mut office = device(&server, 0, &["office"]);
    subscribe(&mut office, "gone/+", 0, 0);
    let (mut pump, _) = connect_5(&server, "pump", 200, Some(1));
    subscribe_5(&mut pump, "jobs", 1);
    disconnect(pump);
    drop(connect_5(&server, "door", 200, Some(3)));
    office.expect(publish("gone/door", "door"));
    store(&mut office, QOS_1, "jobs", "1");
    receive(&mut persistent(&server, "pump", RESUMED), QOS_1, "jobs 1");
}

#[test]
fn client_cannot_give_a_timer_a_will_that_it_may_not_publish() {
    let folder = TempDir::new().unwrap();
    let rest = format!(
        "jetstream {{ store_dir: {:?} }}\nno_auth_user: a\n\
         accounts {{ A {{ jetstream: on, users: [{{user: a, password: p, permissions {{ publish {{ deny: secret }} }} }}] }} }}",
        folder.path()
    );
    let server = builder(Driver::Epoll, "", &rest).start();
    drop(device(&server, 0, &["first"]));
    for (subject, is_refused) in [("open", false), ("secret", true)] {
        let config =
            json!({"deliver_subject": "x", "metadata": {"gnatsd.mqtt.will_subject": subject}});
        let body = json!({"stream_name": "$MQTT_sess", "config": config}).to_string();
        let answer = request(
            &mut login(&server, "a"),
            "$JS.API.CONSUMER.CREATE.$MQTT_sess",
            &body,
        );
        assert_eq!(answer["error"].is_object(), is_refused, "{answer}");
    }
}

#[test]
fn device_with_allow_responses_answers_only_a_request() {
    let user = "{user: a, permissions { subscribe: lamp, allow_responses: true } }, {user: b, password: p}";
    let rest = format!("no_auth_user: a\naccounts {{ A {{ users: [{user}] }} }}");
    let server = builder(Driver::Epoll, "", &rest).start();
    let (mut lamp, _) = connect_5(&server, "lamp", 0, None);
    subscribe_5(&mut lamp, "lamp", 0);
    let answer = |payload| packet(0x30, &[&text("inbox")[..], &[0, payload]].concat());
    let mut app = login(&server, "b");
    app.send("SUB inbox 9\r\nPING\r\n");
    app.expect("PONG\r\n");
    lamp.send(answer(b'1'));
    ping(&mut lamp);
    app.send("PUB lamp inbox 0\r\n\r\n");
    lamp.expect(packet(
        0x30,
        &[&text("lamp")[..], &[8, 8], &text("inbox")].concat(),
    ));
    lamp.send(answer(b'2'));
    app.expect("HMSG inbox 9 25 26\r\nNATS/1.0\r\nNmqtt-Pub:0\r\n\r\n2\r\n");
}

#[test]
fn will_of_a_replaced_connection_comes_before_the_messages_of_the_new_one() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    let mut office = device(&server, 0, &["office"]);
    subscribe(&mut office, "gone/+", 0, 0);
    let mut old = connect_5(&server, "door", 0, Some(0)).0;
    for _ in 0..10 {
        old.send(with_properties("busy", b""));
        let mut new = connect_5(&server, "door", 0, Some(0)).0;
        new.send(packet(0x30, &[&text("gone/door")[..], b"\0no"].concat()));
        office.expect([publish("gone/door", "door"), publish("gone/door", "no")].concat());
        old = new;
    }
}
