//! The thread of the resolver.

use std::collections::{HashSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Select, Sender, bounded, unbounded};
use gnatsd_access::auth::jwt::Denial;
use gnatsd_config::ResolverOptions;
use gnatsd_core::accounts::Accounts;
use gnatsd_core::link::protocol::Operation;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::links::LinkOwner;
use gnatsd_host::logging::LimitedLog;
use gnatsd_host::published::Published;
use gnatsd_shards::Handle;
use jiff::Timestamp;
use log::{error, warn};

use super::directory::is_account_key;
use super::lookups::{Lookups, Waiter};
use super::requests::{self, Received, Requests};
use super::store::Store;
use super::tenants::Tenants;
use crate::jetstream::StreamsHandle;
use crate::monitor::{Pages, ResolverFacts};
use crate::system::link::{HandOver, Link, LinkReader, Output, REOPEN_PAUSE};

/// Time after which a step takes no more commands, and then no more messages.
const STEP_TIME: Duration = Duration::from_millis(20);
/// Number of unsent bytes from which requests are dropped, because shard 0 does not keep up.
const OUTPUT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Longest sleep before a JWT expires. The system's clock may be set meanwhile.
const CLOCK_PERIOD: Duration = Duration::from_secs(10);
/// Longest wait for the subscriptions of the streams of one account.
const SUBSCRIPTION_TIME: Duration = Duration::from_secs(1);
/// Stands for the number of servers behind leaf connections. A lookup there ends with a JWT, or at
/// its deadline.
const UNKNOWN_SERVERS: usize = 65_536;
/// Last token of the reply subject for a sync. That for a lookup is the account.
const SYNC_TOKEN: &str = "SYNC";

/// A table that the main thread must send to the shards.
#[derive(Debug)]
pub struct NewAccounts {
    /// The new table.
    pub table: Arc<Accounts>,
    /// Takes the channel that disconnects when the shards have applied it.
    pub rollout: Sender<Receiver<Infallible>>,
}

/// Task that another thread gives to the resolver.
pub(super) enum Command {
    Find(Arc<str>, Waiter),
    Want(Arc<str>),
    /// A new member or hub can be asked for JWTs.
    NewMember,
    Reload {
        settings: Arc<Accounts>,
        rollout: Receiver<Infallible>,
        /// It is dropped when the reload is in effect.
        running: Sender<Infallible>,
    },
}

/// State of the thread.
pub(super) struct Worker {
    pages: Arc<Pages>,
    streams: Option<Arc<StreamsHandle>>,
    to_main: Sender<NewAccounts>,
    in_effect: Arc<Published<Accounts>>,
    /// Accounts without JetStream that may have streams.
    unserved: HashSet<Arc<str>>,
    store: Store,
    tenants: Tenants,
    requests: Requests,
    lookups: Lookups,
    /// Logins that continue at the end of the step, or when their exporters have been looked up.
    found: Vec<(Arc<str>, Waiter)>,
    /// `None` if the server has no system account.
    link: Option<(Arc<Link>, LinkReader, Receiver<HandOver>)>,
    /// The unhandled messages of one hand-over.
    received: VecDeque<Received>,
    output: Output,
    /// Start of the own reply subjects.
    inbox: String,
    /// Number of other members, if this step has asked for it.
    members: Option<usize>,
    synced_at: Instant,
    log: LimitedLog,
}

fn unix_now() -> i64 {
    Timestamp::now().as_second()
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
    match crosses_leaf_connection {
        true => UNKNOWN_SERVERS,
        false => members,
    }
}

impl Worker {
    pub(super) fn new(
        options: &Arc<ResolverOptions>,
        pages: &Arc<Pages>,
        shards: &[Handle<Control>],
        streams: Option<Arc<StreamsHandle>>,
        to_main: Sender<NewAccounts>,
        in_effect: &Arc<Published<Accounts>>,
    ) -> Result<Self, String> {
        let config = pages.config();
        let store = Store::open(
            options,
            config
                .options
                .authorization
                .trust
                .clone()
                .unwrap_or_default(),
            config.options.accounts.system.clone().unwrap_or_default(),
        )?;
        let inbox = format!("$SYS._INBOX.{}.", config.info.server_id);
        let mut subjects = requests::subjects(options.directory.is_some());
        subjects.extend(options.directory.as_ref().map(|_| format!("{inbox}*")));
        let link = config.accounts.system().map(|system| {
            let (to_reader, hand_overs) = unbounded();
            let (link, reader) = Link::open(
                shards,
                LinkOwner::Resolver,
                system.name(),
                &subjects,
                to_reader,
            );
            (link, reader, hand_overs)
        });
        Ok(Worker {
            pages: Arc::clone(pages),
            streams,
            to_main,
            in_effect: Arc::clone(in_effect),
            unserved: HashSet::new(),
            store,
            tenants: Tenants::new(Accounts::clone(&config.accounts)),
            requests: Requests::new(pages),
            lookups: Lookups::default(),
            found: Vec::new(),
            link,
            received: VecDeque::new(),
            output: Output::default(),
            inbox,
            members: None,
            synced_at: Instant::now(),
            log: LimitedLog::default(),
        })
    }

    /// Loads the first accounts, drops `starting`, and works until the server stops.
    pub(super) fn run(
        mut self,
        commands: &Receiver<Command>,
        starting: Sender<Infallible>,
    ) -> Option<Infallible> {
        self.want_configured();
        self.unserved = self
            .streams
            .iter()
            .flat_map(|it| it.unserved_accounts())
            .map(Arc::from)
            .collect();
        self.unserved
            .clone()
            .iter()
            .for_each(|account| self.want(account));
        self.finish_step()?;

        drop(starting);
        loop {
            self.wait(commands);
            let start = Instant::now();
            while start.elapsed() < STEP_TIME {
                match commands.try_recv() {
                    Ok(command) => self.handle(command)?,
                    Err(error) if error.is_empty() => break,
                    Err(_) => return None,
                }
            }
            self.handle_messages()?;
            self.handle_timers();
            self.finish_step()?;
        }
    }

    /// Waits until there may be work.
    fn wait(&self, commands: &Receiver<Command>) {
        if !self.received.is_empty()
            || self.store.has_noticed()
            || self.requests.has_packs() && self.output.len() == 0
        {
            return;
        }
        let mut select = Select::new();
        select.recv(commands);
        if let Some((_, _, hand_overs)) = &self.link {
            select.recv(hand_overs);
        }
        let expiries = [
            self.tenants.next_timer(),
            self.store.expiries().next().map(|it| it.0),
        ];
        let expiry = expiries.into_iter().flatten().min().map(|second| {
            let left = second
                .saturating_mul(1000)
                .saturating_sub(Timestamp::now().as_millisecond());
            Instant::now() + Duration::from_millis(left.try_into().unwrap_or(0)).min(CLOCK_PERIOD)
        });
        let times = [
            expiry,
            self.next_sync(),
            self.lookups.first().map(|it| it.0),
        ];
        match times.into_iter().flatten().min() {
            Some(deadline) => drop(select.ready_deadline(deadline)),
            None => drop(select.ready()),
        }
    }

    fn handle(&mut self, command: Command) -> Option<()> {
        match command {
            Command::Find(account, waiter) => match self.load(&account) {
                Ok(()) => self.found.push((account, waiter)),
                Err(denial) if self.member_count() == 0 => waiter(Err(denial)),
                Err(_) => self.look_up(&account, Some(waiter)),
            },
            Command::NewMember => self.tenants.seek_missing(),
            Command::Want(account) => self.want(&account),
            Command::Reload {
                settings,
                rollout,
                running,
            } => {
                let _ = rollout.recv();
                self.reload(&settings);
                self.finish_step()?;
                drop(running);
            }
        }
        Some(())
    }

    fn want(&mut self, account: &Arc<str>) {
        if is_account_key(account) {
            self.tenants.want(account);
        }
    }

    /// Wants the system account, the preloaded ones, and those with their own routes or remotes.
    fn want_configured(&mut self) {
        let (config, options) = (self.pages.config(), Arc::clone(self.store.options()));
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
        let names = options
            .preload
            .keys()
            .chain(pinned)
            .map(|it| it.as_str().into());
        for account in config
            .options
            .accounts
            .system
            .clone()
            .into_iter()
            .chain(names)
            .chain(remotes)
        {
            self.want(&account);
        }
    }

    /// Loads an account from the store, unless it is loaded.
    fn load(&mut self, account: &Arc<str>) -> Result<(), Denial> {
        if self.tenants.terms(account).is_none() {
            let jwt = self.store.load(account)?;
            self.tenants.load(jwt, unix_now());
        }
        self.tenants
            .terms(account)
            .map(drop)
            .ok_or_else(|| Denial::fault("the account has expired"))
    }

    fn reload(&mut self, settings: &Accounts) {
        self.tenants.adopt_settings(settings);
        let options = self
            .pages
            .config()
            .options
            .resolver
            .clone()
            .unwrap_or_default();
        if let Err(reason) = self.store.reload(&options) {
            return error!("The resolver keeps its accounts and options, because it {reason}");
        }
        self.apply_noticed(true);
        self.want_configured();
    }

    /// Applies the JWTs that have changed in the configuration or in the directory. In a reload, an
    /// invalid one closes its account, because it may have revocations. At other times, its file
    /// may be incomplete.
    fn apply_noticed(&mut self, is_reload: bool) {
        for account in self.store.take_noticed() {
            if !self.tenants.is_wanted(&account) {
                continue;
            }
            match self.store.load(&account) {
                Ok(jwt) => self.tenants.update(jwt, unix_now()),
                Err(denial) if self.store.has(&account) => {
                    self.complain(format!(
                        "The new JWT of account {account} is invalid: {denial}"
                    ));
                    if is_reload {
                        self.tenants.close(&account);
                    }
                }
                Err(_) if self.store.options().directory.is_none() => self.tenants.remove(&account),
                Err(_) if self.tenants.terms(&account).is_none() => {}
                Err(_) => self.complain(format!(
                    "Account {account} has lost its file, and ends at a restart"
                )),
            }
        }
    }

    fn complain(&mut self, line: String) {
        self.log.error(line, "JWTs of accounts", Instant::now());
    }

    /// Returns the number of servers that can be asked for JWTs.
    fn member_count(&mut self) -> usize {
        if self.next_sync().is_none() || self.output.len() >= OUTPUT_BYTES_MAX {
            return 0;
        }
        *self
            .members
            .get_or_insert_with(|| answering_servers(&self.pages))
    }

    /// Returns the time of the next sync, or `None` if this server shares no JWTs.
    fn next_sync(&self) -> Option<Instant> {
        let options = self.store.options();
        let config = self.pages.config();
        let has_others = config.route_port().is_some() || config.options.has_system_remote();
        let shares = options.directory.is_some() && has_others;
        shares.then(|| self.synced_at + options.interval)
    }

    fn look_up(&mut self, account: &Arc<str>, waiter: Option<Waiter>) {
        let (members, deadline) = (
            self.member_count(),
            Instant::now() + self.store.options().timeout,
        );
        if self.lookups.join(account, waiter, members, deadline) {
            let reply = format!("{}{account}", self.inbox);
            self.output
                .request(&requests::lookup_subject(account), &reply, b"", b"");
        }
    }

    fn end_lookup(&mut self, account: &Arc<str>) {
        let result = self.load(account);
        for waiter in self.lookups.end(account) {
            match &result {
                Ok(()) => self.found.push((Arc::clone(account), waiter)),
                Err(denial) => waiter(Err(denial.clone())),
            }
        }
    }

    /// Handles the next few messages. Further ones stay on shard 0, which bounds their memory.
    fn handle_messages(&mut self) -> Option<()> {
        let start = Instant::now();
        while start.elapsed() < STEP_TIME {
            let Some(message) = self.received.pop_front() else {
                if self.receive()? {
                    continue;
                }
                break;
            };
            match message.subject.strip_prefix(&self.inbox) {
                Some(SYNC_TOKEN) => {
                    // The next sync must not begin while this one still arrives.
                    self.synced_at = start;
                    if let Some((account, jwt)) = message.text().split_once('|') {
                        self.take_offer(account, jwt);
                    }
                }
                Some(account) => {
                    let is_taken = self.take_offer(account, message.text());
                    if self.lookups.has(account) && (is_taken || self.lookups.count_answer(account))
                    {
                        self.end_lookup(&account.into());
                    }
                }
                None if self.output.len() >= OUTPUT_BYTES_MAX => {}
                None => self.requests.handle(
                    &message,
                    &mut self.store,
                    &mut self.tenants,
                    &mut self.output,
                ),
            }
        }
        Some(())
    }

    /// Reads one hand-over. Returns whether there was one, or `None` if shard 0 has ended.
    fn receive(&mut self) -> Option<bool> {
        let Some((link, reader, hand_overs)) = &mut self.link else {
            return Some(false);
        };
        let events = match hand_overs.try_recv() {
            Ok((_, events)) => events,
            Err(error) => return error.is_empty().then_some(false),
        };
        let is_open = reader.read(events, |operation| {
            if let Operation::Message(_, message) = operation {
                self.received.push_back(Received::new(message));
            }
        });
        if !is_open {
            thread::sleep(REOPEN_PAUSE);
            link.replace();
        }
        Some(true)
    }

    /// Applies the JWT of another member if it is better than the own. Returns whether it was.
    fn take_offer(&mut self, account: &str, text: &str) -> bool {
        if text.is_empty() || !is_account_key(account) {
            return false;
        }
        let taken = self.store.offer(account, text).unwrap_or_else(|denial| {
            self.complain(format!(
                "Another member's JWT of account {account} is not used: {denial}"
            ));
            None
        });
        taken
            .map(|jwt| self.tenants.update(jwt, unix_now()))
            .is_some()
    }

    fn handle_timers(&mut self) {
        let (now, second) = (Instant::now(), unix_now());
        self.store.expire(second);
        self.apply_noticed(false);
        for account in self.tenants.expire(second) {
            warn!("The JWT of account {account} has expired");
        }
        while let Some((_, account)) = self.lookups.first().filter(|it| it.0 <= now).cloned() {
            self.end_lookup(&account);
        }
        if self.next_sync().is_some_and(|due| due <= now) {
            self.synced_at = now;
            let reply = format!("{}{SYNC_TOKEN}", self.inbox);
            self.output
                .request(requests::PACK, &reply, b"", self.store.hash());
        }
    }

    /// Puts all changes into effect, and then answers. Returns `None` if the server stops.
    fn finish_step(&mut self) -> Option<()> {
        self.apply_noticed(false);
        while let Some(account) = self.tenants.pop_unsought() {
            match self.load(&account) {
                Ok(()) => {}
                Err(_) if self.member_count() > 0 => self.look_up(&account, None),
                Err(denial) => self.complain(format!("Account {account} is not loaded: {denial}")),
            }
        }
        self.members = None;
        self.apply_changes()?;
        self.report_health();
        let is_complete = |(account, _): &mut (Arc<str>, Waiter)| {
            self.tenants
                .jwt(account)
                .is_none_or(|jwt| !jwt.exporters().any(|it| self.lookups.has(it)))
        };
        for (account, waiter) in self.found.extract_if(.., is_complete) {
            let terms = self.tenants.terms(&account).cloned();
            waiter(terms.ok_or_else(|| Denial::fault("the account has expired or was removed")));
        }
        self.requests
            .continue_packs(&mut self.store, &mut self.output);
        if let Some((link, ..)) = self.link.as_ref().filter(|it| it.0.has_room()) {
            link.send(&mut self.output);
        }
        Some(())
    }

    fn apply_changes(&mut self) -> Option<()> {
        let Some(update) = self.tenants.compile(unix_now()) else {
            return Some(());
        };
        update
            .warnings
            .into_iter()
            .for_each(|line| self.complain(line));
        let (rollout, started) = bounded(1);
        let table = Arc::new(update.table.clone());
        self.to_main.send(NewAccounts { table, rollout }).ok()?;
        let _ = started.recv().ok()?.recv();
        if let Some(streams) = &self.streams {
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

    fn report_health(&self) {
        let system = self.pages.config().options.accounts.system.clone();
        self.pages.health().set_resolver(ResolverFacts {
            write_error: self.store.write_error().map(str::to_owned),
            lacks_system_account: system
                .is_some_and(|it| self.tenants.terms(&it).is_none() && is_account_key(&it)),
            expiries: self
                .store
                .expiries()
                .take(ResolverFacts::EXPIRIES_MAX)
                .cloned()
                .collect(),
        });
    }
}
