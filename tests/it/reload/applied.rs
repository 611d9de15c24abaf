//! Options that a reload applies, and their effect on open connections.

use std::fs;
use std::net::{SocketAddr, TcpStream};

use gnatsd_support::{Authority, Driver, Server, TlsClient, both_drivers, wait_until};
use rustix::process::Signal;
use serde_json::Value;

use super::{RELOAD_TIMEOUT, RELOADED, reload, reload_fails};

/// Returns a configuration in which user `a` may subscribe to `subjects`.
fn user(subjects: &str) -> String {
    format!(
        "authorization {{ users: [ {{ user: a, password: p, \
         permissions: {{ publish: \">\", subscribe: [{subjects}] }} }} ] }}\n"
    )
}

const LOGIN: &str = r#"{"user":"a","pass":"p","name":"billing","verbose":false}"#;

#[test]
fn logins_of_open_connections_are_checked_again() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf(&user("x, y")).start();
        let mut client = server.login(LOGIN);
        client.send("SUB x 1\r\nSUB y 2\r\n");
        client.ping();
        let log = reload(&server, &user("x"));
        assert!(log.contains("Reloaded: authorization users"), "{log}");
        assert!(
            log.contains("Removed sub \"y\" for user \"a\" - not authorized"),
            "{log}"
        );
        client.expect("-ERR 'Permissions Violation for Subscription to \"y\" (sid 2)'\r\n");
        client.send("PUB y 1\r\n-\r\nPUB x 1\r\n+\r\n");
        client.expect("MSG x 1 1\r\n+\r\n");
        client.ping();

        let log = reload(&server, "authorization { user: b, password: q }\n");
        assert!(log.contains("Reloaded: authorization username"), "{log}");
        assert!(!log.contains(" = q"), "a password is in the log: {log}");
        client.expect_last("-ERR 'Authorization Violation'\r\n");
        let line = r#"Authorization Error - Name "billing", User "a""#;
        server.wait_log(line, RELOAD_TIMEOUT);
        server
            .login(r#"{"user":"b","pass":"q","verbose":false}"#)
            .ping();

        reload(&server, "authorization { token: t }\n");
        server.login(r#"{"auth_token":"t","verbose":false}"#).ping();
    });
}

#[test]
fn limits_apply_at_once() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .monitor()
            .conf("max_payload: 100\n")
            .start();
        let mut client = server.raw_client();
        let conf = "max_payload: 10; max_subscriptions: 1; ping_interval: 90; max_control_line: 99\n\
                    max_pending: 2mb; write_deadline: 3s; no_fast_producer_stall: true\n";
        let log = reload(&server, conf);
        for line in [
            "[INF] Reloaded: ping_interval = 1m30s\n",
            "[INF] Reloaded: max_control_line = 99\n",
            "[INF] Reloaded: max_payload = 10\n",
            "[INF] Reloaded: max_pending = 2097152\n",
            "[INF] Reloaded: max_subscriptions = 1\n",
            "[INF] Reloaded: write_deadline = 3s\n",
            "[INF] Reloaded: fast producers will not be stalled\n",
        ] {
            assert!(log.contains(line), "{line} is not in {log}");
        }
        let varz = server.varz();
        assert_eq!(varz["max_payload"], 10, "{varz}");
        assert_ne!(varz["config_load_time"], varz["start"], "{varz}");
        client.send("SUB a 1\r\nSUB b 2\r\n");
        client.expect("-ERR 'Maximum Subscriptions Exceeded'\r\n");
        server.raw_client().ping();
        let log = reload(&server, conf);
        assert!(!log.contains("Reloaded: "), "nothing has changed: {log}");
    });
}

#[test]
fn the_newest_surplus_connections_are_closed() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("").start();
        let mut clients: Vec<_> = (0..5).map(|_| server.raw_client()).collect();
        for client in &mut clients {
            client.ping();
        }
        let log = reload(&server, "max_connections: 2\n");
        assert!(
            log.contains("Closed 3 connections to fall within max_connections"),
            "{log}"
        );
        for client in clients.iter_mut().skip(2) {
            client.expect_last("-ERR 'Maximum Connections Exceeded'\r\n");
        }
        for client in clients.iter_mut().take(2) {
            client.ping();
        }
        let mut refused = server.bare_client();
        refused.expect_last("-ERR 'Maximum Connections Exceeded'\r\n");
        reload(&server, "max_connections: 3\n");
        server.raw_client().ping();
    });
}

#[test]
fn certificates_and_their_rules_apply_to_new_connections() {
    both_drivers(|driver| {
        let (first, second) = (Authority::new(), Authority::new());
        let mut builder = Server::with(driver);
        for (name, authority) in [("first", &first), ("second", &second)] {
            builder = authority
                .server()
                .files(builder, name)
                .file(&format!("{name}-ca.pem"), authority.pem());
        }
        let conf = |name: &str, verify: bool| {
            format!(
                "tls {{ cert_file: @DIR@/{name}-cert.pem, key_file: @DIR@/{name}-key.pem, ca_file: @DIR@/{name}-ca.pem, verify: {verify} }}\n"
            )
        };
        let server = builder.conf("").start();
        let mut plain = server.raw_client();
        let log = reload(&server, &conf("first", false));
        assert!(log.contains("Reloaded: tls = enabled"), "{log}");
        plain.ping();
        let mut old = server.tls_client(&TlsClient::new(&first).config());
        old.ping();

        reload(&server, &conf("second", false));
        old.ping();
        server.tls_client(&TlsClient::new(&second).config()).ping();
        assert_eq!(server.bare_client().info()["tls_verify"], Value::Null);

        reload(&server, &conf("second", true));
        assert_eq!(server.bare_client().info()["tls_verify"], true);
        let log = reload(&server, "debug: false");
        assert!(log.contains("Reloaded: tls = disabled"), "{log}");
        assert_eq!(server.raw_client().info()["tls_verify"], Value::Null);
        old.ping();
    });
}

#[test]
fn the_monitoring_port_is_replaced() {
    let server = Server::with(Driver::Epoll).conf("").start();
    let open = |conf: &str| {
        let log = reload(&server, conf);
        let (_, rest) = log
            .split_once("Starting http monitor on ")
            .unwrap_or_else(|| panic!("{log}"));
        let address = rest.lines().next().and_then(|line| line.parse().ok());
        let address: SocketAddr = address.expect("an address");
        TcpStream::connect(address).expect("an open port");
        address
    };
    let first = open("http: \"127.0.0.1:-1\"\n");
    let conf = format!("http: \"{}\"\nmax_payload: 9\n", server.address());
    reload_fails(&server, &conf, "Can't start monitoring");
    reload(&server, "");
    assert!(TcpStream::connect(first).is_err(), "the port is still open");
    open("http: \"127.0.0.1:-1\"\n");
}

#[test]
fn requests_during_a_reload_are_not_lost() {
    let server = Server::with(Driver::Epoll)
        .conf("max_payload: 1000\n")
        .start();
    for payload in 1..=30 {
        let mark = server.log_mark();
        server.signal(Signal::HUP);
        server.rewrite_conf(&format!("max_payload: {payload}\n"));
        server.signal(Signal::HUP);
        let line = format!("Reloaded: max_payload = {payload}\n");
        server.wait_log_since(mark, &line, RELOAD_TIMEOUT);
    }
    assert!(
        !server.log().contains("Failed to reload"),
        "{}",
        server.log()
    );
}

#[test]
fn flags_take_precedence_over_the_changed_file() {
    let server = Server::with(Driver::Epoll)
        .args(&["-D=false", "--user", "a", "--pass", "p"])
        .conf("debug: true\n")
        .start();
    let log = reload(
        &server,
        "debug: true; authorization { user: b, password: q }\n",
    );
    assert!(!log.contains("Reloaded: "), "{log}");
    server.login(LOGIN).ping();
}

#[test]
fn the_log_moves_to_another_file() {
    let server = Server::with(Driver::Epoll).conf("").start();
    let path = server.directory().join("new.log");
    server.rewrite_conf("log_file: \"@DIR@/new.log\"; logtime: false\n");
    let mark = server.log_mark();
    server.signal(Signal::HUP);
    wait_until(RELOAD_TIMEOUT, "the end of the reload", || {
        fs::read_to_string(&path).is_ok_and(|log| log.contains(RELOADED))
    });
    let log = fs::read_to_string(&path).expect("the new log");
    assert!(
        log.starts_with("[INF] ") || log.starts_with(&format!("[{}] [INF]", server.pid())),
        "{log}"
    );
    server.wait_log_since(mark, "Reloaded: log_file = ", RELOAD_TIMEOUT);
    assert!(!server.log()[mark..].contains(RELOADED), "{}", server.log());
}

#[test]
fn the_files_with_process_id_and_ports_are_written() {
    let server = Server::with(Driver::Epoll).conf("").start();
    reload(
        &server,
        "pid_file: \"@DIR@/pid\"; ports_file_dir: \"@DIR@\"\n",
    );
    let pid = fs::read_to_string(server.directory().join("pid")).expect("the pid file");
    assert_eq!(pid, server.pid().to_string(), "process id");
    let ports = server
        .directory()
        .join(format!("gnatsd_{}.ports", server.pid()));
    let text = fs::read_to_string(&ports).expect("the ports file");
    assert!(text.contains(&server.port().to_string()), "{text}");
    reload(&server, "");
    assert!(!ports.exists(), "the ports file was not removed");
}

#[test]
fn the_ports_file_names_the_schemes_in_use() {
    let authority = Authority::new();
    let builder = Server::with(Driver::Epoll).conf("");
    let server = authority.server().files(builder, "server").start();
    let path = format!("gnatsd_{}.ports", server.pid());
    let path = server.directory().join(path);
    let tls = "tls { cert_file: \"@DIR@/server-cert.pem\", key_file: \"@DIR@/server-key.pem\" }\n\
               ports_file_dir: \"@DIR@\"\n";
    // The ports stay open, and the tls block does not change.
    for (more, schemes) in [
        ("http: \"127.0.0.1:-1\"", ["\"tls://", "\"http://"]),
        ("https: \"127.0.0.1:-1\"", ["\"tls://", "\"https://"]),
        (
            "https: \"127.0.0.1:-1\"; allow_non_tls: true",
            ["\"nats://", "\"https://"],
        ),
    ] {
        reload(&server, &format!("{tls}{more}\n"));
        let text = fs::read_to_string(&path).expect("the ports file");
        for scheme in schemes {
            assert!(text.contains(scheme), "{more}: {text}");
        }
    }
}
