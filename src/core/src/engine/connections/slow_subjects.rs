//! *Slow subjects*: those of a stream that is behind, and the subscriptions of a slow leaf
//! connection that get their messages over a route.
//!
//! A route never waits, because it has the traffic of a whole server. The server with the slow
//! receiver names the subjects instead, and the other one holds their publishers. A link of a member
//! has the traffic of a whole account, so its streams name their slow subjects in the same way.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Connections;
use crate::accounts::AccountId;
use crate::engine::refs::Origin;
use crate::interest::ConnKey;
use crate::subject;
use crate::time::Time;

/// Bytes that a publisher may send to a server that lags, before it is held. A service or a
/// consumer that sends little there keeps serving its other clients.
pub(crate) const FREE_BYTES: usize = 64 * 1024;
/// Most slow subjects of one route or link, and most that one leaf connection names.
pub(crate) const SLOW_SUBJECTS_MAX: usize = 256;
/// Number of counted publishers from which those that do not wait are forgotten. Many have ended.
const PUBLISHERS_MAX: usize = 4096;
/// Time for which a notice holds. It is repeated several times meanwhile.
const NOTICE_TIME: Duration = Duration::from_secs(2);

/// Start of the name of a receiver that is a stream. That of a leaf connection is a number.
pub(crate) const STREAM_PREFIX: &str = "s";

#[derive(Debug)]
struct SlowSubject {
    /// Number of the subject, which rises with its position.
    number: u64,
    account: AccountId,
    pattern: Box<[u8]>,
    receiver: Box<[u8]>,
    until: Time,
}

/// What a publisher has sent to slow subjects.
#[derive(Debug, Default)]
struct Sent {
    bytes: usize,
    /// Number of the subject that it waits for, or else of its last one.
    subject: u64,
    /// Whether the receiver of that subject is a stream.
    is_for_stream: bool,
}

/// The slow subjects that the streams or the other end of a route have named.
#[derive(Debug, Default)]
pub(crate) struct SlowSubjects {
    subjects: Vec<SlowSubject>,
    last_number: u64,
    sent: BTreeMap<Origin, Sent>,
}

impl SlowSubjects {
    pub(crate) fn count(&self) -> usize {
        self.subjects.len()
    }

    /// Notes that a subject is slow for a receiver, or no longer is.
    /// [`expire`](Self::expire) must follow.
    ///
    /// # Cost
    /// Linear in the number of subjects.
    pub(crate) fn note(
        &mut self,
        account: AccountId,
        [pattern, receiver]: [&[u8]; 2],
        is_slow: bool,
        now: Time,
    ) {
        let until = if is_slow { now + NOTICE_TIME } else { now };
        let has_room = self.count() < SLOW_SUBJECTS_MAX;
        match self.subjects.iter_mut().find(|it| {
            it.account == account && *it.pattern == *pattern && *it.receiver == *receiver
        }) {
            Some(known) => known.until = until,
            None if is_slow && has_room => {
                self.last_number += 1;
                self.subjects.push(SlowSubject {
                    number: self.last_number,
                    account,
                    pattern: pattern.into(),
                    receiver: receiver.into(),
                    until,
                });
            }
            None => {}
        }
    }

    /// Forgets the subjects whose time is over. Their publishers may then send one more message,
    /// which shows whether they must wait for another one.
    ///
    /// # Cost
    /// Linear in the number of subjects and publishers.
    pub(crate) fn expire(&mut self, now: Time) {
        if self.sent.len() > PUBLISHERS_MAX {
            self.sent.retain(|_, sent| sent.bytes >= FREE_BYTES);
        }
        if self.subjects.extract_if(.., |it| it.until <= now).count() > 0 {
            self.sent.retain(|_, sent| {
                let subject = self
                    .subjects
                    .binary_search_by_key(&sent.subject, |it| it.number);
                if subject.is_err() {
                    sent.bytes = sent.bytes.min(FREE_BYTES - 1);
                }
                !self.subjects.is_empty()
            });
        }
    }

    /// Counts a message of `len` bytes, and returns whether its publisher must wait.
    ///
    /// # Cost
    /// Linear in the number of subjects.
    pub(crate) fn add(
        &mut self,
        publisher: Origin,
        account: AccountId,
        subject: &[u8],
        len: usize,
    ) -> bool {
        let matches =
            |it: &&SlowSubject| it.account == account && subject::matches(&it.pattern, subject);
        let Some(slow) = self.subjects.iter().find(matches) else {
            return false;
        };
        let sent = self.sent.entry(publisher).or_default();
        if sent.bytes < FREE_BYTES {
            (sent.bytes, sent.subject) = (sent.bytes + len, slow.number);
            sent.is_for_stream = slow.receiver.starts_with(STREAM_PREFIX.as_bytes());
        }
        sent.bytes >= FREE_BYTES
    }

    pub(crate) fn holds(&self, publisher: Origin) -> bool {
        self.sent
            .get(&publisher)
            .is_some_and(|it| it.bytes >= FREE_BYTES)
    }

    pub(crate) fn holds_for_stream(&self, publisher: Origin) -> bool {
        self.sent
            .get(&publisher)
            .is_some_and(|it| it.bytes >= FREE_BYTES && it.is_for_stream)
    }
}

impl Connections {
    /// Returns whether a publisher waits for a slow subject of the route or the link `key`.
    pub(crate) fn holds(&self, key: ConnKey, publisher: Origin) -> bool {
        let of_route = self.wires().get(key).map(|it| &it.slow_subjects);
        of_route
            .or_else(|| self.internal.slow_subjects.get(&key))
            .is_some_and(|it| it.holds(publisher))
    }

    /// Returns the slow subjects of a link, if it has any.
    pub(crate) fn slow_subjects_of_link(&mut self, key: ConnKey) -> Option<&mut SlowSubjects> {
        self.internal.slow_subjects.get_mut(&key)
    }

    /// Changes the slow subjects of an open link, and forgets those that have expired. While it has
    /// any, the link is watched, so that the deliveries to all other links need no check.
    pub(crate) fn change_slow_subjects_of_link(
        &mut self,
        key: ConnKey,
        now: Time,
        change: impl FnOnce(&mut SlowSubjects),
    ) {
        let subjects = self.internal.slow_subjects.entry(key).or_default();
        change(subjects);
        subjects.expire(now);
        let has_any = subjects.count() > 0;
        self[key].is_watched = has_any;
        match has_any {
            true => self.schedule_timer(key, now + NOTICE_TIME / 4),
            false => drop(self.internal.slow_subjects.remove(&key)),
        }
    }
}
