//! Limits of the memory that clients use.

mod bounds;
mod inputs;
mod with_stalled;

use std::time::Duration;

use gnatsd_support::{RawClient, Server, both_drivers, on_shards, wait_until};

/// Timeout for asynchronous state changes in the server.
const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn clients_with_the_most_memory_are_closed() {
    on_shards(&[1, 2], |driver, cores| {
        const CLIENTS: u64 = 40;
        let server = Server::with(driver)
            .cores(cores)
            .monitor()
            .conf("max_client_memory: 20mb\n")
            .start();
        assert_eq!(server.varz()["max_client_memory"], 20 << 20);
        let mut other = server.raw_client();
        other.send("SUB a 1\r\n");
        // Messages without their last bytes stay in memory.
        let input = "PUB a 1000000\r\n".to_owned() + &"x".repeat(900_000);
        let mut clients: Vec<RawClient> = (0..CLIENTS).map(|_| server.raw_client()).collect();
        for client in &mut clients {
            // The server may close the client before it has read everything.
            let _ = client.try_send(&input);
        }
        // 20 of them fit.
        let closed = || server.varz()["closed_for_memory"].as_u64().unwrap();
        wait_until(LIMIT, "enough clients are closed", || {
            closed() >= CLIENTS - 23
        });
        let varz = server.varz();
        assert!(closed() < CLIENTS - 15, "{varz}");
        assert!(varz["client_memory"].as_u64().unwrap() < 22 << 20, "{varz}");
        let connz = server.connz("state=closed&limit=1000").to_string();
        assert!(connz.contains("Maximum Client Memory Exceeded"), "{connz}");
        server.wait_log("This one uses the most", LIMIT);
        other.ping();
    });
}

#[test]
fn subscriptions_of_a_client_are_limited_in_bytes() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .monitor()
            .conf("max_subscription_bytes: 10kb\n")
            .start();
        let mut client = server.raw_client();
        let subject = "s".repeat(1000);
        let subs: String = (0..20)
            .map(|sid| format!("SUB {subject} {sid}\r\n"))
            .collect();
        client.send(subs + "PING\r\n");
        let got = client.read_until_pong();
        let error = "-ERR 'Maximum Subscriptions Exceeded: max_subscription_bytes'\r\n";
        let refused = got.matches(error).count();
        assert!((10..13).contains(&refused), "{got}");
        let varz = server.varz();
        assert_eq!(varz["refused_subscriptions"], refused, "{varz}");
        assert_eq!(varz["max_subscription_bytes"], 10 * 1024, "{varz}");
        server.raw_client().send("SUB a 1\r\n");
        client.ping();
    });
}
