//! Subscriptions of all clients of this server, and how they are announced to other servers.
//!
//! Only the shard that owns the routes has this table. The other shards send it each subscription
//! and its end (see [`ClientChange`]). Routes of both dialects are served:
//!
//! - [`Dialect::Two`]: one line for each account, subject and queue group, with the number of
//!   subscriptions. Several changes of a subject in one turn are combined. Our own servers get
//!   a line of its own for the importers of a stream, and newer servers one for each origin of
//!   accepted leaves.
//! - [`Dialect::One`]: one line for each subscription of the default account.
//!
//! The methods that write lines for a route take a function `name`. It returns the word for an
//! account in these lines, which may be empty, or `None` if the route does not carry the account.
//!
//! A new route first gets all existing entries, in the order of their indices and in small parts.
//! The [`Progress`] of a route says which entries it knows. A change is only sent to routes that
//! know the entry, and the others get it later with its latest value. The lines about one entry are
//! therefore always in order.

use std::ops::Range;
use std::sync::Arc;

use super::arena::Arena;
use super::client_changes::ClientChange;
use super::hash::{Hashes, fold, spread};
use super::split_table::{Hashed, SplitTable};
use super::{AccountId, Sub, SubId};
use crate::permissions::Permissions;
use crate::proto::route::{Dialect, IMPORTERS_ORIGIN, RouteInfo, write};

/// Subject of the requests for information about a user. Only the server of that user answers, so
/// the system account does not announce it.
const USER_INFO_SUBJECT: &[u8] = b"$SYS.REQ.USER.*.INFO";
/// Number of bytes that an entry counts as if a new route gets no line for it.
const SKIPPED_ENTRY_BYTES: usize = 4;

/// Numbers of the subscriptions of each [`Kind`].
type Weights = [u32; 3];

/// Whom a subscription belongs to.
#[derive(Clone, Copy, Debug, Default)]
enum Kind {
    /// A client of the account.
    #[default]
    Own,
    /// An [importer](AccountId::for_importers).
    Importer,
    /// A leaf that this server has accepted.
    Leaf,
}

/// What a server tells apart from the clients of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Distinction {
    Nothing,
    /// Each origin of leaves.
    Leaves,
    LeavesAndImporters,
}

/// Servers that get a line about a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Audience {
    /// All servers, because the subject has neither importers nor leaves.
    All,
    /// These servers. The line is about all subscribers that they do not tell apart.
    Only(Distinction),
    /// Servers that tell importers apart. The line is about the importers.
    OfImporters,
    /// Servers that tell leaves apart. The line is about one origin, whose name has this length.
    OfLeaves(u16),
}

impl Audience {
    /// Returns the origin that the line names for a route, or `None` if the route does not get it.
    /// `of_leaves` is the origin of its entry.
    fn origin(self, progress: Progress, of_leaves: &[u8]) -> Option<&[u8]> {
        let own = progress.distinction;
        match self {
            Audience::All => Some(b""),
            Audience::Only(distinction) => (own == distinction).then_some(b""),
            Audience::OfImporters => {
                (own == Distinction::LeavesAndImporters).then_some(IMPORTERS_ORIGIN)
            }
            Audience::OfLeaves(_) => (own >= Distinction::Leaves).then_some(of_leaves),
        }
    }
}

/// Aggregate of all client subscriptions that share an account, a subject and a queue group. Each
/// origin of leaves has a further entry with only its own subscriptions.
#[derive(Debug, Default)]
struct Subject {
    account: AccountId,
    /// The origin, the subject and the name of the queue group, without separators.
    text: Box<[u8]>,
    origin_len: u16,
    subject_len: u32,
    hash: u32,
    counts: Weights,
    /// Weights that were last announced to other servers. See [`Subject::weights`].
    announced: Weights,
    /// Whether this subject is already queued for the next update to cluster peers.
    is_changed: bool,
    /// Whether the permissions forbid announcing these subscriptions to other servers.
    is_private: bool,
}

impl Subject {
    fn parts(&self) -> (&[u8], &[u8]) {
        self.text[usize::from(self.origin_len)..].split_at(self.subject_len as usize)
    }

    fn origin(&self) -> &[u8] {
        &self.text[..usize::from(self.origin_len)]
    }

    fn is_queue(&self) -> bool {
        self.text.len() > usize::from(self.origin_len) + self.subject_len as usize
    }

    /// Returns whether the subscriptions are announced in [`Dialect::One`], which has no accounts.
    fn is_in_dialect_one(&self) -> bool {
        !self.is_private && self.account == AccountId::DEFAULT
    }

    /// Returns the weights to announce to other servers. They are 0 if the subject is private.
    fn weights(&self) -> Weights {
        self.counts.map(|count| match self.is_private {
            true => 0,
            false => self.capped(count),
        })
    }

    /// Limits a weight to 1 outside of queue groups, where only the presence of interest matters.
    fn capped(&self, weight: u32) -> u32 {
        if self.is_queue() {
            weight
        } else {
            weight.min(1)
        }
    }

    /// Returns the audience and the weight of each line that changes the weights `old` into `new`.
    ///
    /// # Cost
    /// At most four lines.
    fn lines(&self, old: Weights, new: Weights) -> impl Iterator<Item = (Audience, u32)> + use<> {
        let is_mixed = old[1..] != [0; 2] || new[1..] != [0; 2];
        let line = |audience, kinds: Range<usize>| {
            let [old, new] = [old, new].map(|it| self.capped(it[kinds.clone()].iter().sum()));
            (old != new).then_some((audience, new))
        };
        let lines = match self.origin_len {
            0 if is_mixed => [
                line(Audience::Only(Distinction::Nothing), 0..3),
                line(Audience::Only(Distinction::Leaves), 0..2),
                line(Audience::Only(Distinction::LeavesAndImporters), 0..1),
                line(Audience::OfImporters, 1..2),
            ],
            0 => [line(Audience::All, 0..1), None, None, None],
            len => [line(Audience::OfLeaves(len), 2..3), None, None, None],
        };
        lines.into_iter().flatten()
    }

    /// Appends the [`lines`](Self::lines) for one route. `account` is the word for the account.
    ///
    /// # Cost
    /// At most two lines.
    fn write(
        &self,
        [old, new]: [Weights; 2],
        progress: Progress,
        account: &[u8],
        out: &mut Vec<u8>,
    ) {
        let (subject, queue) = self.parts();
        for (audience, weight) in self.lines(old, new) {
            if let Some(origin) = audience.origin(progress, self.origin()) {
                write::interest_from(out, [origin, account], subject, queue, weight);
            }
        }
    }
}

#[derive(Debug, Default)]
struct Subscription {
    cid: u64,
    sid: Box<[u8]>,
    subject: u32,
    kind: Kind,
    /// Whether the subscription has been announced to peers that speak the 1.x route protocol.
    is_announced: bool,
}

/// Hash table entry that maps a hash to a record index.
#[derive(Debug)]
struct Key {
    hash: u32,
    at: u32,
}

impl Hashed for Key {
    fn hash(&self) -> u64 {
        spread(self.hash)
    }
}

/// Buffer of unsent subscription updates, encoded as lines of one route protocol dialect.
#[derive(Debug, Default)]
struct Lines {
    text: Vec<u8>,
    /// For each line, the index of the table entry it describes, its account and audience, and its
    /// end offset in `text`.
    ends: Vec<(u32, (AccountId, Audience), usize)>,
}

impl Lines {
    fn push(&mut self, entry: u32, to: (AccountId, Audience), write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.text);
        self.ends.push((entry, to, self.text.len()));
    }

    fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
        // A burst of changes needs much more memory than usual.
        self.text.shrink_to(LINES_BYTES_KEPT);
        self.ends.shrink_to(LINES_BYTES_KEPT / 16);
    }

    /// Returns the lines for the table entries below the index `known`, with their accounts and
    /// audiences.
    fn below(&self, known: u32) -> impl Iterator<Item = ((AccountId, Audience), &[u8])> {
        let mut start = 0;
        self.ends.iter().filter_map(move |&(entry, to, end)| {
            let line = &self.text[std::mem::replace(&mut start, end)..end];
            (entry < known).then_some((to, line))
        })
    }
}

/// Account and audience of all lines of [`Dialect::One`].
const IN_DIALECT_ONE: (AccountId, Audience) = (AccountId::DEFAULT, Audience::All);
/// Maximum capacity that a line buffer retains after being cleared, in bytes.
const LINES_BYTES_KEPT: usize = 64 * 1024;

/// Tracks how much of the subscription table has been sent to a cluster peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    dialect: Dialect,
    distinction: Distinction,
    /// Index of the first table entry not yet sent to the peer, or `u32::MAX` once all have been
    /// sent.
    known: u32,
}

impl Progress {
    /// Creates the state for a new route, to which nothing has been announced yet.
    pub fn new(dialect: Dialect) -> Self {
        Progress {
            dialect,
            distinction: Distinction::Nothing,
            known: 0,
        }
    }

    /// Like [`new`](Self::new), for the server that has sent `info`.
    pub fn of(info: &RouteInfo) -> Self {
        Progress {
            distinction: match (info.imports, info.lnocu || info.ln) {
                (true, _) => Distinction::LeavesAndImporters,
                (false, true) => Distinction::Leaves,
                (false, false) => Distinction::Nothing,
            },
            ..Progress::new(info.dialect())
        }
    }

    /// Returns the state in which everything is announced to the same peer again.
    pub fn restarted(self) -> Self {
        Progress { known: 0, ..self }
    }

    /// Returns the route protocol dialect that the peer speaks.
    pub fn dialect(self) -> Dialect {
        self.dialect
    }

    /// Returns whether all existing subscriptions have been sent to the peer.
    pub fn is_complete(self) -> bool {
        self.known == u32::MAX
    }
}

/// Cursor for rechecking the subscription table after a permission change. Subjects are checked
/// first, then individual subscriptions.
#[derive(Clone, Copy, Debug)]
enum Review {
    Subject(u32),
    Subscription(u32),
}

/// Server-wide table of client subscriptions, used to announce them to cluster peers.
#[derive(Debug, Default)]
pub struct ClientSubscriptions {
    subjects: Arena<Subject>,
    subject_keys: SplitTable<Key>,
    subscriptions: Arena<Subscription>,
    subscription_keys: SplitTable<Key>,
    /// Subjects whose number of subscriptions has changed since the last announcement.
    changed: Vec<u32>,
    /// Lines of [`Dialect::Two`], without the names of their accounts. An origin of leaves precedes
    /// its line.
    subject_lines: Lines,
    subscription_lines: Lines,
    /// Permissions that restrict which subscriptions are announced to cluster peers. `None` allows
    /// all.
    import: Option<Arc<Permissions>>,
    /// Position of the ongoing recheck after a permission change, or `None` if no recheck is
    /// running.
    review: Option<Review>,
    system_account: Option<AccountId>,
}

impl ClientSubscriptions {
    /// Creates an empty table. If `import` is set, only the subscriptions it allows are announced
    /// to cluster peers.
    pub(super) fn new(import: Option<Arc<Permissions>>) -> Self {
        ClientSubscriptions {
            import,
            ..ClientSubscriptions::default()
        }
    }

    /// Replaces the permissions that restrict which subscriptions are announced to cluster peers.
    ///
    /// Call [`review_some`](Self::review_some) to apply them to existing subscriptions.
    pub fn set_import(&mut self, import: Option<Arc<Permissions>>) {
        self.import = import;
        self.review = Some(Review::Subject(0));
    }

    /// Sets the system account, whose requests for information about a user are not announced.
    pub fn set_system_account(&mut self, account: Option<AccountId>) {
        if std::mem::replace(&mut self.system_account, account) != account && !self.is_empty() {
            self.review = Some(Review::Subject(0));
        }
    }

    /// Returns whether changed permissions still have to be applied to some subscriptions.
    pub fn is_reviewing(&self) -> bool {
        self.review.is_some()
    }

    /// Applies changed permissions to at most `count` existing subjects or subscriptions.
    ///
    /// # Cost
    /// Linear in `count`.
    pub fn review_some(&mut self, count: u32) {
        self.review = match self.review {
            None => None,
            Some(Review::Subject(from)) => {
                let end = self.subjects.end().min(from.saturating_add(count));
                (from..end).for_each(|at| self.review_subject(at));
                if end == self.subjects.end() {
                    Some(Review::Subscription(0))
                } else {
                    Some(Review::Subject(end))
                }
            }
            Some(Review::Subscription(from)) => {
                let end = self.subscriptions.end().min(from.saturating_add(count));
                (from..end).for_each(|at| self.review_subscription(at));
                (end < self.subscriptions.end()).then_some(Review::Subscription(end))
            }
        };
    }

    fn review_subject(&mut self, at: u32) {
        if !self.subjects.contains(at) {
            return;
        }
        let (subject, queue) = self.subjects[at].parts();
        let is_private = self.is_private(self.subjects[at].account, subject, queue);
        if self.subjects[at].is_private != is_private {
            self.subjects[at].is_private = is_private;
            self.mark_changed(at);
        }
    }

    fn review_subscription(&mut self, at: u32) {
        if !self.subscriptions.contains(at) {
            return;
        }
        let subscription = &mut self.subscriptions[at];
        let subject = &self.subjects[subscription.subject];
        if subscription.is_announced == subject.is_in_dialect_one() {
            return;
        }
        subscription.is_announced = subject.is_in_dialect_one();
        let Subscription { cid, ref sid, .. } = *subscription;
        let (name, queue) = subject.parts();
        self.subscription_lines.push(at, IN_DIALECT_ONE, |out| {
            if subject.is_private {
                write::subscription_end(out, subject.is_queue(), cid, sid);
            } else {
                write::subscription(out, name, queue, cid, sid);
            }
        });
    }

    /// Returns whether subscriptions to `subject` are hidden from cluster peers.
    fn is_private(&self, account: AccountId, subject: &[u8], queue: &[u8]) -> bool {
        let group = (!queue.is_empty()).then_some(queue);
        let import = self.import.as_ref();
        import.is_some_and(|import| !import.may_subscribe(subject, group))
            || self.system_account == Some(account) && subject == USER_INFO_SUBJECT
    }

    /// Returns whether any subscription changes have not been announced to the routes yet.
    pub fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Returns the total number of client subscriptions.
    pub fn len(&self) -> usize {
        self.subscriptions.len()
    }

    /// Returns whether no client has a subscription.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the account, the subject and the queue group of a subscription, if it exists.
    pub(super) fn interest_of(
        &self,
        hashes: &Hashes,
        cid: u64,
        sid: &[u8],
    ) -> Option<(AccountId, &[u8], &[u8])> {
        let at = self.find(subscription_hash(hashes, cid, sid), cid, sid)?;
        let entry = &self.subjects[self.subscriptions[at].subject];
        let (subject, queue) = entry.parts();
        Some((entry.account, subject, queue))
    }

    /// Returns the account, subject and queue group of each subscription.
    pub(super) fn all(&self) -> impl Iterator<Item = (AccountId, &[u8], &[u8])> {
        let entries = self
            .subscriptions
            .iter()
            .map(|it| &self.subjects[it.1.subject]);
        entries.map(|it| (it.account, it.parts().0, it.parts().1))
    }

    /// Adds or removes the subscription `id` of the accepted leaf with the id `cid`.
    pub(super) fn count_leaf(
        &mut self,
        hashes: &Hashes,
        (cid, id): (u64, SubId),
        sub: &Sub,
        origin: &[u8],
        is_added: bool,
    ) {
        let sid = id.index().to_string();
        let kind = if sub.is_importer() {
            Kind::Importer
        } else {
            Kind::Leaf
        };
        match is_added {
            true => self.add(
                hashes,
                (sub.account(), kind),
                cid,
                sid.as_bytes(),
                sub.subject(),
                sub.queue_name(),
            ),
            false => self.remove(hashes, cid, sid.as_bytes()),
        }
        if let Kind::Leaf = kind {
            let at = self.find_or_add_subject(
                hashes,
                sub.account(),
                [origin, sub.subject(), sub.queue_name()],
            );
            let count = &mut self.subjects[at].counts[kind as usize];
            *count = if is_added { *count + 1 } else { *count - 1 };
            self.mark_changed(at);
        }
    }

    pub(super) fn apply(&mut self, hashes: &Hashes, change: ClientChange<'_>) {
        match change {
            ClientChange::Started {
                account,
                cid,
                sid,
                subject,
                queue,
            } => {
                let (account, is_importer) = account.split();
                let kind = if is_importer {
                    Kind::Importer
                } else {
                    Kind::Own
                };
                self.add(hashes, (account, kind), cid, sid, subject, queue);
            }
            ClientChange::Ended { cid, sid } => self.remove(hashes, cid, sid),
        }
    }

    fn add(
        &mut self,
        hashes: &Hashes,
        (account, kind): (AccountId, Kind),
        cid: u64,
        sid: &[u8],
        subject: &[u8],
        queue: &[u8],
    ) {
        let hash = subscription_hash(hashes, cid, sid);
        if self.find(hash, cid, sid).is_some() {
            debug_assert!(false, "a subscription has started twice");
            return;
        }
        let subject_at = self.find_or_add_subject(hashes, account, [b"", subject, queue]);
        self.subjects[subject_at].counts[kind as usize] += 1;
        self.mark_changed(subject_at);
        let is_announced = self.subjects[subject_at].is_in_dialect_one();
        let at = self.subscriptions.insert(Subscription {
            cid,
            sid: sid.into(),
            subject: subject_at,
            kind,
            is_announced,
        });
        self.subscription_keys.insert(Key { hash, at });
        if is_announced {
            self.subscription_lines.push(at, IN_DIALECT_ONE, |out| {
                write::subscription(out, subject, queue, cid, sid)
            });
        }
    }

    /// Returns the index of the entry for an origin, a subject and a queue group.
    fn find_or_add_subject(
        &mut self,
        hashes: &Hashes,
        account: AccountId,
        [origin, subject, queue]: [&[u8]; 3],
    ) -> u32 {
        let mut hash = fold(hashes.pair(subject, queue)) ^ account.0.wrapping_mul(0x9e37_79b9);
        if !origin.is_empty() {
            hash ^= fold(hashes.text(origin));
        }
        let subjects = &self.subjects;
        let found = self.subject_keys.find(spread(hash), |key| {
            let entry = &subjects[key.at];
            key.hash == hash
                && entry.account == account
                && entry.parts() == (subject, queue)
                && entry.origin() == origin
        });
        match found {
            Some(key) => key.at,
            None => {
                let is_private = self.is_private(account, subject, queue);
                let at = self.subjects.insert(Subject {
                    account,
                    is_private,
                    text: [origin, subject, queue].concat().into(),
                    // The login of a leaf limits the length of its origin.
                    origin_len: origin.len() as u16,
                    subject_len: subject.len() as u32,
                    hash,
                    ..Subject::default()
                });
                self.subject_keys.insert(Key { hash, at });
                at
            }
        }
    }

    fn remove(&mut self, hashes: &Hashes, cid: u64, sid: &[u8]) {
        let hash = subscription_hash(hashes, cid, sid);
        let Some(at) = self.find(hash, cid, sid) else {
            // A client's subscription to a loop subject is not in the table.
            return;
        };
        self.subscription_keys
            .remove(spread(hash), |key| key.at == at);
        let subscription = self.subscriptions.remove(at, Subscription::default());
        let subject = &mut self.subjects[subscription.subject];
        subject.counts[subscription.kind as usize] -= 1;
        let is_queue = subject.is_queue();
        self.mark_changed(subscription.subject);
        if subscription.is_announced {
            self.subscription_lines.push(at, IN_DIALECT_ONE, |out| {
                write::subscription_end(out, is_queue, cid, sid);
            });
        }
    }

    fn mark_changed(&mut self, at: u32) {
        let subject = &mut self.subjects[at];
        if !subject.is_changed {
            subject.is_changed = true;
            self.changed.push(at);
        }
    }

    fn find(&self, hash: u32, cid: u64, sid: &[u8]) -> Option<u32> {
        let found = self.subscription_keys.find(spread(hash), |key| {
            let subscription = &self.subscriptions[key.at];
            key.hash == hash && subscription.cid == cid && *subscription.sid == *sid
        });
        found.map(|key| key.at)
    }

    /// Encodes a route protocol line for each changed subject.
    ///
    /// The lines remain available to [`write_changes`](Self::write_changes) until
    /// [`clear_changes`](Self::clear_changes) is called.
    ///
    /// # Cost
    /// Linear in the number of changes received in this event loop iteration.
    pub fn encode_changes(&mut self) {
        for at in std::mem::take(&mut self.changed) {
            let subject = &mut self.subjects[at];
            subject.is_changed = false;
            let weights = subject.weights();
            let old = std::mem::replace(&mut subject.announced, weights);
            for (audience, weight) in subject.lines(old, weights) {
                let (name, queue) = subject.parts();
                self.subject_lines
                    .push(at, (subject.account, audience), |out| {
                        out.extend_from_slice(subject.origin());
                        write::interest(out, b"", name, queue, weight)
                    });
            }
            if subject.counts == [0; 3] {
                let hash = subject.hash;
                self.subject_keys.remove(spread(hash), |key| key.at == at);
                self.subjects.remove(at, Subject::default());
            }
        }
    }

    /// Appends the encoded subscription updates for one peer to `out`, skipping entries that its
    /// initial sync has not reached yet.
    ///
    /// # Cost
    /// Linear in the number of changes received in this event loop iteration.
    pub fn write_changes<'a>(
        &self,
        progress: Progress,
        name: impl Fn(AccountId) -> Option<&'a [u8]>,
        out: &mut Vec<u8>,
    ) {
        if progress.dialect == Dialect::One {
            let lines = self.subscription_lines.below(progress.known);
            return lines.for_each(|(_, line)| out.extend_from_slice(line));
        }
        for ((account, audience), line) in self.subject_lines.below(progress.known) {
            let (origin, line) = match audience {
                Audience::OfLeaves(len) => line.split_at(len.into()),
                _ => line.split_at(0),
            };
            if let Some((origin, account)) = audience.origin(progress, origin).zip(name(account)) {
                write::interest_in(out, [origin, account], line);
            }
        }
    }

    /// Appends the lines that end the interest of the accounts that `name` selects, for a peer of
    /// [`Dialect::Two`] that has got all changes.
    ///
    /// # Cost
    /// Linear in the size of the table.
    pub fn write_ends<'a>(
        &self,
        progress: Progress,
        name: impl Fn(AccountId) -> Option<&'a [u8]>,
        out: &mut Vec<u8>,
    ) {
        let known = 0..self.subjects.end().min(progress.known);
        for at in known.filter(|&at| self.subjects.contains(at)) {
            let subject = &self.subjects[at];
            if let Some(account) = name(subject.account) {
                subject.write([subject.announced, [0; 3]], progress, account, out);
            }
        }
    }

    /// Discards the encoded subscription updates.
    pub fn clear_changes(&mut self) {
        self.subject_lines.clear();
        self.subscription_lines.clear();
    }

    /// Appends the next chunk of a peer's initial subscription sync to `out`, stopping at about
    /// `bytes_max` bytes.
    ///
    /// Pending changes must be encoded first.
    ///
    /// # Cost
    /// Linear in `bytes_max`.
    pub fn write_existing<'a>(
        &self,
        progress: &mut Progress,
        name: impl Fn(AccountId) -> Option<&'a [u8]>,
        out: &mut Vec<u8>,
        bytes_max: usize,
    ) {
        let end = match progress.dialect {
            Dialect::One => self.subscriptions.end(),
            Dialect::Two => self.subjects.end(),
        };
        let mut len_max = out.len() + bytes_max;
        while progress.known < end && out.len() < len_max {
            let (at, len) = (progress.known, out.len());
            progress.known += 1;
            match progress.dialect {
                Dialect::One if self.subscriptions.contains(at) => {
                    let subscription = &self.subscriptions[at];
                    if subscription.is_announced {
                        let (name, queue) = self.subjects[subscription.subject].parts();
                        write::subscription(out, name, queue, subscription.cid, &subscription.sid);
                    }
                }
                Dialect::Two if self.subjects.contains(at) => {
                    let subject = &self.subjects[at];
                    if let Some(account) = name(subject.account) {
                        subject.write([[0; 3], subject.weights()], *progress, account, out);
                    }
                }
                _ => {}
            }
            if out.len() == len {
                len_max = len_max.saturating_sub(SKIPPED_ENTRY_BYTES);
            }
        }
        if progress.known >= end {
            progress.known = u32::MAX;
        }
    }

    /// Returns the table's heap usage in bytes, excluding the strings its entries own.
    pub(super) fn bytes(&self) -> usize {
        self.subjects.bytes()
            + self.subject_keys.bytes()
            + self.subscriptions.bytes()
            + self.subscription_keys.bytes()
            + self.subject_lines.text.capacity()
            + self.subscription_lines.text.capacity()
    }
}

fn subscription_hash(hashes: &Hashes, cid: u64, sid: &[u8]) -> u32 {
    fold(hashes.pair(&cid.to_le_bytes(), sid))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::permissions::{AccessLists, Entry, Rules};
    use crate::rng::Rng;

    /// Round-trips `change` through its encoding, then applies it to `table`.
    fn apply(table: &mut ClientSubscriptions, hashes: &Hashes, change: ClientChange<'_>) {
        let mut batch = Vec::new();
        change.write(&mut batch);
        let mut rest = &batch[..];
        let read = ClientChange::read(&mut rest).expect("a record");
        assert_eq!((read, rest), (change, &b""[..]));
        table.apply(hashes, read);
    }

    /// Returns the names of the accounts on a route that does not carry the third one.
    fn name(account: AccountId) -> Option<&'static [u8]> {
        [&b"$G"[..], b"A"].get(account.0 as usize).copied()
    }

    /// A simulated peer's view of the announced subscriptions and their counts.
    #[derive(Default, PartialEq, Eq, Debug)]
    struct Known(BTreeMap<String, String>);

    impl Known {
        fn read(&mut self, lines: &[u8]) {
            for line in std::str::from_utf8(lines).unwrap().lines() {
                let words: Vec<&str> = line.split(' ').collect();
                match words[..] {
                    ["RS+", account, subject] => {
                        self.0.insert(format!("{account} {subject}"), String::new())
                    }
                    ["RS+", account, subject, queue, weight] => self
                        .0
                        .insert(format!("{account} {subject} {queue}"), weight.into()),
                    ["SUB", subject, queue, sid] => {
                        let before = self.0.insert(sid.into(), format!("{subject} {queue}"));
                        assert_eq!(before, None, "{sid} was announced twice");
                        None
                    }
                    ["RS-" | "UNSUB", ..] => self.0.remove(&words[1..].join(" ")),
                    _ => panic!("{line:?}"),
                };
            }
        }
    }

    #[test]
    fn changes_are_announced_in_both_dialects() {
        let (mut table, hashes) = (ClientSubscriptions::default(), Hashes::new(1));
        let start = |sid, queue| ClientChange::Started {
            account: AccountId::DEFAULT,
            cid: 7,
            sid,
            subject: b"a.*",
            queue,
        };
        let mut announced = |changes: &[ClientChange<'_>]| {
            for change in changes {
                apply(&mut table, &hashes, *change);
            }
            table.encode_changes();
            let texts = [Dialect::One, Dialect::Two].map(|dialect| {
                let known = u32::MAX;
                let mut out = Vec::new();
                table.write_changes(
                    Progress {
                        known,
                        ..Progress::new(dialect)
                    },
                    name,
                    &mut out,
                );
                String::from_utf8(out).unwrap()
            });
            table.clear_changes();
            texts
        };
        let end = |sid| ClientChange::Ended { cid: 7, sid };
        assert_eq!(
            announced(&[start(b"1", b""), start(b"2", b""), start(b"3", b"q")]),
            [
                "SUB a.*  RSID:7:1\r\nSUB a.*  RSID:7:2\r\nSUB a.* q QRSID:7:3\r\n",
                "RS+ $G a.*\r\nRS+ $G a.* q 1\r\n"
            ]
        );
        assert_eq!(
            announced(&[end(b"1"), start(b"4", b"q")]),
            [
                "UNSUB RSID:7:1\r\nSUB a.* q QRSID:7:4\r\n",
                "RS+ $G a.* q 2\r\n"
            ]
        );
        assert_eq!(
            announced(&[end(b"3"), end(b"2"), end(b"4"), start(b"2", b"")])[1],
            "RS- $G a.* q\r\n"
        );
        assert_eq!(announced(&[end(b"2")])[1], "RS- $G a.*\r\n");
        assert!(table.is_empty() && table.subjects.len() == 0);
    }

    /// Returns permissions that allow subscriptions to `subject`.
    fn import(subject: &str) -> Arc<Permissions> {
        Arc::new(Permissions::new(Rules {
            subscribe: AccessLists {
                allow: Some(vec![Entry {
                    subject: subject.into(),
                    queue: None,
                }]),
                ..AccessLists::default()
            },
            ..Rules::default()
        }))
    }

    /// Adds and removes a few random subscriptions. `live` tracks the client ID and sid of each
    /// active one.
    fn change_some(
        table: &mut ClientSubscriptions,
        hashes: &Hashes,
        rng: &mut Rng,
        live: &mut Vec<(u64, String)>,
    ) {
        for _ in 0..rng.below(6) {
            if rng.below(5) < 2 && !live.is_empty() {
                let (cid, sid) = live.swap_remove(rng.below(live.len()));
                let sid = sid.as_bytes();
                apply(table, hashes, ClientChange::Ended { cid, sid });
            } else {
                let (cid, sid) = (rng.below(9) as u64, rng.below(1000).to_string());
                if live.contains(&(cid, sid.clone())) {
                    continue;
                }
                let subject = format!("s.{}", rng.below(30));
                let change = ClientChange::Started {
                    account: AccountId(cid as u32 % 3),
                    cid,
                    sid: sid.as_bytes(),
                    subject: subject.as_bytes(),
                    queue: [&b""[..], b"q"][rng.below(2)],
                };
                apply(table, hashes, change);
                live.push((cid, sid));
            }
        }
    }

    #[test]
    fn new_routes_learn_everything_while_subscriptions_change() {
        for seed in 0..20 {
            let (mut table, hashes) = (ClientSubscriptions::default(), Hashes::new(seed));
            let mut rng = Rng::new(seed);
            let mut live: Vec<(u64, String)> = Vec::new();
            let permissions =
                [None, Some("s.*"), Some("s.2"), Some("x")].map(|subject| subject.map(import));
            // The first two routes exist from the start. The others join later.
            let mut routes: Vec<(Progress, Known)> = Vec::new();
            for step in 0..400 {
                if step % 50 == 0 {
                    for dialect in [Dialect::One, Dialect::Two] {
                        routes.push((Progress::new(dialect), Known::default()));
                    }
                }
                change_some(&mut table, &hashes, &mut rng, &mut live);
                if rng.below(40) == 0 {
                    table.set_import(permissions[rng.below(permissions.len())].clone());
                }
                table.review_some(rng.below(20) as u32);
                table.encode_changes();
                for (progress, known) in &mut routes {
                    let mut lines = Vec::new();
                    table.write_changes(*progress, name, &mut lines);
                    if !progress.is_complete() && rng.below(3) == 0 {
                        table.write_existing(progress, name, &mut lines, 60);
                    }
                    known.read(&lines);
                }
                table.clear_changes();
            }
            // The last change allows all subscriptions, so that each must be known in the end.
            table.set_import(None);
            while table.is_reviewing() {
                table.review_some(7);
            }
            table.encode_changes();
            for (progress, known) in &mut routes {
                let mut lines = Vec::new();
                table.write_changes(*progress, name, &mut lines);
                known.read(&lines);
            }
            table.clear_changes();
            for (mut progress, mut known) in routes {
                let mut lines = Vec::new();
                table.write_existing(&mut progress, name, &mut lines, usize::MAX / 2);
                known.read(&lines);
                let mut expected = Known::default();
                let mut lines = Vec::new();
                let mut all = Progress::new(progress.dialect);
                table.write_existing(&mut all, name, &mut lines, usize::MAX / 2);
                expected.read(&lines);
                assert_eq!(known, expected, "seed {seed}, {:?}", progress.dialect);
                if progress.dialect == Dialect::One {
                    let in_default = live.iter().filter(|(cid, _)| cid % 3 == 0);
                    assert_eq!(known.0.len(), in_default.count());
                } else {
                    let mut lines = Vec::new();
                    table.write_ends(progress, name, &mut lines);
                    known.read(&lines);
                    assert_eq!(known, Known::default(), "seed {seed}");
                }
            }
        }
    }
}
