//! Starts the threads that accept the connections of each port.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use gnatsd_core::port::PortKind;
use gnatsd_edge::listen::{Acceptor, ConnectionIds, OpenCounts};
use gnatsd_edge::shard::control::Control;
use gnatsd_host::text::error_text;
use gnatsd_shards::Handle;

use crate::monitor::{self, Pages};

/// Destinations of accepted connections.
pub(super) struct Acceptors {
    /// Numbers of the open connections of all ports for clients.
    counts: Arc<OpenCounts>,
    /// All shards. The last one owns the routes and the leaf connections, if there can be any.
    shards: Vec<Handle<Control>>,
    ids: Arc<ConnectionIds>,
    pages: Arc<Pages>,
    /// Threads of the monitoring port. They start with its first listener.
    monitor: Option<monitor::Port>,
}

impl Acceptors {
    pub(super) fn new(
        counts: &Arc<OpenCounts>,
        shards: &[Handle<Control>],
        pages: &Arc<Pages>,
    ) -> Self {
        Acceptors {
            counts: Arc::clone(counts),
            shards: shards.to_vec(),
            ids: Arc::default(),
            pages: Arc::clone(pages),
            monitor: None,
        }
    }

    /// Returns the generator of connection ids, which dialled routes use, too.
    pub(super) fn ids(&self) -> &Arc<ConnectionIds> {
        &self.ids
    }

    /// Starts accepting the connections of `listener`, until it is shut down.
    ///
    /// # Errors
    /// Returns an error message if the process runs out of threads or file descriptors.
    pub(super) fn start(
        &mut self,
        kind: PortKind,
        listener: &Arc<TcpListener>,
    ) -> Result<(), String> {
        let (counts, first_shard) = match kind {
            PortKind::Monitor => {
                let started = self.start_monitor(listener);
                return started.map_err(|e| format!("Can't start monitoring: {}", error_text(&e)));
            }
            PortKind::Client | PortKind::WebSocket | PortKind::Mqtt => {
                (Arc::clone(&self.counts), 0)
            }
            PortKind::Route | PortKind::Leaf | PortKind::Gateway => {
                (Arc::new(OpenCounts::new(1)), self.shards.len() - 1)
            }
        };
        let shards = self.shards[first_shard..].to_vec();
        let acceptor = Acceptor {
            kind,
            counts,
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

    fn start_monitor(&mut self, listener: &TcpListener) -> io::Result<()> {
        let threads = match &mut self.monitor {
            Some(threads) => threads,
            none => none.insert(monitor::serve(Arc::clone(&self.pages))?),
        };
        threads.listen(listener.try_clone()?);
        Ok(())
    }
}
