//! Server whose log, ports and files the configuration chooses.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use gnatsd_support::certs;
use gnatsd_support::{Authority, Driver, Identity, Nkey, Server, TlsClient, wait_until};
use rustix::process::Signal;
use rustls::ClientConfig;

use super::options::{Config, USERS};
use crate::reload::RELOAD_TIMEOUT;

/// Polling interval while waiting for the server.
const POLL_TIME: Duration = Duration::from_millis(20);

/// Certificates and other values that the configurations refer to.
pub(super) struct Files {
    /// Two named certificate authorities, each with a server certificate.
    authorities: [(&'static str, Authority, Identity); 2],
    /// Client TLS options, keyed by name.
    clients: BTreeMap<&'static str, TlsClient>,
    pin: String,
    pub(super) nkey: Nkey,
    /// Listener that stands in for a cluster peer and never responds.
    peer: TcpListener,
}

impl Files {
    pub(super) fn new() -> Self {
        let authorities = ["x", "y"].map(|name| {
            let authority = Authority::new();
            let identity = authority.server();
            (name, authority, identity)
        });
        let [(_, x, _), (_, y, _)] = &authorities;
        let subject = certs::Subject {
            hosts: &[USERS[0]],
            ..certs::Subject::default()
        };
        let (known, other) = (x.client(subject), y.client(subject));
        let pin = digest(&SHA256, &known.public_key());
        let pin = pin
            .as_ref()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let anyone = TlsClient::new(x).trust(y);
        let clients = BTreeMap::from([
            ("certificate of x", anyone.clone().identity(&known)),
            ("certificate of y", anyone.clone().identity(&other)),
            ("TLS 1.2", anyone.clone().version(&rustls::version::TLS12)),
            ("no certificate", anyone),
        ]);
        Files {
            authorities,
            clients,
            pin,
            nkey: Nkey::new(1),
            peer: TcpListener::bind("127.0.0.1:0").expect("a free port"),
        }
    }

    /// Renders a configuration as text, expanding its placeholders.
    fn text(&self, config: &Config) -> String {
        let peer = self.peer.local_addr().expect("an address");
        // A reload from a file that sets nothing may be refused.
        let text = if config.0.is_empty() {
            "debug: false".to_owned()
        } else {
            config.to_string().replace("@PIN@", &self.pin)
        };
        text.replace("@NKEY@", &self.nkey.public())
            .replace("@PEER@", &peer.to_string())
    }

    /// Returns the name of the authority that issued a DER-encoded server certificate.
    pub(super) fn name_of(&self, certificate: &[u8]) -> &'static str {
        let mut all = self.authorities.iter();
        let found = all.find(|(_, _, identity)| &*identity.certificate == certificate);
        found.map_or("unknown", |(name, _, _)| name)
    }
}

/// Log output, keyed by destination.
pub(super) type Log = BTreeMap<String, String>;

/// Server under test, running a random configuration.
pub(super) struct Subject {
    pub(super) server: Server,
    /// The server's current configuration.
    pub(super) config: Config,
    /// Address that clients connect to.
    pub(super) clients: SocketAddr,
    /// Address of the monitoring port, if there is one.
    pub(super) monitor: Option<SocketAddr>,
    /// Address that cluster peers connect to, if clustering is enabled.
    pub(super) routes: Option<SocketAddr>,
    /// Client TLS configurations, keyed by name. They retain their session tickets across reloads.
    pub(super) tls: BTreeMap<&'static str, Arc<ClientConfig>>,
    /// Logged configuration warnings, each trimmed to its file position and message.
    pub(super) warnings: BTreeSet<String>,
    notifications: UnixDatagram,
    syslog: Arc<Mutex<String>>,
    /// Length of each log when it was last read.
    log_marks: BTreeMap<String, usize>,
}

impl Subject {
    /// Starts a server with the given configuration.
    ///
    /// # Errors
    /// Returns the log if the server refuses the configuration.
    pub(super) fn start(driver: Driver, files: &Files, config: &Config) -> Result<Self, String> {
        let mut builder = Server::with(driver).cores(2).conf(&files.text(config));
        for (name, authority, identity) in &files.authorities {
            builder = identity.files(builder, name);
            builder = builder.file(&format!("{name}-ca.pem"), authority.pem());
        }
        let path = |name: &str| builder.path(name);
        fs::create_dir(path("ports")).expect("create a directory");
        let notifications = UnixDatagram::bind(path("notify")).expect("a socket");
        notifications
            .set_read_timeout(Some(POLL_TIME))
            .expect("set a timeout");
        let syslog = collect_syslog(Path::new(&path("syslog")));
        let notify_path = path("notify");
        let server = builder
            .env("NOTIFY_SOCKET", notify_path)
            .start_without_waiting();
        let tls = files
            .clients
            .iter()
            .map(|(name, client)| (*name, client.config()));
        let mut subject = Subject {
            // The log contains the address, wherever it is written.
            clients: (Ipv4Addr::LOCALHOST, 0).into(),
            server,
            config: config.clone(),
            monitor: None,
            routes: None,
            warnings: BTreeSet::new(),
            tls: tls.collect(),
            notifications,
            syslog,
            log_marks: BTreeMap::new(),
        };
        subject.wait_notification("READY=1")?;
        let last_line = match config.has_option("cluster", "listen") {
            true => "Listening for route connections on ",
            false => "Server is ready",
        };
        let log = subject.wait_log(&[last_line]);
        subject.clients = address(&log, "client connections on ").expect("a port for clients");
        subject.config_changed(config, &log);
        subject.routes = address(&log, "route connections on ");
        Ok(subject)
    }

    /// Reloads the server with a new configuration.
    ///
    /// # Errors
    /// Returns the log if the server refuses the configuration.
    pub(super) fn reload(&mut self, files: &Files, config: &Config) -> Result<(), String> {
        self.server.rewrite_conf(&files.text(config));
        self.new_log();
        self.server.signal(Signal::HUP);
        self.wait_notification("RELOADING=1")?;
        self.wait_notification("READY=1")?;
        let log = self.wait_log(&["Reloaded server configuration", "Failed to reload"]);
        let text: String = log.values().map(String::as_str).collect();
        if text.contains("Failed to reload") {
            return Err(text);
        }
        self.config_changed(config, &log);
        Ok(())
    }

    fn config_changed(&mut self, config: &Config, log: &Log) {
        let has_monitor = ["http", "https", "http_port", "https_port"];
        if !has_monitor.iter().any(|name| config.has(name)) {
            self.monitor = None;
        } else if let Some(address) = address(log, " monitor on ") {
            self.monitor = Some(address);
        }
        let lines = log.values().flat_map(|log| log.lines());
        let warnings = lines.filter_map(|line| line.split_once("/server.conf:"));
        let directory = self.server.directory().display().to_string();
        let warnings = warnings.map(|(_, text)| text.replace(&directory, "@DIR@"));
        self.warnings = warnings.collect();
        self.config = config.clone();
    }

    /// Returns whether clients can use TLS.
    pub(super) fn has_tls(&self) -> bool {
        self.config.has("tls")
    }

    /// Returns whether the server waits for the TLS handshake before it sends INFO.
    pub(super) fn is_handshake_first(&self) -> bool {
        self.config.word("tls", "handshake_first") == Some("true")
    }

    fn wait_notification(&mut self, expected: &str) -> Result<(), String> {
        let mut buffer = [0; 1024];
        let deadline = std::time::Instant::now() + RELOAD_TIMEOUT;
        while std::time::Instant::now() < deadline {
            if let Ok(len) = self.notifications.recv(&mut buffer)
                && String::from_utf8_lossy(&buffer[..len]).contains(expected)
            {
                return Ok(());
            }
            if self.server.wait_exit(Duration::ZERO).is_some() {
                return Err(self.new_log().into_values().collect());
            }
        }
        panic!("no {expected} in time; log: {:?}", self.new_log());
    }

    /// Waits until a new log line contains one of `texts`, and returns all new lines.
    pub(super) fn wait_log(&mut self, texts: &[&str]) -> Log {
        let mut all = Log::new();
        wait_until(RELOAD_TIMEOUT, texts[0], || {
            for (place, new) in self.new_log() {
                all.entry(place).or_default().push_str(&new);
            }
            all.values()
                .any(|log| texts.iter().any(|text| log.contains(text)))
        });
        all
    }

    /// Returns what was logged since the last call.
    fn new_log(&mut self) -> Log {
        let syslog = self
            .syslog
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let mut logs = vec![
            ("stderr".to_owned(), self.server.log()),
            ("syslog".to_owned(), syslog),
        ];
        for name in ["a.log", "b.log"] {
            let text = fs::read_to_string(self.server.directory().join(name));
            logs.push((name.to_owned(), text.unwrap_or_default()));
        }
        let mut new = Log::new();
        for (place, text) in logs {
            // A line that is still being written is left for the next call.
            let end = text.rfind('\n').map_or(0, |at| at + 1);
            let start = self.log_marks.insert(place.clone(), end).unwrap_or(0);
            if start < end {
                new.insert(place, text[start..end].to_owned());
            }
        }
        new
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        self.server.kill();
        // Wake up the thread that collects the log, so that it ends.
        self.syslog = Arc::default();
        let _ = UnixStream::connect(self.server.directory().join("syslog"));
    }
}

/// Parses the address that follows `text` in the last matching log line.
fn address(log: &Log, text: &str) -> Option<SocketAddr> {
    let lines = log.values().flat_map(|log| log.lines());
    let line = lines
        .filter_map(|line| line.split_once(text))
        .next_back()?
        .1;
    let address = line.split_whitespace().next()?;
    address.replace("localhost", "127.0.0.1").parse().ok()
}

/// Spawns a mock syslog server on the Unix socket at `path`. It runs until the test process exits.
fn collect_syslog(path: &Path) -> Arc<Mutex<String>> {
    let listener = UnixListener::bind(path).expect("a socket");
    let log = Arc::new(Mutex::new(String::new()));
    let collected = Arc::downgrade(&log);
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut buffer = [0; 4096];
            loop {
                // The log is gone when the test has ended the server.
                let Some(log) = collected.upgrade() else {
                    return;
                };
                let Ok(len @ 1..) = stream.read(&mut buffer) else {
                    break;
                };
                let text = String::from_utf8_lossy(&buffer[..len]);
                log.lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push_str(&text);
            }
        }
    });
    log
}
