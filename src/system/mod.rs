//! The services of the system account: answers to `$SYS.REQ` requests, and events.
//!
//! The server takes part in that account through an *internal client*. This is a
//! [link](gnatsd_core::link) on shard 0, so its messages pass through the
//! same pipeline as all others. Two threads serve it, and no shard waits for them:
//!
//! ```text
//!   shard 0 ──> listener ──> requests of each account ──┐
//!                  └───────> peers                      ├──> worker ──> shard 0
//!   all shards ────────────> events ────────────────────┘      └─ asks the monitoring pages
//! ```
//!
//! - `link` is the connection, and `listener` reads it. `queue` lets the accounts take turns.
//! - `endpoints` lists the subjects, `options` decodes a request, and `answers` answers it.
//! - `events` formats the events, and `envelope` adds what every message says about the server.
//! - `peers` counts the other servers and their connections. `worker` decides what comes next.
//!
//! Three parts have threads of their own. [`logins`] checks the JWTs of users, `callout` asks the
//! auth services, and [`resolver`] keeps the accounts of an operator.

mod answers;
mod callout;
mod endpoints;
mod envelope;
mod events;
mod link;
mod listener;
pub mod logins;
mod options;
mod peers;
mod queue;
pub mod resolver;
mod worker;

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::{Receiver, Select, Sender, bounded, never, unbounded};
use gnatsd_core::engine::SystemEvent;
use gnatsd_core::interest::AccountId;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::links::LinkOwner;
use gnatsd_edge::shard::system::{EventSender, SystemControl, event_queue};
use gnatsd_shards::Handle;

use crate::monitor::Pages;
pub use answers::ReloadRequest;
use link::Link;
use listener::Listener;
use worker::{Command, Shared, Worker, retry_origins};

/// Longest wait for the subscriptions of the internal client at the start. The server then starts
/// without waiting for them.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait for the last event of a server that stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Handle of the main thread to the services of the system account.
#[derive(Debug)]
pub struct System {
    /// `None` if the server has no system account.
    shared: Option<Arc<Shared>>,
    /// Receives the requests to reload the configuration.
    pub reloads: Receiver<ReloadRequest>,
    /// Receives a value whenever the engine has handled all that the internal client sent before a
    /// PING.
    pongs: Receiver<()>,
    /// The queue of the events, once a thread reads it.
    events: Option<EventSender>,
    /// Whether the internal client subscribes to the events of other servers.
    hears_servers: bool,
}

impl System {
    /// Starts the services, and waits until they can be asked. A server without a system account
    /// has none.
    ///
    /// # Errors
    /// Returns an error if the process runs out of threads.
    pub fn start(pages: &Arc<Pages>, shards: &[Handle<Control>]) -> io::Result<System> {
        let config = pages.config();
        let account = config
            .accounts
            .system()
            .filter(|_| config.accounts.has_system_services());
        let Some((account, last)) = account.zip(shards.last()) else {
            return Ok(System {
                shared: None,
                reloads: never(),
                pongs: never(),
                events: None,
                hears_servers: false,
            });
        };
        let (to_queue, events) = event_queue();
        for shard in shards {
            // Sending fails only if the shard has ended, and then the process ends, too.
            let _ = shard.send(Control::System(SystemControl::Report(to_queue.clone())));
        }
        let (id, hears_servers) = (&config.info.server_id, config.options.connects_servers());
        let mut subjects = endpoints::subjects(id);
        if hears_servers {
            subjects.extend(endpoints::subjects_of_servers(id));
        }
        let (to_reader, hand_overs) = unbounded();
        let (link, reader) = Link::open(
            shards,
            LinkOwner::System,
            account.name(),
            &subjects,
            to_reader,
        );
        let ((to_worker, commands), (to_main, reloads)) = (unbounded(), unbounded());
        let shared = Arc::new(Shared::new(Arc::clone(pages), link, to_worker));
        let (to_waiter, pongs): (Sender<()>, _) = bounded(1);
        let listener = Listener::new(Arc::clone(&shared), to_waiter, last.clone());
        let worker = Worker::new(Arc::clone(&shared), shards, to_main);
        let named = |name: &str| thread::Builder::new().name(name.to_owned());
        named("system-in").spawn(move || listener.run(reader, &hand_overs))?;
        named("system").spawn(move || worker.run(&commands, &events))?;
        let _ = pongs.recv_timeout(START_TIMEOUT);
        Ok(System {
            shared: Some(shared),
            reloads,
            pongs,
            events: Some(to_queue),
            hears_servers,
        })
    }

    /// Follows the other servers of `shard`, which a reload may have started or given its first
    /// remote.
    ///
    /// # Errors
    /// Returns an error if the process runs out of threads.
    pub fn watch_servers(&mut self, pages: &Arc<Pages>, shard: &Handle<Control>) -> io::Result<()> {
        let config = pages.config();
        if let Some(shared) = self.shared.as_ref().filter(|_| !self.hears_servers) {
            shared
                .link
                .subscribe(&endpoints::subjects_of_servers(&config.info.server_id));
            self.hears_servers = true;
        } else if self.events.is_none()
            && (config.has_leaves() || config.has_gateways())
            && config.options.jetstream.is_some()
        {
            self.events = Some(watch_remotes(pages)?);
        } else {
            return Ok(());
        }
        if let Some(events) = self.events.clone() {
            // Sending fails only if the shard has ended, and then the process ends, too.
            let _ = shard.send(Control::System(SystemControl::Report(events)));
        }
        Ok(())
    }

    /// Tells the services that a reload has been applied.
    pub fn reconfigure(&self) {
        self.send(Command::Reconfigure);
    }

    /// Lets the services pass the accounts that other servers announce to the `resolver`.
    pub fn set_resolver(&self, resolver: &resolver::Resolver) {
        if let Some(shared) = &self.shared {
            shared.resolver.get_or_init(|| resolver.clone());
        }
    }

    /// Tells the services that the resolver has loaded or changed these accounts.
    pub fn update_accounts(&self, changed: Vec<AccountId>) {
        self.send(Command::Accounts(changed));
    }

    /// Sends the event that the server has entered lame duck mode.
    pub fn announce_lame_duck(&self) {
        self.send(Command::LameDuck);
    }

    /// Sends the event that the server stops, and waits until it is on its way.
    pub fn announce_shutdown(&self) {
        if self.shared.as_ref().is_some_and(|s| s.may_have_audience()) {
            let _ = self.pongs.try_recv();
            self.send(Command::Shutdown);
            let _ = self.pongs.recv_timeout(SHUTDOWN_TIMEOUT);
        }
    }

    fn send(&self, command: Command) {
        if let Some(shared) = &self.shared {
            shared.send(command);
        }
    }
}

/// Tells the streams about new leaf connections and gateways on a server without a [`Worker`].
fn watch_remotes(pages: &Arc<Pages>) -> io::Result<EventSender> {
    let (to_queue, events) = event_queue();
    let pages = Arc::clone(pages);
    let watch = move || {
        let mut select = Select::new();
        select.recv(events.channel());
        loop {
            select.ready();
            if let Some(SystemEvent::RemoteJoined) = events.take(1).next() {
                retry_origins(&pages);
            }
        }
    };
    thread::Builder::new()
        .name("system".to_owned())
        .spawn(watch)
        .map(|_| to_queue)
}
