//! Reports the keys of a `tls` block that cannot have their effect on its port.
//!
//! Such a key is an error if the port would accept more peers without it, and otherwise a warning.

use gnatsd_access::tls::{HandshakeFirst, TlsOptions};
use gnatsd_core::position::Position;

use crate::error::{Reason, TlsError};
use crate::findings::{Findings, Positions};

/// Port that a `tls` block belongs to.
#[derive(Clone, Copy)]
pub(crate) enum Port {
    Clients,
    Routes,
    /// No port, but the connection to a hub.
    Remote,
}

impl Port {
    /// Reports the settings that do not apply to this port. `positions` are those of the values in
    /// the block, which starts at `block`.
    pub(super) fn check(
        self,
        tls: &mut TlsOptions,
        positions: &Positions,
        block: &Position,
        findings: &mut Findings,
    ) {
        let at = |key| positions.get(key).unwrap_or(block);
        match self {
            Port::Clients => {
                if tls.checks_known_urls {
                    let key = "verify_cert_and_check_known_urls";
                    let text = format!(
                        "{key} not supported in this context, it belongs in the tls block of the cluster"
                    );
                    findings.refuse(at(key), Reason::Tls(TlsError::Other(text)));
                }
                if std::mem::take(&mut tls.insecure) {
                    let text = "\"insecure\" is not supported here: it applies to routes, in the tls block \
                                of the cluster";
                    findings.ignore(at("insecure"), text);
                }
            }
            Port::Remote => {
                let unused = [
                    ("verify_and_map", tls.verify_and_map),
                    ("verify_cert_and_check_known_urls", tls.checks_known_urls),
                    ("recheck", tls.recheck),
                ];
                for (key, _) in unused.into_iter().filter(|it| it.1) {
                    findings.ignore(at(key), &format!("{key:?} has no effect in a remote"));
                }
                if tls.insecure {
                    let text = "insecure: the hub is not verified. DO NOT USE IN PRODUCTION!";
                    findings.warn(at("insecure"), text);
                }
            }
            Port::Routes => {
                if let Some(at) = positions.get("verify").filter(|_| !tls.verify) {
                    let text =
                        "\"verify\" cannot be turned off here: routes always need a certificate";
                    findings.ignore(at, text);
                }
                if let Some(at) = positions.get("handshake_first")
                    && tls.handshake_first != HandshakeFirst::Yes
                {
                    let text = "\"handshake_first\" cannot be changed here: routes always start with the \
                                handshake";
                    findings.ignore(at, text);
                }
            }
        }
    }
}
