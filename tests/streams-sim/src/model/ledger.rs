//! The record of all that clients have sent to a stream and seen of it.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::interface::Nanos;

use super::events::{Change, Content, Event, Observation, Truth};
use super::rules::Rules;
use super::state::State;
use crate::message::Message;

/// The events of a stream since its last start, in the order in which the server gets them.
#[derive(Default)]
pub(crate) struct Ledger {
    name: String,
    /// State before the events.
    base: State,
    /// Last sequence before the events.
    base_last: u64,
    events: Vec<Event>,
    /// When each sequence was first revealed to a client.
    revealed: BTreeMap<u64, Nanos>,
    contents: BTreeMap<u64, Content>,
    sequences: BTreeMap<Content, u64>,
    /// Messages that the stream has reported as lost.
    lost: BTreeSet<u64>,
    /// Number of revealed messages that damaged files may still cost.
    losses_left: usize,
    /// Whether a lost message may have been in effect, and so may have removed others.
    has_lost_effects: bool,
    /// Whether the origin may have lost the run of a schedule after this stream copied it.
    may_repeat_runs: bool,
}

impl Ledger {
    pub(crate) fn new(name: &str, rules: Rules) -> Self {
        Self {
            name: name.to_owned(),
            base: State::new(rules),
            ..Self::default()
        }
    }

    /// Appends an event, and returns its index.
    pub(crate) fn record(&mut self, event: Event) -> usize {
        self.events.push(event);
        self.events.len() - 1
    }

    pub(crate) fn event(&mut self, index: usize) -> &mut Event {
        &mut self.events[index]
    }

    /// Returns the highest sequence that a client knows.
    pub(crate) fn last(&self) -> u64 {
        self.revealed.last_key_value().map_or(0, |(last, _)| *last)
    }

    /// Returns all messages that clients have seen.
    pub(crate) fn contents(&self) -> &BTreeMap<u64, Content> {
        &self.contents
    }

    pub(crate) fn sequence_of(&self, content: &Content) -> Option<u64> {
        self.sequences.get(content).copied()
    }

    /// Notes that a client knows that a sequence is used.
    pub(crate) fn reveal(&mut self, sequence: u64, now: Nanos) {
        self.revealed.entry(sequence).or_insert(now);
    }

    /// Notes that a client knows a message. Panics if that contradicts what it has seen before.
    pub(crate) fn see(&mut self, sequence: u64, subject: &str, message: &Message, now: Nanos) {
        let payload = &message.payload;
        self.reveal(sequence, now);
        let (name, content) = (&self.name, (subject.to_owned(), payload.to_vec()));
        if let Some(known) = self.contents.get(&sequence) {
            return assert!(*known == content, "{name} has other content at {sequence}");
        }
        // Only markers have no payload.
        if !payload.is_empty()
            && let Some(first) = self.sequences.insert(content.clone(), sequence)
            && !(self.may_repeat_runs && message.header("Nats-Scheduler").is_some())
        {
            panic!("{name} has stored message {first} again as {sequence}");
        }
        self.contents.insert(sequence, content);
    }

    /// Allows the loss of `count` more messages, if the stream reports them.
    pub(crate) fn allow_losses(&mut self, count: usize) {
        self.losses_left += count;
    }

    /// Allows a further copy of a scheduled message. An origin that loses one runs it again.
    pub(crate) fn allow_repeated_runs(&mut self) {
        self.may_repeat_runs = true;
    }

    /// Allows that the acknowledgements without a confirmation after `time` are undone.
    pub(crate) fn doubt_unconfirmed(&mut self, time: Nanos) {
        for event in self
            .events
            .iter_mut()
            .filter(|it| it.is_unconfirmed && it.end > time)
        {
            event.outcome = Truth::Maybe;
        }
    }

    /// Allows that any part of what has happened after `time` is undone.
    pub(crate) fn doubt_all(&mut self, time: Nanos) {
        for event in self.events.iter_mut().filter(|event| event.end > time) {
            event.outcome = match event.change {
                Change::Observe(_) => Truth::No,
                _ => event.outcome.min(Truth::Maybe),
            };
        }
        self.revealed
            .retain(|sequence, at| *at <= time || *sequence <= self.base_last);
        self.contents.retain(|it, _| self.revealed.contains_key(it));
        self.sequences
            .retain(|_, it| self.revealed.contains_key(it));
        self.has_lost_effects = true;
    }

    /// Decides the doubtful updates by the version that the stream has.
    pub(crate) fn learn_version(&mut self, version: u64) {
        for event in &mut self.events {
            if let Change::Update(rules) = &event.change {
                let is_applied = rules.version <= version;
                assert!(
                    event.outcome.allows(is_applied),
                    "{} has version {version}",
                    self.name
                );
                event.outcome = Truth::of(Some(is_applied));
            }
        }
    }

    fn published_sequence(&self, event: &Event) -> Option<u64> {
        let Change::Publish(publication) = &event.change else {
            return None;
        };
        let message = &publication.message;
        self.sequence_of(&(message.subject.clone(), message.payload.clone()))
    }

    /// Applies all events. The last one must be an observation.
    fn replay(&self, adds_messages: bool) -> State {
        let mut state = self.base.clone();
        self.lost
            .iter()
            .for_each(|it| state.delete(*it, Truth::Maybe));
        let (mut last, mut waiting) = (self.base_last, Vec::new());
        for event in self.events.iter().filter(|it| it.outcome != Truth::No) {
            let sequence = self.published_sequence(event);
            let next = match (&event.change, sequence) {
                (Change::Observe(observation), _) => observation.last + 1,
                (_, Some(sequence)) => sequence,
                _ => {
                    waiting.push(event);
                    continue;
                }
            };
            assert!(next > last, "{} goes back from {last} to {next}", self.name);
            // An unanswered message was stored only if a sequence is left for it.
            let mut gap = last + 1..next;
            for added in gap.clone().filter(|_| adds_messages) {
                state.expect(added, self.contents.get(&added).map(|it| it.0.clone()));
            }
            let has_room = gap.any(|it| self.has_lost_effects || !self.lost.contains(&it));
            for event in waiting.drain(..) {
                if has_room || !matches!(event.change, Change::Publish(_)) {
                    state.apply(event, None);
                }
            }
            state.apply(event, sequence);
            last = sequence.unwrap_or(next - 1);
        }
        state
    }

    /// Panics unless the events explain an observation, which was made between the two `times`.
    pub(crate) fn check(
        &mut self,
        observation: &Observation,
        consumers: &[&str],
        rules: &Rules,
        times: [Nanos; 2],
    ) -> State {
        let (name, [start, end]) = (self.name.clone(), times);
        assert!(
            observation.last >= self.last(),
            "{name} has forgotten the sequence {}",
            self.last()
        );
        for sequence in &observation.lost {
            if self.lost.insert(*sequence) && self.contents.contains_key(sequence) {
                assert!(
                    self.losses_left > 0,
                    "{name} reports the loss of {sequence}"
                );
                self.losses_left -= 1;
            }
        }
        self.reveal(observation.last, end);
        for (sequence, message) in &observation.messages {
            let subject = message.header("Nats-Subject").expect("a subject");
            self.see(*sequence, subject, message, end);
        }
        let change = Change::Observe(observation.clone());
        self.record(Event {
            change,
            outcome: Truth::Yes,
            is_unconfirmed: false,
            start,
            end,
        });
        self.replay(rules.adds_messages())
            .resolve(&name, observation, consumers)
    }

    /// Replaces the events with a state that is known to be durable.
    pub(crate) fn rebase(&mut self, state: State) {
        (self.base, self.base_last) = (state, self.last());
        self.base.find_orphans();
        self.events.clear();
        (self.losses_left, self.has_lost_effects) = (0, false);
    }
}
