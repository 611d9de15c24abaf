//! Keeps the monitoring pages informed about the configuration in use.

use std::net::SocketAddr;
use std::sync::Arc;

use gnatsd_config::Prepared;
use gnatsd_core::engine::EngineConfig;
use gnatsd_core::port::{PortKind, Ports};
use gnatsd_core::time::Time;
use gnatsd_edge::shard::clock::Clock;
use gnatsd_edge::shard::control::{Control, started};
use gnatsd_edge::shard::move_lock::MoveLock;
use gnatsd_host::published::Published;
use gnatsd_shards::Handle;

use super::shards::closed_max;
use crate::monitor::{ActiveConfig, ActivePort, Health, Pages};

/// The monitoring pages, and the configuration that they show.
pub(super) struct Monitor {
    /// Current server configuration, shared with the monitoring threads.
    config: Arc<Published<ActiveConfig>>,
    /// The pages, which the system account uses, too.
    pub(super) pages: Arc<Pages>,
    shards: Vec<Handle<Control>>,
}

impl Monitor {
    pub(super) fn new(
        config: ActiveConfig,
        clock: &Clock,
        shards: &[Handle<Control>],
        move_lock: &MoveLock,
    ) -> Self {
        let config = Arc::new(Published::new(config));
        let pages = Pages::of_shards(
            Arc::clone(&config),
            clock.clone(),
            shards.to_vec(),
            move_lock.clone(),
        );
        Monitor {
            config,
            pages: Arc::new(pages),
            shards: shards.to_vec(),
        }
    }

    pub(super) fn health(&self) -> &Arc<Health> {
        self.pages.health()
    }

    /// Switches to a reloaded configuration.
    pub(super) fn reconfigure(&self, config: ActiveConfig) {
        let all = config.options.monitoring.closed_max;
        self.config.replace(ActiveConfig {
            failed_reloads: self.config.read().failed_reloads,
            ..config
        });
        let shards = started(&self.shards);
        for (at, shard) in shards.iter().enumerate() {
            // Sending fails only if the server is stopping.
            let _ = shard.send(Control::KeepClosed(closed_max(all, at, shards.len())));
        }
        self.forget_missing_members();
    }

    /// Returns when the last configuration took effect on all shards.
    pub(super) fn load_time(&self) -> Time {
        self.config.read().loaded
    }

    /// Shows that a reload is in effect. Scripts wait for this time to change.
    pub(super) fn set_load_time(&self, loaded: Time) {
        let old = self.config.read();
        self.config.replace(ActiveConfig {
            loaded,
            ..(*old).clone()
        });
    }

    /// Ends the warnings about members of the cluster that an operator has removed.
    fn forget_missing_members(&self) {
        // If there are routes, the last shard owns them.
        if let Some(shard) = self.shards.last() {
            // Sending fails only if the server is stopping.
            let _ = shard.send(Control::ForgetMissingMembers);
        }
    }

    /// Takes over the INFO for clients and the accounts after they have changed without a reload.
    pub(super) fn follow(&self, engine: &EngineConfig) {
        let mut active = (*self.config.read()).clone();
        active.accounts = Arc::clone(&engine.accounts);
        active.info = engine.info.clone();
        for kind in PortKind::ALL {
            if let Some(port) = active.ports.slot(kind) {
                port.connect_urls = engine.info_for(kind).connect_urls.clone();
            }
        }
        self.config.replace(active);
    }

    /// Records that a reload has failed, so that the old configuration is still in use.
    pub(super) fn count_failed_reload(&self) {
        let old = self.config.read();
        // Without a file, each reload fails, and there is no configuration to mend.
        let has_file = !old.digest.is_empty();
        if !has_file {
            self.forget_missing_members();
        }
        self.config.replace(ActiveConfig {
            failed_reloads: old.failed_reloads + 1,
            has_failed_reload: has_file,
            ..(*old).clone()
        });
    }
}

/// Builds the configuration for the monitoring pages. `bound` has the addresses that the server
/// listens on, and `loaded` is when the configuration was loaded.
pub(super) fn active_config(
    prepared: &Prepared,
    engine: &EngineConfig,
    bound: &Ports<SocketAddr>,
    loaded: Time,
) -> ActiveConfig {
    let port = |kind| {
        let tls = prepared.ports.get(kind)?.tls.as_ref();
        Some(ActivePort {
            number: bound.get(kind)?.port(),
            connect_urls: engine.info_for(kind).connect_urls.clone(),
            tls: tls.map(|tls| tls.server.clone()),
        })
    };
    let has_login = prepared.options.monitoring.login.is_some();
    let with_login = prepared.ports.get(PortKind::Monitor).filter(|_| has_login);
    ActiveConfig {
        options: Arc::clone(&prepared.options),
        info: engine.info.clone(),
        accounts: Arc::clone(&engine.accounts),
        ports: Ports::from_fn(port),
        login: with_login.map(|port| Arc::clone(&port.authenticator)),
        digest: prepared.digest.clone(),
        loaded,
        failed_reloads: 0,
        has_failed_reload: false,
    }
}
