//! Checks the certificates of connected clients again after a reload or a change of the files.
//!
//! Such a change can remove an authority, and certificates expire. Each check takes as long as in a
//! handshake, so a turn has only a few of them.

use std::time::{Duration, Instant};

use gnatsd_config::PortTls;
use gnatsd_core::interest::ConnKey;
use gnatsd_core::port::PortKind;

use super::config::ShardConfig;
use super::sockets::{Socket, Sockets};

/// Time budget per event loop turn for revalidating certificates.
const CHECKS_TIME: Duration = Duration::from_micros(250);

/// Maximum number of sockets to scan per turn when revalidating certificates.
const SOCKETS_PER_TURN: u32 = 1024;

/// Progress of revalidating all client certificates on a shard.
#[derive(Debug, Default)]
pub(super) struct CertificateRecheck {
    /// Key of the next socket to check. `None` if there is nothing to do.
    next: Option<u32>,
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
        let needs_check = |kind| {
            let (Some(tls), old) = (new.tls(kind), old.tls(kind)) else {
                return false;
            };
            let is_replaced = |old: &PortTls| !tls.server.is_same(&old.server);
            old.is_none_or(|old| !tls.server.has_same_trust(&old.server))
                || tls.options.recheck && old.is_some_and(is_replaced)
        };
        if PortKind::ALL.into_iter().any(needs_check) {
            self.start();
        }
    }

    /// Starts revalidating client certificates if a client from another shard must be closed. That
    /// shard may have learned of a change only after the client had left.
    pub(super) fn check_arrival(&mut self, socket: &Socket, config: &ShardConfig) {
        if let (Some(session), Some(tls)) = (socket.layers.tls(), config.tls_of(socket))
            && tls.options.recheck
            && tls.server.check_new(session).is_err()
        {
            self.start();
        }
    }

    /// Revalidates the next few client certificates and returns the clients to disconnect. The list
    /// is empty unless the `recheck` option is set.
    pub(super) fn run(&mut self, sockets: &Sockets, config: &ShardConfig) -> Vec<ConnKey> {
        let mut untrusted = Vec::new();
        let Some(first) = self.next else {
            return untrusted;
        };
        let begin = Instant::now();
        let end = sockets.keys_end().min(first + SOCKETS_PER_TURN);
        let mut next = first;
        while next < end {
            // The internal client has no certificate, and a refused client is closed anyway.
            let key = ConnKey(next);
            let socket = sockets.find(key).filter(|socket| socket.is_counted);
            next += 1;
            let Some(socket) = socket else { continue };
            let Some(tls) = config.tls_of(socket) else {
                continue;
            };
            let result = match socket.layers.tls() {
                Some(session) => tls.server.check_again(session),
                None if tls.options.recheck && !tls.is_optional => {
                    Err("the connection does not use TLS".to_owned())
                }
                None => continue,
            };
            if let Err(reason) = result {
                if tls.options.recheck {
                    if let Some(name) = socket.name() {
                        log::error!("{name} - Certificate is no longer trusted: {reason}");
                    }
                    untrusted.push(key);
                    self.closed += 1;
                } else {
                    self.kept += 1;
                }
            }
            if begin.elapsed() >= CHECKS_TIME {
                break;
            }
        }
        if next < sockets.keys_end() {
            self.next = Some(next);
        } else {
            self.finish();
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
