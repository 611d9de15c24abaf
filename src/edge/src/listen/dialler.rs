//! Resolves the names of other servers, and opens connections to them.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use gnatsd_core::port::PortKind;
use gnatsd_core::quote::Printable;
use gnatsd_host::text::error_text;

use super::acceptor::{Accepted, ConnectionIds, prepare};

/// Time allowed for a TCP connection to open. Source: gnatsd 1.2.0.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the addresses of a host, at least one. Blocks, so call it on a dedicated thread.
///
/// # Errors
/// Returns a Go-style message, such as `dial tcp: lookup H: no such host`.
pub fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    let found = (host, port).to_socket_addrs().ok();
    let addresses: Vec<SocketAddr> = found.into_iter().flatten().collect();
    if addresses.is_empty() {
        let host = Printable(host.as_bytes());
        return Err(format!("dial tcp: lookup {host}: no such host"));
    }
    Ok(addresses)
}

/// Opens a TCP connection to a peer server. Blocks, so call it on a dedicated thread.
///
/// # Errors
/// Returns a Go-style message, such as `dial tcp H:P: connect: connection refused`.
pub fn connect(address: SocketAddr, ids: &ConnectionIds) -> Result<Accepted, String> {
    Ok(Accepted {
        stream: connect_within(address, CONNECT_TIMEOUT)?,
        cid: ids.next(),
        peer: address,
        kind: PortKind::Route,
        is_refused: false,
    })
}

/// Opens a TCP connection within `timeout`, and puts it into non-blocking mode.
///
/// # Errors
/// Returns the same messages as [`connect`].
pub fn connect_within(address: SocketAddr, timeout: Duration) -> Result<TcpStream, String> {
    let connected = TcpStream::connect_timeout(&address, timeout);
    match connected.and_then(|stream| prepare(&stream).map(|()| stream)) {
        Ok(stream) => Ok(stream),
        Err(e) if e.kind() == io::ErrorKind::TimedOut => {
            Err(format!("dial tcp {address}: i/o timeout"))
        }
        Err(e) => Err(format!("dial tcp {address}: connect: {}", error_text(&e))),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn connects_or_explains_why_not() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let ids = ConnectionIds::default();
        let address = resolve("127.0.0.1", port).unwrap()[0];
        let accepted = connect(address, &ids).unwrap();
        assert_eq!((accepted.cid, accepted.peer.port()), (1, port));
        drop(listener);
        let error = connect(address, &ids).unwrap_err();
        let expected = format!("dial tcp 127.0.0.1:{port}: connect: connection refused");
        assert_eq!(error, expected);
    }
}
