//! Tests of PINGs on a shard that is behind with the messages from other shards.

use super::lanes::{Conn, Shards};
use crate::engine::Limits;

const TURN_WORK: usize = 100_000;
const PONG: &str = "PONG\r\n";

/// Two shards. A message to `wide` crosses from the first to 300 subscriptions on the second.
struct Setup {
    shards: Shards,
    publisher: Conn,
    /// Client on the second shard.
    client: Conn,
}

impl Setup {
    fn new(subscriptions: &str) -> Self {
        let limits = Limits {
            turn_work: TURN_WORK,
            ..Limits::default()
        };
        let mut shards = Shards::with(2, 8, limits);
        let publisher = shards.connect(0, "");
        let wide = shards.connect(1, "");
        let client = shards.connect(1, r#""headers":true,"no_responders":true"#);
        let lines = (0..300).map(|n| format!("SUB wide {n}\r\n"));
        shards.send(wide, lines.collect::<String>());
        shards.send(client, subscriptions);
        Setup {
            shards,
            publisher,
            client,
        }
    }

    /// Handles the input of a client without running the other shard.
    fn send_alone(&mut self, conn: Conn, input: &str) {
        let shard = self.shards.test_shard(conn.0);
        shard.add_input(conn.1, input);
        shard.run_until_idle();
    }

    /// Fills one batch with the work of many turns, followed by `last`.
    fn publish_wide(&mut self, last: &str) {
        self.send_alone(self.publisher, &("PUB wide 1\r\nx\r\n".repeat(100) + last));
    }

    /// Sends a PING. Returns the number of turns until the PONG, and everything up to it.
    fn ping(&mut self) -> (usize, String) {
        let shard = self.shards.test_shard(1);
        shard.add_input(self.client.1, "PING\r\n");
        let mut got = String::new();
        for turns in 1..1000 {
            shard.turn();
            got += &shard.received(self.client.1);
            if got.contains(PONG) {
                return (turns, got);
            }
        }
        panic!("no PONG");
    }
}

#[test]
fn pong_without_subscriptions_overtakes_messages_but_a_publish_does_not() {
    let mut s = Setup::new("");
    let reader = s.shards.connect(1, "");
    s.shards.send(reader, "SUB wide 1\r\n");
    s.publish_wide("");
    s.publish_wide("");
    for _ in 0..3 {
        assert_eq!(s.ping(), (1, PONG.to_owned()));
    }
    s.send_alone(s.client, "PUB wide 1\r\ny\r\n");
    let expected = "MSG wide 1 1\r\nx\r\n".repeat(200) + "MSG wide 1 1\r\ny\r\n";
    assert_eq!(s.shards.received(reader), expected);
}

#[test]
fn pong_follows_a_message_in_the_current_batch_or_a_later_one() {
    const OWN: &str = "PUB a.b 1\r\ny\r\n";
    for pattern in ["a.b", "a.*", "*.>", "a.b queue"] {
        for batches in [[OWN, ""], ["", OWN]] {
            let mut s = Setup::new(&format!("SUB x 2\r\nSUB {pattern} 1\r\nSUB y 3\r\n"));
            batches.iter().for_each(|last| s.publish_wide(last));
            assert_eq!(s.ping().1, "MSG a.b 1 1\r\ny\r\nPONG\r\n", "{pattern}");
        }
    }
}

#[test]
fn pong_follows_the_rest_of_a_run_also_after_an_early_pong() {
    let mut s = Setup::new("SUB wide 1\r\n");
    s.publish_wide("");
    assert_eq!(s.ping().1, "MSG wide 1 1\r\nx\r\n".repeat(100) + PONG);

    let mut s = Setup::new("");
    s.publish_wide("");
    assert_eq!(s.ping().0, 1);
    s.send_alone(s.client, "SUB a 1\r\n");
    s.publish_wide("PUB a 1\r\ny\r\n");
    assert_eq!(s.ping().1, "MSG a 1 1\r\ny\r\nPONG\r\n");
}

#[test]
fn pong_follows_a_status_from_another_shard() {
    let mut s = Setup::new("SUB inbox 1\r\n");
    s.shards.send(s.publisher, "SUB help 1\r\nUNSUB 1 1\r\n");
    s.send_alone(s.client, &"PUB help inbox 0\r\n\r\n".repeat(2));
    // The first shard handles its own input first, and then finds nobody for the second request.
    s.publish_wide("");
    let (turns, got) = s.ping();
    assert!(turns > 1 && got.starts_with("HMSG inbox 1 "), "{got}");
}
