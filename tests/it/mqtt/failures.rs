//! Devices that leave early or hang, and accounts at their limits.

use gnatsd_support::{Driver, Server};
use tempfile::TempDir;

use super::client::{
    ACCEPTED, LOGIN, PUBACK, PUBREC, PUBREL, QOS_1, QOS_2, RESUMED, RETAINED, ack, device,
    disconnect, next_delivery, packet, persistent, publish, publish_with_id, store, subscribe,
    text,
};
use super::{builder, start_in, wait_stored};
use crate::jetstream::login;

fn with_accounts(folder: &TempDir, accounts: &str) -> Server {
    let rest = format!(
        "jetstream {{ store_dir: {:?} }}\nno_auth_user: a\naccounts {{ {accounts} }}",
        folder.path()
    );
    builder(Driver::Epoll, "", &rest).start()
}

#[test]
fn released_message_and_removal_are_finished_after_their_device_has_left() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    let mut watcher = device(&server, 0, &["watcher"]);
    subscribe(&mut watcher, "jobs", 0, 0);
    let mut office = persistent(&server, "office", ACCEPTED);
    office.send(publish_with_id(QOS_2, 1, "jobs", "1"));
    office.expect(ack(PUBREC, 1));
    office.send(ack(PUBREL, 1));
    drop(office);
    watcher.expect(publish("jobs", "1"));
    wait_stored(&server, "$MQTT_qos2in", 0);

    store(&mut watcher, QOS_1 | RETAINED, "state", "on");
    watcher.send([packet(0x30 | RETAINED, &text("state")), vec![0xe0, 0]].concat());
    wait_stored(&server, "$MQTT_rmsgs", 0);
}

#[test]
fn member_that_never_acknowledges_does_not_stop_its_group() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "max_ack_pending: 4");
    let [mut hung, mut worker, mut office] =
        ["hung", "worker", "office"].map(|it| device(&server, 0, &[it]));
    subscribe(&mut hung, "$share/g/jobs", 1, 1);
    (0..60).for_each(|_| store(&mut office, QOS_1, "jobs", "x"));
    subscribe(&mut worker, "$share/g/jobs", 1, 1);
    for _ in 0..56 {
        let (_, id, _) = next_delivery(&mut worker);
        worker.send(ack(PUBACK, id));
    }
    wait_stored(&server, "$MQTT_msgs", 4);
}

#[test]
fn member_that_is_denied_a_topic_leaves_its_messages_to_the_others() {
    let folder = TempDir::new().unwrap();
    let denied = "{user: b, password: b, permissions { subscribe { deny: jobs.secret } } }";
    let server = with_accounts(
        &folder,
        &format!("A {{ jetstream: on, users: [{{user: a, password: p}}, {denied}] }}"),
    );
    let mut guest = device(&server, LOGIN, &["guest", "b", "b"]);
    let [mut worker, mut office] = ["worker", "office"].map(|it| device(&server, 0, &[it]));
    subscribe(&mut guest, "$share/g/jobs/+", 1, 0);
    subscribe(&mut worker, "$share/g/jobs/+", 1, 1);
    for _ in 0..20 {
        store(&mut office, QOS_1, "jobs/secret", "x");
        let (_, id, _) = next_delivery(&mut worker);
        worker.send(ack(PUBACK, id));
    }
    wait_stored(&server, "$MQTT_msgs", 0);
}

#[test]
fn limit_of_consumers_refuses_a_filter_but_no_session_or_retained_message() {
    let folder = TempDir::new().unwrap();
    let server = with_accounts(
        &folder,
        "A { jetstream { max_consumers: 1 }, users: [{user: a, password: p}] }",
    );
    let mut first = persistent(&server, "first", ACCEPTED);
    subscribe(&mut first, "a", 2, 2);
    let mut second = persistent(&server, "second", ACCEPTED);
    subscribe(&mut second, "b", 2, 0x80);
    disconnect(second);
    let mut second = persistent(&server, "second", RESUMED);
    let body = r#"{"stream_name":"$MQTT_rmsgs","config":{"durable_name":"full"}}"#;
    crate::jetstream::request(
        &mut login(&server, "a"),
        "$JS.API.CONSUMER.CREATE.$MQTT_rmsgs.full",
        body,
    );
    let topics = ["state/1", "state/2"];
    topics
        .iter()
        .for_each(|it| store(&mut second, QOS_1 | RETAINED, it, "on"));
    subscribe(&mut second, "state/+", 0, 0);
    second.expect(
        topics
            .map(|it| packet(0x30 | RETAINED, &[&text(it)[..], b"on"].concat()))
            .concat(),
    );
}

#[test]
fn imported_message_without_headers_is_a_packet() {
    let folder = TempDir::new().unwrap();
    let exporter = "A { users: [{user: a, password: p}], exports: [{stream: 'news.>'}] }";
    let importer = "B { users: [{user: b, password: b}], imports: [{stream: {account: A, subject: 'news.>'}, prefix: in}] }";
    let server = with_accounts(&folder, &format!("{exporter}, {importer}"));
    let mut reader = device(&server, LOGIN, &["reader", "b", "b"]);
    subscribe(&mut reader, "in/#", 0, 0);
    let mut writer = login(&server, "a");
    writer.send("PUB news.x 2\r\nhi\r\n");
    reader.expect(publish("in/news/x", "hi"));
}

#[test]
fn reply_subject_cannot_lead_an_answer_into_the_streams_of_devices() {
    let server = builder(Driver::Epoll, "", "").start();
    let mut client = login(&server, "");
    client.send("PUB logs $MQTT.sess.x 0\r\n\r\n");
    client.expect("-ERR 'Permissions Violation for Publish with Reply of \"$MQTT.sess.x\"'\r\n");
}
