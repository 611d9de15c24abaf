//! Packed segments: their size, damage, erasures, and the version of the format.

use gnatsd_streams::interface::Disk;
use gnatsd_streams::simulated::{Fault, Random};

use super::crashes::crash_everywhere;
use super::*;
use crate::history::{is_packed, sequences_in};

/// Returns a text that only one message has.
fn token(number: u64) -> String {
    format!("{:016x}", Random::new(number).number())
}

fn line(number: u64) -> String {
    let agent = "Mozilla/5.0 (X11; Linux x86_64) Firefox/140.0";
    let fields =
        json!({"id": token(number), "level": "info", "agent": agent, "text": "request completed"});
    fields.to_string()
}

fn lines(numbers: impl IntoIterator<Item = u64>) -> Vec<String> {
    numbers.into_iter().map(line).collect()
}

fn log(server: &mut Server, numbers: impl IntoIterator<Item = u64>) {
    for line in lines(numbers) {
        server.store(Message::new("s.checkout", line).with("Region", "north"));
    }
}

/// Starts a server whose segments hold about 170 lines, and lets it pack them.
fn with_lines(count: u64, compression: &str) -> Server {
    let mut server = Server::new(Settings {
        size_divisor: 256,
        ..Settings::default()
    });
    server.add_stream("S", json!({"compression": compression}));
    log(&mut server, 1..=count);
    server.advance(10 * SECOND);
    server
}

fn files(server: &Server, suffix: &str) -> Vec<(String, Vec<u8>)> {
    let files = server.disk().files().into_iter();
    files.filter(|(path, _)| path.ends_with(suffix)).collect()
}

fn packed(server: &Server) -> Vec<(String, Vec<u8>)> {
    let segments = files(server, ".seg").into_iter();
    segments.filter(|(_, file)| is_packed(file)).collect()
}

fn is_visible(server: &Server, number: u64) -> bool {
    let has = |file: &Vec<u8>| String::from_utf8_lossy(file).contains(&token(number));
    server.disk().files().values().any(has)
}

fn erasure(sequence: u64) -> Message {
    Message::api("STREAM.MSG.DELETE.S", &json!({"seq": sequence}))
}

#[test]
fn small_messages_need_half_the_space_and_reach_all_readers() {
    let mut server = with_lines(2000, "s2");
    let stored = [files(&server, ".seg"), files(&server, ".idx")].concat();
    let bytes: usize = stored.iter().map(|(_, file)| file.len()).sum();
    let state = server.state("S");
    assert!(
        2 * bytes as u64 <= state["bytes"].as_u64().unwrap(),
        "{bytes}"
    );
    server.crash();
    server.disk().set_cache_miss_percent(50);
    assert_eq!(server.state("S"), state);
    assert_eq!(server.payloads("S"), lines(1..=2000));
    let mirror = json!({"subjects": [], "mirror": {"name": "S"}, "compression": "s2"});
    server.add_stream("M", mirror);
    server.advance(10 * SECOND);
    let copies = server.read_all("M");
    assert_eq!(texts(&copies), lines(1..=2000));
    assert!(copies.iter().all(|it| it.header("Region") == Some("north")));
}

#[test]
fn evicted_dictionaries_are_read_again() {
    let mut server = Server::new(Settings {
        size_divisor: 16_384,
        ..Settings::default()
    });
    server.add_stream("S", json!({"compression": "s2"}));
    let payloads = Vec::from_iter((0..400).map(|number| token(number).repeat(10)));
    for (number, payload) in payloads.iter().enumerate() {
        server.put(&format!("s.{number}"), payload);
    }
    server.advance(10 * SECOND);
    assert!(packed(&server).len() > 100);
    let inbox = server.ask(Message::api(
        "DIRECT.GET.S",
        &json!({"multi_last": ["s.>"]}),
    ));
    server.advance(10 * SECOND);
    assert_eq!(server.texts(inbox)[..400], payloads);
    server.add_consumer("S", "C", json!({}));
    let inbox = server.pull("S.C", json!({"batch": 400}));
    server.advance(10 * SECOND);
    assert_eq!(server.texts(inbox), payloads);
}

#[test]
fn damage_costs_only_the_messages_that_it_hits() {
    let mut server = with_lines(200, "s2");
    server.stop();
    assert_eq!(gnatsd_streams::check(server.disk()).findings, NOTHING);
    let (path, file) = packed(&server).remove(0);
    let bytes = [3, 60, 5000, file.len() - 1].map(|it| it..it + 1);
    let pages = (0..file.len())
        .step_by(4096)
        .map(|it| it..file.len().min(it + 4096));
    for range in pages.chain(bytes) {
        let hit = sequences_in(&file, &range, server.now());
        let mut changed = file.clone();
        changed[range.clone()].iter_mut().for_each(|it| *it ^= 1);
        for has_index in [true, false] {
            let mut tried = server.fork(0, server.now(), |disk| {
                if range.len() == 1 {
                    disk.put(&path, &changed);
                } else {
                    disk.set_unreadable(&path, range.start as u64..range.end as u64);
                }
                if !has_index {
                    disk.remove(&path.replace(".seg", ".idx")).unwrap();
                }
                assert_ne!(gnatsd_streams::check(disk).findings, NOTHING);
            });
            let kept = lines((1..=200).filter(|it| !hit.contains(it)));
            assert_eq!(tried.payloads("S"), kept, "{range:?}");
            let lost = tried.state("S")["lost"]["msgs"].take();
            assert_eq!(lost, json!((!hit.is_empty()).then_some(&hit)));
        }
    }
}

#[test]
fn start_replaces_a_damaged_copy_of_the_dictionary() {
    let mut server = with_lines(200, "s2");
    server.stop();
    for round in 0..5 {
        let (path, mut file) = packed(&server).remove(0);
        match round {
            1 => *file.last_mut().unwrap() ^= 1,
            3 => file.truncate(file.len() - 10),
            _ => file[..100].fill(0),
        }
        server.disk().put(&path, &file);
        // A power failure at any step of the repair leaves the intact copy.
        for operations in 0..30 {
            let mut tried = server.fork(operations, server.now(), |disk| {
                disk.plan(Fault::Kill, operations);
            });
            tried.settle();
            tried.crash();
            assert_eq!(tried.payloads("S"), lines(1..=200), "round {round}");
        }
        server.start();
        assert_eq!(server.payloads("S"), lines(1..=200), "round {round}");
        server.stop();
        server.disk().lose_unsynced();
        assert_eq!(gnatsd_streams::check(server.disk()).findings, NOTHING);
    }
}

#[test]
fn erased_message_leaves_the_dictionary_or_stays_whole() {
    let mut server = with_lines(200, "s2");
    let sample = (1..150).find(|it| is_visible(&server, *it)).unwrap();
    let other = (1..150).find(|it| !is_visible(&server, *it)).unwrap();
    server
        .disk()
        .set_capacity(Some(server.disk().used_bytes() + 20_000));
    assert_eq!(server.code(erasure(other)), 0);
    assert_eq!(server.code(erasure(sample)), 10057);
    server.disk().set_capacity(None);
    server.advance(10 * SECOND);
    assert_eq!(server.code(erasure(sample)), 0);
    server.kill();
    server.disk().lose_unsynced();
    assert!(!is_visible(&server, sample) && !is_visible(&server, other));
    server.start();
    server.advance(10 * SECOND);
    assert_eq!(packed(&server).len(), 1);
    let kept = (1..=200).filter(|it| ![sample, other].contains(it));
    assert_eq!(server.payloads("S"), lines(kept));
}

#[test]
fn compression_can_be_switched() {
    let mut server = with_lines(400, "none");
    server.restart();
    server.update(json!({"compression": "s2"}));
    server.advance(10 * SECOND);
    assert_eq!(packed(&server).len(), 2);
    log(&mut server, 401..=600);
    server.advance(10 * SECOND);
    assert_eq!(packed(&server).len(), 3);
    server.update(json!({"compression": "none"}));
    log(&mut server, 601..=800);
    server.api("STREAM.PURGE.S", json!({"seq": 120}));
    server.advance(10 * SECOND);
    assert_eq!(packed(&server).len(), 2);
    server.update(json!({"compression": "s2"}));
    server.advance(10 * SECOND);
    assert_eq!(packed(&server).len(), 4);
    assert_eq!(server.payloads("S"), lines(120..=800));
}

#[test]
fn first_packing_survives_each_crash() {
    let payload = line(1).repeat(300);
    let prepare = |server: &mut Server| {
        server.add_stream("S", json!({}));
        server.put("s.a", &payload);
        let config = stream_config("S", json!({"compression": "s2"}));
        server.ask(Message::api("STREAM.UPDATE.S", &config));
    };
    crash_everywhere(prepare, |server| {
        assert!(server.payloads("S") == [payload.clone()]);
        assert_eq!(files(server, ".seg").len(), 1);
    });
}

#[test]
fn incompressible_segments_are_tried_once() {
    let mut server = with_lines(0, "s2");
    let mut random = Random::new(1);
    for _ in 0..200 {
        let payload = Vec::from_iter((0..500).map(|_| random.number() as u8));
        server.store(Message::new("s.a", payload));
    }
    server.advance(10 * SECOND);
    assert!(files(&server, ".seg")[0].0.ends_with("-1.seg"));
    server.stop();
    // Each attempt would add a batch to the journal.
    let before = server.disk().files();
    server.start();
    server.advance(60 * SECOND);
    assert!(server.disk().files() == before);
}

#[test]
fn restore_needs_only_the_compressed_size() {
    let mut server = with_lines(3000, "s2");
    let bytes = server.state("S")["bytes"].as_u64().unwrap();
    let request = backups::begin(&mut server);
    let archive = backups::download(&mut server);
    let end = backups::upload(&mut server, &request, &archive);
    server
        .disk()
        .set_capacity(Some(server.disk().used_bytes() + bytes / 2));
    assert_eq!(server.code(end), 0);
    assert_eq!(server.payloads("S"), lines(1..=3000));
}
