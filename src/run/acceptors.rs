//! Starts the threads that accept clients and distribute them to the shards.

use std::net::TcpListener;
use std::sync::Arc;

use gnatsd_core::client::Transport;
use gnatsd_shards::Handle;

use super::websocket::WebSocketPort;
use crate::config::Options;
use crate::listen::{Acceptor, ConnectionIds, OpenCounts};
use crate::shard::control::Control;

/// What the acceptors of all ports for clients share.
pub(super) struct Acceptors {
    counts: Arc<OpenCounts>,
    shards: Vec<Handle<Control>>,
    ids: Arc<ConnectionIds>,
}

impl Acceptors {
    pub(super) fn new(counts: &Arc<OpenCounts>, shards: &[Handle<Control>]) -> Self {
        Acceptors {
            counts: Arc::clone(counts),
            shards: shards.to_vec(),
            ids: Arc::default(),
        }
    }

    /// Returns the generator of connection ids, which routes use, too.
    pub(super) fn ids(&self) -> &Arc<ConnectionIds> {
        &self.ids
    }

    /// Starts the thread for one port.
    ///
    /// # Errors
    /// Returns an error message if the thread cannot be started.
    pub(super) fn start(
        &self,
        listener: &Arc<TcpListener>,
        transport: Transport,
    ) -> Result<(), String> {
        let shards = self.shards.clone();
        let acceptor = Acceptor {
            transport,
            counts: Arc::clone(&self.counts),
            send_to_shard: Box::new(move |shard, accepted| {
                // Sending fails only if the shard has ended, and then the process ends, too.
                if let Some(shard) = shards.get(shard) {
                    let _ = shard.send(Control::Open(accepted));
                }
            }),
            ids: Arc::clone(&self.ids),
        };
        let spawned = acceptor.spawn(Arc::clone(listener));
        spawned
            .map(drop)
            .map_err(|e| format!("cannot start the acceptor: {e}"))
    }

    /// Logs the WebSocket port and starts its thread, if there is such a port.
    ///
    /// # Errors
    /// Like [`start`](Self::start).
    pub(super) fn start_websocket(
        &self,
        port: Option<&WebSocketPort>,
        options: &Options,
    ) -> Result<(), String> {
        let (Some(port), Some(options)) = (port, &options.websocket) else {
            return Ok(());
        };
        port.log(options);
        self.start(port.listener(), Transport::WebSocket)
    }
}
