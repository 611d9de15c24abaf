//! The messages that later ones have replaced, in a store whose index is outdated.
//!
//! nats-server writes no tombstone for a message that a limit removes. After a kill, that message
//! seems to exist, and the limit removes it again only if its successors still exist. The history
//! of each subject that has lost one is therefore played again. A message counts only while it has
//! surely existed, so that none is removed which nats-server had kept.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io;

use crate::api::{PublishHeaders, StreamConfig};
use crate::format::Record;
use crate::interface::Nanos;

/// Most entries of [`Deletions`], which then take about 10 MiB.
const DELETIONS_MAX: usize = 1 << 18;

/// Function that visits each record in order, and tells whether it is known to be removed.
pub(super) type Scan<'a> = &'a dyn Fn(&mut dyn FnMut(&Record, bool)) -> io::Result<()>;

/// For deleted messages, the last sequence that the stream had at their deletion.
#[derive(Default)]
pub(super) struct Deletions {
    places: BTreeMap<u64, u64>,
    /// The latest place of those that have not fitted.
    forgotten: u64,
}

impl Deletions {
    /// Notes the next deletion. A repeated one has no effect.
    pub(super) fn add(&mut self, sequence: u64, last: u64) {
        self.places.entry(sequence).or_insert(last.max(sequence));
        if self.places.len() > DELETIONS_MAX
            && let Some((_, place)) = self.places.pop_first()
        {
            self.forgotten = self.forgotten.max(place);
        }
    }

    /// Returns the last sequence whose message a removed one has surely met.
    pub(super) fn place(&self, sequence: u64) -> u64 {
        self.places.get(&sequence).copied().unwrap_or(sequence)
    }

    /// Returns the messages that were deleted when the stream had passed the sequence `last`.
    pub(super) fn after(&self, last: u64) -> impl Iterator<Item = u64> {
        self.places
            .iter()
            .filter(move |it| *it.1 > last)
            .map(|it| *it.0)
    }

    /// Returns whether [`after`](Self::after) lacks messages.
    pub(super) fn has_forgotten(&self, last: u64) -> bool {
        self.forgotten > last
    }
}

/// A purge that has left only the newest messages of one subject.
pub(super) struct Cut {
    pub(super) subject: String,
    /// The last sequence of the stream at that time.
    pub(super) last: u64,
    pub(super) keep: u64,
}

/// The state of one subject while its records pass.
#[derive(Default)]
struct History {
    /// The messages that exist.
    sequences: VecDeque<u64>,
    /// The [place](Deletions::place) and the sequence of those that will be removed.
    leaving: BinaryHeap<Reverse<(u64, u64)>>,
    /// The `last` and `keep` of the coming [`Cut`]s.
    cuts: VecDeque<(u64, u64)>,
    /// The sequence before which the subject has no message.
    end: u64,
}

impl History {
    /// Applies a limit at the moment at which a `sequence` is stored.
    fn limit(&mut self, sequence: u64, limit: u64) {
        while let Some(&Reverse((place, gone))) = self.leaving.peek()
            && place < sequence
        {
            self.leaving.pop();
            if let Ok(at) = self.sequences.binary_search(&gone) {
                self.sequences.remove(at);
            }
        }
        while self.sequences.len() as u64 > limit {
            self.sequences.pop_front();
        }
        if self.sequences.len() as u64 == limit {
            self.end = self.sequences[0];
        }
    }

    /// Applies the cuts that precede a `sequence`.
    fn cut_before(&mut self, sequence: u64) {
        while let Some(&(last, keep)) = self.cuts.front().filter(|it| it.0 < sequence) {
            self.cuts.pop_front();
            self.limit(last + 1, keep);
        }
    }
}

/// What is known about a stream beside its records.
pub(super) struct Evidence<'a> {
    pub(super) config: &'a StreamConfig,
    /// The time since which that surely applies.
    pub(super) since: Option<Nanos>,
    /// The sequence up to which the effects of all messages are known.
    pub(super) settled: u64,
    pub(super) deletions: &'a Deletions,
    pub(super) cuts: &'a [Cut],
}

impl Evidence<'_> {
    /// Returns the number of messages beyond which a subject loses its oldest one.
    fn limit(&self) -> Option<u64> {
        let limit = self.config.max_msgs_per_subject;
        (limit > 0 && !self.config.discard_new_per_subject).then_some(limit.cast_unsigned())
    }

    fn applies_to(&self, record: &Record) -> bool {
        self.since.is_some_and(|it| it < record.time)
    }

    /// Finds the replaced messages. This scans the stream up to two times.
    pub(super) fn conclude(&self, scan: Scan) -> io::Result<Replaced> {
        let mut replaced = Replaced::default();
        let mut histories = BTreeMap::<Box<[u8]>, History>::new();
        for cut in self.cuts {
            let history = histories.entry(cut.subject.as_bytes().into()).or_default();
            history.cuts.push_back((cut.last, cut.keep));
        }
        if self.config.allow_rollup_hdrs || self.limit().is_some() {
            scan(&mut |record, is_removed| {
                if record.sequence > self.settled {
                    self.roll_up(record, &mut replaced);
                }
                if is_removed
                    && self.limit().is_some()
                    && self.deletions.place(record.sequence) > self.settled
                {
                    histories.entry(record.subject.into()).or_default();
                }
            })?;
        }
        if !histories.is_empty() {
            scan(&mut |record, is_removed| {
                if let Some(history) = histories.get_mut(record.subject) {
                    self.store(record, is_removed, history);
                }
            })?;
        }
        for (subject, mut history) in histories {
            history.cut_before(u64::MAX);
            let end = replaced.ends.entry(subject).or_default();
            *end = history.end.max(*end);
        }
        Ok(replaced)
    }

    fn roll_up(&self, record: &Record, replaced: &mut Replaced) {
        let fields = PublishHeaders::parse(record.headers);
        // While rollups are forbidden, a copy is stored with its header, but removes nothing.
        let is_copy = self.config.mirror.is_some() || fields.origin_parts().is_some();
        let is_allowed = self.config.allow_rollup_hdrs && (self.applies_to(record) || !is_copy);
        if is_allowed && fields.rolls_up_all() {
            replaced.end = record.sequence;
        } else if is_allowed && fields.rolls_up_subject() {
            replaced.ends.insert(record.subject.into(), record.sequence);
        }
    }

    fn store(&self, record: &Record, is_removed: bool, history: &mut History) {
        let sequence = record.sequence;
        history.cut_before(sequence);
        history.sequences.push_back(sequence);
        // No log tells when a message with its own lifetime has expired.
        if is_removed || !PublishHeaders::parse(record.headers).ttl.is_empty() {
            let place = self.deletions.place(sequence);
            history.leaving.push(Reverse((place, sequence)));
        }
        let limit = self.limit().filter(|_| self.applies_to(record));
        history.limit(sequence, limit.unwrap_or(u64::MAX));
    }
}

/// A set of messages that are proven to be gone.
#[derive(Default)]
pub(super) struct Replaced {
    /// The sequence before which a subject has no message.
    ends: BTreeMap<Box<[u8]>, u64>,
    /// The sequence before which no subject has a message.
    end: u64,
}

impl Replaced {
    pub(super) fn contains(&self, record: &Record) -> bool {
        record.sequence < self.end || Some(&record.sequence) < self.ends.get(record.subject)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// What the files tell about a stream.
    #[derive(Default)]
    struct Files {
        /// The subject and the header fields of each message.
        messages: Vec<(&'static str, &'static str)>,
        deletions: Deletions,
        cuts: Vec<Cut>,
    }

    impl Files {
        /// Returns the messages that are neither deleted nor replaced.
        fn remaining(&self, limit: i64, since: Option<Nanos>) -> Vec<u64> {
            let scan: Scan = &|visit| {
                for (sequence, (subject, fields)) in (1..).zip(&self.messages) {
                    let headers = format!("NATS/1.0\r\n{fields}\r\n\r\n");
                    let record = Record {
                        sequence,
                        time: sequence.cast_signed(),
                        subject: subject.as_bytes(),
                        headers: headers.as_bytes(),
                        ..Record::default()
                    };
                    visit(&record, self.deletions.places.contains_key(&sequence));
                }
                Ok(())
            };
            let evidence = Evidence {
                config: &StreamConfig {
                    allow_rollup_hdrs: true,
                    max_msgs_per_subject: limit,
                    ..StreamConfig::default()
                },
                since,
                settled: 0,
                deletions: &self.deletions,
                cuts: &self.cuts,
            };
            let replaced = evidence.conclude(scan).unwrap();
            let mut all = Vec::new();
            scan(&mut |it, is_removed| {
                all.extend((!is_removed && !replaced.contains(it)).then_some(it.sequence));
            })
            .unwrap();
            all
        }
    }

    #[test]
    fn removed_message_replaces_others_only_by_a_rule_that_has_applied_to_it() {
        for (limit, since, fields, expected) in [
            (1, Some(2), "", &[1][..]),
            (1, Some(3), "", &[1, 2]),
            (1, None, "", &[1, 2]),
            (2, Some(0), "", &[1, 2]),
            (2, None, "Nats-Rollup: sub", &[1]),
            (
                2,
                None,
                "Nats-Rollup: sub\r\nNats-Stream-Source: O 1",
                &[1, 2],
            ),
            (2, None, "Nats-Rollup: all", &[]),
        ] {
            let mut files = Files::default();
            files.messages.extend([("b", ""), ("a", ""), ("a", fields)]);
            files.deletions.add(3, 3);
            assert_eq!(files.remaining(limit, since), expected);
        }
    }

    #[test]
    fn message_that_may_have_expired_takes_no_place() {
        for (fields, expected) in [("", &[2][..]), ("Nats-TTL: 1", &[1, 2])] {
            let mut files = Files::default();
            files.messages.extend([("a", ""), ("a", fields), ("a", "")]);
            files.deletions.add(3, 3);
            assert_eq!(files.remaining(2, Some(0)), expected);
        }
    }

    fn keep_newest(sequences: &mut Vec<u64>, count: u64) {
        sequences.drain(..sequences.len().saturating_sub(count as usize));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: prop::test_runner::RngSeed::Fixed(1),
            ..Default::default()
        })]

        #[test]
        fn result_is_that_of_a_running_stream(
            limit in 1..5_u64,
            steps in vec((0..6, 1..5_u64), 0..30),
        ) {
            let mut files = Files::default();
            let mut stream = Vec::new();
            for (kind, number) in steps {
                let last = files.messages.len() as u64;
                if kind < 2 && number <= last {
                    files.deletions.add(last + 1 - number, last);
                    stream.retain(|it| *it != last + 1 - number);
                    continue;
                } else if kind == 2 {
                    files.cuts.push(Cut { subject: "a".to_owned(), last, keep: number });
                    keep_newest(&mut stream, number);
                }
                files.messages.push(("a", ""));
                stream.push(last + 1);
                keep_newest(&mut stream, limit);
            }
            let mut imported = files.remaining(limit.cast_signed(), Some(0));
            keep_newest(&mut imported, limit);
            prop_assert_eq!(imported, stream);
        }
    }
}
