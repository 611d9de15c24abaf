//! Messages of many MiB, which the receivers on all shards share.

use gnatsd_support::{Server, heavy, on_shards, process, wait_until};

use super::LIMIT;

const BYTES: usize = 32 * 1024 * 1024;

/// Eight subscribers do not read until the message waits for all of them. The server must hold
/// it only once, and free it afterwards.
#[test]
fn large_message_is_held_once() {
    on_shards(&[1, 4], |driver, cores| {
        let _alone = heavy();
        let builder = Server::with(driver).cores(cores).monitor();
        let conf = format!(
            "max_payload: 32mb\nwrite_deadline: \"10m\"\n{}",
            super::NO_MOVES
        );
        let server = builder.conf(&conf).start();
        let mut readers = server.clients_on(&(0..8).map(|n| n % cores).collect::<Vec<_>>());
        for reader in &mut readers {
            reader.subscribe("large", 1);
        }
        let mut publisher = server.client_on(0);
        let before = server.rss_bytes();
        let payload: Vec<u8> = (0..BYTES).map(|at| (at % 251) as u8).collect();
        publisher.send(format!("PUB large {BYTES}\r\n"));
        publisher.send(&payload);
        publisher.send("\r\n");
        wait_until(LIMIT, "all deliveries", || server.varz()["out_msgs"] == 8);
        for reader in &mut readers {
            assert!(reader.message().payload == payload);
        }
        let grown = process::rss_peak_bytes(server.pid()) - before;
        assert!(grown < 3 * BYTES as u64 / 2, "{grown} bytes");
        wait_until(LIMIT, "free memory", || {
            server.rss_bytes() < before + BYTES as u64 / 4
        });
    });
}
