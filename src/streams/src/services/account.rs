//! An account: its links, its limits, and the catalogue of its streams.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::api::{
    ApiError, SourceInfo, Storage, StreamConfig, StreamInfo, StreamRequest, StreamState, Time,
    covers, subjects,
};
use crate::interface::{AccountLimits, LinkId, Mutant, Nanos, Pacing, Usage};

use super::{Allowance, Demand, Receipts, Scopes, Services, Totals};
use crate::runtime::{Guarded, Runtime, Share, TaskId};
use crate::subjects::Prefixes;

/// The two links of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AccountLinks {
    /// Receives the messages for streams in files. It is paused while the disk is behind.
    pub(crate) files: LinkId,
    /// Receives everything else, and sends acknowledgements, advisories and direct gets.
    pub(crate) control: LinkId,
}

/// The committed state of a stream, which lists and reports can read without waiting for its task.
#[derive(Clone, Default)]
pub(crate) struct Summary {
    pub(crate) created: Nanos,
    pub(crate) state: StreamState,
    pub(crate) origins: Vec<SourceInfo>,
    /// Why the stream is offline, or refuses changes.
    pub(crate) failure: Option<String>,
    pub(crate) is_offline: bool,
    /// Unlike the other fields, this one also has uncommitted changes.
    pub(crate) receipts: Rc<Receipts>,
}

impl Summary {
    pub(crate) fn into_info(mut self, config: &StreamConfig, services: &Services) -> StreamInfo {
        StreamInfo {
            config: config.for_response(),
            created: Time(self.created),
            state: self.state,
            ts: Time(services.runtime().time_of_day()),
            domain: services.options().domain.clone(),
            mirror: self.origins.pop_if(|_| config.mirror.is_some()),
            sources: self.origins,
            ..StreamInfo::default()
        }
    }
}

/// Entry of a stream in the catalogue of its account.
pub(crate) struct Listed {
    pub(crate) task: TaskId,
    pub(crate) config: Rc<StreamConfig>,
    pub(crate) summary: Rc<RefCell<Summary>>,
    /// The stream's `max_bytes`, in the totals of the server and of the account.
    reserved: Scopes<Share>,
    /// The stream and its configuration in the [state](Allowance) of the account.
    state: Share,
}

/// The streams of an account.
#[derive(Default)]
struct Catalogue {
    streams: BTreeMap<String, Listed>,
    prefixes: Prefixes,
    /// Number of mirrors and sources for the name of each origin in this account.
    copies: BTreeMap<String, usize>,
}

impl Catalogue {
    fn insert(&mut self, listed: Listed) {
        let config = &listed.config;
        self.remove(&config.name);
        self.prefixes.add(&config.name, &config.subjects);
        self.count_copies(config, 1);
        self.streams.insert(config.name.clone(), listed);
    }

    fn count_copies(&mut self, config: &StreamConfig, change: isize) {
        for origin in config.origins().filter(|it| it.external.is_none()) {
            let old = self.copies.remove(&origin.name).unwrap_or(0);
            if let count @ 1.. = old.saturating_add_signed(change) {
                self.copies.insert(origin.name.clone(), count);
            }
        }
    }

    fn remove(&mut self, name: &str) {
        if let Some(old) = self.streams.remove(name) {
            self.prefixes.remove(name, &old.config.subjects);
            self.count_copies(&old.config, -1);
        }
    }
}

/// An account that has streams or has sent a request.
pub(crate) struct Account {
    name: String,
    /// See [`ack_start`](Self::ack_start).
    ack_start: String,
    services: Rc<Services>,
    /// The limits of the account, or `None` if it does not have JetStream.
    limits: Cell<Option<AccountLimits>>,
    links: Cell<Option<AccountLinks>>,
    catalogue: Guarded<Catalogue>,
    totals: [Totals; 2],
    /// Bytes of the [state](Allowance) for each kind of storage.
    state_bytes: [Rc<Cell<u64>>; 2],
    /// Bytes of removed messages that the streams free only late, for each kind of storage.
    waste_bytes: [Rc<Cell<u64>>; 2],
    open_batches: Rc<Cell<u64>>,
    batch_bytes: Rc<Cell<u64>>,
    api_requests: Cell<u64>,
    api_errors: Cell<u64>,
    /// Time, storage and size of the last message that a limit of the account has refused.
    refusal: Cell<Option<(Nanos, Storage, u64)>>,
    /// Time, storage and size of the last state that the allowance has refused.
    state_refusal: Cell<Option<(Nanos, Storage, u64)>>,
}

impl Account {
    pub(crate) fn new(name: &str, services: Rc<Services>) -> Self {
        let mut ack_start = subjects::ACK.to_owned();
        if services.options().site.has_long_acks {
            ack_start += &subjects::site_tokens(&services.options().domain, name);
        }
        let account = Self {
            name: name.to_owned(),
            ack_start,
            services,
            limits: Cell::new(None),
            links: Cell::new(None),
            catalogue: Guarded::default(),
            totals: Default::default(),
            state_bytes: Default::default(),
            waste_bytes: Default::default(),
            open_batches: Rc::default(),
            batch_bytes: Rc::default(),
            api_requests: Cell::new(0),
            api_errors: Cell::new(0),
            refusal: Cell::new(None),
            state_refusal: Cell::new(None),
        };
        account.apply_options();
        account
    }

    /// Takes the limits from the options, and opens or closes the links. Returns whether the links
    /// have changed.
    pub(crate) fn apply_options(&self) -> bool {
        let links = self.services.links();
        let before = self.links();
        self.limits
            .set(self.services.options().accounts.get(&self.name).copied());
        if let Some(old) = before.filter(|old| {
            !self.is_enabled() || !links.is_open(old.files) || !links.is_open(old.control)
        }) {
            links.close(old.files);
            links.close(old.control);
            self.links.set(None);
        }
        if self.is_enabled() && self.links().is_none() {
            self.links.set(Some(AccountLinks {
                files: links.open_pausable(&self.name),
                control: links.open(&self.name, Pacing::Never),
            }));
        }
        self.links() != before
    }

    /// Returns what precedes the name of the stream in the reply subject of a delivery.
    #[inline]
    pub(crate) fn ack_start(&self) -> &str {
        &self.ack_start
    }

    /// Returns the [`subjects::site_tokens`], or an empty string if the short subjects are used.
    pub(crate) fn site_tokens(&self) -> &str {
        &self.ack_start[subjects::ACK.len()..]
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    #[inline]
    pub(crate) fn services(&self) -> &Rc<Services> {
        &self.services
    }

    #[inline]
    pub(crate) fn runtime(&self) -> &Rc<Runtime> {
        self.services.runtime()
    }

    /// Returns whether no panic has interrupted a change of what the streams of this account share
    /// with each other or with the server.
    pub(crate) fn is_intact(&self) -> bool {
        self.catalogue.is_intact()
            && self.services.links().is_intact()
            && self.runtime().is_intact()
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.limits.get().is_some()
    }

    pub(crate) fn limits(&self) -> AccountLimits {
        self.limits.get().unwrap_or_default()
    }

    /// Returns the account's limit for a kind of storage, in bytes.
    pub(crate) fn limit(&self, storage: Storage) -> u64 {
        match storage {
            Storage::File => self.limits().max_storage,
            Storage::Memory => self.limits().max_memory,
        }
        .unwrap_or(u64::MAX)
    }

    /// Returns the limit for the state of the account, if it has a quota for this storage.
    #[inline]
    pub(crate) fn allowance(&self, storage: Storage) -> Option<Allowance> {
        let quota = self.limit(storage);
        let is_limited =
            quota != u64::MAX && self.runtime().mutant() != Some(Mutant::UnlimitedState);
        is_limited.then(|| {
            Allowance::new(
                quota,
                self.state_bytes[storage as usize].get(),
                self.runtime(),
            )
        })
    }

    /// Checks that the state of the account may grow by `bytes`.
    pub(crate) fn check_allowance(
        &self,
        storage: Storage,
        demand: Demand,
        bytes: u64,
    ) -> Result<(), ApiError> {
        if bytes == 0
            || self
                .allowance(storage)
                .is_none_or(|it| it.has_room(demand, bytes))
        {
            return Ok(());
        }
        self.state_refusal
            .set(Some((self.runtime().now(), storage, bytes)));
        Err(ApiError::ACCOUNT_STATE_EXCEEDED)
    }

    /// Returns the [slack](Allowance::slack) of a stream, if the account has a quota.
    #[inline]
    pub(crate) fn slack(&self, storage: Storage) -> Option<u64> {
        Some(self.allowance(storage)?.slack(self.streams().len()))
    }

    /// Returns an empty part of the removed messages that the account still holds.
    pub(crate) fn waste_share(&self, storage: Storage) -> Share {
        Share::new(&self.waste_bytes[storage as usize])
    }

    /// Returns an empty part of the state of the account.
    pub(crate) fn state_share(&self, storage: Storage) -> Share {
        Share::new(&self.state_bytes[storage as usize])
    }

    /// Returns empty parts of the numbers of open atomic batches of the server and the account.
    pub(crate) fn batch_count_shares(&self) -> Scopes<Share> {
        Scopes {
            server: Share::new(&self.services.open_batches),
            account: Share::new(&self.open_batches),
        }
    }

    pub(crate) fn links(&self) -> Option<AccountLinks> {
        self.links.get()
    }

    /// Returns the control link. Without JetStream in the account, it is one that does not exist.
    #[inline]
    pub(crate) fn control(&self) -> LinkId {
        self.links().map_or(LinkId(0), |links| links.control)
    }

    /// Returns the catalogue. The borrow must end before a task waits.
    pub(crate) fn streams(&self) -> Ref<'_, BTreeMap<String, Listed>> {
        Ref::map(self.catalogue.get(), |it| &it.streams)
    }

    /// Returns the name of the stream that stores a literal subject.
    pub(crate) fn owner_of(&self, subject: &str) -> Option<String> {
        let catalogue = self.catalogue.get();
        let names = catalogue.prefixes.candidates(&[subject.to_owned()]);
        let is_owner = |name: &&str| {
            let subjects = &catalogue.streams[*name].config.subjects;
            self.runtime().charge(2 * subjects.len());
            subjects.iter().any(|own| covers(own, subject))
        };
        names.into_iter().find(is_owner).map(str::to_owned)
    }

    fn totals(&self, storage: Storage) -> Scopes<&Totals> {
        Scopes {
            server: self.services.totals(storage),
            account: &self.totals[storage as usize],
        }
    }

    /// Returns empty parts of the bytes that the server and the account use.
    pub(crate) fn used_shares(&self, storage: Storage) -> Scopes<Share> {
        let totals = self.totals(storage);
        Scopes {
            server: Share::new(&totals.server.used),
            account: Share::new(&totals.account.used),
        }
    }

    /// Returns empty parts of the bytes in the open atomic batches of the server and the account.
    pub(crate) fn batch_shares(&self) -> Scopes<Share> {
        Scopes {
            server: Share::new(&self.services.batch_bytes),
            account: Share::new(&self.batch_bytes),
        }
    }

    /// Adds a stream to the catalogue or updates it, and reserves its `max_bytes`.
    pub(crate) fn list(
        &self,
        task: TaskId,
        config: Rc<StreamConfig>,
        summary: Rc<RefCell<Summary>>,
    ) {
        let totals = self.totals(config.storage);
        let reserved = Scopes {
            server: Share::new(&totals.server.reserved),
            account: Share::new(&totals.account.reserved),
        };
        reserved.set(config.max_bytes.max(0) as u64);
        let state = self.state_share(config.storage);
        state.set(Allowance::stream_bytes(&config));
        let listed = Listed {
            state,
            task,
            config: config.clone(),
            summary,
            reserved,
        };
        self.catalogue.change(|catalogue| catalogue.insert(listed));
    }

    /// Returns the number of mirrors and sources that a stream has in this account.
    pub(crate) fn copy_count(&self, origin: &str) -> usize {
        self.catalogue.get().copies.get(origin).map_or(0, |it| *it)
    }

    pub(crate) fn unlist(&self, name: &str) {
        self.catalogue.change(|catalogue| catalogue.remove(name));
    }

    /// Applies the defaults to the configuration of a request, and checks it by itself.
    pub(crate) fn check_config(&self, request: &mut StreamRequest) -> Result<(), ApiError> {
        if self
            .services
            .quotas()
            .get(&self.name)
            .is_some_and(|it| it.limits().is_none())
        {
            return Err(ApiError::NO_TIER);
        }
        let streams = self.streams();
        let lookup = |name: &str| streams.get(name).map(|listed| &*listed.config);
        request.config.check(
            request.pedantic,
            &self.services.options().limits,
            &self.limits(),
            lookup,
        )
    }

    /// Checks that a new or updated stream fits beside the others.
    pub(crate) fn check_room(&self, config: &StreamConfig) -> Result<(), ApiError> {
        let streams = self.streams();
        let before = streams
            .get(&config.name)
            .map(|listed| listed.reserved.server.own());
        if before.is_none()
            && self
                .limits()
                .max_streams
                .is_some_and(|max| max > 0 && streams.len() as u64 >= max)
        {
            return Err(ApiError::MAX_STREAMS);
        }
        // A new stream without `max_bytes` needs at least one byte.
        let more = (config.max_bytes.max(before.is_none().into()) as u64)
            .saturating_sub(before.unwrap_or(0));
        let totals = self.totals(config.storage);
        let exceeds =
            |limit: u64, totals: &Totals| more > limit.saturating_sub(totals.reserved.get());
        if exceeds(self.services.limit(config.storage), totals.server)
            || exceeds(self.limit(config.storage), totals.account)
        {
            return Err(match config.storage {
                Storage::File => ApiError::STORAGE_EXCEEDED,
                Storage::Memory => ApiError::MEMORY_EXCEEDED,
            });
        }
        let state = Allowance::stream_bytes(config);
        let old_state = streams.get(&config.name).map_or(0, |it| it.state.own());
        // An update that lowers a limit can be the way out, so a few more digits do not count.
        if state > old_state.next_multiple_of(4096) {
            self.check_allowance(config.storage, Demand::Definition, state - old_state)?;
        }
        let prefixes = &self.catalogue.get().prefixes;
        let names = prefixes.candidates(&config.subjects).into_iter();
        config.check_overlap(names.map(|name| &*streams[name].config))
    }

    /// Records that a message of `size` bytes exceeds the account's limit. Returns the error.
    pub(crate) fn refuse_message(&self, storage: Storage, size: u64) -> ApiError {
        self.refusal
            .set(Some((self.services.runtime().now(), storage, size)));
        ApiError::ACCOUNT_RESOURCES_EXCEEDED
    }

    /// Returns the time of the last refused message, unless there is room for it now.
    pub(crate) fn lasting_refusal(&self) -> Option<Nanos> {
        if let Some((time, storage, bytes)) = self.state_refusal.get()
            && self
                .allowance(storage)
                .is_some_and(|it| !it.has_room(Demand::Id, bytes))
        {
            return Some(time);
        }
        let (time, storage, size) = self.refusal.get()?;
        (self.totals[storage as usize].used.get() + size > self.limit(storage)).then_some(time)
    }

    /// Adds what the account uses to `usage`.
    pub(crate) fn add_usage(&self, usage: &mut Usage) {
        self.add_resources(usage);
        for listed in self.streams().values() {
            let state = &listed.summary.borrow().state;
            usage.streams += 1;
            usage.consumers += state.consumer_count;
            usage.messages += state.messages;
        }
    }

    /// Adds the bytes and requests, which also count while the account has no JetStream.
    pub(crate) fn add_resources(&self, usage: &mut Usage) {
        let [files, memory] =
            [Storage::File, Storage::Memory].map(|storage| &self.totals[storage as usize]);
        usage.storage += files.used.get();
        usage.memory += memory.used.get();
        usage.reserved_storage = usage.reserved_storage.saturating_add(files.reserved.get());
        usage.reserved_memory = usage.reserved_memory.saturating_add(memory.reserved.get());
        usage.api_requests += self.api_requests.get();
        usage.api_errors += self.api_errors.get();
    }

    /// Counts an answered request of the API.
    pub(super) fn count_request(&self, has_failed: bool) {
        self.api_requests.update(|count| count + 1);
        self.api_errors
            .update(|count| count + u64::from(has_failed));
    }
}
