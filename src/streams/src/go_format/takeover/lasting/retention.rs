//! Which messages the consumers of a work queue or an interest stream may have removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::Retention;
use crate::format::Record;
use crate::go_format::content::SavedConsumer;
use crate::go_format::takeover::assignments::AssignedConsumer;
use crate::go_format::takeover::volume::Volume;
use crate::interface::Nanos;
use crate::subjects::{Filter, FilterIndex};

/// What the consumers have done to a message, unless the log of its stream deletes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    /// They are done with the message, or none had an interest in it.
    Finished,
    /// The files do not tell.
    Unknown,
    /// The message can be removed only together with all earlier ones.
    UnknownIfFirst,
    /// They have not removed the message.
    Kept,
}

/// One consumer, from the end of a copy to the end of the cluster.
struct Consumer<'a> {
    /// Its states on all volumes. A consumer in memory has none.
    states: Vec<&'a SavedConsumer>,
    /// Each filter that the files show for this time.
    filters: Vec<Filter>,
    /// Whether it has existed all this time.
    is_permanent: bool,
    created: Nanos,
}

impl<'a> Consumer<'a> {
    /// Joins the `versions` of a consumer: those of the `own` and of the newest volume.
    fn new(
        key: &str,
        own: &Volume,
        volumes: &[&'a Volume],
        versions: &[&AssignedConsumer],
    ) -> Self {
        let AssignedConsumer { name, created, .. } = versions[0];
        let holders = volumes.iter().filter(|volume| {
            let stream = volume.assignment(key);
            stream.is_none_or(|it| {
                it.consumers
                    .get(name)
                    .is_some_and(|it| it.created == *created)
            })
        });
        let former = versions.iter().flat_map(|it| &it.former_filters);
        let missed = former
            .filter(|it| Some(it.0) > own.place())
            .map(|it| it.1.clone());
        let filters = BTreeSet::from_iter(versions.iter().map(|it| it.filters()).chain(missed));
        Self {
            states: Vec::from_iter(holders.filter_map(|it| it.copy(key)?.consumers.get(name))),
            filters: filters.into_iter().map(Filter::new).collect(),
            is_permanent: versions.len() > 1,
            created: created.0,
        }
    }

    fn has_passed(&self, record: &Record) -> bool {
        self.states.iter().any(|it| it.has_passed(record.sequence))
    }

    /// Returns whether a message has had its last delivery. nats-server can then remove it.
    fn has_exhausted(&self, record: &Record) -> bool {
        self.states.iter().any(|state| {
            let limit = state.definition.config.max_deliver.cast_unsigned();
            let open = state.unacknowledged.get(&record.sequence);
            open.is_some_and(|it| it.consumer_sequence == 0 || (1..=it.deliveries).contains(&limit))
        })
    }

    fn has_always_matched(&self, record: &Record) -> bool {
        self.is_permanent && self.filters.iter().all(|it| it.matches(record.subject))
    }
}

/// The consumers that the server of a copy knew, and those that the cluster had at its end.
#[derive(Default)]
pub(super) struct Consumers<'a> {
    retention: Retention,
    /// Whether the log of the stream deletes acknowledged messages.
    are_logged: bool,
    /// Whether further consumers may have come and gone unknown to that server.
    may_be_incomplete: bool,
    all: Vec<Consumer<'a>>,
    /// The filters, by the places in `all`.
    filters: FilterIndex,
    found: Vec<u64>,
}

impl<'a> Consumers<'a> {
    /// Collects the consumers for the copy of a stream on the `own` one of the `volumes`.
    pub(super) fn new(
        key: &str,
        retention: Retention,
        own: &'a Volume,
        volumes: &[&'a Volume],
    ) -> Self {
        let mut consumers = Self {
            retention,
            ..Self::default()
        };
        let Some(known) = own
            .assignment(key)
            .filter(|_| retention != Retention::Limits)
        else {
            return consumers;
        };
        let last = volumes
            .iter()
            .filter_map(|it| Some((it.place(), it.assignment(key)?)))
            .filter(|it| it.1.is_same_stream(known))
            .max_by_key(|it| it.0)
            .map_or(known, |it| it.1);
        consumers.are_logged = known.logs_acknowledgements() && last.logs_acknowledgements();
        consumers.may_be_incomplete = own.has_missed(last.consumers_changed_at);
        let mut versions = BTreeMap::<_, Vec<_>>::new();
        for (name, it) in known.consumers.iter().chain(&last.consumers) {
            versions.entry((name, it.created.0)).or_default().push(it);
        }
        for (id, versions) in (0..).zip(versions.values()) {
            let consumer = Consumer::new(key, own, volumes, versions);
            for filter in &consumer.filters {
                consumers.filters.set(filter, id, true);
            }
            consumers.all.push(consumer);
        }
        consumers
    }

    /// Returns whether each consumer that matches a message is done with it.
    pub(super) fn have_passed(&mut self, record: &Record) -> bool {
        self.filters.find(record.subject, &mut self.found);
        self.found
            .iter()
            .all(|it| self.all[*it as usize].has_passed(record))
    }

    /// Returns whether a mirror or source can have taken a job from one replica alone, because it
    /// had no consumer when it arrived.
    pub(super) fn may_have_left_to_copiers(&mut self, record: &Record) -> bool {
        self.retention == Retention::WorkQueue
            && !self.are_logged
            && self.fate(record) != Fate::Finished
            && self
                .found
                .iter()
                .all(|it| self.all[*it as usize].created > record.time)
    }

    pub(super) fn fate(&mut self, record: &Record) -> Fate {
        self.filters.find(record.subject, &mut self.found);
        let matching = || self.found.iter().map(|it| &self.all[*it as usize]);
        let fates = matching().map(|it| self.fate_with(it, record));
        match self.retention {
            Retention::Limits => Fate::Kept,
            // One consumer is enough to keep a message here, and to remove it from a work queue.
            Retention::Interest => fates.max().unwrap_or(Fate::Finished),
            Retention::WorkQueue => {
                // A work queue refuses a further consumer for the subjects of another one.
                let may_have_other =
                    self.may_be_incomplete && !matching().any(|it| it.has_always_matched(record));
                let other = (may_have_other && !self.are_logged).then_some(Fate::Unknown);
                fates.chain(other).min().unwrap_or(Fate::Kept)
            }
        }
    }

    /// Returns the fate of a message if it depends on only one `consumer`.
    fn fate_with(&self, consumer: &Consumer, record: &Record) -> Fate {
        let is_queue = self.retention == Retention::WorkQueue;
        if consumer.has_passed(record) {
            Fate::Finished
        } else if is_queue && self.are_logged {
            Fate::Kept
        } else if !consumer.has_always_matched(record) {
            Fate::Unknown
        } else if !consumer.states.is_empty() && !consumer.has_exhausted(record) {
            Fate::Kept
        } else if self.are_logged && !self.may_be_incomplete {
            // A follower removes the first message of an interest stream ahead of the log. The end
            // of another consumer can remove any message without an entry.
            Fate::UnknownIfFirst
        } else {
            Fate::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Fate::{Finished, Kept, Unknown, UnknownIfFirst};
    use super::*;
    use crate::files::ConsumerDefinition;
    use crate::go_format::takeover::assignments::{Assignment, Assignments};
    use crate::go_format::takeover::volume::GoCopy;

    /// Returns a volume whose list has changed at an `index`. Each word is a consumer: its name,
    /// its filter, and its position unless it is in memory. A repeated name is an update. With
    /// `!`, the first message has exhausted its deliveries.
    fn volume(index: u64, consumers: &str, are_logged: bool) -> Volume {
        let mut stream = Assignment::default();
        stream.has_level = are_logged;
        stream.consumers_changed_at = (1, index).into();
        let mut copy = GoCopy::default();
        for word in consumers.split_whitespace() {
            let name = word[..1].to_owned();
            let consumer = AssignedConsumer {
                name: name.clone(),
                consumer: json!({"filter_subject": word[1..2], "metadata": {"_nats.req.level": "0"}}),
                ..AssignedConsumer::default()
            };
            stream.put_consumer((1, index).into(), consumer);
            if let Ok(position) = word[2..].trim_end_matches('!').parse() {
                let mut state = SavedConsumer {
                    definition: ConsumerDefinition::new(0, Default::default()),
                    position: Default::default(),
                    unacknowledged: Default::default(),
                    deaths: Default::default(),
                };
                state.position.stream_sequence = position;
                state
                    .unacknowledged
                    .extend(word.ends_with('!').then(|| (1, Default::default())));
                copy.consumers.insert(name, state);
            }
        }
        Volume {
            assignments: Some(Assignments {
                place: (1, index).into(),
                streams: [("S".to_owned(), stream)].into(),
                ..Assignments::default()
            }),
            copies: [("S".to_owned(), Ok(copy))].into(),
            ..Volume::default()
        }
    }

    /// Returns the fates of the message 1 with the subject `a`, without and with logged
    /// acknowledgements. Its server has `missed` so many changes.
    fn fates(retention: Retention, own: &str, last: &str, missed: u64) -> [Fate; 2] {
        [false, true].map(|are_logged| {
            let own = volume(1, own, are_logged);
            let last = volume(1 + missed, last, are_logged);
            Consumers::new("S", retention, &own, &[&own, &last]).fate(&Record {
                sequence: 1,
                subject: b"a",
                ..Record::default()
            })
        })
    }

    #[test]
    fn job_depends_only_on_the_consumers_of_its_subject() {
        for (own, last, missed, expected) in [
            ("Aa0", "Aa1", 0, [Finished; 2]),
            ("Aa", "Aa1", 0, [Finished; 2]),
            ("", "Aa1", 1, [Finished; 2]),
            ("Aa0 Bb0", "Aa0 Bb9", 0, [Kept; 2]),
            ("Aa0 Bb", "Aa0", 1, [Kept; 2]),
            ("Bb", "Bb", 0, [Kept; 2]),
            ("Aa", "Aa", 0, [Unknown, Kept]),
            ("Aa2!", "Aa2!", 0, [Unknown, Kept]),
            ("Aa0", "", 1, [Unknown, Kept]),
            ("Aa0", "Aa0 Ab0 Aa0", 4, [Unknown, Kept]),
            ("", "", 2, [Unknown, Kept]),
        ] {
            let found = fates(Retention::WorkQueue, own, last, missed);
            assert_eq!(found, expected, "{own}, {last}");
        }
    }

    #[test]
    fn one_unchanged_consumer_keeps_a_message_of_an_interest_stream() {
        for (own, last, missed, expected) in [
            ("Bb0", "Bb0", 0, [Finished; 2]),
            ("Aa0 Bb", "Aa1 Bb", 0, [Finished; 2]),
            ("Aa0 B*0", "Aa0 B*1", 0, [Kept; 2]),
            ("Aa0 B*", "Aa0 C*", 2, [Kept; 2]),
            ("Aa1 B*", "Aa1 B*", 0, [Unknown, UnknownIfFirst]),
            ("Aa B*0", "Aa", 1, [Unknown; 2]),
            ("Aa0", "Aa0 A*0", 1, [Kept; 2]),
            ("Ab0 Aa0", "Aa0", 0, [Kept; 2]),
            ("Aa0", "Aa0 Ab0 Aa0", 2, [Unknown; 2]),
            ("Aa0", "Ab0", 1, [Unknown; 2]),
            ("Aa0", "Ba0", 2, [Unknown; 2]),
        ] {
            let found = fates(Retention::Interest, own, last, missed);
            assert_eq!(found, expected, "{own}, {last}");
        }
    }
}
