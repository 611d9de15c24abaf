//! Tests of work for one operation that is divided over several turns: messages from other shards
//! (rule K3), queue groups, and searches for receivers.

use super::lanes::{Conn, Shards};
use super::test_shard::TestShard;
use crate::client::CloseReason;
use crate::engine::{Limits, Next};

/// Work budget of a turn. It is small, so that the operations in these tests need many turns.
const TURN_WORK: usize = 50_000;
/// Upper bound on the work in one turn. It exceeds [`TURN_WORK`] because each phase has its own
/// share of the budget and may overshoot it by one operation.
const WORK_MAX: usize = 4 * TURN_WORK;

fn limits() -> Limits {
    Limits {
        turn_work: TURN_WORK,
        ..Limits::default()
    }
}

/// Runs one turn and asserts that its work stays within `WORK_MAX`.
fn short_turn(w: &mut TestShard) -> Next {
    let next = w.turn();
    let work = w.work();
    assert!(work <= WORK_MAX, "a turn with {work} units of work");
    next
}

/// Publishes `count` numbered messages of `len` bytes and waits for a PONG, without running the
/// other shards.
fn publish_from(s: &mut Shards, publisher: Conn, count: usize, len: usize) {
    let body = |n: usize| format!("{n:05}{}", "x".repeat(len - 5));
    let lines = (0..count).map(|n| format!("PUB foo {len}\r\n{}\r\n", body(n)));
    let shard = s.test_shard(publisher.0);
    shard.add_input(publisher.1, lines.collect::<String>() + "PING\r\n");
    shard.run_until_idle();
    assert_eq!(s.received(publisher), "PONG\r\n");
}

/// Extracts the sequence number from each received message.
fn numbers(got: &str) -> Vec<usize> {
    let bodies = got.split("\r\n").skip(1).step_by(2);
    bodies
        .filter_map(|body| body.get(..5)?.parse().ok())
        .collect()
}

#[test]
fn operations_wait_for_earlier_messages_over_several_turns() {
    const MESSAGES: usize = 100;
    let mut s = Shards::with(2, 8, limits());
    let publisher = s.connect(0, "");
    let wide = s.connect(1, "");
    s.send(
        wide,
        (0..300)
            .map(|n| format!("SUB foo {n}\r\n"))
            .collect::<String>(),
    );
    let [pinging, leaving, closing, joining] = [0; 4].map(|_| s.connect(1, ""));
    s.send(pinging, "SUB foo 1\r\n");
    s.send(leaving, "SUB foo 1\r\n");
    s.send(closing, "SUB foo 1\r\n");
    publish_from(&mut s, publisher, MESSAGES, 5);

    let shard = s.test_shard(1);
    shard.add_input(pinging.1, "PING\r\n");
    shard.add_input(leaving.1, "UNSUB 1\r\nPING\r\n");
    shard.add_input(joining.1, "SUB foo 1\r\nPING\r\n");
    shard.socket(closing.1).is_finished = true;
    let mut turns = 0;
    while !shard.received(pinging.1).ends_with("PONG\r\n") {
        short_turn(shard);
        turns += 1;
    }
    assert!(turns > 20, "{turns} turns");
    shard.run_until_idle();
    let all: Vec<usize> = (0..MESSAGES).collect();
    assert_eq!(shard.ended(closing.1), Some(CloseReason::ClientClosed));
    for conn in [leaving, closing] {
        let got = s.received(conn);
        assert_eq!(numbers(&got), all, "{got}");
    }
    assert_eq!(s.received(joining), "PONG\r\n");
    assert_eq!(s.received(wide).matches("MSG").count(), 300 * MESSAGES);
}

/// Other clients of the shard are served while a message from another shard is delivered.
#[test]
fn message_from_another_shard_is_delivered_in_steps() {
    let mut s = Shards::with(2, 8, limits());
    let publisher = s.connect(0, "");
    let readers: Vec<Conn> = (0..200).map(|_| s.connect(1, "")).collect();
    for (n, &reader) in readers.iter().enumerate() {
        // Half of the clients are the only members of a queue group.
        let queue = if n % 2 == 0 {
            String::new()
        } else {
            format!("q{n} ")
        };
        s.send(reader, format!("SUB foo {queue}1\r\n"));
    }
    let (other, joining) = (s.connect(1, ""), s.connect(1, ""));
    s.send(other, "SUB bar 1\r\n");
    publish_from(&mut s, publisher, 2, 5000);

    let shard = s.test_shard(1);
    let mut turns = 0;
    while shard.engine.stats().out_msgs < 100 {
        shard.add_input(other.1, "PUB bar 1\r\nx\r\n");
        short_turn(shard);
        turns += 1;
        assert_eq!(shard.engine.stats().in_msgs, turns);
    }
    assert!(turns > 5, "{turns} turns");
    // A confirmed message is delivered before an UNSUB, and a new subscription does not get it.
    let last = readers[readers.len() - 2];
    shard.add_input(last.1, "UNSUB 1\r\nPING\r\n");
    shard.add_input(joining.1, "SUB foo 1\r\nPING\r\n");
    while short_turn(shard) == Next::Again {}
    s.run_until_idle();
    for reader in readers {
        let got = s.received(reader);
        assert_eq!(numbers(&got), [0, 1], "{reader:?}");
        assert_eq!(got.ends_with("PONG\r\n"), reader == last);
    }
    assert_eq!(s.received(joining), "PONG\r\n");
}

#[test]
fn queue_groups_are_served_in_steps() {
    let mut w = TestShard::with(limits());
    let members: Vec<_> = (0..200).map(|_| w.connect()).collect();
    for (n, &member) in members.iter().enumerate() {
        w.send(member, format!("SUB foo q{n} 1\r\n"));
    }
    let (publisher, new) = (w.connect(), w.connect());
    let publish = format!("PUB foo 5000\r\n{}\r\n", "x".repeat(5000));
    w.add_input(publisher, publish + "PING\r\n");
    while w.engine.stats().out_msgs < 50 {
        short_turn(&mut w);
    }
    // The only member of a group leaves, and another client takes its place.
    let last = members.len() - 1;
    assert_eq!(w.connection(members[last]).traffic.out_msgs, 0);
    w.add_input(new, format!("SUB foo q{last} 1\r\nPING\r\n"));
    while w.received(new).is_empty() {
        short_turn(&mut w);
    }
    w.add_input(members[last], "UNSUB 1\r\n");
    while short_turn(&mut w) == Next::Again {}
    assert_eq!(w.received(publisher), "PONG\r\n");
    assert_eq!(w.received(members[last]), "");
    for key in members[..last].iter().copied().chain([new]) {
        assert_eq!(w.received(key).matches("MSG foo 1 5000").count(), 1);
    }
}

/// Returns a SUB for each combination of `a` and `*` that matches `a.a.a.a.a.a.a.a.a.a`.
fn patterns() -> impl Iterator<Item = String> {
    (0..1024).map(|n| {
        let tokens = (0..10).map(|bit| if n >> bit & 1 == 0 { "a" } else { "*" });
        let pattern = tokens.collect::<Vec<_>>().join(".");
        format!("SUB {pattern} {n}\r\n")
    })
}

#[test]
fn receivers_are_searched_in_steps() {
    let mut w = TestShard::with(limits());
    let (reader, publisher, other) = (w.connect(), w.connect(), w.connect());
    w.send(reader, patterns().collect::<String>());
    let subject = ["a"; 10].join(".");
    // The second publisher waits for its turn.
    let second = w.connect();
    for key in [publisher, second] {
        w.add_input(
            key,
            format!("PUB {subject} 1\r\nx\r\nPUB {subject} 1\r\ny\r\nPING\r\n"),
        );
    }
    let mut turns = 0;
    let mut pongs = String::new();
    while pongs.is_empty() || w.received(second).is_empty() {
        w.add_input(other, "PING\r\n");
        short_turn(&mut w);
        assert_eq!(w.received(other), "PONG\r\n");
        pongs += &w.received(publisher);
        turns += 1;
        assert!(turns < 1000, "no end");
    }
    assert!(turns > 10, "{turns} turns");
    w.run_until_idle();
    assert_eq!(w.received(reader).matches("MSG").count(), 4 * 1024);
}

#[test]
fn receivers_on_two_shards_are_searched_in_steps() {
    let mut s = Shards::with(2, 8, limits());
    let (publisher, reader) = (s.connect(0, ""), s.connect(1, ""));
    s.send(reader, patterns().collect::<String>());
    let subject = ["a"; 10].join(".");
    let publish = |body: &str| format!("PUB {subject} 1\r\n{body}\r\n");
    let input = publish("x") + "PUB b 0\r\n\r\n" + &publish("y") + "PING\r\n";
    for shard in [0, 1] {
        if shard == 0 {
            s.test_shard(0).add_input(publisher.1, &input);
        }
        while short_turn(s.test_shard(shard)) == Next::Again {}
    }
    s.run_until_idle();
    assert_eq!(s.received(publisher), "PONG\r\n");
    let got = s.received(reader);
    let bodies = got
        .split("\r\n")
        .skip(1)
        .step_by(2)
        .filter(|b| !b.is_empty());
    let bodies: Vec<&str> = bodies.collect();
    assert_eq!(bodies, [["x"; 1024], ["y"; 1024]].concat());
}

/// Closing a publisher cancels its suspended subscriber lookup, even if its connection key is
/// reused.
#[test]
fn end_of_the_publisher_ends_its_search() {
    let mut w = TestShard::with(limits());
    let (reader, publisher) = (w.connect(), w.connect());
    w.send(reader, patterns().collect::<String>());
    let subject = ["a"; 10].join(".");
    w.add_input(publisher, format!("PUB {subject} 1\r\nx\r\n"));
    while !w.has_searches() {
        w.turn();
    }
    w.end_at_once(publisher, CloseReason::WriteError);
    let next = w.open();
    w.send(next, "PING\r\n");
    assert!(w.received(next).ends_with("PONG\r\n"));
    assert_eq!(w.received(reader), "");
    assert!(!w.has_searches());
}

#[test]
fn timers_of_many_connections_take_several_turns() {
    let mut w = TestShard::with(limits());
    let keys: Vec<_> = (0..200).map(|_| w.connect()).collect();
    for key in keys {
        w.send(key, "WRONG\r\n");
    }
    let sockets = |w: &TestShard| w.engine.parts.connections.iter_from(0).count();
    assert_eq!(
        sockets(&w),
        200,
        "the input of the clients is still discarded"
    );
    w.now = w.now + std::time::Duration::from_secs(1);
    short_turn(&mut w);
    assert!(
        (190..200).contains(&sockets(&w)),
        "{} are left",
        sockets(&w)
    );
    while short_turn(&mut w) == Next::Again {}
    assert_eq!(sockets(&w), 0);
}
