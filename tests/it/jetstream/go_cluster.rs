//! Taking over the volumes that clusters of real nats-servers have written.
//!
//! `scripts/record_go_cluster.py` has made the archives in `go-clusters`, and tells their history.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use gnatsd_support::{Members, TIMEOUT, wait_until};
use gnatsd_tiers::by_tier;

use super::*;

/// The streams that nats-server has deleted while `n0` was down.
pub(crate) const DELETED: [&str; 2] = ["DELETED", "DELETED_SINGLE"];

fn tar(version: &str, action: &str) -> Command {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("tests/it/jetstream/go-clusters/{version}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.arg(action).arg("-zf").arg(archive);
    tar
}

/// Returns three members on the volumes of a version, and the last answers of nats-server by
/// stream.
pub(crate) fn volumes_of(version: &str) -> (Members, Value) {
    let members = Members::new(Driver::Epoll, 1, 3);
    for at in 0..3 {
        let status = tar(version, "-x")
            .args(["--strip-components=1", "-C"])
            .arg(members.store(at))
            .arg(format!("n{at}"))
            .status();
        assert!(status.unwrap().success());
    }
    let expected = tar(version, "-xO").arg("expected.json").output().unwrap();
    (members, serde_json::from_slice(&expected.stdout).unwrap())
}

fn go_stream(members: &Members, at: usize, name: &str) -> PathBuf {
    members.store(at).join("jetstream/$G/streams").join(name)
}

/// Removes the other records from the first block of a stream. All must be below 256 bytes.
fn keep_records(members: &Members, at: usize, name: &str, is_kept: impl Fn(&&[u8]) -> bool) {
    let path = go_stream(members, at, name).join("msgs/1.blk");
    let mut rest = &fs::read(&path).unwrap()[..];
    let records = std::iter::from_fn(|| rest.split_off(..usize::from(*rest.first()?)));
    fs::write(path, Vec::from_iter(records.filter(is_kept)).concat()).unwrap();
}

/// Returns the files of nats-server below a path with their contents.
pub(super) fn go_files(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = match path.read_dir() {
        _ if path.ends_with("streams-gnatsd") => Vec::new(),
        Ok(entries) => entries
            .flat_map(|it| go_files(&it.unwrap().path()))
            .collect(),
        Err(_) => vec![(path.to_owned(), fs::read(path).unwrap())],
    };
    files.sort();
    files
}

/// Compares each message of a stream with what nats-server has told. Returns the stream's info.
fn expect_messages(server: &Server, name: &str, expected: &Value) -> Value {
    let expected = &expected[name];
    let info = server.wait_stream(name, |_| true);
    for field in [
        "/created",
        "/config/num_replicas",
        "/config/description",
        "/state/messages",
        "/state/last_seq",
    ] {
        assert_eq!(
            info.pointer(field),
            expected["info"].pointer(field),
            "{name} {field}"
        );
    }
    let client = &mut login(server, "");
    for (sequence, message) in (1..).zip(expected["messages"].as_array().unwrap()) {
        let found = request(
            client,
            &format!("$JS.API.STREAM.MSG.GET.{name}"),
            &json!({"seq": sequence}).to_string(),
        );
        assert_eq!(found["message"], *message, "{name} {sequence}");
    }
    info
}

/// Like [`expect_messages`], and also compares each consumer.
fn expect_stream(server: &Server, name: &str, expected: &Value) {
    let info = expect_messages(server, name, expected);
    let client = &mut login(server, "");
    let consumers = expected[name]["consumers"].as_array().unwrap();
    assert_eq!(info["state"]["consumer_count"], consumers.len(), "{name}");
    for consumer in consumers {
        let subject = format!(
            "$JS.API.CONSUMER.INFO.{name}.{}",
            consumer["name"].as_str().unwrap()
        );
        let found = request(client, &subject, "");
        for field in [
            "/delivered/stream_seq",
            "/delivered/consumer_seq",
            "/ack_floor/stream_seq",
            "/num_ack_pending",
            "/num_pending",
        ] {
            assert_eq!(
                found.pointer(field),
                consumer.pointer(field),
                "{subject} {field}"
            );
        }
    }
}

#[track_caller]
fn expect_doubt(server: &Server, name: &str, reason: &str) {
    for (call, body) in [("INFO", json!({})), ("CREATE", json!({"name": name}))] {
        let answer = request(
            &mut login(server, ""),
            &format!("$JS.API.STREAM.{call}.{name}"),
            &body.to_string(),
        );
        let text = answer["error"]["description"].as_str().unwrap_or_default();
        assert!(text.contains(reason) && text.contains("ACCEPT"), "{answer}");
    }
}

/// Waits until a stream has the sequence `last`, whose message must have this `data` in Base64.
#[track_caller]
fn expect_next(server: &Server, client: &mut RawClient, name: &str, last: u64, data: &str) {
    server.wait_stream(name, |it| it["state"]["last_seq"].as_u64() >= Some(last));
    let subject = format!("$JS.API.STREAM.MSG.GET.{name}");
    let found = request(client, &subject, &json!({"seq": last}).to_string());
    assert_eq!(found["message"]["data"], data, "{name}");
}

/// Starts the members with further settings in their blocks `jetstream`.
pub(super) fn start_with(members: &Members, jetstream: &str) -> Vec<Server> {
    members.start_with(|at, it| it.conf(&members.conf(at, jetstream, "")))
}

/// Takes the volumes over with the first of the `keys`, and starts again with each other one.
fn take_over(version: &str, keys: &[&str]) {
    let (members, mut expected) = volumes_of(version);
    let before = [0, 1, 2].map(|at| go_files(members.store(at)));
    let all = start_with(&members, keys[0]);
    // Only 2.15 has stored the position of this source, so the ten finished jobs return otherwise.
    let repeats = if version == "2.12.4" { 10 } else { 0 };
    if repeats > 0 {
        expected.as_object_mut().unwrap().remove("EMPTIED");
        let info = all[0].wait_stream("EMPTIED", |it| it["state"]["messages"] == repeats);
        assert_eq!(info["state"]["consumer_count"], 1);
    }
    for name in expected.as_object().unwrap().keys() {
        expect_stream(&all[0], name, &expected);
    }
    // This member had missed the end of these streams.
    for name in ["BEHIND", "PURGED", "RENEWED", "JOBS"] {
        all[0].move_leader(name, 0);
        expect_stream(&all[0], name, &expected);
    }
    DELETED
        .iter()
        .for_each(|name| expect_doubt(&all[1], name, "had deleted it"));
    let client = &mut login(&all[1], "");
    for call in ["ACCEPT.DELETED", "DELETE.DELETED_SINGLE", "DELETE.PURGED"] {
        assert_eq!(
            request(client, &format!("$JS.API.STREAM.{call}"), "")["success"],
            true
        );
    }
    assert_eq!(request(client, "SPREAD.0", "new")["seq"], 11);
    expect_next(&all[1], client, "EMPTIED", 11 + repeats, "bmV3");
    all[1].move_leader("DELETED", 1);
    assert_eq!(request(client, "DELETED.0", "")["seq"], 11);

    let all = keys[1..].iter().fold(all, |all, keys| {
        drop(all);
        start_with(&members, keys)
    });
    assert_eq!(
        all[2].wait_stream("DELETED", |_| true)["state"]["messages"],
        11
    );
    for name in ["DELETED_SINGLE", "PURGED"] {
        let answer = request(
            &mut login(&all[2], ""),
            &format!("$JS.API.STREAM.INFO.{name}"),
            "",
        );
        assert_eq!(answer["error"]["err_code"], 10059);
    }
    assert!(before == [0, 1, 2].map(|at| go_files(members.store(at))));
}

#[test]
fn differing_volumes_of_2_12_give_the_last_state() {
    take_over("2.12.4", &["", ""]);
}

#[test]
fn differing_volumes_of_2_15_give_the_last_state() {
    take_over("2.15.3", &["", ""]);
}

#[test]
fn encrypted_volumes_give_the_last_state_also_after_a_change_of_the_key() {
    take_over(
        "2.15.3-encrypted",
        &["key: recorded", "key: new, prev_key: recorded", "key: new"],
    );
}

#[test]
fn forgotten_key_founds_no_cluster() {
    let (members, expected) = volumes_of("2.15.3-encrypted");
    for server in [0, 1, 2].map(|at| members.member(at).start()) {
        wait_until(TIMEOUT, "the reason", || {
            server
                .http("/statez")
                .text()
                .contains("jetstream_encrypted")
        });
        assert!(!server.http("/statez").text().contains("cluster_conflict"));
    }
    let all = start_with(&members, "key: recorded");
    for name in expected.as_object().unwrap().keys() {
        expect_stream(&all[0], name, &expected);
    }
}

#[test]
fn import_goes_on_after_kills_and_notices_a_return_to_nats_server() {
    let (members, expected) = volumes_of("2.15.3");
    for line in [
        "Import reads",
        "Import copies",
        "streams is complete",
        "founds the cluster",
    ] {
        let all = [0, 1, 2].map(|at| members.member(at).start());
        all[0].wait_log(line, TIMEOUT);
    }
    let mut all = members.start();
    for name in expected.as_object().unwrap().keys() {
        expect_stream(&all[0], name, &expected);
    }
    all.pop();
    fs::remove_dir_all(go_stream(&members, 2, "JOBS/obs/worker")).unwrap();
    let changed = members.member(2).start();
    wait_until(TIMEOUT, "the refusal", || {
        changed
            .http("/healthz")
            .text()
            .contains("after the cluster was founded")
    });
}

#[test]
fn default_limit_counts_the_old_files_and_one_that_is_too_low_is_named() {
    const OLD_BYTES: u64 = 1 << 40;
    let (members, _) = volumes_of("2.15.3");
    let sparse = fs::File::create(members.store(0).join("jetstream/$SYS/_js_/sparse"));
    sparse.unwrap().set_len(OLD_BYTES).unwrap();
    let all = members.start_with(|at, member| match at {
        2 => member.conf(&members.conf(at, "max_file_store: 1KB", "")),
        _ => member,
    });
    let limit = all[0].http("/jsz").json()["config"]["max_storage"].as_u64();
    assert!(limit > Some(OLD_BYTES / 4 * 3), "{limit:?}");
    let warning = "Import exceeds max_file_store by 1 MiB";
    all[2].wait_log(warning, TIMEOUT);
    assert!(!all[1].log().contains(warning));
}

#[test]
fn damaged_copies_give_way_or_leave_their_stream_in_doubt() {
    let (members, expected) = volumes_of("2.15.3");
    for (at, name) in [(1, "RENEWED"), (1, "BEHIND"), (2, "BEHIND")] {
        let path = go_stream(&members, at, name).join("msgs/1.blk");
        let mut block = fs::read(&path).unwrap();
        block[35] ^= 1;
        fs::write(path, block).unwrap();
    }
    fs::write(go_stream(&members, 2, "SINGLE/meta.key"), "").unwrap();
    for at in [1, 2] {
        fs::remove_dir_all(go_stream(&members, at, "PURGED")).unwrap();
    }
    fs::remove_dir_all(go_stream(&members, 1, "JOBS")).unwrap();
    let all = members.start();
    expect_stream(&all[0], "RENEWED", &expected);
    expect_stream(&all[0], "JOBS", &expected);
    expect_doubt(&all[0], "BEHIND", "is damaged");
    expect_doubt(&all[0], "SINGLE", "encrypted");
    expect_doubt(&all[0], "PURGED", "only on n0");
}

/// Each member gets the volume of the killed server, without the ends of blocks and a state.
#[test]
fn changes_that_only_the_raft_logs_have_are_imported() {
    for version in ["2.12.4", "2.15.3"] {
        let (killed, expected) = volumes_of(version);
        // The last 30 bytes of the work queue are a deletion, which no consumer may repeat.
        for (name, bytes) in [("UPDATED", 300), ("JOBS", 30)] {
            let path = go_stream(&killed, 0, name).join("msgs/1.blk");
            let block = fs::read(&path).unwrap();
            fs::write(path, &block[..block.len() - bytes]).unwrap();
        }
        fs::remove_dir_all(go_stream(&killed, 0, "JOBS/obs")).unwrap();
        fs::write(go_stream(&killed, 0, "BEHIND/obs/moved/o.dat"), "").unwrap();
        let members = Members::new(Driver::Epoll, 1, 3);
        for at in 0..3 {
            let status = Command::new("cp")
                .arg("-r")
                .arg(killed.store(0).join("jetstream"))
                .arg(members.store(at))
                .status();
            assert!(status.unwrap().success());
        }
        let all = members.start();
        assert_eq!(
            all[0].wait_stream("UPDATED", |_| true)["state"]["messages"],
            10
        );
        let last = request(
            &mut login(&all[0], ""),
            "$JS.API.STREAM.MSG.GET.UPDATED",
            r#"{"seq":10}"#,
        );
        assert_eq!(last["message"], expected["UPDATED"]["messages"][9]);
        assert_eq!(all[0].wait_stream("JOBS", |_| true)["state"]["messages"], 7);
        all[0].wait_stream("BEHIND", |_| true);
        let info = request(
            &mut login(&all[0], ""),
            "$JS.API.CONSUMER.INFO.BEHIND.moved",
            "",
        );
        assert_eq!(info["ack_floor"]["stream_seq"], 3);
    }
}

#[test]
fn members_with_unchanged_streams_notice_a_later_election_of_nats_server() {
    let (members, _) = volumes_of("2.15.3");
    drop(members.start());
    // This makes the import older than the last term of nats-server.
    let path = members
        .store(1)
        .join("jetstream/$G/streams-gnatsd/takeover");
    let mut takings: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    takings["place"][0] = json!(takings["place"][0].as_u64().unwrap() - 1);
    fs::write(path, takings.to_string()).unwrap();
    let server = members.member(1).start();
    server.wait_log("after the cluster was founded", TIMEOUT);
    assert_eq!(server.http("/healthz").status, 503);
}

#[test]
fn kill_of_all_servers_brings_nothing_back() {
    let (members, expected) = volumes_of("2.12.4-killed");
    // This stream loses its tombstones, which have 30 bytes each.
    for at in 0..3 {
        keep_records(&members, at, "UNDONE", |it| it.len() > 30);
    }
    let all = members.start();
    for name in [
        "ROLLED_UP",
        "LATEST",
        "PURGED",
        "BATCH",
        "CANCELLED",
        "SHIFTED",
        "UNDONE",
        "EXPIRED",
    ] {
        expect_stream(&all[0], name, &expected);
    }
}

#[test]
fn messages_that_may_have_returned_displace_no_others() {
    let (members, expected) = volumes_of("2.12.4-killed");
    let all = members.start();
    for (name, limit) in [
        ("HISTORY", "max_msgs 3"),
        ("ERASED", "max_msgs 3"),
        ("RAISED", "max_msgs 4"),
    ] {
        expect_doubt(&all[0], name, limit);
        let client = &mut login(&all[0], "");
        request(client, &format!("$JS.API.STREAM.ACCEPT.{name}"), "");
        all[0].wait_stream(name, |_| true);
        assert_eq!(request(client, &format!("{name}.3"), "")["seq"], 6);
        let first = request(
            client,
            &format!("$JS.API.STREAM.MSG.GET.{name}"),
            r#"{"seq":1}"#,
        );
        assert_eq!(first["message"]["seq"], 1, "{name}: {first}");
        assert_eq!(first["message"], expected[name]["messages"][0]);
    }
}

#[test]
fn raft_logs_complete_each_stream_but_one_with_a_torn_batch() {
    let (members, expected) = volumes_of("2.12.4-killed");
    let names = [
        "BATCH",
        "ROLLED_UP",
        "LATEST",
        "PURGED",
        "MIRROR",
        "ROOMY",
        "INTEREST",
        "SHIFTED",
        "UNDONE",
        "EXPIRED",
    ];
    // Only the first record has reached the blocks.
    for (at, name) in (0..3).flat_map(|at| names.map(|name| (at, name))) {
        let path = go_stream(&members, at, name).join("msgs/1.blk");
        let block = fs::read(&path).unwrap();
        fs::write(path, &block[..block[0].into()]).unwrap();
    }
    let all = members.start();
    expect_doubt(&all[0], "BATCH", "lacks its last messages");
    for name in &names[1..] {
        expect_stream(&all[0], name, &expected);
    }
    let client = &mut login(&all[0], "");
    client.send("HPUB UNDONE.0 r 28 28\r\nNATS/1.0\r\nNats-Msg-Id: 3\r\n\r\n\r\n");
    let retry: Value = serde_json::from_slice(&client.message().payload).unwrap();
    assert_eq!(
        (&retry["seq"], &retry["duplicate"]),
        (&json!(3), &json!(true))
    );
    all[0].wait_stream("PLACED", |_| true);
    assert_eq!(request(client, "PLACED.0", "next")["seq"], 4);
    expect_next(&all[0], client, "DRAINED", 4, "bmV4dA==");
}

#[test]
fn imported_stream_moves_to_the_members_that_its_placement_selects() {
    let (members, expected) = volumes_of("2.12.4-killed");
    let all = members.start_with(|at, member| {
        let tags = [at, 2 - at].map(|it| format!("server_tags: n{it}"));
        member.conf(&members.conf(at, "", "").replace(&tags[0], &tags[1]))
    });
    all[0].wait_stream("PLACED", |it| {
        let holders = it["cluster"].to_string();
        holders.contains(r#""n2""#) && !holders.contains(r#""n0""#)
    });
    expect_stream(&all[0], "PLACED", &expected);
}

#[test]
fn copy_whose_index_is_ahead_of_its_blocks_gives_way() {
    let (members, expected) = volumes_of("2.15.3");
    let path = go_stream(&members, 1, "SPREAD/msgs/1.blk");
    let block = fs::read(&path).unwrap();
    fs::write(path, &block[..block[0].into()]).unwrap();
    fs::remove_dir_all(go_stream(&members, 2, "SPREAD")).unwrap();
    // The only other copy has its last messages in the log.
    let path = go_stream(&members, 0, "SPREAD/msgs/1.blk");
    fs::write(path, &block[..block[0].into()]).unwrap();
    let state = members.start()[0].wait_stream("SPREAD", |_| true)["state"].take();
    assert_eq!(
        state["messages"],
        expected["SPREAD"]["info"]["state"]["messages"]
    );
}

#[test]
fn messages_that_only_one_current_copy_has_are_kept_unless_its_log_removes_them() {
    let (members, expected) = volumes_of("2.12.4-killed");
    let lost = [("ROOMY", 2), ("JOBS", 2), ("INTEREST", 4), ("ROLLED_UP", 5)];
    for at in [0, 1] {
        for (name, sequence) in lost {
            keep_records(&members, at, name, |it| it[4] != sequence);
        }
        keep_records(&members, at, "EXPIRED", |it| it[4] != 2);
    }
    // The removed messages of these streams return on one member.
    let removed = ["UNDONE", "PURGED", "LATEST", "EXPIRED"];
    for name in removed {
        keep_records(&members, 2, name, |it| it.len() > 30);
    }
    let all = members.start();
    for name in removed {
        expect_stream(&all[0], name, &expected);
    }
    for (name, sequence) in lost {
        expect_doubt(&all[0], name, &format!("n2 has the sequence {sequence},"));
        request(
            &mut login(&all[0], ""),
            &format!("$JS.API.STREAM.ACCEPT.{name}"),
            "",
        );
        match name {
            // Its mirror creates a consumer at any time from now on.
            "JOBS" => drop(expect_messages(&all[0], name, &expected)),
            _ => expect_stream(&all[0], name, &expected),
        }
    }
}

#[test]
fn other_message_in_the_middle_of_a_shorter_copy_leaves_a_doubt() {
    let (members, _) = volumes_of("2.15.3");
    let (other, _) = volumes_of("2.12.4");
    let [path, source] = [&members, &other].map(|it| go_stream(it, 0, "BEHIND/msgs/1.blk"));
    let mut block = fs::read(&path).unwrap();
    let second = usize::from(block[0])..2 * usize::from(block[0]);
    block[second.clone()].copy_from_slice(&fs::read(source).unwrap()[second]);
    fs::write(path, block).unwrap();
    expect_doubt(&members.start()[0], "BEHIND", "other messages on n0");
}

/// The streams in the archives in which `n0` has missed the removal of the first message.
const LAGGING: [&str; 8] = [
    "BUCKET",
    "HISTORY",
    "RING",
    "BYTES",
    "ROLLED_UP",
    "DELETED",
    "PURGED",
    "JOBS",
];

#[test]
fn lagging_copy_vouches_for_the_messages_that_the_later_entries_have_left() {
    for version in ["2.12.4-lagging", "2.15.3-lagging"] {
        for lost in [1, 2] {
            let (members, expected) = volumes_of(version);
            for (at, name) in [1, 2].into_iter().flat_map(|at| LAGGING.map(|it| (at, it))) {
                keep_records(&members, at, name, |it| it[4] > lost);
            }
            let all = members.start();
            for name in LAGGING {
                match lost {
                    1 => expect_stream(&all[0], name, &expected),
                    _ => expect_doubt(&all[0], name, "lacks the sequence 2, unlike n0"),
                }
            }
        }
    }
}

/// The streams have several limits, or consumers with filters and in memory.
#[test]
fn removals_on_one_subject_do_not_excuse_a_loss_on_another() {
    let versions = ["2.12.4-mixed", "2.10.29-mixed", "2.15.3-mixed"];
    for version in &versions[..by_tier(1, 3)] {
        for lost in [1, 2] {
            let (members, expected) = volumes_of(version);
            let names = Vec::from_iter(expected.as_object().unwrap().keys().cloned());
            for (at, name) in names.iter().flat_map(|it| [(1, it), (2, it)]) {
                keep_records(&members, at, name, |it| it[4] > lost);
                // An index would show the loss as damage. Not each copy has one.
                let _ = fs::remove_file(go_stream(&members, at, name).join("msgs/index.db"));
            }
            let all = members.start();
            for name in &names {
                if lost == 1 && name.starts_with("MEMORY") {
                    // Their consumers start again.
                    expect_messages(&all[0], name, &expected);
                } else if lost == 1 {
                    expect_stream(&all[0], name, &expected);
                } else if version.starts_with("2.10") && name == "MEMORY_JOBS" {
                    // This version leaves no trace of these acknowledgements.
                    let warning = "takes the sequences 1-3 on n0 for removed";
                    wait_until(TIMEOUT, warning, || {
                        all.iter().any(|it| it.log().contains(warning))
                    });
                } else {
                    expect_doubt(&all[0], name, "the sequence 2, unlike");
                }
            }
        }
    }
}

/// The followers of 2.10 keep copied jobs, and later versions list a consumer that they refused.
#[test]
fn queues_hand_out_each_job_once_and_keep_their_backlogs() {
    let versions = ["2.10.29-queues", "2.12.4-queues", "2.15.3-queues"];
    for version in &versions[..by_tier(2, 3)] {
        let (members, expected) = volumes_of(version);
        let all = members.start();
        for name in ["SOURCED", "MIRRORED", "MIRROR", "DRAINED", "BACKLOG"] {
            expect_messages(&all[0], name, &expected);
        }
        expect_stream(&all[0], "REFUSED", &expected);
        let client = &mut login(&all[0], "");
        let info = request(client, "$JS.API.CONSUMER.INFO.BACKLOG.memory", "");
        assert_eq!(info["num_pending"], 5);
        assert_eq!(request(client, "SOURCED.0", "next")["seq"], 6);
        expect_next(&all[0], client, "DRAINED", 3, "bmV4dA==");
    }
}

#[test]
fn drained_source_warns_and_stores_the_jobs_again_that_its_queue_still_has() {
    let (members, _) = volumes_of("2.12.4-drained");
    let all = members.start();
    for (name, last) in [("FINISHED", 3), ("HELD", 5), ("ORPHANED", 5)] {
        all[0].wait_stream(name, |_| true);
        let client = &mut login(&all[0], "");
        assert_eq!(request(client, &format!("{name}.0"), "next")["seq"], 6);
        expect_next(&all[0], client, &format!("FROM_{name}"), last, "bmV4dA==");
    }
    let warning = r#"the last copies from the source "HELD"#;
    assert!(all.iter().any(|it| it.log().contains(warning)));
}

#[test]
fn streams_in_memory_start_empty_with_their_configuration_and_consumers() {
    let (members, expected) = volumes_of("2.12.4-memory");
    let mut all = members.start();
    let warning = r#"SPREAD": it was in memory, and starts empty"#;
    assert!(all.iter().any(|it| it.log().contains(warning)));
    for name in ["SPREAD", "SINGLE", "RENEWED"] {
        let info = all[0].wait_stream(name, |it| it["state"]["consumer_count"] == 1);
        for field in ["storage", "num_replicas", "subjects", "placement"] {
            assert_eq!(
                info["config"][field],
                expected[name]["info"]["config"][field]
            );
        }
        if name != "SPREAD" {
            assert_eq!(
                info["cluster"]["leader"],
                expected[name]["info"]["cluster"]["leader"]
            );
        }
        let client = &mut login(&all[0], "");
        assert_eq!(request(client, &format!("{name}.0"), "7")["seq"], 1);
        let pull = format!("$JS.API.CONSUMER.MSG.NEXT.{name}.worker");
        assert_eq!(request(client, &pull, ""), 7);
    }
    let client = &mut login(&all[0], "");
    expect_next(&all[0], client, "COPY", 3, "Nw==");
    for call in ["STREAM.DELETE.SPREAD", "CONSUMER.DELETE.SINGLE.worker"] {
        let answer = request(client, &format!("$JS.API.{call}"), "");
        assert_eq!(answer["success"], true);
    }
    all.clear();
    all = members.start();
    all[0].wait_stream("RENEWED", |it| it["state"]["consumer_count"] == 1);
    let state = &all[0].wait_stream("SINGLE", |_| true)["state"];
    assert_eq!([&state["messages"], &state["consumer_count"]], [0, 0]);
    let names = request(&mut login(&all[0], ""), "$JS.API.STREAM.NAMES", "");
    assert_eq!(names["streams"], json!(["COPY", "RENEWED", "SINGLE"]));
}

/// Only the leader of each queue has removed the five copied jobs.
#[test]
fn source_with_a_start_or_an_old_copy_gets_the_jobs_that_the_import_brings_back() {
    let (members, expected) = volumes_of("2.10.29-started");
    let leader = expected["PARTIAL"]["info"]["cluster"]["leader"].as_str();
    let leader = leader.unwrap()[1..].parse().unwrap();
    fs::remove_dir_all(go_stream(&members, leader, "PARTIAL")).unwrap();
    drop(members.start());
    let all = members.start();
    expect_doubt(&all[0], "ACCEPTED", "has removed the sequences 1-5,");
    expect_doubt(&all[0], "STUCK", "has removed the sequences 1-5,");
    let client = &mut login(&all[0], "");
    request(client, "$JS.API.STREAM.ACCEPT.ACCEPTED", "");
    request(client, "$JS.API.STREAM.ACCEPT.STUCK", "");
    for (name, last) in [("ACCEPTED", 11), ("PARTIAL", 11), ("STUCK", 10)] {
        all[0].wait_stream(name, |_| true);
        let answer = request(client, &format!("{name}.0"), "next");
        assert_eq!(answer["seq"], 6, "{answer}");
        expect_next(&all[0], client, &format!("FROM_{name}"), last, "bmV4dA==");
    }
}

#[test]
fn job_of_2_10_is_in_doubt_if_its_copier_has_missed_it() {
    let (members, _) = volumes_of("2.10.29-queues");
    for at in 0..3 {
        keep_records(&members, at, "MIRROR", |it| ![1, 3].contains(&it[4]));
        fs::remove_file(go_stream(&members, at, "MIRROR/msgs/index.db")).unwrap();
    }
    let all = members.start();
    expect_doubt(&all[0], "MIRRORED", "has removed the sequences 1, 3,");
}

#[test]
fn update_of_a_copier_leaves_no_doubt_about_the_jobs_of_2_10_that_it_has() {
    let (members, expected) = volumes_of("2.10.29-queues");
    for (at, name) in (0..3).flat_map(|at| [(at, "MIRROR"), (at, "DRAINED")]) {
        let path = go_stream(&members, at, name).join("meta.inf");
        fs::write(&path, fs::read(&path).unwrap()).unwrap();
    }
    let all = members.start();
    expect_messages(&all[0], "MIRRORED", &expected);
    expect_doubt(&all[0], "SOURCED", "has removed the sequences 1, 4,");
}

/// The others have stopped cleanly, so only their snapshots tell what `n0` has missed.
#[test]
fn early_copy_vouches_for_the_messages_that_a_later_snapshot_has() {
    for (version, has_log) in [("2.12.4", true), ("2.15.3", true), ("2.15.3", false)] {
        let (members, _) = volumes_of(version);
        for (at, name) in [(1, "BEHIND"), (2, "BEHIND"), (1, "PURGED"), (2, "PURGED")] {
            keep_records(&members, at, name, |it| it[4] != 4);
            fs::remove_file(go_stream(&members, at, name).join("msgs/index.db")).unwrap();
        }
        let groups = members.store(0).join("jetstream/$SYS/_js_").read_dir();
        for group in groups.unwrap().map(|it| it.unwrap().path()) {
            if !has_log && !group.ends_with("_meta_") {
                fs::remove_dir_all(group).unwrap();
            }
        }
        let all = members.start();
        for name in ["BEHIND", "PURGED"] {
            expect_doubt(&all[0], name, "lacks the sequence 4, unlike n0");
        }
    }
}

#[test]
fn consumer_keeps_its_position_if_only_its_copy_has_lost_the_messages() {
    for at in 0..3 {
        let (members, expected) = volumes_of("2.15.3");
        fs::remove_dir_all(go_stream(&members, at, "SPREAD/msgs")).unwrap();
        expect_stream(&members.start()[0], "SPREAD", &expected);
    }
}
