//! Taking over the stores that real versions of nats-server have written.
//!
//! Each folder in `go-stores` is a stream `S` that has got 40 messages, which begin with their
//! sequences. The first two are purged, and 7 is deleted. Its consumer `c` has got three messages,
//! and has acknowledged two. Since 2.10, the stream has two compressed blocks and a plain one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use gnatsd_support::TIMEOUT;

use super::*;

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/jetstream/go-stores")
}

/// Returns a store with the stream of a version, and the directory of that stream.
pub(super) fn store_of(version: impl AsRef<Path>) -> (Store, PathBuf) {
    let store = Store::new();
    let streams = store.0.path().join("jetstream/$G/streams");
    fs::create_dir_all(&streams).unwrap();
    let stream = streams.join("S");
    let mut copy = Command::new("cp");
    copy.arg("-r").arg(samples().join(version)).arg(&stream);
    assert!(copy.status().unwrap().success());
    (store, stream)
}

#[track_caller]
fn expect_refusal(store: &Store, text: &str) {
    let mut server = store.server(Driver::Epoll).start_without_waiting();
    server.wait_log(text, TIMEOUT);
    assert_eq!(server.wait_exit(TIMEOUT), Some(1));
}

#[test]
pub(super) fn store_of_each_version_arrives_whole() {
    for version in samples().read_dir().unwrap() {
        let version = version.unwrap().file_name();
        let (store, _) = store_of(&version);
        let server = store.server(Driver::Epoll).start();
        let mut client = login(&server, "");
        let state = request(&mut client, "$JS.API.STREAM.INFO.S", "")["state"].take();
        assert_eq!(state["messages"], 37, "{version:?}: {state}");
        assert_eq!(state["lost"], Value::Null);
        let consumer = request(&mut client, "$JS.API.CONSUMER.INFO.S.c", "");
        assert_eq!(consumer["num_ack_pending"], 1, "{version:?}");
        client.send("PUB $JS.API.CONSUMER.MSG.NEXT.S.c r 2\r\n34\r\n");
        for sequence in (6..=40).filter(|sequence| *sequence != 7) {
            let start = format!("{sequence:04}.");
            assert!(client.message().payload.starts_with(start.as_bytes()));
        }
    }
}

#[test]
fn missing_block_counts_as_lost() {
    let (store, stream) = store_of("2.15.3");
    fs::remove_file(stream.join("msgs/2.blk")).unwrap();
    for _ in 0..2 {
        let server = store.server(Driver::Epoll).start();
        let info = request(&mut login(&server, ""), "$JS.API.STREAM.INFO.S", "");
        assert_eq!(
            info["state"]["lost"]["msgs"],
            json!(Vec::from_iter(16..=30))
        );
    }
}

#[test]
fn changed_stream_stops_the_start_until_a_copy_is_chosen() {
    let (store, stream) = store_of("2.15.3");
    let mut server = store.server(Driver::Epoll).start();
    assert_eq!(request(&mut login(&server, ""), "S", "")["seq"], 41);
    server.kill();
    fs::remove_dir_all(stream.join("obs/c")).unwrap();
    expect_refusal(&store, "To keep the stream of this server, move");
    fs::remove_dir_all(stream).unwrap();
    let server = store.server(Driver::Epoll).start();
    assert_eq!(stored(&mut login(&server, "")), 38);
}

/// Modes do not stop root, but a link to itself does.
#[test]
fn unreadable_store_stops_the_start() {
    let (store, _) = store_of("2.15.3");
    let account = store.0.path().join("jetstream/A");
    std::os::unix::fs::symlink("A", account).unwrap();
    expect_refusal(&store, "Cannot look for streams of nats-server");
}
