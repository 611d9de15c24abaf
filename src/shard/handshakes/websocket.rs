//! Runs the HTTP exchange of WebSocket clients as a step of their handshakes.

use std::mem;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Instant;

use gnatsd_core::client::Transport;
use gnatsd_shards::{Io, Token};

use super::exchange::{Exchange, Progress};
use super::{GRACE, Handshake, Handshakes, with_workspace};
use crate::auth::new_nonce;
use crate::shard::config::{ShardConfig, WebSocketPort};
use crate::shard::sockets::Sockets;
use crate::websocket::{Refusal, Upgrade, WebSocket};

/// Error message for a handshake on a port that a reload has removed or given TLS.
const PORT_CHANGED: &str = "the port has changed";

impl Handshakes {
    /// Continues with the HTTP exchange after the TLS handshake, which frees its slot.
    pub(super) fn begin_exchange(&mut self, sockets: &mut Sockets, token: Token) {
        let Some((handshake, _)) = with_workspace(sockets, token.index()) else {
            return;
        };
        handshake.exchange = Some(Exchange::new(handshake.session.take()));
        if mem::take(&mut handshake.has_place) {
            self.ready.extend(self.places.reassign(sockets));
        }
    }

    /// Runs one step of an HTTP exchange. The return value is the same as for
    /// [`step`](Self::step).
    pub(super) fn step_exchange(
        &mut self,
        io: &mut impl Io,
        sockets: &mut Sockets,
        token: Token,
        (socket, cid): (&TcpStream, u64),
    ) -> Option<Result<(), String>> {
        // The request is judged by the options of this moment, which may be stricter.
        let config = Arc::clone(sockets.config.current());
        let (handshake, workspace) = with_workspace(sockets, token.index())?;
        let exchange = handshake.exchange.as_mut()?;
        if exchange.is_refused() {
            io.arm_read(token);
            return (!exchange.discard(socket, workspace)).then(|| Err(String::new()));
        }
        let fits = |port: &&WebSocketPort| exchange.has_tls() || port.port.tls.is_none();
        let Some(port) = config.websocket.as_ref().filter(fits) else {
            return Some(Err(PORT_CHANGED.to_owned()));
        };
        let before = exchange.head_bytes();
        let mut progress = exchange.read(socket, &port.rules, workspace);
        if let Progress::Large = progress
            && self.places.take(handshake, token, cid, io.now())
        {
            let exchange = handshake.exchange.as_mut()?;
            exchange.allow_large();
            progress = exchange.read(socket, &port.rules, workspace);
        }
        if handshake.exchange.as_ref()?.head_bytes() > before {
            (handshake.is_late, handshake.last_transfer) = (false, io.now());
        }
        match progress {
            Progress::Blocked if handshake.is_late => return Some(handshake.timeout_result()),
            Progress::Blocked => io.arm_read(token),
            // The handshake is queued again when it gets a slot.
            Progress::Large => handshake.is_ready = true,
            Progress::Refused(refusal) => self.refuse(io, sockets, token, (socket, cid), &refusal),
            Progress::Failed(text) => return Some(Err(text.to_owned())),
            Progress::Accepted(upgrade) => return handshake.accept(upgrade, &config, cid).map(Ok),
        }
        None
    }

    /// Logs and sends a refusal. The handshake ends when the client closes the connection, or after
    /// [`GRACE`].
    pub(super) fn refuse(
        &mut self,
        io: &mut impl Io,
        sockets: &mut Sockets,
        token: Token,
        (socket, cid): (&TcpStream, u64),
        refusal: &Refusal,
    ) {
        let Some((handshake, workspace)) = with_workspace(sockets, token.index()) else {
            return;
        };
        let text = format!("websocket handshake error: {}", refusal.reason);
        self.failures.add(handshake.peer, &text, false, io.now());
        let exchange = handshake
            .exchange
            .get_or_insert_with(|| Exchange::new(None));
        exchange.refuse(socket, &refusal.response, workspace);
        self.final_deadlines
            .push_back((io.now() + GRACE, token, cid));
        io.arm_read(token);
    }

    /// Logs why the handshake of a WebSocket client has failed, unless that was logged with its
    /// refusal.
    pub(super) fn log_failure(&mut self, handshake: &Handshake, text: &str) {
        let (part, is_silent) = match &handshake.exchange {
            Some(exchange) if exchange.is_refused() => return,
            Some(exchange) => ("websocket", exchange.head_bytes() == 0),
            None => ("websocket TLS", !handshake.is_tls),
        };
        let text = format!("{part} handshake error: {text}");
        self.failures
            .add(handshake.peer, &text, is_silent, Instant::now());
    }
}

impl Handshake {
    /// Puts WebSocket on the stream, with the response and INFO as its first output. INFO is a
    /// message of its own, because nats.py drops whatever else that message contains.
    fn accept(&mut self, upgrade: Upgrade, config: &Arc<ShardConfig>, cid: u64) -> Option<()> {
        let port = config.port(Transport::WebSocket)?;
        self.nonce = port.authenticator.wants_nonce().then(new_nonce);
        self.config = Arc::clone(config);
        (self.is_greeted, self.forwarded_for) = (true, upgrade.forwarded_for);
        let info = self.info().line(cid, self.peer.ip(), self.nonce.as_ref());
        let frames = WebSocket::new(upgrade.features, upgrade.response, &info);
        self.exchange
            .as_mut()?
            .stream_mut()
            .upgrade(frames, upgrade.cookies);
        Some(())
    }
}
