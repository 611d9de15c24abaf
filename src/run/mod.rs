//! Starts, runs and stops the server: its log, signals, ports and shards.

mod acceptors;
mod accounts;
mod arguments;
mod cluster;
mod forced_moves;
mod health;
mod health_socket;
mod interfaces;
mod lame_duck;
mod listeners;
pub mod mkpasswd;
mod monitoring;
mod notify;
mod open_files;
mod pid_file;
pub mod pin;
mod placement;
mod ports_file;
mod reload;
mod shards;
pub mod signal_command;
mod signals;
mod spare;
mod stop;
mod streams;
mod surplus;
mod user;

use std::net::SocketAddr;
use std::sync::Arc;

use ::log::{debug, error, info, warn};
use crossbeam_channel::{Receiver, never, select};
use gnatsd_access::auth::nkey::KeyPair;
use gnatsd_access::tls::WatchThread;
use gnatsd_config::{ConfigSource, Options, Prepared};
use gnatsd_core::client::outbox::BACKLOG_CHUNK_BYTES;
use gnatsd_core::port::{PortKind, Ports};
use gnatsd_core::time::Time;
use gnatsd_edge::listen::OpenCounts;
use gnatsd_edge::shard::ShardConfig;
use gnatsd_edge::shard::clock::Clock;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::logins::LoginService;
use gnatsd_edge::shard::move_lock::MoveLock;
use gnatsd_host::logging::{Destination, FATAL, Log, LogOptions};
use gnatsd_host::text::{SyslogAddress, error_text, log_error_line};
use gnatsd_shards::{Handle, Runtime};

use crate::build_info;
use crate::jetstream::{JetStream, Store};
use crate::system::System;
use crate::system::resolver::{NewAccounts, Resolver};
use acceptors::Acceptors;
use cluster::{OtherServers, add_gateways, advertise_leaf_port, cluster_config};
use health::HealthThread;
use lame_duck::LameDuck;
use listeners::Listeners;
use monitoring::{Monitor, active_config};
use notify::ServiceManager;
use open_files::{log_open_files_limit, raise_open_files_limit};
use pid_file::{listen_with_pid_file, remove_pid_file};
use placement::PlacementThread;
use ports_file::PortsFile;
use reload::Reloads;
use shards::{ShardCounts, start_shards};
pub use signals::EarlySignals;
use signals::Signal;
use streams::Load;

/// Runs the server until a signal or an error stops it, and returns the process exit code.
///
/// `prepared` is the initial configuration, loaded from `source`. Each reload reads `source` again.
pub fn run(prepared: &Prepared, source: Arc<ConfigSource>, early_signals: &EarlySignals) -> u8 {
    let left_root = user::leave_root(prepared, &source);
    // Memory of a large backlog must return to the system once the backlog is sent or dropped.
    gnatsd_shards::set_mmap_threshold(BACKLOG_CHUNK_BYTES);
    gnatsd_shards::avoid_allocator_pauses();
    gnatsd_shards::prepare_process();
    raise_open_files_limit();
    let hidden = arguments::hide_secrets();
    let log = match Log::start(&log_options(prepared)) {
        Ok(log) => log,
        Err(text) => {
            eprintln!("{}", log_error_line(&text));
            return 1;
        }
    };
    if let Err(error) = hidden {
        let error = error_text(&error);
        warn!("Other users can see the secrets on the command line: cannot hide them ({error})");
    }
    if let Err(reason) = left_root {
        warn!("The server keeps running as root, because {reason}");
    }
    let reloads = Reloads::new(source, log.clone());
    // Signals that arrive during the start are handled after it.
    let code = signals::listen(early_signals)
        .map_err(|e| format!("cannot listen for signals: {e}"))
        .and_then(|signals| {
            log_start(prepared);
            let listeners = Listeners::open(prepared)?;
            let (prepared, store) = streams::open_store(prepared)?;
            Server::start(&prepared, listeners, signals, reloads)?.run(&prepared, store, &log)
        })
        .unwrap_or_else(|text| fail(&text));
    log.flush();
    code
}

/// Logs a fatal error, and returns the process exit code.
fn fail(text: &str) -> u8 {
    error!(target: FATAL, "{text}");
    1
}

/// Returns the logging options. A log file takes precedence over remote syslog, which takes
/// precedence over local syslog.
fn log_options(prepared: &Prepared) -> LogOptions {
    let options = &prepared.options;
    let destination = match (&options.log_file, &prepared.remote_syslog) {
        (Some(path), _) => Destination::File {
            path: path.clone(),
            size_limit: options.log_size_limit,
            files_max: options.log_files_max,
        },
        (None, Some(address)) => Destination::Syslog(address.clone()),
        (None, None) if options.syslog => Destination::Syslog(SyslogAddress::Local),
        (None, None) => Destination::Stderr,
    };
    LogOptions {
        destination,
        debug: options.debug,
        trace: options.trace,
        time: options.logtime,
        utc: options.logtime_utc,
    }
}

/// State of the running server, owned by the main thread.
struct Server {
    runtime: Runtime<Control>,
    signals: Receiver<Signal>,
    reloads: Reloads,
    /// Server options currently in effect.
    options: Arc<Options>,
    /// Current configuration shared with the shards.
    config: Arc<ShardConfig>,
    monitor: Monitor,
    health_thread: HealthThread,
    system: System,
    /// Key whose public part is the server id.
    key: Arc<KeyPair>,
    logins: Arc<LoginService>,
    /// `None` if the server has no operator.
    resolver: Option<Resolver>,
    new_accounts: Receiver<NewAccounts>,
    /// `None` if the server stores no streams.
    jetstream: Option<JetStream>,
    /// Number of open client connections, and their limit.
    counts: Arc<OpenCounts>,
    shards: ShardCounts,
    clock: Clock,
    /// Other servers in the cluster.
    other_servers: OtherServers,
    listeners: Listeners,
    acceptors: Acceptors,
    ports_file: Option<PortsFile>,
    /// Thread that watches the configured TLS certificates for changes and expiry.
    certificates: Option<WatchThread>,
    /// Thread that decides which connections move. `None` with one shard for clients.
    placement: Option<PlacementThread>,
    move_lock: MoveLock,
    lame_duck: LameDuck,
    service_manager: ServiceManager,
}

impl Server {
    /// Starts the shards and the services, in the order in which gnatsd logs them.
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    fn start(
        prepared: &Prepared,
        listeners: Listeners,
        signals: Receiver<Signal>,
        reloads: Reloads,
    ) -> Result<Server, String> {
        let (options, clock) = (&prepared.options, Clock::start());
        let (bound, shards) = (listeners.addresses(), ShardCounts::new(options));
        let key = KeyPair::for_server();
        let config = Arc::new(shard_config(prepared, key.public(), &bound, shards));
        let info = &config.engine.info;
        let counts = open_counts(options, shards);
        let logins = Arc::new(LoginService::default());
        let (runtime, samples) = start_shards(options, shards, &config, &clock, &counts, &logins)?;
        let move_lock = MoveLock::default();
        let placement =
            PlacementThread::start(runtime.handles(), shards.clients, &move_lock, samples)?;
        logins.set_shards(runtime.handles());
        log_shards(&runtime, shards.total());
        let active = active_config(prepared, &config.engine, &bound, Time::ZERO);
        let monitor = Monitor::new(active, &clock, runtime.handles(), &move_lock);
        let acceptors = Acceptors::new(&counts, runtime.handles(), &monitor.pages);
        let system = start_system(&monitor, runtime.handles())?;
        let other_servers = OtherServers::start(None, acceptors.ids(), &info.cluster);
        Ok(Server {
            reloads,
            options: Arc::clone(options),
            config,
            health_thread: HealthThread::start(monitor.health())?,
            monitor,
            system,
            key: Arc::new(key),
            logins,
            resolver: None,
            new_accounts: never(),
            counts,
            shards,
            clock,
            other_servers,
            certificates: None,
            placement,
            move_lock,
            runtime,
            signals,
            listeners,
            acceptors,
            ports_file: None,
            jetstream: None,
            lame_duck: LameDuck::new(),
            service_manager: ServiceManager::from_env(),
        })
    }

    /// Loads the streams, opens the ports and serves. Returns the process exit code.
    fn run(mut self, prepared: &Prepared, store: Option<Store>, log: &Log) -> Result<u8, String> {
        let Load::Done { wants_reload } = self.load_streams(prepared, store, log)? else {
            // No client has been served, and a recovery may end at any point.
            info!("Server Exiting..");
            return Ok(0);
        };
        self.start_jwt_logins()?;
        self.open_ports(prepared)?;
        self.notify_with_status("READY=1");
        self.service_manager.start_watchdog(self.monitor.health());
        health_socket::start(self.monitor.health());
        if wants_reload {
            self.request_reload(None);
        }
        Ok(self.serve(log))
    }

    /// Begins to accept connections, and to connect to other servers.
    fn open_ports(&mut self, prepared: &Prepared) -> Result<(), String> {
        let (listeners, acceptors) = (&mut self.listeners, &mut self.acceptors);
        let (info, ports) = (&self.config.engine.info, &prepared.ports);
        log_server_id(&info.server_id);
        let pid_file = self.options.pid_file.as_deref();
        listen_with_pid_file(pid_file, || listeners.listen_for_clients())?;
        if let Some(jetstream) = &self.jetstream {
            jetstream.handle().end_loading();
        }
        self.monitor.health().check();
        // Until here, a request for `/healthz` waits in the backlog, except during a long load.
        listeners.serve(|kind| kind == PortKind::Monitor, acceptors, ports)?;
        listeners.serve(PortKind::has_clients, acceptors, ports)?;
        self.ports_file = PortsFile::write(prepared, &listeners.addresses());
        info!("Server is ready");
        // As in gnatsd 1.2.0, the line about the port for routes precedes the first dial.
        listeners.log_new(|_| true, ports);
        // The first route can report other members, which the shard must be able to dial.
        self.connect_servers();
        self.listeners.serve(|_| true, &mut self.acceptors, ports)?;
        self.certificates = watch_certificates(prepared, self.runtime.handles());
        Ok(())
    }

    /// Handles signals until the server shuts down, and returns the process exit code.
    fn serve(mut self, log: &Log) -> u8 {
        let stream_phases = self.stream_phases();
        let wanted_accounts = self.wanted_accounts();
        loop {
            let (changes, announced) = self.other_servers.channels();
            select! {
                recv(self.signals) -> signal => {
                    let Ok(signal) = signal else {
                        return fail("the thread for signals has ended");
                    };
                    debug!("Trapped \"{}\" signal", signal.name());
                    match signal {
                        // Kubernetes sends SIGTERM right after the hook that starts this mode.
                        Signal::Terminate if self.lame_duck.is_active() => {}
                        Signal::Interrupt | Signal::Terminate => return self.exit(),
                        Signal::Hangup => self.request_reload(None),
                        Signal::User2 => self.enter_lame_duck(),
                        Signal::User1 => log.reopen(),
                    }
                }
                recv(self.system.reloads) -> request => match request {
                    Ok(request) => self.request_reload(Some(request)),
                    Err(_) => self.system.reloads = never(),
                },
                recv(self.lame_duck.next_step) -> _ => {
                    if !self.close_due_clients() {
                        return self.exit();
                    }
                }
                recv(self.reloads.prepared) -> reload => {
                    self.apply_reload(reload.unwrap_or_else(|_| Err(vec!["reload ended".into()])));
                    self.notify_reload_end();
                }
                recv(self.reloads.applied) -> _ => {
                    self.finish_reload();
                    self.notify_reload_end();
                }
                recv(self.reloads.timeout) -> _ => {
                    self.abandon_reload();
                    self.notify_reload_end();
                }
                recv(self.new_accounts) -> new => match new {
                    Ok(new) => self.set_accounts(new),
                    Err(_) => return fail(accounts::FAILED),
                },
                recv(wanted_accounts) -> name => {
                    if let (Ok(name), Some(resolver)) = (name, &self.resolver) {
                        resolver.suggest(&name);
                    }
                }
                recv(self.health_thread.checked) -> _ => self.notify_new_status(),
                recv(announced) -> _ => self.other_servers.finish_rollout(),
                recv(changes) -> change => {
                    if let Ok(change) = change {
                        self.announce(change);
                    }
                }
                recv(stream_phases) -> phase => {
                    if phase.is_err() {
                        return fail(streams::FAILED);
                    }
                }
                recv(self.runtime.failures()) -> failure => {
                    // The server does not continue without one of its shards.
                    return fail(&failure.map_or("a shard has ended".into(), |it| it.to_string()));
                }
            }
        }
    }

    /// Tells the service manager that the server is ready again, unless it reloads or stops.
    fn notify_reload_end(&mut self) {
        if !self.reloads.is_running && !self.lame_duck.is_active() {
            self.notify_with_status("READY=1");
        }
    }
}

/// Builds the configuration of the shards for a server that listens on the addresses in `bound`.
fn shard_config(
    prepared: &Prepared,
    server_id: &str,
    bound: &Ports<SocketAddr>,
    shards: ShardCounts,
) -> ShardConfig {
    let mut config = ShardConfig::new(prepared, server_id, bound);
    config.change_info(|info, _| info.git_commit = build_info::commit().map(str::to_owned));
    let engine = Arc::make_mut(&mut config.engine);
    engine.moves_connections &= shards.clients > 1;
    engine.cluster = cluster_config(&prepared.options, bound, &engine.info);
    advertise_leaf_port(engine, &prepared.options, bound);
    add_gateways(engine, &prepared.options, bound);
    config
}

/// Returns the counters of open connections, with their limit.
fn open_counts(options: &Options, shards: ShardCounts) -> Arc<OpenCounts> {
    let counts = OpenCounts::new(shards.clients);
    counts.set_max(options.max_connections);
    Arc::new(counts)
}

/// Starts the services of the system account. Call this before the first client can connect.
fn start_system(monitor: &Monitor, shards: &[Handle<Control>]) -> Result<System, String> {
    System::start(&monitor.pages, shards)
        .map_err(|e| format!("cannot start the system account: {}", error_text(&e)))
}

/// Spawns a thread that reloads changed certificates and warns before they expire. Dropping the
/// returned handle stops the thread. Returns `None` if spawning fails.
fn watch_certificates(prepared: &Prepared, shards: &[Handle<Control>]) -> Option<WatchThread> {
    let shards = shards.to_vec();
    let check_clients = move || {
        for shard in &shards {
            // Sending fails only if the server is stopping.
            let _ = shard.send(Control::CheckCertificates);
        }
    };
    let started = prepared.certificate_watch().start(check_clients);
    started
        .inspect_err(|e| error!("Certificates are not watched: {}", error_text(e)))
        .ok()
}

fn log_start(prepared: &Prepared) {
    info!("Starting nats-server version {}", gnatsd_config::VERSION);
    debug!("Rust build version {}", env!("CARGO_PKG_RUST_VERSION"));
    let commit = build_info::commit().unwrap_or("not set");
    info!("Git commit [{commit}]");
    for warning in &prepared.warnings {
        warn!("{warning}");
    }
    log_open_files_limit(&prepared.options);
}

fn log_shards(runtime: &Runtime<Control>, shards: usize) {
    for warning in runtime.warnings() {
        warn!("{warning}");
    }
    let driver = runtime.driver();
    debug!("Using the {driver} driver on {shards} shard(s)");
}

/// Logs the server id, and waits until all lines so far are written. Call this before `listen`.
///
/// Some scripts wait for the port and then read the log. Others wait for the line about the port
/// and then connect, so that line must follow `listen`.
fn log_server_id(id: &str) {
    debug!("Server id is {id}");
    log::logger().flush();
}
