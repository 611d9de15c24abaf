//! Retained messages.

use gnatsd_support::Driver;
use tempfile::TempDir;

use super::client::{
    QOS_1, QOS_2, RETAINED, device, packet, ping, publish, receive, store, subscribe, text,
};
use super::{start_in, wait_stored};

#[test]
fn new_filter_gets_the_last_retained_messages_after_a_kill() {
    let folder = TempDir::new().unwrap();
    let mut server = start_in(&folder, Driver::Epoll, "");
    let mut sensor = device(&server, 0, &["sensor"]);
    for (qos, topic, payload) in [
        (QOS_1, "hall/a", "old"),
        (QOS_1, "hall/a", "new"),
        (QOS_1, "hall/b", "removed"),
        (QOS_2, "hall/c", "exact"),
        (QOS_1, "hall/b", ""),
        (QOS_1, "yard/a", "other"),
    ] {
        store(&mut sensor, qos | RETAINED, topic, payload);
    }
    server.kill();

    let server = start_in(&folder, Driver::Epoll, "");
    let mut panel = device(&server, 0, &["panel"]);
    subscribe(&mut panel, "hall/+", 2, 2);
    let mut sensor = device(&server, 0, &["sensor"]);
    receive(&mut panel, QOS_1 | RETAINED, "hall/a new");
    receive(&mut panel, QOS_2 | RETAINED, "hall/c exact");
    // Only the copies for a new filter have the flag.
    store(&mut sensor, QOS_1 | RETAINED, "hall/a", "live");
    receive(&mut panel, QOS_1, "hall/a live");
}

#[test]
fn retained_message_comes_before_a_newer_one_and_an_empty_one_removes_it() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    let mut sensor = device(&server, 0, &["sensor"]);
    store(&mut sensor, QOS_1 | RETAINED, "hall/a", "old");
    let mut panel = device(&server, 0, &["panel"]);
    subscribe(&mut panel, "hall/#", 0, 0);
    sensor.send(publish("hall/a", "new"));
    panel.expect(packet(
        0x30 | RETAINED,
        &[&text("hall/a")[..], b"old"].concat(),
    ));
    panel.expect(publish("hall/a", "new"));
    store(&mut sensor, QOS_1 | RETAINED, "hall/a", "");
    panel.expect(publish("hall/a", ""));
    wait_stored(&server, "$MQTT_rmsgs", 0);
}

#[test]
fn message_that_is_retained_after_suback_comes_once() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    let mut panel = device(&server, 0, &["panel"]);
    store(&mut panel, QOS_1 | RETAINED, "hall/a", "old");
    let retained = |topic, payload| packet(0x30 | RETAINED, &[&text(topic)[..], payload].concat());
    let subscription = packet(0x82, &[&[0, 7][..], &text("hall/#"), &[0]].concat());
    panel.send([subscription, retained("hall/b", b"new")].concat());
    panel.expect([0x90, 3, 0, 7, 0]);
    panel.expect(retained("hall/a", b"old"));
    panel.expect(publish("hall/b", "new"));
    ping(&mut panel);
}
