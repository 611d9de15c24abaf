//! The *catalogue* in memory. It has only committed items, but on a follower they can be old.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::entry::{ClusterProfile, Entry, ForeignKey, Item, Key, LogEnd, Profile, Stage};
use crate::format::Runs;
use crate::interface::Member;
use crate::services::{Account, Deposited, ForeignEntry};

/// The streams and members of a cluster.
#[derive(Default)]
pub(crate) struct Catalogue {
    founders: Vec<Member>,
    members: BTreeMap<Member, Profile>,
    streams: BTreeMap<u64, Rc<Entry>>,
    /// The streams that hold their names, by account and name.
    names: BTreeMap<String, BTreeMap<String, Rc<Entry>>>,
    /// The deleted streams whose files may still exist.
    deleted: BTreeMap<u64, Rc<Entry>>,
    /// The other streams that are not [settled](Entry::is_settled).
    unsettled: BTreeSet<u64>,
    /// The deposited consumers by the ids of their streams.
    consumers: BTreeMap<u64, Deposited>,
    changed_consumers: Vec<(u64, Rc<str>)>,
    clusters: BTreeMap<String, ClusterProfile>,
    foreign: BTreeMap<ForeignKey, Rc<ForeignEntry>>,
    changed_foreign: BTreeSet<ForeignKey>,
    /// The key of each message by its sequence.
    keys: BTreeMap<u64, Key>,
    last: u64,
    /// See [`Item::Rescued`].
    rescued: u64,
    /// A version of each entry that has changed since [`take_changes`](Self::take_changes).
    changes: BTreeMap<u64, Rc<Entry>>,
}

impl Catalogue {
    pub(crate) fn founders(&self) -> &[Member] {
        &self.founders
    }

    /// Returns whether each founder is listed, and so are the streams that it had before.
    pub(crate) fn is_complete(&self) -> bool {
        !self.founders.is_empty() && self.founders.iter().all(|it| self.members.contains_key(it))
    }

    pub(crate) fn rescued(&self) -> u64 {
        self.rescued
    }

    pub(crate) fn is_removed(&self, member: &str) -> bool {
        self.members.get(member).is_some_and(|it| it.is_removed)
    }

    /// Returns the end of a member's log for a stream, if its [stop record](Profile::stop) has one.
    pub(super) fn log_end(&self, member: &str, stream: u64) -> Option<LogEnd> {
        let ends = self.members.get(member)?.stop.as_ref()?;
        Some(ends[ends.binary_search_by_key(&stream, |it| it.stream).ok()?])
    }

    /// Returns whether a member will not run a stream before it knows the present catalogue.
    pub(super) fn has_stopped(&self, member: &str, entry: &Entry) -> bool {
        match entry.has_group {
            true => self.log_end(member, entry.id).is_some(),
            false => self.members.get(member).is_some_and(|it| it.stop.is_some()),
        }
    }

    /// Returns the members that are not removed.
    pub(crate) fn remaining(&self) -> impl Iterator<Item = &Profile> {
        self.members.values().filter(|it| !it.is_removed)
    }

    /// Returns all members, also the removed ones.
    pub(crate) fn members(&self) -> &BTreeMap<Member, Profile> {
        &self.members
    }

    /// Returns all entries, also those of deleted streams.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Rc<Entry>> {
        self.streams.values()
    }

    /// Returns the entries whose ids are wanted, without reading the others.
    pub(crate) fn entries_with(
        &self,
        is_wanted: impl Fn(u64) -> bool,
    ) -> impl Iterator<Item = &Rc<Entry>> {
        (self.streams.iter()).filter_map(move |(id, entry)| is_wanted(*id).then_some(entry))
    }

    pub(crate) fn get(&self, id: u64) -> Option<Rc<Entry>> {
        self.streams.get(&id).cloned()
    }

    /// Returns the stream that holds a name.
    pub(crate) fn find(&self, account: &str, name: &str) -> Option<Rc<Entry>> {
        self.names.get(account)?.get(name).cloned()
    }

    /// Returns the live streams of an account in the order of their names.
    pub(crate) fn live(&self, account: &str) -> Vec<Rc<Entry>> {
        self.names
            .get(account)
            .into_iter()
            .flat_map(BTreeMap::values)
            .filter(|it| it.stage == Stage::Live)
            .cloned()
            .collect()
    }

    /// Returns whether the id, the name and the subjects of an offered stream in `account` are
    /// free.
    pub(crate) fn can_adopt(&self, offer: &Entry, account: &Account) -> bool {
        self.get(offer.id).is_none()
            && self.find(&offer.account, &offer.config.name).is_none()
            && account.check_overlap(&offer.claim()).is_ok()
    }

    pub(super) fn unsettled(&self) -> Vec<Rc<Entry>> {
        self.unsettled
            .iter()
            .filter_map(|id| self.get(*id))
            .collect()
    }

    pub(super) fn deleted(&self) -> impl Iterator<Item = &Rc<Entry>> {
        self.deleted.values()
    }

    pub(super) fn consumers(&self, stream: u64) -> Option<&Deposited> {
        self.consumers.get(&stream)
    }

    /// Returns the keys of the consumers whose streams have no deposit any more.
    pub(super) fn unused_consumers(&self) -> impl Iterator<Item = Key> {
        let is_used = |id| self.get(id).is_some_and(|it| it.has_deposit());
        self.consumers
            .iter()
            .filter(move |it| !is_used(*it.0))
            .flat_map(|(id, all)| all.keys().map(|name| Key::Consumer(*id, name.clone())))
    }

    /// Returns the streams and names of the consumers that have changed since the last call.
    pub(super) fn take_changed_consumers(&mut self) -> Vec<(u64, Rc<str>)> {
        std::mem::take(&mut self.changed_consumers)
    }

    pub(crate) fn clusters(&self) -> &BTreeMap<String, ClusterProfile> {
        &self.clusters
    }

    /// Returns whether another cluster has said that it stores streams.
    pub(super) fn is_storing(&self, cluster: &str) -> bool {
        (self.clusters.get(cluster)).is_some_and(|it| !it.members.is_empty())
    }

    pub(super) fn foreign(&self) -> &BTreeMap<ForeignKey, Rc<ForeignEntry>> {
        &self.foreign
    }

    /// Returns a stream of another cluster that has the name of an own one, from before they met.
    pub(crate) fn twin(&self) -> Option<&Rc<ForeignEntry>> {
        let is_live = |it: Rc<Entry>| it.stage == Stage::Live;
        self.foreign.values().find(|it| {
            !it.is_reservation() && self.find(&it.account, &it.config.name).is_some_and(is_live)
        })
    }

    /// Returns the foreign entries that have changed since the last call. `None` is a removed one.
    pub(crate) fn take_changed_foreign(&mut self) -> Vec<(ForeignKey, Option<Rc<ForeignEntry>>)> {
        let keys = std::mem::take(&mut self.changed_foreign).into_iter();
        Vec::from_iter(keys.map(|key| {
            let entry = self.foreign.get(&key).cloned();
            (key, entry)
        }))
    }

    /// Returns the last sequence of the hidden stream.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Returns the sequences of the messages with these keys.
    pub(super) fn sequences(&self, is_wanted: impl Fn(&Key) -> bool) -> Vec<u64> {
        self.keys
            .iter()
            .filter(|it| is_wanted(it.1))
            .map(|it| *it.0)
            .collect()
    }

    pub(crate) fn take_changes(&mut self) -> impl Iterator<Item = Rc<Entry>> + use<> {
        std::mem::take(&mut self.changes).into_values()
    }

    /// Removes the items whose sequences are not `kept`, and adds the `new` ones up to `last`.
    pub(super) fn update(
        &mut self,
        founders: Vec<Member>,
        kept: &Runs,
        new: Vec<(u64, Item)>,
        last: u64,
    ) {
        self.founders = founders;
        self.last = last;
        let mut is_kept = kept.tester();
        for (_, key) in Vec::from_iter(self.keys.extract_if(.., |sequence, _| !is_kept(*sequence)))
        {
            match key {
                Key::Member(name) => drop(self.members.remove(&name)),
                Key::Stream(id) => self.remove(id),
                Key::Rescued => {}
                Key::Consumer(id, name) => self.set_consumer(id, name, None),
                Key::Cluster(name) => drop(self.clusters.remove(&name)),
                Key::Foreign(key) => {
                    self.foreign.remove(&key);
                    self.changed_foreign.insert(key);
                }
            }
        }
        for (sequence, item) in new {
            self.keys.insert(sequence, item.key());
            match item {
                Item::Member(it) => drop(self.members.insert(it.name.clone(), it)),
                Item::Stream(it) => self.insert(it.into()),
                Item::Rescued(id) => self.rescued = id,
                Item::Consumer(id, name, json) => self.set_consumer(id, name, Some(json)),
                Item::Cluster(it) => drop(self.clusters.insert(it.name.clone(), it)),
                Item::Foreign(it) => {
                    self.changed_foreign.insert(ForeignKey::of(&it));
                    self.foreign.insert(ForeignKey::of(&it), it);
                }
            }
        }
    }

    fn set_consumer(&mut self, stream: u64, name: Rc<str>, json: Option<Rc<str>>) {
        let all = self.consumers.entry(stream).or_default();
        match json {
            Some(json) => all.insert(name.clone(), json),
            None => all.remove(&name),
        };
        if all.is_empty() {
            self.consumers.remove(&stream);
        }
        self.changed_consumers.push((stream, name));
    }

    fn insert(&mut self, entry: Rc<Entry>) {
        if entry.stage == Stage::Deleted {
            self.deleted.insert(entry.id, entry.clone());
        } else {
            self.unsettled
                .extend((!entry.is_settled()).then_some(entry.id));
            self.names
                .entry(entry.account.clone())
                .or_default()
                .insert(entry.config.name.clone(), entry.clone());
        }
        self.changes.insert(entry.id, entry.clone());
        self.streams.insert(entry.id, entry);
    }

    fn remove(&mut self, id: u64) {
        let Some(entry) = self.streams.remove(&id) else {
            return;
        };
        if let Some(names) = self
            .names
            .get_mut(&entry.account)
            .filter(|_| entry.stage != Stage::Deleted)
        {
            names.remove(&entry.config.name);
        }
        self.unsettled.remove(&id);
        self.deleted.remove(&id);
        self.changes.insert(id, entry);
    }
}
