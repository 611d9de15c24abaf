//! The files that nats-server leaves in a store, and `--remove-imported`.

use std::fs;
use std::path::Path;
use std::process::Command;

use gnatsd_support::{TIMEOUT, wait_until};

use super::encryption::{conf, start};
use super::go_cluster::{DELETED, go_files, start_with, volumes_of};
use super::takeover::store_of;
use super::*;

/// Runs the command with a configuration. Returns whether it has succeeded, and its output.
pub(crate) fn remove_imported(conf: &str) -> (bool, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, conf).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_gnatsd"));
    command.arg("-c").arg(file.path()).arg("--remove-imported");
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), text)
}

/// Returns a store with a plain stream of nats-server.
pub(crate) fn plain_store() -> tempfile::TempDir {
    store_of("2.15.3").0.0
}

#[track_caller]
fn expect_kept(store: &Store, keys: &str, reason: &str) {
    let before = go_files(store.0.path());
    let (is_success, text) = remove_imported(&conf(store, keys));
    assert!(!is_success && text.contains(reason), "{text}");
    assert!(go_files(store.0.path()) == before);
}

#[test]
fn removal_leaves_the_imported_stream_and_finishes_an_interrupted_one() {
    let (store, stream) = store_of("2.15.3");
    drop(start(&store, "key: k"));
    expect_kept(&store, "", "has no key");
    let rest = stream.with_file_name(".T");
    fs::create_dir(&rest).unwrap();
    fs::write(rest.join("1.blk"), "message").unwrap();
    for _ in 0..2 {
        let (is_success, text) = remove_imported(&conf(&store, "key: k"));
        assert!(is_success, "{text}");
        assert_eq!(go_files(store.0.path()), []);
    }
    let server = start(&store, "key: k");
    server.wait_healthy();
    assert_eq!(stored(&mut login(&server, "")), 37);
}

#[test]
fn removal_keeps_each_stream_that_was_not_imported_whole() {
    type Change = fn(&Path);
    let nothing: Change = |_| {};
    let lose_block: Change = |it| fs::remove_file(it.join("msgs/2.blk")).unwrap();
    let damage_stream: Change = |it| fs::write(it.join("meta.inf"), "{").unwrap();
    let damage_consumer: Change = |it| fs::write(it.join("obs/c/meta.inf"), "{").unwrap();
    let damage_copy: Change = |it| {
        let own = it.join("../../streams-gnatsd").read_dir().unwrap();
        let mut journals = own.map(|it| it.unwrap().path().join("journal"));
        fs::write(journals.find(|it| it.exists()).unwrap(), "nonsense").unwrap();
    };
    let damage_message: Change = |it| {
        let own = it.join("../../streams-gnatsd").read_dir().unwrap();
        let files = own.flat_map(|it| it.unwrap().path().read_dir().into_iter().flatten());
        let mut paths = files.map(|it| it.unwrap().path());
        let segment = paths
            .find(|it| it.extension().is_some_and(|it| it == "seg"))
            .unwrap();
        let mut bytes = fs::read(&segment).unwrap();
        bytes[100..200].fill(1);
        fs::write(segment, bytes).unwrap();
    };
    for (before, after, reason) in [
        (lose_block, nothing, "has lost messages"),
        (damage_consumer, nothing, "left out a consumer"),
        (damage_stream, nothing, "has not been imported"),
        (nothing, lose_block, "has changed since its import"),
        (nothing, damage_copy, "copy has a fault"),
        (nothing, damage_message, "copy has a fault"),
    ] {
        let (store, stream) = store_of("2.15.3");
        before(&stream);
        expect_kept(&store, "", "nothing has been imported");
        drop(start(&store, ""));
        after(&stream);
        expect_kept(&store, "", reason);
    }
}

#[test]
fn erasure_of_an_imported_message_warns_and_names_the_command() {
    let (store, _) = store_of("2.15.3");
    let server = start(&store, "");
    let subject = "$JS.API.STREAM.MSG.DELETE.S";
    let answer = request(&mut login(&server, ""), subject, r#"{"seq":10}"#);
    assert_eq!(answer["success"], true, "{answer}");
    server.wait_log("gnatsd --remove-imported", TIMEOUT);
}

#[test]
fn members_remove_their_old_files_after_the_founding_and_keep_those_in_doubt() {
    let (members, expected) = volumes_of("2.15.3");
    let conf = |at| members.conf(at, "", "");
    drop(members.member(0).start());
    let (is_success, text) = remove_imported(&conf(0));
    assert!(!is_success && text.contains("not finished"), "{text}");
    let all = members.start();
    let body = r#"{"seq":1}"#;
    let name = expected.as_object().unwrap().iter().find(|(_, it)| {
        it["info"]["config"]["num_replicas"] == 3 && it["info"]["state"]["first_seq"] == 1
    });
    let subject = format!("$JS.API.STREAM.MSG.DELETE.{}", name.unwrap().0);
    wait_until(TIMEOUT, "the erasure", || {
        request(&mut login(&all[0], ""), &subject, body)["success"] == true
    });
    wait_until(TIMEOUT, "the warning", || {
        all.iter().any(|it| it.log().contains("--remove-imported"))
    });
    // The first member also has an earlier stream with the name `RENEWED`.
    let unimported = [DELETED[0], DELETED[1], "RENEWED"];
    for at in 0..3 {
        let (is_success, text) = remove_imported(&conf(at));
        let streams = members.store(at).join("jetstream/$G/streams").read_dir();
        let mut kept = Vec::from_iter(streams.unwrap().map(|it| it.unwrap().file_name()));
        kept.sort();
        assert_eq!(kept, if at == 0 { &unimported[..] } else { &[] }, "{text}");
        assert_eq!(is_success, at != 0, "{text}");
        assert_eq!(go_files(members.store(at)).is_empty(), at != 0);
    }
    drop(all);
    let all = start_with(&members, "");
    for (name, stream) in expected.as_object().unwrap() {
        let info = all[0].wait_stream(name, |_| true);
        assert_eq!(
            info["state"]["last_seq"],
            stream["info"]["state"]["last_seq"]
        );
    }
}
