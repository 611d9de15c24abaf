//! Writing what was read from a store or an archive as one of our streams.

use std::collections::BTreeMap;
use std::io;

use super::content::{Content, Sink};
use crate::api::PublishHeaders;
use crate::api::source_keys::CutKeys;
use crate::files::{Builder, Directory, StreamDefinition};
use crate::format::{Record, Version};
use crate::interface::{Disk, Nanos};

/// The schedules among the messages of a stream.
#[derive(Default)]
struct Schedules {
    /// The sequences of all schedules.
    all: Vec<u64>,
    /// The sequences of the repeating schedules, by their subjects.
    repeating: BTreeMap<Vec<u8>, u64>,
    /// The times that the last runs have announced, by the sequences of their schedules.
    next_runs: BTreeMap<u64, Nanos>,
    /// Number of schedules that this server cannot run.
    unsupported: u64,
}

impl Schedules {
    fn add(&mut self, record: &Record) {
        let fields = PublishHeaders::parse(record.headers);
        self.all
            .extend((!fields.schedule.is_empty()).then_some(record.sequence));
        match fields.runnable_schedule() {
            Some(schedule) if schedule.repeats() => {
                self.repeating
                    .insert(record.subject.to_vec(), record.sequence);
            }
            None if !fields.schedule.is_empty() => self.unsupported += 1,
            _ => {}
        }
        let schedule = self.repeating.get(fields.scheduler).copied();
        self.next_runs.extend(schedule.zip(fields.next_run()));
    }
}

/// Writes a new stream with the messages that `read` produces. In a restore, the consumers that
/// stay in memory remain in the result.
pub(super) fn build(
    disk: &dyn Disk,
    directory: &Directory,
    definition: &StreamDefinition,
    read: impl FnOnce(Sink) -> io::Result<Content>,
) -> io::Result<Content> {
    let mut builder = Builder::new(disk, directory.clone(), definition.clone())?;
    let mut schedules = Schedules::default();
    let mut content = read(&mut |record| {
        if definition.config.allow_msg_schedules {
            schedules.add(&record);
        }
        builder.add_message(record)
    })?;
    if !schedules.repeating.is_empty() {
        builder.require(Version::Two);
    }
    for sequence in schedules.all {
        let announced = schedules.next_runs.remove(&sequence);
        if let Some(time) = announced.max(content.next_runs.remove(&sequence)) {
            builder.add_next_run(sequence, time);
        }
    }
    if schedules.unsupported > 0 {
        content.warnings.push(format!(
            "{} schedule(s) with a time zone or a source are kept as messages, but no longer run",
            schedules.unsupported
        ));
    }
    for (name, mut saved) in content.consumers.extract_if(.., |_, saved| {
        let config = &saved.definition.config;
        let is_in_cluster = definition.revision.is_some();
        !config.mem_storage
            || !definition.is_restored
            || (is_in_cluster && config.lasts_in_cluster())
    }) {
        if definition.is_restored && saved.definition.config.is_named_feed() {
            saved.position.interrupt();
        }
        builder.add_consumer(
            &name,
            &saved.definition,
            saved.position,
            &saved.unacknowledged,
            &saved.deaths,
        );
    }
    content.correct_positions(&CutKeys::new(&definition.config), builder.sources());
    builder.add_lost(&content.lost);
    let unused = definition.config.first_seq.saturating_sub(1);
    let last = if content.last_sequence == 0 {
        unused
    } else {
        content.last_sequence
    };
    if definition.is_restored {
        builder.set_rollbacks(content.rollbacks.restored(definition.created, last));
    }
    builder.finish(last, content.last_time)?;
    Ok(content)
}
