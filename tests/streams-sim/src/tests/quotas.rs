//! What an account with a quota can occupy beside its messages.

use gnatsd_streams::interface::BatchLimits;

use super::*;
use crate::client::atomic_batch;

/// Starts a server on which the state of the account may exceed its quota by 128 KiB.
fn with_quota(bytes: u64) -> Server {
    let mut server = Server::new(Settings {
        size_divisor: 128,
        checks_invariants: false,
        ..Settings::default()
    });
    server.set_quota(bytes);
    server
}

fn with_id(number: u64) -> Message {
    Message::new("s.a", "").with("Nats-Msg-Id", format!("{number:0300}"))
}

#[test]
fn ids_are_limited_and_leave_the_files_after_their_window() {
    let mut server = with_quota(10_000);
    server.add_stream("S", json!({"max_msgs": 1}));
    let count = (0..2000)
        .take_while(|it| server.code(with_id(*it)) == 0)
        .count() as u64;
    assert!((500..1000).contains(&count), "{count}");
    server.restart();
    assert_eq!(server.store(with_id(0)), 1);
    assert_eq!(server.code(with_id(count)), 10002);
    assert!(server.report().accounts[0].refused_at.is_some());
    server.put("s.a", "without an id");
    server.add_consumer("S", "C", json!({}));
    let full = server.disk().used_bytes();
    server.advance(125 * SECOND);
    assert!(server.disk().used_bytes() < full / 2);
    server.store(with_id(count));
}

#[test]
fn consumers_streams_and_open_deliveries_are_limited() {
    for storage in ["file", "memory"] {
        let mut server = with_quota(40_000);
        server.add_stream("S", json!({"storage": storage}));
        server.fill(0..1000);
        let count = (0..100)
            .take_while(|it| server.consumer_code(&format!("{it}"), json!({})) == 0)
            .count();
        assert!((20..80).contains(&count), "{count}");
        assert_eq!(server.stream_code("T", json!({"storage": storage})), 10002);
        let open =
            Vec::from_iter((0..count).map(|it| server.fetch(&format!("S.{it}"), 1000).len()));
        assert!(
            open.iter().sum::<usize>() < 4000 && !open.contains(&0),
            "{open:?}"
        );
    }
}

#[test]
fn small_quota_frees_removed_messages_early() {
    let mut server = Server::default();
    server.set_quota(1 << 20);
    for name in 0..32 {
        server.add_stream(&format!("{name}"), json!({"max_msgs": 1}));
    }
    for name in 0..32 {
        for length in [900_000, 0] {
            server.store(Message::new(&format!("{name}.a"), vec![1; length]));
        }
    }
    server.settle();
    // Of the 27 MiB that were removed, half of the allowance of 17 MiB may remain.
    let used = server.disk().used_bytes();
    assert!(used < 13 << 20, "{used}");
}

#[test]
fn batches_do_not_pass_the_quota_together() {
    let mut server = with_quota(9 << 20);
    let mut commits = Vec::new();
    for name in 0..4 {
        server.add_stream(&format!("{name}"), json!({"allow_atomic": true}));
        let mut batch = atomic_batch(
            "b",
            vec![Message::new(&format!("{name}.a"), [1; 8000]); 1000],
        );
        commits.extend(batch.pop());
        batch.iter().for_each(|it| server.send(it));
        server.settle();
    }
    commits.iter().for_each(|it| server.send(it));
    server.settle();
    assert_eq!(server.report().usage.messages, 1000);
}

/// Returns how many batches the accounts `A` and `B` can open in turn, each in three streams, if
/// the server has 8 places.
fn open_batches(max_inflight_per_stream: u64, is_total_for_any_account: bool) -> [usize; 2] {
    let mut server = Server::default();
    server.reload(|options| {
        options.limits.batch = BatchLimits {
            max_inflight_total: 8,
            max_inflight_per_stream,
            is_total_for_any_account,
            ..BatchLimits::default()
        }
    });
    ["A", "B"].map(|account| {
        server.use_account(account);
        for name in ["S", "T", "U"] {
            server.add_stream(name, json!({"allow_atomic": true}));
        }
        let starts = (0..27).map(|id| {
            Message::new(["s.a", "t.a", "u.a"][id / 9], "")
                .with("Nats-Batch-Id", id)
                .with("Nats-Batch-Sequence", 1)
        });
        starts
            .filter(|it| server.request(it.clone()).payload.is_empty())
            .count()
    })
}

#[test]
fn one_account_cannot_take_all_open_batches() {
    assert_eq!(open_batches(2, false), [4, 2]);
}

#[test]
fn configured_limits_of_open_batches_can_be_reached() {
    assert_eq!(open_batches(50, true), [8, 0]);
    assert_eq!(open_batches(3, true), [8, 0]);
    assert_eq!(open_batches(7, false), [7, 1]);
}

#[test]
fn full_allowance_stops_no_copy_and_bounds_waiting_pulls() {
    let mut server = with_quota(40_000);
    server.add_stream("S", json!({"retention": "interest"}));
    server.add_stream("M", json!({"mirror": {"name": "S"}}));
    server.advance(SECOND);
    let config = json!({"filter_subject": "s.other", "max_waiting": 100_000});
    assert!((0..100).any(|it| server.consumer_code(&format!("{it}"), config.clone()) == 10002));
    server.restart();
    server.fill(1..=3);
    server.advance(15 * SECOND);
    assert_eq!(server.payloads("M"), ["1", "2", "3"]);
    assert!((0..1000).any(|_| {
        let inbox = server.pull("S.0", json!({}));
        server
            .take(inbox)
            .iter()
            .any(|it| it.status().starts_with("409"))
    }));
}
