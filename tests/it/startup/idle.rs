//! CPU time of an idle server.

use std::thread;
use std::time::Duration;

use gnatsd_support::{Server, both_drivers, process};

/// Duration of each CPU usage measurement.
const MEASURED_TIME: Duration = Duration::from_secs(3);

/// Maximum CPU usage of an idle server, as a fraction of elapsed time.
const LOAD_MAX: f64 = 0.01;

/// A server must use almost no CPU once traffic stops, even with clients still connected.
#[test]
fn idle_server_uses_almost_no_cpu_time() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut clients: Vec<_> = (0..20).map(|_| server.raw_client()).collect();
        for client in &mut clients {
            client.send("SUB a 1\r\n");
            client.ping();
        }
        clients[0].send("PUB a 0\r\n\r\n".repeat(1000));
        clients[0].messages_until_pong();
        for client in &mut clients[1..] {
            assert_eq!(client.messages_until_pong().len(), 1000);
        }
        let load = process::lowest_load(server.pid(), LOAD_MAX, || thread::sleep(MEASURED_TIME));
        println!("idle: {:.2} % of a CPU", load * 100.0);
        assert!(load <= LOAD_MAX, "{load} of a CPU");
        for client in &mut clients {
            client.ping();
        }
    });
}
