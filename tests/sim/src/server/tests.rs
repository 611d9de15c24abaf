//! Tests of rules that need a rare order of events, or that concern fairness.

use gnatsd_core::engine::{EngineConfig, Lane};

use super::Server;
use crate::shared::{Pause, Step};
use crate::sockets::SocketId;

impl Server {
    /// Starts a server whose lanes hold one batch.
    fn small(shards: u16, turn_work: usize) -> Self {
        let mut config = EngineConfig::default();
        (config.limits.turn_work, config.info.headers) = (turn_work, true);
        let server = Server::new(shards, 1, config, None);
        server
            .shared
            .borrow_mut()
            .memory
            .record_operation(64 * 1024, false);
        server
    }

    /// Connects a client and waits until its first operations are in effect.
    fn client(&mut self, shard: usize, operations: &str) -> SocketId {
        let client = self.connect(shard, usize::MAX);
        self.send(client, "CONNECT {\"verbose\":false}\r\n");
        self.send(client, operations);
        self.rounds(20);
        client
    }

    /// Runs `count` turns of each shard in rotation.
    fn rounds(&mut self, count: usize) {
        for n in 0..count * self.shards.len() {
            self.turn(n % self.shards.len());
        }
    }

    /// Runs one shard until it sleeps.
    fn run_alone(&mut self, shard: usize) {
        assert!(
            (0..1_000).any(|_| !self.turn(shard)),
            "shard {shard} never sleeps"
        );
    }

    /// Returns how many messages with this subject a client has received.
    fn received(&self, client: SocketId, subject: &str) -> usize {
        let mut shared = self.shared.borrow_mut();
        let bytes = shared.sockets.all[client].to_client.make_contiguous();
        String::from_utf8_lossy(bytes)
            .matches(&format!("MSG {subject} "))
            .count()
    }
}

fn messages(subject: &str, len: usize, count: usize) -> String {
    format!("PUB {subject} {len}\r\n{}\r\n", "x".repeat(len)).repeat(count)
}

#[test]
fn message_is_forwarded_to_a_member_that_was_announced_with_it() {
    let mut server = Server::small(2, 1 << 21);
    let old = server.client(1, "SUB work q 1\r\nUNSUB 1 1\r\n");
    let new = server.client(0, "");
    server.send(new, "SUB other 1\r\n");
    server.run_alone(0);
    // Shard 1 has applied all interest changes, and is about to take messages.
    let take = Some(Pause::Step(Step::Take(0, Lane::Data.index())));
    let shard = &mut server.shards[1];
    assert!((0..100).any(|_| {
        shard.step();
        shard.pause == take
    }));
    server.send(new, "SUB work q 2\r\n");
    server.send(new, &messages("work", 0, 20));
    server.rounds(20);
    assert_eq!(
        server.received(old, "work") + server.received(new, "work"),
        20
    );
}

#[test]
fn room_for_a_forwarded_message_wakes_its_shard() {
    let mut server = Server::small(3, 1 << 21);
    let publisher = server.client(0, "");
    let old = server.client(1, "SUB work q 1\r\nUNSUB 1 1\r\n");
    server.client(2, "SUB work q 1\r\nSUB other 2\r\n");
    // This message fills the lane from shard 1 to shard 2.
    server.send(old, &messages("other", 0, 1));
    server.run_alone(1);
    server.send(publisher, &messages("work", 0, 20));
    server.run_alone(0);
    server.run_alone(1);
    assert!(server.shared.borrow().suspended[1].records);
    server.run_alone(2);
    assert!(server.shared.borrow().sleep[1].is_woken);
}

#[test]
fn shard_sleeps_although_nobody_uses_the_room_that_it_has_asked_for() {
    let mut server = Server::small(2, 1 << 21);
    let (publisher, other) = (server.client(0, "SUB local 1\r\n"), server.client(0, ""));
    server.client(1, "SUB work 1\r\n");
    server.send(publisher, &messages("work", 33 * 1024, 4));
    server.run_alone(0);
    assert!(server.shared.borrow().suspended[0].waits);
    // A failed write closes the publisher, although it is not read.
    server.shared.borrow_mut().sockets.all[publisher].kill();
    server.send(other, &messages("local", 0, 1));
    server.run_alone(0);
    assert!(
        server.shared.borrow().sockets.all[publisher]
            .ended
            .is_some()
    );
    server.run_alone(1);
    server.run_alone(0);
}

/// The requester's shard stands still at each of its steps while a responder subscribes.
#[test]
fn request_after_the_pong_of_its_responder_gets_no_503() {
    for steps in 0..20 {
        let mut server = Server::small(2, 1 << 21);
        let options = "CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}";
        let requester = server.client(0, &format!("{options}\r\nSUB inbox 1\r\n"));
        let responder = server.client(1, "");
        server.send(requester, &messages("other", 0, 1));
        (0..steps).for_each(|_| server.shards[0].step());
        server.send(responder, "SUB ask 1\r\nPING\r\n");
        server.run_alone(1);
        server.send(requester, "PUB ask inbox 0\r\n\r\n");
        server.rounds(20);
        let received = [
            server.received(responder, "ask"),
            server.received(requester, "inbox"),
        ];
        assert_eq!(received, [1, 0], "after {steps} steps");
    }
}

/// Lets clients of shard 0 publish faster than the lanes allow, to two subscribers on the shards in
/// `to`. Returns whether each subscriber gets at least a third as many messages as the other.
///
/// One message fills a batch. For two lanes it also uses up the share of the waiting connections,
/// and each lane has several publishers, so that one always waits.
fn is_shared_fairly(to: [usize; 2]) -> bool {
    let (turn_work, publishers) = if to[0] == to[1] {
        (1 << 20, 1)
    } else {
        (64 * 1024, 6)
    };
    let mut server = Server::small(3, turn_work);
    let pairs = [("a", to[0]), ("b", to[1])].map(|(subject, shard)| {
        (
            subject,
            server.client(shard, &format!("SUB {subject} 1\r\n")),
        )
    });
    let mut clients = Vec::new();
    for (subject, _) in pairs {
        clients.extend((0..publishers).map(|_| (subject, server.client(0, ""))));
    }
    for (subject, publisher) in clients {
        server.send(publisher, &messages(subject, 33 * 1024, 60));
    }
    server.run_alone(0);
    for _ in 0..40 {
        server.run_alone(1);
        server.run_alone(2);
        server.turn(0);
    }
    let [a, b] = pairs.map(|(subject, subscriber)| server.received(subscriber, subject));
    assert!(a + b >= 10);
    assert_eq!(server.shared.borrow().memory.excess, None);
    3 * a.min(b) >= a.max(b)
}

#[test]
fn waiting_publishers_share_a_lane() {
    assert!(is_shared_fairly([1, 1]));
}

#[test]
fn lanes_with_waiting_publishers_share_the_budget() {
    assert!(is_shared_fairly([1, 2]));
}
