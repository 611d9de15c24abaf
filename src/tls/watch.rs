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
use rustls::pki_types::UnixTime;

use super::route::{self, Client, RouteTls};
use super::server::{Loaded, TlsServer};
use super::{TlsOptions, expiry, files};
use crate::published::Published;

/// Time between two checks if the files are watched.
const FILES_INTERVAL: Duration = Duration::from_secs(1);

/// Time between two checks if only the expiry is watched.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Thread that watches certificates. It ends when this is dropped, or when no port uses the
/// certificates any more.
#[derive(Debug)]
pub struct WatchThread {
    _running: Sender<Infallible>,
}

/// Watches the certificates of all ports on one thread.
#[derive(Default)]
pub struct CertificateWatch {
    ports: Vec<Port>,
}

/// Port whose certificates are watched.
struct Port {
    options: TlsOptions,
    server: Weak<Published<Loaded>>,
    /// Configuration for connections to other servers. `None` if the port is for clients.
    client: Option<Weak<Published<Client>>>,
    /// Digest of the files in use, or of those that were refused.
    known: Option<Digest>,
    /// Digest of the files at the last check. Changed files are only loaded after two consecutive
    /// checks find the same contents, because they are usually written one after the other.
    last: Option<Digest>,
    /// Number of warnings about the expiry that were logged.
    warnings: usize,
}

/// SHA-256 digest of the contents of all files.
type Digest = [u8; 32];

/// Result of a check.
#[derive(Debug, PartialEq, Eq)]
enum Event {
    /// Changed files were loaded.
    Loaded(String),
    /// The certificates of connected clients must be checked again.
    OtherTrust,
    /// The changed files cannot be used.
    Refused(String),
    /// The certificate expires soon.
    Expires(String),
}

impl CertificateWatch {
    /// Adds a port for clients, or for monitoring.
    pub fn add(&mut self, options: &TlsOptions, server: &TlsServer) {
        self.ports.push(Port::new(options.clone(), server, None));
    }

    /// Adds the port for routes, and the connections to other servers.
    pub fn add_routes(&mut self, options: &TlsOptions, routes: &RouteTls) {
        let client = Arc::downgrade(&routes.client);
        let options = route::verifying(options);
        self.ports
            .push(Port::new(options, &routes.server, Some(client)));
    }

    /// Starts the thread, unless there are no ports. It calls `check_clients` when the certificates
    /// of connected clients must be checked again.
    ///
    /// # Errors
    ///
    /// Returns an error if the thread cannot be started.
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

    /// Checks all ports, and forgets those that are no longer in use.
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
        let warnings = expiry::due(server.not_after(), UnixTime::now().as_secs());
        Port {
            options,
            server: Arc::downgrade(&server.loaded),
            client,
            known,
            last: known,
            warnings,
        }
    }

    /// Checks the files and the expiry. Returns `None` if the port is no longer in use.
    fn check(&mut self, now: u64) -> Option<Vec<Event>> {
        let server = self.server.upgrade()?;
        let mut events = Vec::new();
        if self.options.watch {
            let current = digest(&self.options);
            if current.is_some() && current == self.last && current != self.known {
                self.known = current;
                match self.load(&server) {
                    Ok(has_same_trust) => {
                        self.warnings = 0;
                        events.push(Event::Loaded(format!(
                            "Loaded changed certificate {}",
                            self.options.cert_file
                        )));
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
        let not_after = server.read().not_after;
        let warnings = expiry::due(not_after, now);
        if warnings > self.warnings {
            let text = expiry::warning(&self.options.cert_file, not_after, now);
            events.extend(text.map(Event::Expires));
        }
        self.warnings = warnings;
        Some(events)
    }

    /// Loads the files, and uses them for new sessions. Changes nothing if one cannot be used.
    ///
    /// Returns whether all clients that were accepted before are still accepted.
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

/// Returns the digest of the contents of all files, or `None` if one cannot be read.
fn digest(options: &TlsOptions) -> Option<Digest> {
    let files = [&options.cert_file, &options.key_file];
    let mut context = digest::Context::new(&SHA256);
    for file in files.into_iter().chain(&options.ca_file) {
        let content = files::read(file).ok()?;
        context.update(&content.len().to_be_bytes());
        context.update(&content);
    }
    context.finish().as_ref().try_into().ok()
}

#[cfg(test)]
mod tests;
