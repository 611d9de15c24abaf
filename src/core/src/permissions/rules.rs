//! Permission rules of a user, as given by the configuration.

use std::time::Duration;

use crate::allocation::{allocated_bytes, list_bytes};

/// Permission list entry: a subject, optionally restricted to certain queue groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Subject that this entry applies to. It must be a valid subscription subject and may contain
    /// wildcards.
    pub subject: Box<str>,
    /// Optional pattern that restricts this entry to matching queue groups. Uses subject wildcard
    /// syntax.
    pub queue: Option<Box<str>>,
}

/// Allowed and denied subjects for publishing or for subscribing. A subject in both lists is
/// denied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessLists {
    /// Allowed subjects. `None` allows all subjects, and an empty list allows none.
    pub allow: Option<Vec<Entry>>,
    /// Denied subjects. They take precedence over `allow`.
    pub deny: Vec<Entry>,
}

impl AccessLists {
    /// Returns the memory of the entries in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        let lists = || self.allow.iter().chain([&self.deny]);
        let entries = lists().flatten();
        let texts = entries.flat_map(|it| it.queue.iter().chain([&it.subject]));
        let text_bytes: usize = texts.map(|it| allocated_bytes(it.len())).sum();
        text_bytes + lists().map(list_bytes).sum::<usize>()
    }
}

/// Permission to reply to received messages, and its limits (`allow_responses`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Responses {
    /// Maximum number of replies to each message. `None` means no limit.
    pub max: Option<u64>,
    /// Time within which a received message may be answered. `None` means no limit.
    pub expires: Option<Duration>,
}

impl Default for Responses {
    /// Permits one reply within two minutes, as in nats-server 2.x.
    fn default() -> Self {
        Responses {
            max: Some(1),
            expires: Some(Duration::from_secs(120)),
        }
    }
}

/// A user's configured permissions.
///
/// gnatsd 1.2.0 and nats-server 2.x disagree on what an omitted list means. That is resolved when
/// the configuration is loaded, so these rules are independent of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Subjects to which the user may publish messages.
    pub publish: AccessLists,
    /// Subjects to which the user may subscribe, such as `orders.*`.
    pub subscribe: AccessLists,
    /// Permission to reply to received messages even where `publish` would not allow it.
    pub responses: Option<Responses>,
}
