//! A *witness* is a copy for which the Raft logs tell each removal that can be committed. The
//! other copies should have its [lasting](crate::go_format::takeover::lasting) messages.

use super::{Candidate, Choice};
use crate::api::StreamConfig;
use crate::format::Runs;
use crate::go_format::takeover::volume::GoCopy;
use crate::interface::Member;

/// A witness with the messages that it vouches for.
pub(super) struct Witness<'a> {
    pub(super) member: &'a Member,
    /// See [`GoCopy::is_clean`].
    pub(super) is_clean: bool,
    /// Whether the copy may have missed a removal.
    pub(super) is_outdated: bool,
    sequences: Runs,
    /// Those that may be removed after all, but only with all earlier ones.
    trimmable: Runs,
}

impl Witness<'_> {
    /// Returns the messages that a copy lacks without a cause.
    pub(super) fn missing_in(&self, copy: &GoCopy) -> Runs {
        let first = copy.held.iter().next().map_or(u64::MAX, |it| it.start);
        let trimmed = self.trimmable.intersection(&Runs::from(0..first));
        copy.gaps_among(&self.sequences).without(&trimmed)
    }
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
    /// Returns whether the `other` server knows of a later change to the limits of a stream.
    pub(super) fn has_missed_limits(&self, key: &str, other: &Self) -> bool {
        let Some((own, stream)) = self.volume.place().zip(other.volume.assignment(key)) else {
            return false;
        };
        // Behind a snapshot of the list, only the time of a file shows an update. A restart sets
        // that time, too. It counts only for an idle stream, which gets no snapshot of its own.
        let known_until = self.copy.configured_at.max(self.copy.end.last_time);
        let may_be_hidden = stream.snapshot.is_some_and(|it| self.volume.has_missed(it))
            && self.copy.end.sequence == other.copy.end.sequence
            && other.copy.configured_at > known_until;
        stream.rules_changed_at > own || may_be_hidden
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
        // Updates remove messages without an entry in the log of the stream.
        let updated = copies
            .iter()
            .filter(|it| own.has_missed_limits(self.key, it));
        let unsure = match 2 * updated.count() > config.replicas() {
            true => &own.copy.held,
            false => &lasting.unsure,
        };
        // Where the witness cannot know of all removals, a majority must agree with it.
        let agreed = held_by_more_than(config.replicas() / 2, copies);
        let removable = unsure.without(&agreed).union(&lasting.suspects);
        let trimmed = Runs::from(0..lasting.trimmed_end);
        Some(Witness {
            member: own.member,
            is_clean: own.copy.is_clean,
            is_outdated: lasting.is_outdated,
            sequences: own.copy.held.without(&removable),
            trimmable: lasting.unsure_if_first.without(&agreed).union(&trimmed),
        })
    }
}
