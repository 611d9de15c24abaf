//! Writing what was read from a store or an archive as one of our streams.

use std::io;

use super::content::{Content, Sink};
use crate::api::PublishHeaders;
use crate::api::parse_schedule;
use crate::files::{Builder, Directory, StreamDefinition};
use crate::format::Record;
use crate::interface::Disk;

/// Returns whether a message is a schedule of a kind that this server does not run.
fn is_repeating_schedule(record: &Record) -> bool {
    let schedule = PublishHeaders::parse(record.headers).schedule;
    !schedule.is_empty() && parse_schedule(schedule).is_err()
}

/// Writes a new stream with the messages that `read` produces. The consumers with `mem_storage`
/// remain in the result.
pub(super) fn build(
    disk: &dyn Disk,
    directory: &Directory,
    definition: &StreamDefinition,
    read: impl FnOnce(Sink) -> io::Result<Content>,
) -> io::Result<Content> {
    let mut builder = Builder::new(disk, directory.clone(), definition.clone())?;
    let mut schedules = 0;
    let mut content = read(&mut |record| {
        schedules +=
            u64::from(definition.config.allow_msg_schedules && is_repeating_schedule(&record));
        builder.add_message(record)
    })?;
    if schedules > 0 {
        content.warnings.push(format!(
            "{schedules} repeating schedule(s) are kept as messages, but no longer run"
        ));
    }
    for (name, saved) in content
        .consumers
        .extract_if(.., |_, saved| !saved.definition.config.mem_storage)
    {
        builder.add_consumer(
            &name,
            &saved.definition,
            saved.position,
            &saved.unacknowledged,
        );
    }
    for (key, sequence) in &content.sources {
        builder.add_source(key, *sequence);
    }
    builder.add_lost(&content.lost);
    let unused = definition.config.first_seq.saturating_sub(1);
    let last = if content.last_sequence == 0 {
        unused
    } else {
        content.last_sequence
    };
    builder.finish(last, content.last_time)?;
    Ok(content)
}
