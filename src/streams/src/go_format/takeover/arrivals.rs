//! The jobs of a work queue that have *arrived* in a stream with a mirror or source of that queue.
//!
//! Before 2.11, the replica that sends a job removes it at once, even if the job never arrives. The
//! copying stream shows whether the other replicas may be the only holders of that job.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::volume::{GoCopy, Volume, different_gaps};
use crate::api::{PublishHeaders, Retention, SECOND, StreamConfig};
use crate::format::{Record, Runs, Searcher};
use crate::go_format::import::go_stream::GoStream;
use crate::go_format::import::progress::ImportProgress;
use crate::interface::{Disk, Nanos};

/// What one stream has got from one queue.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Arrival {
    /// The jobs that the stream has copies of, and for which a replica of the queue has a gap.
    pub(super) jobs: Runs,
    /// The stretches, which cover all sequences of the queue in rising order.
    pub(super) stretches: Vec<Stretch>,
    /// The time of the first message of the stream if that has reached a limit for its size, or 0.
    pub(super) full_since: Nanos,
}

/// The jobs between two copies that a stream has.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Stretch {
    /// The sequence in the queue behind these jobs.
    pub(super) end: u64,
    /// The number of messages that the stream has removed between those copies.
    pub(super) removed: u64,
}

/// The arrivals on one volume, by the key of the stream and by the name of the queue.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Arrivals(BTreeMap<String, BTreeMap<String, Arrival>>);

/// Collects an [`Arrival`] from the messages of a stream.
struct Collector<'a> {
    config: &'a StreamConfig,
    queue: &'a str,
    /// The [`birth`] of the queue. Older copies come from an earlier queue with its name.
    created: Nanos,
    /// The jobs for which a replica of the queue has a gap.
    gaps: Searcher,
    /// Sequence of the last message of the stream, or 0.
    sequence: u64,
    /// Length of the largest message in bytes.
    length_max: u64,
    /// [`Stretch::removed`] of the next stretch.
    removed: u64,
    jobs: Vec<Range<u64>>,
    stretches: Vec<Stretch>,
}

impl<'a> Collector<'a> {
    fn new(config: &'a StreamConfig, queue: &'a str, created: Nanos, gaps: &Runs) -> Self {
        Self {
            config,
            queue,
            created,
            gaps: gaps.searcher(),
            sequence: 0,
            removed: 0,
            length_max: 0,
            jobs: Vec::new(),
            stretches: Vec::new(),
        }
    }

    /// Returns the sequence in the queue of which a message is the copy.
    fn job(&self, record: &Record) -> Option<u64> {
        match self.config.mirror {
            _ if record.time < self.created => None,
            Some(_) => Some(record.sequence),
            None => {
                let ([name, _], job) = PublishHeaders::parse(record.headers).origin_parts()?;
                (name == self.queue.as_bytes()).then_some(job)
            }
        }
    }

    /// Notes that the stream has no message before the sequence `next`.
    fn skip_to(&mut self, next: u64) {
        // The gaps of a mirror prove nothing, because it has one for each missed job, too.
        if self.config.mirror.is_none() {
            self.removed += next.saturating_sub(self.config.first_seq.max(self.sequence + 1));
        }
        self.sequence = next;
    }

    fn end_stretch(&mut self, end: u64) {
        match self.stretches.last_mut() {
            Some(last) if last.end >= end => {}
            Some(last) if last.removed == 0 && self.removed == 0 => last.end = end,
            _ => self.stretches.push(Stretch {
                end,
                removed: std::mem::take(&mut self.removed),
            }),
        }
    }

    fn pass(&mut self, record: &Record) {
        self.skip_to(record.sequence);
        self.length_max = self.length_max.max(record.length() as u64);
        let Some(job) = self.job(record) else { return };
        self.end_stretch(job + 1);
        match self.jobs.last_mut() {
            _ if !self.gaps.contains(job) => {}
            Some(last) if last.end == job => last.end += 1,
            _ => self.jobs.push(job..job + 1),
        }
    }

    /// Returns the arrival, once all messages in the `copy` of the stream have passed.
    fn finish(mut self, copy: &GoCopy) -> Arrival {
        self.skip_to(copy.sequence_max().saturating_add(1));
        self.end_stretch(u64::MAX);
        let reaches =
            |amount: u64, limit: i64| (1..=amount).contains(&limit.max(0).cast_unsigned());
        let is_full = reaches(copy.held.count(), self.config.max_msgs)
            || reaches(copy.plain_bytes + self.length_max, self.config.max_bytes);
        Arrival {
            jobs: Runs::from_unordered(self.jobs),
            stretches: self.stretches,
            full_since: copy
                .ends
                .filter(|_| is_full)
                .map_or(0, |[first, _]| first.time),
        }
    }
}

/// Returns a time before all jobs of a queue, also by the clock of another server. The creation is
/// too late for that if nats-server has restored the queue, or has got its declaration again.
fn birth(queue: &GoCopy) -> Nanos {
    let created = queue.definition.created;
    match queue.ends {
        Some([first, _]) if first.time < created => first.time.saturating_sub(SECOND),
        _ => created,
    }
}

/// Returns a collector for each origin of a `copy` that is a work queue from before 2.11, and whose
/// replicas have different gaps.
fn collectors<'a>(copy: &'a GoCopy, volumes: &[&Volume]) -> BTreeMap<&'a str, Collector<'a>> {
    let config = &copy.definition.config;
    let origins = config.origins().filter(|it| it.external.is_none());
    let collectors = origins.filter_map(|source| {
        let key = format!("{}/{}", copy.definition.account, source.name);
        let holders = volumes.iter().filter(|it| it.copy(&key).is_some());
        let newest = holders.max_by_key(|it| it.place())?;
        let assignment = newest.assignment(&key)?;
        let is_queue = newest.copy(&key)?.definition.config.retention == Retention::WorkQueue;
        let gaps = (is_queue && !assignment.logs_acknowledgements())
            .then(|| different_gaps(&key, volumes.iter().copied()))
            .filter(|it| !it.is_empty())?;
        let current = volumes.iter().filter(|it| it.shares_group(newest, &key));
        let created = current.filter_map(|it| it.copy(&key)).map(birth).min()?;
        let queue = &*source.name;
        Some((queue, Collector::new(config, queue, created, &gaps)))
    });
    collectors.collect()
}

impl Arrivals {
    /// Reads the streams on the `own` volume whose origins on any of the `volumes` need that.
    pub(super) fn read(
        disk: &dyn Disk,
        own: &Volume,
        volumes: &[&Volume],
        progress: &ImportProgress,
    ) -> io::Result<Self> {
        let mut all = Self::default();
        for (key, copy) in own.readable_copies() {
            let mut collectors = collectors(copy, volumes);
            if collectors.is_empty() {
                continue;
            }
            let stream = GoStream::of_key(key);
            progress.begin(format!("looks for copied jobs in {:?}", stream.path()));
            stream.read_messages(disk, progress, &mut |record| {
                collectors.values_mut().for_each(|it| it.pass(&record));
                Ok(())
            })?;
            let found = collectors.into_iter();
            let found = found.map(|(queue, it)| (queue.to_owned(), it.finish(copy)));
            all.0.insert(key.clone(), found.collect());
        }
        Ok(all)
    }

    /// Returns what the stream with a `key` has got from the `queue` of that name.
    pub(super) fn get(&self, key: &str, queue: &str) -> Option<&Arrival> {
        self.0.get(key)?.get(queue)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the arrived jobs of `Q`, which is created at the time 2, and each stretch up to the
    /// job 8. A record has a sequence, which is also its time, and the header of a copy. The stream
    /// ends with the sequence 6.
    fn arrival(config: &Value, records: &[(u64, &str)]) -> String {
        let config = serde_json::from_value(config.clone()).unwrap();
        let mut collector = Collector::new(&config, "Q", 2, &Runs::from(1..9));
        for (sequence, header) in records {
            let headers = format!("NATS/1.0\r\nNats-Stream-Source: {header}\r\n\r\n");
            collector.pass(&Record {
                sequence: *sequence,
                time: sequence.cast_signed(),
                headers: headers.as_bytes(),
                ..Record::default()
            });
        }
        let mut copy = GoCopy::default();
        copy.end.sequence = 6;
        let arrival = collector.finish(&copy);
        let stretches = arrival.stretches.iter();
        let stretches = stretches.map(|it| format!(" {}<{}", it.removed, it.end.min(9)));
        let jobs = arrival.jobs.iter().flatten().map(|it| it.to_string());
        jobs.chain(stretches).collect()
    }

    #[test]
    fn gaps_of_a_stream_count_for_the_jobs_before_its_next_copy() {
        let queue = json!({"sources": [{"name": "Q"}], "retention": "workqueue"});
        for (records, expected) in [
            (&[][..], " 6<9"),
            (&[(1, "other 1"), (2, "Q 2"), (3, "Q 5")], "25 0<6 3<9"),
            (
                &[(2, "Q 2"), (4, "other 3"), (6, "Q 4 > >")],
                "24 1<3 2<5 0<9",
            ),
            (&[(2, "Q 3"), (4, "Q 1"), (6, "Q 5")], "135 1<4 2<6 0<9"),
            (&[(1, "Q 1"), (2, "Q:Jkm8KtMT 2"), (3, "Q 3")], "3 0<4 3<9"),
        ] {
            assert_eq!(arrival(&queue, records), expected, "{records:?}");
        }
        let mirror = json!({"mirror": {"name": "Q"}});
        assert_eq!(arrival(&mirror, &[(3, ""), (6, "")]), "36 0<9");
    }

    #[test]
    fn queue_is_older_than_its_first_job() {
        let mut queue = GoCopy::default();
        queue.definition.created = 5 * SECOND;
        for (first, expected) in [(6, 5), (3, 2)] {
            queue.ends = Some([(1, first * SECOND).into(); 2]);
            assert_eq!(birth(&queue), expected * SECOND);
        }
    }

    #[test]
    fn stream_is_full_only_if_it_has_reached_a_limit() {
        let copy = GoCopy {
            held: Runs::from(4..7),
            plain_bytes: 300,
            ends: Some([(4, 40).into(), (6, 60).into()]),
            ..GoCopy::default()
        };
        for (config, expected) in [
            (json!({"max_msgs": 3}), 40),
            (json!({"max_msgs": 4, "max_bytes": -1}), 0),
            (json!({"max_bytes": 310}), 40),
            (json!({"max_bytes": 400}), 0),
        ] {
            let config = serde_json::from_value(config).unwrap();
            let mut collector = Collector::new(&config, "Q", 0, &Runs::default());
            collector.pass(&Record::default());
            assert_eq!(collector.finish(&copy).full_since, expected);
        }
    }
}
