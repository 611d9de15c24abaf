//! The resolver: keeps the JWTs of an operator's accounts, and loads each at its first use.
//!
//! ```text
//!   logins, messages, reloads ──> handle ──> store ──> disk_queue ──> job for the directory
//!                                              └─ step ──> tenants ──> table for the shards
//! ```
//!
//! A step puts all changes into effect at once, and only then answers. No change waits for the
//! disk.
//!
//! - `store` knows all JWTs and decides which one wins.
//! - `tenants` has the loaded accounts, and compiles those that a change concerns.
//! - `requests` answers the system account, and `lookups` waits for other servers.
//!
//! The resolvers `cache` and `URL` keep only the accounts that were asked for. The lookups of `URL`
//! go through `fetches` to an account server.

mod disk_queue;
mod fetches;
mod interface;
mod lookups;
mod outbox;
mod requests;
mod store;
mod tenants;
#[cfg(test)]
mod tests;

use std::cell::LazyCell;
use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::jwt::{AccountJwt, Denial, Outline};
use gnatsd_config::JwtSource;
use gnatsd_core::auth::AccountTerms;
use gnatsd_core::time::Time;
use log::warn;

pub use disk_queue::DISK_TIMEOUT;
use fetches::Fetches;
pub use interface::{
    DiskJob, DiskResult, Effects, Facts, File, Input, Key, Message, Moment, Network, Settings,
    Setup, State, is_account_key,
};
use lookups::Lookups;
use outbox::Outbox;
use requests::Requests;
use store::Store;
use tenants::Tenants;
pub use tenants::Update;

/// Longest sleep before a JWT expires. The system's clock may be set meanwhile.
const CLOCK_PERIOD: Duration = Duration::from_secs(10);
/// Time between two requests for the first JWT of the system account.
const SYSTEM_LOOKUP_PERIOD: Duration = Duration::from_secs(1);
/// Last token of the reply subject for a sync. That for a lookup is the account.
const SYNC_TOKEN: &str = "SYNC";
/// Number of waiting reads from which the JWT in memory is used without a look at its file.
const READS_MAX: usize = 1024;
/// Number of open lookups from which only a login starts another one. A sync brings the rest.
const LOOKUPS_MAX: usize = 16 * 1024;

/// Work that continues after a job of the directory.
enum Waiting<L> {
    /// A login, before the other servers are asked.
    Login(Key, L),
    /// A login whose account is loaded. Its JWT is being stored, or those of its exporters read.
    Loaded(Key, L),
    /// The lookup of another server, with its reply subject.
    Lookup(Key, Vec<u8>),
    Reload(Box<Settings>),
}

/// The resolver of one server. `L` stands for a login that waits for its account.
pub struct Resolver<L> {
    store: Store,
    tenants: Tenants,
    requests: Requests,
    lookups: Lookups<L>,
    /// Work with the number of the job that it waits for, and its deadline.
    waiting: VecDeque<(u64, Time, Waiting<L>)>,
    /// Logins that continue at the end of the step, or when their exporters have been looked up.
    found: Vec<(Key, L)>,
    decided: Vec<(L, Result<Arc<AccountTerms>, Denial>)>,
    outbox: Outbox,
    /// Start of the own reply subjects.
    inbox: String,
    /// Whether this server can ask other servers or an account server for JWTs.
    shares: bool,
    /// Name of the cluster, if it has gateways.
    region: Option<String>,
    fetches: Fetches,
    synced_at: Time,
    /// Start of the present [`SYSTEM_LOOKUP_PERIOD`].
    system_sought_at: Time,
}

impl<L> Resolver<L> {
    /// Creates a resolver with the `files` of its whole directory, and adds the preloaded JWTs.
    pub fn new(setup: Setup, settings: &Settings, files: DiskResult, now: Moment) -> Self {
        let system = settings.table.system().map(|it| Arc::clone(it.name()));
        let mut resolver = Resolver {
            store: Store::new(
                setup.trust,
                system.filter(|it| is_account_key(it)).unwrap_or_default(),
            ),
            tenants: Tenants::new(settings.table.clone()),
            requests: Requests::default(),
            lookups: Lookups::new(),
            waiting: VecDeque::new(),
            found: Vec::new(),
            decided: Vec::new(),
            outbox: Outbox::default(),
            inbox: setup.inbox,
            shares: false,
            region: settings.region.clone(),
            fetches: Fetches::default(),
            synced_at: now.time,
            system_sought_at: now.time,
        };
        resolver.handle(Input::Disk(files), now);
        resolver.configure(settings, now);
        resolver.load_stand_in(!settings.has_peers && settings.options.source.is_none());
        resolver
    }

    /// Loads a system account that has never had a JWT. If it `is_open`, its users can push the
    /// first JWTs. With peers it only carries the messages of servers, because an absent peer may
    /// know revoked administrators.
    fn load_stand_in(&mut self, is_open: bool) {
        let system = self.store.system_account();
        if !system.is_empty()
            && self.store.file(system).is_none()
            && !self.store.disk().is_unreadable(system)
            && let Some(jwt) = AccountJwt::stand_in(system, self.store.trust(), is_open)
        {
            let admitted = match is_open {
                true => "all users that its own key has signed",
                false => "nobody. Unless another server has the JWT, add it to resolver_preload",
            };
            warn!("The system account has no JWT yet, so it admits {admitted}");
            self.tenants.load(jwt);
        }
    }

    fn has_stand_in(&self) -> bool {
        let jwt = self.tenants.jwt(self.store.system_account());
        jwt.is_some_and(AccountJwt::is_stand_in)
    }

    /// Returns when to ask for the first JWT of the system account. A new peer can miss a request.
    /// The same request shows when a failed account server works again.
    fn next_system_lookup(&self) -> Option<Time> {
        (self.shares && self.has_stand_in() || self.fetches.error().is_some())
            .then(|| self.system_sought_at + SYSTEM_LOOKUP_PERIOD)
    }

    fn seek_system_account(&mut self) {
        let system = self.store.system_account().clone();
        self.ask_for(&system, false);
    }

    fn ask_for(&mut self, account: &Key, is_urgent: bool) {
        match self.store.options().url() {
            Some(_) => self.fetches.add(account, is_urgent),
            None => self.request(&requests::lookup_subject(account), account, Vec::new()),
        }
    }

    /// Asks again for all accounts of `cache` or `URL`, which may have missed a push.
    fn ask_for_all(&mut self) {
        if self.shares && self.store.options().source.is_some() {
            self.store.forget_confirmations();
            let known = Vec::from_iter(self.store.files("").map(|it| it.0.clone()));
            known
                .iter()
                .for_each(|account| self.ask_for(account, false));
        }
    }

    fn ask_new_peer(&mut self) {
        self.tenants.seek_missing();
        if self.store.options().source == Some(JwtSource::Members) {
            return self.ask_for_all();
        }
        // An administrator whom the peer has revoked must not push until the next sync.
        if self.shares && self.tenants.jwt(self.store.system_account()).is_some() {
            self.seek_system_account();
        }
    }

    /// Returns the subscriptions that the resolver needs, some with a queue group.
    pub fn subjects(&self) -> Vec<String> {
        let options = self.store.options();
        let mut subjects = requests::subjects(options, self.region.as_deref());
        let asks_members = !options.is_memory() && options.url().is_none();
        subjects.extend(asks_members.then(|| format!("{}*", self.inbox)));
        subjects
    }

    /// Returns a job ahead of the first step, so that a start can store the preloaded JWTs.
    pub fn start_job(&mut self, now: Moment) -> Option<DiskJob> {
        self.store.start_job(now.time)
    }

    /// Handles one input of the resolver. A [`step`](Self::step) must follow soon.
    pub fn handle(&mut self, input: Input<L>, now: Moment) {
        match input {
            Input::Login(account, login) => {
                self.await_file(&account.clone(), Waiting::Login(account, login), now)
            }
            Input::Announced(account) => self.tenants.announce(&account),
            Input::NewPeer => self.ask_new_peer(),
            Input::Message(message) => self.receive(message, now),
            Input::Fetched(account, result) => self.end_fetch(&account, result, now),
            Input::Disk(result) => {
                for error in self.store.end_job(result, now) {
                    self.outbox.log(error);
                }
            }
            Input::Reload(settings) => {
                let job = self.store.refresh_all();
                self.wait(job, Waiting::Reload(settings), now);
            }
        }
    }

    /// Applies the inputs since the last step, and the passing of time.
    pub fn step(&mut self, now: Moment, network: &Network<'_>) -> Effects<L> {
        let peers = LazyCell::new(network.count_peers);
        let has_url = self.store.options().url().is_some();
        let peers = || if has_url { 1 } else { *peers };
        self.run_timers(now);
        if self.next_system_lookup().is_some_and(|due| due <= now.time) {
            self.system_sought_at = now.time;
            self.fetches.retry();
            if peers() > 0 {
                self.seek_system_account();
            }
        }
        let is_reloaded = self.continue_waiting(&peers, now);
        self.apply_changed(is_reloaded, now);
        for account in self.tenants.expire(now.second()) {
            warn!(
                "The JWT of account {} has expired",
                self.tenants.shown(&account)
            );
        }
        self.seek_wanted(&peers, now);
        let is_complete = |(account, _): &mut (Key, L)| {
            self.tenants
                .jwt(account)
                .is_none_or(|jwt| !jwt.exporters().any(|it| self.lookups.has(it)))
        };
        for (account, login) in self.found.extract_if(.., is_complete) {
            let terms = self.tenants.terms(&account).cloned();
            self.decided.push((
                login,
                terms.ok_or_else(|| Denial::fault("the account has expired or was removed")),
            ));
        }
        self.requests.step(&self.store, &mut self.outbox, now.time);
        Effects {
            job: self.store.start_job(now.time),
            fetches: self.fetches.take(),
            errors: self.outbox.take_errors(),
            update: self.tenants.compile(now.second()),
            logins: mem::take(&mut self.decided),
            messages: match network.has_room {
                true => self.outbox.take_messages(),
                false => Vec::new(),
            },
            is_reloaded,
        }
    }

    /// Returns when the next step is due if no input arrives.
    pub fn next_deadline(&self, now: Moment) -> Option<Time> {
        let seconds = [self.tenants.next_timer(), self.store.next_timer()];
        let of_jwts = seconds.into_iter().flatten().min().map(|second| {
            let left = second
                .saturating_mul(1000)
                .saturating_sub(now.wall.as_millisecond());
            now.time + Duration::from_millis(left.try_into().unwrap_or(0)).min(CLOCK_PERIOD)
        });
        let times = [
            of_jwts,
            self.next_sync(),
            self.next_system_lookup(),
            self.lookups.first().map(|it| it.0),
            self.waiting.front().map(|it| it.1),
            self.requests.next_deadline(&self.outbox),
            self.store.disk().retry_at(),
        ];
        times.into_iter().flatten().min()
    }

    /// Returns the facts for the health of the server.
    pub fn facts(&self) -> Facts {
        let system = self.store.system_account();
        Facts {
            lacks_system_account: !system.is_empty()
                && self
                    .tenants
                    .terms(system)
                    .is_none_or(|it| it.jwt.is_empty() && it.signers.is_empty()),
            fetch_error: self.fetches.error().cloned(),
            ..self.store.facts()
        }
    }

    fn configure(&mut self, settings: &Settings, now: Moment) {
        self.tenants.adopt_settings(&settings.table);
        self.store.configure(&settings.options, now);
        let options = &settings.options;
        self.shares = options.url().is_some() || settings.has_peers && !options.is_memory();
        let preloaded = settings.options.preload.keys().map(|it| it.as_str().into());
        let needed = settings
            .needed
            .iter()
            .chain([self.store.system_account()])
            .cloned();
        for account in needed.chain(preloaded).filter(|it| is_account_key(it)) {
            self.tenants.want(&account);
        }
    }

    /// Lets `work` wait for the file of an account, which somebody may have added or replaced.
    fn await_file(&mut self, account: &Key, work: Waiting<L>, now: Moment) {
        let job = self.refresh(account);
        self.wait(job, work, now);
    }

    /// Queues the read of a file, unless too many wait. Returns the number of its job, or 0.
    fn refresh(&mut self, account: &Key) -> u64 {
        match self.store.disk().read_count() < READS_MAX {
            true => self.store.refresh(account),
            false => 0,
        }
    }

    fn wait(&mut self, job: u64, work: Waiting<L>, now: Moment) {
        let start = self.store.disk().busy_since().unwrap_or(now.time);
        self.waiting.push_back((job, start + DISK_TIMEOUT, work));
    }

    /// Continues the work whose job has ended or hangs. Returns whether a reload was among it.
    fn continue_waiting(&mut self, peers: &dyn Fn() -> usize, now: Moment) -> bool {
        let (ended, mut is_reloaded) = (self.store.disk().ended_jobs(), false);
        while let Some((_, _, work)) = self
            .waiting
            .pop_front_if(|it| it.0 <= ended || it.1 <= now.time)
        {
            match work {
                Waiting::Login(account, login) => match self.load(&account, now) {
                    Ok(()) => match self.missing_exporter(&account) {
                        Some(exporter) => {
                            self.await_file(&exporter, Waiting::Loaded(account, login), now)
                        }
                        None => self.found.push((account, login)),
                    },
                    Err(denial) if !self.shares || peers() == 0 => {
                        self.decided.push((login, Err(denial)))
                    }
                    Err(_) => self.look_up(&account, Some(login), peers(), now),
                },
                Waiting::Loaded(account, login) => self.found.push((account, login)),
                Waiting::Lookup(account, reply) => self.answer_lookup(&account, reply),
                Waiting::Reload(settings) => {
                    let was_alone = !self.shares;
                    self.configure(&settings, now);
                    // The shards reload earlier, so the first peer can be connected already.
                    if was_alone && self.shares && peers() > 0 {
                        self.ask_new_peer();
                    }
                    if settings.has_peers && self.has_stand_in() {
                        self.load_stand_in(false);
                    }
                    self.store.revisit_invalid(now);
                    self.ask_for_all();
                    is_reloaded = true;
                }
            }
        }
        is_reloaded
    }

    fn missing_exporter(&self, account: &str) -> Option<Key> {
        self.tenants
            .jwt(account)?
            .exporters()
            .find(|it| self.store.file(it).is_none())
            .cloned()
    }

    /// Loads an account from the store, unless it is loaded.
    fn load(&mut self, account: &Key, now: Moment) -> Result<(), Denial> {
        if self.tenants.lacks_jwt(account) {
            let jwt = self.store.load(account, now)?;
            self.tenants.load(jwt);
        }
        Ok(())
    }

    /// Applies the changes of the store to the wanted accounts. In a reload, an invalid JWT closes
    /// its account, because it may have revocations. At other times, its file may be incomplete.
    fn apply_changed(&mut self, is_reload: bool, now: Moment) {
        for account in self.store.take_changed() {
            match self.store.file(&account).map(|it| it.state) {
                _ if !self.tenants.is_wanted(&account) => {}
                Some(State::Deleted(_)) => self.tenants.remove(&account),
                None if self.store.options().is_memory() => self.tenants.remove(&account),
                None if self.tenants.lacks_jwt(&account) => {}
                None => self.outbox.log(format!(
                    "Account {account} has lost its file, and ends at a restart"
                )),
                Some(_) if self.store.has_expired(&account, now) => self.tenants.close(&account),
                Some(_) => match self.store.load(&account, now) {
                    Ok(jwt) => self.tenants.load(jwt),
                    Err(denial) => {
                        self.outbox.log(format!(
                            "The new JWT of account {} is invalid: {denial}",
                            self.tenants.shown(&account)
                        ));
                        if is_reload {
                            self.tenants.close(&account);
                        } else if self.tenants.terms(&account).is_some() {
                            self.store.note_invalid(&account, &denial);
                        }
                    }
                },
            }
        }
    }

    /// Loads the accounts that have become wanted, or asks the other servers for them.
    fn seek_wanted(&mut self, peers: &dyn Fn() -> usize, now: Moment) {
        while let Some(account) = self.tenants.pop_unsought() {
            self.refresh(&account);
            match self.load(&account, now) {
                Ok(()) => {}
                Err(_) if self.shares && peers() > 0 && self.lookups.count() < LOOKUPS_MAX => {
                    self.look_up(&account, None, peers(), now)
                }
                Err(_) if self.tenants.terms(&account).is_some() => {}
                Err(denial) => self
                    .outbox
                    .log(format!("Account {account} is not loaded: {denial}")),
            }
        }
    }

    fn look_up(&mut self, account: &Key, login: Option<L>, peers: usize, now: Moment) {
        // A login may also wait for the lookup of an exporter.
        let is_urgent = login.is_some() || !self.found.is_empty();
        if self.lookups.join(
            account,
            login,
            peers,
            now.time + self.store.options().timeout,
        ) {
            self.ask_for(account, is_urgent);
        }
    }

    /// Sends a request whose reply subject ends with `token`.
    fn request(&mut self, subject: &str, token: &str, payload: Vec<u8>) {
        self.outbox.send(Message {
            reply: format!("{}{token}", self.inbox).into(),
            ..Message::new(subject, payload)
        });
    }

    fn end_lookup(&mut self, account: &Key, now: Moment) {
        let result = self
            .load(account, now)
            .or_else(|denial| self.tenants.terms(account).map(drop).ok_or(denial));
        for login in self.lookups.end(account) {
            match &result {
                Ok(()) => self.await_file(account, Waiting::Loaded(account.clone(), login), now),
                Err(denial) => self.decided.push((login, Err(denial.clone()))),
            }
        }
    }

    fn answer_lookup(&mut self, account: &str, reply: Vec<u8>) {
        let file = self
            .store
            .file(account)
            .filter(|it| it.state == State::Current);
        self.outbox
            .send(Message::new(reply, file.map_or("", |it| &it.jwt)));
    }

    fn receive(&mut self, message: Message, now: Moment) {
        match str::from_utf8(&message.subject)
            .ok()
            .and_then(|it| it.strip_prefix(&self.inbox))
        {
            Some(SYNC_TOKEN) => {
                // The next sync must not begin while this one still arrives.
                self.synced_at = now.time;
                if let Some((account, jwt)) = message.text().split_once('|') {
                    self.take_offer(account, jwt, now);
                }
            }
            Some(account) => self.take_answer(account, Some(message.text()), now),
            None => match self
                .requests
                .handle(&message, &mut self.store, &mut self.outbox, now)
            {
                Some(account) if is_account_key(&account) && self.waiting.len() < READS_MAX => {
                    self.await_file(
                        &account.clone(),
                        Waiting::Lookup(account, message.reply),
                        now,
                    );
                }
                Some(account) => self.answer_lookup(&account, message.reply),
                None => {}
            },
        }
    }

    fn end_fetch(&mut self, account: &Key, result: Result<String, String>, now: Moment) {
        let is_used = self.tenants.is_wanted(account) || self.store.file(account).is_some();
        self.fetches.end(account, result.as_ref().err(), is_used);
        if let Err(reason) = &result {
            self.outbox.log(format!("The resolver {reason}"));
        }
        self.take_answer(account, result.as_deref().ok(), now);
    }

    /// Handles one answer to the lookup of an account. It is empty if it has no JWT, and `None` if
    /// the request has failed.
    fn take_answer(&mut self, account: &str, text: Option<&str>, now: Moment) {
        let is_taken = text.is_some_and(|it| self.take_offer(account, it, now));
        if let Some(text) = text.filter(|_| self.store.options().source.is_some()) {
            self.store.note_source(account, !text.is_empty(), now);
        }

        if self.lookups.has(account) && (is_taken || self.lookups.count_answer(account)) {
            self.end_lookup(&account.into(), now);
        }
    }

    /// Stores the JWT of another server if it is better than the own. Returns whether it was.
    fn take_offer(&mut self, account: &str, text: &str, now: Moment) -> bool {
        // A loaded account may have lost its file, or have a damaged one.
        let is_older = self
            .tenants
            .terms(account)
            .is_some_and(|it| it.jwt != text && it.label.issued_at > Outline::of(text).issued_at);
        if text.is_empty() || !is_account_key(account) || is_older {
            return false;
        }
        self.store
            .offer(&account.into(), text, now)
            .unwrap_or_else(|denial| {
                self.outbox.log(format!(
                    "Another server's JWT of account {account} is not used: {denial}"
                ));
                false
            })
    }

    /// Returns the time of the next sync, or `None` if this server shares no JWTs.
    fn next_sync(&self) -> Option<Time> {
        self.shares
            .then(|| self.synced_at + self.store.options().interval)
    }

    fn run_timers(&mut self, now: Moment) {
        self.store.run_timers(now);

        while let Some((_, account)) = self.lookups.first().filter(|it| it.0 <= now.time).cloned() {
            self.end_lookup(&account, now);
        }
        if self.next_sync().is_some_and(|due| due <= now.time) {
            self.synced_at = now.time;
            for account in self.store.evict_disowned(now.time) {
                warn!(
                    "Account {} is closed, because its source no longer has it",
                    self.tenants.shown(&account)
                );
                self.tenants.close(&account);
            }
            match self.store.options().source {
                None => self.request(requests::PACK, SYNC_TOKEN, self.store.hash().to_vec()),
                Some(JwtSource::Members) => self.ask_new_peer(),
                Some(JwtSource::Service(_)) => self.tenants.seek_missing(),
            }
        }
    }
}
