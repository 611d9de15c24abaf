//! An account: its links, its limits, and its streams.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::{Value, json};

use super::definitions::{Definition, Definitions};
use super::foreign::{ForeignEntry, ForeignStreams};
use super::tiers::Tiers;
use crate::api::{
    AccountInfo, Alternate, ApiError, ClusterInfo, ConsumerConfig, SourceInfo, Storage,
    StreamConfig, StreamInfo, StreamRequest, StreamState, Time, covers, subjects,
};
use crate::files::StreamDefinition;
use crate::interface::{AccountLimits, LinkId, Mutant, Nanos, Pacing, Quota, Usage};

use super::{Allowance, Demand, Receipts, Scopes, Services};
use crate::links::{Flush, Ping};
use crate::runtime::{Guarded, Runtime, Share, TaskId};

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
    /// The committed revision of the catalogue's entry. It is 0 until the stream has confirmed one.
    pub(crate) revision: u64,
    /// Describes the group of a replica.
    pub(crate) group: Option<Rc<dyn Fn() -> ClusterInfo>>,
}

impl Summary {
    pub(crate) fn into_info(mut self, config: &StreamConfig, account: &Account) -> StreamInfo {
        let services = account.services();
        StreamInfo {
            cluster: account.cluster_info(&config.name),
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

/// A stream or replica that has a task on this server.
pub(crate) struct Listed {
    pub(crate) task: TaskId,
    pub(crate) config: Rc<StreamConfig>,
    pub(crate) summary: Rc<RefCell<Summary>>,
    /// The stream's `max_bytes`, in the total of the server.
    reserved: Share,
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
    streams: Guarded<BTreeMap<String, Listed>>,
    definitions: Guarded<Definitions>,
    tiers: Tiers,
    /// Bytes of the [state](Allowance) for each kind of storage.
    state_bytes: [Rc<Cell<u64>>; 2],
    /// Bytes of removed messages that the streams free only late, for each kind of storage.
    waste_bytes: [Rc<Cell<u64>>; 2],
    open_batches: Rc<Cell<u64>>,
    fast_batches: Rc<Cell<u64>>,
    batch_bytes: Rc<Cell<u64>>,
    api_requests: Cell<u64>,
    api_errors: Cell<u64>,
    /// Time, stream and size of the last message that a limit of the account has refused.
    refusal: RefCell<Option<(Nanos, Rc<StreamConfig>, u64)>>,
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
            streams: Guarded::default(),
            definitions: Guarded::default(),
            tiers: Tiers::default(),
            state_bytes: Default::default(),
            waste_bytes: Default::default(),
            open_batches: Rc::default(),
            fast_batches: Rc::default(),
            batch_bytes: Rc::default(),
            api_requests: Cell::new(0),
            api_errors: Cell::new(0),
            refusal: RefCell::default(),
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
        self.tiers.configure(
            self.limits(),
            self.services.quotas().get(&self.name),
            self.services.is_clustered(),
        );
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
        self.streams.is_intact()
            && self.definitions.is_intact()
            && self.services.links().is_intact()
            && self.runtime().is_intact()
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.limits.get().is_some()
    }

    pub(crate) fn limits(&self) -> AccountLimits {
        self.limits.get().unwrap_or_default()
    }

    #[inline]
    pub(crate) fn tiers(&self) -> &Tiers {
        &self.tiers
    }

    /// Returns the limit for the state of the account, if it has a quota for this storage.
    #[inline]
    pub(crate) fn allowance(&self, storage: Storage) -> Option<Allowance> {
        let quota = self.tiers.quota(storage);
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

    /// Returns empty parts of the numbers of open fast batches of the server and the account.
    pub(crate) fn fast_batch_shares(&self) -> Scopes<Share> {
        Scopes {
            server: Share::new(&self.services.fast_batches),
            account: Share::new(&self.fast_batches),
        }
    }

    pub(crate) fn links(&self) -> Option<AccountLinks> {
        self.links.get()
    }

    /// Sends a PING on the link for streams in files. No message of a subscription that has ended
    /// before follows its PONG.
    pub(crate) fn ping(&self) -> Option<Ping> {
        Some(self.services.links().ping(self.links()?.files))
    }

    /// Starts a [`Flush`] of the links on which streams and consumers subscribe.
    pub(crate) fn flush(&self) -> Flush {
        let own = self.links().into_iter();
        Flush::start(
            self.services.links(),
            own.flat_map(|it| [it.files, it.control]),
        )
    }

    /// Returns the control link. Without JetStream in the account, it is one that does not exist.
    #[inline]
    pub(crate) fn control(&self) -> LinkId {
        self.links().map_or(LinkId(0), |links| links.control)
    }

    /// Returns the streams on this server. The borrow must end before a task waits.
    pub(crate) fn streams(&self) -> Ref<'_, BTreeMap<String, Listed>> {
        self.streams.get()
    }

    /// Returns the streams on all members. The borrow must end before a task waits.
    pub(crate) fn definitions(&self) -> Ref<'_, BTreeMap<String, Definition>> {
        Ref::map(self.definitions.get(), Definitions::by_name)
    }

    /// Returns whether a stream on this server is offline.
    pub(crate) fn is_offline(&self, name: &str) -> bool {
        (self.streams().get(name)).is_some_and(|it| it.summary.borrow().is_offline)
    }

    /// Returns whether a stream exists in this cluster, and answers gets or will after an election.
    pub(crate) fn answers_gets(&self, name: &str) -> bool {
        (self.definitions().get(name)).is_some_and(|it| match self.services.is_clustered() {
            true => !self.services.silent_streams().contains(&it.number),
            false => !self.is_offline(name),
        })
    }

    /// Returns the streams in other clusters. The borrow must end before a task waits.
    pub(crate) fn foreign(&self) -> Ref<'_, ForeignStreams> {
        Ref::map(self.definitions.get(), Definitions::foreign)
    }

    /// Sets or removes the entry that another cluster has for a name. Returns the old one.
    pub(crate) fn replace_foreign(
        &self,
        cluster: &str,
        name: &str,
        new: Option<Rc<ForeignEntry>>,
    ) -> Option<Rc<ForeignEntry>> {
        self.definitions
            .change(|it| it.replace_foreign(cluster, name, new))
    }

    /// Returns the configuration of a stream in this cluster, or else in another one.
    pub(crate) fn config_of(&self, name: &str) -> Option<Rc<StreamConfig>> {
        self.definitions.get().config(name).cloned()
    }

    /// Returns the name of the stream that stores a literal subject.
    pub(crate) fn owner_of(&self, subject: &str) -> Option<String> {
        let is_owner = |config: &&StreamConfig| {
            self.runtime().charge(2 * config.subjects.len());
            config.subjects.iter().any(|own| covers(own, subject))
        };
        self.definitions
            .get()
            .candidates(&[subject.to_owned()])
            .into_iter()
            .find(is_owner)
            .map(|it| it.name.clone())
    }

    /// Returns the holders of a stream on this server, if that is a member.
    pub(crate) fn cluster_info(&self, stream: &str) -> Option<ClusterInfo> {
        let name = self.services.options().cluster.as_ref()?.name.clone();
        Some(match &self.streams().get(stream)?.summary.borrow().group {
            Some(describe) => ClusterInfo { name, ..describe() },
            None => ClusterInfo {
                name,
                leader: self.runtime().server_name().to_owned(),
                ..ClusterInfo::default()
            },
        })
    }

    /// Returns a stream and its mirrors, if it has any in a cluster.
    pub(crate) fn alternates(&self, config: &StreamConfig) -> Vec<Alternate> {
        let options = self.services.options();
        let Some(cluster) = options
            .cluster
            .as_ref()
            .filter(|_| self.copy_count(&config.name) > 0)
        else {
            return Vec::new();
        };
        let own = self.definitions();
        let foreign = self.foreign();
        let foreign = foreign.names().flat_map(|it| foreign.named(it));
        let all = (own.values().map(|it| (&it.config, &cluster.name)))
            .chain(foreign.map(|it| (&it.config, &it.cluster)));
        let is_copy = |it: &StreamConfig| {
            let mirror = it.mirror.as_ref().filter(|it| it.external.is_none());
            it.name == config.name || mirror.is_some_and(|it| it.name == config.name)
        };
        let copies = all.filter(|it| is_copy(it.0));
        let list = Vec::from_iter(copies.map(|(config, cluster)| Alternate {
            name: config.name.clone(),
            cluster: cluster.clone(),
            domain: options.domain.clone(),
        }));
        if list.len() > 1 { list } else { Vec::new() }
    }

    /// Returns empty parts of the bytes that the server and the tier of a stream use.
    pub(crate) fn used_shares(&self, config: &StreamConfig) -> Scopes<Share> {
        Scopes {
            server: Share::new(&self.services.totals(config.storage).used),
            account: Share::new(&self.tiers.totals(config).used),
        }
    }

    /// Returns empty parts of the bytes in the open atomic batches of the server and the account.
    pub(crate) fn batch_shares(&self) -> Scopes<Share> {
        Scopes {
            server: Share::new(&self.services.batch_bytes),
            account: Share::new(&self.batch_bytes),
        }
    }

    /// Adds a stream of this server, or updates it. In a cluster, only the catalogue defines it.
    pub(crate) fn list(
        &self,
        task: TaskId,
        config: Rc<StreamConfig>,
        summary: Rc<RefCell<Summary>>,
    ) {
        if !self.services.is_clustered() {
            self.define(task, config.clone());
        }
        let reserved = Share::new(&self.services.totals(config.storage).reserved);
        reserved.set(config.max_bytes.max(0) as u64);
        self.streams.change(|it| {
            it.insert(
                config.name.clone(),
                Listed {
                    task,
                    config,
                    summary,
                    reserved,
                },
            )
        });
    }

    pub(crate) fn unlist(&self, name: &str) {
        self.streams.change(|it| it.remove(name));
        if !self.services.is_clustered() {
            self.undefine(name);
        }
    }

    /// Returns the definition of a stream that is created now.
    pub(crate) fn new_definition(&self, config: StreamConfig) -> StreamDefinition {
        StreamDefinition {
            account: self.name.clone(),
            created: self.runtime().time_of_day(),
            config,
            ..StreamDefinition::default()
        }
    }

    /// Takes the name and the subjects of a stream, and reserves its `max_bytes`.
    pub(crate) fn define(&self, number: u64, config: Rc<StreamConfig>) {
        let reserved = Share::new(&self.tiers.totals(&config).reserved);
        reserved.set(config.max_bytes.max(0) as u64);
        let state = self.state_share(config.storage);
        state.set(Allowance::stream_bytes(&config));
        self.definitions.change(|it| {
            it.insert(Definition {
                number,
                config,
                reserved,
                state,
            })
        });
    }

    pub(crate) fn undefine(&self, name: &str) {
        self.definitions.change(|it| it.remove(name));
    }

    /// Returns the number of mirrors and sources that a stream has in this account.
    pub(crate) fn copy_count(&self, origin: &str) -> usize {
        self.definitions.get().copy_count(origin)
    }

    /// Returns whether the mirror or source that a consumer feeds has left its catalogue. An old
    /// catalogue must not say so of a stream that it does not know yet.
    pub(crate) fn has_lost_copy(&self, consumer: &ConsumerConfig) -> bool {
        let Some((number, name)) = consumer.copy_entry() else {
            return false;
        };
        let post = self.services.post();
        let options = self.services.options();
        let own = options.cluster.as_ref().map(|it| &it.name);
        match consumer.copy_cluster().filter(|it| Some(*it) != own) {
            Some(cluster) => {
                let is_copy = |it: &Rc<ForeignEntry>| {
                    it.cluster == *cluster && (it.number == number || it.is_reservation())
                };
                post.has_known_in(cluster, number)
                    && !self.foreign().named(name).iter().any(is_copy)
            }
            None => {
                post.has_known(number)
                    && self
                        .definitions()
                        .get(name)
                        .is_none_or(|it| it.number != number)
            }
        }
    }

    /// Applies the defaults to the configuration of a request, and checks it by itself.
    pub(crate) fn check_config(&self, request: &mut StreamRequest) -> Result<(), ApiError> {
        let limits = self
            .tiers
            .limits(&request.config)
            .ok_or(ApiError::NO_TIER)?;
        let streams = self.definitions.get();
        let lookup = |name: &str| streams.config(name).map(|it| &**it);
        request.config.check(
            request.pedantic,
            &self.services.options().limits,
            &limits,
            lookup,
        )?;
        if request.config.num_replicas > 1 && !self.services.is_clustered() {
            return Err(ApiError::REPLICAS_NOT_SUPPORTED);
        }
        Ok(())
    }

    /// Checks that a new or updated stream fits beside the others. In a cluster, the placement
    /// checks the limits of the members.
    pub(crate) fn check_room(&self, config: &StreamConfig) -> Result<(), ApiError> {
        let streams = self.definitions();
        let old = streams.get(&config.name);
        let before = old
            .filter(|it| {
                it.config.replicas() == config.replicas()
                    || (it.config.replicas() > config.replicas()
                        && self.tiers.are_shared(&it.config, config))
            })
            .map(|it| it.reserved.own());
        let is_shared = |it: &&Definition| self.tiers.are_shared(&it.config, config);
        let is_full = |max| max > 0 && streams.values().filter(is_shared).count() as u64 >= max;
        if old.filter(is_shared).is_none()
            && self
                .tiers
                .limits(config)
                .and_then(|it| it.max_streams)
                .is_some_and(is_full)
        {
            return Err(ApiError::MAX_STREAMS);
        }
        // A new stream without `max_bytes` needs at least one byte.
        let more = (config.max_bytes.max(before.is_none().into()) as u64)
            .saturating_sub(before.unwrap_or(0));
        let in_server = self
            .services
            .limit(config.storage)
            .saturating_sub(self.services.totals(config.storage).reserved.get());
        if more
            > self.tiers.unreserved(
                config,
                old.filter(|_| before.is_none()).map(|it| &*it.config),
            )
            || (more > in_server && !self.services.is_clustered())
        {
            return Err(ApiError::exceeded(config.storage));
        }
        let state = Allowance::stream_bytes(config);
        let old_state = streams.get(&config.name).map_or(0, |it| it.state.own());
        // An update that lowers a limit can be the way out, so a few more digits do not count.
        if state > old_state.next_multiple_of(4096) {
            self.check_allowance(config.storage, Demand::Definition, state - old_state)?;
        }
        self.check_overlap(config)
    }

    /// Checks that no stream with another name has one of the subjects.
    pub(crate) fn check_overlap(&self, config: &StreamConfig) -> Result<(), ApiError> {
        config.check_overlap(self.definitions.get().candidates(&config.subjects))
    }

    /// Records that a message of `size` bytes exceeds the account's limit. Returns the error.
    pub(crate) fn refuse_message(&self, config: &Rc<StreamConfig>, size: u64) -> ApiError {
        self.refusal
            .replace(Some((self.runtime().now(), config.clone(), size)));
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
        let (time, config, size) = self.refusal.borrow().clone()?;
        (self.tiers.totals(&config).used.get() + size > self.tiers.room(&config)).then_some(time)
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
        usage.storage += self.tiers.used(Storage::File);
        usage.memory += self.tiers.used(Storage::Memory);
        for listed in self.streams().values() {
            let sum = match listed.config.storage {
                Storage::File => &mut usage.reserved_storage,
                Storage::Memory => &mut usage.reserved_memory,
            };
            *sum = sum.saturating_add(listed.reserved.own());
        }
        usage.api_requests += self.api_requests.get();
        usage.api_errors += self.api_errors.get();
    }

    /// Returns the answer to `INFO`, from the `total` usage and that of each tier.
    pub(crate) fn info(&self, total: &Usage, tiers: &[Usage]) -> Value {
        let mut body = json!(AccountInfo::new(
            total,
            &self.limits(),
            &self.services.options().domain
        ));
        if let Some(Quota::Tiered(quotas)) = self.services.quotas().get(&self.name) {
            for (name, limits) in quotas {
                let used = (1..)
                    .zip(tiers)
                    .find(|(replicas, _)| *name == format!("R{replicas}"))
                    .map(|it| *it.1);
                let mut tier = json!(AccountInfo::new(&used.unwrap_or_default(), limits, ""));
                if let Value::Object(fields) = &mut tier {
                    fields.remove("api");
                }
                body["tiers"][name] = tier;
            }
        }
        body
    }

    /// Counts an answered request of the API.
    pub(super) fn count_request(&self, has_failed: bool) {
        self.api_requests.update(|count| count + 1);
        self.api_errors
            .update(|count| count + u64::from(has_failed));
    }
}

/// The accounts that have streams or have sent a request.
#[derive(Clone, Default)]
pub(crate) struct Accounts(Rc<RefCell<BTreeMap<String, Rc<Account>>>>);

impl Accounts {
    pub(crate) fn find(&self, name: &str) -> Option<Rc<Account>> {
        self.0.borrow().get(name).cloned()
    }

    pub(crate) fn find_or_add(&self, name: &str, services: &Rc<Services>) -> Rc<Account> {
        self.0
            .borrow_mut()
            .entry(name.to_owned())
            .or_insert_with(|| Rc::new(Account::new(name, services.clone())))
            .clone()
    }

    pub(crate) fn all(&self) -> Vec<Rc<Account>> {
        self.0.borrow().values().cloned().collect()
    }
}
