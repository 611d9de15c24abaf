//! When the schedules of a store or an archive run next, and which ones are cancelled.

use std::collections::BTreeMap;
use std::io::{self, Read};

use super::input::{Input, ensure, signed};
use crate::api::PublishHeaders;
use crate::format::Record;
use crate::interface::Nanos;
use crate::runtime::NEVER;

/// The content of `sched.db`. It outlasts the messages that postpone or cancel a schedule.
#[derive(Default)]
pub(super) struct StoredRuns {
    /// The sequence before which each schedule is listed, unless it is cancelled.
    end: u64,
    times: BTreeMap<u64, Nanos>,
}

impl StoredRuns {
    pub(super) fn read(file: &mut dyn Read) -> io::Result<Self> {
        ensure(file.array()? == [1], "unknown version")?;
        let count = u64::from_le_bytes(file.array()?);
        let end = u64::from_le_bytes(file.array()?);
        let mut times = BTreeMap::new();
        for _ in 0..count {
            let subject_length = u16::from_le_bytes(file.array()?);
            file.pass(subject_length.into())?;
            let [time, sequence] = file.numbers()?;
            ensure(
                (1..end).contains(&sequence),
                "a schedule has an invalid sequence",
            )?;
            times.insert(sequence, signed(time).max(0));
        }
        ensure(file.read(&mut [0])? == 0, "the file is too long")?;
        Ok(Self { end, times })
    }
}

/// The schedules among the messages of a stream.
#[derive(Default)]
pub(super) struct Schedules {
    /// Whether each schedule repeats, by its sequence.
    all: BTreeMap<u64, bool>,
    /// The sequences of those that are not cancelled, by their subjects.
    active: BTreeMap<Vec<u8>, u64>,
    /// The times that later messages have set, by the sequences of their schedules.
    next_runs: BTreeMap<u64, Nanos>,
    unsupported: u64,
}

impl Schedules {
    /// Notes the next record of the stream.
    pub(super) fn pass(&mut self, record: &Record, is_removed: bool) {
        let fields = PublishHeaders::parse(record.headers);
        let cancelled = if fields.scheduler.is_empty() {
            self.active.remove(record.subject)
        } else if fields.ends_schedule() {
            self.active.remove(fields.scheduler)
        } else {
            let schedule = self.active.get(fields.scheduler).filter(|it| self.all[it]);
            self.next_runs
                .extend(schedule.copied().zip(fields.next_run()));
            None
        };
        self.next_runs.extend(cancelled.zip(Some(NEVER)));
        if is_removed || fields.schedule.is_empty() {
            return;
        }
        match fields.runnable_schedule() {
            Some(schedule) => {
                self.all.insert(record.sequence, schedule.repeats());
                self.active.insert(record.subject.to_vec(), record.sequence);
            }
            None => self.unsupported += 1,
        }
    }

    /// Returns the number of schedules that this server cannot run.
    pub(super) fn unsupported(&self) -> u64 {
        self.unsupported
    }

    /// Returns the next times by the sequences of the schedules. None is earlier than the `known`
    /// one, and a cancelled schedule has [`NEVER`].
    pub(super) fn next_runs(&self, known: impl Fn(u64) -> Option<Nanos>) -> BTreeMap<u64, Nanos> {
        let time = |sequence| known(sequence).max(self.next_runs.get(&sequence).copied());
        self.all
            .keys()
            .filter_map(|&it| Some((it, time(it)?)))
            .collect()
    }

    /// Works like [`next_runs`](Self::next_runs) for a store.
    pub(super) fn next_runs_in(&self, stored: &StoredRuns) -> BTreeMap<u64, Nanos> {
        self.next_runs(|sequence| match stored.times.get(&sequence) {
            Some(time) => self.all[&sequence].then_some(*time),
            None => (sequence < stored.end).then_some(NEVER),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::SECOND;

    /// Returns four repeating schedules on the subjects `1` to `4`, which `removed` messages with
    /// a subject and header fields follow.
    fn schedules(removed: &[(&str, &str)]) -> Schedules {
        let fields = "Nats-Schedule: @every 1h\r\nNats-Schedule-Target: t";
        let all = ["1", "2", "3", "4"].map(|it| (it, fields));
        let mut schedules = Schedules::default();
        for (sequence, (subject, fields)) in (1..).zip(all.iter().chain(removed)) {
            let headers = format!("NATS/1.0\r\n{fields}\r\n\r\n");
            let record = Record {
                sequence,
                subject: subject.as_bytes(),
                headers: headers.as_bytes(),
                ..Record::default()
            };
            schedules.pass(&record, sequence > 4);
        }
        schedules
    }

    #[test]
    fn removed_messages_postpone_and_cancel() {
        let schedules = schedules(&[
            (
                "t",
                "Nats-Scheduler: 1\r\nNats-Schedule-Next: 1970-01-01T00:00:09Z",
            ),
            ("t", "Nats-Scheduler: 2\r\nNats-Schedule-Next: purge"),
            ("3", "Any: field"),
        ]);
        let expected = [(1, 9 * SECOND), (2, NEVER), (3, NEVER)];
        assert_eq!(schedules.next_runs(|_| None), expected.into());
    }

    #[test]
    fn file_decides_about_the_schedules_before_its_end() {
        let file = [
            &[1][..],
            &1_u64.to_le_bytes(),
            &3_u64.to_le_bytes(),
            &[1, 0, b'2', 18, 2],
        ]
        .concat();
        let stored = StoredRuns::read(&mut &file[..]).unwrap();
        assert_eq!(
            schedules(&[]).next_runs_in(&stored),
            [(1, NEVER), (2, 9)].into()
        );
        assert!((0..file.len()).all(|end| StoredRuns::read(&mut &file[..end]).is_err()));
    }
}
