//! Starts the [compression](crate::leaf::Compression) of a leaf connection, and lets it follow the
//! round-trip time.

use std::time::Duration;

use super::Leaves;
use super::session::{Session, Stage};
use crate::engine::Edge;
use crate::engine::parts::Parts;
use crate::interest::ConnKey;
use crate::leaf::{Compression, Packing};
use crate::port::PortKind;
use crate::proto::info::ServerInfo;

impl Session {
    /// Tells the edge how to treat the bytes of a compressed connection from now on.
    pub(super) fn apply_packing(&self, edge: &mut impl Edge, key: ConnKey) {
        if self.compression != Compression::Off {
            let packing = Packing {
                compresses: self.compression.compresses(self.round_trip),
                has_login: self.dial.is_some() || matches!(self.stage, Stage::Established),
            };
            edge.set_packing(key, packing);
        }
    }

    /// Adopts a new measurement.
    pub(super) fn set_round_trip(&mut self, edge: &mut impl Edge, key: ConnKey, time: Duration) {
        if std::mem::replace(&mut self.round_trip, time) != time {
            self.apply_packing(edge, key);
        }
    }

    /// Returns the name of nats-server for what this server sends.
    pub(super) fn compression_name(&self) -> &'static str {
        match self.compression {
            Compression::Off => "off",
            mode if mode.compresses(self.round_trip) => "s2_fast",
            _ => "s2_uncompressed",
        }
    }
}

impl Leaves {
    /// Handles the INFO in which an accepted leaf names its mode. The answer is the first thing in
    /// the new stream, and the leaf takes it for the first INFO.
    pub(super) fn start_compression(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        named: &str,
    ) {
        let config = &parts.cx.config;
        let connection = &parts.connections[key];
        let own = config.leaves.as_ref().map(|it| it.compression);
        let session = self.session(key);
        session.stage = Stage::AwaitingConnect { has_info: true };
        if !session.is_websocket {
            session.compression = own.unwrap_or_default().beside(named);
        }
        session.round_trip = parts.cx.now.since(connection.start);
        session.apply_packing(edge, key);
        if session.compression != Compression::Off {
            let info = ServerInfo {
                // nats-server remembers this for its next connection.
                tls_required: connection.peer.encryption.is_some(),
                ..config.info_for(PortKind::Leaf).clone()
            };
            let line = info.line(connection.peer.cid, connection.peer.ip, connection.nonce());
            parts.connections.send(&mut parts.cx, key, &line);
        }
    }
}
