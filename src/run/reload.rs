//! Reloads the configuration while the server runs.
//!
//! A thread of its own reads the file, loads the certificates, and opens the new log and other
//! files. If any of this fails, nothing changes. Otherwise the main thread applies everything,
//! which cannot fail.

use std::convert::Infallible;
use std::net::{Shutdown, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, mem, thread};

use crossbeam_channel::{Receiver, after, bounded, never};
use gnatsd_core::client::Transport;
use log::{error, info, warn};
use socket2::SockRef;

use super::cluster::{cluster_config, own_client_urls};
use super::monitoring::{has_same_port, log_monitoring_port, open_monitoring_port};
use super::pid_file::{remove_pid_file, write_pid_file};
use super::ports_file::{OpenPorts, PortsFile};
use super::websocket::{WebSocketPort, has_same_websocket_port};
use super::{Server, log_client_port, log_options, surplus, watch_certificates};
use crate::config::{self, ConfigSource, Options, Prepared};
use crate::listen::listen_in_place_of;
use crate::logging::{Log, PreparedLog};
use crate::shard::{ShardConfig, roll_out};
use crate::system::ReloadRequest;
use crate::text::host_port;

/// Timeout for reading the configuration files during a reload. Without it, a hung network mount or
/// a pipe with no writer would block all future reloads.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Reason why a server in lame duck mode does not reload.
const ENDING: &str = "the server is about to end";

/// Coordinates configuration reloads so that only one runs at a time.
#[derive(Debug)]
pub(super) struct Reloads {
    source: Arc<ConfigSource>,
    log: Log,
    /// Whether a configuration reload is in progress.
    pub(super) is_running: bool,
    /// Whether a reload has replaced the client listener and no thread is accepting on it yet.
    has_new_client_port: bool,
    /// Like `has_new_client_port`, for the WebSocket port.
    has_new_websocket_port: bool,
    /// Whether another reload was requested while the current one was in progress.
    is_requested_again: bool,
    /// Requests of the system account that the running reload answers.
    requests: Vec<ReloadRequest>,
    /// Requests of the system account that wait for the next reload to start.
    next_requests: Vec<ReloadRequest>,
    /// Receives the new configuration once it has been loaded, or the errors if loading failed.
    pub(super) prepared: Receiver<Result<Reload, Vec<String>>>,
    /// Timer that fires if loading the configuration takes too long.
    pub(super) timeout: Receiver<Instant>,
    /// Channel that disconnects once all shards have applied the new configuration.
    pub(super) applied: Receiver<Infallible>,
}

/// The server's current options and listeners, which a reload may replace.
pub(super) struct InUse {
    options: Arc<Options>,
    client_port: Arc<TcpListener>,
    websocket_port: Option<WebSocketPort>,
    monitoring_port: Option<Arc<TcpListener>>,
}

/// New configuration, ready to be applied.
#[derive(Debug)]
pub(super) struct Reload {
    prepared: Prepared,
    log: PreparedLog,
    /// New listener for client connections, or `None` if the port is unchanged.
    client_port: Option<TcpListener>,
    /// New monitoring listener. `None` keeps the current one, and `Some(None)` disables monitoring.
    monitoring_port: Option<Option<TcpListener>>,
    /// New port for WebSocket clients. `None` keeps the current one, and `Some(None)` removes it.
    websocket_port: Option<Option<WebSocketPort>>,
    /// Log line for each changed option.
    changes: Vec<String>,
}

impl Reloads {
    pub(super) fn new(source: Arc<ConfigSource>, log: Log) -> Self {
        Reloads {
            source,
            log,
            is_running: false,
            has_new_client_port: false,
            has_new_websocket_port: false,
            is_requested_again: false,
            requests: Vec::new(),
            next_requests: Vec::new(),
            prepared: never(),
            timeout: never(),
            applied: never(),
        }
    }

    /// Starts reloading the configuration on a background thread.
    ///
    /// Requests made while a reload is in progress are coalesced into a single follow-up reload.
    fn request(&mut self, current: InUse) {
        if self.is_running {
            self.is_requested_again = true;
            return;
        }
        self.requests.append(&mut self.next_requests);
        let (to_main, prepared) = bounded(1);
        let (source, log) = (Arc::clone(&self.source), self.log.clone());
        let read = move || {
            // Sending fails if the server is stopping, or if this took too long.
            let _ = to_main.send(Reload::read(&source, &log, &current));
        };
        match thread::Builder::new().name("reload".to_owned()).spawn(read) {
            Ok(_) => {
                self.is_running = true;
                self.prepared = prepared;
                self.timeout = after(READ_TIMEOUT);
            }
            Err(e) => self.fail(&[e.to_string()]),
        }
    }

    /// Logs why a reload has failed, and tells those who have asked for it.
    fn fail(&mut self, errors: &[String]) {
        for error in errors {
            error!("Failed to reload server configuration: {error}");
        }
        self.answer(&Err(errors.join("\n")));
    }

    fn answer(&mut self, result: &Result<(), String>) {
        for request in self.requests.drain(..) {
            request.finish(result.clone());
        }
    }

    /// Cancels any reload that is still reading its files, along with any queued reload.
    pub(super) fn cancel(&mut self) {
        self.requests.append(&mut self.next_requests);
        self.answer(&Err(ENDING.into()));
        (self.prepared, self.timeout) = (never(), never());
        (self.is_requested_again, self.has_new_client_port) = (false, false);
        self.has_new_websocket_port = false;
    }

    /// Marks the current reload as finished and starts the next one, if one is queued.
    fn finish(&mut self, current: InUse) {
        self.applied = never();
        self.is_running = false;
        if mem::take(&mut self.is_requested_again) {
            self.request(current);
        }
    }
}

impl Reload {
    /// Performs all fallible steps of a reload without affecting the running server.
    fn read(source: &ConfigSource, log: &Log, in_use: &InUse) -> Result<Self, Vec<String>> {
        let current = &*in_use.options;
        let prepared = source.read(&|name| env::var(name).ok())?;
        let options = &prepared.options;
        let changes = config::changes(current, options)?;
        let log = log.prepare(&log_options(&prepared));
        let log = log.map_err(|error| vec![error])?;
        let monitoring_port = (!has_same_port(current, options))
            .then(|| open_monitoring_port(options, in_use.monitoring_port.as_deref()))
            .transpose()
            .map_err(|error| vec![error])?;
        let client_port = (current.host != options.host || current.port != options.port)
            .then(|| {
                listen_in_place_of(
                    Some(&in_use.client_port),
                    &options.host,
                    options.port.into(),
                )
            })
            .transpose()
            .map_err(|error| vec![error])?;
        let websocket_port = (!has_same_websocket_port(current, options))
            .then(|| WebSocketPort::open(options, in_use.websocket_port.as_ref()))
            .transpose()
            .map_err(|error| vec![error])?;
        if let Some(path) = &options.pid_file
            && current.pid_file.as_ref() != Some(path)
        {
            write_pid_file(path).map_err(|error| vec![error])?;
        }
        Ok(Reload {
            prepared,
            log,
            client_port,
            websocket_port,
            monitoring_port,
            changes,
        })
    }
}

impl Server {
    /// Starts a reload, for a signal or for a `request` of the system account.
    pub(super) fn request_reload(&mut self, request: Option<ReloadRequest>) {
        if self.lame_duck.is_active() {
            self.reloads.requests.extend(request);
            return self.reloads.fail(&[ENDING.into()]);
        }
        self.reloads.next_requests.extend(request);
        self.service_manager.notify_reloading();
        self.reloads.request(self.in_use());
        self.notify_reload_end();
    }

    /// Returns the current options and listeners as the starting point for a reload.
    fn in_use(&self) -> InUse {
        InUse {
            options: Arc::clone(&self.options),
            client_port: Arc::clone(&self.listener),
            websocket_port: self.websocket.clone(),
            monitoring_port: self.monitor.port.clone(),
        }
    }

    /// Shuts down the client listener and replaces it with `listener`. Existing connections stay
    /// open.
    fn replace_client_port(&mut self, listener: TcpListener) {
        self.port = listener.local_addr().map_or(self.port, |at| at.port());
        let old = mem::replace(&mut self.listener, Arc::new(listener));
        // This fails only if the socket is already shut down.
        let _ = SockRef::from(&old).shutdown(Shutdown::Both);
        self.reloads.has_new_client_port = true;
    }

    /// Applies a reloaded configuration to the whole server, or logs the errors if loading failed.
    pub(super) fn apply_reload(&mut self, result: Result<Reload, Vec<String>>) {
        self.reloads.prepared = never();
        self.reloads.timeout = never();
        let reload = match result {
            Ok(reload) => reload,
            Err(errors) => {
                self.monitor.count_failed_reload();
                self.reloads.fail(&errors);
                self.reloads.finish(self.in_use());
                return;
            }
        };
        for line in &reload.changes {
            info!("{line}");
        }
        self.reloads.log.apply(reload.log);
        let prepared = &reload.prepared;
        for warning in &prepared.warnings {
            warn!("{warning}");
        }
        let old = mem::replace(&mut self.options, Arc::clone(&prepared.options));
        if let Some(path) = &old.pid_file
            && old.pid_file != self.options.pid_file
        {
            remove_pid_file(path);
        }
        if let Some(listener) = reload.client_port {
            self.replace_client_port(listener);
        }
        if let Some(port) = reload.websocket_port {
            mem::replace(&mut self.websocket, port)
                .iter()
                .for_each(WebSocketPort::close);
            self.reloads.has_new_websocket_port = true;
        }
        self.counts.set_max(self.options.max_connections);
        self.config = Arc::new(self.replaced_config(prepared));
        self.monitor
            .reconfigure(prepared, &self.config.engine, self.clock.now());
        self.monitor
            .set_websocket(self.websocket.as_ref(), prepared, &self.config.engine);
        // The thread for the old configuration must end first.
        drop(self.certificates.take());
        self.certificates = watch_certificates(prepared, self.runtime.handles());
        if let Some(port) = reload.monitoring_port {
            log_monitoring_port(&self.options, port.as_ref());
            if let Err(error) = self.monitor.set_port(port) {
                error!("{error}");
            }
        }
        let monitoring = self.monitor.address();
        let open_ports = OpenPorts::new(
            &self.listener,
            self.websocket.as_ref(),
            monitoring,
            self.other_servers.own_address,
        );
        let info = &self.config.engine.info;
        let ports_file = self.ports_file.take();
        self.ports_file = PortsFile::rewrite(ports_file, &self.options, info, &open_ports);
        let shards = self.runtime.handles();
        let rollout = roll_out(shards, &self.config);
        self.reloads.applied = match usize::try_from(self.options.max_connections) {
            Ok(max) if old.max_connections != self.options.max_connections => {
                surplus::close_after(rollout, shards, max)
            }
            _ => rollout,
        };
    }

    /// Abandons a reload that timed out while reading its files. Any late result is ignored.
    pub(super) fn abandon_reload(&mut self) {
        let seconds = READ_TIMEOUT.as_secs();
        self.apply_reload(Err(vec![format!(
            "the files could not be read within {seconds} s"
        )]));
    }

    /// Completes a reload once all shards have applied the new configuration.
    pub(super) fn finish_reload(&mut self) {
        // A more public address may come with stricter logins, so its clients must never be served
        // with the old options.
        if mem::take(&mut self.reloads.has_new_client_port) {
            match self.acceptors.start(&self.listener, Transport::Tcp) {
                Ok(()) => log_client_port(&host_port(&self.options.host, self.port), &self.config),
                Err(error) => error!("{error}"),
            }
        }
        if mem::take(&mut self.reloads.has_new_websocket_port)
            && let Err(error) = self
                .acceptors
                .start_websocket(self.websocket.as_ref(), &self.options)
        {
            error!("{error}");
        }
        info!("Reloaded server configuration");
        self.system.reconfigure();
        self.reloads.answer(&Ok(()));
        self.reloads.finish(self.in_use());
    }

    /// Builds the new shard configuration for a reload, preserving the server's identity.
    fn replaced_config(&mut self, prepared: &Prepared) -> ShardConfig {
        let server_id = &self.config.engine.info.server_id;
        let client_shards =
            self.runtime.handles().len() - usize::from(self.options.cluster.is_some());
        let config = ShardConfig::new(prepared, server_id, self.port)
            .with_client_shards(client_shards)
            .with_websocket(prepared, self.websocket.as_ref().map(WebSocketPort::port));
        self.own_client_urls =
            own_client_urls(&prepared.options, self.port, self.websocket.as_ref());
        let cluster = prepared.options.cluster.as_ref();
        let config = match cluster.zip(self.monitor.config.read().route_port) {
            Some((cluster, port)) => {
                let urls = &self.own_client_urls;
                let (options, ports) = (&prepared.options, (port, self.port));
                let routes = cluster_config(options, cluster, ports, &config.engine.info, urls);
                config.with_routes(routes, prepared)
            }
            None => config,
        };
        self.with_other_servers(config)
    }
}
