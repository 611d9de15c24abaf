//! The thread of the resolver, which gives it its input and carries out its effects.

use std::collections::{HashSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Select, Sender, bounded, never, unbounded};
use gnatsd_access::auth::jwt::Denial;
use gnatsd_core::accounts::Accounts;
use gnatsd_core::auth::AccountTerms;
use gnatsd_core::link::protocol::Operation;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::links::LinkOwner;
use gnatsd_host::logging::LimitedLog;
use gnatsd_host::published::Published;
use gnatsd_host::text::error_text;
use gnatsd_logins::resolver::{
    DiskJob, DiskResult, File, Input, Key, Message, Moment, Network, Resolver, Settings, Setup,
    State, Update, is_account_key,
};
use gnatsd_shards::Handle;
use jiff::Timestamp;
use log::warn;

use super::account_server::{self, AccountServer};
use super::directory::Directory;
use crate::jetstream::StreamsHandle;
use crate::monitor::Pages;
use crate::system::envelope::Envelopes;
use crate::system::link::{HandOver, Link, LinkReader, Output, REOPEN_PAUSE};

/// Time after which a step takes no more input.
const STEP_TIME: Duration = Duration::from_millis(20);
/// Longest wait for the subscriptions of the streams of one account.
const SUBSCRIPTION_TIME: Duration = Duration::from_secs(1);
/// Stands for the number of servers behind leaf connections and gateways. A lookup there ends with
/// a JWT, or at its deadline.
const UNKNOWN_SERVERS: usize = 65_536;

/// A table that the main thread must send to the shards.
#[derive(Debug)]
pub struct NewAccounts {
    /// The new table.
    pub table: Arc<Accounts>,
    /// Takes the channel that disconnects when the shards have applied it.
    pub rollout: Sender<Receiver<Infallible>>,
}

/// The rest of a login, which needs the JWT of its account.
pub(super) type Waiter = Box<dyn FnOnce(Result<Arc<AccountTerms>, Denial>) + Send>;

/// Task that another thread waits for. The queue of the logins limits their number.
pub(super) enum Command {
    Find(Key, Waiter),
    Reload {
        table: Arc<Accounts>,
        rollout: Receiver<Infallible>,
        /// It is dropped when the reload is in effect.
        running: Sender<Infallible>,
    },
}

/// State of the thread.
pub(super) struct Worker {
    resolver: Resolver<Waiter>,
    pages: Arc<Pages>,
    streams: Option<Arc<StreamsHandle>>,
    to_main: Sender<NewAccounts>,
    in_effect: Arc<Published<Accounts>>,
    /// Accounts without JetStream that may have streams.
    unserved: HashSet<Key>,
    /// The ways to the thread of the directory and back.
    disk: (Sender<DiskJob>, Receiver<DiskResult>),
    /// `None` except for the resolver `URL`.
    account_server: Option<AccountServer>,
    /// `None` if the server has no system account.
    link: Option<(Arc<Link>, LinkReader, Receiver<HandOver>)>,
    /// The unhandled messages of one hand-over. Further ones stay on shard 0, which bounds them.
    received: VecDeque<Message>,
    /// It is dropped when the running reload is in effect.
    reload: Option<Sender<Infallible>>,
    envelopes: Envelopes,
    log: LimitedLog,
}

fn now(pages: &Pages) -> Moment {
    Moment {
        time: pages.clock().now(),
        wall: Timestamp::now(),
    }
}

/// Returns the present settings. Accounts with their own routes, remotes or leaf users are needed.
fn settings(pages: &Pages, table: &Accounts) -> Settings {
    let config = pages.config();
    let pinned = config
        .options
        .cluster
        .iter()
        .flat_map(|it| &it.pinned_accounts);
    let remotes = config
        .options
        .remotes()
        .iter()
        .map(|it| Arc::clone(&it.remote.account));
    let users = config
        .options
        .leaves
        .iter()
        .flat_map(|it| &it.authorization.users)
        .flatten();
    Settings {
        options: config.options.resolver.clone().unwrap_or_default(),
        table: table.clone(),
        needed: pinned
            .map(|it| it.as_str().into())
            .chain(remotes)
            .chain(users.filter_map(|it| it.account.clone()))
            .collect(),
        has_peers: config.route_port().is_some()
            || config.has_gateways()
            || config.options.has_system_remote(),
        region: (config.options.cluster_name())
            .filter(|_| config.has_gateways())
            .map(str::to_owned),
    }
}

/// Returns the number of servers that may answer a lookup. Leaves alone are not asked, but they
/// also get the requests for members.
fn answering_servers(pages: &Pages) -> usize {
    let config = pages.config();
    let members = pages.member_ids().map_or(0, |it| it.len());
    let crosses_leaf_connection = config.accounts.system().is_some_and(|system| {
        let leaves = system.leaf_seats();
        members > 0 && leaves.here() + leaves.elsewhere() > 0
            || config.options.has_system_remote() && pages.reaches_hub(system.name())
    });
    let crosses_gateway = pages.connected_clusters().is_some_and(|it| !it.is_empty());
    match crosses_leaf_connection || crosses_gateway {
        true => UNKNOWN_SERVERS,
        false => members,
    }
}

/// Checks that the account server of the resolver `URL` answers, and fetches the system account.
fn first_fetches(settings: &Settings) -> Result<DiskResult, String> {
    let mut result = DiskResult::default();
    if settings.options.url().is_none() {
        return Ok(result);
    }
    account_server::fetch(&settings.options, "")?;
    if let Some(system) = settings
        .table
        .system()
        .filter(|it| is_account_key(it.name()))
    {
        // After a failure the resolver asks again, and reports what is wrong.
        let jwt = account_server::fetch(&settings.options, system.name()).unwrap_or_default();
        let file = (!jwt.is_empty()).then(|| File {
            state: State::Current,
            jwt: jwt.into(),
        });
        result.files.push((Arc::clone(system.name()), Ok(file)));
    }
    Ok(result)
}

/// Stores the preloaded JWTs, and starts the thread for all later jobs of the directory.
fn start_directory(
    directory: Directory,
    resolver: &mut Resolver<Waiter>,
    pages: &Pages,
) -> Result<(Sender<DiskJob>, Receiver<DiskResult>), String> {
    while let Some(job) = resolver.start_job(now(pages)) {
        let result = directory.run(job);
        if let Some((_, reason)) = result.failures.first() {
            return Err(reason.clone());
        }
        resolver.handle(Input::Disk(result), now(pages));
    }
    let ((to_disk, jobs), (to_resolver, results)) = (bounded(1), bounded(1));
    let builder = thread::Builder::new().name("resolver-disk".to_owned());
    builder
        .spawn(move || {
            jobs.iter()
                .try_for_each(|job| to_resolver.send(directory.run(job)))
        })
        .map_err(|error| error_text(&error))?;
    Ok((to_disk, results))
}

impl Worker {
    pub(super) fn new(
        pages: &Arc<Pages>,
        shards: &[Handle<Control>],
        streams: Option<Arc<StreamsHandle>>,
        to_main: Sender<NewAccounts>,
        in_effect: &Arc<Published<Accounts>>,
    ) -> Result<Self, String> {
        let config = pages.config();
        let unserved = HashSet::from_iter(
            streams
                .iter()
                .flat_map(|it| it.unserved_accounts())
                .map(Key::from),
        );
        let mut settings = settings(pages, &config.accounts);
        settings.needed.extend(unserved.iter().cloned());
        let directory = settings
            .options
            .directory
            .as_deref()
            .map(Directory::open)
            .transpose()?;
        let files = match &directory {
            Some(directory) => directory.run(DiskJob {
                reads: directory.list()?,
                ..DiskJob::default()
            }),
            None => first_fetches(&settings)?,
        };
        let setup = Setup {
            trust: config
                .options
                .authorization
                .trust
                .clone()
                .unwrap_or_default(),
            inbox: format!("$SYS._INBOX.{}.", config.info.server_id),
        };
        let mut resolver = Resolver::new(setup, &settings, files, now(pages));
        let disk = match directory {
            Some(directory) => start_directory(directory, &mut resolver, pages)?,
            None => (bounded(0).0, never()),
        };
        let link = config.accounts.system().map(|system| {
            let (to_reader, hand_overs) = unbounded();
            let (link, reader) = Link::open(
                shards,
                LinkOwner::Resolver,
                system.name(),
                &resolver.subjects(),
                to_reader,
            );
            (link, reader, hand_overs)
        });
        Ok(Worker {
            resolver,
            pages: Arc::clone(pages),
            streams,
            to_main,
            in_effect: Arc::clone(in_effect),
            unserved,
            disk,
            account_server: settings.options.url().map(|_| AccountServer::new()),
            link,
            received: VecDeque::new(),
            reload: None,
            envelopes: Envelopes::new(pages.health()),
            log: LimitedLog::default(),
        })
    }

    /// Loads the first accounts, drops `starting`, and works until the server stops.
    pub(super) fn run(
        mut self,
        commands: &Receiver<Command>,
        hints: &Receiver<Input<Waiter>>,
        starting: Sender<Infallible>,
    ) -> Option<Infallible> {
        self.step()?;
        drop(starting);
        loop {
            self.wait(commands, hints);
            let start = Instant::now();
            while start.elapsed() < STEP_TIME {
                let inputs = [
                    poll(&self.disk.1)?.map(Input::Disk),
                    poll(commands)?.map(|it| self.input_of(it)),
                    poll(hints)?,
                    self.next_fetched(),
                    self.next_message()?.map(Input::Message),
                ];
                if inputs.iter().all(Option::is_none) {
                    break;
                }
                for input in inputs.into_iter().flatten() {
                    self.resolver.handle(input, now(&self.pages));
                }
            }
            self.step()?;
        }
    }

    /// Waits until there may be work.
    fn wait(&self, commands: &Receiver<Command>, hints: &Receiver<Input<Waiter>>) {
        let mut select = Select::new();
        select.recv(commands);
        select.recv(hints);
        select.recv(&self.disk.1);
        if let Some(server) = &self.account_server {
            select.recv(&server.answers);
        }
        if let Some((_, _, hand_overs)) = &self.link {
            select.recv(hand_overs);
        }
        match self.resolver.next_deadline(now(&self.pages)) {
            _ if !self.received.is_empty() => {}
            Some(deadline) => drop(select.ready_deadline(self.pages.clock().instant_at(deadline))),
            None => drop(select.ready()),
        }
    }

    fn input_of(&mut self, command: Command) -> Input<Waiter> {
        match command {
            Command::Find(account, waiter) => Input::Login(account, waiter),
            Command::Reload {
                table,
                rollout,
                running,
            } => {
                let _ = rollout.recv();
                self.reload = Some(running);
                self.warn_of_remotes(&self.in_effect.read(), &table);
                Input::Reload(Box::new(settings(&self.pages, &table)))
            }
        }
    }

    fn next_fetched(&self) -> Option<Input<Waiter>> {
        let (account, result) = self.account_server.as_ref()?.answers.try_recv().ok()?;
        Some(Input::Fetched(account, result))
    }

    /// Returns the next message if one has arrived, or `None` if shard 0 has ended.
    fn next_message(&mut self) -> Option<Option<Message>> {
        if self.received.is_empty()
            && let Some((link, reader, hand_overs)) = &mut self.link
            && let Some((_, events)) = poll(hand_overs)?
        {
            let is_open = reader.read(events, |operation| {
                if let Operation::Message(_, message) = operation {
                    self.received.push_back(Message {
                        subject: message.subject.into(),
                        reply: message.reply.into(),
                        payload: message.payload.into(),
                        field: None,
                    });
                }
            });
            if !is_open {
                thread::sleep(REOPEN_PAUSE);
                link.replace();
            }
        }
        Some(self.received.pop_front())
    }

    /// Makes a step of the resolver, and carries out its effects. Returns `None` if the server
    /// stops.
    fn step(&mut self) -> Option<()> {
        let now = now(&self.pages);
        let mut facts = self.resolver.facts();
        facts.busy_since.get_or_insert(now.time);
        self.pages.health().set_resolver(facts);
        let network = Network {
            has_room: self.link.as_ref().is_none_or(|it| it.0.has_room()),
            count_peers: &|| answering_servers(&self.pages),
        };
        let effects = self.resolver.step(now, &network);
        if let Some(job) = effects.job {
            self.disk.0.send(job).ok()?;
        }
        if let Some(server) = &self.account_server
            && let Some(options) = &self.pages.config().options.resolver
        {
            effects
                .fetches
                .into_iter()
                .for_each(|it| server.ask(it, options));
        }
        for line in effects
            .errors
            .iter()
            .chain(effects.update.iter().flat_map(|it| &it.warnings))
        {
            self.log.error(line, "JWTs of accounts", Instant::now());
        }
        if let Some(update) = effects.update {
            self.apply(update)?;
        }
        self.pages.health().set_resolver(self.resolver.facts());
        for (waiter, result) in effects.logins {
            waiter(result);
        }
        let mut output = Output::default();
        for mut message in effects.messages {
            if let Some(field) = message.field {
                message.payload = self
                    .envelopes
                    .wrap(&self.pages.config(), &[(field, &message.payload)]);
            }
            output.request(message.subject, message.reply, b"", &message.payload);
        }
        if let Some((link, ..)) = &self.link {
            link.send(&mut output);
        }
        self.reload.take_if(|_| effects.is_reloaded);
        Some(())
    }

    /// Waits until the shards, and then the streams, have the new accounts.
    fn apply(&mut self, update: Update) -> Option<()> {
        self.warn_of_remotes(&update.table, &self.in_effect.read());
        let (rollout, started) = bounded(1);
        let table = Arc::new(update.table.clone());
        self.to_main.send(NewAccounts { table, rollout }).ok()?;
        let _ = started.recv().ok()?.recv();
        if let Some(streams) = &self.streams {
            streams.end_denied_pulls(update.narrowings);
            let mut returns = 0;
            for (account, quota) in update.quotas {
                match quota {
                    Some(_) => returns += u32::from(self.unserved.remove(&account)),
                    None => drop(self.unserved.insert(Arc::clone(&account))),
                }
                streams.set_quota(&account, quota);
            }
            if returns > 0 {
                streams.await_subscriptions(SUBSCRIPTION_TIME * returns.min(10));
            }
        }
        self.in_effect.replace(update.table);
        Some(())
    }

    /// Warns of each account that sends the requests of its auth service to a hub, unless it has
    /// done so in the table `old`.
    fn warn_of_remotes(&self, new: &Accounts, old: &Accounts) {
        for options in self.pages.config().options.remotes() {
            let account = &options.remote.account;
            let is_exposed = |table: &Accounts| {
                let service = table
                    .named(account.as_bytes())
                    .and_then(|it| it.terms()?.service.as_ref());
                service.is_some_and(|it| it.xkey.is_none())
            };
            if is_exposed(new) && !is_exposed(old) {
                warn!(
                    "Account {account} has an auth service and a remote, so clients of the hub could read the \
                   passwords in the requests: set an xkey"
                );
            }
        }
    }
}

/// Returns the next item if one waits, or `None` if the sender has ended.
fn poll<T>(channel: &Receiver<T>) -> Option<Option<T>> {
    channel.try_recv().map_or_else(
        |error| error.is_empty().then_some(None),
        |item| Some(Some(item)),
    )
}
