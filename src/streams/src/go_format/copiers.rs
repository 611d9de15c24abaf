//! The jobs of a work queue that the mirrors and sources of its account have copied.
//!
//! Before 2.11, nats-server removes such a job only from the replica that has sent it. An import of
//! another replica would hand it out again.

use std::collections::BTreeMap;

use super::volume::{GoCopy, Volume};
use crate::api::source_keys::{doubt_keys, source_key};
use crate::api::{ConsumerConfig, Discard, Retention, Source};
use crate::files::StreamDefinition;
use crate::format::Record;
use crate::interface::Nanos;
use crate::subjects::Filter;

/// A mirror or source with its furthest progress on any volume.
struct Copier<'a> {
    source: &'a Source,
    filter: Filter,
    /// The last sequence that it has surely copied.
    position: u64,
    /// The time before which it may have copied further jobs, whose copies are removed.
    uncopied_since: Nanos,
    /// Time of the last message of its stream. A younger job is from a queue that was created anew.
    last_time: Nanos,
    /// The length in bytes above which its stream may have refused a job. The queue loses those.
    length_max: usize,
}

impl<'a> Copier<'a> {
    fn new(source: &'a Source) -> Self {
        Self {
            source,
            filter: Filter::new(source.filters()),
            position: 0,
            uncopied_since: 0,
            last_time: 0,
            length_max: usize::MAX,
        }
    }

    /// Adds the progress in one `copy` of its stream.
    fn add(&mut self, copy: &GoCopy) {
        let key = source_key(self.source);
        let [_, uncopied, _] = doubt_keys(&key);
        let number = |key| copy.sources.get(key).copied().unwrap_or(0);
        self.position = self.position.max(match copy.definition.config.mirror {
            Some(_) => copy.end.sequence,
            None => number(&key),
        });
        self.uncopied_since = self.uncopied_since.max(number(&uncopied).cast_signed());
        self.last_time = self.last_time.max(copy.end.last_time);
        let config = &copy.definition.config;
        let has_limit = config.max_msgs.max(config.max_bytes) > 0 || config.discard_new_per_subject;
        if config.sealed || (config.discard == Discard::New && has_limit) {
            self.length_max = 0;
        } else if let Ok(limit @ 1..) = usize::try_from(config.max_msg_size) {
            // A source adds a header with its key, the sequence and the subject.
            self.length_max = self.length_max.min(limit.saturating_sub(key.len() + 64));
        }
    }

    fn wants(&self, job: &Record) -> bool {
        job.sequence >= self.source.opt_start_seq
            && self.source.opt_start_time.is_none_or(|it| job.time >= it.0)
            && self.filter.matches(job.subject)
    }

    fn has_passed(&self, job: &Record) -> bool {
        job.length() <= self.length_max
            && job.time <= self.last_time
            && (job.sequence <= self.position || job.time < self.uncopied_since)
    }
}

/// The mirrors and sources of one work queue.
#[derive(Default)]
pub(super) struct Copiers<'a>(Vec<Copier<'a>>);

impl<'a> Copiers<'a> {
    /// Finds those that the cluster had at its end. Other streams than work queues have none.
    pub(super) fn new(queue: &StreamDefinition, volumes: &[&'a Volume]) -> Self {
        let newest = volumes.iter().max_by_key(|it| it.place());
        let Some(newest) = newest.filter(|_| queue.config.retention == Retention::WorkQueue) else {
            return Self::default();
        };
        let copies = volumes.iter().flat_map(|volume| {
            volume.readable_copies().filter(|(key, it)| {
                it.definition.account == queue.account && volume.shares_group(newest, key)
            })
        });
        let mut all = BTreeMap::new();
        for (key, copy) in copies {
            let origins = copy.definition.config.origins();
            for source in origins.filter(|it| it.name == queue.config.name && it.external.is_none())
            {
                let entry = all.entry((key, source_key(source)));
                entry.or_insert_with(|| Copier::new(source)).add(copy);
            }
        }
        Self(all.into_values().collect())
    }

    /// Returns whether a source without a position may have copied jobs that the `queue` still has
    /// for a `consumer`. It would copy them again.
    pub(super) fn may_repeat(&self, queue: &GoCopy, consumer: &ConsumerConfig) -> bool {
        let Some([(_, first_time), (last, _)]) = queue.ends else {
            return false;
        };
        let unsure = self
            .0
            .iter()
            .filter(|it| first_time < it.uncopied_since && last > it.position);
        let mut readers = unsure.map(|it| ConsumerConfig {
            filter_subjects: it.source.filters().into_iter().map(String::from).collect(),
            ..ConsumerConfig::default()
        });
        readers.any(|it| it.shares_messages_with(consumer).unwrap_or(true))
    }

    /// Returns whether some of them want a job, and each of these has passed it.
    pub(super) fn have_passed(&self, job: &Record) -> bool {
        let mut wanting = self.0.iter().filter(|it| it.wants(job)).peekable();
        wanting.peek().is_some() && wanting.all(|it| it.has_passed(job))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_that_the_stream_may_have_refused_is_not_copied() {
        for (limits, expected) in [
            (r#""max_msgs": 2"#, true),
            (r#""max_msgs": 2, "discard": "new""#, false),
            (r#""max_msg_size": 1000"#, true),
            (r#""max_msg_size": 100"#, false),
        ] {
            let mut copy = GoCopy::default();
            copy.end.sequence = 1;
            let json = format!(r#"{{"mirror": {{"name": "Q"}}, {limits}}}"#);
            copy.definition.config = serde_json::from_str(&json).unwrap();
            let mut copier = Copier::new(copy.definition.config.mirror.as_ref().unwrap());
            copier.add(&copy);
            let job = Record {
                sequence: 1,
                payload: &[0; 100],
                ..Record::default()
            };
            assert_eq!(copier.has_passed(&job), expected, "{limits}");
        }
    }

    #[test]
    fn source_may_repeat_only_earlier_jobs_that_it_shares_with_a_consumer() {
        let source = serde_json::from_str(r#"{"filter_subject": "a"}"#).unwrap();
        let queue = GoCopy {
            ends: Some([(3, 3), (4, 4)]),
            ..GoCopy::default()
        };
        for (filter, position, uncopied_since, expected) in [
            ("*", 0, 4, true),
            ("b", 0, 4, false),
            ("*", 0, 3, false),
            ("*", 4, 9, false),
        ] {
            let copiers = Copiers(vec![Copier {
                position,
                uncopied_since,
                ..Copier::new(&source)
            }]);
            let consumer = ConsumerConfig {
                filter_subject: filter.into(),
                ..ConsumerConfig::default()
            };
            assert_eq!(copiers.may_repeat(&queue, &consumer), expected);
        }
    }

    /// The jobs 1 to 6 have their sequences as their times, and the odd ones have the subject `a`.
    #[test]
    fn job_counts_as_copied_within_the_filter_the_start_and_the_progress() {
        for (json, position, uncopied_since, last_time, expected) in [
            ("{}", 2, 0, 9, &[1, 2][..]),
            ("{}", 0, 4, 9, &[1, 2, 3]),
            ("{}", 6, 0, 1, &[1]),
            (r#"{"filter_subject": "a"}"#, 4, 0, 9, &[1, 3]),
            (r#"{"opt_start_seq": 3}"#, 4, 0, 9, &[3, 4]),
        ] {
            let source = serde_json::from_str(json).unwrap();
            let mut copiers = Copiers(vec![Copier {
                position,
                uncopied_since,
                last_time,
                ..Copier::new(&source)
            }]);
            let job = |sequence: u64| Record {
                sequence,
                time: sequence.cast_signed(),
                subject: [b"b", b"a"][sequence as usize % 2],
                ..Record::default()
            };
            assert_eq!(
                Vec::from_iter((1..=6).filter(|it| copiers.have_passed(&job(*it)))),
                expected
            );
            copiers.0.push(Copier::new(&source));
            assert!(!copiers.have_passed(&job(expected[0])));
        }
    }
}
