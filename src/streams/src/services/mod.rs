//! What all accounts and streams of a server share.

mod account;
mod allowance;
mod caller;
mod definitions;
pub(crate) mod denied;
mod deposit;
mod erasures;
mod foreign;
mod health;
mod name;
mod post;
mod quotas;
mod receipts;
mod shared_log;
pub(crate) mod test_support;
mod tiers;

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeSet;
use std::rc::Rc;

pub(crate) use self::account::{Account, Accounts, Listed, Summary};
pub(crate) use self::allowance::{Allowance, Demand};
pub(crate) use self::caller::{Answer, Caller, Unparsed};
pub(crate) use self::deposit::{Deposit, DepositAnswer, DepositBatch, Deposited, SharedDeposit};
pub(crate) use self::erasures::{ErasedTimes, Erasures};
pub(crate) use self::foreign::ForeignEntry;
pub(crate) use self::health::{Ailment, Handicap, HealthReport, MemberHealth, is_clock_wrong};
pub(crate) use self::name::StreamName;
pub(crate) use self::post::{Letter, Letters, Obstacle, Outcome, Parcel, Post, Stall, Tracking};
use self::quotas::Quotas;
pub(crate) use self::receipts::Receipts;
pub(crate) use self::shared_log::{LEASE_TIME, SharedLog, SharedWrite};
pub(crate) use self::tiers::{ConsumerTiers, RemoteBytes};
use crate::api::{Advisory, Storage};
use crate::interface::{LinkId, Options, Quota, Setup};
use crate::links::Links;
use crate::links::protocol;
use crate::runtime::{Runtime, Share};

/// Most bytes of the disk that messages leave free for votes, purges and checkpoints.
const HEADROOM_BYTES_MAX: usize = 256 << 20;

/// Divisor of `max_storage` that gives the headroom of a small disk.
const HEADROOM_DIVISOR: u64 = 20;

/// Returns the bytes of a real disk that the messages of a member leave free.
pub(crate) fn headroom_bytes(max_storage: u64) -> u64 {
    (HEADROOM_BYTES_MAX as u64).min(max_storage / HEADROOM_DIVISOR)
}

/// Bytes that the streams of one kind of storage use and reserve.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) used: Rc<Cell<u64>>,
    pub(crate) reserved: Rc<Cell<u64>>,
}

/// One value for the server, and one for an account.
pub(crate) struct Scopes<T> {
    pub(crate) server: T,
    pub(crate) account: T,
}

impl Scopes<Share> {
    /// Sets the own part of both totals.
    pub(crate) fn set(&self, own: u64) {
        self.server.set(own);
        self.account.set(own);
    }
}

/// Services, options and totals of the server.
pub(crate) struct Services {
    runtime: Rc<Runtime>,
    links: Links,
    post: Rc<Post>,
    options: RefCell<Options>,
    quotas: RefCell<Quotas>,
    /// The link in the system account, which receives and answers the requests of the API.
    api_link: Cell<LinkId>,
    totals: [Totals; 2],
    cached_entries: Rc<Cell<u64>>,
    copied_bytes: Rc<Cell<u64>>,
    window_bytes: Rc<Cell<u64>>,
    unpacking: Rc<Cell<u64>>,
    large_fetches: Rc<Cell<u64>>,
    wasted_bytes: Rc<Cell<u64>>,
    open_batches: Rc<Cell<u64>>,
    fast_batches: Rc<Cell<u64>>,
    batch_bytes: Rc<Cell<u64>>,
    is_disk_full: Cell<bool>,
    health: RefCell<MemberHealth>,
    shared_log: RefCell<SharedLog>,
    silent_streams: RefCell<BTreeSet<u64>>,
    lost_messages: Cell<u64>,
    erasures: Erasures,
    connections: Cell<u64>,
}

impl Services {
    pub(crate) fn new(setup: Setup, options: Options) -> Self {
        let runtime = Rc::new(Runtime::new(setup));
        Self {
            links: Links::new(runtime.clone(), options.cluster.is_some()),
            runtime,
            post: Rc::default(),
            options: RefCell::new(options),
            quotas: RefCell::default(),
            api_link: Cell::new(LinkId(0)),
            totals: Default::default(),
            cached_entries: Rc::default(),
            copied_bytes: Rc::default(),
            window_bytes: Rc::default(),
            unpacking: Rc::default(),
            large_fetches: Rc::default(),
            wasted_bytes: Rc::default(),
            open_batches: Rc::default(),
            fast_batches: Rc::default(),
            batch_bytes: Rc::default(),
            is_disk_full: Cell::new(false),
            health: RefCell::default(),
            shared_log: RefCell::default(),
            silent_streams: RefCell::default(),
            lost_messages: Cell::new(0),
            erasures: Erasures::default(),
            connections: Cell::new(0),
        }
    }

    pub(crate) fn runtime(&self) -> &Rc<Runtime> {
        &self.runtime
    }

    pub(crate) fn links(&self) -> &Links {
        &self.links
    }

    pub(crate) fn post(&self) -> &Rc<Post> {
        &self.post
    }

    pub(crate) fn erasures(&self) -> &Erasures {
        &self.erasures
    }

    /// Returns the options. The borrow must end before a task waits.
    pub(crate) fn options(&self) -> Ref<'_, Options> {
        self.options.borrow()
    }

    /// Returns whether the server is a member of a cluster.
    pub(crate) fn is_clustered(&self) -> bool {
        self.options().cluster.is_some()
    }

    /// Returns whether the server is a member of a cluster with gateways.
    pub(crate) fn has_gateways(&self) -> bool {
        (self.options().cluster.iter()).any(|it| it.has_gateways)
    }

    /// Sets new options and returns the old ones.
    pub(crate) fn replace_options(&self, mut options: Options) -> Options {
        self.quotas.borrow().add_to(&mut options);
        self.options.replace(options)
    }

    /// Returns the quotas from a resolver. The borrow must end before a task waits.
    pub(crate) fn quotas(&self) -> Ref<'_, Quotas> {
        self.quotas.borrow()
    }

    pub(crate) fn set_quota(&self, account: &str, quota: Option<Quota>) {
        self.quotas
            .borrow_mut()
            .set(account, quota, &mut self.options.borrow_mut());
    }

    /// Returns a number that grows when a connection to another server starts.
    pub(crate) fn connections(&self) -> u64 {
        self.connections.get()
    }

    pub(crate) fn note_connection(&self) {
        self.connections.set(self.connections.get() + 1);
    }

    pub(crate) fn api_link(&self) -> LinkId {
        self.api_link.get()
    }

    pub(crate) fn set_api_link(&self, link: LinkId) {
        self.api_link.set(link);
    }

    pub(crate) fn totals(&self, storage: Storage) -> &Totals {
        &self.totals[storage as usize]
    }

    /// Returns the server's limit for a kind of storage, in bytes.
    pub(crate) fn limit(&self, storage: Storage) -> u64 {
        match storage {
            Storage::File => self.options().max_storage,
            Storage::Memory => self.options().max_memory,
        }
    }

    /// Returns a new store's part of the cache of entries.
    pub(crate) fn cache_share(&self) -> Share {
        Share::new(&self.cached_entries)
    }

    /// Returns a new store's part of the bytes in copies of segments.
    pub(crate) fn copy_share(&self) -> Share {
        Share::new(&self.copied_bytes)
    }

    /// Returns an empty part of the bytes that all consumers have read ahead.
    pub(crate) fn window_share(&self) -> Share {
        Share::new(&self.window_bytes)
    }

    /// Returns a part of the number of archives that are being unpacked.
    pub(crate) fn unpacking_share(&self) -> Share {
        Share::new(&self.unpacking)
    }

    /// Returns a part of the number of large answers that replicas wait for.
    pub(crate) fn fetch_share(&self) -> Share {
        Share::new(&self.large_fetches)
    }

    /// Returns a part of the bytes that replicas would free by fetching their streams again.
    pub(crate) fn waste_share(&self) -> Share {
        Share::new(&self.wasted_bytes)
    }

    /// Returns the bytes of the disk that the messages of replicas leave free.
    pub(crate) fn headroom_bytes(&self) -> u64 {
        (self.runtime.scaled(HEADROOM_BYTES_MAX) as u64)
            .min(headroom_bytes(self.options().max_storage))
    }

    /// Returns the health of this member. The borrow must end before a task waits.
    pub(crate) fn health(&self) -> Ref<'_, MemberHealth> {
        self.health.borrow()
    }

    pub(crate) fn health_mut(&self) -> RefMut<'_, MemberHealth> {
        self.health.borrow_mut()
    }

    /// Returns the shared log. The borrow must end before a task waits.
    #[inline]
    pub(crate) fn shared_log(&self) -> RefMut<'_, SharedLog> {
        self.shared_log.borrow_mut()
    }

    /// Returns the numbers of the streams for which no member has answered gets for longer than an
    /// election takes. The borrow must end before a task waits.
    pub(crate) fn silent_streams(&self) -> RefMut<'_, BTreeSet<u64>> {
        self.silent_streams.borrow_mut()
    }

    /// Returns whether the disk has no space to spare for the shared log.
    pub(crate) fn lacks_space(&self) -> bool {
        self.is_disk_full() || self.health().missing_bytes() > 0
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.is_disk_full.get()
    }

    /// Notes whether the disk is full, and reports a change. `stream` has noticed it.
    pub(crate) fn set_disk_full(&self, is_full: bool, stream: &str) {
        match (self.is_disk_full.replace(is_full), is_full) {
            (false, true) => {
                log::error!(
                    "JetStream has no space left on its disk, and refuses messages for files"
                );
                let server = self.runtime.server_name();
                self.advise(
                    self.api_link(),
                    Advisory::OutOfStorage {
                        server,
                        server_id: "",
                        stream,
                    },
                );
            }
            (true, false) => log::info!("JetStream has space on its disk again"),
            _ => {}
        }
    }

    pub(crate) fn lost_messages(&self) -> u64 {
        self.lost_messages.get()
    }

    pub(crate) fn count_lost_messages(&self, count: u64) {
        self.lost_messages
            .set(self.lost_messages.get().saturating_add(count));
    }

    /// Appends the PUB of an advisory.
    pub(crate) fn write_advisory(&self, advisory: Advisory, out: &mut Vec<u8>) {
        let (subject, body) = advisory.encode(
            &self.runtime.random_name(22),
            self.runtime.time_of_day(),
            &self.options().domain,
        );
        protocol::publish(out, subject.as_bytes(), &body);
    }

    /// Publishes an advisory at once.
    pub(crate) fn advise(&self, link: LinkId, advisory: Advisory) {
        let mut out = Vec::new();
        self.write_advisory(advisory, &mut out);
        self.links.send(link, out);
    }
}
