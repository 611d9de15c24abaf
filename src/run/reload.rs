//! Reloads the configuration while the server runs.
//!
//! A thread of its own reads the file, loads the certificates, and opens the new log and other
//! files. If any of this fails, nothing changes. Otherwise the main thread applies everything,
//! which cannot fail.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, mem, thread};

use crossbeam_channel::{Receiver, after, bounded, never};
use gnatsd_config::{ConfigSource, Options, Prepared};
use gnatsd_core::accounts::Narrowing;
use gnatsd_core::port::PortKind;
use gnatsd_edge::shard::roll_out;
use gnatsd_host::logging::{Log, PreparedLog};
use log::{error, info, warn};

use super::listeners::{Listeners, Replacements};
use super::monitoring::active_config;
use super::pid_file::{remove_pid_file, write_pid_file};
use super::ports_file::PortsFile;
use super::{Server, log_options, shard_config, surplus, watch_certificates};
use crate::system::ReloadRequest;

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
    /// New options of the streams, which wait until the shards have the new accounts.
    stream_options: Option<gnatsd_streams::interface::Options>,
    /// What users lose with the reload. The streams learn it together with their options.
    narrowings: Vec<Narrowing>,
}

/// The server's current options and listeners, which a reload may replace.
pub(super) struct InUse {
    options: Arc<Options>,
    listeners: Listeners,
}

/// New configuration, ready to be applied.
#[derive(Debug)]
pub(super) struct Reload {
    prepared: Prepared,
    log: PreparedLog,
    listeners: Replacements,
    /// Log line for each changed option.
    changes: Vec<String>,
}

impl Reloads {
    pub(super) fn new(source: Arc<ConfigSource>, log: Log) -> Self {
        Reloads {
            source,
            log,
            is_running: false,
            is_requested_again: false,
            requests: Vec::new(),
            next_requests: Vec::new(),
            prepared: never(),
            timeout: never(),
            applied: never(),
            stream_options: None,
            narrowings: Vec::new(),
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
        self.is_requested_again = false;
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
        let prepared = source.read(current, &|name| env::var(name).ok())?;
        let options = &prepared.options;
        let changes = gnatsd_config::changes(current, options)?;
        let log = log.prepare(&log_options(&prepared));
        let log = log.map_err(|error| vec![error])?;
        let listeners = in_use.listeners.open_changed(options);
        let listeners = listeners.map_err(|error| vec![error])?;
        if let Some(path) = &options.pid_file
            && current.pid_file.as_ref() != Some(path)
        {
            write_pid_file(path).map_err(|error| vec![error])?;
        }
        Ok(Reload {
            prepared,
            log,
            listeners,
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
            listeners: self.listeners.clone(),
        }
    }

    /// Applies a reloaded configuration to the whole server, or logs the errors if loading failed.
    pub(super) fn apply_reload(&mut self, result: Result<Reload, Vec<String>>) {
        self.reloads.prepared = never();
        self.reloads.timeout = never();
        let result = result.and_then(|reload| {
            self.start_spare(&reload.prepared.options)
                .map_err(|it| vec![it])?;
            Ok(reload)
        });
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
        for (kind, listener) in reload.listeners {
            self.listeners.replace(kind, listener, prepared);
        }
        self.counts.set_max(self.options.max_connections);
        let (bound, id) = (
            self.listeners.addresses(),
            &self.config.engine.info.server_id,
        );
        let mut config = shard_config(prepared, id, &bound, self.shards);
        if self.resolver.is_some() {
            Arc::make_mut(&mut config.engine).accounts = Arc::clone(&self.config.engine.accounts);
        }
        self.config = Arc::new(self.with_other_servers(config));
        let active = active_config(
            prepared,
            &self.config.engine,
            &bound,
            self.monitor.load_time(),
        );
        self.monitor.reconfigure(active);
        // The thread for the old configuration must end first.
        drop(self.certificates.take());
        self.certificates = watch_certificates(prepared, self.runtime.handles());
        // Monitoring has its new login already, and must not wait for a shard that hangs.
        self.serve_new_ports(|kind| kind == PortKind::Monitor);
        self.ports_file = PortsFile::rewrite(self.ports_file.take(), prepared, &bound);
        self.reloads.stream_options = self.jetstream.as_ref().map(|it| it.options(prepared));
        if self.jetstream.is_some() {
            self.reloads.narrowings = self
                .options
                .authorization
                .narrowings(&old.authorization, &prepared.accounts);
        }
        self.reloads.applied = self.roll_out_reload(&old, prepared);
    }

    /// Sends the new options to the shards and the resolver. The channel disconnects at the end.
    fn roll_out_reload(&self, old: &Options, prepared: &Prepared) -> Receiver<Infallible> {
        let shards = self.runtime.handles();
        let mut rollout = roll_out(shards, &self.config);
        if let Some(resolver) = &self.resolver {
            rollout = resolver.reload(&prepared.accounts, rollout);
        }
        let max = self.options.max_connections;
        if old.max_connections == max {
            return rollout;
        }
        surplus::close_after(
            rollout,
            &shards[..self.shards.clients],
            &self.move_lock,
            max,
        )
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
        self.serve_new_ports(|_| true);
        if let (Some(jetstream), Some(options)) =
            (&self.jetstream, self.reloads.stream_options.take())
        {
            jetstream
                .handle()
                .end_denied_pulls(std::mem::take(&mut self.reloads.narrowings));
            jetstream.reconfigure(options);
        }
        self.connect_servers();
        self.monitor.set_load_time(self.clock.now());
        self.health_thread.check_soon();
        info!("Reloaded server configuration");
        self.system.reconfigure();
        self.reloads.answer(&Ok(()));
        self.reloads.finish(self.in_use());
    }

    /// Starts accepting on the new listeners of the `chosen` kinds.
    fn serve_new_ports(&mut self, chosen: impl Fn(PortKind) -> bool) {
        if let Err(error) = self
            .listeners
            .serve(chosen, &mut self.acceptors, &self.config.ports)
        {
            error!("{error}");
        }
    }
}
