//! A *witness* is a copy for which the Raft logs tell each removal that can be committed. The
//! other copies should have its [lasting](crate::go_format::lasting) messages.

use super::{Candidate, Choice};
use crate::api::{Retention, StreamConfig};
use crate::format::Runs;
use crate::go_format::content::SavedConsumer;
use crate::go_format::lasting::Lasting;
use crate::go_format::volume::GoCopy;
use crate::interface::Member;

/// A witness with the messages that it vouches for.
pub(super) struct Witness<'a> {
    pub(super) member: &'a Member,
    /// See [`GoCopy::is_clean`].
    pub(super) is_clean: bool,
    lasting: &'a Lasting,
    sequences: Runs,
}

impl Witness<'_> {
    /// Returns the messages that a copy lacks without a cause.
    pub(super) fn missing_in(&self, copy: &GoCopy) -> Runs {
        let first = copy.held.iter().next().map_or(u64::MAX, |it| it.start);
        let trimmed = Runs::from(0..first.min(self.lasting.trimmed_end));
        copy.gaps_among(&self.sequences).without(&trimmed)
    }

    /// Returns whether the copy has missed no removal.
    pub(super) fn is_current(&self) -> bool {
        !self.lasting.is_outdated
    }
}

/// Returns the sequences that a consumer has delivered, but not finished.
fn open(consumer: &SavedConsumer) -> Runs {
    Runs::from_iter(consumer.unacknowledged.keys().map(|it| *it..it + 1))
}

/// Returns the sequences that a consumer is done with.
fn passed(consumer: &SavedConsumer) -> Runs {
    open(consumer).gaps(0..consumer.position.stream_sequence + 1)
}

/// Returns the sequences that more than `count` of the `copies` have.
fn held_by_more_than(count: usize, copies: &[Candidate]) -> Runs {
    let mut by_count = vec![Runs::default(); count + 1];
    for it in copies {
        let mut carry = it.copy.held.clone();
        for held in &mut by_count {
            let both = held.intersection(&carry);
            *held = held.union(&carry);
            carry = both;
        }
    }
    by_count.swap_remove(count)
}

/// Returns the parts of a configuration that decide what is removed.
fn removal_rules(it: &StreamConfig) -> impl PartialEq {
    (
        (it.retention, it.discard),
        [
            it.max_msgs,
            it.max_bytes,
            it.max_age,
            it.max_msgs_per_subject,
        ],
        [it.deny_delete, it.deny_purge, it.allow_rollup_hdrs],
    )
}

impl Candidate<'_> {
    /// Returns whether the `other` server may know of later changes to the consumers of a stream.
    fn has_missed_consumers(&self, key: &str, other: &Self) -> bool {
        let own = self.volume.assignments.as_ref();
        own.zip(other.volume.assignment(key))
            .is_some_and(|(own, stream)| {
                let (term, index) = stream.consumers_changed_at;
                let elections = u64::from(term > own.place.0);
                index.saturating_sub(own.place.1) > elections
            })
    }

    /// Returns whether the `other` server knows of a later change to the limits of a stream.
    pub(super) fn has_missed_limits(&self, key: &str, other: &Self) -> bool {
        let own = self.volume.assignments.as_ref();
        let Some((own, stream)) = own.zip(other.volume.assignment(key)) else {
            return false;
        };
        // Behind a snapshot of the list, only the time of a file shows an update. A restart sets
        // that time, too. It counts only for an idle stream, which gets no snapshot of its own.
        let known_until = self.copy.configured_at.max(self.copy.end.last_time);
        let may_be_hidden = stream.is_in_snapshot
            && self.has_missed_consumers(key, other)
            && self.copy.end.sequence == other.copy.end.sequence
            && other.copy.configured_at > known_until;
        stream.rules_changed_at > own.place || may_be_hidden
    }

    /// Returns whether the `other` server knows of later changes that can have removed messages.
    fn has_missed_updates(&self, key: &str, other: &Self) -> bool {
        self.has_missed_limits(key, other)
            || (self.copy.definition.config.retention != Retention::Limits
                && self.has_missed_consumers(key, other))
    }
}

impl Choice<'_> {
    /// Returns one of the `copies` as a witness, if it is one.
    pub(super) fn witness<'a>(
        &self,
        own: &Candidate<'a>,
        copies: &[Candidate],
    ) -> Option<Witness<'a>> {
        let config = &self.definition.config;
        let lasting = own.comparison.lasting.get(self.key)?;
        if !own.knows_group || removal_rules(&own.copy.definition.config) != removal_rules(config) {
            return None;
        }
        let mut sequences = own.copy.held.without(&lasting.suspects);
        // Updates remove messages without an entry in the log of the stream.
        let updated = copies
            .iter()
            .filter(|it| own.has_missed_updates(self.key, it));
        let mut is_uninformed = 2 * updated.count() > config.replicas();
        if config.retention != Retention::Limits {
            sequences = sequences.without(&self.finished_elsewhere(own));
            let mut known = own.volume.assignment(self.key)?.consumers.keys();
            is_uninformed |=
                !self.restarted.is_empty() || known.any(|it| !self.consumers.contains_key(it));
        }
        // Where the witness cannot know of all removals, a majority must agree with it.
        let unsure = Runs::from(
            0..if is_uninformed {
                u64::MAX
            } else {
                lasting.unlogged_end
            },
        );
        if !unsure.is_empty() {
            let outvoted = unsure.without(&held_by_more_than(config.replicas() / 2, copies));
            sequences = sequences.without(&outvoted);
        }
        Some(Witness {
            member: own.member,
            is_clean: own.copy.is_clean,
            lasting,
            sequences,
        })
    }

    /// Returns the messages that consumers may have finished unknown to a copy.
    fn finished_elsewhere(&self, own: &Candidate) -> Runs {
        let mut finished = Vec::new();
        let mut needed = Vec::new();
        for (name, consumer) in self
            .consumers
            .iter()
            .filter(|it| !self.restarted.contains(it.0))
        {
            let passed_here = own.copy.consumers.get(name).map(passed).unwrap_or_default();
            finished.extend(passed(consumer).without(&passed_here).iter());
            needed.extend(open(consumer).iter());
            let takes_all = consumer.definition.config.filters().is_empty();
            needed.extend(takes_all.then(|| consumer.position.stream_sequence + 1..u64::MAX));
        }
        Runs::from_unordered(finished).without(&Runs::from_unordered(needed))
    }
}
