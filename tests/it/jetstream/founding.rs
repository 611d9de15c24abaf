//! What becomes of a store when its server joins a cluster, also with mistakes in the files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;

use gnatsd_support::{Members, TIMEOUT};
use rustix::process::Signal;

use super::*;

fn pair() -> Members {
    Members::new(Driver::Epoll, 1, 2)
}

/// Returns a server with the store of the first member, and without a cluster.
fn single(members: &Members) -> Builder {
    members.member(0).conf(&format!(
        "jetstream {{ store_dir: {:?} }}",
        members.store(0)
    ))
}

fn stop(mut server: Server) {
    server.signal(Signal::TERM);
    assert_eq!(server.wait_exit(TIMEOUT), Some(0));
}

/// Returns the contents of all files below a path.
fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match path.read_dir() {
        Ok(entries) => entries.flat_map(|it| files(&it.unwrap().path())).collect(),
        Err(_) => [(path.to_owned(), fs::read(path).unwrap())].into(),
    }
}

/// Checks that a server names its mistake, is not healthy, and changes no file below `store`.
#[track_caller]
fn expect_refusal(server: Builder, store: &Path, mistake: &str) {
    let changed = refuse(server, store, mistake);
    assert!(changed.is_empty(), "{changed:?}");
}

/// Checks that a server names its mistake and is not healthy. Returns the files that it changes.
#[track_caller]
fn refuse(server: Builder, store: &Path, mistake: &str) -> Vec<PathBuf> {
    let before = files(store);
    let server = server.start();
    server.wait_log(mistake, TIMEOUT);
    assert_eq!(server.http("/healthz").status, 503);
    stop(server);
    let after = files(store);
    let paths = before.keys().chain(after.keys());
    paths
        .filter(|it| before.get(*it) != after.get(*it))
        .cloned()
        .collect()
}

#[test]
fn single_server_keeps_its_streams_through_mistakes_and_as_a_member() {
    let members = pair();
    let server = single(&members).start();
    fill(&mut login(&server, ""), &["one", "two"]);
    stop(server);

    let other = members.member(1).start();
    let namesake = members.member(0).args(&["-n", "n1"]);
    expect_refusal(namesake, members.store(0), "has the same server_name");
    let foreign = members.member(0).conf(&members.conf(0, "domain: a", ""));
    expect_refusal(foreign, members.store(0), "has the JetStream domain");

    let _member = members.member(0).start();
    other.wait_healthy();
    assert_eq!(other.leader_of("S"), 0);
    let mut client = login(&other, "");
    assert_eq!(request(&mut client, "S", "three")["seq"], 3);
    client.send("PUB $JS.API.CONSUMER.MSG.NEXT.S.c r 0\r\n\r\n");
    assert_eq!(client.message().payload, b"one");
}

#[test]
fn store_of_a_member_serves_only_under_its_name_and_in_its_cluster() {
    let (members, strangers) = (pair(), pair());
    let (all, mut others) = thread::scope(|scope| {
        let others = scope.spawn(|| strangers.start());
        (members.start(), others.join().unwrap())
    });
    let mut client = login(&all[0], "");
    request(
        &mut client,
        "$JS.API.STREAM.CREATE.S",
        r#"{"name":"S","num_replicas":2}"#,
    );
    assert_eq!(request(&mut client, "S", "one")["seq"], 1);
    all.into_iter().for_each(stop);

    let store = members.store(0);
    expect_refusal(single(&members), store, "Use it with its cluster block");
    expect_refusal(
        members.member(0).args(&["-n", "n1"]),
        store,
        "Use the server_name n0",
    );
    others[0].kill();
    let path = |it: &Members| it.store(0).display().to_string();
    let conf = strangers
        .conf(0, "", "")
        .replace(&path(&strangers), &path(&members));
    // The server replaces the logs of its own replicas before it meets a stranger. Its stop does
    // not wait for that, so a new log can still have its temporary name.
    let changed = refuse(
        strangers.member(0).conf(&conf),
        store,
        "its store belongs to another cluster",
    );
    let is_log = |it: &PathBuf| it.ends_with("log") || it.ends_with("log.new");
    assert!(changed.iter().all(is_log), "{changed:?}");

    assert_eq!(
        members.start()[0].wait_stream("S", |_| true)["state"]["messages"],
        1
    );
}
