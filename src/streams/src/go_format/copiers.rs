//! The jobs of a work queue that mirrors and sources have copied.
//!
//! An import must not hand such a job out again. The queue still has it if it waits for a consumer,
//! too. Before 2.11, nats-server also removes it only from the replica that has sent it.

use std::collections::BTreeMap;

use super::reach::Reach;
use super::volume::{GoCopy, Volume};
use crate::api::source_keys::{doubt_keys, source_key};
use crate::api::{Discard, Retention, SECOND, Source};
use crate::files::StreamDefinition;
use crate::format::Record;
use crate::interface::Nanos;
use crate::links::protocol::nats_fields;
use crate::subjects::Filter;

/// The progress of a mirror or source, as one volume has it.
#[derive(Default)]
struct Progress {
    /// The last sequence of the queue that the mirror or source has surely passed.
    position: u64,
    /// The time before which the source may have copied further jobs, whose copies are removed.
    uncopied_since: Nanos,
    /// Time of the last message of the copying stream. A younger job is from a recreated queue.
    last_time: Nanos,
    /// The length in bytes above which the copying stream may have refused a job. The queue removes
    /// such a job all the same.
    length_max: usize,
    /// The time before which the copying stream may have had other limits.
    configured_at: Nanos,
}

impl Progress {
    fn new(source: &Source, copy: &GoCopy) -> Self {
        let config = &copy.definition.config;
        let key = source_key(source);
        let [_, uncopied, _] = doubt_keys(&key);
        let number = |key| copy.sources.get(key).copied().unwrap_or(0);
        let has_limit = config.max_msgs.max(config.max_bytes) > 0 || config.discard_new_per_subject;
        Self {
            position: match config.mirror {
                Some(_) => copy.end.sequence,
                None => number(&key),
            },
            uncopied_since: number(&uncopied).cast_signed(),
            last_time: copy.end.last_time,
            length_max: match usize::try_from(config.max_msg_size) {
                _ if config.sealed || (config.discard == Discard::New && has_limit) => 0,
                // A source adds a header with its key, the sequence and the subject.
                Ok(limit @ 1..) => limit.saturating_sub(key.len() + 64),
                _ => usize::MAX,
            },
            // A configuration that was written at the creation has never been updated.
            configured_at: match copy.configured_at {
                time if time <= copy.definition.created.saturating_add(SECOND) => 0,
                time => time,
            },
        }
    }

    /// Returns whether the copying stream has passed a job, and had no reason to refuse it.
    fn has_stored(&self, job: &Record) -> bool {
        // nats-server 2.9 checks the expectations of a publisher again in each stream.
        let has_conditions = nats_fields(job.headers).any(|it| it.0.starts_with(b"Expected-"));
        !has_conditions
            && job.length() <= self.length_max
            && (self.configured_at..=self.last_time).contains(&job.time)
            && (job.sequence <= self.position || job.time < self.uncopied_since)
    }

    fn may_repeat(&self, job: &Record) -> bool {
        job.sequence > self.position && job.time < self.uncopied_since
    }
}

/// A mirror or source of a work queue.
struct Copier<'a> {
    source: &'a Source,
    filter: Filter,
    /// The progress of the mirror or source on each volume that has the copying stream.
    copies: Vec<Progress>,
}

impl<'a> Copier<'a> {
    fn new(source: &'a Source) -> Self {
        Self {
            source,
            filter: Filter::new(source.filters()),
            copies: Vec::new(),
        }
    }

    fn wants(&self, job: &Record) -> bool {
        job.sequence >= self.source.opt_start_seq
            && self.source.opt_start_time.is_none_or(|it| job.time >= it.0)
            && self.filter.matches(job.subject)
    }
}

/// The mirrors and sources of one work queue. Other streams have none.
#[derive(Default)]
pub(super) struct Copiers<'a>(Vec<Copier<'a>>);

impl<'a> Copiers<'a> {
    /// Finds the mirrors and sources that a `queue` had in its account at the end of the cluster.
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
                let copier = entry.or_insert_with(|| Copier::new(source));
                copier.copies.push(Progress::new(source, copy));
            }
        }
        Self(all.into_values().collect())
    }

    /// Finds the sources without a position among the `imported` copies.
    pub(super) fn without_position(
        queue: &StreamDefinition,
        imported: &[&'a GoCopy],
        reach: &Reach,
    ) -> Self {
        let mut all = Vec::new();
        let is_queue = queue.config.retention == Retention::WorkQueue;
        for copy in imported.iter().filter(|_| is_queue) {
            let sources = copy.definition.config.sources.iter();
            for source in sources.filter(|it| reach.includes(&copy.definition, it, queue)) {
                let progress = Progress::new(source, copy);
                if progress.uncopied_since > 0 {
                    all.push(Copier {
                        copies: vec![progress],
                        ..Copier::new(source)
                    });
                }
            }
        }
        Self(all)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a source will copy a job that it may have copied before.
    pub(super) fn may_repeat(&self, job: &Record) -> bool {
        let mut wanting = self.0.iter().filter(|it| it.wants(job));
        wanting.any(|it| it.copies.iter().any(|it| it.may_repeat(job)))
    }

    /// Returns whether some mirrors or sources want a job, and each of these has stored it.
    pub(super) fn have_stored(&self, job: &Record) -> bool {
        let mut wanting = self.0.iter().filter(|it| it.wants(job)).peekable();
        wanting.peek().is_some() && wanting.all(|it| it.copies.iter().any(|it| it.has_stored(job)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the jobs 1 to 6 that pass a test. They have their sequences as their times, and the
    /// odd ones have the subject `a`.
    fn jobs(is_counted: impl Fn(&Record) -> bool) -> Vec<u64> {
        let job = |sequence: u64| Record {
            sequence,
            time: sequence.cast_signed(),
            subject: [b"b", b"a"][sequence as usize % 2],
            ..Record::default()
        };
        Vec::from_iter((1..=6).filter(|it| is_counted(&job(*it))))
    }

    #[test]
    fn job_that_the_stream_may_have_refused_is_not_copied() {
        for (limits, configured_at, field, expected) in [
            (r#""max_msgs": 2"#, 0, "Msg-Id", true),
            (r#""max_msgs": 2"#, SECOND, "Msg-Id", true),
            (r#""max_msgs": 2"#, 2 * SECOND, "Msg-Id", false),
            (r#""max_msgs": 2"#, 0, "Expected-Stream", false),
            (r#""max_msgs": 2, "discard": "new""#, 0, "Msg-Id", false),
            (r#""max_msg_size": 1000"#, 0, "Msg-Id", true),
            (r#""max_msg_size": 100"#, 0, "Msg-Id", false),
        ] {
            let mut copy = GoCopy {
                configured_at,
                ..GoCopy::default()
            };
            copy.end.sequence = 1;
            let json = format!(r#"{{"mirror": {{"name": "Q"}}, {limits}}}"#);
            copy.definition.config = serde_json::from_str(&json).unwrap();
            let progress = Progress::new(copy.definition.config.mirror.as_ref().unwrap(), &copy);
            let headers = format!("NATS/1.0\r\nNats-{field}: Q\r\n\r\n");
            let job = Record {
                sequence: 1,
                headers: headers.as_bytes(),
                payload: &[0; 100],
                ..Record::default()
            };
            assert_eq!(progress.has_stored(&job), expected, "{limits} {field}");
        }
    }

    /// The source has the position 1, and its stream has removed a message with the time 5.
    #[test]
    fn source_may_repeat_the_older_jobs_behind_its_position() {
        let queue = StreamDefinition {
            config: serde_json::from_str(r#"{"name": "Q", "retention": "workqueue"}"#).unwrap(),
            ..StreamDefinition::default()
        };
        for (source, expected) in [
            (r#"{"name": "Q"}"#, &[2, 3, 4, 5][..]),
            (r#"{"name": "Q", "filter_subject": "a"}"#, &[3, 5]),
            (r#"{"name": "other"}"#, &[]),
        ] {
            let mut copy = GoCopy::default();
            copy.definition.config.sources = vec![serde_json::from_str(source).unwrap()];
            let key = source_key(&copy.definition.config.sources[0]);
            let [_, uncopied, _] = doubt_keys(&key);
            copy.sources = [(key, 1), (uncopied, 6)].into();
            let copiers = Copiers::without_position(&queue, &[&copy], &Reach::default());
            assert_eq!(jobs(|it| copiers.may_repeat(it)), expected, "{source}");
        }
    }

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
            let progress = Progress {
                position,
                uncopied_since,
                last_time,
                length_max: usize::MAX,
                configured_at: 0,
            };
            let mut copiers = Copiers(vec![Copier {
                copies: vec![Progress::default(), progress],
                ..Copier::new(&source)
            }]);
            assert_eq!(jobs(|it| copiers.have_stored(it)), expected);
            copiers.0.push(Copier::new(&source));
            assert!(jobs(|it| copiers.have_stored(it)).is_empty());
        }
    }
}
