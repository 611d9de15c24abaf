//! The jobs of a work queue that mirrors and sources have copied.
//!
//! An import must not hand such a job out again. Before 2.11, nats-server removes a copied job only
//! from the replica that has sent it.

use std::collections::BTreeMap;

use super::arrivals::{Arrival, Arrivals, Stretch};
use super::volume::{GoCopy, Volume};
use crate::api::source_keys::source_key;
use crate::api::{Discard, Retention, SECOND, Source, StoredPosition};
use crate::format::{Record, Searcher};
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
    /// See [`Arrival::jobs`].
    arrived: Searcher,
    /// The time before which the limits of the copying stream would have removed each message.
    outdated_before: Nanos,
    /// The highest sequence that the copying stream has used.
    sequence_max: u64,
    /// The [stretches](Arrival::stretches), each with the number of its taken jobs without a copy.
    stretches: Vec<(Stretch, u64)>,
    /// Whether the copying stream has subjects or another origin.
    has_other_inputs: bool,
}

impl Progress {
    fn new(source: &Source, copy: &GoCopy, arrival: Option<&Arrival>, now: Nanos) -> Self {
        let config = &copy.definition.config;
        let key = source_key(source);
        let stored = StoredPosition::read(&key, &copy.sources);
        let has_limit = config.max_msgs.max(config.max_bytes) > 0 || config.discard_new_per_subject;
        Self {
            position: match config.mirror {
                Some(_) => copy.end.sequence,
                None => stored.sequence.unwrap_or(0),
            },
            // A source with a waived doubt asks for the jobs after its position again.
            uncopied_since: match stored.decided.unwrap_or(0) {
                0 => stored.uncopied.unwrap_or(0).cast_signed(),
                _ => 0,
            },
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
            arrived: arrival.map(|it| it.jobs.searcher()).unwrap_or_default(),
            outdated_before: arrival
                .map_or(0, |it| it.full_since)
                .max(match config.max_age {
                    age @ 1.. => now.saturating_sub(age),
                    _ => 0,
                }),
            sequence_max: copy.sequence_max(),
            stretches: arrival
                .iter()
                .flat_map(|it| &it.stretches)
                .map(|it| (*it, 0))
                .collect(),
            has_other_inputs: !config.subjects.is_empty()
                || config
                    .origins()
                    .any(|it| it.name != source.name || it.external.is_some()),
        }
    }

    /// Returns whether the copying stream has passed a job, and had no reason to refuse it.
    fn has_accepted(&self, job: &Record) -> bool {
        // nats-server 2.9 checks the expectations of a publisher again in each stream.
        let has_conditions = nats_fields(job.headers).any(|it| it.0.starts_with(b"Expected-"));
        !has_conditions
            && job.length() <= self.length_max
            && (self.configured_at..=self.last_time).contains(&job.time)
            && (job.sequence <= self.position || job.time < self.uncopied_since)
    }

    fn stretch_of(&self, job: &Record) -> usize {
        self.stretches
            .partition_point(|it| it.0.end <= job.sequence)
    }

    fn count(&mut self, job: &Record) {
        let at = self.stretch_of(job);
        let lacks_copy = self.has_accepted(job) && !self.arrived.contains(job.sequence);
        if let Some((_, count)) = self.stretches.get_mut(at) {
            *count += u64::from(lacks_copy);
        }
    }

    /// Returns whether the stream has removed neither one message for each taken job in the stretch
    /// of a job, nor one for each sequence there. The queue ends with the sequence `last`.
    ///
    /// A surplus counts, too, because repeats can stand in for a missed job. With other inputs,
    /// even the right number proves nothing.
    fn is_unbalanced(&self, job: &Record, last: u64) -> bool {
        let at = self.stretch_of(job);
        let previous = at
            .checked_sub(1)
            .map_or(0, |it| self.stretches[it].0.end - 1);
        self.stretches.get(at).is_some_and(|(stretch, count)| {
            let sequences = stretch
                .end
                .saturating_sub(2)
                .min(last)
                .saturating_sub(previous);
            self.has_other_inputs || (stretch.removed != *count && stretch.removed != sequences)
        })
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

    fn holds(&self, job: &Record) -> bool {
        self.copies
            .iter()
            .any(|it| it.arrived.contains(job.sequence))
    }

    fn has_passed(&self, job: &Record) -> bool {
        self.holds(job) || self.copies.iter().any(|it| it.has_accepted(job))
    }

    /// Returns whether the copying stream may lack a job of a queue with this `last` sequence only
    /// because the job has never arrived.
    fn may_have_missed(&self, job: &Record, last: u64) -> bool {
        let longest = self.copies.iter().max_by_key(|it| it.sequence_max);
        !self.holds(job)
            && longest
                .is_some_and(|it| job.time >= it.outdated_before && it.is_unbalanced(job, last))
    }
}

/// The mirrors and sources of one work queue. Other streams have none.
#[derive(Default)]
pub(super) struct Copiers<'a> {
    all: Vec<Copier<'a>>,
    /// The last sequence of the queue.
    last: u64,
}

impl<'a> Copiers<'a> {
    /// Finds the mirrors and sources that a `queue` had in its account at the end of the cluster.
    /// `now` is the time of day.
    pub(super) fn new(queue: &GoCopy, volumes: &[(&'a Volume, &Arrivals)], now: Nanos) -> Self {
        let last = queue.end.sequence;
        let queue = &queue.definition;
        let newest = volumes.iter().map(|it| it.0).max_by_key(|it| it.place());
        let Some(newest) = newest.filter(|_| queue.config.retention == Retention::WorkQueue) else {
            return Self::default();
        };
        let copies = volumes.iter().flat_map(|(volume, arrivals)| {
            let current = volume.readable_copies().filter(|(key, it)| {
                it.definition.account == queue.account && volume.shares_group(newest, key)
            });
            current.map(|(key, it)| (key, it, arrivals.get(key, &queue.config.name)))
        });
        let mut all = BTreeMap::new();
        for (key, copy, arrival) in copies {
            let origins = copy.definition.config.origins();
            for source in origins.filter(|it| it.name == queue.config.name && it.external.is_none())
            {
                let entry = all.entry((key, source_key(source)));
                let copier = entry.or_insert_with(|| Copier::new(source));
                copier
                    .copies
                    .push(Progress::new(source, copy, arrival, now));
            }
        }
        let all = all.into_values().collect();
        Self { all, last }
    }

    /// Returns whether [`have_stored`](Self::have_stored) needs the [`count`](Self::count) of jobs.
    pub(super) fn need_count(&self) -> bool {
        let mut copies = self.all.iter().flat_map(|it| &it.copies);
        copies.any(|it| !it.stretches.is_empty())
    }

    /// Notes a job that a replica has removed, and that only a mirror or source can have taken.
    pub(super) fn count(&mut self, job: &Record) {
        let wanting = self.all.iter_mut().filter(|it| it.wants(job));
        wanting
            .flat_map(|it| &mut it.copies)
            .for_each(|it| it.count(job));
    }

    /// Returns whether each mirror or source that wants a job has passed it, and one of them has
    /// surely got it. The others may have come after that one had taken the job.
    pub(super) fn have_stored(&self, job: &Record) -> bool {
        let wanting = || self.all.iter().filter(|it| it.wants(job));
        wanting().all(|it| it.has_passed(job))
            && wanting().any(|it| !it.may_have_missed(job, self.last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Runs;

    /// Returns a job with its sequence as its time. The odd ones have the subject `a`.
    fn job(sequence: u64) -> Record<'static> {
        Record {
            sequence,
            time: sequence.cast_signed(),
            subject: [b"b", b"a"][sequence as usize % 2],
            ..Record::default()
        }
    }

    /// Returns the jobs 1 to 6 that pass a test.
    fn jobs(is_counted: impl Fn(&Record) -> bool) -> Vec<u64> {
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
            let mirror = copy.definition.config.mirror.as_ref().unwrap();
            let progress = Progress::new(mirror, &copy, None, 0);
            let headers = format!("NATS/1.0\r\nNats-{field}: Q\r\n\r\n");
            let job = Record {
                sequence: 1,
                headers: headers.as_bytes(),
                payload: &[0; 100],
                ..Record::default()
            };
            assert_eq!(progress.has_accepted(&job), expected, "{limits} {field}");
        }
    }

    /// Each stream has passed all jobs, has had other limits for the job 1, and has the copy of the
    /// job 5. It has a further copy, and has removed a number of messages before that of the job 5.
    #[test]
    fn stored_copies_and_their_gaps_outweigh_the_progress() {
        let source = Source::default();
        let copier = |&(further, removed, outdated_before): &(u64, u64, Nanos)| {
            let stretches = [(6, removed), (u64::MAX, 1)];
            let arrived = Runs::from_unordered(vec![further..further + 1, 5..6]);
            let progress = Progress {
                position: 6,
                last_time: 6,
                length_max: usize::MAX,
                configured_at: 2,
                arrived: arrived.searcher(),
                outdated_before,
                sequence_max: 1,
                stretches: stretches
                    .map(|(end, removed)| (Stretch { end, removed }, 0))
                    .into(),
                ..Progress::default()
            };
            Copier {
                copies: vec![progress, Progress::default()],
                ..Copier::new(&source)
            }
        };
        for (streams, expected) in [
            (&[(1, 3, 0)][..], &[1, 2, 3, 4, 5, 6][..]),
            (&[(1, 2, 0)], &[1, 5, 6]),
            (&[(1, 2, 4)], &[1, 2, 3, 5, 6]),
            (&[(1, 5, 0)], &[1, 5, 6]),
            (&[(2, 2, 0)], &[2, 3, 4, 5, 6]),
            (&[(2, 4, 0)], &[2, 3, 4, 5, 6]),
            (&[(2, 0, 0), (3, 0, 0)], &[2, 3, 5, 6]),
        ] {
            let all = streams.iter().map(copier).collect();
            let mut copiers = Copiers { all, last: 6 };
            (1..=6).for_each(|it| copiers.count(&job(it)));
            assert_eq!(jobs(|it| copiers.have_stored(it)), expected, "{streams:?}");
        }
    }

    /// The stream has removed one message, and has no copy of the job 1.
    #[test]
    fn removed_message_is_no_copy_if_the_stream_has_other_inputs_or_waives_its_doubt() {
        for (inputs, waived, is_stored) in [
            (r#"]"#, 0, true),
            (r#"]"#, 1, false),
            (r#"], "subjects": ["own"]"#, 0, false),
            (r#", {"name": "R"}]"#, 0, false),
        ] {
            let mut copy = GoCopy::default();
            let json = format!(r#"{{"sources": [{{"name": "Q"}}{inputs}}}"#);
            copy.definition.config = serde_json::from_str(&json).unwrap();
            copy.end.last_time = 9;
            let doubt = StoredPosition {
                uncopied: Some(9),
                decided: Some(waived),
                ..StoredPosition::default()
            };
            copy.sources = doubt.entries("Q > >").into_iter().collect();
            let arrival = Arrival {
                stretches: vec![Stretch { end: 9, removed: 1 }],
                ..Arrival::default()
            };
            let source = &copy.definition.config.sources[0];
            let all = vec![Copier {
                copies: vec![Progress::new(source, &copy, Some(&arrival), 0)],
                ..Copier::new(source)
            }];
            let copiers = Copiers { all, last: 1 };
            assert_eq!(copiers.have_stored(&job(1)), is_stored, "{inputs} {waived}");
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
                ..Progress::default()
            };
            let mut copiers = Copiers::default();
            copiers.all.push(Copier {
                copies: vec![Progress::default(), progress],
                ..Copier::new(&source)
            });
            assert_eq!(jobs(|it| copiers.have_stored(it)), expected);
            copiers.all.push(Copier::new(&source));
            assert!(jobs(|it| copiers.have_stored(it)).is_empty());
        }
    }
}
