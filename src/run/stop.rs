//! Stops the server without losing messages that it has confirmed.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::engine::STOP_MAX;
use gnatsd_core::port::PortKind;
use gnatsd_edge::shard::control::Control;
use log::info;

use super::{Server, remove_pid_file};
use crate::jetstream::JetStream;

/// How long to wait for the shards to stop during shutdown. A healthy shard takes at most
/// [`STOP_MAX`].
const STOP_TIMEOUT: Duration = STOP_MAX.saturating_add(Duration::from_millis(500));

impl Server {
    /// Stops the server and returns the process exit code.
    pub(super) fn exit(mut self) -> u8 {
        info!("Server Exiting..");
        self.monitor.health().announce_stop();
        self.notify_with_status("STOPPING=1");
        let options = Arc::clone(&self.options);
        let is_complete = self.stop();
        if let Some(path) = &options.pid_file {
            remove_pid_file(path);
        }
        u8::from(!is_complete)
    }

    /// Stops accepting connections, then stops the shards and waits for them to exit.
    ///
    /// Pending messages are still delivered, except to clients that read too slowly. See
    /// [`Engine::stop`](gnatsd_core::engine::Engine::stop).
    ///
    /// Returns `false` if the streams could not finish their writes.
    fn stop(mut self) -> bool {
        drop(self.ports_file);
        self.listeners.close(PortKind::has_clients);
        drop(self.placement);
        if let Some(jetstream) = &self.jetstream {
            jetstream.hand_over();
            jetstream.drain();
        }
        self.system.announce_shutdown();
        for shard in self.runtime.handles() {
            let _ = shard.send(Control::Stop);
        }
        if self.runtime.wait_for_stop(STOP_TIMEOUT) {
            let _ = self.runtime.join();
        }
        self.jetstream.is_none_or(JetStream::stop)
    }
}
