//! Syslog servers as target of the log: formats, lost connections and servers that stall.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
use std::process::{Command, Output};

use gnatsd_support::{Driver, Server, both_drivers, reserve_port, wait_until};
use rustix::process::Signal;

use super::{
    LOG_TIMEOUT, REOPEN_IGNORED, assert_serves_and_stops, can_mount, in_mount_namespace,
    publish_numbers,
};

/// Shell command that mounts a test directory over `/dev` and `/var/run`, hiding the host's syslog
/// sockets.
const HIDE_DAEMON: &str = "mount --bind \"$0\" /var/run && mount --bind \"$0\" /dev";

/// Starts a server that logs to the syslog server at `address`.
fn start(driver: Driver, address: &str) -> Server {
    let server = Server::with(driver).args(&["-r", address]);
    server.logs_elsewhere().start()
}

/// Reads lines until one contains `text`, and returns it.
#[track_caller]
fn find_line(lines: impl BufRead, text: &str) -> String {
    let mut lines = lines.lines().map(|line| line.expect("a line in time"));
    let found = lines.find(|line| line.contains(text));
    found.unwrap_or_else(|| panic!("the connection ended before {text:?}"))
}

/// Normalizes a log line by replacing the process ID and host name with placeholders, and other
/// digits with `0`.
fn normalized(line: &str, server: &Server) -> String {
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let line = line.replace(&format!(" {host} "), " HOST ");
    let line = line.replace(&format!("[{}]", server.pid()), "[PID]");
    let digit = |c: char| if c.is_ascii_digit() { '0' } else { c };
    let (priority, rest) = line.split_once('>').unwrap();
    format!("{priority}>{}", rest.chars().map(digit).collect::<String>())
}

/// Asserts that a line has the format for remote syslog servers, with any time and UTC offset.
fn assert_network_format(line: &str, server: &Server) {
    let line = normalized(line, server);
    let (time, text) = line.split_at("<5>0000-00-00T00:00:00".len());
    assert_eq!(time, "<5>0000-00-00T00:00:00");
    let (offset, text) = text.split_once(' ').unwrap();
    assert!(["Z", "+00:00", "-00:00"].contains(&offset), "{line}");
    assert_eq!(text, format!("HOST gnatsd[PID]: {REOPEN_IGNORED}"));
}

#[track_caller]
fn assert_local_format(line: &str, priority: &str, server: &Server) {
    let line = normalized(line, server);
    let rest = line
        .strip_prefix(priority)
        .unwrap_or_else(|| panic!("{line}"));
    let (month, rest) = rest.split_at(3);
    assert!(month.chars().all(char::is_alphabetic), "{line}");
    let rest = rest.replacen("  0 ", " 00 ", 1);
    assert_eq!(rest, format!(" 00 00:00:00 gnatsd[PID]: {REOPEN_IGNORED}"));
}

fn accept(listener: &TcpListener) -> BufReader<TcpStream> {
    BufReader::new(gnatsd_support::accept(listener))
}

#[test]
fn udp() {
    both_drivers(|driver| {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(LOG_TIMEOUT)).unwrap();
        let mut server = start(driver, &format!("udp://{}", socket.local_addr().unwrap()));
        server.signal(Signal::USR1);
        let mut buffer = [0; 1000];
        let line = loop {
            let length = socket.recv(&mut buffer).expect("a line in time");
            // Each datagram is one line.
            let datagram = str::from_utf8(&buffer[..length]).unwrap();
            let line = datagram.strip_suffix('\n').unwrap();
            assert!(!line.contains('\n'), "{line}");
            if line.contains(REOPEN_IGNORED) {
                break line.to_owned();
            }
        };
        assert_network_format(&line, &server);
        // Nobody listens any more.
        drop(socket);
        for _ in 0..5 {
            server.signal(Signal::USR1);
            server.raw_client().ping();
        }
        assert_serves_and_stops(&mut server);
    });
}

#[test]
fn tcp_connection_is_made_again() {
    both_drivers(|driver| {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, reserve_port()));
        let listener = TcpListener::bind(address).unwrap();
        let mut server = start(driver, &format!("tcp://{address}"));
        let mut connection = accept(&listener);
        find_line(&mut connection, "Server is ready");
        server.signal(Signal::USR1);
        assert_network_format(&find_line(&mut connection, REOPEN_IGNORED), &server);

        // The syslog server disappears. What is logged meanwhile arrives when it is back.
        drop((connection, listener));
        server.signal(Signal::USR1);
        server.raw_client().ping();
        // A process that another test is starting can still have a copy of the old listener.
        let mut listener = None;
        wait_until(LOG_TIMEOUT, "a free port", || {
            listener = TcpListener::bind(address).ok();
            listener.is_some()
        });
        let listener = listener.unwrap();
        let mut connection = accept(&listener);
        find_line(&mut connection, REOPEN_IGNORED);

        // Without a syslog server, the server ends as usual.
        drop((connection, listener));
        server.signal(Signal::USR1);
        assert_serves_and_stops(&mut server);
    });
}

#[test]
fn syslog_server_that_reads_nothing_delays_nobody() {
    both_drivers(|driver| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut server = Server::with(driver)
            .args(&[
                "-DV",
                "-r",
                &format!("tcp://{}", listener.local_addr().unwrap()),
            ])
            .logs_elsewhere()
            .start();
        let mut client = server.raw_client();
        for first in (0..200_000).step_by(1000) {
            publish_numbers(&mut client, first..first + 1000);
        }
        // When it reads again, it learns how much is missing.
        let mut connection = accept(&listener);
        find_line(
            &mut connection,
            " log lines were lost: the log could not keep up",
        );
        assert_serves_and_stops(&mut server);
    });
}

#[test]
fn unix_socket() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let mut server = start(driver, &format!("unix://{}", path.display()));
        let stream: UnixStream = gnatsd_support::accept(&listener);
        server.signal(Signal::USR1);
        let line = find_line(BufReader::new(stream), REOPEN_IGNORED);
        assert_local_format(&line, "<5>", &server);
        assert_serves_and_stops(&mut server);
    });
}

#[test]
fn local_daemon() {
    both_drivers(|driver| {
        if !can_mount() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let socket = UnixDatagram::bind(directory.path().join("log")).unwrap();
        socket.set_read_timeout(Some(LOG_TIMEOUT)).unwrap();
        let server = Server::with(driver).args(&["-s"]).logs_elsewhere();
        let devices = directory.path().to_str().unwrap();
        let server = in_mount_namespace(server, HIDE_DAEMON, devices);
        let mut server = server.start();
        server.signal(Signal::USR1);
        let mut buffer = [0; 1000];
        let line = loop {
            let length = socket.recv(&mut buffer).expect("a line in time");
            let line = str::from_utf8(&buffer[..length]).unwrap();
            if let Some(line) = line.strip_suffix(&format!("{REOPEN_IGNORED}\n")) {
                break format!("{line}{REOPEN_IGNORED}");
            }
        };
        assert_local_format(&line, "<29>", &server);
        assert_serves_and_stops(&mut server);
    });
}

#[test]
fn missing_local_daemon_prevents_the_start() {
    if !can_mount() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with(Driver::Epoll).args(&["-s"]);
    let server = in_mount_namespace(server, HIDE_DAEMON, directory.path().to_str().unwrap());
    let failed = server.run_to_exit(LOG_TIMEOUT);
    let expected = " error connecting to syslog: \"Unix syslog delivery error\"\n";
    assert!(failed.log.ends_with(expected), "{}", failed.log);
    assert_eq!(failed.code, Some(1));
}

fn run(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gnatsd"));
    command
        .args(["-a", "127.0.0.1", "-p", "-1"])
        .args(arguments);
    command.output().expect("run the server")
}

/// An unusable syslog address must prevent startup. Since the log is not open, the error is
/// prefixed with only a timestamp.
#[test]
fn unusable_addresses_prevent_the_start() {
    let closed = SocketAddr::from((Ipv4Addr::LOCALHOST, reserve_port()));
    for (address, expected) in [
        (
            "foo://h:1".to_owned(),
            "error invalid network type: \"foo\"".to_owned(),
        ),
        (
            format!("tcp://{closed}"),
            format!(
                "error connecting to syslog: \"dial tcp {closed}: connect: connection refused\""
            ),
        ),
    ] {
        let output = run(&["-r", &address]);
        let stderr = String::from_utf8(output.stderr).unwrap();
        let (time, text) = stderr.split_at("2018/07/03 16:43:34 ".len());
        assert!(time.starts_with("20"), "{stderr}");
        assert_eq!(text, format!("{expected}\n"));
        assert_eq!(output.status.code(), Some(1));
    }
}

#[test]
fn check_of_a_file_finds_an_unusable_address() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("my.conf");
    std::fs::write(&path, "remote_syslog: 'foo://h:1'").unwrap();
    let output = run(&["-t", "-c", path.to_str().unwrap()]);
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(
        stderr.ends_with(" error invalid network type: \"foo\"\n"),
        "{stderr}"
    );
    assert_eq!(output.status.code(), Some(1));
}

/// A fatal error must cause a nonzero exit code when logging to syslog. gnatsd 1.2.0 exited with 0.
#[test]
fn fatal_errors_end_the_server_with_a_code() {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let busy = TcpListener::bind("127.0.0.1:0").unwrap();
    let syslog = format!("udp://{}", socket.local_addr().unwrap());
    let port = busy.local_addr().unwrap().port().to_string();
    let output = run(&["-r", &syslog, "-p", &port]);
    assert_eq!(output.status.code(), Some(1));
    let mut buffer = [0; 1000];
    socket.set_read_timeout(Some(LOG_TIMEOUT)).unwrap();
    loop {
        let length = socket.recv(&mut buffer).expect("the error in time");
        let line = str::from_utf8(&buffer[..length]).unwrap();
        if line.contains("address already in use") {
            assert!(line.starts_with("<2>"), "{line}");
            break;
        }
    }
}
