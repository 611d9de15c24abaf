//! The list of all messages that devices have published.

use std::collections::BTreeMap;

use super::health::Health;
use super::packet::Content;
use super::wills::Will;

/// Position in the order of all events that devices see.
pub(super) type Tick = u64;

/// The topics of all messages.
pub(super) const TOPICS: [&str; 3] = ["t/a", "t/b", "t"];

/// Returns whether one of the [`TOPICS`] matches a filter of a device.
pub(super) fn matches(filter: &str, topic: &str) -> bool {
    filter == topic || filter == "t/#" || filter == "t/+" && topic != "t"
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) content: Content,
    /// The message was not published before this tick.
    pub(super) sent_at: Tick,
    /// When its PUBACK or PUBCOMP has arrived.
    pub(super) acknowledged_at: Option<Tick>,
    /// Whether an earlier connection has sent it in vain. That attempt has no answer, so it may
    /// take effect at any later time.
    pub(super) is_repeated: bool,
    /// Whether it has been sent with MQTT 3.1.1, and with MQTT 5.
    pub(super) versions: [bool; 2],
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) entries: Vec<Entry>,
    /// The delayed wills by their numbers.
    pub(super) wills: BTreeMap<usize, Will>,
    pub(super) health: Health,
    now: Tick,
}

impl Ledger {
    /// Returns a tick after all earlier ones.
    pub(super) fn tick(&mut self) -> Tick {
        self.now += 1;
        self.now
    }

    pub(super) fn add(&mut self, topic: &str, qos: u8, is_retained: bool) -> Content {
        let content = Content {
            topic: topic.to_owned(),
            number: self.entries.len(),
            qos,
            is_retained,
        };
        let sent_at = self.tick();
        self.entries.push(Entry {
            content: content.clone(),
            sent_at,
            acknowledged_at: None,
            is_repeated: false,
            versions: [false; 2],
        });
        content
    }

    pub(super) fn acknowledge(&mut self, number: usize) {
        self.entries[number].acknowledged_at = Some(self.tick());
    }

    /// Counts a will as a message that has been published and acknowledged just now.
    pub(super) fn demand_will(&mut self, number: usize) {
        self.entries[number].sent_at = self.tick();
        self.acknowledge(number);
    }

    /// Returns the messages that a subscription must get if it has been in effect since a tick.
    pub(super) fn owed(&self, filter: &str, since: Tick) -> impl Iterator<Item = &Content> {
        self.entries
            .iter()
            .filter(move |it| it.sent_at > since && it.acknowledged_at.is_some())
            .map(|it| &it.content)
            .filter(move |it| matches(filter, &it.topic))
    }

    /// Returns the last retained message of a topic among those acknowledged before a tick.
    pub(super) fn last_retained(&self, topic: &str, before: Tick) -> Option<&Entry> {
        self.entries.iter().rfind(|it| {
            it.content.is_retained
                && it.content.topic == topic
                && it.acknowledged_at.is_some_and(|at| at < before)
        })
    }

    /// Returns whether a later retained message had certainly replaced a message before a tick.
    pub(super) fn is_replaced(&self, number: usize, before: Tick) -> bool {
        let entry = &self.entries[number];
        let last = self.last_retained(&entry.content.topic, before);
        !entry.is_repeated
            && (entry.acknowledged_at.zip(last)).is_some_and(|(at, last)| at < last.sent_at)
    }
}
