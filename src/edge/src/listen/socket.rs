//! Creates listening sockets that behave like those of Go.
//!
//! SO_REUSEPORT is not set, so that a second server on the same port fails. An unspecified address,
//! `0.0.0.0` or `::`, accepts IPv4 and IPv6.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};

use gnatsd_host::text::{bracketed, error_text, host_port};
use rustix::io::Errno;
use rustix::net::sockopt::socket_acceptconn;
use socket2::{Domain, Protocol, SockRef, Socket, Type};

/// Requested listen backlog. The kernel caps it at `net.core.somaxconn`.
const BACKLOG: i32 = i32::MAX;

/// Binds a socket to a host and port, which detects a conflict early. Port -1 selects a free port.
/// Connections are refused until [`listen`] is called.
///
/// # Errors
/// Returns the same message as Go, which scripts rely on: `listen tcp H:P: bind: address already in
/// use`.
pub fn bind(host: &str, port: i64) -> Result<TcpListener, String> {
    bind_with(host, port, false)
}

/// Binds a socket. `shares_port` sets SO_REUSEPORT.
fn bind_with(host: &str, port: i64, shares_port: bool) -> Result<TcpListener, String> {
    let shown = format!("{}:{port}", bracketed(host));
    let number = match port {
        -1 => 0,
        port => {
            u16::try_from(port).map_err(|_| format!("listen tcp: address {port}: invalid port"))?
        }
    };
    let bound = match resolve(host, number) {
        Some(address) if address.ip().is_unspecified() => bind_to_all(number, shares_port),
        Some(address) => bind_socket(address, false, shares_port),
        None => return Err(format!("listen tcp: lookup {host}: no such host")),
    };
    let socket = bound.map_err(|e| format!("listen tcp {shown}: bind: {}", error_text(&e)))?;
    Ok(socket.into())
}

/// Lets a socket from [`bind`] listen for connections.
///
/// # Errors
/// Returns an error if another socket has begun to listen on the same address.
pub fn listen(socket: &TcpListener) -> io::Result<()> {
    SockRef::from(socket).listen(BACKLOG)
}

/// Opens a replacement listener while `old` is still open.
///
/// `SO_REUSEPORT` is set temporarily if needed, so the addresses may overlap, like `127.0.0.1:4222`
/// and `0.0.0.0:4222`.
///
/// # Errors
/// Returns a Go-style message, like [`bind`].
pub fn listen_in_place_of(
    old: Option<&TcpListener>,
    host: &str,
    port: i64,
) -> Result<TcpListener, String> {
    let old = old.filter(|old| {
        old.local_addr()
            .is_ok_and(|at| i64::from(at.port()) == port)
    });
    // If the option cannot be set, binding reports that the port is in use.
    let share =
        |listener: &TcpListener, shares| drop(SockRef::from(listener).set_reuse_port(shares));
    if let Some(old) = old {
        share(old, true);
    }
    let new = bind_with(host, port, old.is_some()).and_then(|socket| {
        let refuse = |e| format!("listen tcp {}: {}", host_port(host, port), error_text(&e));
        listen(&socket).map_err(refuse).map(|()| socket)
    });
    if let Some(old) = old {
        for listener in new.iter().chain([old]) {
            share(listener, false);
        }
    }
    new
}

/// Returns whether `accept` failed because the listener was shut down. Also checks the socket's
/// state, since the error code alone is ambiguous.
pub fn is_shut_down(listener: &TcpListener, error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidInput && !socket_acceptconn(listener).unwrap_or(false)
}

/// Resolves a host name to a listen address. An empty name means all interfaces, as in Go.
fn resolve(host: &str, port: u16) -> Option<SocketAddr> {
    if host.is_empty() {
        return Some((Ipv4Addr::UNSPECIFIED, port).into());
    }
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let addresses: Vec<_> = (host, port).to_socket_addrs().ok()?.collect();
    let mut address = select_address(&addresses)?;
    // `::ffff:127.0.0.1` is an IPv4 address.
    address.set_ip(address.ip().to_canonical());
    Some(address)
}

/// Picks the listen address for a host name: the first IPv4 address, or else the first address.
///
/// This matches Go, and keeps a server on `localhost` reachable at `127.0.0.1` even if `/etc/hosts`
/// lists `::1` first.
fn select_address(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    let v4 = addresses.iter().find(|address| address.is_ipv4());
    v4.or(addresses.first()).copied()
}

/// Binds a socket to all IPv6 and IPv4 addresses. Falls back to IPv4 only if the machine has no
/// IPv6. Any other error fails the whole call, even if the port is in use in just one address
/// family.
fn bind_to_all(port: u16, shares_port: bool) -> io::Result<Socket> {
    bind_socket((Ipv6Addr::UNSPECIFIED, port).into(), true, shares_port).or_else(|error| {
        let error_number = Errno::from_io_error(&error);
        if matches!(error_number, Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL)) {
            bind_socket((Ipv4Addr::UNSPECIFIED, port).into(), false, shares_port)
        } else {
            Err(error)
        }
    })
}

fn bind_socket(address: SocketAddr, dual_stack: bool, shares_port: bool) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    if shares_port {
        socket.set_reuse_port(true)?;
    }
    if address.is_ipv6() {
        socket.set_only_v6(!dual_stack)?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use gnatsd_host::text::host_port;

    use super::*;
    use std::net::TcpStream;

    /// Asserts that a port cannot be bound again.
    #[track_caller]
    fn assert_in_use(host: &str, port: u16) {
        let error = bind(host, port.into()).unwrap_err();
        let address = host_port(host, port);
        assert_eq!(
            error,
            format!("listen tcp {address}: bind: address already in use")
        );
    }

    #[test]
    fn unspecified_host_binds_ipv4_and_ipv6() {
        // The machine may have no IPv6.
        let has_v6 = TcpListener::bind("[::1]:0").is_ok();
        for host in ["0.0.0.0", "", "::", "[::]"] {
            let bound = bind(host, -1).unwrap();
            let port = bound.local_addr().unwrap().port();
            listen(&bound).unwrap();
            TcpStream::connect(("127.0.0.1", port)).unwrap();
            if has_v6 {
                TcpStream::connect(("::1", port)).unwrap();
            }
            for host in ["0.0.0.0", "127.0.0.1"] {
                assert_in_use(host, port);
            }
        }
    }

    #[test]
    fn port_that_is_used_in_one_family_is_refused() {
        for other in ["127.0.0.1:0", "[::1]:0"] {
            let Ok(other) = TcpListener::bind(other) else {
                println!("no IPv6 here");
                continue;
            };
            let port = other.local_addr().unwrap().port();
            for host in ["0.0.0.0", "::"] {
                assert_in_use(host, port);
            }
        }
    }

    #[test]
    fn ipv4_address_can_be_written_as_ipv6() {
        let bound = bind("::ffff:127.0.0.1", -1).unwrap();
        let port = bound.local_addr().unwrap().port();
        listen(&bound).unwrap();
        TcpStream::connect(("127.0.0.1", port)).unwrap();
    }

    #[test]
    fn host_name_with_both_families_binds_ipv4() {
        let [v6, other_v6, v4, other_v4] =
            ["[::1]:1", "[::2]:1", "127.0.0.1:1", "127.0.0.2:1"].map(|a| a.parse().unwrap());
        assert_eq!(select_address(&[v6, v4, other_v4]), Some(v4));
        assert_eq!(select_address(&[v4, v6]), Some(v4));
        assert_eq!(select_address(&[v6, other_v6]), Some(v6));
        assert_eq!(select_address(&[]), None);
    }

    #[test]
    fn listener_that_was_shut_down_is_recognized() {
        let invalid = Errno::INVAL.into();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(!is_shut_down(&listener, &invalid));
        rustix::net::shutdown(&listener, rustix::net::Shutdown::Both).unwrap();
        assert!(is_shut_down(&listener, &listener.accept().unwrap_err()));
        assert!(!is_shut_down(&listener, &Errno::MFILE.into()));
    }

    #[test]
    fn error_texts() {
        assert_eq!(
            bind("127.0.0.1", 70000).unwrap_err(),
            "listen tcp: address 70000: invalid port"
        );
        assert_eq!(
            bind("no.such.host.invalid", 1).unwrap_err(),
            "listen tcp: lookup no.such.host.invalid: no such host"
        );
    }
}
