//! Log lines with the protocol between servers, in the format of gnatsd 1.4.1.
//!
//! INFO is never logged. The CONNECT that this server sends is not logged, because it contains a
//! password.

use super::Engine;
use crate::engine::Level;
use crate::engine::connection::Peer;
use crate::engine::log::Log;
use crate::interest::ConnKey;
use crate::proto::route::RouteOp;
use crate::quote::Printable;

/// Logs the protocol lines that are sent to another server, for example `<<- [RS+ $G foo]`.
///
/// # Cost
/// Linear in the length of `lines`, which were charged when they were sent.
#[cold]
pub(in crate::engine) fn trace_sent(log: &mut Log, peer: &Peer, lines: &[u8]) {
    for line in lines.split(|&byte| byte == b'\n') {
        let line = line.trim_ascii_end();
        if !line.is_empty() && !line.starts_with(b"INFO ") && !line.starts_with(b"CONNECT ") {
            let line = Printable(line);
            log.add(Level::Trace, peer, format_args!("<<- [{line}]"));
        }
    }
}

impl Engine {
    /// Traces a PING received from a peer server. Called before the PONG is sent.
    pub(super) fn trace_route_ping(&mut self, key: ConnKey) {
        if let Some(connection) = self.connections.find(key) {
            let text = format_args!("->> [PING]");
            self.log.add(Level::Trace, &connection.peer, text);
        }
    }

    /// Logs an operation that another server has sent, for example `->> [RS+ $G foo]`. `bytes` is
    /// the whole operation. PING and CONNECT are logged elsewhere.
    #[cold]
    pub(super) fn trace_route_op(&mut self, key: ConnKey, op: &RouteOp<'_>, bytes: &[u8]) {
        let Some(connection) = self.connections.find(key) else {
            return;
        };
        let peer = &connection.peer;
        if !matches!(op, RouteOp::Connect(_) | RouteOp::Info(_) | RouteOp::Ping) {
            let line = bytes.split(|&byte| byte == b'\n').next();
            let line = Printable(line.unwrap_or_default().trim_ascii_end());
            self.log
                .add(Level::Trace, peer, format_args!("->> [{line}]"));
        }
        if let RouteOp::Message(message) = op {
            let payload = Printable(message.body);
            let text = format_args!("->> MSG_PAYLOAD: [{payload}]");
            self.log.add(Level::Trace, peer, text);
        }
    }
}
