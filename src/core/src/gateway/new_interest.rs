//! The interest that the other clusters may not have learned yet.
//!
//! A reply subject that it could match must be [wrapped](super::Wrapped). Only the first two tokens
//! count, which tell the inboxes of different clients apart. A needless wrapping only costs time.

use super::WRAPPING_TIME;
use crate::accounts::AccountId;
use crate::subject::tokens;
use crate::time::Time;

/// Number of the times that all accounts share.
const SLOTS: usize = 4096;
/// Start that stands for all patterns with a wildcard in their first two tokens.
const ANY_START: &[u8] = b"";

/// The times until which subjects are new, by the hashes of their accounts and starts.
#[derive(Debug, Default)]
pub(crate) struct NewInterest(Vec<Time>);

fn start_of(subject: &[u8]) -> &[u8] {
    let end = memchr::memchr_iter(b'.', subject).nth(1);
    &subject[..end.unwrap_or(subject.len())]
}

fn slot(account: AccountId, start: &[u8]) -> usize {
    crc32c::crc32c_append(account.index() as u32, start) as usize % SLOTS
}

impl NewInterest {
    pub(crate) fn add(&mut self, account: AccountId, pattern: &[u8], now: Time) {
        let start = start_of(pattern);
        let has_wildcard = tokens(start).any(|it| matches!(it, b"*" | b">"));
        self.0.resize(SLOTS, Time::ZERO);
        self.0[slot(account, if has_wildcard { ANY_START } else { start })] = now + WRAPPING_TIME;
    }

    pub(crate) fn may_match(&self, account: AccountId, subject: &[u8], now: Time) -> bool {
        let is_new = |start| self.0.get(slot(account, start)).is_some_and(|&it| now < it);
        is_new(ANY_START) || is_new(start_of(subject))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_inboxes_of_new_subscriptions_match() {
        let (mut new, [a, b], now) = (NewInterest::default(), [1, 2].map(AccountId), Time::ZERO);
        assert!(!new.may_match(a, b"in.x.1", now));
        new.add(a, b"in.x.*", now);
        new.add(a, b"one", now);
        new.add(b, b"in.>", now);
        assert!(new.may_match(a, b"in.x.1", now) && new.may_match(a, b"one", now));
        assert!(!new.may_match(a, b"in.y.1", now) && new.may_match(b, b"in.y.1", now));
        assert!(!new.may_match(a, b"in.x.1", now + WRAPPING_TIME));
    }
}
