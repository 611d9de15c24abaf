//! The subscriptions through which a stream gets its messages and direct gets.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_core::link::members::TALLY_GROUP;

use crate::api::{Storage, StreamConfig, subjects};
use crate::commit::Gate;
use crate::interface::LinkId;
use crate::links::{Address, Inlet, Purpose};
use crate::services::Account;

/// Queue group in which a stream and its mirrors share the direct gets.
const DIRECT_GROUP: &str = "_sys_";

/// Link, subject and queue group of a subscription.
type Key = (LinkId, String, &'static str);

/// The subscriptions of one stream, without those of its consumers and sources.
#[derive(Default)]
pub(super) struct Subscriptions {
    all: BTreeMap<Key, Address>,
    /// Whether the last update had a configuration.
    is_open: bool,
    /// The result of [`answers_for_origin`] at the last update.
    has_origin: bool,
    /// Whether the subjects are also subscribed in the [`TALLY_GROUP`].
    pub(super) has_tally: bool,
}

/// Returns whether a stream is a mirror that must now answer the direct gets of its origin. It
/// leaves them to one that answers in the same account and cluster, because that is never behind.
pub(super) fn answers_for_origin(config: &StreamConfig, account: &Account) -> bool {
    config.mirror_direct
        && (config.mirror.as_ref())
            .is_some_and(|it| it.external.is_some() || !account.answers_gets(&it.name))
}

/// Returns the subscriptions that a configuration needs.
fn wanted(
    config: &StreamConfig,
    account: &Account,
    is_replica: bool,
    has_tally: bool,
) -> BTreeSet<Key> {
    let Some(links) = account.links() else {
        return BTreeSet::new();
    };
    let link = match config.storage {
        Storage::Memory if !is_replica => links.control,
        _ => links.files,
    };
    let mut wanted = BTreeSet::from_iter(config.subjects.iter().map(|it| (link, it.clone(), "")));
    if has_tally {
        wanted.extend((config.subjects.iter()).map(|it| (link, it.clone(), TALLY_GROUP)));
    }
    if account.is_offline(&config.name) {
        // It would take gets from the other members of the queue group.
        return wanted;
    }
    let mirrored = (config.mirror.iter()).filter(|_| answers_for_origin(config, account));
    let own = config.allow_direct.then_some(&config.name);
    for name in mirrored.map(|mirror| &mirror.name).chain(own) {
        wanted.extend(subjects::direct_gets(name).map(|it| (links.control, it, DIRECT_GROUP)));
    }
    wanted
}

impl Subscriptions {
    /// Updates the subscriptions of a mirror whose origin has come or gone.
    #[inline]
    pub(super) fn follow_origin(
        &mut self,
        config: &StreamConfig,
        account: &Account,
        gate: &mut Gate,
    ) {
        if self.has_origin != answers_for_origin(config, account) {
            self.refresh(config, account, gate);
        }
    }

    /// Works like [`update`](Self::update), unless the stream has not subscribed to anything.
    pub(super) fn refresh(&mut self, config: &StreamConfig, account: &Account, gate: &mut Gate) {
        if self.is_open {
            self.update(Some(config), account, gate);
        }
    }

    /// Subscribes to what a configuration needs, and ends all other subscriptions.
    pub(super) fn update(
        &mut self,
        config: Option<&StreamConfig>,
        account: &Account,
        gate: &mut Gate,
    ) {
        self.is_open = config.is_some();
        self.has_tally &= self.is_open;
        self.has_origin = config.is_some_and(|it| answers_for_origin(it, account));
        let links = account.services().links();
        let mut wanted = config
            .map(|it| wanted(it, account, gate.has_rounds(), self.has_tally))
            .unwrap_or_default();
        let mut changed = BTreeSet::new();
        for ((link, ..), address) in self.all.extract_if(.., |key, _| !wanted.remove(key)) {
            links.unsubscribe(link, address);
            links.name_stream(address, None);
            links.set_inlet(address, None);
            changed.insert(link);
        }
        for (link, subject, queue) in wanted {
            let purpose = match queue {
                "" => Purpose::Publish,
                TALLY_GROUP => Purpose::Tally,
                _ => Purpose::DirectGet,
            };
            let address = Address {
                purpose,
                task: account.runtime().task(),
                id: account.runtime().next_id(),
            };
            if purpose == Purpose::Publish {
                links.name_stream(address, config.map(|it| &*it.name));
            }
            links.subscribe(link, &subject, queue, address);
            if purpose == Purpose::Publish
                && (gate.has_rounds() || account.services().is_clustered())
            {
                let inlet = Inlet {
                    link,
                    account: account.name().to_owned(),
                    subject: subject.clone(),
                };
                links.set_inlet(address, Some(inlet));
            }
            self.all.insert((link, subject, queue), address);
            changed.insert(link);
        }
        for link in changed {
            gate.confirm_subscriptions(link);
        }
    }
}
