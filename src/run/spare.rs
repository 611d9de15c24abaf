//! Starts the shard for other servers when a reload adds the first remote.
//!
//! A server without such a shard has a *spare* one, with lanes but without a thread. Its clients
//! therefore pay nothing for connections that it may never have.

use gnatsd_config::Options;
use gnatsd_edge::shard::control::{Control, started};
use gnatsd_host::text::error_text;
use log::error;

use super::Server;
use super::cluster::OtherServers;
use super::placement::PlacementThread;

impl Server {
    /// Starts the spare shard if the `new` options need it. Their rollout must follow.
    pub(super) fn start_spare(&mut self, new: &Options) -> Result<(), String> {
        let clients = self.shards.clients;
        if !new.connects_servers() || started(self.runtime.handles()).len() > clients {
            return Ok(());
        }
        self.runtime
            .start_spare()
            .map_err(|reason| format!("leafnodes needs a restart: {reason}"))?;
        // All shards must agree on who takes part in a halt.
        let traffic = self.placement.take().map(PlacementThread::stop);
        let shards = self.runtime.handles();
        for shard in &shards[..clients] {
            let _ = shard.send(Control::JoinSpare);
        }
        match traffic
            .map(|it| PlacementThread::start(shards, clients, &self.move_lock, it))
            .transpose()
        {
            Ok(thread) => self.placement = thread.flatten(),
            Err(reason) => error!("{reason}"),
        }
        Ok(())
    }

    /// Lets the shard for other servers connect to them, unless it does or is not started.
    pub(super) fn connect_servers(&mut self) {
        let Some(shard) = started(self.runtime.handles()).get(self.shards.clients) else {
            return;
        };
        if let Err(error) = self.system.watch_servers(&self.monitor.pages, shard) {
            error!("Leaf connections are not watched: {}", error_text(&error));
        }
        if !self.other_servers.is_started() && !self.lame_duck.is_active() {
            self.other_servers = OtherServers::start(
                Some(shard),
                self.acceptors.ids(),
                &self.config.engine.info.cluster,
            );
        }
    }
}
