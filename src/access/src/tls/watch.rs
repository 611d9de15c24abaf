//! Watches the certificates of a running server: loads changed files, and warns before a
//! certificate expires.
//!
//! The contents are compared, and not the times of the files. Kubernetes, for example, replaces a
//! symbolic link to their folder.

use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{io, thread};

use aws_lc_rs::digest::{self, SHA256};
use gnatsd_host::published::Published;
use rustls::pki_types::UnixTime;

use super::route::{self, Client, RouteTls};
use super::server::{Loaded, TlsServer};
use super::{TlsOptions, expiry, files};

/// How often to check the certificate files for changes.
const FILES_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check for certificate expiry when file watching is disabled.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Handle to the certificate watcher thread. The thread exits when the handle is dropped or the
/// certificates are no longer in use.
#[derive(Debug)]
pub struct WatchThread {
    _running: Sender<Infallible>,
}

/// Watches all listeners' certificates for file changes and expiry, using a single thread.
#[derive(Default)]
pub struct CertificateWatch {
    ports: Vec<Port>,
}

/// Certificate watch state for one TLS listener.
struct Port {
    options: TlsOptions,
    server: Weak<Published<Loaded>>,
    /// TLS configuration for outbound routes. Set only for the cluster listener.
    client: Option<Weak<Published<Client>>>,
    /// Digest of the certificate files at the last load attempt, whether or not it succeeded.
    known: Option<Digest>,
    /// Digest of the certificate files at the previous check. The files are usually updated one at
    /// a time, so they are reloaded only once two consecutive checks agree.
    last: Option<Digest>,
    /// Number of expiry warning thresholds already reported for each certificate.
    warnings: Vec<usize>,
}

/// Combined SHA-256 digest of a listener's certificate, key and CA files.
type Digest = [u8; 32];

/// Event reported by the certificate watcher.
#[derive(Debug, PartialEq, Eq)]
enum Event {
    /// The certificate files changed and were reloaded.
    Loaded(String),
    /// The trusted certificates changed, so connected clients must be verified again.
    OtherTrust,
    /// The certificate files changed but could not be loaded.
    Refused(String),
    /// The certificate expires soon.
    Expires(String),
}

impl CertificateWatch {
    /// Watches the certificates of a client or monitoring listener.
    pub fn add(&mut self, options: &TlsOptions, server: &TlsServer) {
        self.ports.push(Port::new(options.clone(), server, None));
    }

    /// Watches the certificates used for inbound and outbound routes.
    pub fn add_routes(&mut self, options: &TlsOptions, routes: &RouteTls) {
        let client = Arc::downgrade(&routes.client);
        let options = route::verifying(options);
        self.ports
            .push(Port::new(options, &routes.server, Some(client)));
    }

    /// Spawns the watcher thread if there is anything to watch. `check_clients` is called whenever
    /// connected clients' certificates must be verified again.
    ///
    /// # Errors
    ///
    /// Returns an error if the thread cannot be spawned.
    pub fn start(mut self, check_clients: impl Fn() + Send + 'static) -> io::Result<WatchThread> {
        let (running, end) = mpsc::channel();
        let watch_thread = WatchThread { _running: running };
        if self.ports.is_empty() {
            return Ok(watch_thread);
        }
        let has_files = self.ports.iter().any(|port| port.options.watch);
        let interval = if has_files {
            FILES_INTERVAL
        } else {
            EXPIRY_INTERVAL
        };
        let run = move || {
            // Nothing is ever sent. The channel is disconnected when the thread must end.
            while !self.ports.is_empty()
                && end.recv_timeout(interval) == Err(RecvTimeoutError::Timeout)
            {
                for event in self.check(UnixTime::now().as_secs()) {
                    match event {
                        Event::Loaded(text) => log::info!("{text}"),
                        Event::OtherTrust => check_clients(),
                        Event::Refused(text) => log::error!("{text}"),
                        Event::Expires(text) => log::warn!("{text}"),
                    }
                }
            }
        };
        let thread = thread::Builder::new().name("certificates".to_owned());
        thread.spawn(run).map(|_| watch_thread)
    }

    /// Checks each listener's certificates, and stops watching listeners that are no longer in use.
    fn check(&mut self, now: u64) -> Vec<Event> {
        let mut events = Vec::new();
        self.ports.retain_mut(|port| {
            let found = port.check(now);
            let is_used = found.is_some();
            // Several ports can have the same certificate.
            let found = found.into_iter().flatten();
            let new: Vec<_> = found.filter(|event| !events.contains(event)).collect();
            events.extend(new);
            is_used
        });
        events
    }
}

impl Port {
    fn new(
        options: TlsOptions,
        server: &TlsServer,
        client: Option<Weak<Published<Client>>>,
    ) -> Self {
        let known = digest(&options);
        // The start of the server or the reload has already warned about the expiry.
        let (loaded, now) = (server.loaded.read(), UnixTime::now().as_secs());
        let warnings = loaded
            .certificates
            .ends()
            .map(|(_, end)| expiry::due(end, now))
            .collect();
        Port {
            options,
            server: Arc::downgrade(&server.loaded),
            client,
            known,
            last: known,
            warnings,
        }
    }

    /// Checks for changed certificate files and upcoming expiry. Returns `None` if the listener is
    /// no longer in use.
    fn check(&mut self, now: u64) -> Option<Vec<Event>> {
        let server = self.server.upgrade()?;
        let mut events = Vec::new();
        if self.options.watch {
            let current = digest(&self.options);
            if current.is_some() && current == self.last && current != self.known {
                self.known = current;
                match self.load(&server) {
                    Ok(has_same_trust) => {
                        self.warnings.fill(0);
                        let files = self.options.key_files().into_iter();
                        let files: Vec<_> = files.map(|pair| pair.cert_file).collect();
                        let text = format!("Loaded changed certificate {}", files.join(", "));
                        events.push(Event::Loaded(text));
                        if !has_same_trust || self.options.recheck {
                            events.push(Event::OtherTrust);
                        }
                    }
                    Err(error) => events.push(Event::Refused(format!(
                        "Changed certificate files are ignored: {}",
                        self.options.located(&error)
                    ))),
                }
            }
            self.last = current;
        }
        for ((file, end), reported) in server.read().certificates.ends().zip(&mut self.warnings) {
            let due = expiry::due(end, now);
            if due > *reported {
                events.extend(expiry::warning(file, end, now).map(Event::Expires));
            }
            *reported = due;
        }
        Some(events)
    }

    /// Reloads the certificate files for new sessions. On error, the current configuration is kept.
    ///
    /// Returns whether all previously trusted clients are still trusted.
    fn load(&self, server: &Published<Loaded>) -> Result<bool, String> {
        let loaded = Loaded::new(&self.options, &mut Vec::new())?;
        if let Some(client) = self.client.as_ref().and_then(Weak::upgrade) {
            client.replace(Client::new(&self.options)?);
        }
        let has_same_trust = loaded.has_same_trust(&server.read());
        server.replace(loaded);
        Ok(has_same_trust)
    }
}

/// Hashes the certificate, key and CA files together. Returns `None` if any of them cannot be read.
fn digest(options: &TlsOptions) -> Option<Digest> {
    let pairs = options.key_files();
    let files = pairs
        .iter()
        .flat_map(|pair| [&pair.cert_file, &pair.key_file]);
    let mut context = digest::Context::new(&SHA256);
    for file in files.chain(&options.ca_file) {
        let content = files::read(file).ok()?;
        context.update(&content.len().to_be_bytes());
        context.update(&content);
    }
    context.finish().as_ref().try_into().ok()
}

#[cfg(test)]
mod tests;
