//! Tests of the limits for the work in one turn. A busy connection must not delay the others for
//! long, and the limits must not lose or reorder messages.

use super::test_shard::{TestShard, millis};
use crate::engine::{Limits, Next};
use crate::interest::ConnKey;

#[test]
fn large_fan_out_is_spread_over_turns() {
    let mut w = TestShard::new();
    let readers: Vec<ConnKey> = (0..1000).map(|_| w.connect()).collect();
    for &key in &readers {
        w.add_input(key, "SUB n 1\r\n");
    }
    w.run_until_idle();
    let (p, other) = (w.connect(), w.connect());
    // The publisher sends as much as one read returns. Each message goes to 1000 subscribers.
    let messages = 64 * 1024 / 26;
    w.add_input(
        p,
        (0..messages)
            .map(|n| format!("PUB n 16\r\n{n:016}\r\n"))
            .collect::<String>()
            + "PING\r\n",
    );
    let (mut turns, mut pongs) = (0, 0);
    let mut out_before = w.engine.stats().out_bytes;
    loop {
        w.add_input(other, "PING\r\n");
        let next = w.turn();
        turns += 1;
        pongs += w.received(other).matches("PONG").count();
        assert!(pongs + 1 >= turns, "{pongs} answers in {turns} turns");
        let out = w.engine.stats().out_bytes;
        assert!(
            out - out_before < 8 << 20,
            "{} bytes in a turn",
            out - out_before
        );
        out_before = out;
        if next != Next::Again && w.received(p) == "PONG\r\n" {
            break;
        }
        assert!(turns < 1000);
    }
    assert!(turns > 10, "{turns} turns");
    let want: String = (0..messages)
        .map(|n| format!("MSG n 1 16\r\n{n:016}\r\n"))
        .collect();
    for &key in &readers {
        assert!(w.received(key) == want);
    }
}

#[test]
fn flood_does_not_delay_other_connections() {
    let mut w = TestShard::new();
    let (flooder, other, reader) = (w.connect(), w.connect(), w.connect());
    w.send(reader, "SUB foo 1\r\n");
    let line = format!("PUB foo 100\r\n{}\r\n", "x".repeat(100));
    w.add_input(flooder, line.repeat(200_000));
    for turn in 0..50 {
        w.add_input(other, "PING\r\n");
        w.turn();
        if turn > 0 {
            assert!(w.received(other).contains("PONG"), "turn {turn}");
        }
    }
    w.run_until_idle();
    assert_eq!(w.received(reader).matches("MSG").count(), 200_000);
}

/// The per-turn read limit is shared fairly among connections, with those not yet read going first.
#[test]
fn input_budget_is_shared_by_busy_connections() {
    let mut w = TestShard::new();
    let flooders: Vec<ConnKey> = (0..64).map(|_| w.connect()).collect();
    let line = format!("PUB foo 1000\r\n{}\r\n", "x".repeat(1000));
    for &key in &flooders {
        w.add_input(key, line.repeat(1000));
    }
    let before: usize = flooders.iter().map(|&key| w.socket(key).read_bytes).sum();
    for turn in 1..=8 {
        w.turn();
        let total: usize = flooders.iter().map(|&key| w.socket(key).read_bytes).sum();
        assert!(total - before <= turn * ((1 << 20) + 64 * 1024));
    }
    let read: Vec<usize> = flooders
        .iter()
        .map(|&key| w.socket(key).read_bytes)
        .collect();
    let (least, most) = (read.iter().min().unwrap(), read.iter().max().unwrap());
    assert!(most - least <= 2 * 64 * 1024, "{least} to {most}");
    w.run_until_idle();
    assert_eq!(w.engine.stats().in_msgs, 64_000);
}

#[test]
fn single_busy_connection_reads_more_per_turn() {
    let mut w = TestShard::new();
    let a = w.connect();
    let before = w.socket(a).read_bytes;
    w.add_input(a, "PING\r\n".repeat(100_000));
    w.turn();
    assert_eq!(w.socket(a).read_bytes - before, 232 * 1024);
    w.run_until_idle();
    assert_eq!(w.received(a).matches("PONG").count(), 100_000);
}

#[test]
fn memory_of_closed_connection_is_freed_over_turns() {
    let mut w = TestShard::new();
    let (reader, p) = (w.connect(), w.connect());
    w.send(reader, "SUB foo 1\r\n");
    w.set_room(reader, 0);
    let payload = "x".repeat(1 << 20);
    for _ in 0..40 {
        w.send(p, format!("PUB foo {}\r\n{payload}\r\n", payload.len()));
    }
    w.socket(reader).is_broken = true;
    let mut turns = 0;
    while w.turn() == Next::Again || w.ended(reader).is_none() {
        turns += 1;
        assert!(turns < 1000);
    }
    assert!(turns >= 40 * 16 / 64 - 3, "{turns} turns");
}

#[test]
fn writes_are_spread_over_turns_after_pongs() {
    let mut w = TestShard::new();
    let readers: Vec<ConnKey> = (0..1000).map(|_| w.connect()).collect();
    for &key in &readers {
        w.add_input(key, "SUB n 1\r\n");
    }
    w.run_until_idle();
    let (p, other) = (w.connect(), w.connect());
    w.add_input(p, "PUB n 2\r\nhi\r\n");
    w.add_input(other, "PING\r\n");
    w.turn();
    assert_eq!(w.received(other), "PONG\r\n");
    let mut waiting: Vec<ConnKey> = readers;
    let mut turns = 1;
    while !waiting.is_empty() {
        let before = waiting.len();
        waiting.retain(|&key| w.received(key).is_empty());
        let written = before - waiting.len();
        assert!((1..=600).contains(&written), "{written} writes in a turn");
        w.turn();
        turns += 1;
    }
    assert!(turns > 2);
}

#[test]
fn large_backlog_is_written_over_several_turns() {
    let mut w = TestShard::new();
    let (p, reader, other) = (w.connect(), w.connect(), w.connect());
    w.send(reader, "SUB n 1\r\n");
    w.set_room(reader, 0);
    let line = format!("PUB n 1000\r\n{}\r\n", "x".repeat(1000));
    w.send(p, line.repeat(20_000));
    assert!(w.pending(reader) > 20_000_000);
    w.set_room(reader, usize::MAX);
    let mut turns = 0;
    while w.pending(reader) > 0 {
        w.add_input(other, "PING\r\n");
        let before = w.pending(reader);
        w.turn();
        turns += 1;
        assert_eq!(w.received(other), "PONG\r\n");
        assert!(
            before - w.pending(reader) <= 8 << 20,
            "{} bytes",
            before - w.pending(reader)
        );
    }
    assert!(turns > 2, "{turns} turns");
}

/// Returns the highest number of messages that the engine handles in one turn.
fn messages_per_turn(w: &mut TestShard) -> u64 {
    let (mut most, mut before) = (0, w.engine.stats().in_msgs);
    while w.turn() == Next::Again {
        let after = w.engine.stats().in_msgs;
        most = most.max(after - before);
        before = after;
    }
    most
}

/// Subscribes `count` times, with the sids `0`, `1` and so on.
fn subscribe(w: &mut TestShard, key: ConnKey, arguments: &str, count: usize) {
    let lines = (0..count).map(|sid| format!("SUB {arguments} {sid}\r\n"));
    w.send(key, lines.collect::<String>());
}

/// A publish that delivers nothing can still visit thousands of subscriptions.
#[test]
fn visits_without_delivery_are_charged() {
    const SUBSCRIPTIONS: usize = 20_000;
    // Whether the publisher owns the subscriptions, and their subject and queue group.
    for (is_own, arguments) in [(true, "foo"), (true, "foo g")] {
        let mut w = TestShard::new();
        let (p, other) = (w.connect_with("\"echo\":false"), w.connect());
        subscribe(
            &mut w,
            if is_own { p } else { other },
            arguments,
            SUBSCRIPTIONS,
        );
        w.add_input(p, "PUB foo 0\r\n\r\n".repeat(2000));
        let most = messages_per_turn(&mut w);
        assert!(
            most <= 60,
            "{is_own} {arguments}: {most} messages in a turn"
        );
        assert_eq!(w.engine.stats().in_msgs, 2000);
    }
}

/// Skipping dead queue group members must be charged, since they linger for several turns after
/// their connection closes.
#[test]
fn visits_to_members_that_have_gone_are_charged() {
    let mut w = TestShard::new();
    let (p, other) = (w.connect(), w.connect());
    subscribe(&mut w, other, "foo g", 50_000);
    w.send(p, "PUB foo 0\r\n\r\n");
    w.socket(other).is_finished = true;
    w.turn();
    w.add_input(p, "PUB foo 0\r\n\r\n".repeat(2000));
    // The first turns find nearly all members.
    let before = w.engine.stats().in_msgs;
    w.turn();
    w.turn();
    let handled = w.engine.stats().in_msgs - before;
    assert!(handled <= 80, "{handled} messages in two turns");
}

#[test]
fn visited_patterns_are_charged() {
    let mut w = TestShard::new();
    let (p, other) = (w.connect(), w.connect());
    // Each combination of `a` and `*` matches.
    let patterns = (0..4096).map(|n| {
        let tokens = (0..12).map(|bit| if n >> bit & 1 == 0 { "a." } else { "*." });
        format!("SUB {}x {n}\r\n", tokens.collect::<String>())
    });
    w.send(other, patterns.collect::<String>());
    let subject = "a.".repeat(12);
    let publishes = (0..300).map(|n| format!("PUB {subject}{n} 0\r\n\r\n"));
    w.add_input(p, publishes.collect::<String>());
    let most = messages_per_turn(&mut w);
    assert!(most <= 4, "{most} messages in a turn");
    assert_eq!(w.engine.stats().in_msgs, 300);
}

/// Building a match result must be charged: for each new subject it lists every queue group member,
/// even though only one gets the message.
#[test]
fn large_match_results_are_charged() {
    let mut w = TestShard::new();
    let (p, other) = (w.connect(), w.connect());
    subscribe(&mut w, other, "foo.* g", 20_000);
    let publishes = (0..300).map(|n| format!("PUB foo.{n} 0\r\n\r\n"));
    w.add_input(p, publishes.collect::<String>());
    let most = messages_per_turn(&mut w);
    assert!(most <= 5, "{most} messages in a turn");
    assert_eq!(w.received(other).matches("MSG").count(), 300);
}

#[test]
fn removed_patterns_are_charged() {
    // Without a charge for their length, 80 patterns would fit into this budget.
    let mut w = TestShard::with(Limits {
        turn_work: 200_000,
        ..Limits::default()
    });
    let a = w.connect();
    let pattern = ".*".repeat(1000);
    let lines = (0..100).map(|sid| format!("SUB {sid}{pattern} {sid}\r\n"));
    w.add_input(a, lines.collect::<String>());
    while w.turn() == Next::Again {}
    let lines = (0..100).map(|sid| format!("UNSUB {sid}\r\n"));
    w.add_input(a, lines.collect::<String>());
    let (mut turns, mut before) = (0, 100);
    while w.turn() == Next::Again {
        let left = w.connection(a).subs.len();
        assert!(before - left <= 20, "{} removals in a turn", before - left);
        before = left;
        turns += 1;
    }
    assert!(turns >= 5, "{turns} turns");
}

/// A connection with many subscriptions does not delay the release of others that close after it.
#[test]
fn closed_connections_are_released_together() {
    let mut w = TestShard::new();
    let large = w.connect();
    let small: Vec<ConnKey> = (0..500).map(|_| w.connect()).collect();
    for &key in &small {
        w.add_input(key, "SUB bar 1\r\n");
    }
    subscribe(&mut w, large, "foo", 50_000);
    w.socket(large).is_finished = true;
    w.turn();
    for &key in &small {
        w.socket(key).is_finished = true;
    }
    for _ in 0..10 {
        w.turn();
    }
    assert!(small.iter().all(|&key| w.socket(key).is_released));
    assert!(!w.socket(large).is_released);
    w.run_until_idle();
    assert!(w.socket(large).is_released);
}

/// When one message expires many subscriptions, their removal is spread over several turns.
#[test]
fn expired_subscriptions_are_removed_over_turns() {
    const SUBSCRIPTIONS: usize = 20_000;
    let mut w = TestShard::new();
    let (p, a) = (w.connect(), w.connect());
    subscribe(&mut w, a, "foo", SUBSCRIPTIONS);
    let lines = (0..SUBSCRIPTIONS).map(|sid| format!("UNSUB {sid} 1\r\n"));
    w.send(a, lines.collect::<String>());
    w.add_input(p, "PUB foo 0\r\n\r\n");
    let mut left = SUBSCRIPTIONS;
    while left == SUBSCRIPTIONS {
        w.turn();
        left = w.connection(a).subs.len();
    }
    assert!(left > SUBSCRIPTIONS / 4, "{left} are left after one turn");
    // The client may use the sid again as soon as it has the last message.
    assert!(w.received(a).starts_with("MSG foo 0 0\r\n"));
    w.send(a, "SUB bar 0\r\nUNSUB 1 5\r\n");
    assert_eq!(w.connection(a).subs.len(), 1);
    w.received(a);
    w.send(p, "PUB foo 0\r\n\r\nPUB bar 0\r\n\r\n");
    assert_eq!(w.received(a), "MSG bar 0 0\r\n\r\n");
}

/// PINGs from many clients are answered over several turns, because each PONG costs a socket write.
#[test]
fn pings_of_many_clients_are_answered_over_turns() {
    let mut w = TestShard::new();
    let clients: Vec<ConnKey> = (0..2000).map(|_| w.connect()).collect();
    for &key in &clients {
        w.add_input(key, "PING\r\n");
    }
    let mut unanswered = clients;
    while !unanswered.is_empty() {
        let before = unanswered.len();
        w.turn();
        unanswered.retain(|&key| w.received(key).is_empty());
        let answered = before - unanswered.len();
        assert!(
            (1..=260).contains(&answered),
            "{answered} answers in a turn"
        );
    }
}

#[test]
fn new_input_is_handled_before_backlogs() {
    let mut w = TestShard::new();
    let (other, reader) = (w.connect(), w.connect());
    subscribe(&mut w, reader, "foo", 1000);
    let flooders: Vec<ConnKey> = (0..50).map(|_| w.connect()).collect();
    for &key in &flooders {
        w.add_input(key, "PUB foo 1\r\nx\r\n".repeat(10_000));
    }
    // At first, the input of the busy clients is new, too.
    for _ in 0..50 {
        w.turn();
    }
    for _ in 0..20 {
        w.add_input(other, "PING\r\n");
        w.turn();
        assert_eq!(w.received(other), "PONG\r\n");
    }
}

#[test]
fn flood_is_read_in_small_pieces_beside_requests() {
    use crate::engine::schedule::policy::{READ_BYTES_ALONE, READ_BYTES_BESIDE_QUIET};
    let mut w = TestShard::new();
    let (flooder, requester) = (w.connect(), w.connect());
    w.send(requester, "SUB help 1\r\n");
    w.add_input(flooder, "PUB foo 1\r\nx\r\n".repeat(200_000));
    let read_in_a_turn = |w: &mut TestShard| {
        let before = w.socket(flooder).read_bytes;
        w.turn();
        w.socket(flooder).read_bytes - before
    };
    assert_eq!(read_in_a_turn(&mut w), READ_BYTES_ALONE);
    w.add_input(requester, "PUB help 0\r\n\r\n");
    assert_eq!(read_in_a_turn(&mut w), READ_BYTES_BESIDE_QUIET);
    assert_eq!(w.received(requester), "MSG help 1 0\r\n\r\n");
    assert_eq!(read_in_a_turn(&mut w), READ_BYTES_BESIDE_QUIET);
    w.now = w.now + millis(2);
    assert_eq!(read_in_a_turn(&mut w), READ_BYTES_ALONE);
}

#[test]
fn connection_sits_out_after_an_undivided_step() {
    let mut w = TestShard::with(Limits {
        turn_work: 256 * 1024,
        ..Limits::default()
    });
    let requester = w.connect_with("\"headers\":true,\"no_responders\":true");
    let other = w.connect();
    subscribe(&mut w, other, "inbox.*", 10_000);
    subscribe(&mut w, requester, "own", 30_000);
    w.add_input(requester, "PUB nobody inbox.1 0\r\n\r\nPING\r\n");
    w.turn();
    let debt = w.work() / (256 * 1024) - 1;
    assert!(debt > 2, "the search of the own subscriptions is divided");
    for _ in 0..debt - 1 {
        w.add_input(other, "PING\r\n");
        assert_eq!(w.turn(), Next::Again);
        assert_eq!(
            (w.received(other), w.received(requester)),
            ("PONG\r\n".into(), "".into())
        );
    }
    w.run_until_idle();
    assert_eq!(w.received(requester), "PONG\r\n");
}
