//! Imported requests that wait for their reply, and the reply subjects that name them.
//!
//! A reply subject is `_R_.<server>.<shard>.<importer>-<deadline>-<secret>`, with hexadecimal
//! numbers. The fourth token is the key of the request. Nobody can guess the secret, and only the
//! account that has got the request can use it. `.<server>.T` follows if the latency is measured.
//!
//! A reply that has a reply subject counts as a request in the other direction. A request of
//! either direction gets no reply while its import does not exist.
//!
//! The memory is limited for each importing account, and for the shard. An account beyond a limit
//! loses the oldest requests of those connections that hold the most memory.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ahash::RandomState;

use super::latency::Tracking;
use crate::accounts::{AccountId, ResponseType, ServiceImport};
use crate::engine::context::Context;
use crate::interest::ConnKey;
use crate::time::Time;

/// Most memory for the requests of one account on one shard, in bytes. This is about 45 000.
const ACCOUNT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Most memory for all requests on one shard, in bytes. Beyond it, an account keeps only its share.
const SHARD_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory of a request without its texts, in bytes.
const REQUEST_BYTES: usize = 160;
/// Most requests that are visited to find those of one connection.
const SEARCHED_REQUESTS_MAX: usize = 1024;
/// Time between two searches for expired requests. A late reply is refused even before that.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// Name of a request in its reply subject. The order is by account, and then by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReplyId {
    pub(super) importer: AccountId,
    deadline: Time,
    secret: u64,
}

impl ReplyId {
    fn first_of(importer: AccountId) -> Self {
        let (deadline, secret) = (Time::ZERO, 0);
        ReplyId {
            importer,
            deadline,
            secret,
        }
    }

    /// Appends the part of a reply subject after the prefix of the server.
    ///
    /// # Cost
    /// At most 50 bytes.
    pub(super) fn write(self, shard: u16, out: &mut Vec<u8>) {
        let numbers = [
            shard.into(),
            self.importer.0.into(),
            self.deadline.0,
            self.secret,
        ];
        for (number, end) in numbers.into_iter().zip([&b"."[..], b"-", b"-", b""]) {
            let digits = (0..(number | 1).ilog2() / 4 + 1).rev();
            out.extend(digits.map(|at| b"0123456789abcdef"[(number >> (4 * at)) as usize % 16]));
            out.extend_from_slice(end);
        }
    }

    /// Reads what [`write`](Self::write) has appended, and returns it with the shard.
    pub(super) fn parse(text: &[u8]) -> Option<(u16, Self)> {
        let mut words = text.split(|byte| matches!(byte, b'.' | b'-'));
        let mut number = || {
            let word = words.next().filter(|word| (1..=16).contains(&word.len()))?;
            let add =
                |sum: u64, &digit: &u8| Some(sum << 4 | u64::from(char::from(digit).to_digit(16)?));
            word.iter().try_fold(0, add)
        };
        let shard = u16::try_from(number()?)
            .ok()
            .filter(|&shard| shard < crate::engine::SHARDS_MAX)?;
        let id = ReplyId {
            importer: AccountId(u32::try_from(number()?).ok()?),
            deadline: Time(number()?),
            secret: number()?,
        };
        words.next().is_none().then_some((shard, id))
    }
}

/// Request that waits for its reply.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) import: Arc<ServiceImport>,
    /// Latest [generation](Replies::generation) that is known to have the import.
    pub(super) checked: Cell<u32>,
    /// Account whose clients may reply.
    pub(super) responder: AccountId,
    /// Connection that has published the request. `None` if the request is itself a reply.
    pub(super) requester: Option<ConnKey>,
    /// Reply subject in the requester's account.
    pub(super) reply: Rc<[u8]>,
    /// Time from which a reply is refused. Each part of a streamed response postpones it.
    pub(super) expires: Time,
    pub(super) tracking: Option<Box<Tracking>>,
}

impl Request {
    fn bytes(&self) -> usize {
        REQUEST_BYTES + self.reply.len() + self.tracking.as_ref().map_or(0, |it| it.bytes())
    }
}

#[derive(Debug)]
pub(super) struct Replies {
    /// Requests by account and deadline. The deadline in a key can be earlier than
    /// [`Request::expires`], and is corrected when the request is the first of its account.
    requests: BTreeMap<ReplyId, Request>,
    /// Deadlines in the keys that have been corrected, by their secrets.
    postponed: BTreeMap<u64, Time>,
    /// Memory of the requests of each importer that has had some since the last search.
    account_bytes: BTreeMap<AccountId, usize>,
    bytes: usize,
    secrets: RandomState,
    count: u64,
    generation: u32,
    next_sweep: Time,
    /// Account at which the search for expired requests continues.
    swept: AccountId,
}

impl Replies {
    pub(super) fn new(seed: u64) -> Self {
        Replies {
            requests: BTreeMap::new(),
            postponed: BTreeMap::new(),
            account_bytes: BTreeMap::new(),
            bytes: 0,
            secrets: RandomState::with_seeds(
                seed,
                !seed,
                seed.rotate_left(21),
                seed.rotate_left(42),
            ),
            count: 0,
            generation: 0,
            next_sweep: Time::NEVER,
            swept: AccountId::DEFAULT,
        }
    }

    /// Returns a number that changes with each new table of accounts.
    pub(super) fn generation(&self) -> u32 {
        self.generation
    }

    pub(super) fn begin_generation(&mut self) {
        self.generation = self.generation.wrapping_add(1);
    }

    /// Returns `false` if the connection `key` in `account` has no open request.
    ///
    /// # Cost
    /// Visits at most [`SEARCHED_REQUESTS_MAX`] requests.
    pub(super) fn may_have(&self, account: AccountId, key: ConnKey) -> bool {
        let all = self.requests.range(ReplyId::first_of(account)..);
        let mut own = all.take_while(|(id, _)| id.importer == account).enumerate();
        own.any(|(at, (_, request))| at >= SEARCHED_REQUESTS_MAX || request.requester == Some(key))
    }

    /// Adds a request of `importer`. Also returns the number of older ones that have made room.
    ///
    /// # Cost
    /// Logarithmic, apart from a [`shrink`](Self::shrink) of an account that is full.
    pub(super) fn add(
        &mut self,
        importer: AccountId,
        request: Request,
        now: Time,
    ) -> (ReplyId, u64) {
        let bytes_max = match self.bytes > SHARD_BYTES_MAX {
            true => (SHARD_BYTES_MAX / self.account_bytes.len()).min(ACCOUNT_BYTES_MAX),
            false => ACCOUNT_BYTES_MAX,
        };
        let bytes = request.bytes();
        let used = self.account_bytes.entry(importer).or_default();
        *used += bytes;
        self.bytes += bytes;
        let dropped = match *used {
            used if used > bytes_max => self.shrink(importer, (used / 16).max(bytes)),
            _ => 0,
        };
        self.count += 1;
        let id = ReplyId {
            importer,
            deadline: request.expires,
            secret: self.secrets.hash_one(self.count),
        };
        self.requests.insert(id, request);
        self.next_sweep = self.next_sweep.min(now + SWEEP_INTERVAL);
        (id, dropped)
    }

    /// Frees `surplus` bytes of an account, and returns the number of removed requests. Only the
    /// connections that hold the most memory lose requests, and these expire first.
    ///
    /// # Cost
    /// Visits all requests of the account twice. This saves a count for each connection, which each
    /// request and reply would have to update.
    #[cold]
    fn shrink(&mut self, importer: AccountId, mut surplus: usize) -> u64 {
        let all = ReplyId::first_of(importer)..ReplyId::first_of(AccountId(importer.0 + 1));
        let mut held = HashMap::<_, usize, _>::with_hasher(self.secrets.clone());
        for (_, request) in self.requests.range(all.clone()) {
            *held.entry(request.requester).or_default() += request.bytes();
        }
        let kept = bytes_kept(held.values().copied().collect(), surplus);
        let (mut from, mut dropped) = (all.start, 0);
        while surplus > 0
            && let mut rest = self.requests.range(from..all.end)
            && let Some((&key, _)) = rest.find(|(_, it)| held[&it.requester] > kept)
        {
            from = key;
            if let Some(request) = self.remove_unless_postponed(key) {
                *held.entry(request.requester).or_default() -= request.bytes();
                surplus = surplus.saturating_sub(request.bytes());
                dropped += 1;
            }
        }
        dropped
    }

    /// Returns the request that a message in the account `responder` answers.
    pub(super) fn find(&self, id: ReplyId, responder: AccountId, cx: &Context) -> Option<&Request> {
        let request = self.requests.get(&self.key_of(id));
        let request = request.filter(|it| it.responder == responder && cx.now < it.expires)?;
        if request.checked.get() != self.generation {
            let is_way_back = responder != request.import.exporter;
            let importer = if is_way_back { responder } else { id.importer };
            if !cx.config.accounts.still_imports(importer, &request.import) {
                return None;
            }
            request.checked.set(self.generation);
        }
        Some(request)
    }

    /// Takes the measurement out of a request.
    pub(super) fn take_tracking(&mut self, id: ReplyId) -> Option<Box<Tracking>> {
        let tracking = self.requests.get_mut(&self.key_of(id))?.tracking.take()?;
        self.release(id.importer, tracking.bytes());
        Some(tracking)
    }

    /// Lets `change` update the measurement of a request, if it has one.
    pub(super) fn update_tracking(&mut self, id: ReplyId, change: impl FnOnce(&mut Tracking)) {
        let request = self.requests.get_mut(&self.key_of(id));
        if let Some(tracking) = request.and_then(|it| it.tracking.as_deref_mut()) {
            let before = tracking.bytes();
            change(tracking);
            let after = tracking.bytes();
            *self.account_bytes.entry(id.importer).or_default() += after;
            self.bytes += after;
            self.release(id.importer, before);
        }
    }

    /// Records a reply. The request ends if it has a single response, or if the reply `is_empty`.
    /// Otherwise a reply that `is_received` restarts the threshold.
    pub(super) fn count_reply(
        &mut self,
        id: ReplyId,
        is_empty: bool,
        is_received: bool,
        now: Time,
    ) {
        let key = self.key_of(id);
        match self.requests.get_mut(&key) {
            Some(request) if is_empty || request.import.response == ResponseType::Singleton => {
                self.remove(key);
            }
            Some(request) if is_received => request.expires = now + request.import.threshold,
            _ => {}
        }
    }

    pub(super) fn next_sweep(&self) -> Time {
        self.next_sweep
    }

    /// Interrupts the search for expired requests.
    pub(super) fn pause_sweep(&mut self, now: Time) {
        self.next_sweep = now + SWEEP_INTERVAL;
    }

    /// Removes one expired request, or passes one account. Returns what must be reported.
    pub(super) fn sweep_one(&mut self, now: Time) -> Option<Box<Tracking>> {
        let Some((&account, _)) = self.account_bytes.range(self.swept..).next() else {
            self.swept = AccountId::DEFAULT;
            self.next_sweep = if self.requests.is_empty() {
                Time::NEVER
            } else {
                now + SWEEP_INTERVAL
            };
            return None;
        };
        match self.first(account) {
            Some(key) if key.deadline <= now => return self.remove_unless_postponed(key)?.tracking,
            Some(_) => {}
            None => drop(self.account_bytes.remove(&account)),
        }
        self.swept = AccountId(account.0 + 1);
        None
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the request of `importer` that expires first.
    fn first(&self, importer: AccountId) -> Option<ReplyId> {
        let (&id, _) = self.requests.range(ReplyId::first_of(importer)..).next()?;
        (id.importer == importer).then_some(id)
    }

    /// Returns the present key of the request that a reply subject names.
    fn key_of(&self, id: ReplyId) -> ReplyId {
        let deadline = self.postponed.get(&id.secret).map_or(id.deadline, |at| *at);
        ReplyId { deadline, ..id }
    }

    fn remove(&mut self, key: ReplyId) -> Option<Request> {
        let request = self.requests.remove(&key)?;
        self.postponed.remove(&key.secret);
        self.release(key.importer, request.bytes());
        Some(request)
    }

    /// Removes a request. If its key has an outdated deadline, this corrects the key instead.
    fn remove_unless_postponed(&mut self, key: ReplyId) -> Option<Request> {
        let deadline = self.requests.get(&key)?.expires;
        if deadline == key.deadline {
            return self.remove(key);
        }
        let request = self.requests.remove(&key)?;
        self.requests.insert(ReplyId { deadline, ..key }, request);
        self.postponed.insert(key.secret, deadline);
        None
    }

    fn release(&mut self, importer: AccountId, bytes: usize) {
        self.bytes -= bytes;
        if let Some(used) = self.account_bytes.get_mut(&importer) {
            *used -= bytes;
        }
    }
}

/// Returns the highest limit for each connection, in bytes, that frees `surplus` of what is `held`.
///
/// # Cost
/// Sorts one number for each connection that has an open request.
fn bytes_kept(mut held: Vec<usize>, surplus: usize) -> usize {
    held.sort_unstable_by(|a, b| b.cmp(a));
    let mut sum = 0;
    let limits = held.iter().zip(1..).map(|(bytes, count)| {
        sum += bytes;
        sum.saturating_sub(surplus) / count
    });
    limits.max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ids_round_trip(shard in 0..64_u16, importer: u32, deadline: u64, secret: u64, shift in 0..64) {
            let (importer, deadline) = (AccountId(importer >> (shift / 2)), Time(deadline >> shift));
            let (id, mut text) = (ReplyId { importer, deadline, secret }, Vec::new());
            id.write(shard, &mut text);
            prop_assert_eq!(ReplyId::parse(&text), Some((shard, id)));
        }
    }

    #[test]
    fn other_texts_are_no_ids() {
        for text in [
            "",
            "0.1-2",
            "0.1-2-3-4",
            "40.1-2-3",
            "0.1--3",
            "0.1-2-g",
            "0.100000000-2-3",
            "0.1-2-00000000000000000",
        ] {
            assert_eq!(ReplyId::parse(text.as_bytes()), None, "{text}");
        }
    }
}
