//! A filter of a device, and the sids of the subscriptions of a session.

use std::borrow::Borrow;

use super::names::RESERVED_PREFIX;
use crate::interest::DEVICE_MARK;
use crate::link::protocol::has_separator;
use crate::proto::mqtt::topic;
use crate::subject::is_valid_subscription;

/// A valid filter, as its queue group, a dot and its pattern. A queue group has no dot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Filter(Box<[u8]>);

impl Borrow<[u8]> for Filter {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl Filter {
    /// Returns `None` if the filter is invalid, or would need more than `bytes_max` bytes.
    pub(crate) fn new(text: &str, bytes_max: usize) -> Option<Self> {
        let mut queue = Vec::new();
        let mut rest = text;
        if let Some(shared) = text.strip_prefix(topic::SHARED) {
            let group;
            (group, rest) = shared
                .split_once('/')
                .filter(|it| !it.0.is_empty() && !it.0.contains(['+', '#']))?;
            topic::push_subject(&mut queue, group)?;
        }
        Filter::from_parts(&queue, &topic::pattern(rest)?).filter(|it| it.0.len() <= bytes_max)
    }

    /// Checks a filter that a record has. `queue` is empty unless it is shared.
    pub(super) fn from_parts(queue: &[u8], pattern: &[u8]) -> Option<Self> {
        let key = [queue, b".", pattern].concat();
        let is_valid = is_valid_subscription(pattern)
            && !pattern.starts_with(RESERVED_PREFIX)
            && pattern != b"$MQTT"
            && !queue.contains(&b'.')
            && !has_separator(&key);
        is_valid.then(|| Filter(key.into()))
    }

    /// Returns the queue group, a dot and the pattern.
    pub(super) fn key(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn queue(&self) -> Option<&[u8]> {
        let queue = self.0.split(|&byte| byte == b'.').next();
        queue.filter(|it| !it.is_empty())
    }

    pub(super) fn pattern(&self) -> &[u8] {
        &self.0[self.queue().map_or(0, <[u8]>::len) + 1..]
    }

    /// Iterates over the subjects with their *places*, 0 and 1. `a/#` also matches `a`.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let subjects = [Some(self.pattern()), self.pattern().strip_suffix(b".>")];
        subjects.into_iter().flatten().enumerate()
    }

    pub(super) fn subject(&self, place: usize) -> &[u8] {
        self.subjects().nth(place).map_or(&[], |it| it.1)
    }

    /// Returns the sid of the subscription to the subject at `place`.
    pub(crate) fn direct_sid(&self, place: usize) -> Vec<u8> {
        [DEVICE_MARK, &b"01"[place..=place], &self.0].concat()
    }

    /// Returns the sid of the subscription to the consumer for that subject.
    pub(super) fn stored_sid(&self, place: usize) -> Vec<u8> {
        [DEVICE_MARK, &b"st"[place..=place], &self.0].concat()
    }
}

/// What a subscription of a device is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose<'a> {
    /// The messages of this filter, as they are published.
    Direct(&'a [u8]),
    /// The messages of a consumer of this filter.
    Stored(&'a [u8]),
    Answers,
    Claims,
    /// The requests of later connections that wait for the will.
    Will,
    Markers,
}

pub(super) const ANSWERS_SID: &[u8] = b"~a";
pub(super) const CLAIMS_SID: &[u8] = b"~c";
pub(super) const MARKERS_SID: &[u8] = b"~m";
pub(super) const WILL_SID: &[u8] = b"~w";
/// Sid of a subscription that gets nothing, and only shows that the device is connected.
pub(super) const TIMER_SID: &[u8] = b"~p";

impl<'a> Purpose<'a> {
    #[inline]
    pub(super) fn of(sid: &'a [u8]) -> Self {
        match sid {
            [_, b'0' | b'1', filter @ ..] => Purpose::Direct(filter),
            [_, b's' | b't', filter @ ..] => Purpose::Stored(filter),
            CLAIMS_SID => Purpose::Claims,
            WILL_SID => Purpose::Will,
            MARKERS_SID => Purpose::Markers,
            _ => Purpose::Answers,
        }
    }
}

/// Returns whether a subscription of a device is one that it has asked for. The others belong to
/// its session.
#[inline]
pub(crate) fn is_direct(sid: &[u8]) -> bool {
    matches!(Purpose::of(sid), Purpose::Direct(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sids_name_their_filter() {
        let filter = Filter::new("$share/g.1/a/+/#", 100).unwrap();
        assert_eq!(filter.queue(), Some(&b"g//1"[..]));
        assert_eq!([0, 1].map(|it| filter.subject(it)), [&b"a.*.>"[..], b"a.*"]);
        let key = filter.borrow();
        assert_eq!(Purpose::of(&filter.direct_sid(1)), Purpose::Direct(key));
        assert_eq!(Purpose::of(&filter.stored_sid(0)), Purpose::Stored(key));
        for sid in [ANSWERS_SID, CLAIMS_SID, MARKERS_SID, WILL_SID, TIMER_SID] {
            assert!(sid.starts_with(DEVICE_MARK) && !is_direct(sid));
        }
    }

    #[test]
    fn record_cannot_name_a_subject_of_the_server_or_a_second_operation() {
        for pattern in ["$MQTT.sub.>", "a\r\nPUB b", "a b", "a..b", ""] {
            assert_eq!(Filter::from_parts(b"", pattern.as_bytes()), None);
        }
    }
}
