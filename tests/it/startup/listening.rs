//! Addresses and ports on which the server listens.

use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use gnatsd_support::{Driver, FailedStart, RawClient, Server, both_drivers, http, reserve_port};

use super::{EXIT_TIMEOUT, LOG_TIMEOUT};

/// Checks that a server did not start because its port is in use.
#[track_caller]
fn assert_port_in_use(failed: &FailedStart, port: u16) {
    let text = format!(
        "[FTL] Error listening on port: 127.0.0.1:{port}, \"listen tcp 127.0.0.1:{port}: bind: address already in use\""
    );
    assert_eq!(failed.code, Some(1), "{}", failed.log);
    assert!(
        failed
            .log
            .lines()
            .last()
            .is_some_and(|line| line.ends_with(&text)),
        "{}",
        failed.log
    );
    println!("refused after {:.1?}", failed.took);
    assert!(!failed.log.contains("Listening"), "{}", failed.log);
}

#[test]
fn client_port_used_by_another_server() {
    both_drivers(|driver| {
        let first = Server::start(driver);
        let mut client = first.raw_client();
        let failed = Server::with(driver)
            .port(first.port())
            .run_to_exit(EXIT_TIMEOUT);
        assert_port_in_use(&failed, first.port());
        client.ping();
        first.raw_client().ping();
    });
}

#[test]
fn client_port_used_by_another_program() {
    both_drivers(|driver| {
        for host in [Ipv4Addr::LOCALHOST, Ipv4Addr::UNSPECIFIED] {
            let other = TcpListener::bind((host, 0)).unwrap();
            let port = other.local_addr().unwrap().port();
            let failed = Server::with(driver).port(port).run_to_exit(EXIT_TIMEOUT);
            assert_port_in_use(&failed, port);
        }
    });
}

#[test]
fn invalid_client_port() {
    both_drivers(|driver| {
        let failed = Server::with(driver)
            .args(&["-p", "70000"])
            .run_to_exit(EXIT_TIMEOUT);
        assert_eq!(failed.code, Some(1), "{}", failed.log);
        assert!(failed.log.contains("70000"), "{}", failed.log);
    });
}

#[test]
fn soft_limit_of_open_files_does_not_limit_connections() {
    both_drivers(|driver| {
        let server = Server::with(driver).ulimit_nofile_soft(64).start();
        let mut clients: Vec<RawClient> = (0..100).map(|_| server.raw_client()).collect();
        clients.iter_mut().for_each(RawClient::ping);
    });
}

#[test]
fn monitoring_port_in_use() {
    both_drivers(|driver| {
        let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = other.local_addr().unwrap().port();
        let failed = Server::with(driver)
            .args(&["-m", &port.to_string()])
            .run_to_exit(EXIT_TIMEOUT);
        let text = format!(
            "[FTL] Can't start monitoring: can't listen to the monitor port: listen tcp 127.0.0.1:{port}: bind: address already in use"
        );
        assert_eq!(failed.code, Some(1), "{}", failed.log);
        assert!(failed.log.contains(&text), "{}", failed.log);
    });
}

/// Sockets left behind by a killed server's clients must not keep a new server from binding the
/// port.
#[test]
fn client_port_can_be_reused_after_a_crash() {
    both_drivers(|driver| {
        let port = reserve_port();
        let mut server = Server::with(driver).port(port).start();
        for round in 0..3 {
            let mut clients: Vec<_> = (0..50).map(|_| server.raw_client()).collect();
            for client in &mut clients {
                client.send("SUB a 1\r\nPUB a 5\r\nhello\r\n");
            }
            server.kill();
            let start = Instant::now();
            server = Server::with(driver).port(port).start();
            server.bare_client().ping();
            println!("restart {round} on the port: {:.1?}", start.elapsed());
            for client in &mut clients {
                client.read_to_end();
            }
        }
    });
}

#[test]
fn default_address_accepts_ipv4_and_ipv6() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .without_default_args()
            .args(&["--driver", driver.name(), "-p", "-1", "-D"])
            .start();
        server.wait_log(
            &format!(
                "Listening for client connections on 0.0.0.0:{}",
                server.port()
            ),
            LOG_TIMEOUT,
        );
        let mut client = server.bare_client();
        client.ping();
        assert_eq!(client.info()["host"], "0.0.0.0");
        // The address must not have the form `::ffff:127.0.0.1`.
        assert_eq!(client.info()["client_ip"], "127.0.0.1");
        server.wait_log(
            &format!(
                "127.0.0.1:{} - cid:{} - Client connection created",
                client.local_port(),
                client.cid()
            ),
            LOG_TIMEOUT,
        );
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
            println!("no IPv6 here");
            return;
        }
        let mut client =
            RawClient::connect(SocketAddr::new(Ipv6Addr::LOCALHOST.into(), server.port()));
        client.ping();
        assert_eq!(client.info()["client_ip"], "::1");
        // Like gnatsd, the log shows the address without brackets.
        server.wait_log(
            &format!(
                "[DBG] ::1:{} - cid:{} - Client connection created",
                client.local_port(),
                client.cid()
            ),
            LOG_TIMEOUT,
        );
    });
}

#[test]
fn default_monitoring_address_accepts_ipv4_and_ipv6() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .without_default_args()
            .args(&["--driver", driver.name(), "-p", "-1", "-m", "-1"])
            .start();
        let port = server.wait_address("Starting http monitor on ", LOG_TIMEOUT);
        let port = port.expect("a monitoring port");
        for host in [
            IpAddr::from(Ipv4Addr::LOCALHOST),
            Ipv6Addr::LOCALHOST.into(),
        ] {
            if TcpListener::bind((host, 0)).is_err() {
                println!("no {host} here");
                continue;
            }
            assert_eq!(
                http::get((host, port).into(), "/healthz").status,
                200,
                "{host}"
            );
        }
    });
}

#[test]
fn unknown_monitoring_host() {
    both_drivers(|driver| {
        let failed = Server::with(driver)
            .conf("http: \"no.such.host.invalid:8222\"\n")
            .run_to_exit(EXIT_TIMEOUT);
        let text = "[FTL] Can't start monitoring: can't listen to the monitor port: \
                    listen tcp: lookup no.such.host.invalid: no such host";
        assert_eq!(failed.code, Some(1), "{}", failed.log);
        assert!(failed.log.contains(text), "{}", failed.log);
    });
}

#[test]
fn ipv6_address_accepts_no_ipv4() {
    both_drivers(|driver| {
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
            println!("no IPv6 here");
            return;
        }
        let server = Server::with(driver).args(&["-a", "::1"]).start();
        server.wait_log(
            &format!(
                "Listening for client connections on [::1]:{}",
                server.port()
            ),
            LOG_TIMEOUT,
        );
        let mut client =
            RawClient::connect(SocketAddr::new(Ipv6Addr::LOCALHOST.into(), server.port()));
        client.ping();
        // Another test may use the same port number with IPv4.
        if let Ok(stream) = TcpStream::connect((Ipv4Addr::LOCALHOST, server.port())) {
            stream
                .set_read_timeout(Some(Duration::from_secs(5)))
                .unwrap();
            let mut greeting = String::new();
            let _ = BufReader::new(stream).read_line(&mut greeting);
            let server_id = client.info()["server_id"].as_str().unwrap();
            assert!(!greeting.contains(server_id), "{greeting}");
        }
    });
}

/// The default client port must be 4222. If it is already in use, the test looks for it in the
/// error message instead.
#[test]
fn default_port_is_4222() {
    let server = Server::with(Driver::Epoll).without_default_args().args(&[
        "--driver",
        "epoll",
        "-a",
        "127.0.0.1",
    ]);
    match server.try_start(EXIT_TIMEOUT) {
        Ok(server) => assert_eq!(server.port(), 4222),
        Err(failed) => assert_port_in_use(&failed, 4222),
    }
}
