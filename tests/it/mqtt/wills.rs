//! Wills that the streams store.

use gnatsd_support::{Driver, Server, TIMEOUT};
use rustix::process::Signal;
use tempfile::TempDir;

use super::client::{
    ACCEPTED, QOS_1, RESUMED, RETAINED, WILL, WILL_QOS_1, WILL_RETAINED, device, disconnect,
    persistent, receive, subscribe,
};
use super::{start_in, wait_stored};

/// Leaves the persistent session `watcher` with a filter for the wills.
fn add_absent_watcher(server: &Server) {
    let mut watcher = persistent(server, "watcher", ACCEPTED);
    subscribe(&mut watcher, "gone/+", 1, 1);
    disconnect(watcher);
}

#[test]
fn will_is_retained_and_waits_for_an_absent_session() {
    let folder = TempDir::new().unwrap();
    let server = start_in(&folder, Driver::Epoll, "");
    add_absent_watcher(&server);
    let flags = WILL | WILL_QOS_1 | WILL_RETAINED;
    device(&server, flags, &["door", "gone/door", "1"]).reset();
    wait_stored(&server, "$MQTT_rmsgs", 1);
    let mut watcher = persistent(&server, "watcher", RESUMED);
    receive(&mut watcher, QOS_1, "gone/door 1");
    let mut late = device(&server, 0, &["late"]);
    subscribe(&mut late, "gone/door", 1, 1);
    receive(&mut late, QOS_1 | RETAINED, "gone/door 1");
}

#[test]
fn takeover_discards_the_older_will_and_a_stop_stores_the_newer_one() {
    let folder = TempDir::new().unwrap();
    let mut server = start_in(&folder, Driver::Epoll, "");
    add_absent_watcher(&server);
    let mut old = device(&server, WILL | WILL_QOS_1, &["door", "gone/door", "old"]);
    let _new = device(&server, WILL | WILL_QOS_1, &["door", "gone/door", "new"]);
    old.expect_closed();
    drop(old);
    server.signal(Signal::TERM);
    assert_eq!(server.wait_exit(TIMEOUT), Some(0));

    let server = start_in(&folder, Driver::Epoll, "");
    wait_stored(&server, "$MQTT_msgs", 1);
    let mut watcher = persistent(&server, "watcher", RESUMED);
    receive(&mut watcher, QOS_1, "gone/door new");
}
