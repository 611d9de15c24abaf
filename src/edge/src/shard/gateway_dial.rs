//! Opens a connection to another cluster, up to the end of its TLS handshake.
//!
//! This blocks, so it runs on a thread of its own.

use std::time::Duration;

use gnatsd_access::tls::{Session, TlsOptions};
use gnatsd_core::engine::NewConnection;
use gnatsd_core::engine::snapshot::Encryption;
use gnatsd_core::gateway::GatewayDial;
use gnatsd_core::port::PortKind;

use super::blocking::BlockingSocket;
use super::server_socket::ServerSocket;
use crate::listen::ConnectionIds;

/// Time for a TCP connection to open. It allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to a server of another cluster.
///
/// # Errors
/// Returns a printable message without secrets.
pub(super) fn open(
    dial: &GatewayDial,
    tls: Option<&TlsOptions>,
    ids: &ConnectionIds,
) -> Result<ServerSocket, String> {
    let mut socket = BlockingSocket::connect(&dial.url.address, CONNECT_TIMEOUT)?;
    if let Some(tls) = tls {
        socket.start_tls(tls, &dial.certificate_host, tls.timeout)?;
    }
    let suite = socket.layers.tls().and_then(Session::suite_number);
    let is_first = true;
    let connection = NewConnection {
        encryption: suite.map(|suite| Encryption { suite, is_first }),
        dial: Some(dial.id),
        ..NewConnection::new(ids.next(), socket.peer.ip(), socket.peer.port())
    };
    Ok(ServerSocket::new(
        socket.stream,
        socket.layers,
        PortKind::Gateway,
        connection,
    ))
}
