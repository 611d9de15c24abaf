//! Checks whether a connection may publish to a subject.
//!
//! The checker uses the permission lists, a cache of recent decisions, and permitted replies. This
//! is step 3 (admit) of the PUB path. If a connection publishes to the same subject repeatedly,
//! each check costs one comparison.

use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;

use ahash::RandomState;

use super::Permissions;
use super::decisions::{DecisionCache, SUBJECT_LEN_MAX};
use super::permits::{PermitMemory, Permits, ReplySubject};
use crate::time::Time;

/// Checks whether a connection may publish to a subject.
#[derive(Debug)]
pub struct PublishChecker {
    /// Last subject that the permission lists allowed. Only the first `last_len` bytes are used.
    last: [u8; SUBJECT_LEN_MAX],
    /// Length of the subject cached in `last`, or `usize::MAX` if there is none.
    ///
    /// Subjects allowed only by a reply permit are never cached, because each reply must be
    /// counted.
    last_len: usize,
    permissions: Arc<Permissions>,
    decisions: DecisionCache,
    /// See [`allow_again`](Self::allow_again).
    repeated: Option<Box<[u8]>>,
    /// Reply subjects that the connection may publish to. `None` unless `allow_responses` is
    /// enabled.
    permits: Option<Permits>,
    hashes: RandomState,
}

impl PublishChecker {
    /// Creates a checker for `permissions`, using `seed` as the hash key.
    ///
    /// The seed must be random in production because clients choose the subjects. Simulations use a
    /// fixed seed.
    pub fn new(permissions: Arc<Permissions>, seed: u64) -> Self {
        Self::with_memory(permissions, seed, &PermitMemory::default())
    }

    /// Like [`new`](Self::new), but tracks the memory used by reply permits in `memory`.
    pub fn with_memory(permissions: Arc<Permissions>, seed: u64, memory: &PermitMemory) -> Self {
        let responses = permissions.responses();
        PublishChecker {
            last: [0; SUBJECT_LEN_MAX],
            last_len: usize::MAX,
            repeated: None,
            decisions: DecisionCache::new(seed),
            permits: responses.map(|responses| Permits::new(responses, memory.clone())),
            hashes: keys(seed),
            permissions,
        }
    }

    /// Returns the memory used by the connection's reply permits in bytes, excluding shared
    /// subjects.
    pub fn permit_bytes(&self) -> usize {
        self.permits.as_ref().map_or(0, Permits::own_bytes)
    }

    /// Returns the total length of the permitted reply subjects in bytes. Other connections may
    /// share their memory.
    pub fn reply_subject_bytes(&self) -> usize {
        self.permits.as_ref().map_or(0, Permits::subject_bytes)
    }

    /// Frees the reply permits of a closed connection.
    pub fn drop_permits(&mut self) {
        self.permits = None;
    }

    /// Returns the connection's permissions.
    pub fn permissions(&self) -> &Arc<Permissions> {
        &self.permissions
    }

    /// Switches to `permissions` and keeps the reply permits, if they have the present rules.
    /// Returns whether they have.
    ///
    /// # Cost
    /// Linear in the size of the rules, unless both are the same object.
    pub fn adopt_if_equal(&mut self, permissions: &Arc<Permissions>) -> bool {
        let is_equal =
            Arc::ptr_eq(&self.permissions, permissions) || self.permissions == *permissions;
        if is_equal {
            self.permissions = Arc::clone(permissions);
        }
        is_equal
    }

    /// Returns whether a message may be published to `subject`. Wildcards in `subject` are taken
    /// literally.
    ///
    /// If [`Permissions::responses`] is `None`, one call is sufficient for several messages to the
    /// same subject. Otherwise call this for each message, because it can use up a permitted reply.
    ///
    /// # Cost
    /// 2 ns for the subject that was allowed last, 15 ns for one of the 128 cached subjects, and 65
    /// ns for a new one with 20 or 10 000 entries. Cached subjects need no allocation.
    #[inline]
    pub fn allows(&mut self, subject: &[u8], now: Time) -> bool {
        self.last.get(..self.last_len) == Some(subject) || self.check_uncached(subject, now)
    }

    /// Notes that the message that was allowed last will be checked again, because it must wait. It
    /// then needs no second reply permit.
    #[cold]
    pub fn allow_again(&mut self, subject: &[u8]) {
        if self.permits.is_some() && !self.permissions.may_publish(subject) {
            self.repeated = Some(subject.into());
        }
    }

    /// Grants permission to reply to a message delivered to this connection, if `allow_responses`
    /// is enabled.
    ///
    /// As in nats-server 2.x, this overrides the deny list. Does nothing if the connection may
    /// already publish to the subject.
    pub fn allow_reply(&mut self, reply: &mut ReplySubject<'_>, now: Time) {
        let text = reply.text();
        if let Some(permits) = &mut self.permits
            && !text.is_empty()
            && !self.permissions.may_publish(text)
        {
            permits.grant(hash(&self.hashes, text), reply, now);
        }
    }

    #[inline(never)]
    fn check_uncached(&mut self, subject: &[u8], now: Time) -> bool {
        let hash = hash(&self.hashes, subject);
        let is_allowed = match self.decisions.find(hash, subject) {
            Some(is_allowed) => is_allowed,
            None => {
                // Reply permits exist only for subjects that the lists do not allow, so the lists
                // need not be checked.
                if let Some(permits) = &mut self.permits
                    && (self.repeated.take().is_some_and(|it| *it == *subject)
                        || permits.take(hash, subject, now))
                {
                    return true;
                }
                let is_allowed = self.permissions.client_may_publish(subject);
                // A refused subject may get a reply permit later.
                if is_allowed || self.permits.is_none() {
                    self.decisions.insert(hash, subject, is_allowed);
                }
                is_allowed
            }
        };
        if is_allowed && let Some(last) = self.last.get_mut(..subject.len()) {
            last.copy_from_slice(subject);
            self.last_len = subject.len();
        }
        is_allowed
    }
}

#[inline]
fn hash(hashes: &RandomState, text: &[u8]) -> u64 {
    let mut hasher = hashes.build_hasher();
    hasher.write(text);
    hasher.finish()
}

/// Derives four hash keys from `seed` using splitmix64.
fn keys(mut seed: u64) -> RandomState {
    let mut next = || {
        seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = seed;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    };
    RandomState::with_seeds(next(), next(), next(), next())
}
