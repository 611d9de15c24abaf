//! The starts of consumers whose state does not tell them.
//!
//! nats-server 2.10 stores the position of a consumer with the policy `last` only at its first
//! delivery. The start then follows from the creation time.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::content::SavedConsumer;
use crate::api::DeliverPolicy;
use crate::format::Record;
use crate::interface::Nanos;
use crate::subjects::Filter;

/// Puts each such consumer before the message that was the last one at its creation.
pub(super) struct Starts<'a> {
    /// The consumers that are younger than all records so far, with the oldest at the end.
    waiting: Vec<&'a mut SavedConsumer>,
    /// The sequence before that of the last record.
    position: u64,
}

impl<'a> Starts<'a> {
    pub(super) fn new(without_state: impl Iterator<Item = &'a mut SavedConsumer>) -> Self {
        let mut waiting = Vec::from_iter(without_state.filter(|it| {
            let config = &it.definition.config;
            config.deliver_policy == DeliverPolicy::Last && config.filters().is_empty()
        }));
        waiting.sort_by_key(|it| Reverse(it.definition.created));
        Self {
            waiting,
            position: 0,
        }
    }

    /// Notes the next record of the blocks, also if its message is removed.
    pub(super) fn pass(&mut self, record: &Record) {
        self.place(|it| it.definition.created < record.time);
        self.position = record.sequence - 1;
    }

    /// Places the consumers that are younger than all records.
    pub(super) fn finish(mut self) {
        self.place(|_| true);
    }

    fn place(&mut self, is_reached: impl Fn(&SavedConsumer) -> bool) {
        while let Some(consumer) = self.waiting.pop_if(|it| is_reached(it)) {
            consumer.position.stream_sequence = self.position;
            consumer.position.floor = self.position;
        }
    }
}

/// Finds where the history ends that an unused consumer with `last_per_subject` leaves out. It must
/// get each message that is younger than itself.
pub(super) struct HistoryEnds {
    /// The start times and names of those that are younger than all messages so far, with the
    /// oldest at the end.
    waiting: Vec<(Nanos, String)>,
    found: BTreeMap<String, u64>,
}

impl HistoryEnds {
    pub(super) fn new(consumers: &BTreeMap<String, SavedConsumer>) -> Self {
        Self::with_starts(consumers, |_, it| it.definition.created)
    }

    /// Works like [`new`](Self::new) for consumers whose `start` is not their creation time.
    pub(super) fn with_starts(
        consumers: &BTreeMap<String, SavedConsumer>,
        start: impl Fn(&str, &SavedConsumer) -> Nanos,
    ) -> Self {
        let unused = consumers
            .iter()
            .filter(|(_, it)| it.position.only_last_until > 0);
        let mut waiting = Vec::from_iter(unused.map(|(name, it)| (start(name, it), name.clone())));
        waiting.sort_by_key(|it| Reverse(it.0));
        Self {
            waiting,
            found: BTreeMap::new(),
        }
    }

    /// Notes the next message of the stream.
    pub(super) fn pass(&mut self, record: &Record) {
        while let Some((_, name)) = self.waiting.pop_if(|it| it.0 < record.time) {
            self.found.insert(name, record.sequence - 1);
        }
    }

    pub(super) fn finish(self, consumers: &mut BTreeMap<String, SavedConsumer>) {
        for (name, end) in self.found {
            consumers
                .entry(name)
                .and_modify(|it| it.position.only_last_until = end);
        }
    }
}

/// Puts consumers whose state is lost where new ones would start, if the messages decide that.
pub(super) struct Restarts<'a> {
    /// Each consumer has a start time, and only the messages before it decide.
    consumers: Vec<(Nanos, &'a mut SavedConsumer, Filter)>,
}

impl<'a> Restarts<'a> {
    pub(super) fn new(consumers: impl Iterator<Item = (Nanos, &'a mut SavedConsumer)>) -> Self {
        let consumers = consumers.filter_map(|(start_time, it)| {
            let config = &it.definition.config;
            let filter = Filter::new(config.filters());
            matches!(
                config.deliver_policy,
                DeliverPolicy::New | DeliverPolicy::Last | DeliverPolicy::ByStartTime
            )
            .then_some((start_time, it, filter))
        });
        Self {
            consumers: consumers.collect(),
        }
    }

    /// Notes the next message of the stream.
    pub(super) fn pass(&mut self, record: &Record) {
        for (start_time, consumer, filter) in &mut self.consumers {
            let config = &consumer.definition.config;
            let passed = match config.opt_start_time {
                Some(start) if record.time < start.0 => record.sequence,
                None if record.time >= *start_time => continue,
                None if config.deliver_policy == DeliverPolicy::New => record.sequence,
                None if filter.matches(record.subject) => record.sequence - 1,
                _ => continue,
            };
            consumer.position.floor = passed.max(consumer.position.floor);
            consumer.position.stream_sequence = consumer.position.floor;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::ConsumerDefinition;

    #[test]
    fn restarted_consumers_follow_their_policies() {
        assert_eq!(restarted(Nanos::MAX), [0, 5, 2, 3]);
        assert_eq!(restarted(3 * crate::api::SECOND), [0, 2, 0, 3]);
        assert_eq!(restarted(0), [0, 0, 0, 3]);
    }

    /// Returns the positions of consumers after five messages, of which one arrives each second.
    fn restarted(start_time: Nanos) -> [u64; 4] {
        let mut consumers = [
            r#"{"deliver_policy":"all"}"#,
            r#"{"deliver_policy":"new"}"#,
            r#"{"deliver_policy":"last","filter_subject":"a"}"#,
            r#"{"deliver_policy":"by_start_time","opt_start_time":"1970-01-01T00:00:04Z"}"#,
        ]
        .map(|json| SavedConsumer {
            definition: ConsumerDefinition::new(0, serde_json::from_str(json).unwrap()),
            position: Default::default(),
            unacknowledged: Default::default(),
            deaths: Default::default(),
        });
        let mut restarts = Restarts::new(consumers.iter_mut().map(|it| (start_time, it)));
        for (sequence, subject) in (1_u64..).zip([b"a", b"b", b"a", b"b", b"b"]) {
            restarts.pass(&Record {
                sequence,
                time: sequence.cast_signed() * crate::api::SECOND,
                subject,
                ..Record::default()
            });
        }
        consumers.map(|it| it.position.stream_sequence)
    }
}
