//! The messages and consumers that a stream must have or may have, and the effect of each change.

use std::collections::BTreeMap;

use gnatsd_streams::interface::Nanos;

use super::events::{Change, Event, Observation, Publication, Truth};
use super::rules::{Retention, Rules};
use crate::client::parse_time;
use crate::message::{Message, matches};
use crate::server::{MILLISECOND, SECOND};

/// Time by which the removal of an expired message may be late.
const EXPIRY_DELAY_MAX: Nanos = 300 * MILLISECOND;

/// A message that the stream may have. `None` stands for what no client has seen.
#[derive(Clone, Debug, Default)]
struct Item {
    sequence: Option<u64>,
    subject: Option<String>,
    size: u64,
    presence: Truth,
    /// Earliest and latest time of its storing.
    stored: Option<[Nanos; 2]>,
    /// The header `Nats-TTL`, with the largest value for `never`.
    lifetime: Option<Nanos>,
    due: Option<Nanos>,
    /// The server adds the message by itself, and may not have done so yet.
    is_upcoming: bool,
    /// A crash has taken its only consumer. It may stay while mirrors and sources reconnect.
    is_orphan: bool,
}

impl Item {
    fn remove(&mut self, truth: Truth) {
        if !self.is_upcoming {
            self.presence = self.presence.min(truth.negated());
        }
    }

    fn matches(&self, filter: &str) -> Truth {
        let is_match = self.subject.as_ref().map(|it| matches(filter, it));
        Truth::of(is_match.or((filter == ">").then_some(true)))
    }
}

fn lifetime(message: &Message) -> Option<Nanos> {
    let seconds = message
        .header("Nats-TTL")?
        .trim_end_matches('s')
        .parse::<Nanos>();
    Some(seconds.map_or(Nanos::MAX, |seconds| seconds * SECOND))
}

/// A consumer that has been requested. It starts at the first message.
#[derive(Clone, Debug)]
pub(crate) struct Consumer {
    pub(crate) exists: Truth,
    pub(crate) filter: String,
    acks_all: bool,
    acknowledgements: BTreeMap<u64, Truth>,
}

impl Consumer {
    pub(crate) fn has_acknowledged(&self, sequence: u64) -> Truth {
        let last = if self.acks_all { u64::MAX } else { sequence };
        let covering = self.acknowledgements.range(sequence..=last);
        covering.map(|(_, truth)| *truth).max().unwrap_or_default()
    }

    fn needs(&self, item: &Item) -> Truth {
        let is_done = item
            .sequence
            .map_or(Truth::Maybe, |it| self.has_acknowledged(it));
        self.exists
            .min(item.matches(&self.filter))
            .min(is_done.negated())
    }
}

/// What a stream must have or may have.
#[derive(Clone, Default)]
pub(crate) struct State {
    rules: Rules,
    /// The messages, oldest first.
    items: Vec<Item>,
    consumers: BTreeMap<String, Consumer>,
}

impl State {
    pub(super) fn new(rules: Rules) -> Self {
        Self {
            rules,
            ..Self::default()
        }
    }

    pub(crate) fn consumers(&self) -> &BTreeMap<String, Consumer> {
        &self.consumers
    }

    /// Removes each message that matches, if its weight and that of the newer ones exceed `limit`.
    fn limit(&mut self, filter: &str, limit: u64, truth: Truth, weight: fn(&Item) -> u64) {
        let (mut certain, mut possible) = (0, 0);
        for item in self.items.iter_mut().rev() {
            let (counts, weight) = (item.matches(filter).min(item.presence), weight(item));
            let exceeds = Truth::between(certain + weight > limit, possible + weight > limit);
            item.remove(exceeds.min(truth).min(item.matches(filter)));
            certain += weight * u64::from(counts == Truth::Yes);
            possible += weight * u64::from(counts != Truth::No);
        }
    }

    fn interest_in(&self, item: &Item) -> Truth {
        let needs = self.consumers.values().map(|consumer| consumer.needs(item));
        match self.rules.retention {
            Retention::Interest => needs.fold(Truth::between(false, item.is_orphan), Truth::max),
            _ => Truth::Yes,
        }
    }

    /// Marks the messages that no consumer needs after a start.
    pub(super) fn find_orphans(&mut self) {
        for index in 0..self.items.len() {
            let interest = self.interest_in(&self.items[index]);
            self.items[index].is_orphan |= interest == Truth::No;
        }
    }

    fn enforce_rules(&mut self) {
        for index in 0..self.items.len() {
            let interest = self.interest_in(&self.items[index]);
            self.items[index].remove(interest.negated());
        }
        if let Some(limit) = self.rules.max_per_subject {
            let mut subjects =
                Vec::from_iter(self.items.iter().filter_map(|it| it.subject.clone()));
            subjects.sort();
            subjects.dedup();
            for subject in subjects {
                self.limit(&subject, limit, Truth::Yes, |_| 1);
            }
        }
        self.enforce_totals();
        self.items.retain(|item| item.presence != Truth::No);
    }

    fn enforce_totals(&mut self) {
        if self.rules.discards_new {
            return;
        }
        if let Some(limit) = self.rules.max_messages {
            self.limit(">", limit, Truth::Yes, |_| 1);
        }
        if let Some(limit) = self.rules.max_bytes {
            self.limit(">", limit, Truth::Yes, |item| item.size);
        }
    }

    /// Only an observation waits for the timers of the server, so only it is sure of an expiry.
    fn expire(&mut self, event: &Event) {
        let is_observed = matches!(event.change, Change::Observe(_));
        for item in &mut self.items {
            let Some(stored) = item.stored else { continue };
            let max_age = self
                .rules
                .max_age
                .filter(|_| item.lifetime != Some(Nanos::MAX));
            let age = item
                .lifetime
                .into_iter()
                .chain(max_age)
                .min()
                .unwrap_or(Nanos::MAX);
            let due = item.due.unwrap_or(Nanos::MAX);
            let [earliest, latest] = stored.map(|time| time.saturating_add(age).min(due.max(time)));
            let is_over = is_observed && latest < event.start - EXPIRY_DELAY_MAX;
            item.remove(Truth::between(is_over, earliest <= event.end));
        }
    }

    /// Notes that the server adds a message by itself before the next known one.
    pub(super) fn expect(&mut self, sequence: u64, subject: Option<String>) {
        self.items.push(Item {
            sequence: Some(sequence),
            subject,
            presence: Truth::Maybe,
            is_upcoming: true,
            ..Item::default()
        });
        // It may arrive before another message expires.
        self.enforce_rules();
    }

    /// Stores a published message. Without a sequence, it is only possibly stored.
    fn publish(&mut self, event: &Event, publication: &Publication, sequence: Option<u64>) {
        let Message {
            subject,
            headers,
            payload,
            ..
        } = &publication.message;
        let overhead = match self.rules.is_in_memory {
            true => 16,
            false => 30 + 4 * usize::from(!headers.is_empty()),
        };
        let mut item = Item {
            sequence,
            subject: Some(subject.clone()),
            size: (overhead + subject.len() + headers.len() + payload.len()) as u64,
            presence: Truth::between(sequence.is_some(), true),
            stored: Some([event.start, event.end]),
            lifetime: lifetime(&publication.message),
            due: publication.due,
            ..Item::default()
        };
        item.remove(self.interest_in(&item).negated());
        self.items
            .iter_mut()
            .for_each(|it| it.is_upcoming &= sequence.is_none());
        self.items.push(item);
        // As in nats-server, a rollup follows the limits.
        self.enforce_rules();
        if let Some(filter) = &publication.replaces {
            for older in self.items.iter_mut().filter(|it| it.sequence != sequence) {
                older.remove(
                    older
                        .matches(filter)
                        .min(Truth::between(sequence.is_some(), true)),
                );
            }
        }
    }

    /// Learns the messages that the server has added by itself.
    fn observe(&mut self, observation: &Observation, now: Nanos) {
        for item in self.items.iter_mut().filter(|item| item.stored.is_none()) {
            item.is_upcoming = false;
            if let Some(message) = item.sequence.and_then(|it| observation.messages.get(&it)) {
                let time = message.header("Nats-Time-Stamp").and_then(parse_time);
                // A mirror keeps the time of the origin, so its copy may arrive expired.
                item.stored = Some([time.expect("a time"), now]);
                item.lifetime = lifetime(message).filter(|_| self.rules.origin.is_none());
                item.presence = Truth::Yes;
            }
        }
    }

    pub(super) fn delete(&mut self, sequence: u64, truth: Truth) {
        let items = self
            .items
            .iter_mut()
            .filter(|it| it.sequence == Some(sequence));
        items.for_each(|item| item.remove(truth));
    }

    /// Applies an event. `sequence` is that of a published message, if a client has seen it.
    pub(super) fn apply(&mut self, event: &Event, sequence: Option<u64>) {
        let truth = event.outcome;
        self.expire(event);
        self.enforce_rules();
        match &event.change {
            Change::Publish(publication) => self.publish(event, publication, sequence),
            Change::Purge {
                filter,
                below: 0,
                keep,
            } => self.limit(filter, *keep, truth, |_| 1),
            Change::Purge { filter, below, .. } => {
                for item in &mut self.items {
                    let is_below = Truth::of(item.sequence.map(|it| it < *below));
                    item.remove(truth.min(is_below).min(item.matches(filter)));
                }
            }
            Change::Delete(sequence) => self.delete(*sequence, truth),
            Change::Update(rules) => {
                self.rules = rules.clone();
                self.enforce_totals();
            }
            Change::AddConsumer {
                name,
                filter,
                acks_all,
            } => {
                let consumer = Consumer {
                    exists: truth,
                    filter: filter.clone(),
                    acks_all: *acks_all,
                    acknowledgements: BTreeMap::new(),
                };
                self.consumers.insert(name.clone(), consumer);
            }
            Change::DeleteConsumer(name) => {
                let consumer = self.consumers.get_mut(name).expect("a consumer");
                consumer.exists = consumer.exists.min(truth.negated());
            }
            Change::Acknowledge { consumer, sequence } => {
                let consumer = self.consumers.get_mut(consumer).expect("a consumer");
                let known = consumer.acknowledgements.entry(*sequence).or_default();
                *known = truth.max(*known);
                if self.rules.retention == Retention::WorkQueue {
                    self.delete(*sequence, truth);
                }
            }
            Change::Observe(observation) => self.observe(observation, event.end),
        }
        self.expire(event);
        self.enforce_rules();
    }

    /// Panics unless the state allows the observation. Returns the state without its doubts.
    pub(super) fn resolve(
        mut self,
        name: &str,
        observation: &Observation,
        consumers: &[&str],
    ) -> Self {
        self.items.retain_mut(|item| {
            let is_present = item
                .sequence
                .is_some_and(|it| observation.messages.contains_key(&it));
            assert!(
                item.presence.allows(is_present),
                "{name} has lost a message: {item:?}"
            );
            item.presence = Truth::Yes;
            is_present
        });
        for sequence in observation.messages.keys() {
            let is_known = self.items.iter().any(|it| it.sequence == Some(*sequence));
            assert!(
                is_known,
                "{name} has the removed or refused message {sequence}"
            );
        }
        self.consumers.retain(|consumer, known| {
            let exists = consumers.contains(&consumer.as_str());
            assert!(
                known.exists.allows(exists),
                "{name}.{consumer} exists: {exists}"
            );
            known.exists = Truth::Yes;
            exists
        });
        assert_eq!(
            self.consumers.len(),
            consumers.len(),
            "{name} has a deleted consumer"
        );
        self
    }

    /// Returns the size of all messages, if the model knows it.
    pub(crate) fn bytes(&self) -> Option<u64> {
        self.items
            .iter()
            .map(|item| (item.size > 0).then_some(item.size))
            .sum()
    }
}
