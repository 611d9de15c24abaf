//! Connects to syslog servers.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;
use std::time::Duration;

use rustix::net::sockopt::set_tcp_user_timeout;

use crate::text::{SyslogAddress, error_text};

/// TCP connect timeout, per address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long sent data may go unacknowledged before the TCP connection is dropped, in milliseconds.
/// By default, the kernel takes about 15 minutes to give up on an unreachable server.
const ACKNOWLEDGE_TIMEOUT_MILLIS: u32 = 60_000;
/// Well-known socket paths for the local syslog daemon.
const DAEMON_PATHS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];

/// Socket connected to a syslog server.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) descriptor: OwnedFd,
    /// Whether this is a datagram socket, on which each write must contain exactly one line.
    pub(super) is_datagram: bool,
}

impl Socket {
    fn datagram(socket: impl Into<OwnedFd>) -> Self {
        Socket {
            descriptor: socket.into(),
            is_datagram: true,
        }
    }

    fn stream(socket: impl Into<OwnedFd>) -> Self {
        Socket {
            descriptor: socket.into(),
            is_datagram: false,
        }
    }
}

/// Connects to a syslog server. May block for several seconds.
///
/// # Errors
///
/// Returns an error message worded as in Go.
pub(super) fn dial(address: &SyslogAddress) -> Result<Socket, String> {
    match address {
        SyslogAddress::Local => dial_daemon(&DAEMON_PATHS.map(Path::new)),
        SyslogAddress::Udp(address) => dial_network("udp", address, |server| {
            let any: SocketAddr = match server {
                SocketAddr::V4(_) => ([0; 4], 0).into(),
                SocketAddr::V6(_) => ([0; 16], 0).into(),
            };
            let socket = UdpSocket::bind(any)?;
            socket.connect(server)?;
            Ok(Socket::datagram(socket))
        }),
        SyslogAddress::Tcp(address) => dial_network("tcp", address, |server| {
            let socket = TcpStream::connect_timeout(server, CONNECT_TIMEOUT)?;
            set_tcp_user_timeout(&socket, ACKNOWLEDGE_TIMEOUT_MILLIS)?;
            Ok(Socket::stream(socket))
        }),
        SyslogAddress::Unix(path) => match UnixStream::connect(path) {
            Ok(socket) => Ok(Socket::stream(socket)),
            Err(error) => Err(format!(
                "dial unix {}: connect: {}",
                path.display(),
                error_text(&error)
            )),
        },
    }
}

/// Connects to the local syslog daemon, trying each of `paths` in order.
fn dial_daemon(paths: &[&Path]) -> Result<Socket, String> {
    let datagram = |path: &&Path| {
        let socket = UnixDatagram::unbound().ok()?;
        socket.connect(path).ok()?;
        Some(Socket::datagram(socket))
    };
    let stream = |path: &&Path| UnixStream::connect(path).ok().map(Socket::stream);
    let socket = paths.iter().find_map(datagram);
    socket
        .or_else(|| paths.iter().find_map(stream))
        .ok_or_else(|| "Unix syslog delivery error".to_owned())
}

/// Resolves `host:port` and connects to the first address that works.
fn dial_network(
    network: &str,
    address: &str,
    connect: impl Fn(&SocketAddr) -> io::Result<Socket>,
) -> Result<Socket, String> {
    if address.is_empty() {
        return Err(format!("dial {network}: missing address"));
    }
    let Some((host, port)) = address.rsplit_once(':').filter(|_| !address.ends_with(']')) else {
        return Err(format!(
            "dial {network}: address {address}: missing port in address"
        ));
    };
    let Ok(port) = port.parse::<u16>() else {
        return Err(format!("dial {network}: address {port}: invalid port"));
    };
    // An address without a host means this machine, as in Go.
    let host = match host.trim_matches(['[', ']']) {
        "" => "localhost",
        host => host,
    };
    let not_found = || format!("dial {network}: lookup {host}: no such host");
    let mut servers = (host, port).to_socket_addrs().map_err(|_| not_found())?;
    let mut first_error = None;
    servers
        .find_map(|server| match connect(&server) {
            Ok(socket) => Some(socket),
            Err(error) => {
                let text = match error.kind() {
                    io::ErrorKind::TimedOut => "i/o timeout".to_owned(),
                    _ => format!("connect: {}", error_text(&error)),
                };
                first_error.get_or_insert(format!("dial {network} {server}: {text}"));
                None
            }
        })
        .ok_or_else(|| first_error.unwrap_or_else(not_found))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn connection_errors() {
        let closed_port = {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            listener.local_addr().unwrap().port()
        };
        for (address, expected) in [
            (
                format!("tcp://127.0.0.1:{closed_port}"),
                format!("dial tcp 127.0.0.1:{closed_port}: connect: connection refused"),
            ),
            (
                "unix:///nonexistent/log".to_owned(),
                "dial unix /nonexistent/log: connect: no such file or directory".to_owned(),
            ),
            (
                "tcp://127.0.0.1".to_owned(),
                "dial tcp: address 127.0.0.1: missing port in address".to_owned(),
            ),
            (
                "udp://127.0.0.1:99999".to_owned(),
                "dial udp: address 99999: invalid port".to_owned(),
            ),
            ("udp://".to_owned(), "dial udp: missing address".to_owned()),
        ] {
            let error = dial(&SyslogAddress::parse(&address).unwrap()).unwrap_err();
            assert_eq!(error, expected, "{address}");
        }
    }

    #[test]
    fn local_daemon_is_found_by_datagram_and_then_by_stream() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let (none, datagram, stream) = (path("none"), path("datagram"), path("stream"));
        let _datagram = UnixDatagram::bind(&datagram).unwrap();
        let _stream = std::os::unix::net::UnixListener::bind(&stream).unwrap();
        assert!(dial_daemon(&[&stream, &datagram]).unwrap().is_datagram);
        assert!(!dial_daemon(&[&none, &stream]).unwrap().is_datagram);
        assert_eq!(
            dial_daemon(&[&none]).unwrap_err(),
            "Unix syslog delivery error"
        );
    }
}
