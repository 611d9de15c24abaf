//! Tests with several shards: which messages and interest changes they exchange.
//!
//! Every shard is idle before the next step of a test. The simulator in `tests/sim` tests how the
//! steps of several shards interleave.

use std::rc::Rc;

use super::sockets::LaneEnds;
use super::test_shard::{TestShard, config, millis, setup};
use crate::engine::{EngineConfig, Lane, Lanes, Limits, Move, Setup};
use crate::interest::ConnKey;
use crate::shard_set::ShardSet;

/// Maximum number of rounds to wait for the shards to go idle before failing the test.
const ROUNDS_MAX: usize = 10_000;

/// Server with several shards.
pub(super) struct Shards(Vec<TestShard>);

/// Shard number and key of a connection.
pub(super) type Conn = (usize, ConnKey);

impl Shards {
    pub(super) fn new(shards: u16, capacity: usize) -> Self {
        Shards::with(shards, capacity, Limits::default())
    }

    pub(super) fn with(shards: u16, capacity: usize, limits: Limits) -> Self {
        Shards::configured(shards, capacity, &EngineConfig { limits, ..config() })
    }

    pub(super) fn configured(shards: u16, capacity: usize, config: &EngineConfig) -> Self {
        Shards::create(shards, capacity, None, config)
    }

    /// Creates a server whose shard `cluster_shard` owns the routes to other servers.
    pub(super) fn in_cluster(shards: u16, cluster_shard: u16, config: &EngineConfig) -> Self {
        Shards::create(shards, 4, Some(cluster_shard), config)
    }

    fn create(
        shards: u16,
        capacity: usize,
        cluster_shard: Option<u16>,
        config: &EngineConfig,
    ) -> Self {
        let ends = LaneEnds::all(usize::from(shards), capacity);
        let moving = Rc::default();
        let test_shards = (0..).zip(ends).map(|(shard, ends)| {
            let mut test_shard = TestShard::from(Setup {
                shard,
                shards,
                cluster_shard,
                seed: 7 + u64::from(shard),
                ..setup(config.clone())
            });
            test_shard.sockets.ends = Some(ends);
            (test_shard.sockets.shard, test_shard.sockets.moving) = (shard, Rc::clone(&moving));
            test_shard
        });
        Shards(test_shards.collect())
    }

    pub(super) fn connect(&mut self, shard: usize, members: &str) -> Conn {
        (shard, self.0[shard].connect_with(members))
    }

    /// Runs all shards until none of them has anything to do.
    pub(super) fn run_until_idle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let before = self.transfers();
            for test_shard in &mut self.0 {
                test_shard.run_until_idle();
            }
            // A connection that waited for room continues in the next round.
            if self.transfers() == before {
                return;
            }
        }
        panic!("the engines do not come to rest");
    }

    /// Moves a connection to shard `to`. Returns its new place, or `None` if it has stayed.
    pub(super) fn move_to(&mut self, conn: Conn, to: u16) -> Option<Conn> {
        let mut members = self.0[conn.0].engine.members().into_iter();
        let member = members.find(|it| it.key == conn.1.0).expect("open");
        for shard in &mut self.0 {
            shard.engine.begin_moves(&[Move { member, to }]);
        }
        self.run_until_idle();
        assert!(self.0.iter().all(|shard| !shard.engine.is_moving()));
        let to = usize::from(to);
        Some((to, self.0[to].sockets.arrived.take()?))
    }

    pub(super) fn test_shard(&mut self, at: usize) -> &mut TestShard {
        &mut self.0[at]
    }

    pub(super) fn test_shards(&self) -> &[TestShard] {
        &self.0
    }

    fn transfers(&self) -> u64 {
        self.0[0]
            .sockets
            .ends
            .as_ref()
            .map_or(0, LaneEnds::transfers)
    }

    pub(super) fn send(&mut self, to: Conn, text: impl AsRef<[u8]>) {
        self.0[to.0].add_input(to.1, text);
        self.run_until_idle();
    }

    /// Simulates a connection failure, which the owning shard notices before it receives anything
    /// from other shards.
    pub(super) fn break_connection(&mut self, conn: Conn) {
        let test_shard = &mut self.0[conn.0];
        test_shard.socket(conn.1).is_broken = true;
        test_shard.run_until_idle();
    }

    pub(super) fn set_room(&mut self, conn: Conn, bytes: usize) {
        self.0[conn.0].set_room(conn.1, bytes);
    }

    pub(super) fn received(&mut self, from: Conn) -> String {
        self.0[from.0].received(from.1)
    }
}

#[test]
fn message_is_sent_once_to_each_interested_shard() {
    let mut s = Shards::new(3, 2);
    let publisher = s.connect(0, "");
    let here = s.connect(0, "");
    let (a, b) = (s.connect(1, ""), s.connect(1, ""));
    s.send(here, "SUB foo 1\r\n");
    s.send(a, "SUB foo 1\r\nSUB > 3\r\n");
    s.send(b, "SUB *.x 1\r\n");
    s.send(
        publisher,
        "PUB foo 2\r\nhi\r\nPUB foo re.ply 3\r\nyou\r\nPUB a.x 1\r\n!\r\nPUB bar 0\r\n\r\n",
    );
    assert_eq!(
        s.received(here),
        "MSG foo 1 2\r\nhi\r\nMSG foo 1 re.ply 3\r\nyou\r\n"
    );
    let got = s.received(a);
    assert_eq!(got.matches("MSG foo 1 2\r\nhi\r\n").count(), 1, "{got}");
    assert_eq!(
        got.matches("MSG foo 3 re.ply 3\r\nyou\r\n").count(),
        1,
        "{got}"
    );
    assert_eq!(got.matches("MSG").count(), 6, "{got}");
    assert_eq!(s.received(b), "MSG a.x 1 1\r\n!\r\n");
    assert_eq!(s.0[0].engine.stats().crossed_out, 4);
    assert_eq!(s.0[1].engine.stats().crossed_in, 4);
    assert_eq!(s.0[2].engine.stats().crossed_in, 0);
}

#[test]
fn removed_interest_stops_messages_from_other_shards() {
    let mut s = Shards::new(2, 1);
    let publisher = s.connect(0, "");
    let reader = s.connect(1, "");
    for subject in ["foo", "*"] {
        s.send(
            reader,
            format!("SUB {subject} 1\r\nSUB {subject} 2\r\nUNSUB 1\r\n"),
        );
        s.send(publisher, "PUB foo 0\r\n\r\n");
        assert_eq!(s.received(reader), "MSG foo 2 0\r\n\r\n");
        s.send(reader, "UNSUB 2\r\n");
        let before = s.0[0].engine.stats().crossed_out;
        s.send(publisher, "PUB foo 0\r\n\r\n");
        assert_eq!(s.0[0].engine.stats().crossed_out, before, "{subject}");
    }
    s.send(reader, "SUB foo 1\r\nSUB a.> q 2\r\n");
    s.0[1].finish(reader.1);
    s.run_until_idle();
    let before = s.0[0].engine.stats().crossed_out;
    s.send(publisher, "PUB foo 0\r\n\r\nPUB a.b 0\r\n\r\n");
    assert_eq!(s.0[0].engine.stats().crossed_out, before);
}

#[test]
fn headers_and_noncanonical_lines_reach_other_shards() {
    let mut s = Shards::new(2, 4);
    let publisher = s.connect(0, "\"headers\":true");
    let with = s.connect(1, "\"headers\":true");
    let without = s.connect(1, "");
    s.send(with, "SUB foo 1\r\n");
    s.send(without, "SUB foo 1\r\n");
    s.send(
        publisher,
        "HPUB foo re 12 14\r\nNATS/1.0\r\n\r\nhi\r\npub   foo  02\nyo\r\nHPUB foo 0 1\r\nx\r\n",
    );
    assert_eq!(
        s.received(with),
        "HMSG foo 1 re 12 14\r\nNATS/1.0\r\n\r\nhi\r\nMSG foo 1 02\r\nyo\r\nMSG foo 1 1\r\nx\r\n"
    );
    assert_eq!(
        s.received(without),
        "MSG foo 1 re 2\r\nhi\r\nMSG foo 1 02\r\nyo\r\nMSG foo 1 1\r\nx\r\n"
    );
}

#[test]
fn queue_group_spans_all_shards() {
    let mut s = Shards::new(3, 4);
    let publisher = s.connect(0, "");
    // Shard 1 has four members with two different patterns. The others have two members each.
    let members = [(0, 2), (1, 4), (2, 2)].map(|(shard, n)| (s.connect(shard, ""), n));
    for (member, n) in members {
        for sid in 0..n {
            let subject = if sid % 2 == 0 { "foo" } else { "*" };
            s.send(member, format!("SUB {subject} q {sid}\r\n"));
        }
    }
    let rounds = 4000;
    for _ in 0..rounds / 100 {
        s.send(publisher, "PUB foo 0\r\n\r\n".repeat(100));
    }
    let counts = members.map(|(member, _)| s.received(member).matches("MSG").count());
    assert_eq!(counts.iter().sum::<usize>(), rounds);
    for ((_, n), count) in members.iter().zip(counts) {
        let share = rounds * n / 8;
        assert!(count.abs_diff(share) < share / 5, "{counts:?}");
    }
}

#[test]
fn own_members_have_no_weight_without_echo() {
    let mut s = Shards::new(2, 4);
    let publisher = s.connect(0, "\"echo\":false");
    s.send(
        publisher,
        "SUB foo q 1\r\nSUB foo q 2\r\nSUB foo q 3\r\nSUB foo q 4\r\n",
    );
    let (here, there) = (s.connect(0, ""), s.connect(1, ""));
    s.send(here, "SUB foo q 1\r\n");
    s.send(there, "SUB foo q 1\r\n");
    s.send(publisher, "PUB foo 0\r\n\r\n".repeat(2000));
    let counts = [here, there].map(|c| s.received(c).matches("MSG").count());
    assert_eq!(counts[0] + counts[1], 2000);
    assert!(counts[0].abs_diff(1000) < 150, "{counts:?}");
    assert_eq!(s.received(publisher), "");
}

#[test]
fn no_responders_considers_all_shards() {
    let mut s = Shards::new(2, 4);
    let options = "\"headers\":true,\"no_responders\":true";
    let requester = s.connect(0, options);
    let responder = s.connect(1, "");
    s.send(requester, "SUB inbox 1\r\nPUB svc inbox 0\r\n\r\n");
    assert_eq!(
        s.received(requester),
        "HMSG inbox 1 35 35\r\nNATS/1.0 503\r\nNats-Subject: svc\r\n\r\n\r\n"
    );
    s.send(responder, "SUB svc q 1\r\n");
    s.send(requester, "PUB svc inbox 0\r\n\r\n");
    assert_eq!(s.received(requester), "");
    assert_eq!(s.received(responder), "MSG svc 1 inbox 0\r\n\r\n");
    s.send(responder, "PUB inbox 2\r\nok\r\n");
    assert_eq!(s.received(requester), "MSG inbox 1 2\r\nok\r\n");
}

#[test]
fn no_responders_is_sent_if_the_responder_has_just_left() {
    let options = "\"headers\":true,\"no_responders\":true";
    let status = "HMSG inbox 1 35 35\r\nNATS/1.0 503\r\nNats-Subject: svc\r\n\r\n\r\n";
    for (queue, shards) in [("", 2), ("q ", 2), ("q ", 3)] {
        let mut s = Shards::new(3, 4);
        let requester = s.connect(0, options);
        s.send(requester, "SUB inbox 1\r\n");
        let responders: Vec<Conn> = (1..shards).map(|shard| s.connect(shard, "")).collect();
        for &responder in &responders {
            s.send(responder, format!("SUB svc {queue}1\r\n"));
        }
        s.0[0].add_input(requester.1, "PUB svc inbox 0\r\n\r\n");
        s.0[0].run_until_idle();
        for responder in responders {
            s.break_connection(responder);
        }
        s.run_until_idle();
        assert_eq!(s.received(requester), status, "{queue}{shards}");
    }
}

#[test]
fn message_for_a_closed_member_is_forwarded() {
    let mut s = Shards::new(3, 4);
    let publisher = s.connect(0, "");
    let (gone, left) = (s.connect(1, ""), s.connect(2, ""));
    s.send(gone, "SUB foo q 1\r\n");
    s.send(left, "SUB foo q 1\r\nSUB foo plain\r\n");
    let n = 200;
    // The messages are already on their way to both shards when one member leaves.
    s.0[0].add_input(publisher.1, "PUB foo 0\r\n\r\n".repeat(n));
    s.0[0].run_until_idle();
    s.break_connection(gone);
    s.run_until_idle();
    let got = s.received(left);
    assert_eq!(got.matches("MSG foo 1 ").count(), n);
    assert_eq!(got.matches("MSG foo plain ").count(), n);
    assert!(s.0[1].engine.stats().rechosen > 0);
    // If no member is left, forwarding must end.
    s.0[0].add_input(publisher.1, "PUB foo 0\r\n\r\n");
    s.0[0].run_until_idle();
    s.break_connection(left);
    s.run_until_idle();
}

#[test]
fn full_lanes_pause_publishers_without_loss() {
    let mut s = Shards::new(2, 1);
    let publishers = [s.connect(0, ""), s.connect(0, "")];
    let other = s.connect(0, "");
    let reader = s.connect(1, "");
    s.send(reader, "SUB foo 1\r\n");
    let body = "x".repeat(1000);
    let n = 300;
    for publisher in publishers {
        let text = format!("PUB foo 1000\r\n{body}\r\n").repeat(n) + "PING\r\n";
        s.0[0].add_input(publisher.1, text);
    }
    s.0[0].run_until_idle();
    // The lane is full, because the other shard has not received anything yet.
    assert_eq!(s.received(publishers[0]), "");
    assert!(s.0[0].engine.stats().lane_stalls > 0);
    s.0[0].send(other.1, "PING\r\n");
    assert_eq!(s.received(other), "PONG\r\n");
    s.run_until_idle();
    assert_eq!(
        s.received(reader).matches("MSG foo 1 1000\r\n").count(),
        2 * n
    );
    for publisher in publishers {
        assert_eq!(s.received(publisher), "PONG\r\n");
    }
    // A new subscription also waits until the other shards can be told.
    s.0[1].add_input(reader.1, "SUB a 2\r\nPING\r\n");
    s.0[1].run_until_idle();
    s.0[1].add_input(reader.1, "SUB b 3\r\nPING\r\n");
    s.0[1].run_until_idle();
    assert_eq!(s.received(reader), "PONG\r\n");
    s.run_until_idle();
    assert_eq!(s.received(reader), "PONG\r\n");
}

/// The queue to a stalled shard is bounded in bytes, so it holds many small messages but only a few
/// large ones.
#[test]
fn lanes_are_limited_in_bytes() {
    for (len, lane_bytes_max) in [(100_000, 900_000), (1_000_000, 3_100_000)] {
        let mut s = Shards::new(2, 8);
        let (publisher, reader) = (s.connect(0, ""), s.connect(1, ""));
        s.send(reader, "SUB foo 1\r\n");
        let publish = format!("PUB foo {len}\r\n{}\r\n", "x".repeat(len));
        s.0[0].add_input(publisher.1, publish.repeat(20) + "PING\r\n");
        s.0[0].run_until_idle();
        let sent_bytes = s.0[0].engine.stats().crossed_out as usize * len;
        assert!(sent_bytes >= 2 * len && sent_bytes <= lane_bytes_max);
        s.run_until_idle();
        assert_eq!(s.received(publisher), "PONG\r\n");
        assert_eq!(s.received(reader).matches("MSG foo 1 ").count(), 20);
    }
}

#[test]
fn lagging_subscriber_throttles_publishers_on_other_shards() {
    let limits = Limits {
        pending_bytes_max: 400_000,
        ..Limits::default()
    };
    let mut s = Shards::with(2, 4, limits);
    let publisher = s.connect(0, "");
    let reader = s.connect(1, "");
    s.send(reader, "SUB foo 1\r\n");
    s.0[1].set_room(reader.1, 1000);
    let text = format!("PUB foo 1000\r\n{}\r\n", "x".repeat(1000));
    // Publish until the subscriber lags. It must accept some data, or it would count as stuck.
    let mut stalled = 0;
    for _ in 0..340 {
        s.send(publisher, &text);
        s.0[1].accept_bytes(reader.1, 100);
        s.run_until_idle();
        stalled = s.0[0].engine.stats().stalled_clients;
        if stalled > 0 {
            break;
        }
    }
    assert!(stalled > 0, "{} pending", s.0[1].pending(reader.1));
    s.0[0].add_input(publisher.1, "PING\r\n");
    s.0[0].run_until_idle();
    assert_eq!(s.received(publisher), "", "it waits");
    s.0[1].accept_bytes(reader.1, usize::MAX);
    s.run_until_idle();
    assert_eq!(s.received(publisher), "PONG\r\n", "it is told to go on");
    for test_shard in &mut s.0 {
        test_shard.advance(millis(100));
    }
    assert_eq!(s.0[1].engine.stats().slow_consumers, 0);
}

#[test]
fn earlier_messages_arrive_before_a_close() {
    let mut s = Shards::new(2, 4);
    let (publisher, reader) = (s.connect(0, ""), s.connect(1, ""));
    s.send(reader, "SUB foo 1\r\n");
    s.0[0].add_input(publisher.1, "PUB foo 2\r\nhi\r\nPING\r\n");
    s.0[0].run_until_idle();
    assert_eq!(s.received(publisher), "PONG\r\n");
    // The client closes its side, possibly because of the PONG, and keeps reading.
    s.0[1].finish(reader.1);
    assert_eq!(s.received(reader), "MSG foo 1 2\r\nhi\r\n");
}

/// Connects a client with 300 subscriptions, so that small batches cause many deliveries.
pub(super) fn reader_with_many_subscriptions(s: &mut Shards, shard: usize) -> Conn {
    let reader = s.connect(shard, "");
    let subs: String = (0..300).map(|n| format!("SUB foo {n}\r\n")).collect();
    s.send(reader, subs);
    reader
}

#[test]
fn expensive_batch_is_delivered_over_several_turns() {
    let limits = Limits {
        turn_work: 100_000,
        ..Limits::default()
    };
    let mut s = Shards::with(2, 8, limits);
    let (publisher, other) = (s.connect(0, ""), s.connect(1, ""));
    let reader = reader_with_many_subscriptions(&mut s, 1);
    let publishes: String = (0..60)
        .map(|n| format!("PUB foo 2\r\n{n:02}\r\n"))
        .collect();
    s.0[0].add_input(publisher.1, publishes + "PING\r\n");
    s.0[0].run_until_idle();
    assert_eq!(s.received(publisher), "PONG\r\n");
    // A SUB from another client is handled after all visible messages.
    s.0[1].add_input(other.1, "SUB x 1\r\n");
    s.0[1].run_until_idle();
    let got = s.received(reader);
    assert_eq!(
        got.matches("MSG").count(),
        60 * 300,
        "SUB takes what is visible"
    );

    let publishes: String = (0..60)
        .map(|n| format!("PUB foo 2\r\n{n:02}\r\n"))
        .collect();
    s.0[0].add_input(publisher.1, publishes + "PING\r\n");
    s.0[0].run_until_idle();
    let (mut turns, mut most, mut before) = (0, 0, s.0[1].engine.stats().out_msgs);
    let mut answered_after = 0;
    while s.0[1].engine.stats().crossed_in < 120 {
        s.0[1].add_input(other.1, "PUB x 2\r\nme\r\n");
        s.0[1].turn();
        turns += 1;
        answered_after += usize::from(s.received(other).contains("MSG x 1 2"));
        let out = s.0[1].engine.stats().out_msgs;
        most = most.max(out - before);
        before = out;
        assert!(turns < 1000, "no end");
    }
    // The limit is half of the work of a turn plus one message to all subscriptions. Each delivery
    // takes about 17 bytes.
    assert!(most < 50_000 / 14 + 600, "{most} deliveries in one turn");
    assert!(turns > 3, "{turns} turns");
    assert!(answered_after + 1 >= turns, "{answered_after} of {turns}");
    s.run_until_idle();
    let got = s.received(reader);
    for n in 0..300 {
        let line = format!("MSG foo {n} 2\r\n");
        let bodies: Vec<&str> = got
            .match_indices(&line)
            .map(|(at, _)| &got[at + line.len()..][..2])
            .collect();
        let want: Vec<String> = (0..60).map(|n| format!("{n:02}")).collect();
        assert_eq!(bodies, want, "sid {n}");
    }
}

#[test]
fn receiver_adjusts_the_batch_size() {
    let mut s = Shards::new(2, 8);
    let publisher = s.connect(0, "");
    let send_threshold_bytes =
        |s: &Shards| s.0[0].engine.parts.peers.batch_bytes_min(ShardSet::one(1));
    let first = send_threshold_bytes(&s);
    // A single subscription causes little work, so larger batches are requested.
    let narrow = s.connect(1, "");
    s.send(narrow, "SUB bar 1\r\n");
    let publishes = |subject: &str, count: usize| {
        format!("PUB {subject} 16\r\n{}\r\n", "x".repeat(16)).repeat(count)
    };
    s.send(publisher, publishes("bar", 1000));
    let grown = send_threshold_bytes(&s);
    assert!(grown > first, "{grown}");
    let wide: Vec<Conn> = (0..8)
        .map(|_| reader_with_many_subscriptions(&mut s, 1))
        .collect();
    s.send(publisher, publishes("foo", 1000));
    let shrunk = send_threshold_bytes(&s);
    assert!(shrunk < first / 2, "{shrunk}");
    assert_eq!(s.received(wide[0]).matches("MSG").count(), 300 * 1000);
    assert_eq!(s.received(narrow).matches("MSG").count(), 1000);
    s.send(publisher, publishes("bar", 1000));
    assert!(send_threshold_bytes(&s) > first);
}

#[test]
fn subscription_wakes_only_the_shard_of_the_streams() {
    for has_streams in [false, true] {
        let mut config = config();
        config.info.jetstream = has_streams;
        let mut s = Shards::configured(3, 8, &config);
        let client = s.connect(1, "");
        let shard = s.test_shard(1);
        shard.send(client.1, "SUB a 1\r\n");
        // Any batch in a lane for messages wakes its receiver.
        let wakes = [0, 2].map(|to| shard.sockets.room(to, Lane::Data) < 8);
        assert_eq!(wakes, [has_streams, false]);
    }
}
