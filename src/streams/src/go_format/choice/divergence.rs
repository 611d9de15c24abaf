//! What the other copies of a stream have, and the chosen one lacks.
//!
//! A *witness* is a copy whose Raft log has all that can be committed. Each copy should have its
//! [lasting](crate::go_format::lasting) messages. If one does not, nobody knows whether it has lost
//! them, or whether they have returned on the witness.

use std::collections::BTreeSet;
use std::io;

use super::{Candidate, Choice};
use crate::api::{Retention, StreamConfig};
use crate::format::Runs;
use crate::go_format::content::{Content, SavedConsumer, Sink};
use crate::go_format::tail::Tail;
use crate::go_format::volume::GoCopy;
use crate::interface::{Member, Nanos};

/// Most runs of sequences that a reason lists.
const LISTED_MAX: usize = 8;

/// A message of another copy, whose sequence must have the same time in the chosen one.
pub(super) struct Sample<'a> {
    member: &'a Member,
    sequence: u64,
    time: Nanos,
}

fn listed(sequences: &Runs) -> String {
    let runs = sequences
        .iter()
        .take(LISTED_MAX)
        .map(|it| match it.end - 1 {
            last if last > it.start => format!("{}-{last}", it.start),
            last => last.to_string(),
        });
    let list = Vec::from_iter(runs).join(", ");
    match sequences.iter().nth(LISTED_MAX) {
        Some(_) => format!(
            "{list} and others up to {} ({} in all)",
            sequences.end() - 1,
            sequences.count()
        ),
        None => list,
    }
}

impl GoCopy {
    /// Returns those of the `sequences` that the blocks have passed, but do not have.
    fn lacks(&self, sequences: &Runs) -> Runs {
        sequences
            .without(&self.held)
            .without(&Runs::from(self.end.sequence.saturating_add(1)..u64::MAX))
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

impl<'a> Choice<'a> {
    fn is_witness(&self, own: &Candidate, copies: &[Candidate]) -> bool {
        let config = &self.definition.config;
        let limits = |it: &StreamConfig| {
            (
                it.retention,
                [
                    it.max_msgs,
                    it.max_bytes,
                    it.max_age,
                    it.max_msgs_per_subject,
                ],
            )
        };
        let logs = copies.iter().filter(|it| it.knows_group);
        let logs = Vec::from_iter(logs.filter_map(|it| Some(&it.copy.tail.as_ref()?.extent)));
        own.knows_group
            && limits(&own.copy.definition.config) == limits(config)
            && own
                .copy
                .tail
                .as_ref()
                .is_some_and(|it| it.extent.has_all_operations(&logs, config.replicas()))
    }

    /// Returns the lasting messages of a witness, without those that consumers may have finished
    /// unknown to it.
    fn vouched(&self, witness: &Candidate) -> Runs {
        let lasting = witness
            .volume
            .lasting
            .get(self.key)
            .cloned()
            .unwrap_or_default();
        if self.definition.config.retention == Retention::Limits {
            return lasting;
        }
        let known = witness.volume.assignment(self.key).into_iter();
        let mut finished = Vec::new();
        let mut needed = Vec::new();
        for name in known.flat_map(|it| it.consumers.keys()) {
            let own = witness
                .copy
                .consumers
                .get(name)
                .map(passed)
                .unwrap_or_default();
            let last = self
                .consumers
                .get(name)
                .filter(|_| !self.restarted.contains(name));
            finished.extend(
                last.map_or(Runs::from(0..u64::MAX), passed)
                    .without(&own)
                    .iter(),
            );
            if let Some(last) = last {
                needed.extend(open(last).iter());
                let takes_all = last.definition.config.filters().is_empty();
                needed.extend(takes_all.then(|| last.position.stream_sequence + 1..u64::MAX));
            }
        }
        lasting.without(&Runs::from_unordered(finished).without(&Runs::from_unordered(needed)))
    }

    /// Returns the tail that brings a copy to the end of the stream, which is `Some(None)` if it
    /// needs none.
    fn completion(&self, copy: &'a GoCopy) -> Option<Option<&'a Tail>> {
        if copy.end.sequence == self.last() {
            return Some(None);
        }
        let tail = copy
            .tail
            .as_ref()
            .filter(|it| it.is_plain && it.last == self.last());
        tail.map(Some)
    }

    /// Puts a fuller copy first if the first one lacks messages of a witness. That leaves a doubt,
    /// unless a majority vouches for them.
    pub(super) fn hear_witnesses(&mut self, copies: &mut [Candidate<'a>]) {
        let first = copies[0];
        let witnesses = copies.iter().filter(|it| self.is_witness(it, copies));
        let witnesses = Vec::from_iter(witnesses.map(|it| (it.member, self.vouched(it))));
        let all = witnesses
            .iter()
            .fold(Runs::default(), |all, it| all.union(&it.1));
        let missing = first.copy.lacks(&all);
        if missing.is_empty() {
            return;
        }
        let wanted = all.union(&first.copy.held);
        let fuller = copies.iter().enumerate().find_map(|(at, it)| {
            let is_full = self.is_witness(it, copies)
                && it.copy.first_lost.is_none()
                && it.copy.lacks(&wanted).is_empty();
            Some((at, self.completion(it.copy).filter(|_| is_full)?))
        });
        let Some((at, tail)) = fuller else {
            let holders = witnesses
                .iter()
                .filter(|it| !first.copy.lacks(&it.1).is_empty());
            return self.add_doubt(format!(
                "its copies differ. This one from {} lacks the messages {}, which are on {}",
                first.member,
                listed(&missing),
                Vec::from_iter(holders.map(|it| &**it.0)).join(", ")
            ));
        };
        copies.swap(0, at);
        self.copy = Some(copies[0].copy);
        self.tail = tail;
        let votes = witnesses
            .iter()
            .filter(|it| missing.without(&it.1).is_empty());
        if 2 * votes.count() <= self.definition.config.replicas() {
            self.add_doubt(format!(
                "its copies differ. This one from {} has the messages {}, which {} has lost or \
                 removed",
                copies[0].member,
                listed(&missing),
                first.member
            ));
        }
    }

    /// Warns of the messages that stay behind in the `others`, and looks for sequences that have
    /// other messages there.
    pub(super) fn compare(&mut self, copy: &GoCopy, others: &[Candidate<'a>]) {
        for &Candidate {
            member,
            copy: other,
            ..
        } in others
        {
            let left = copy.lacks(&other.held);
            if !left.is_empty() {
                self.warnings.push(format!(
                    "the messages {} count as removed, and stay only in the old files of {member}",
                    listed(&left)
                ));
            }
            if other.held != copy.held {
                let is_new = |it: &(u64, Nanos)| {
                    copy.held.overlaps(it.0..it.0 + 1)
                        && !copy.ends.is_some_and(|own| own.contains(it))
                };
                let ends = other.ends.into_iter().flatten().filter(is_new);
                self.samples.extend(ends.map(|(sequence, time)| Sample {
                    member,
                    sequence,
                    time,
                }));
            } else if other.checksum != copy.checksum {
                self.doubt_sequences(member);
            }
        }
    }

    /// Compares the samples with the messages that `read` produces.
    pub(in crate::go_format) fn check_samples(
        &mut self,
        read: impl FnOnce(&Self, Sink) -> io::Result<Content>,
    ) -> io::Result<()> {
        if self.samples.is_empty() {
            return Ok(());
        }
        let mut members = BTreeSet::new();
        read(self, &mut |record| {
            let differs = |it: &&Sample| it.sequence == record.sequence && it.time != record.time;
            members.extend(self.samples.iter().filter(differs).map(|it| it.member));
            Ok(())
        })?;
        members.into_iter().for_each(|it| self.doubt_sequences(it));
        Ok(())
    }

    /// Notes that some sequence has another message on a `member`.
    fn doubt_sequences(&mut self, member: &Member) {
        self.add_doubt(format!(
            "its copies differ. This one is from {}, but {member} has other messages with the \
             same sequences",
            self.holders[0]
        ));
    }
}
