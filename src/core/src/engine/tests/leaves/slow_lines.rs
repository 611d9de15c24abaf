//! Leaves whose sockets stay full.

use super::*;
use crate::engine::Edge;
use crate::link::Pacing;

impl Server {
    fn pass_second(&mut self) {
        (0..=SERVERS).for_each(|it| self.0.test_shard(it).advance(millis(1000)));
        self.0.run_until_idle();
    }
}

#[test]
fn only_another_gnatsd_gets_receipts() {
    for (fields, receipts) in [(r#""via":true,"#, 2), ("", 0)] {
        let mut server = Server::with(config(), [remote()]);
        let hub = server.hub(fields, "");
        for length in [2000, 2000, 0] {
            server.pass_second();
            server.send(
                hub,
                &format!("LMSG a {length}\r\n{}\r\n", "x".repeat(length)),
            );
        }
        assert_eq!(server.0.received(hub).matches("+OK").count(), receipts);
    }
}

#[test]
fn shared_consumer_waits_only_for_a_leaf_that_reads() {
    for (pacing, receipt, waits) in [
        (Pacing::WhileRead, "+OK\r\n", true),
        (Pacing::WhileRead, "", false),
        (Pacing::Always, "", true),
    ] {
        let mut config = config();
        config.limits.pending_bytes_max = 100_000;
        config.limits.write_deadline = millis(60_000);
        let mut server = Server::with(config, []);
        let leaf = server.leaf("a", "", "LS+ a\r\n");
        server.0.set_room(leaf, 0);
        let shard = server.0.test_shard(0);
        let link = (0, shard.sockets.open());
        assert!(
            shard
                .engine
                .open_link(link.1, "$G", Pacing::Always, shard.now)
        );
        shard.engine.pace_link(link.1, pacing);
        shard.sockets.arm_read(link.1);
        for _ in 0..20 {
            server.send(link, &format!("PUB a 10000\r\n{}\r\n", "x".repeat(10_000)));
        }
        server.send(link, "PING\r\n");
        for _ in 0..4 {
            server.send(leaf, receipt);
            server.pass_second();
        }
        assert_eq!(
            server.0.received(link).is_empty(),
            waits,
            "{pacing:?} {receipt}"
        );
    }
}
