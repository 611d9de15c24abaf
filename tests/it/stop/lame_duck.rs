//! Lame duck mode: how clients learn of it, and when they are closed.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use gnatsd_support::{Driver, RawClient, Server, both_drivers, on_shards, wait_until};
use rustix::process::Signal;

use super::LIMIT;

fn start(driver: Driver, cores: usize, duration: &str, grace: &str) -> Server {
    let conf = format!("lame_duck_duration: \"{duration}\", lame_duck_grace_period: \"{grace}\"");
    Server::with(driver)
        .cores(cores)
        .conf(&conf)
        .monitor()
        .start()
}

/// Connects a client that supports asynchronous INFO updates.
fn client(server: &Server) -> RawClient {
    let mut client = server.bare_client();
    client.connect_with("{\"verbose\":false,\"pedantic\":false,\"protocol\":1}");
    client.ping();
    client
}

/// Reads the INFO that announces lame duck mode.
#[track_caller]
fn expect_announcement(client: &mut RawClient) {
    let line = client.line();
    assert!(
        line.starts_with("INFO {") && line.contains("\"ldm\":true"),
        "{line}"
    );
}

#[test]
fn clients_are_told_and_closed_one_by_one() {
    on_shards(&[1, 2], |driver, cores| {
        let mut server = start(driver, cores, "2s", "500ms");
        let mut clients: Vec<RawClient> = (0..10).map(|_| client(&server)).collect();
        let begin = Instant::now();
        server.signal(Signal::USR2);
        for client in &mut clients {
            expect_announcement(client);
        }
        assert!(
            TcpStream::connect(server.address()).is_err(),
            "no more clients"
        );
        assert_eq!(server.http("/healthz").status, 503);
        // Messages still arrive, also for a client that is closed soon.
        for client in &mut clients {
            client.send("SUB ldm 1\r\n");
            client.ping();
        }
        clients[0].send("PUB ldm 2\r\nhi\r\n");
        let mut closed: Vec<Duration> = std::thread::scope(|scope| {
            let read = |client: &mut RawClient| {
                assert_eq!(client.read_to_end(), b"MSG ldm 1 2\r\nhi\r\n");
                begin.elapsed()
            };
            let readers: Vec<_> = clients
                .iter_mut()
                .map(|c| scope.spawn(move || read(c)))
                .collect();
            readers
                .into_iter()
                .map(|reader| reader.join().expect("a reader"))
                .collect()
        });
        closed.sort_unstable();
        println!("closed after {closed:.1?}");
        assert!(
            closed[0] >= Duration::from_millis(500),
            "after the grace period: {closed:?}"
        );
        for pair in closed.windows(2) {
            assert!(
                pair[1] - pair[0] < Duration::from_secs(1),
                "spread evenly: {closed:?}"
            );
        }
        assert!(
            closed[9] - closed[0] > Duration::from_secs(1),
            "spread evenly: {closed:?}"
        );
        assert_eq!(server.wait_exit(LIMIT), Some(0), "{}", server.log());
    });
}

#[test]
fn server_without_clients_ends_at_once() {
    both_drivers(|driver| {
        let mut server = start(driver, 1, "1h", "1h");
        server.signal(Signal::USR2);
        assert_eq!(server.wait_exit(LIMIT), Some(0), "{}", server.log());
        server.wait_log("Entering lame duck mode, stop accepting new clients", LIMIT);
    });
}

#[test]
fn only_sigint_ends_the_lame_duck_mode() {
    both_drivers(|driver| {
        let mut server = start(driver, 1, "1h", "1h");
        let mut client = client(&server);
        server.signal(Signal::USR2);
        expect_announcement(&mut client);
        for signal in [Signal::USR2, Signal::TERM, Signal::HUP] {
            server.signal(signal);
        }
        server.wait_log(
            "Failed to reload server configuration: the server is about to end",
            LIMIT,
        );
        client.ping();
        assert_eq!(server.wait_exit(Duration::ZERO), None, "{}", server.log());
        server.signal(Signal::INT);
        client.expect_closed();
        assert_eq!(server.wait_exit(LIMIT), Some(0), "{}", server.log());
    });
}

/// Cluster peers must stop advertising a server in lame duck mode, so that their clients do not
/// connect to it.
#[test]
fn other_servers_leave_out_the_address() {
    both_drivers(|driver| {
        let cluster = |routes: &str| {
            format!("host: 127.0.0.1, cluster {{ listen: \"127.0.0.1:-1\", routes: [{routes}] }}")
        };
        let mut first = Server::with(driver).conf(&cluster("")).start();
        let port = first
            .wait_address("Listening for route connections on", LIMIT)
            .expect("a port");
        let route = format!("\"nats-route://127.0.0.1:{port}\"");
        let mut client = client(&first);
        let second = Server::with(driver).conf(&cluster(&route)).start();
        let update = client.line();
        assert!(update.contains(&second.address().to_string()), "{update}");
        let address = first.address().to_string();
        let is_known = || {
            second.bare_client().info()["connect_urls"]
                .to_string()
                .contains(&address)
        };
        wait_until(LIMIT, "the address of the first server", is_known);
        first.signal(Signal::USR2);
        expect_announcement(&mut client);
        wait_until(LIMIT, "the address to be left out", || !is_known());
        first.signal(Signal::INT);
        assert_eq!(first.wait_exit(LIMIT), Some(0), "{}", first.log());
    });
}
