//! Streams without replicas that share their syncs. The histories of groups test those of replicas.

use gnatsd_streams::check;
use gnatsd_streams::interface::Disk;
use gnatsd_streams::simulated::{Fault, SimulatedDisk};

use super::format::{assert_contains, description, recorded};
use super::*;
use crate::sample::shared_log::{STREAMS, add_streams, create, publish, text};

const LOG: &str = "streams-gnatsd/shared/log";

fn busy_server(settings: Settings) -> Server {
    let mut server = Server::new(settings);
    add_streams(&mut server, 7);
    server
}

/// Returns the files that contain a text.
fn places(disk: &SimulatedDisk, text: &str) -> Vec<String> {
    let mut files = disk.files();
    files.retain(|path, it| path.contains('/') && String::from_utf8_lossy(it).contains(text));
    files.into_keys().collect()
}

#[track_caller]
fn assert_rounds(server: &mut Server, rounds: usize) {
    for stream in 0..STREAMS {
        let expected = Vec::from_iter((0..rounds).map(|it| text(stream, it)));
        assert_eq!(server.payloads(&format!("S{stream}")), expected);
    }
}

#[test]
fn busy_streams_share_their_syncs() {
    let mut server = busy_server(Settings::default());
    let before = server.disk().counts().syncs;
    (7..57).for_each(|round| assert_eq!(publish(&mut server, round), STREAMS));
    assert!(server.disk().counts().syncs - before <= 2 * 50);
    server.crash();
    assert_rounds(&mut server, 57);
}

#[test]
fn lone_publisher_creates_no_shared_log() {
    let mut server = with_stream(json!({}));
    server.fill(1..=20);
    assert!(server.disk().length(LOG).is_err());
}

#[test]
fn stop_syncs_the_segments_of_busy_streams() {
    let mut server = busy_server(Settings::default());
    server.stop();
    server.disk().lose_unsynced();
    server.disk().remove(LOG).unwrap();
    server.start();
    assert_rounds(&mut server, 7);
}

#[test]
fn idle_log_gives_its_space_back() {
    let mut server = busy_server(Settings::default());
    (7..200).for_each(|round| assert_eq!(publish(&mut server, round), STREAMS));
    assert!(server.disk().length(LOG).unwrap() > 500_000);
    server.advance(70 * SECOND);
    assert!(server.disk().length(LOG).unwrap() < 80_000);
}

/// Returns the number of streams whose journals have a lease.
fn leases(server: &Server) -> usize {
    let disk = server.disk().clone();
    disk.remove(LOG).unwrap();
    let findings = check(&disk).findings.into_iter();
    findings.filter(|it| it.contains("missing file")).count()
}

#[test]
fn idle_streams_give_their_leases_back_one_by_one_and_stop_without_a_sync() {
    let mut server = busy_server(Settings::default());
    for round in 7..37 {
        assert_eq!(publish(&mut server, round), STREAMS);
        server.advance(500 * MILLISECOND);
    }
    server.advance(9 * SECOND);
    assert_eq!(leases(&server), STREAMS);
    let mut left = STREAMS;
    for _ in 0..200 {
        server.advance(10 * MILLISECOND);
        assert!(std::mem::replace(&mut left, leases(&server)) <= left + 1);
    }
    assert_eq!(left, 0);
    let syncs = server.disk().counts().syncs;
    server.stop();
    assert_eq!(server.disk().counts().syncs, syncs);
    server.crash();
    assert_rounds(&mut server, 37);
}

#[test]
fn fault_at_any_step_of_a_returned_and_a_new_lease_loses_nothing() {
    for fault in [Fault::Kill, Fault::Write] {
        for operations in 0..60 {
            let mut server = busy_server(Settings {
                seed: operations,
                ..Settings::default()
            });
            server.advance(9 * SECOND);
            server.disk().plan(fault, operations);
            server.advance(4 * SECOND);
            server.disk().revive();
            if !server.is_alive() {
                server.disk().lose_power();
                server.start();
            }
            (7..14).for_each(|round| assert_eq!(publish(&mut server, round), STREAMS));
            assert!(leases(&server) > 0);
            server.crash();
            assert_rounds(&mut server, 14);
        }
    }
}

#[test]
fn stores_with_a_shared_log_open_after_a_crash_at_any_step() {
    let mut samples = recorded("shared");
    samples.push(create());
    if let Some(directory) = std::env::var_os("GNATSD_WRITE_SHARED") {
        crate::sample::save(&create(), directory.as_ref()).unwrap();
    }
    for sample in samples {
        assert_eq!(places(&sample, &text(0, 6)), [LOG]);
        let checked = check(&sample);
        assert_eq!(
            (checked.messages, checked.findings),
            (7 * checked.streams, vec![])
        );
        for operations in (0..).step_by(gnatsd_tiers::by_tier(7, 1)) {
            let disk = sample.clone();
            disk.plan(Fault::Kill, operations);
            let mut server = Server::on_disk(disk, Settings::default());
            server.advance(SECOND);
            let has_survived = server.is_alive();
            server.kill();
            server.disk().lose_power();
            server.start();
            assert_contains(
                &crate::sample::describe(&mut server),
                &description(&sample),
                "",
            );
            if has_survived {
                break;
            }
        }
    }
}

#[test]
fn crash_at_any_step_of_many_laps_keeps_what_is_acknowledged() {
    for operations in (0..gnatsd_tiers::seeds(50, 600)).map(|it| 7 * it) {
        let mut server = busy_server(Settings {
            seed: operations,
            size_divisor: 1024,
            ..Settings::default()
        });
        server.disk().plan(Fault::Kill, operations);
        let rounds = (7..)
            .find(|round| publish(&mut server, *round) < STREAMS)
            .unwrap();
        server.kill();
        server.disk().lose_power();
        server.start();
        for stream in 0..STREAMS {
            let expected = Vec::from_iter((0..rounds).map(|it| text(stream, it)));
            assert!(
                server
                    .payloads(&format!("S{stream}"))
                    .starts_with(&expected),
                "{operations}"
            );
        }
    }
}

#[test]
fn erased_and_deleted_messages_leave_the_log() {
    let mut server = busy_server(Settings::default());
    assert!(places(server.disk(), &text(0, 5)).contains(&LOG.to_owned()));
    server.api("STREAM.MSG.DELETE.S0", json!({"seq": 6}));
    assert_eq!(places(server.disk(), &text(0, 5)), NOTHING);
    server.crash();
    assert_eq!(places(server.disk(), &text(0, 5)), NOTHING);
    assert_eq!(server.payloads("S1").len(), 7);
    (7..13).for_each(|round| assert_eq!(publish(&mut server, round), STREAMS));
    assert!(places(server.disk(), &text(1, 12)).contains(&LOG.to_owned()));
    server.api("STREAM.DELETE.S1", Value::Null);
    server.advance(11 * SECOND);
    assert_eq!(places(server.disk(), "<1 "), NOTHING);
}

#[test]
fn failed_log_stops_no_stream() {
    for (fault, operations) in [(Fault::Sync, 0), (Fault::Write, 1), (Fault::Write, 7)] {
        let mut server = busy_server(Settings::default());
        server.disk().plan(fault, operations);
        for round in 7..20 {
            assert_eq!(publish(&mut server, round), STREAMS);
            server.advance(200 * MILLISECOND);
        }
        assert_eq!(server.disk().counts().errors, 1);
        server.crash();
        assert_rounds(&mut server, 20);
    }
}

#[test]
fn damage_costs_only_the_write_that_it_hits() {
    let sample = create();
    let mut log = sample.files().remove(LOG).unwrap();
    let place = log.windows(5).rposition(|it| it == b"<3 5>").unwrap();
    log[place] ^= 1;
    sample.put(LOG, &log);
    assert!(check(&sample).findings[0].contains("shared/log is damaged"));
    let mut server = Server::on_disk(sample, Settings::default());
    assert_eq!(server.payloads("S3")[4..], [text(3, 4), text(3, 6)]);
    assert_eq!(server.state("S3")["lost"]["msgs"], json!([6]));
}

#[test]
fn streams_with_a_lease_wait_for_an_unreadable_log() {
    let sample = create();
    sample.set_unreadable(LOG, 0..u64::MAX);
    let mut server = Server::on_disk(sample, Settings::default());
    assert_eq!(server.report().failed_streams, STREAMS as u64);
    server.add_stream("S", json!({}));
    server.fill(1..=2);
    server.disk().set_unreadable(LOG, 0..0);
    server.advance(10 * SECOND);
    assert_rounds(&mut server, 7);
}

#[test]
fn further_erasures_of_a_stream_leave_the_log_alone() {
    let mut server = busy_server(Settings::default());
    server.api("STREAM.MSG.DELETE.S0", json!({"seq": 6}));
    assert_eq!(publish(&mut server, 7), STREAMS);
    let log = server.disk().files().remove(LOG);
    server.api("STREAM.MSG.DELETE.S0", json!({"seq": 8}));
    assert!(server.disk().files().remove(LOG) == log);
    assert_eq!(places(server.disk(), &text(0, 7)), NOTHING);
}

#[test]
fn check_misses_a_log_that_streams_have_used() {
    let sample = create();
    sample.remove(LOG).unwrap();
    let findings = check(&sample).findings;
    assert_eq!(
        findings
            .iter()
            .filter(|it| it.contains("missing file"))
            .count(),
        STREAMS
    );
}
