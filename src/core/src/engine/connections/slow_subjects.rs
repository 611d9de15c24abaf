//! *Slow subjects*: the subscriptions of a slow leaf connection that get their messages over a
//! route.
//!
//! A route never waits, because it has the traffic of a whole server. The server with the leaf
//! connection names the subjects instead, and the other one holds their publishers.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::accounts::AccountId;
use crate::engine::refs::Origin;
use crate::subject;
use crate::time::Time;

/// Bytes that a publisher may send to a server that lags, before it is held. A service or a
/// consumer that sends little there keeps serving its other clients.
pub(crate) const FREE_BYTES: usize = 64 * 1024;
/// Most slow subjects of one route, and most that one leaf connection names.
pub(crate) const SLOW_SUBJECTS_MAX: usize = 256;
/// Number of counted publishers from which those that do not wait are forgotten. Many have ended.
const PUBLISHERS_MAX: usize = 4096;
/// Time for which a notice holds. It is repeated several times meanwhile.
const NOTICE_TIME: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct SlowSubject {
    account: AccountId,
    pattern: Box<[u8]>,
    leaf: Box<[u8]>,
    until: Time,
}

/// The slow subjects that the other end of a route has named.
#[derive(Debug, Default)]
pub(crate) struct SlowSubjects {
    subjects: Vec<SlowSubject>,
    /// Bytes of each publisher since the last one of them has ended.
    sent: BTreeMap<Origin, usize>,
}

impl SlowSubjects {
    pub(crate) fn count(&self) -> usize {
        self.subjects.len()
    }

    /// Notes that a subject is slow for a leaf connection, or no longer is.
    /// [`expire`](Self::expire) must follow.
    ///
    /// # Cost
    /// Linear in the number of subjects.
    pub(crate) fn note(
        &mut self,
        account: AccountId,
        [pattern, leaf]: [&[u8]; 2],
        is_slow: bool,
        now: Time,
    ) {
        let until = if is_slow { now + NOTICE_TIME } else { now };
        let has_room = self.count() < SLOW_SUBJECTS_MAX;
        match self
            .subjects
            .iter_mut()
            .find(|it| it.account == account && *it.pattern == *pattern && *it.leaf == *leaf)
        {
            Some(known) => known.until = until,
            None if is_slow && has_room => self.subjects.push(SlowSubject {
                account,
                pattern: pattern.into(),
                leaf: leaf.into(),
                until,
            }),
            None => {}
        }
    }

    /// Forgets the subjects whose time is over. Each publisher may then send one more message,
    /// which shows whether it must still wait.
    ///
    /// # Cost
    /// Linear in the number of subjects and publishers.
    pub(crate) fn expire(&mut self, now: Time) {
        if self.sent.len() > PUBLISHERS_MAX {
            self.sent.retain(|_, bytes| *bytes >= FREE_BYTES);
        }
        if self.subjects.extract_if(.., |it| it.until <= now).count() > 0 {
            self.sent.retain(|_, bytes| {
                let was_held = std::mem::replace(bytes, FREE_BYTES - 1) >= FREE_BYTES;
                was_held && !self.subjects.is_empty()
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
        self.subjects
            .iter()
            .any(|it| it.account == account && subject::matches(&it.pattern, subject))
            && {
                let sent = self.sent.entry(publisher).or_default();
                *sent += len;
                *sent >= FREE_BYTES
            }
    }

    pub(crate) fn holds(&self, publisher: Origin) -> bool {
        self.sent
            .get(&publisher)
            .is_some_and(|it| *it >= FREE_BYTES)
    }
}
