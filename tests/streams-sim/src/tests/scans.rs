//! Damage that no reader meets: the slow scan, and the check of a replica's store.

use gnatsd_streams::interface::{Disk, Rule};
use gnatsd_streams::simulated::Fault;

use super::clock::DAY;
use super::*;
use crate::cluster::Cluster;

/// Time from a start to the first pass.
const FIRST_PASS: i64 = 600 * SECOND;

fn payload(number: u64) -> String {
    format!("<{number}>{}", "x".repeat(1000))
}

/// Returns settings with segments of about eight messages.
fn settings() -> Settings {
    Settings {
        size_divisor: 1024,
        ..Settings::default()
    }
}

fn single(config: Value) -> Server {
    let mut server = Server::new(settings());
    server.add_stream("S", config);
    for number in 1..=30 {
        server.put("s.a", &payload(number));
    }
    server
}

/// Starts three members whose checkpoints have all messages. The first one leads.
fn trio() -> Cluster {
    let mut cluster = Cluster::new(3, json!({}), settings());
    for number in 1..=30 {
        cluster.request(Message::new("s.a", payload(number)));
    }
    cluster.advance(70 * SECOND);
    cluster
}

/// Returns the segment and the offset of a payload.
fn find(server: &Server, number: u64) -> (String, usize) {
    let text = payload(number);
    let files = server.disk().files().into_iter();
    let found = files
        .filter(|it| it.0.ends_with(".seg"))
        .find_map(|(path, file)| {
            Some((
                path,
                file.windows(text.len())
                    .position(|it| it == text.as_bytes())?,
            ))
        });
    found.expect("an intact payload")
}

/// Damages a message on the device, and returns its segment. The page cache hides that.
fn damage(server: &Server, number: u64) -> String {
    let (path, offset) = find(server, number);
    server.disk().damage_behind_cache(&path, offset);
    path
}

fn lost(server: &mut Server) -> Vec<u64> {
    let list = server.state("S")["lost"]["msgs"].take();
    let mut lost: Vec<u64> = serde_json::from_value(list).unwrap_or_default();
    lost.sort_unstable();
    lost
}

fn await_scan_job(server: &mut Server) {
    // The jobs before that time only exercise the disk.
    let due = Settings::default().start + FIRST_PASS;
    assert!(server.run_until(FIRST_PASS, |it| it.now() >= due && it.has_new_job()));
}

#[test]
fn single_server_reports_damage_in_each_pass_and_reads_nothing_between_them() {
    let mut server = single(json!({}));
    for number in [2, 4, 30] {
        damage(&server, number);
    }
    server.advance(FIRST_PASS + 60 * SECOND);
    assert_eq!(server.report().lost_messages, 3);
    damage(&server, 15);
    let read_bytes = server.disk().counts().read_bytes;
    server.advance(DAY - 60 * SECOND);
    assert_eq!(server.disk().counts().read_bytes, read_bytes);
    server.advance(60 * SECOND);
    server.crash();
    assert_eq!(lost(&mut server), [2, 4, 15, 30]);
    assert_eq!(server.payloads("S").len(), 26);
}

#[test]
fn bad_block_and_missing_file_are_found() {
    let mut server = single(json!({}));
    let (path, offset) = find(&server, 2);
    server
        .disk()
        .set_unreadable(&path, offset as u64..offset as u64 + 1);
    server.disk().remove(&find(&server, 20).0).unwrap();
    server.advance(2 * FIRST_PASS);
    let lost = lost(&mut server);
    assert!(lost.contains(&2) && lost.contains(&20), "{lost:?}");
}

#[test]
fn leader_and_follower_heal() {
    let mut cluster = trio();
    cluster.watch.harmed.extend([0, 1]);
    let places = [(0, 2), (0, 30), (1, 15), (1, 29)];
    let paths = places.map(|(member, number)| damage(cluster.server(member), number));
    assert_eq!(cluster.leader(), Some(0));
    cluster.advance(FIRST_PASS);
    assert!(cluster.reached(Rule::Healed) >= 2);
    for ((member, number), path) in places.into_iter().zip(paths) {
        let server = cluster.server(member);
        server.disk().drop_cache(&path).unwrap();
        find(server, number);
        assert_eq!(server.report().lost_messages, 0);
    }
    cluster.await_health();
}

#[test]
fn pass_reads_each_byte_once_within_its_rate() {
    let mut server = with_stream(json!({}));
    for _ in 0..48 {
        server.put("s.a", &"x".repeat(512 << 10));
    }
    await_scan_job(&mut server);
    let before = server.disk().counts().read_bytes;
    let mebibytes = |it: &Server| (it.disk().counts().read_bytes - before) >> 20;
    for seconds in 1..=20 {
        server.advance(SECOND);
        assert!(mebibytes(&server) <= 8 + 4 * seconds);
    }
    assert_eq!(mebibytes(&server), 24);
}

#[test]
fn changes_during_a_scan_neither_wait_nor_count_as_damage() {
    for compression in ["none", "s2"] {
        for call in ["MSG.DELETE", "PURGE", "DELETE"] {
            let mut server = single(json!({"compression": compression}));
            await_scan_job(&mut server);
            server.hold_back_jobs();
            server.fill(31..=32);
            let subject = format!("STREAM.{call}.S");
            if call == "MSG.DELETE" {
                for sequence in (1..=30).filter(|it| it % 4 != 0) {
                    server.api(&subject, json!({"seq": sequence}));
                }
            } else {
                server.api(&subject, Value::Null);
            }
            server.advance(10 * SECOND);
            assert_eq!(server.release_jobs(), 1);
            server.advance(2 * DAY);
            assert_eq!(server.report().lost_messages, 0);
        }
    }
}

#[test]
fn passing_errors_and_panics_cost_nothing() {
    let mut server = single(json!({}));
    server.disk().plan(Fault::Read, 1);
    server.advance(DAY);
    server.disk().set_away(true);
    server.advance(DAY);
    server.disk().set_away(false);
    server.disk().set_panicking(Some(".seg"));
    server.advance(DAY);
    server.disk().set_panicking(None);
    assert!(server.disk().counts().errors > 1);
    assert_eq!(server.payloads("S").len(), 30);
}

#[test]
fn server_that_never_ends_a_pass_still_reaches_each_segment() {
    let mut server = single(json!({}));
    for number in [2, 12, 20] {
        damage(&server, number);
    }
    for _ in 0..40 {
        await_scan_job(&mut server);
        server.advance(150 * MILLISECOND);
        server.restart();
    }
    assert_eq!(lost(&mut server), [2, 12, 20]);
}

#[test]
fn check_verifies_a_replica_up_to_its_checkpoint() {
    let mut cluster = trio();
    let mut files = cluster.server(1).disk().files().into_iter();
    let (journal, old) = files.find(|it| it.0.ends_with("/journal")).unwrap();
    for number in 31..=45 {
        cluster.request(Message::new("s.a", payload(number)));
    }
    cluster.advance(70 * SECOND);
    let server = cluster.server(1);
    let disk = server.disk();
    disk.put(&journal, &old);
    disk.drop_cache(&damage(server, 31)).unwrap();
    let check = gnatsd_streams::check(disk);
    assert_eq!(check.findings, NOTHING);
    assert_eq!((check.streams, check.messages), (1, 30));

    let expect = |text: &str| {
        let writes = disk.counts().writes;
        let findings = gnatsd_streams::check(disk).findings;
        assert!(
            findings.len() == 1 && findings[0].contains(text),
            "{findings:?}"
        );
        assert_eq!(disk.counts().writes, writes);
    };
    disk.drop_cache(&damage(server, 2)).unwrap();
    expect("message 2 is damaged or missing. The replica asks the others");
    disk.put(&journal, &vec![0; old.len()]);
    expect("journal is damaged. The replica fetches");
    disk.remove(&journal).unwrap();
    expect("journal is missing. The replica fetches");
}
