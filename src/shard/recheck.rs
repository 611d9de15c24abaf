//! Checks the certificates of connected clients again after a reload or a change of the files.
//!
//! Such a change can remove an authority, and certificates expire. Each check takes as long as in a
//! handshake, so a turn has only a few of them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use gnatsd_core::client::Transport;
use gnatsd_shards::Token;

use super::PeerName;
use super::config::{ConnectionTls, ShardConfig};
use super::handshakes::Handshake;
use super::sockets::{Socket, Sockets, Stage};

/// Time budget per event loop turn for revalidating certificates.
const CHECKS_TIME: Duration = Duration::from_micros(250);

/// Maximum number of sockets to scan per turn when revalidating certificates.
const SOCKETS_PER_TURN: usize = 1024;

/// Progress of revalidating all client certificates on a shard.
#[derive(Debug, Default)]
pub(super) struct CertificateRecheck {
    /// Index of the next socket to check. `None` if there is nothing to do.
    next: Option<usize>,
    /// Number of clients whose certificates are no longer trusted, and who are closed.
    closed: usize,
    /// Number of such clients who stay connected.
    kept: usize,
}

impl CertificateRecheck {
    /// Returns whether some certificates have not been checked yet.
    #[inline]
    pub(super) fn is_running(&self) -> bool {
        self.next.is_some()
    }

    /// Starts revalidating all client certificates, restarting any pass already in progress.
    pub(super) fn start(&mut self) {
        *self = CertificateRecheck {
            next: Some(0),
            ..CertificateRecheck::default()
        };
    }

    /// Starts revalidating client certificates if the configuration change could affect them.
    pub(super) fn config_changed(&mut self, old: &ShardConfig, new: &ShardConfig) {
        let needs_check = |transport| {
            let (Some(tls), old) = (new.tls(transport), old.tls(transport)) else {
                return false;
            };
            let is_replaced = |old: &ConnectionTls| !tls.server.is_same(&old.server);
            old.is_none_or(|old| !tls.server.has_same_trust(&old.server))
                || tls.rechecks && old.is_some_and(is_replaced)
        };
        if needs_check(Transport::Tcp) || needs_check(Transport::WebSocket) {
            self.start();
        }
    }

    /// Starts revalidating client certificates if a client from another shard must be closed. That
    /// shard may have learned of a change only after the client had left.
    pub(super) fn check_arrival(&mut self, socket: &Socket, config: &ShardConfig) {
        if let (Some(session), Some(tls)) = (socket.tls(), config.tls(socket.transport()))
            && tls.rechecks
            && tls.server.check_new(session).is_err()
        {
            self.start();
        }
    }

    /// Revalidates the next few client certificates and returns the clients to disconnect. The list
    /// is empty unless the `recheck` option is set.
    pub(super) fn run(sockets: &mut Sockets) -> Vec<Token> {
        let mut untrusted = Vec::new();
        let config = Arc::clone(sockets.config.current());
        let Some(first) = sockets.recheck.next else {
            return untrusted;
        };
        let begin = Instant::now();
        let end = sockets.len().min(first + SOCKETS_PER_TURN);
        let mut next = first;
        while next < end {
            // The internal client has no certificate, and a refused client is closed anyway.
            let socket = sockets.find(next).filter(|socket| socket.is_counted);
            next += 1;
            let Some(socket) = socket else { continue };
            let Some(tls) = config.tls(socket.transport()) else {
                continue;
            };
            let result = match (&socket.stage, socket.tls()) {
                (Stage::Handshake(_), _) => continue,
                (_, Some(session)) => tls.server.check_again(session),
                (_, None) if tls.rechecks && !tls.is_optional => {
                    Err("the connection does not use TLS".to_owned())
                }
                (_, None) => continue,
            };
            if let Err(reason) = result {
                if tls.rechecks {
                    if let Ok(peer) = socket.stream.peer_addr() {
                        let name = PeerName::new(
                            peer,
                            socket.cid,
                            tls.routes.is_some(),
                            socket.transport(),
                        );
                        log::error!("{name} - Certificate is no longer trusted: {reason}");
                    }
                    untrusted.push(socket.token);
                    sockets.recheck.closed += 1;
                } else {
                    sockets.recheck.kept += 1;
                }
            }
            if begin.elapsed() >= CHECKS_TIME {
                break;
            }
        }
        if next < sockets.len() {
            sockets.recheck.next = Some(next);
        } else {
            sockets.recheck.finish();
        }
        untrusted
    }

    fn finish(&mut self) {
        self.next = None;
        if let count @ 1.. = self.closed {
            log::warn!("Closed {count} client(s) with untrusted certificates");
        }
        if let count @ 1.. = self.kept {
            log::warn!(
                "{count} client(s) with certificates that are no longer trusted stay connected"
            );
        }
    }
}

/// Revalidates a new client's certificate if the trusted certificates may have changed during its
/// handshake.
///
/// # Errors
///
/// Returns the reason for closing the connection.
pub(super) fn check_new(
    socket: &Socket,
    handshake: &Handshake,
    config: &ShardConfig,
) -> Result<(), String> {
    match (socket.tls(), config.tls(handshake.transport)) {
        (Some(session), Some(tls)) if handshake.dial.is_none() => tls.server.check_new(session),
        _ => Ok(()),
    }
}
