//! `--check-store` on the stores that real nats-servers have written.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use gnatsd_support::Members;
use gnatsd_support::load::StopOnDrop;

use super::go_cluster::{go_files, volumes_of};
use super::takeover::store_of;
use super::*;

/// The exit code and the output of a check.
#[derive(Debug)]
struct Checked(Option<i32>, String);

impl Checked {
    #[track_caller]
    fn expect(&self, code: i32, texts: &[&str]) {
        let has_all = texts.iter().all(|it| self.1.contains(it));
        assert!(self.0 == Some(code) && has_all, "{:?}\n{}", self.0, self.1);
    }
}

fn check(flag: &str, path: &Path) -> Checked {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gnatsd"));
    let output = command.args(["--check-store", flag]).arg(path).output();
    let output = output.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    Checked(output.status.code(), text.unwrap())
}

fn check_member(members: &Members, at: usize, jetstream: &str) -> Checked {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, members.conf(at, jetstream, "")).unwrap();
    check("-c", file.path())
}

#[test]
fn dry_run_predicts_the_import_and_changes_nothing() {
    for version in ["2.9.10", "2.15.3"] {
        let (store, stream) = store_of(version);
        let root = store.0.path();
        let before = go_files(root);
        let verdict = "'$G > S': would be imported with 37 message(s) and 1 consumer(s). It needs ";
        check("-sd", root).expect(0, &[verdict, "streams: 1, refused: 0"]);
        assert!(before == go_files(root));
        assert!(!root.join("jetstream/$G/streams-gnatsd").exists());

        store.server(Driver::Epoll).start().kill();
        check("-sd", root).expect(0, &["taken over earlier", "Streams: 1, messages: 37"]);
        fs::remove_dir_all(stream.join("obs/c")).unwrap();
        check("-sd", root).expect(1, &["would stop the start: Since its import"]);
    }
}

#[test]
fn dry_run_names_each_refusal_and_loss() {
    let (store, stream) = store_of("2.15.3");
    let root = store.0.path();
    fs::remove_file(stream.join("msgs/2.blk")).unwrap();
    check("-sd", root).expect(0, &["warning: 15 message(s) are damaged or missing"]);
    fs::write(stream.join("meta.key"), "").unwrap();
    fs::create_dir(stream.with_file_name("a\x1bb")).unwrap();
    let texts = [
        "'$G > S': would be refused: it is encrypted",
        r"'$G > a\u{1b}b': would be left out",
        "streams: 0, refused: 2",
    ];
    check("-sd", root).expect(1, &texts);
    fs::remove_dir_all(root.join("jetstream/$G")).unwrap();
    check("-sd", root).expect(0, &["has no streams"]);
}

#[test]
fn files_that_come_and_go_refuse_no_stream() {
    let (store, stream) = store_of("2.15.3");
    let is_done = AtomicBool::new(false);
    let results = std::thread::scope(|scope| {
        scope.spawn(|| {
            let [shown, hidden] = ["msgs/1.blk", "1.blk"].map(|it| stream.join(it));
            while !is_done.load(Relaxed) {
                fs::rename(&shown, &hidden).unwrap();
                fs::rename(&hidden, &shown).unwrap();
            }
        });
        let _done = StopOnDrop(&is_done);
        [(); 10].map(|()| check("-sd", store.0.path()))
    });
    for result in results {
        result.expect(0, &["streams: 1, refused: 0"]);
    }
}

#[test]
fn dry_run_of_a_member_tells_what_its_volume_knows() {
    let (members, _) = volumes_of("2.15.3");
    let before = go_files(members.store(1));
    let texts = [
        "'$G > SPREAD': is one of 3 replicas, and can be imported with 10 message(s)",
        "is not on this volume",
        "Only the import compares the copies",
        "refused: 0",
    ];
    check_member(&members, 1, "").expect(0, &texts);
    check_member(&members, 1, "max_file_store: 1").expect(0, &["exceed max_file_store"]);
    let texts = ["'$G > SPREAD': would be refused", "its configuration"];
    check("-sd", members.store(1)).expect(1, &texts);
    assert!(before == go_files(members.store(1)));

    drop(members.start());
    check_member(&members, 1, "").expect(0, &["taken over earlier", "findings: 0"]);
    check("-sd", members.store(1)).expect(0, &["findings: 0"]);
}
