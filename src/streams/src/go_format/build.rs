//! Writing what was read from a store or an archive as one of our streams.

use std::io;

use super::content::{Content, Sink};
use super::schedules::Schedules;
use crate::api::source_keys::CutKeys;
use crate::files::{Builder, Directory, StreamDefinition};
use crate::interface::Disk;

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
            schedules.pass(&record, false);
        }
        builder.add_message(record)
    })?;
    let known = std::mem::take(&mut content.next_runs);
    for (sequence, time) in schedules.next_runs(|it| known.get(&it).copied()) {
        builder.add_next_run(sequence, time);
    }
    if schedules.unsupported() > 0 {
        content.warnings.push(format!(
            "{} schedule(s) with an unknown pattern or time zone are kept as messages, but no longer run",
            schedules.unsupported()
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
    builder.add_removed_ids(&content.removed_ids);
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
