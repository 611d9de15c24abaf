//! The thread that publishes for the internal client: events first, and then one answer at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Select, Sender};
use gnatsd_core::accounts::{Account, AccountLimits};
use gnatsd_core::engine::{EventSubject, SystemEvent};
use gnatsd_core::interest::AccountId;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::system::EventReceiver;
use gnatsd_shards::Handle;
use serde_json::json;

use super::answers::{Answers, ReloadRequest, Request};
use super::endpoints::inbox;
use super::envelope::to_json;
use super::events::publish_client_event;
use super::link::{Link, Output};
use super::peers::{Peers, TakenSeats};
use super::queue::FairQueue;
use super::resolver::Resolver;
use crate::monitor::Pages;

/// First pause between two heartbeats. It doubles each time. Source: nats-server 2.15.
const HEARTBEAT_PAUSE_MIN: Duration = Duration::from_millis(250);
/// Longest pause between two heartbeats. Source: nats-server 2.15.
const HEARTBEAT_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Time after which an unchanged number of connections is sent again. Source: nats-server 2.15.
const COUNT_INTERVAL: Duration = Duration::from_secs(30);
/// Most events that are handled before the next request.
const EVENTS_PER_STEP: usize = 1024;

/// Task that another thread gives to the worker.
#[derive(Debug)]
pub(super) enum Command {
    /// A request has arrived in the empty queue.
    Answer,
    /// The first event of the server with this id has arrived.
    Greet(String),
    /// The accounts may have changed, or events of other servers may have been lost.
    Reconfigure,
    /// The resolver has loaded or changed these accounts.
    Accounts(Vec<AccountId>),
    /// The reload for the request with this reply subject has ended.
    Reloaded(Vec<u8>, Result<(), String>),
    LameDuck,
    Shutdown,
}

/// State that the threads of the system account share.
pub(super) struct Shared {
    pub(super) pages: Arc<Pages>,
    pub(super) link: Arc<Link>,
    /// Empty until the resolver has started.
    pub(super) resolver: OnceLock<Resolver>,
    requests: Mutex<FairQueue<Request>>,
    peers: Mutex<Peers>,
    commands: Sender<Command>,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

impl Shared {
    pub(super) fn new(pages: Arc<Pages>, link: Arc<Link>, commands: Sender<Command>) -> Self {
        Shared {
            pages,
            link,
            resolver: OnceLock::new(),
            requests: Mutex::default(),
            peers: Mutex::default(),
            commands,
        }
    }

    pub(super) fn requests(&self) -> MutexGuard<'_, FairQueue<Request>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn peers(&self) -> MutexGuard<'_, Peers> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn send(&self, command: Command) {
        // The worker runs until the process ends.
        let _ = self.commands.send(command);
    }

    /// Returns whether anybody could subscribe to events: another server, a client of the system
    /// account, or an account that imports from it.
    pub(super) fn may_have_audience(&self) -> bool {
        let config = self.pages.config();
        let is_used = |own: &Arc<Account>| own.seats().here() > 0 || !own.spec().exports.is_empty();
        config.options.connects_servers() || config.accounts.system().is_some_and(is_used)
    }
}

/// Lets mirrors and sources look for their origins behind a new leaf connection or gateway.
pub(super) fn retry_origins(pages: &Pages) {
    if let Some(streams) = pages.health().streams() {
        streams.retry_external_origins();
    }
}

/// State of the thread that publishes.
pub(super) struct Worker {
    shared: Arc<Shared>,
    answers: Answers,
    output: Output,
    /// Time of the next heartbeat, and the pause before it. `None` while there is no audience.
    heartbeat: Option<(Instant, Duration)>,
    /// Accounts whose last event had connections, with their number and the time of that event.
    announced: BTreeMap<AccountId, (TakenSeats, Instant)>,
}

impl Worker {
    pub(super) fn new(
        shared: Arc<Shared>,
        shards: &[Handle<Control>],
        reloads: Sender<ReloadRequest>,
    ) -> Self {
        let commands = shared.commands.clone();
        let done = move |reply, result| drop(commands.send(Command::Reloaded(reply, result)));
        Worker {
            answers: Answers::new(Arc::clone(&shared.pages), shards, reloads, Arc::new(done)),
            shared,
            output: Output::default(),
            heartbeat: None,
            announced: BTreeMap::new(),
        }
    }

    /// Works until the server stops.
    pub(super) fn run(mut self, commands: &Receiver<Command>, events: &EventReceiver) {
        let mut select = Select::new();
        select.recv(commands);
        select.recv(events.channel());
        loop {
            self.handle_events(events);
            for command in commands.try_iter() {
                if !self.handle(command) {
                    return self.shared.link.send(&mut self.output);
                }
            }
            self.beat_if_due();
            self.shared.link.send(&mut self.output);
            if !self.answer_next() {
                match self.heartbeat {
                    Some((due, _)) => drop(select.ready_deadline(due)),
                    None => drop(select.ready()),
                }
            }
        }
    }

    /// Answers one request. Returns `false` if there is none.
    fn answer_next(&mut self) -> bool {
        let Some(request) = self.shared.requests().pop() else {
            return false;
        };
        let active_servers = self.shared.peers().active_servers();
        if let Some(answer) = self.answers.answer(&request, active_servers) {
            self.output.publish(&request.reply, &answer);
            self.shared.link.send(&mut self.output);
        }
        true
    }

    /// Returns `false` if this was the last command.
    fn handle(&mut self, command: Command) -> bool {
        match command {
            Command::Answer => {}
            Command::Greet(id) if !self.shares_accounts(&id) => {}
            Command::Greet(_) => self.greet(),
            Command::Reconfigure => {
                let accounts = &self.shared.pages.config().accounts;
                self.shared.peers().count_all(accounts);
                self.request_counts(accounts.iter());
            }
            Command::Accounts(changed) => {
                let accounts = &self.shared.pages.config().accounts;
                self.request_counts(changed.into_iter().filter_map(|id| accounts.get(id)));
            }
            Command::Reloaded(reply, result) => {
                if let Some(answer) = self.answers.reloaded(result) {
                    self.output.publish(&reply, &answer);
                }
            }
            Command::LameDuck => self.publish_state("LAMEDUCK"),
            Command::Shutdown => {
                self.publish_state("SHUTDOWN");
                self.output.ping();
                return false;
            }
        }
        true
    }

    /// Exchanges JWTs, statistics and numbers of connections with servers that have just joined.
    fn greet(&mut self) {
        if let Some(resolver) = self.shared.resolver.get() {
            resolver.note_new_member();
        }
        self.publish_statistics();
        self.request_counts(self.shared.pages.config().accounts.iter());
    }

    /// Publishes the events of the shards. An account gets one count for all of them, which
    /// precedes the events about its clients.
    fn handle_events(&mut self, events: &EventReceiver) {
        let (mut changed, mut clients) = (BTreeSet::new(), Vec::new());
        for event in events.take(EVENTS_PER_STEP) {
            match event {
                SystemEvent::Client(event) => clients.push(event),
                SystemEvent::Seats(account) => drop(changed.insert(account)),
                // The next step of the loop starts the heartbeat.
                SystemEvent::SystemLogin => {}
                SystemEvent::WantedAccount(name) => self
                    .shared
                    .resolver
                    .get()
                    .into_iter()
                    .for_each(|it| it.suggest(&name)),
                SystemEvent::RemoteJoined => {
                    retry_origins(&self.shared.pages);
                    if self.shared.pages.config().options.has_system_remote() {
                        self.shared
                            .resolver
                            .get()
                            .into_iter()
                            .for_each(Resolver::note_new_member);
                    }
                    // The other server learns of this one from the heartbeat.
                    if let Some((due, _)) = &mut self.heartbeat {
                        *due = (*due).min(Instant::now() + HEARTBEAT_PAUSE_MIN);
                    }
                }
                SystemEvent::Members => {
                    self.forget_lost_peers();
                    self.follow_clusters();
                    self.heartbeat = None;
                }
            }
        }
        let (pages, config) = (Arc::clone(&self.shared.pages), self.shared.pages.config());
        for account in changed.into_iter().filter_map(|id| config.accounts.get(id)) {
            self.publish_count(account);
        }
        for event in clients {
            let (output, envelopes) = (&mut self.output, &mut self.answers.envelopes);
            publish_client_event(output, envelopes, (&config, pages.clock()), &event);
        }
    }

    /// Sends the heartbeat and repeats the numbers of connections, if it is time.
    fn beat_if_due(&mut self) {
        let now = Instant::now();
        let pause = match self.heartbeat {
            Some((due, _)) if due > now => return,
            _ if !self.shared.may_have_audience() => None,
            None => Some(HEARTBEAT_PAUSE_MIN),
            Some((_, pause)) => {
                self.forget_lost_peers();
                self.follow_clusters();
                self.publish_statistics();
                self.repeat_counts(now);
                Some((pause * 2).min(HEARTBEAT_PAUSE_MAX))
            }
        };
        self.heartbeat = pause.map(|pause| (Instant::now() + pause, pause));
    }

    fn publish_statistics(&mut self) {
        let active_servers = self.shared.peers().active_servers();
        if let Some(event) = self.answers.heartbeat(active_servers) {
            self.publish_about_server("STATSZ", &event);
        }
    }

    /// Publishes an event that only names the server.
    fn publish_state(&mut self, name: &str) {
        let config = self.shared.pages.config();
        let event = to_json(&self.answers.envelopes.server(&config));
        self.publish_about_server(name, &event);
    }

    fn publish_about_server(&mut self, name: &str, event: &[u8]) {
        let id = &self.shared.pages.config().info.server_id;
        let subject = format!("$SYS.SERVER.{id}.{name}");
        self.output.publish(subject.as_bytes(), event);
    }

    /// Publishes the numbers of connections that are old, or whose change no shard has reported.
    fn repeat_counts(&mut self, now: Instant) {
        let accounts = Arc::clone(&self.shared.pages.config().accounts);
        self.announced.retain(|&id, _| accounts.get(id).is_some());
        for account in accounts.iter().filter(|a| a.id() != AccountId::DEFAULT) {
            let count = TakenSeats::here(account);
            let is_due = match self.announced.get(&account.id()) {
                Some(&(last, at)) => last != count || now >= at + COUNT_INTERVAL,
                None => !count.is_empty(),
            };
            if is_due {
                self.publish_count(account);
                self.shared.link.send(&mut self.output);
            }
        }
    }

    fn publish_count(&mut self, account: &Account) {
        let pages = &self.shared.pages;
        let count = TakenSeats::here(account);
        let Answers {
            counts, envelopes, ..
        } = &mut self.answers;
        let event = counts.event(envelopes, pages, account, count);
        let config = pages.config();
        // The clients of a server in lame duck mode must find free seats on the other servers.
        let for_servers = (!config.info.ldm).then_some(EventSubject::SeatsForServers);
        for subject in for_servers.into_iter().chain([EventSubject::Seats]) {
            let subject = subject
                .parts(account.name(), &config.info.server_id)
                .concat();
            self.output.publish(subject.as_bytes(), &event);
        }
        match count.is_empty() {
            true => self.announced.remove(&account.id()),
            false => self.announced.insert(account.id(), (count, Instant::now())),
        };
    }

    /// Asks the other servers for their connections in each account with a limit.
    fn request_counts<'a>(&mut self, accounts: impl Iterator<Item = &'a Arc<Account>>) {
        if !self.shared.peers().has_sharers() {
            return;
        }
        let config = self.shared.pages.config();
        let reply = inbox(&config.info.server_id);
        let has_limit = |it: &AccountLimits| it.connections_max.or(it.leaves_max).is_some();
        for account in accounts.filter(|account| has_limit(account.limits())) {
            let (name, server) = (&**account.name(), self.answers.envelopes.server(&config));
            let subject = format!("$SYS.REQ.ACCOUNT.{name}.CONNS");
            let payload = to_json(&json!({"server": server, "acc": name}));
            self.output.request(&subject, &reply, b"", &payload);
        }
    }

    /// Returns whether the server `id` is in this cluster or in a connected one, and not behind a
    /// leaf connection.
    fn shares_accounts(&self, id: &str) -> bool {
        let pages = &self.shared.pages;
        if self.shared.peers().shares_accounts(id) {
            return true;
        }
        // Members can have no name for their cluster, or may not have agreed on one yet.
        let has_route = pages
            .member_ids()
            .is_some_and(|ids| ids.iter().any(|it| it == id));
        if has_route {
            self.shared
                .peers()
                .mark_member(id, &pages.config().accounts);
        }
        has_route
    }

    /// Forgets the servers of the clusters that are lost, and greets those of new ones.
    ///
    /// Answers need the connections in both directions. If the inbound one comes later, the first
    /// event on it causes another greeting.
    fn follow_clusters(&mut self) {
        let (shared, config) = (&self.shared, self.shared.pages.config());
        let clusters = shared.pages.connected_clusters();
        if clusters.is_some_and(|it| shared.peers().set_clusters(it, &config.accounts)) {
            self.greet();
        }
    }

    /// Forgets the servers that have lost their routes, so that their clients find free seats here.
    fn forget_lost_peers(&mut self) {
        let (shared, config) = (&self.shared, self.shared.pages.config());
        let has_peers = shared.peers().active_servers() > 1;
        if has_peers && let Some(members) = shared.pages.member_ids() {
            let now = Instant::now();
            shared.peers().retain(&members, &config.accounts, now);
        }
    }
}
