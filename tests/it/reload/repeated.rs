//! Memory, file descriptors and threads after many reloads in a row.

use gnatsd_support::{
    Authority, RawClient, Server, both_drivers, heavy, long, process, wait_until,
};

use super::{RELOAD_TIMEOUT, reload};

/// Configurations that the test cycles through. They differ in users, permissions, TLS, monitoring
/// port and file paths.
const CONFIGURATIONS: [&str; 3] = [
    "authorization { users: [{user: a, password: p, permissions: {subscribe: [x, y]}}] }\n\
     http: \"127.0.0.1:-1\"; pid_file: \"@DIR@/pid\"\n",
    "authorization { user: a, password: p }\n\
     tls { cert_file: \"@DIR@/server-cert.pem\", key_file: \"@DIR@/server-key.pem\" }\n",
    "max_payload: 1000; ports_file_dir: \"@DIR@\"\n",
];
/// Number of times each configuration is loaded before measuring starts.
const WARM_UP: usize = 10;
/// Maximum server memory growth in bytes. Some growth is expected, because the allocator retains
/// freed memory.
const GROWTH_MAX: u64 = 8 * 1024 * 1024;

#[test]
fn reloads_leave_no_memory_and_no_descriptors() {
    both_drivers(|driver| {
        let _heavy = heavy();
        let rounds: usize = long(10, 334);
        let authority = Authority::new();
        let builder = Server::with(driver).cores(2).conf("");
        let server = authority.server().files(builder, "server").start();
        let mut clients: Vec<RawClient> = (0..20)
            .map(|_| {
                let mut client = server.login(r#"{"user":"a","pass":"p","verbose":false}"#);
                client.subscribe("x", 1);
                client
            })
            .collect();
        let reload_all = |rounds: usize| {
            for _ in 0..rounds {
                for conf in CONFIGURATIONS {
                    reload(&server, conf);
                }
            }
        };
        let figures = || (server.fd_count(), process::thread_count(server.pid()));
        reload_all(WARM_UP);
        let ((descriptors, threads), memory) = (figures(), server.rss_bytes());
        reload_all(rounds);
        // The threads of the last reload end soon after it.
        wait_until(
            RELOAD_TIMEOUT,
            "the descriptors and threads of the start",
            || {
                let now = figures();
                now.0 <= descriptors && now.1 <= threads
            },
        );
        let growth = server.rss_bytes().saturating_sub(memory);
        println!(
            "reload {}: {} reloads in a row, {} KiB more memory, {descriptors} descriptors, {threads} threads",
            driver.name(),
            rounds * CONFIGURATIONS.len(),
            growth / 1024,
        );
        assert!(
            growth <= GROWTH_MAX,
            "{growth} bytes more after {rounds} rounds"
        );
        for client in &mut clients {
            client.ping();
        }
    });
}
