//! Opens the monitoring port, and replaces it if a reload changes it.

use std::net::{Shutdown, SocketAddr, TcpListener};
use std::sync::Arc;

use gnatsd_core::client::Transport;
use gnatsd_core::engine::EngineConfig;
use gnatsd_core::time::Time;
use gnatsd_shards::Handle;
use log::info;
use socket2::SockRef;

use super::shards::closed_max;
use super::websocket::WebSocketPort;
use crate::config::{Options, Prepared};
use crate::listen::listen_in_place_of;
use crate::monitor::{self, ActiveConfig, ActiveWebSocket, Pages};
use crate::published::Published;
use crate::shard::clock::Clock;
use crate::shard::control::Control;
use crate::text::{error_text, host_port};

/// Manages the server's HTTP monitoring endpoint.
pub(super) struct Monitor {
    /// Current server configuration, shared with the monitoring threads.
    pub(super) config: Arc<Published<ActiveConfig>>,
    /// The pages, which the system account uses, too.
    pub(super) pages: Arc<Pages>,
    shards: Vec<Handle<Control>>,
    /// Listener for the monitoring port, or `None` if monitoring is disabled.
    pub(super) port: Option<Arc<TcpListener>>,
    /// Handle for passing new listeners to the monitoring threads. `None` until those threads are
    /// started on first use.
    to_threads: Option<monitor::Port>,
}

impl Monitor {
    pub(super) fn new(config: ActiveConfig, clock: &Clock, shards: &[Handle<Control>]) -> Self {
        let config = Arc::new(Published::new(config));
        let pages = Pages::of_shards(Arc::clone(&config), clock.clone(), shards.to_vec());
        Monitor {
            config,
            pages: Arc::new(pages),
            shards: shards.to_vec(),
            port: None,
            to_threads: None,
        }
    }

    /// Switches to a reloaded configuration.
    pub(super) fn reconfigure(&self, prepared: &Prepared, engine: &EngineConfig, now: Time) {
        let old = self.config.read();
        self.config.replace(ActiveConfig {
            route_port: old.route_port,
            websocket: old.websocket.clone(),
            failed_reloads: old.failed_reloads,
            ..active_config(prepared, engine, now)
        });
        let all = prepared.options.monitoring.closed_max;
        for (at, shard) in self.shards.iter().enumerate() {
            // Sending fails only if the server is stopping.
            let _ = shard.send(Control::KeepClosed(closed_max(all, at, self.shards.len())));
        }
    }

    /// Sets the WebSocket port after the start or a reload.
    pub(super) fn set_websocket(
        &self,
        port: Option<&WebSocketPort>,
        prepared: &Prepared,
        engine: &EngineConfig,
    ) {
        let websocket = port
            .zip(prepared.websocket.as_ref())
            .map(|(port, prepared)| ActiveWebSocket {
                port: port.port(),
                connect_urls: engine.info_for(Transport::WebSocket).connect_urls.clone(),
                tls: prepared.tls.clone(),
            });
        self.config.replace(ActiveConfig {
            websocket,
            ..(*self.config.read()).clone()
        });
    }

    /// Takes over the INFO for clients after it has changed without a reload.
    pub(super) fn set_info(&self, engine: &EngineConfig) {
        let mut active = (*self.config.read()).clone();
        active.info = engine.info.clone();
        if let Some(websocket) = &mut active.websocket {
            websocket.connect_urls = engine.info_for(Transport::WebSocket).connect_urls.clone();
        }
        self.config.replace(active);
    }

    /// Records that a reload has failed, so that the old configuration is still in use.
    pub(super) fn count_failed_reload(&self) {
        let old = self.config.read();
        self.config.replace(ActiveConfig {
            failed_reloads: old.failed_reloads + 1,
            has_failed_reload: true,
            ..(*old).clone()
        });
    }

    /// Returns the address of the monitoring port.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.port.as_ref()?.local_addr().ok()
    }

    /// Switches monitoring to a new listener, or stops listening if `port` is `None`. Existing
    /// connections stay open.
    ///
    /// # Errors
    /// Returns an error message if the process runs out of threads or file descriptors.
    pub(super) fn set_port(&mut self, port: Option<TcpListener>) -> Result<(), String> {
        if let Some(old) = self.port.take() {
            // This fails only if the socket is already shut down.
            let _ = SockRef::from(&old).shutdown(Shutdown::Both);
        }
        let Some(port) = port else { return Ok(()) };
        let fail = |e| format!("Can't start monitoring: {}", error_text(&e));
        self.port = Some(Arc::new(port.try_clone().map_err(fail)?));
        let to_threads = match self.to_threads.take() {
            Some(to_threads) => to_threads,
            None => monitor::serve(Arc::clone(&self.pages)).map_err(fail)?,
        };
        to_threads.listen(port);
        self.to_threads = Some(to_threads);
        Ok(())
    }
}

/// Returns whether `old` and `new` use the same monitoring address. If so, a reload can keep the
/// listener, even when switching between HTTP and HTTPS.
pub(super) fn has_same_port(old: &Options, new: &Options) -> bool {
    let port = |options: &Options| match options.http_port {
        0 => options.https_port,
        port => port,
    };
    port(old) == port(new) && (port(new) == 0 || old.http_host == new.http_host)
}

/// Opens the monitoring port, if one is configured. `old` is the listener being replaced.
///
/// The socket starts listening immediately, so that binding the client port to the same number
/// fails.
pub(super) fn open_monitoring_port(
    options: &Options,
    old: Option<&TcpListener>,
) -> Result<Option<TcpListener>, String> {
    let port = match (options.http_port, options.https_port) {
        (0, 0) => return Ok(None),
        (0, port) | (port, _) => port,
    };
    let refuse = |text| format!("Can't start monitoring: can't listen to the monitor port: {text}");
    let listener = listen_in_place_of(old, &options.http_host, port.into()).map_err(refuse)?;
    Ok(Some(listener))
}

/// Logs the address of the monitoring port.
pub(super) fn log_monitoring_port(options: &Options, port: Option<&TcpListener>) {
    if let Some(Ok(address)) = port.map(TcpListener::local_addr) {
        let scheme = if options.http_port == 0 {
            "https"
        } else {
            "http"
        };
        let address = host_port(&options.http_host, address.port());
        info!("Starting {scheme} monitor on {address}");
    }
}

/// Builds the configuration snapshot for the monitoring endpoints, leaving the route port unset.
/// `loaded` is when the configuration was loaded.
pub(super) fn active_config(
    prepared: &Prepared,
    engine: &EngineConfig,
    loaded: Time,
) -> ActiveConfig {
    ActiveConfig {
        options: Arc::clone(&prepared.options),
        info: engine.info.clone(),
        accounts: Arc::clone(&engine.accounts),
        route_port: None,
        tls: prepared.monitor_tls.clone(),
        client_tls: prepared.client_tls.clone(),
        route_tls: prepared.route_tls.as_ref().map(|tls| tls.server.clone()),
        websocket: None,
        login: prepared.monitor_authenticator.clone(),
        digest: prepared.digest.clone(),
        loaded,
        failed_reloads: 0,
        has_failed_reload: false,
    }
}
