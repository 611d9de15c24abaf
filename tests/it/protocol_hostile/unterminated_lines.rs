//! Test case P4: endless protocol lines on 1000 connections, before and after CONNECT.

use gnatsd_support::{Server, both_drivers, process};

use super::wait_until_all_read;

const CONNECTIONS: usize = 1000;

/// Maximum server memory growth in bytes, allowing 8 KiB per connection.
const MEMORY_GROWTH_MAX: u64 = CONNECTIONS as u64 * 8 * 1024;

/// Protocol line prefixes for various operations.
const LINE_STARTS: [&str; 6] = [
    "SUB ",
    "PUB a ",
    "UNSUB ",
    "CONNECT {\"name\":\"",
    "PING",
    "INFO {\"x\":",
];

#[test]
fn memory_use_of_1000_connections() {
    both_drivers(|driver| {
        for is_connected in [false, true] {
            let server = Server::start(driver);
            let mut clients: Vec<_> = (0..CONNECTIONS).map(|_| server.bare_client()).collect();
            if is_connected {
                for client in &mut clients {
                    client.connect_quiet();
                }
            }
            let base = server.rss_bytes();
            // These lines have the maximum length.
            for (client, beginning) in clients.iter_mut().zip(LINE_STARTS.iter().cycle()) {
                client.send(beginning.to_string() + &"x".repeat(4096 - beginning.len()));
            }
            wait_until_all_read(&server);
            let held = server.rss_bytes().saturating_sub(base);
            // The lines are too long now. The server may close the connection before it receives
            // all data.
            let more = "x".repeat(32 * 1024);
            for client in &mut clients {
                let _ = client.try_send(&more);
            }
            for client in &mut clients {
                client.expect_last("-ERR 'maximum control line exceeded'\r\n");
            }
            let peak = process::rss_peak_bytes(server.pid()).saturating_sub(base);
            let state = if is_connected { "after" } else { "before" };
            println!(
                "P4: {CONNECTIONS} connections {state} CONNECT, RSS + {} KiB held, + {} KiB at most",
                held / 1024,
                peak / 1024
            );
            assert!(peak <= MEMORY_GROWTH_MAX, "RSS grew by {peak} bytes");
            server.bare_client().ping();
        }
    });
}
