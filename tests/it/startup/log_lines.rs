//! Format, order and levels of the log lines.

use std::fs;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use gnatsd_support::{Builder, Server, both_drivers, repeat_if_delayed, reserve_port};
use rustix::process::Signal;

use super::{EXIT_TIMEOUT, LOG_TIMEOUT, parse_log};

/// Waits until the server is ready and returns its `[INF]` log messages.
#[track_caller]
fn wait_info_texts(server: &Server) -> Vec<String> {
    server.wait_log("Server is ready", LOG_TIMEOUT);
    let lines = parse_log(&server.log());
    let shown = lines.into_iter().filter(|line| line.level == "INF");
    shown.map(|line| line.text).collect()
}

#[test]
fn log_of_a_start() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let expected = [
            format!("Starting nats-server version {}", env!("CARGO_PKG_VERSION")),
            "Git commit [not set]".to_owned(),
            format!(
                "Listening for client connections on 127.0.0.1:{}",
                server.port()
            ),
            "Server is ready".to_owned(),
        ];
        assert_eq!(wait_info_texts(&server), expected);
        // The log contains no warnings, errors or debug lines.
        let lines = parse_log(&server.log());
        assert!(
            lines.iter().all(|line| line.level == "INF"),
            "{}",
            server.log()
        );
    });
}

#[test]
fn monitor_is_logged_before_the_client_port() {
    both_drivers(|driver| {
        let server = Server::with(driver).monitor().start();
        let texts = wait_info_texts(&server);
        let at = |text: &str| texts.iter().position(|line| line.starts_with(text));
        let monitor = at(&format!(
            "Starting http monitor on {}",
            server.monitor_address()
        ));
        assert!(
            at("Git commit") < monitor && monitor < at("Listening for client"),
            "{texts:?}"
        );
    });
}

#[test]
fn debug_log_of_a_start_and_a_stop() {
    both_drivers(|driver| {
        let mut server = Server::with(driver).args(&["-D"]).start();
        let client = server.raw_client();
        let id = client.info()["server_id"].as_str().unwrap().to_owned();
        server.signal(Signal::INT);
        assert_eq!(server.wait_exit(EXIT_TIMEOUT), Some(0));
        server.wait_log("Server Exiting..", LOG_TIMEOUT);
        let lines = parse_log(&server.log());
        let peer = format!("127.0.0.1:{} - cid:{}", client.local_port(), client.cid());
        let expected = [
            ("INF", "Starting nats-server version ".to_owned()),
            ("INF", "Git commit [not set]".to_owned()),
            ("DBG", format!("Server id is {id}")),
            (
                "INF",
                "Listening for client connections on 127.0.0.1:".to_owned(),
            ),
            ("INF", "Server is ready".to_owned()),
            ("DBG", format!("{peer} - Client connection created")),
            ("DBG", "Trapped \"interrupt\" signal".to_owned()),
            ("INF", "Server Exiting..".to_owned()),
        ];
        let mut rest = lines.iter();
        for (level, text) in expected {
            let found = rest.any(|line| line.level == level && line.text.starts_with(&text));
            assert!(found, "[{level}] {text} in this place of\n{}", server.log());
        }
    });
}

#[test]
fn server_id_is_in_the_log_when_the_port_listens() {
    both_drivers(|driver| {
        repeat_if_delayed(Duration::from_millis(100), || {
            let port = reserve_port();
            let builder = Server::with(driver).port(port);
            let file = builder.path("server.log");
            let _server = builder.args(&["-D", "-l", &file]).start_without_waiting();
            // A pause between the attempts would give the log time to catch up.
            let begin = Instant::now();
            while TcpStream::connect(("127.0.0.1", port)).is_err() {
                assert!(begin.elapsed() < LOG_TIMEOUT, "the port does not listen");
            }
            let log = fs::read_to_string(&file).expect("a log file");
            assert!(log.contains("[DBG] Server id is "), "{log}");
        });
    });
}

#[test]
fn log_lines_contain_process_id_and_time() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        wait_info_texts(&server);
        for line in parse_log(&server.log()) {
            assert_eq!(line.pid, server.pid());
            let form: String = line
                .time
                .chars()
                .map(|c| if c.is_ascii_digit() { '0' } else { c })
                .collect();
            assert_eq!(form, "0000/00/00 00:00:00.000000", "{}", line.time);
        }
    });
}

#[test]
fn log_time_can_be_disabled() {
    both_drivers(|driver| {
        let by_flag: fn(Builder) -> Builder = |builder| builder.args(&["-T=false"]);
        let by_file: fn(Builder) -> Builder = |builder| builder.conf("logtime: false\n");
        for with in [by_flag, by_file] {
            let server = with(Server::with(driver)).start();
            wait_info_texts(&server);
            assert!(
                parse_log(&server.log())
                    .iter()
                    .all(|line| line.time.is_empty()),
                "{}",
                server.log()
            );
        }
    });
}

/// The trace log must show operations with passwords redacted. As in gnatsd 1.x, `->>` marks
/// incoming operations.
#[test]
fn trace_log_shows_operations_without_passwords() {
    both_drivers(|driver| {
        let server = Server::with(driver).args(&["-DV"]).start();
        let mut client = server.bare_client();
        client.send("CONNECT {\"verbose\":false,\"user\":\"u\",\"pass\":\"geheim\",\"auth_token\":\"geheim\"}\r\n");
        client.send("SUB foo 1\r\nPUB foo 5\r\nhello\r\nUNSUB 1\r\nPING\r\n");
        client.expect("MSG foo 1 5\r\nhello\r\nPONG\r\n");
        server.wait_log("<<- [PONG]", LOG_TIMEOUT);
        let log = server.log();
        let peer = format!(
            "[TRC] 127.0.0.1:{} - cid:{} - ",
            client.local_port(),
            client.cid()
        );
        let texts: Vec<_> = log
            .lines()
            .filter_map(|line| line.split_once(&peer))
            .map(|(_, text)| text)
            .collect();
        assert!(
            texts
                .first()
                .is_some_and(|text| text.starts_with("->> [CONNECT ")),
            "{log}"
        );
        let expected = [
            "->> [SUB foo 1]",
            "->> [PUB foo 5]",
            "->> MSG_PAYLOAD: [hello]",
            "<<- [MSG foo 1 5]",
            "->> [UNSUB 1]",
            "<-> [DELSUB 1]",
            "->> [PING]",
            "<<- [PONG]",
        ];
        assert_eq!(texts[1..], expected, "{log}");
        assert!(!log.contains("geheim"), "{log}");
    });
}
