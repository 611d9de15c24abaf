//! Tests of stopping shards: what clients still receive, and how long the shards wait for them.

use std::time::Duration;

use super::lanes::{Conn, Shards};
use super::test_shard::millis;
use crate::client::CloseReason;
use crate::engine::{Next, STOP_MAX};

impl Shards {
    /// Tells all shards to stop, without running them.
    fn begin_stop(&mut self) {
        for at in 0..self.test_shards().len() {
            let shard = self.test_shard(at);
            shard.engine.stop(shard.now);
        }
    }

    /// Runs all shards for up to `time`. Returns whether they all stopped.
    fn run_stop(&mut self, time: Duration) -> bool {
        let count = self.test_shards().len();
        let mut is_stopped = vec![false; count];
        for _ in 0..=time.as_millis() {
            // Several turns fit into a millisecond.
            for _ in 0..20 {
                for (at, is_stopped) in is_stopped.iter_mut().enumerate() {
                    *is_stopped = *is_stopped || self.test_shard(at).turn() == Next::Stop;
                }
            }
            if is_stopped.iter().all(|&is_stopped| is_stopped) {
                return true;
            }
            for at in 0..count {
                let shard = self.test_shard(at);
                shard.now = shard.now + millis(1);
            }
        }
        false
    }

    #[track_caller]
    fn assert_closed(&mut self, conn: Conn) {
        let socket = self.test_shard(conn.0).socket(conn.1);
        assert_eq!(socket.ended, Some(CloseReason::ServerShutdown));
        assert!(socket.is_sending_finished, "the client sees the end");
    }
}

#[test]
fn messages_between_shards_arrive_and_later_input_is_ignored() {
    for shards in 1..4 {
        let mut s = Shards::new(shards, 1);
        let (publisher, reader) = (s.connect(0, ""), s.connect(usize::from(shards) - 1, ""));
        s.send(reader, "SUB foo 1\r\n");
        let shard = s.test_shard(0);
        shard.add_input(publisher.1, "PUB foo 1\r\na\r\nPING\r\n");
        shard.turn();
        assert_eq!(shard.received(publisher.1), "PONG\r\n");
        s.begin_stop();
        let shard = s.test_shard(0);
        shard.add_input(publisher.1, "PUB foo 1\r\nb\r\nPING\r\n");
        assert!(s.run_stop(Duration::ZERO), "{shards} shards");
        assert_eq!(s.received(reader), "MSG foo 1 1\r\na\r\n");
        assert_eq!(s.received(publisher), "");
        s.assert_closed(reader);
        s.assert_closed(publisher);
    }
}

#[test]
fn shards_wait_for_one_that_has_not_begun_to_stop() {
    let mut s = Shards::new(3, 1);
    let (publisher, reader) = (s.connect(0, ""), s.connect(2, ""));
    s.send(reader, "SUB foo 1\r\n");
    for at in [1, 2] {
        let shard = s.test_shard(at);
        shard.engine.stop(shard.now);
    }
    assert!(!s.run_stop(millis(100)), "shard 0 is running");
    let shard = s.test_shard(0);
    shard.add_input(publisher.1, "PUB foo 1\r\na\r\nPING\r\n");
    shard.turn();
    assert_eq!(shard.received(publisher.1), "PONG\r\n");
    shard.engine.stop(shard.now);
    assert!(s.run_stop(Duration::ZERO));
    assert_eq!(s.received(reader), "MSG foo 1 1\r\na\r\n");
}

/// During shutdown, a message is still forwarded to another shard if its chosen queue group member
/// has left.
#[test]
fn forwarded_messages_arrive() {
    let mut s = Shards::new(4, 1);
    let publisher = s.connect(0, "");
    let members = [1, 2, 3].map(|shard| s.connect(shard, ""));
    for member in members {
        s.send(member, "SUB foo q 1\r\n");
    }
    let messages = "PUB foo 1\r\na\r\n".repeat(50) + "PING\r\n";
    let shard = s.test_shard(0);
    shard.add_input(publisher.1, messages);
    shard.turn();
    assert_eq!(shard.received(publisher.1), "PONG\r\n");
    for member in &members[..2] {
        let shard = s.test_shard(member.0);
        shard.socket(member.1).is_broken = true;
        shard.turn();
    }
    s.begin_stop();
    assert!(s.run_stop(millis(20)));
    assert_eq!(s.received(members[2]).matches("MSG").count(), 50);
}

/// Publishes 50 messages to a queue group after the other shards have sent their first stop
/// reports.
///
/// Two of the three members have left without the publisher's shard knowing.
#[test]
fn messages_forwarded_after_the_first_reports_arrive() {
    let mut s = Shards::new(4, 1);
    let publisher = s.connect(0, "");
    let members = [1, 2, 3].map(|shard| s.connect(shard, ""));
    for member in members {
        s.send(member, "SUB foo q 1\r\n");
    }
    for member in &members[..2] {
        let shard = s.test_shard(member.0);
        // This fills the lane, so the end of the member cannot be announced.
        shard.add_input(member.1, "SUB bar 2\r\n");
        shard.turn();
        shard.socket(member.1).is_broken = true;
        shard.turn();
    }
    for at in 1..4 {
        let shard = s.test_shard(at);
        shard.engine.stop(shard.now);
        shard.turn();
    }
    let shard = s.test_shard(0);
    shard.add_input(publisher.1, "PUB foo 1\r\na\r\n".repeat(50) + "PING\r\n");
    shard.turn();
    assert_eq!(shard.received(publisher.1), "PONG\r\n");
    shard.engine.stop(shard.now);
    // The last member's shard is always the first to continue.
    for _ in 0..20 {
        for at in [0, 3, 3, 3] {
            s.test_shard(at).turn();
        }
    }
    s.run_stop(millis(20));
    assert_eq!(s.received(members[2]).matches("MSG").count(), 50);
}

#[test]
fn shard_waits_while_a_client_receives_data() {
    let mut s = Shards::new(1, 0);
    let reader = s.connect(0, "");
    s.send(reader, "SUB foo 1\r\n");
    s.set_room(reader, 0);
    s.send(reader, format!("PUB foo 1000\r\n{:01000}\r\n", 0));
    s.begin_stop();
    for _ in 0..10 {
        assert!(!s.run_stop(millis(290)));
        s.set_room(reader, 50);
    }
    assert!(!s.run_stop(millis(290)));
    assert!(s.run_stop(millis(20)), "the client is stuck");
    assert_eq!(s.received(reader).len(), 500);
}

#[test]
fn stop_takes_a_limited_time() {
    let mut s = Shards::new(1, 0);
    let client = s.connect(0, "");
    s.test_shard(0).socket(client.1).unacknowledged_bytes = 1_000_000;
    s.begin_stop();
    for _ in 0..STOP_MAX.as_millis() / 100 - 1 {
        assert!(!s.run_stop(millis(99)), "the client makes progress");
        let socket = s.test_shard(0).socket(client.1);
        assert!(socket.is_sending_finished);
        socket.unacknowledged_bytes -= 1;
    }
    assert!(s.run_stop(millis(150)));
}

/// Input is drained during shutdown, because a client might not start reading until it has finished
/// writing.
#[test]
fn input_is_discarded_until_the_client_has_received_everything() {
    let mut s = Shards::new(1, 0);
    let client = s.connect(0, "");
    s.begin_stop();
    let shard = s.test_shard(0);
    shard.socket(client.1).unacknowledged_bytes = 1;
    shard.add_input(client.1, vec![b'x'; 10_000_000]);
    assert!(!s.run_stop(millis(100)));
    let socket = s.test_shard(0).socket(client.1);
    assert!(socket.incoming.is_empty() && !socket.is_cut);
    // The client closes its write side and still reads.
    socket.is_finished = true;
    assert!(!s.run_stop(millis(100)));
    let socket = s.test_shard(0).socket(client.1);
    assert!(!socket.is_cut);
    socket.unacknowledged_bytes = 0;
    assert!(s.run_stop(millis(2)));
}
