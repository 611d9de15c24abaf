//! Match result: the receivers of the messages published to one subject.
//!
//! A match set contains the receivers and the start of each one's delivery line, ready to be
//! copied. It is built once and updated when subscriptions are added or removed. Text of removed
//! receivers stays in the buffer until the set is rebuilt.
//!
//! A [common](super::common) result stores the subject only once, so that it can be replaced.

mod removal;

use std::borrow::Cow;

use super::filters::{Filter, Filters};
use super::hash::{Hashes, fold, spread};
use super::split_table::{Hashed, SplitTable};
use super::subs::{AccountId, ConnKey, Owner, Sub, SubId, Subs, is_behind_leaf};
use crate::bytes::bytes_equal;
use crate::meter::{
    CHOICE_WORK, DELIVERY_WORK, FILTER_WORK, GROUP_WORK, Meter, MeteredVec, RECEIVER_WORK,
    VISIT_WORK, count_steps,
};
use crate::shard_set::ShardSet;

/// Protocol verb for delivering a message with headers. Skipping the first byte gives `MSG `, the
/// verb for a message without headers.
const VERB: &[u8] = b"HMSG ";
/// Start of the sids of devices. A client that has such a sid only loses the fast paths.
pub(crate) const DEVICE_MARK: &[u8] = b"~";
/// Length in bytes at which a subject is stored once and shared by all queue group members.
///
/// Shorter subjects are duplicated per member, so that a delivery needs fewer copies.
pub(super) const LONG_SUBJECT_BYTES: u32 = 128;
/// Buffer size in bytes at which a match result stops duplicating a long subject for each non-queue
/// subscriber.
const REPEATED_TEXT_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of queue groups to search linearly. Match results with more groups use a hash
/// index.
const GROUPS_SEARCHED_MAX: usize = 8;
/// Maximum number of queue group member lists that are kept for reuse by the next match.
const SPARE_LISTS_MAX: usize = 64;
/// Maximum capacity of a queue group member list that is kept for reuse.
const SPARE_LIST_CAPACITY_MAX: usize = 64;

/// Local subscription to which a message is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// ID of the subscription.
    pub sub: SubId,
    /// Connection that owns the subscription.
    pub conn: ConnKey,
    prefix_start: u32,
    prefix_len: u32,
}

const _: () = assert!(size_of::<Target>() == 16);

/// Queue group that matches a published subject.
///
/// Each message goes to one member. Members may have subscribed with different patterns.
#[derive(Clone, Debug)]
pub struct Group {
    /// Members of the queue group on this shard.
    pub members: MeteredVec<Target>,
    /// Number of the `members` that are behind leaf connections.
    pub leaf_members: u32,
    /// Members of the queue group on other shards. `members` and `remote` are never both empty.
    pub remote: Vec<RemoteMembers>,
    /// Total number of queue group members on other shards.
    pub remote_weight: u32,
    /// Shard of all members in `remote`. `None` if there are none, or if there have been several.
    only_remote_shard: Option<u16>,
    /// Keyed hash of the queue group's account and name. It is the same on all shards of a server.
    pub name_hash: u64,
}

impl Group {
    /// Returns the name of the queue group. A match result does not store names, because they can
    /// be long. The result must be current, so that its members are in `subs`.
    pub fn name<'a>(&self, subs: &'a Subs) -> &'a [u8] {
        let local = self.members.get(0).map(|member| member.sub);
        let member = local.or(self.remote.first().map(|remote| remote.sub));
        member.map_or(&[], |id| subs[id].queue_name())
    }

    /// Returns the group name's hash in the 32-bit form that the index of groups stores.
    fn queue_hash(&self) -> u32 {
        fold(self.name_hash)
    }

    /// Returns the shard of all remote members, if they are known to have the same one. This avoids
    /// the cache miss of reading `remote`.
    #[inline]
    pub(crate) fn only_remote_shard(&self) -> Option<u16> {
        self.only_remote_shard
    }

    /// Returns the shard (thread) hosting the remote group member at zero-based index `pick`,
    /// ignoring the shards in `tried`.
    ///
    /// # Cost
    /// Linear in the length of `remote`, charged by the caller.
    pub(crate) fn pick_remote(&self, mut pick: usize, tried: ShardSet) -> Option<u16> {
        for remote in self.untried(tried) {
            let weight = remote.weight as usize;
            if pick < weight {
                return Some(remote.shard);
            }
            pick -= weight;
        }
        None
    }

    /// Returns the queue group members on other shards, except for the shards in `tried`.
    pub(crate) fn untried(&self, tried: ShardSet) -> impl Iterator<Item = &RemoteMembers> {
        self.remote
            .iter()
            .filter(move |remote| !tried.contains(remote.shard))
    }
}

/// Members of a queue group on another shard (thread) that subscribed with the same subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteMembers {
    /// Index of the shard that hosts these queue group members.
    pub shard: u16,
    /// Number of queue group members that this entry represents. It is 0 for those behind leaf
    /// connections, which are only chosen if there are no others.
    pub weight: u32,
    sub: SubId,
}

/// Entry in the queue group index. Caches the name's hash so that the index can grow without
/// reading the groups.
#[derive(Clone, Copy, Debug)]
struct GroupKey {
    queue_hash: u32,
    at: u32,
}

impl Hashed for GroupKey {
    fn hash(&self) -> u64 {
        spread(self.queue_hash)
    }
}

/// Receivers of the messages published to one subject.
#[derive(Clone, Debug, Default)]
pub struct MatchSet {
    /// Local non-queue subscriptions, all of which receive the message.
    pub plain: MeteredVec<Target>,
    /// Matching queue groups. Each is non-empty and has a unique name.
    pub groups: MeteredVec<Group>,
    /// Index of `groups` by name. `None` until there are more than [`GROUPS_SEARCHED_MAX`].
    group_index: Option<Box<SplitTable<GroupKey>>>,
    /// The subscription table's hash functions, or `None` until this result is first built.
    hashes: Option<Hashes>,
    /// Buffer holding each receiver's protocol line prefix.
    ///
    /// It begins with `HMSG <subject> `, which doubles as the start of the first prefix. This keeps
    /// the subject to compare and the line to send together in memory.
    text: Vec<u8>,
    subject_len: u32,
    /// Account and length of the subject, see [`subject_key`].
    subject_key: u64,
    /// Length in bytes of the longest subscription ID (sid) added so far.
    sid_len_max: u32,
    /// Whether any receiver's stored line prefix may omit the subject. See
    /// [`start_before`](Self::start_before).
    has_short_prefixes: bool,
    /// Whether no prefix contains the subject, and `text` begins with room for any subject that is
    /// shorter than [`LONG_SUBJECT_BYTES`].
    is_common: bool,
    /// Whether a filter was asked about the subject.
    is_filtered: bool,
    /// Whether the prefix of a receiver may have another subject.
    has_imports: bool,
    /// Whether a receiver on any shard may be in another account, which imports a stream.
    pub(super) has_importers: bool,
    /// Number of bytes in `text` that are no longer used.
    garbage: u32,
    /// Total number of subscriptions in all queue groups.
    members: u32,
    /// Keyed hash of the account and the published subject, or [`UNHASHED`](super::hash::UNHASHED).
    pub(super) hash: u64,
    /// Other shards that have non-queue subscriptions to this exact subject.
    pub(super) literal_shards: ShardSet,
    /// Matching wildcard subscriptions on other shards, excluding queue subscriptions.
    remote_patterns: Vec<(SubId, u16)>,
    /// Other shards that have matching non-queue subscriptions.
    plain_shards: ShardSet,
    /// Other shards with any matching subscription, including those in queue groups.
    shards: ShardSet,
}

/// Borrowed view of a subscription, with the fields needed to add it to a [`MatchSet`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Receiver<'a> {
    pub(super) sub: SubId,
    pub(super) account: AccountId,
    pub(super) owner: Owner,
    pub(super) sid: &'a [u8],
    /// Name of the queue group. Empty for a non-queue subscription.
    pub(super) queue: &'a [u8],
    pub(super) filter: Option<&'a Filter>,
    /// Whether the subscriber is in another account, which imports a stream.
    pub(super) is_importer: bool,
}

impl<'a> Receiver<'a> {
    #[inline(always)]
    pub(super) fn new(id: SubId, sub: &'a Sub, filters: &'a Filters) -> Self {
        Self {
            sub: id,
            owner: sub.owner(),
            sid: sub.sid(),
            queue: sub.queue_name(),
            account: sub.account(),
            filter: filters.get(id, sub),
            is_importer: sub.is_importer(),
        }
    }

    /// Returns whether the permission filter withholds messages that are published to `subject`.
    pub(super) fn is_denied(&self, subject: &[u8]) -> bool {
        self.filter
            .is_some_and(|filter| filter.apply(subject).is_none())
    }
}

/// Scratch buffers reused when building match results.
#[derive(Debug, Default)]
pub(super) struct BuildBuffers {
    lists: Vec<MeteredVec<Target>>,
    /// Empty queue group index.
    index: Option<Box<SplitTable<GroupKey>>>,
}

/// Combines an account and the length of a subject, so that one comparison checks both.
#[inline(always)]
fn subject_key(account: AccountId, subject: &[u8]) -> u64 {
    u64::from(account.0) << 32 | subject.len() as u64
}

impl MatchSet {
    /// Returns whether the published message has no receiver on any shard.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.plain.is_empty() && self.groups.is_empty() && self.shards.is_empty()
    }

    /// Returns whether all receivers are non-queue subscriptions of the local connection `conn`.
    pub fn is_only_for(&self, conn: ConnKey, meter: &mut Meter) -> bool {
        self.groups.is_empty()
            && self.shards.is_empty()
            && self.plain.walk(meter).iter().all(|it| it.conn == conn)
    }

    /// Returns the message's receiver if there is exactly one and it is a local non-queue
    /// subscription that sees the published subject.
    #[inline]
    pub fn only_local_target(&self) -> Option<&Target> {
        let target = self.plain.only();
        let is_simple = self.groups.is_empty() && self.shards.is_empty();
        target.filter(|_| is_simple && !self.has_imports)
    }

    /// Returns whether a connection can get a message for a queue group and also for another group
    /// or subscription.
    #[inline]
    pub fn may_deliver_twice(&self) -> bool {
        match self.groups.len() {
            0 => false,
            1 => !self.plain.is_empty() || !self.plain_shards().is_empty(),
            _ => true,
        }
    }

    /// Returns whether the stored line prefix of any receiver, including the members of queue
    /// groups, may omit the subject.
    ///
    /// Such a prefix must be completed with [`start_before`](Self::start_before), which the
    /// delivery fast paths do not support.
    #[inline]
    pub fn has_short_prefixes(&self) -> bool {
        self.has_short_prefixes
    }

    /// Returns whether a receiver on any shard may be in another account, which imports a stream.
    #[inline]
    pub fn has_importers(&self) -> bool {
        self.has_importers
    }

    /// Estimates the work of delivering a message to `plain` subscriptions and `groups` queue
    /// groups. `tail_len` is the length of the message after its subject.
    #[inline]
    pub fn delivery_work(&self, plain: usize, groups: usize, tail_len: usize) -> usize {
        let line_len = self.subject_len as usize + self.sid_len_max as usize;
        (plain + groups) * (line_len + tail_len + DELIVERY_WORK) + groups * CHOICE_WORK
    }

    /// Returns the total number of subscriptions in all queue groups.
    #[inline]
    pub fn members(&self) -> usize {
        self.members as usize
    }

    /// Returns the other shards (threads) that have matching non-queue subscriptions.
    #[inline]
    pub fn plain_shards(&self) -> ShardSet {
        self.plain_shards
    }

    /// Returns the other shards (threads) with matching subscriptions, including those in queue
    /// groups.
    #[inline]
    pub fn shards(&self) -> ShardSet {
        self.shards
    }

    /// Returns the matching queue group with this name.
    pub fn group_named(&self, name: &[u8]) -> Option<&Group> {
        self.group_with_hash(self.name_hash(name))
    }

    /// Looks up a matching queue group by its [`Group::name_hash`].
    pub fn group_with_hash(&self, name_hash: u64) -> Option<&Group> {
        self.group_position(name_hash).map(|at| &self.groups[at])
    }

    /// Returns the index of the matching queue group whose name has this hash.
    ///
    /// # Cost
    /// Uses a hash index, or visits at most `GROUPS_SEARCHED_MAX` groups.
    #[inline]
    pub fn group_position(&self, name_hash: u64) -> Option<usize> {
        let queue_hash = fold(name_hash);
        let is_it = |group: &Group| group.name_hash == name_hash;
        let Some(index) = &self.group_index else {
            return (0..self.groups.len()).find(|&at| is_it(&self.groups[at]));
        };
        let is_there = |key: &GroupKey| is_it(&self.groups[key.at as usize]);
        let found = index.find(spread(queue_hash), is_there);
        found.map(|key| key.at as usize)
    }

    /// Returns the [`Group::name_hash`] for a name. A result that was never built has no groups.
    fn name_hash(&self, name: &[u8]) -> u64 {
        let hashes = self.hashes.as_ref();
        hashes.map_or(0, |hashes| hashes.name(self.account(), name))
    }

    fn find_group_of(&self, receiver: &Receiver<'_>) -> Option<usize> {
        self.group_position(self.name_hash(receiver.queue))
    }

    #[inline]
    pub(super) fn set_literal_shards(&mut self, shards: ShardSet, meter: &mut Meter) {
        if std::mem::replace(&mut self.literal_shards, shards) != shards {
            self.update_shards(meter);
        }
    }

    pub(super) fn update_shards(&mut self, meter: &mut Meter) {
        meter.charge(self.remote_patterns.len() * VISIT_WORK);
        let mut shards = self.literal_shards;
        for &(_, shard) in &self.remote_patterns {
            shards.insert(shard);
        }
        self.plain_shards = shards;
        // The groups cannot add a shard that the result did not have before.
        let before = self.shards;
        let mut visited = 0;
        self.groups.position(meter, |group| {
            if let Some(shard) = group.only_remote_shard {
                shards.insert(shard);
            } else {
                visited += group.remote.len();
                for remote in &group.remote {
                    shards.insert(remote.shard);
                }
            }
            before.without(shards).is_empty()
        });
        meter.charge(visited * VISIT_WORK);
        self.shards = shards;
    }

    /// Returns the protocol line prefix for `target`: `HMSG <subject> <sid> `.
    ///
    /// Skip the first byte to get the `MSG` form. For long subjects, see
    /// [`start_before`](Self::start_before).
    #[inline(always)]
    pub fn prefix(&self, target: &Target) -> &[u8] {
        &self.text[target.prefix_start as usize..][..target.prefix_len as usize]
    }

    /// Returns the part of the protocol line that must be written before `target`'s
    /// [`prefix`](Self::prefix).
    ///
    /// This is usually empty. It is `HMSG <subject> ` when the prefix is only `<sid> `, because
    /// the subject is long or the result is common to several.
    #[inline]
    pub fn start_before(&self, target: &Target) -> &[u8] {
        // A sid contains no blank, so a prefix that is longer than the verb is complete.
        if !self.has_short_prefixes
            || matches!(self.prefix(target).strip_prefix(VERB), Some([_, ..]))
        {
            return &[];
        }
        self.text
            .get(..=VERB.len() + self.subject_len as usize)
            .unwrap_or_default()
    }

    /// Returns the approximate length in bytes of the longest `MSG <subject> <sid> ` prefix.
    #[inline]
    pub fn prefix_len(&self) -> usize {
        // Short sids are ignored. The messages of one read then fit into one direct write, which
        // saves a fan-out 8 % of its time.
        VERB.len() + self.subject_len as usize + self.sid_len_max.saturating_sub(8) as usize
    }

    /// Returns the published subject. It is empty if the match result was never built.
    #[inline]
    pub fn subject(&self) -> &[u8] {
        self.text
            .get(VERB.len()..VERB.len() + self.subject_len as usize)
            .unwrap_or_default()
    }

    /// Returns the account in which the subject was published. All accounts share the result for
    /// the empty subject, which has [`AccountId::DEFAULT`].
    #[inline]
    pub fn account(&self) -> AccountId {
        AccountId((self.subject_key >> 32) as u32)
    }

    /// Returns whether this is the match result for `subject` in `account`.
    #[inline(always)]
    pub(super) fn has_subject(&self, account: AccountId, subject: &[u8]) -> bool {
        let stored = self.text.get(VERB.len()..VERB.len() + subject.len());
        self.subject_key == subject_key(account, subject)
            && stored.is_some_and(|stored| bytes_equal(subject, stored))
    }

    /// Returns the number of receivers, counting each local non-queue subscription and each queue
    /// group once.
    pub fn receivers(&self) -> usize {
        self.plain.len() + self.groups.len()
    }

    /// Returns the number of matching subscriptions, including all members of queue groups.
    pub(super) fn targets(&self) -> usize {
        self.plain.len() + self.remote_patterns.len() + self.members as usize
    }

    /// Returns the approximate heap usage of this match result, in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        (self.plain.capacity() + self.members as usize + self.remote_patterns.capacity())
            * size_of::<Target>()
            + self.groups.capacity() * size_of::<Group>()
            + self.group_index.as_ref().map_or(0, |index| index.bytes())
            + self.text.capacity()
    }

    /// Returns whether most of the text buffer belongs to removed receivers. The match result
    /// should then be rebuilt, which frees that memory.
    pub(super) fn is_mostly_garbage(&self) -> bool {
        self.garbage as usize > 256 + self.text.len() / 2
    }

    /// Removes all queue groups, and passes some of their memory to `buffers`.
    #[inline(never)]
    fn clear_groups(&mut self, buffers: &mut BuildBuffers, meter: &mut Meter) {
        for group in self.groups.walk_mut(meter) {
            // Returning a long list to the system takes about as long as visiting it.
            meter.charge(RECEIVER_WORK + group.members.len() * VISIT_WORK);
            if buffers.lists.len() < SPARE_LISTS_MAX
                && group.members.capacity() <= SPARE_LIST_CAPACITY_MAX
            {
                let mut members = std::mem::take(&mut group.members);
                members.clear();
                buffers.lists.push(members);
            }
        }
        self.groups.clear();
        if let Some(mut index) = self.group_index.take() {
            index.clear();
            buffers.index = Some(index);
        }
    }

    /// Starts building the match result for `subject`, reusing existing allocations.
    #[inline(always)]
    pub(super) fn begin(
        &mut self,
        account: AccountId,
        subject: &[u8],
        hashes: &Hashes,
        buffers: &mut BuildBuffers,
        meter: &mut Meter,
    ) {
        if !self.groups.is_empty() || self.group_index.is_some() {
            self.clear_groups(buffers, meter);
        }
        if self.hashes.is_none() {
            self.hashes = Some(hashes.clone());
            self.text.extend_from_slice(VERB);
        }
        self.plain.clear();
        self.text.truncate(VERB.len());
        self.text.extend_from_slice(subject);
        self.text.push(b' ');
        // A subject is part of a control line, which is far shorter than 4 GiB.
        self.subject_len = subject.len() as u32;
        self.subject_key = subject_key(account, subject);
        self.sid_len_max = 0;
        (self.has_short_prefixes, self.is_common, self.is_filtered) = (false, false, false);
        (self.has_imports, self.has_importers, self.garbage) = (false, false, 0);
        self.members = 0;
        self.literal_shards = ShardSet::NONE;
        self.remote_patterns.clear();
        self.plain_shards = ShardSet::NONE;
        self.shards = ShardSet::NONE;
    }

    /// Lets a result that has just begun serve other subjects, too. The subject must be shorter
    /// than [`LONG_SUBJECT_BYTES`].
    pub(super) fn make_common(&mut self) {
        self.text
            .resize(VERB.len() + LONG_SUBJECT_BYTES as usize, 0);
        (self.has_short_prefixes, self.is_common) = (true, true);
    }

    /// Replaces the subject of a [common](Self::make_common) result.
    #[inline]
    pub(super) fn replace_subject(&mut self, subject: &[u8]) {
        debug_assert!(self.is_common && subject.len() < LONG_SUBJECT_BYTES as usize);
        let room = &mut self.text[VERB.len()..=VERB.len() + subject.len()];
        room[subject.len()] = b' ';
        room[..subject.len()].copy_from_slice(subject);
        self.subject_len = subject.len() as u32;
        self.subject_key = subject_key(self.account(), subject);
    }

    /// Returns whether another subject that matches the same patterns could have other receivers.
    pub(super) fn is_filtered(&self) -> bool {
        self.is_filtered
    }

    /// Adds a receiver to a match result.
    ///
    /// Returns the receiver's position for [`remove_at`](Self::remove_at), or `None` if it does not
    /// receive the subject.
    pub(super) fn add(&mut self, receiver: &Receiver<'_>, meter: &mut Meter) -> Option<usize> {
        self.add_with(receiver, &mut None, &mut BuildBuffers::default(), meter)
    }

    /// Adds the subscriptions `ids` to a match result. New queue groups take their memory from
    /// `buffers`.
    #[inline(always)]
    pub(super) fn add_all(
        &mut self,
        ids: &[SubId],
        (subs, filters): (&Subs, &Filters),
        buffers: &mut BuildBuffers,
        meter: &mut Meter,
    ) {
        count_steps(ids.len());
        let mut last_group = None;
        for &id in ids {
            let receiver = Receiver::new(id, &subs[id], filters);
            self.add_with(&receiver, &mut last_group, buffers, meter);
        }
    }

    /// Adds a receiver, see [`add`](Self::add). `last_group` remembers the name and the index of a
    /// queue group, because the next receiver is usually in the same one.
    #[inline(always)]
    fn add_with<'a>(
        &mut self,
        receiver: &Receiver<'a>,
        last_group: &mut Option<(&'a [u8], usize)>,
        buffers: &mut BuildBuffers,
        meter: &mut Meter,
    ) -> Option<usize> {
        debug_assert_eq!(receiver.account, self.account(), "account of a receiver");
        let Receiver { sub, queue, .. } = *receiver;
        meter.charge(RECEIVER_WORK + queue.len());
        self.has_importers |= receiver.is_importer;
        let conn = match receiver.owner {
            Owner::Conn(conn) => conn,
            Owner::Shard { shard, .. } if queue.is_empty() => {
                self.add_pattern(sub, shard);
                return Some(self.remote_patterns.len() - 1);
            }
            Owner::Shard { shard, weight } => {
                let at = self.group_for(queue, last_group, buffers, meter);
                self.add_members(at, RemoteMembers { shard, weight, sub });
                return Some(self.groups[at].remote.len() - 1);
            }
        };
        let target = match receiver.filter {
            Some(filter) => self.add_filtered_prefix(receiver, conn, filter, meter)?,
            None => self.add_prefix(receiver, conn)?,
        };
        meter.charge(target.prefix_len as usize);
        let list = if queue.is_empty() {
            &mut self.plain
        } else {
            self.members += 1;
            let at = self.group_for(queue, last_group, buffers, meter);
            let group = &mut self.groups[at];
            group.leaf_members += u32::from(is_behind_leaf(receiver.sid));
            &mut group.members
        };
        list.push(target);
        Some(list.len() - 1)
    }

    /// Like [`find_or_add_group`](Self::find_or_add_group), but tries and updates `last_group`.
    #[inline(always)]
    fn group_for<'a>(
        &mut self,
        name: &'a [u8],
        last_group: &mut Option<(&'a [u8], usize)>,
        buffers: &mut BuildBuffers,
        meter: &mut Meter,
    ) -> usize {
        if let Some((last, at)) = *last_group
            && last.len() == name.len()
            && bytes_equal(last, name)
        {
            return at;
        }
        let at = self.find_or_add_group(name, buffers, meter);
        *last_group = Some((name, at));
        at
    }

    /// Returns the index of the queue group with this name. Adds the group if it is missing.
    fn find_or_add_group(
        &mut self,
        name: &[u8],
        buffers: &mut BuildBuffers,
        meter: &mut Meter,
    ) -> usize {
        let name_hash = self.name_hash(name);
        if let Some(at) = self.group_position(name_hash) {
            return at;
        }
        meter.charge(GROUP_WORK + name.len());
        self.groups.push(Group {
            members: buffers.lists.pop().unwrap_or_default(),
            leaf_members: 0,
            remote: Vec::new(),
            remote_weight: 0,
            only_remote_shard: None,
            name_hash,
        });
        let added = self.groups.len() - 1;
        let indexed = match self.groups.len() {
            _ if self.group_index.is_some() => added,
            0..=GROUPS_SEARCHED_MAX => return added,
            _ => 0,
        };
        let spare = || buffers.index.take().unwrap_or_default();
        let index = self.group_index.get_or_insert_with(spare);
        for at in indexed as u32..self.groups.len() as u32 {
            let queue_hash = self.groups[at as usize].queue_hash();
            index.insert(GroupKey { queue_hash, at });
        }
        added
    }

    /// Adds a non-queue wildcard subscription from another shard (thread).
    fn add_pattern(&mut self, sub: SubId, shard: u16) {
        self.remote_patterns.push((sub, shard));
        self.plain_shards.insert(shard);
        self.shards.insert(shard);
    }

    /// Adds queue group members on another shard (thread) to the group with index `at`.
    fn add_members(&mut self, at: usize, members: RemoteMembers) {
        let group = &mut self.groups[at];
        let is_only = group.remote.is_empty() || group.only_remote_shard == Some(members.shard);
        group.only_remote_shard = is_only.then_some(members.shard);
        group.remote.push(members);
        group.remote_weight = group.remote_weight.saturating_add(members.weight);
        self.members += 1;
        self.shards.insert(members.shard);
    }

    /// Like [`add_prefix`](Self::add_prefix). Also returns `None` if `filter` withholds the
    /// subject.
    #[inline(never)]
    fn add_filtered_prefix(
        &mut self,
        receiver: &Receiver<'_>,
        conn: ConnKey,
        filter: &Filter,
        meter: &mut Meter,
    ) -> Option<Target> {
        self.is_filtered = true;
        meter.charge(FILTER_WORK + self.subject_len as usize);
        let Cow::Owned(subject) = filter.apply(self.subject())? else {
            return self.add_prefix(receiver, conn);
        };
        let parts = [VERB, &subject, b" ", receiver.sid, b" "];
        let (start, len) = (
            self.text.len(),
            parts.iter().map(|part| part.len()).sum::<usize>(),
        );
        u32::try_from(start + len).ok()?;
        parts
            .iter()
            .for_each(|part| self.text.extend_from_slice(part));
        // The estimates of the work count a longer subject as a part of the sid.
        let extra = subject.len().saturating_sub(self.subject_len as usize);
        self.sid_len_max = self.sid_len_max.max((receiver.sid.len() + extra) as u32);
        self.has_imports = true;
        self.has_short_prefixes |= receiver.sid.first() == DEVICE_MARK.first();
        Some(Target {
            sub: receiver.sub,
            conn,
            prefix_start: start as u32,
            prefix_len: len as u32,
        })
    }

    /// Appends a receiver's protocol line prefix to the text buffer.
    ///
    /// Returns `None` if the buffer would exceed 4 GiB, in which case the receiver gets no
    /// messages. At that size, fanning out even one message would take over 4 GiB.
    #[inline(always)]
    fn add_prefix(&mut self, receiver: &Receiver<'_>, conn: ConnKey) -> Option<Target> {
        let shared = VERB.len() + self.subject_len as usize + 1;
        let grown = self.text.len() + shared + receiver.sid.len() + 1;
        if grown > u32::MAX as usize {
            return None;
        }
        let (is_plain, sid_len) = (receiver.queue.is_empty(), receiver.sid.len() as u32);
        self.sid_len_max = self.sid_len_max.max(sid_len);
        let has_own_start = !self.is_common
            && (self.subject_len < LONG_SUBJECT_BYTES
                || sid_len >= self.subject_len
                || (is_plain && self.text.len() < REPEATED_TEXT_BYTES_MAX));
        // A device takes no line, so it needs the path that builds each copy, too.
        self.has_short_prefixes |= !has_own_start | (receiver.sid.first() == DEVICE_MARK.first());
        let mut start = 0;
        if self.text.len() > shared || !has_own_start {
            start = self.text.len();
        }
        if start > 0 && has_own_start {
            self.text.extend_from_within(..shared);
        }
        self.text.extend_from_slice(receiver.sid);
        self.text.push(b' ');
        Some(Target {
            sub: receiver.sub,
            conn,
            prefix_start: start as u32,
            prefix_len: (self.text.len() - start) as u32,
        })
    }

    /// Releases excess buffer capacity.
    pub(super) fn shrink(&mut self, meter: &mut Meter) {
        if self.text.capacity() > 2 * self.text.len() + 256 {
            self.text.shrink_to_fit();
        }
        if self.plain.capacity() > 2 * self.plain.len() + 16 {
            self.plain.shrink_to_fit();
        }
        if self.groups.capacity() > 2 * self.groups.len() + 4 {
            self.groups.shrink_to_fit();
        }
        for group in self.groups.walk_mut(meter) {
            if group.members.capacity() > 2 * group.members.len() + 4 {
                group.members.shrink_to_fit();
            }
        }
    }

    /// Returns all receivers in a canonical order, so that match results can be compared. Non-queue
    /// subscriptions have an empty group name.
    pub(super) fn receivers_sorted(&self) -> Vec<(Vec<u8>, Owner, SubId, Vec<u8>)> {
        let line = |name: &[u8], target: &Target| {
            let prefix = [self.start_before(target), self.prefix(target)].concat();
            (name.to_vec(), Owner::Conn(target.conn), target.sub, prefix)
        };
        let elsewhere = |name: &[u8], sub: SubId, shard: u16, weight: u32| {
            (
                name.to_vec(),
                Owner::Shard { shard, weight },
                sub,
                Vec::new(),
            )
        };
        let meter = &mut Meter::default();
        let plain = self.plain.walk(meter).iter();
        let mut all: Vec<_> = plain.map(|target| line(b"", target)).collect();
        let remote_patterns = self.remote_patterns.iter();
        all.extend(remote_patterns.map(|&(sub, shard)| elsewhere(b"", sub, shard, 0)));
        let literal = self.literal_shards.iter();
        all.extend(literal.map(|shard| elsewhere(b"", SubId(u32::from(shard)), shard, 1)));
        let mut members = 0;
        for group in self.groups.walk(meter) {
            let named = group.members.len() + group.remote.len();
            assert!(named > 0, "a group without members");
            members += named;
            let name = &group.name_hash.to_le_bytes();
            let found = self
                .group_with_hash(group.name_hash)
                .map(std::ptr::from_ref);
            assert_eq!(
                found,
                Some(std::ptr::from_ref(group)),
                "a group is not found by its name"
            );
            let weight: u32 = group.remote.iter().map(|remote| remote.weight).sum();
            assert_eq!(weight, group.remote_weight, "weight of a group");
            if let Some(shard) = group.only_remote_shard {
                let is_there = |remote: &RemoteMembers| remote.shard == shard;
                assert!(
                    !group.remote.is_empty() && group.remote.iter().all(is_there),
                    "shard of a group"
                );
            }
            all.extend(
                group
                    .members
                    .walk(meter)
                    .iter()
                    .map(|target| line(name, target)),
            );
            let remote = group.remote.iter();
            all.extend(remote.map(|r| elsewhere(name, r.sub, r.shard, r.weight)));
        }
        assert_eq!(members, self.members as usize, "members of all groups");
        let mut noted = self.clone();
        noted.shards = ShardSet::from_bits(u64::MAX);
        noted.update_shards(meter);
        assert_eq!(
            (noted.plain_shards, noted.shards),
            (self.plain_shards, self.shards),
            "shards of a set"
        );
        all.sort();
        all
    }
}
