//! Changes that must happen exactly once, with a crash at each of their file operations.

use gnatsd_streams::interface::Durability;
use gnatsd_streams::simulated::Fault;
use gnatsd_tiers::by_tier;

use super::lifetimes::scheduled;
use super::*;

/// Runs `prepare`, crashes at each file operation of the next ten seconds, and runs `check`.
pub(super) fn crash_everywhere(prepare: impl Fn(&mut Server), check: impl Fn(&mut Server)) {
    for seed in 0..gnatsd_tiers::seeds(4, 60) {
        for operations in 0.. {
            println!("seed {seed}, crash after {operations} operations");
            let size_divisor = if seed % 2 == 0 { 16_384 } else { 256 };
            let mut server = Server::new(Settings {
                seed,
                size_divisor,
                ..Settings::default()
            });
            prepare(&mut server);
            server.disk().plan(Fault::Kill, operations);
            server.advance(10 * SECOND);
            let has_survived = server.is_alive();
            server.kill();
            server.disk().lose_power();
            server.start();
            server.advance(10 * SECOND);
            check(&mut server);
            if has_survived {
                assert!(operations > 0);
                break;
            }
        }
    }
}

#[test]
fn schedule_fires_once() {
    let prepare = |server: &mut Server| {
        server.add_stream("S", json!({"allow_msg_schedules": true}));
        server.store(scheduled(server, 3, &"x".repeat(600)));
    };
    crash_everywhere(prepare, |server| {
        let info = server.api("STREAM.INFO.S", json!({"subjects_filter": ">"}));
        assert_eq!(info["state"]["subjects"], json!({"s.target": 1}));
    });
}

#[test]
fn expired_key_gets_one_marker() {
    let prepare = |server: &mut Server| {
        let config = json!({"allow_msg_ttl": true, "subject_delete_marker_ttl": 60 * SECOND, "max_msgs_per_subject": 1});
        server.add_stream("S", config);
        server.fill([1]);
        server.store(Message::new("s.a", [1; 600]).with("Nats-TTL", 3));
    };
    crash_everywhere(prepare, |server| assert_eq!(server.payloads("S"), [""]));
}

#[test]
fn overwritten_key_has_its_old_or_a_new_value() {
    let prepare = |server: &mut Server| {
        server.add_stream("S", json!({"max_msgs_per_subject": 1}));
        server.fill(1..=2);
        for value in 3..6 {
            server.send(&Message::new("s.a", [value; 600]));
        }
    };
    crash_everywhere(prepare, |server| {
        let values = server.payloads("S");
        assert!(values.len() == 1 && values != ["1"], "{values:?}");
    });
}

#[test]
fn mirror_and_source_get_each_message_once() {
    for config in [
        json!({"mirror": {"name": "S"}}),
        json!({"sources": [{"name": "S"}]}),
    ] {
        let prepare = |server: &mut Server| {
            server.add_stream("S", json!({}));
            for number in 0..6 {
                server.store(Message::new("s.a", [b'0' + number; 400]));
            }
            server.add_stream("M", config.clone());
        };
        crash_everywhere(prepare, |server| {
            let numbers = server
                .read_all("M")
                .into_iter()
                .map(|it| it.payload[0] - b'0');
            assert_eq!(Vec::from_iter(numbers), [0, 1, 2, 3, 4, 5]);
        });
    }
}

#[test]
fn deleted_stream_is_whole_or_leaves_no_message_in_a_file() {
    let prepare = |server: &mut Server| {
        server.add_stream("S", json!({}));
        for _ in 0..3 {
            server.store(Message::new("s.a", [b'x'; 600]));
        }
        server.ask(Message::api("STREAM.DELETE.S", &Value::Null));
    };
    crash_everywhere(prepare, |server| {
        if server.code(Message::api("STREAM.INFO.S", &Value::Null)) == 10059 {
            assert!(server.disk().files().values().all(|it| !it.contains(&b'x')));
        } else {
            assert_eq!(server.read_all("S").len(), 3);
        }
    });
}

#[test]
fn expired_message_does_not_count_against_a_limit_in_recovery() {
    let prepare = |server: &mut Server| {
        server.add_stream("S", json!({"max_msgs": 2, "allow_msg_ttl": true}));
        server.fill([1]);
        server.store(Message::new("s.a", "2").with("Nats-TTL", 3));
        server.advance(3100 * MILLISECOND);
        server.send(&Message::new("s.a", "3"));
    };
    crash_everywhere(prepare, |server| assert_eq!(server.payloads("S")[0], "1"));
}

#[test]
fn gap_in_an_unsynced_journal_lets_no_consumer_skip() {
    for seed in 0..by_tier(10, 100) {
        let mut settings = Settings {
            seed,
            ..Settings::default()
        };
        settings.options.durability = Durability::Interval(60 * SECOND);
        let mut server = Server::new(settings);
        server.add_stream("S", json!({}));
        server.fill(1..=30);
        server.add_consumer("S", "C", json!({}));
        for _ in 0..30 {
            server.fetch("S.C", 1);
            server.advance(200 * MILLISECOND);
        }
        server.kill();
        server.disk().lose_power();
        server.start();
        server.advance(31 * SECOND);
        assert_eq!(server.fetch("S.C", 99).len(), 30, "seed {seed}");
    }
}

#[test]
fn overwritten_value_stays_away_if_the_power_takes_a_part_of_the_journal() {
    for seed in 0..by_tier(20, 200) {
        let durability = Durability::Interval(120 * SECOND);
        let mut settings = Settings {
            seed,
            ..Settings::default()
        };
        settings.options.durability = durability;
        let mut server = Server::new(settings);
        server.add_stream("S", json!({"max_msgs_per_subject": 1}));
        server.put("s.oldest", "stays");
        for _ in 0..30 {
            server.put("s.key", "value");
            server.advance(2 * SECOND);
        }
        server.crash();
        let state = &server.api("STREAM.INFO.S", Value::Null)["state"];
        assert_eq!(
            state["messages"],
            state["num_subjects"].as_u64().unwrap_or(0),
            "seed {seed}"
        );
    }
}

#[test]
fn stray_bytes_behind_a_full_segment_cost_no_message() {
    let mut server = Server::new(Settings {
        size_divisor: 16_384,
        ..Settings::default()
    });
    server.add_stream("S", json!({}));
    let full = "x".repeat(600);
    server.put("s.a", &full);
    server.put("s.a", "next");
    server.kill();
    let mut files = server.disk().files().into_iter();
    let (path, content) = files.find(|(path, _)| path.ends_with(".seg")).unwrap();
    server.disk().put(&path, &[&content[..], &[1; 40]].concat());
    server.start();
    assert_eq!(server.payloads("S"), [&full, "next"]);
}
