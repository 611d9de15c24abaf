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
use log::{error, info, warn};
use socket2::SockRef;

use super::cluster::cluster_config;
use super::monitoring::{active_config, has_same_port, log_monitoring_port, open_monitoring_port};
use super::pid_file::{remove_pid_file, write_pid_file};
use super::ports_file::{OpenPorts, PortsFile};
use super::{
    Server, accept_clients, log_client_port, log_options, own_client_urls, surplus,
    watch_certificates,
};
use crate::config::{self, ConfigSource, Options, Prepared};
use crate::listen::listen_in_place_of;
use crate::logging::{Log, PreparedLog};
use crate::monitor::ActiveConfig;
use crate::shard::{ShardConfig, roll_out};
use crate::text::host_port;

/// Maximum time for reading all files of a new configuration. A file on a network disk that hangs,
/// or a pipe without a writer, would otherwise prevent all further reloads.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Reloads of the configuration. They run one after the other.
#[derive(Debug)]
pub(super) struct Reloads {
    source: Arc<ConfigSource>,
    log: Log,
    /// A reload is in progress.
    pub(super) is_running: bool,
    /// The port for clients has been replaced, and nobody accepts its connections yet.
    has_new_client_port: bool,
    /// Another reload was requested since the current one started to read the file.
    is_requested_again: bool,
    /// Receives the new configuration, or the errors, when it has been read.
    pub(super) prepared: Receiver<Result<Reload, Vec<String>>>,
    /// Receives a message if reading takes too long.
    pub(super) timeout: Receiver<Instant>,
    /// Channel that disconnects once all shards use the new options.
    pub(super) applied: Receiver<Infallible>,
}

/// Options and ports that a reload replaces.
pub(super) struct InUse {
    options: Arc<Options>,
    client_port: Arc<TcpListener>,
    monitoring_port: Option<Arc<TcpListener>>,
}

/// New configuration, ready to be applied.
#[derive(Debug)]
pub(super) struct Reload {
    prepared: Prepared,
    log: PreparedLog,
    /// New port for clients. `None` if the port does not change.
    client_port: Option<TcpListener>,
    /// New monitoring port, or `None` for no port. The outer `Option` is `None` if the port does
    /// not change.
    monitoring_port: Option<Option<TcpListener>>,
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
            is_requested_again: false,
            prepared: never(),
            timeout: never(),
            applied: never(),
        }
    }

    /// Starts to read the configuration, on a new thread.
    ///
    /// If a reload is already in progress, the next one starts after it. All requests in the
    /// meantime share that one.
    pub(super) fn request(&mut self, current: InUse) {
        if self.is_running {
            self.is_requested_again = true;
            return;
        }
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
            Err(e) => log_failure(&[e.to_string()]),
        }
    }

    /// Drops the reload that is being read, and a further one that has been requested.
    pub(super) fn cancel(&mut self) {
        (self.prepared, self.timeout) = (never(), never());
        (self.is_requested_again, self.has_new_client_port) = (false, false);
    }

    /// Records the end of a reload, and starts the next one if it has been requested.
    fn finish(&mut self, current: InUse) {
        self.applied = never();
        self.is_running = false;
        if mem::take(&mut self.is_requested_again) {
            self.request(current);
        }
    }
}

impl Reload {
    /// Takes all steps of a reload that can fail. None of them has an effect on the running server.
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
        if let Some(path) = &options.pid_file
            && current.pid_file.as_ref() != Some(path)
        {
            write_pid_file(path).map_err(|error| vec![error])?;
        }
        Ok(Reload {
            prepared,
            log,
            client_port,
            monitoring_port,
            changes,
        })
    }
}

impl Server {
    /// Returns the current options and ports, which a reload replaces.
    pub(super) fn in_use(&self) -> InUse {
        InUse {
            options: Arc::clone(&self.options),
            client_port: Arc::clone(&self.listener),
            monitoring_port: self.monitor.port.clone(),
        }
    }

    /// Shuts down the listener for clients and stores `listener` in its place. Existing connections
    /// stay open.
    fn replace_client_port(&mut self, listener: TcpListener) {
        self.port = listener.local_addr().map_or(self.port, |at| at.port());
        let old = mem::replace(&mut self.listener, Arc::new(listener));
        // This fails only if the socket is already shut down.
        let _ = SockRef::from(&old).shutdown(Shutdown::Both);
        self.reloads.has_new_client_port = true;
    }

    /// Applies a new configuration to all parts of the server, or logs why there is none.
    pub(super) fn apply_reload(&mut self, result: Result<Reload, Vec<String>>) {
        self.reloads.prepared = never();
        self.reloads.timeout = never();
        let reload = match result {
            Ok(reload) => reload,
            Err(errors) => {
                log_failure(&errors);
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
        self.counts.set_max(self.options.max_connections);
        self.config = Arc::new(self.replaced_config(prepared));
        let active = ActiveConfig {
            route_port: self.monitor.config.read().route_port,
            ..active_config(prepared, &self.config.engine.info, self.clock.now())
        };
        self.monitor.config.replace(active);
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
        let open_ports = OpenPorts::new(&self.listener, monitoring, self.other_servers.own_address);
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

    /// Gives up a reload whose files cannot be read. A result that comes later is ignored.
    pub(super) fn abandon_reload(&mut self) {
        let seconds = READ_TIMEOUT.as_secs();
        self.apply_reload(Err(vec![format!(
            "the files could not be read within {seconds} s"
        )]));
    }

    /// Ends a reload after all shards have applied it.
    pub(super) fn finish_reload(&mut self) {
        // A more public address may come with stricter logins, so its clients must never be served
        // with the old options.
        if mem::take(&mut self.reloads.has_new_client_port) {
            match accept_clients(
                &self.listener,
                &self.counts,
                self.runtime.handles(),
                &self.ids,
            ) {
                Ok(()) => log_client_port(&host_port(&self.options.host, self.port), &self.config),
                Err(error) => error!("{error}"),
            }
        }
        info!("Reloaded server configuration");
        self.reloads.finish(self.in_use());
    }

    /// Returns new options for the shards. The identity of the server stays.
    fn replaced_config(&mut self, prepared: &Prepared) -> ShardConfig {
        let server_id = &self.config.engine.info.server_id;
        let config = ShardConfig::new(prepared, server_id, self.port);
        self.own_client_urls = own_client_urls(prepared, self.port);
        let cluster = prepared.options.cluster.as_ref();
        let config = match cluster.zip(self.monitor.config.read().route_port) {
            Some((cluster, port)) => {
                let urls = &self.own_client_urls;
                let routes = cluster_config(cluster, port, &config.engine.info, urls);
                config.with_routes(routes, prepared)
            }
            None => config,
        };
        match self.all_client_urls() {
            Some(urls) => config.with_connect_urls(urls),
            None => config,
        }
    }
}

fn log_failure(errors: &[String]) {
    for error in errors {
        error!("Failed to reload server configuration: {error}");
    }
}
