//! The way from shard 0 to the owner of some links, and the messages in the other direction.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use crossbeam_channel::Sender;
use gnatsd_core::engine::Address;
use gnatsd_core::interest::AccountId;
use gnatsd_core::link::{LinkCommand, LinkEvent};
use gnatsd_core::link_table::{LinkTable, Port};
use gnatsd_shards::Token;

/// Number of bytes that wait for an owner, from which none of its links is read.
const WAITING_BYTES_MAX: usize = 2 * 1024 * 1024;

/// All links of one owner.
pub(super) type Links = LinkTable<LinkPort>;

/// Part of the server that opens links, and gets their events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkOwner {
    /// The stream thread.
    Streams,
    /// The services of the system account.
    System,
    /// The auth callout whose service is in this account.
    Callout(AccountId),
    /// The resolver of accounts.
    Resolver,
}

/// Message of an owner to the shard that has its links.
#[derive(Debug)]
pub enum LinkControl {
    /// The commands of one step. An empty list only causes a turn.
    Commands(Vec<LinkCommand>),
    /// Requests a signal when the engine has handled the input of all links of the owner.
    Flush(Sender<()>),
    /// The inboxes that another shard has found for some questions. `None` is a request that has
    /// ended.
    Inboxes(Vec<(u64, Option<Address>)>),
}

/// Count of the bytes that have been handed over, and that the owner has not handled yet.
#[derive(Clone, Debug, Default)]
pub struct WaitingBytes(Arc<AtomicUsize>);

impl WaitingBytes {
    /// Returns the number of bytes for which a hand-over counts.
    pub fn of(events: &Vec<LinkEvent>) -> usize {
        let received = events.iter().map(|event| match event {
            LinkEvent::Received { bytes, .. } => bytes.len(),
            _ => 0,
        });
        received.sum::<usize>() + events.capacity() * size_of::<LinkEvent>()
    }

    /// Subtracts bytes that have been handled. Returns whether the shard may wait for that, and
    /// needs a turn.
    #[must_use]
    pub fn release(&self, bytes: usize) -> bool {
        bytes > 0 && self.0.fetch_sub(bytes, SeqCst) >= WAITING_BYTES_MAX
    }
}

/// Sending side of the hand-overs. It never blocks.
pub struct LinkPort {
    pub(super) owner: LinkOwner,
    waiting: WaitingBytes,
    deliver: Box<dyn Fn(Vec<LinkEvent>, u64) + Send>,
    /// Gets a signal when all input has been handled.
    flushed: Option<Sender<()>>,
}

impl std::fmt::Debug for LinkPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("LinkPort").field(&self.owner).finish()
    }
}

impl LinkPort {
    /// Creates a port. The shard calls `deliver` with the events of each hand-over, and with the
    /// version of the interest.
    pub fn new(
        owner: LinkOwner,
        waiting: WaitingBytes,
        deliver: impl Fn(Vec<LinkEvent>, u64) + Send + 'static,
    ) -> Self {
        LinkPort {
            owner,
            waiting,
            deliver: Box::new(deliver),
            flushed: None,
        }
    }

    /// Signals `flushed` as soon as the engine has handled the input of all links.
    pub(super) fn await_flush(&mut self, flushed: Sender<()>) {
        self.flushed = Some(flushed);
    }
}

impl Port for LinkPort {
    type Token = Token;

    fn is_for_streams(&self) -> bool {
        self.owner == LinkOwner::Streams
    }

    fn has_room(&self) -> bool {
        self.waiting.0.load(SeqCst) < WAITING_BYTES_MAX
    }

    fn hand_over(&mut self, events: Vec<LinkEvent>, interest_version: u64) {
        self.waiting.0.fetch_add(WaitingBytes::of(&events), SeqCst);
        (self.deliver)(events, interest_version);
    }

    fn awaits_flush(&self) -> bool {
        self.flushed.is_some()
    }

    fn confirm_flush(&mut self) {
        if let Some(flushed) = self.flushed.take() {
            let _ = flushed.try_send(());
        }
    }

    fn log_refusals(&self, count: u64) {
        log::error!(
            "JetStream has refused {count} message(s), because too many wait for its thread, \
             or their route was late after a change of leader"
        );
    }
}
