//! *Slow subjects*: those of a stream that is behind, and the subscriptions of a slow leaf
//! connection that get their messages over a route.
//!
//! A route never waits, because it has the traffic of a whole server. The server with the slow
//! receiver names the subjects instead, and the other one holds their publishers. A member's link
//! has the traffic of a whole account, so its streams name their slow subjects in the same way.
//!
//! The subject of a stream is *paced* for a while after its hold: its publishers wait whenever the
//! outbox is busy. They would otherwise fill it, and all of that would arrive during the next hold.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Connections, Lag};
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
/// Pending bytes above which the publishers of a paced subject wait.
const PACED_BYTES: usize = 2 * 1024 * 1024;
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
    /// Whether the subject is held, and not only paced.
    is_held: bool,
    until: Time,
}

impl SlowSubject {
    fn is_of_stream(&self) -> bool {
        self.receiver.starts_with(STREAM_PREFIX.as_bytes())
    }

    /// Returns whether publishers wait if the outbox has `pending` bytes.
    fn stops(&self, pending: usize) -> bool {
        self.is_held || pending > PACED_BYTES
    }
}

/// What a publisher has sent to slow subjects.
#[derive(Debug, Default)]
struct Sent {
    bytes: usize,
    /// Number of the subject that it waits for, or else of its last one.
    subject: u64,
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
    /// Linear in the number of subjects and publishers.
    pub(crate) fn note(
        &mut self,
        account: AccountId,
        [pattern, receiver]: [&[u8]; 2],
        is_slow: bool,
        now: Time,
    ) {
        let until = now + NOTICE_TIME;
        if is_slow && self.count() >= SLOW_SUBJECTS_MAX {
            self.subjects.retain(|it| it.is_held);
        }
        let has_room = self.count() < SLOW_SUBJECTS_MAX;
        match self.subjects.iter_mut().find(|it| {
            it.account == account && *it.pattern == *pattern && *it.receiver == *receiver
        }) {
            Some(known) if is_slow => (known.is_held, known.until) = (true, until),
            Some(known) => {
                known.is_held = false;
                known.until = if known.is_of_stream() { until } else { now };
                let number = known.number;
                self.sent
                    .retain(|_, it| it.subject != number || it.bytes >= FREE_BYTES);
            }
            None if is_slow && has_room => {
                self.last_number += 1;
                self.subjects.push(SlowSubject {
                    number: self.last_number,
                    account,
                    pattern: pattern.into(),
                    receiver: receiver.into(),
                    is_held: true,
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
        self.subjects.retain(|it| now < it.until);
        if self.subjects.is_empty() || self.sent.len() > PUBLISHERS_MAX {
            let subjects = &self.subjects;
            self.sent
                .retain(|_, sent| sent.holder(subjects, 0).is_some());
        }
    }

    /// Counts the message of a publisher to an outbox with `pending` bytes, and returns whether the
    /// publisher must wait.
    ///
    /// # Cost
    /// Linear in the number of subjects.
    pub(crate) fn add(
        &mut self,
        (publisher, account): (Origin, AccountId),
        (subject, body_len): (&[u8], usize),
        pending: usize,
        now: Time,
    ) -> bool {
        let stops = |it: &&mut SlowSubject| {
            it.account == account && it.stops(pending) && subject::matches(&it.pattern, subject)
        };
        let Some(slow) = self.subjects.iter_mut().find(stops) else {
            return false;
        };
        if !slow.is_held {
            slow.until = now + NOTICE_TIME;
        }
        let number = slow.number;
        let sent = self.sent.entry(publisher).or_default();
        if sent.holder(&self.subjects, pending).is_none() {
            sent.bytes = FREE_BYTES.min(sent.bytes + subject.len() + body_len);
            sent.subject = number;
        }
        sent.bytes >= FREE_BYTES
    }

    /// Returns the notice for a publisher that waits for a subject, if the outbox has `pending`
    /// bytes.
    pub(crate) fn lag(&self, publisher: Origin, pending: usize) -> Option<Lag> {
        let holder = self.sent.get(&publisher)?.holder(&self.subjects, pending)?;
        Some(if holder.is_of_stream() {
            Lag::Stream
        } else {
            Lag::Server
        })
    }
}

impl Sent {
    /// Returns the subject that the publisher waits for, if the outbox has `pending` bytes.
    fn holder<'a>(&self, subjects: &'a [SlowSubject], pending: usize) -> Option<&'a SlowSubject> {
        let at = subjects.binary_search_by_key(&self.subject, |it| it.number);
        Some(&subjects[at.ok()?]).filter(|it| self.bytes >= FREE_BYTES && it.stops(pending))
    }
}

impl Connections {
    /// Returns whether a publisher waits for a slow subject of the route or the link `key`.
    pub(crate) fn holds(&self, key: ConnKey, publisher: Origin) -> bool {
        let of_route = self.wires().get(key).map(|it| &it.slow_subjects);
        of_route
            .or_else(|| self.internal.slow_subjects.get(&key))
            .is_some_and(|it| {
                it.lag(publisher, self[key].outbox.pending_bytes())
                    .is_some()
            })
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
