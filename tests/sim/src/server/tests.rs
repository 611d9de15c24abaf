//! Tests of rules that need a rare order of events, or that concern fairness. Each test runs the
//! correct engine and a mutant.

use gnatsd_core::engine::{EngineConfig, Lane, Mutant};

use super::Server;
use crate::shared::{Pause, Step};
use crate::sockets::SocketId;

impl Server {
    /// Starts a server whose lanes hold one batch.
    fn small(shards: u16, turn_work: usize, mutant: Option<Mutant>) -> Self {
        let mut config = EngineConfig::default();
        config.limits.turn_work = turn_work;
        let server = Server::new(shards, 1, config, mutant);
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
    let delivered = |mutant| {
        let mut server = Server::small(2, 1 << 21, mutant);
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
        server.received(old, "work") + server.received(new, "work")
    };
    assert_eq!(delivered(None), 20);
    assert!(delivered(Some(Mutant::StaleRechoice)) < 20);
}

#[test]
fn room_for_a_forwarded_message_wakes_its_shard() {
    let is_woken = |mutant| {
        let mut server = Server::small(3, 1 << 21, mutant);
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
        server.shared.borrow().sleep[1].is_woken
    };
    assert!(is_woken(None));
    assert!(!is_woken(Some(Mutant::NoForwardWake)));
}

/// Lets clients of shard 0 publish faster than the lanes allow, to two subscribers on the shards in
/// `to`. Returns whether each subscriber gets at least a third as many messages as the other.
///
/// One message fills a batch. For two lanes it also uses up the share of the waiting connections,
/// and each lane has several publishers, so that one always waits.
fn is_shared_fairly(to: [usize; 2], mutant: Option<Mutant>) -> bool {
    let (turn_work, publishers) = if to[0] == to[1] {
        (1 << 20, 1)
    } else {
        (64 * 1024, 6)
    };
    let mut server = Server::small(3, turn_work, mutant);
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
    println!("{mutant:?}: {a} and {b} messages");
    assert!(a + b >= 10);
    assert_eq!(server.shared.borrow().memory.excess, None);
    3 * a.min(b) >= a.max(b)
}

#[test]
fn waiting_publishers_share_a_lane() {
    assert!(is_shared_fairly([1, 1], None));
    assert!(!is_shared_fairly([1, 1], Some(Mutant::KeptTicket)));
}

#[test]
fn lanes_with_waiting_publishers_share_the_budget() {
    assert!(is_shared_fairly([1, 2], None));
    assert!(!is_shared_fairly([1, 2], Some(Mutant::FixedLaneOrder)));
}
