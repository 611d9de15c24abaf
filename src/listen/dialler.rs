//! Opens connections to other servers.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use super::acceptor::{Accepted, ConnectionIds, prepare};
use crate::text::{error_text, host_port};

/// Connect timeout for each of a peer's addresses. Source: gnatsd 1.2.0.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens a TCP connection to a peer server. Blocks while resolving and connecting, so call it on a
/// dedicated thread.
///
/// # Errors
/// Returns a Go-style message, such as `dial tcp H:P: connect: connection refused`.
pub fn connect(host: &str, port: u16, ids: &ConnectionIds) -> Result<Accepted, String> {
    let addresses: Vec<SocketAddr> = (host, port)
        .to_socket_addrs()
        .map_err(|_| format!("dial tcp: lookup {host}: no such host"))?
        .collect();
    let mut error = io::Error::from(io::ErrorKind::NotFound);
    for address in addresses {
        let connected = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
        match connected.and_then(|stream| prepare(&stream).map(|()| stream)) {
            Ok(stream) => {
                return Ok(Accepted {
                    stream,
                    cid: ids.next(),
                    peer: address,
                    is_refused: false,
                });
            }
            Err(e) => error = e,
        }
    }
    let text = match error.kind() {
        io::ErrorKind::TimedOut => "i/o timeout".to_owned(),
        _ => format!("connect: {}", error_text(&error)),
    };
    Err(format!("dial tcp {}: {text}", host_port(host, port)))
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
        let accepted = connect("127.0.0.1", port, &ids).unwrap();
        assert_eq!((accepted.cid, accepted.peer.port()), (1, port));
        drop(listener);
        let error = connect("127.0.0.1", port, &ids).unwrap_err();
        let expected = format!("dial tcp 127.0.0.1:{port}: connect: connection refused");
        assert_eq!(error, expected);
    }
}
