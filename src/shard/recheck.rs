//! Checks the certificates of connected clients again after a reload or a change of the files.
//!
//! Such a change can remove an authority, and certificates expire. Each check takes as long as in a
//! handshake, so a turn has only a few of them.

use std::sync::Arc;
use std::time::{Duration, Instant};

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
    /// Number of clients whose certificates are no longer trusted.
    untrusted: usize,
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
            untrusted: 0,
        };
    }

    /// Starts revalidating client certificates if the configuration change could affect them.
    pub(super) fn config_changed(&mut self, old: &ShardConfig, new: &ShardConfig) {
        let Some(tls) = &new.tls else {
            self.next = None;
            return;
        };
        let is_replaced = |old: &ConnectionTls| !tls.server.is_same(&old.server);
        let has_other_trust = old
            .tls
            .as_ref()
            .is_none_or(|old| !tls.server.has_same_trust(&old.server));
        if has_other_trust || tls.rechecks && old.tls.as_ref().is_some_and(is_replaced) {
            self.start();
        }
    }

    /// Revalidates the next few client certificates and returns the clients to disconnect. The list
    /// is empty unless the `recheck` option is set.
    pub(super) fn run(sockets: &mut Sockets) -> Vec<Token> {
        let mut untrusted = Vec::new();
        let config = Arc::clone(sockets.config.current());
        let (Some(first), Some(tls)) = (sockets.recheck.next, &config.tls) else {
            sockets.recheck.next = None;
            return untrusted;
        };
        let begin = Instant::now();
        let end = sockets.len().min(first + SOCKETS_PER_TURN);
        let mut next = first;
        while next < end {
            let socket = sockets.find(next);
            next += 1;
            let Some(socket) = socket else { continue };
            let result = match &socket.stage {
                Stage::Tls(session) => tls.server.check_again(session),
                Stage::Clear if tls.rechecks && !tls.is_optional => {
                    Err("the connection does not use TLS".to_owned())
                }
                Stage::Clear | Stage::Handshake(_) => continue,
            };
            if let Err(reason) = result {
                if tls.rechecks {
                    if let Ok(peer) = socket.stream.peer_addr() {
                        let name = PeerName::new(peer, socket.cid, tls.routes.is_some());
                        log::error!("{name} - Certificate is no longer trusted: {reason}");
                    }
                    untrusted.push(socket.token);
                }
                sockets.recheck.untrusted += 1;
            }
            if begin.elapsed() >= CHECKS_TIME {
                break;
            }
        }
        if next < sockets.len() {
            sockets.recheck.next = Some(next);
        } else {
            sockets.recheck.finish(tls.rechecks);
        }
        untrusted
    }

    fn finish(&mut self, rechecks: bool) {
        self.next = None;
        match (self.untrusted, rechecks) {
            (0, _) => {}
            (count, true) => log::warn!("Closed {count} client(s) with untrusted certificates"),
            (count, false) => log::warn!(
                "{count} client(s) with certificates that are no longer trusted stay connected"
            ),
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
    match (&socket.stage, &config.tls) {
        (Stage::Tls(session), Some(tls)) if handshake.dial.is_none() => {
            tls.server.check_new(session)
        }
        _ => Ok(()),
    }
}
