//! Name of a connection in the log lines that are written outside of the engine.

use std::fmt;
use std::net::SocketAddr;

use gnatsd_access::tls::Session;
use gnatsd_core::port::PortKind;

/// Log prefix for a connection. It shows the address and the id in the engine's format.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerName {
    peer: SocketAddr,
    cid: u64,
    kind: PortKind,
}

impl PeerName {
    pub(super) fn new(peer: SocketAddr, cid: u64, kind: PortKind) -> Self {
        PeerName { peer, cid, kind }
    }

    fn is_route(self) -> bool {
        self.kind == PortKind::Route
    }

    fn debug(self, text: impl fmt::Display) {
        log::debug!("{self} - {text}");
    }

    /// Logs the new connection and the start of its TLS handshake.
    pub(super) fn log_start(self, is_dialled: bool) {
        if self.is_route() {
            log::info!("{self} - Route connection created");
        } else {
            self.debug(format_args!("{} connection created", self.kind.peer_name()));
        }
        self.debug(match (self.is_route(), is_dialled) {
            (false, _) => "Starting TLS client connection handshake",
            (true, false) => "Starting TLS route server handshake",
            (true, true) => "Starting TLS route client handshake",
        });
    }

    /// Logs that the TLS handshake is complete.
    pub(super) fn log_tls(self, session: &Session) {
        self.debug("TLS handshake complete");
        let (version, suite) = (session.version(), session.cipher());
        self.debug(format_args!("TLS version {version}, cipher suite {suite}"));
    }

    /// Logs that the TLS handshake has failed.
    pub(super) fn log_tls_error(self, text: &str) {
        let kind = match self.kind {
            PortKind::Route => "route ",
            PortKind::Leaf => "leafnode ",
            PortKind::Gateway => "gateway ",
            _ => "",
        };
        log::error!("{self} - TLS {kind}handshake error: {text}");
    }

    pub(super) fn log_closed(self) {
        let kind = self.kind.peer_name();
        self.debug(format_args!("{kind} connection closed"));
    }
}

impl fmt::Display for PeerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind.id_name();
        let (ip, port) = (self.peer.ip(), self.peer.port());
        write!(f, "{ip}:{port} - {kind}:{}", self.cid)
    }
}
