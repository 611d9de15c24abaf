//! Reading the chosen copy of a stream, with the changes that only the Raft logs have.

use std::collections::BTreeMap;
use std::io;

use super::choice::Choice;
use super::content::{Content, Sink};
use super::go_stream::{GoStream, Reader};
use super::progress::ImportProgress;
use super::purges::Purges;
use super::replaced::Replaced;
use super::starts::{HistoryEnds, Restarts};
use super::tail::{Tail, logged_positions};
use super::volume::Volume;
use crate::api::StreamConfig;
use crate::api::source_keys::{source_key, time_keys};
use crate::format::{NUMBER_MAX, Record, Runs};
use crate::interface::{Disk, Nanos};

/// Function that passes the messages of the tail to a sink, if they are imported.
type ReadTail<'a> = &'a dyn Fn(Sink) -> io::Result<()>;

/// Finds what has been replaced by the tail, or by messages whose removal only a log has.
fn find_replaced<'a>(
    reader: &'a Reader,
    choice: &Choice,
    read_tail: ReadTail,
    is_removed: impl Fn(&Record) -> bool,
) -> io::Result<Option<Replaced<'a>>> {
    let Some(mut replaced) = Replaced::new(&reader.definition().config, reader.configured_at())
    else {
        return Ok(None);
    };
    if !reader.is_clean() && choice.has_removals() {
        reader.read(&mut |record| {
            if is_removed(&record) {
                replaced.pass(&record, true);
            }
            Ok(())
        })?;
    }
    read_tail(&mut |record| {
        replaced.pass(&record, is_removed(&record));
        Ok(())
    })?;
    Ok(Some(replaced))
}

/// Adds the [`logged_positions`], except those from before a start was set.
fn add_positions(
    config: &StreamConfig,
    mut positions: BTreeMap<String, (u64, Nanos)>,
    content: &mut Content,
) {
    for source in &config.sources {
        let key = source_key(source);
        if let Some((position, time)) = positions.remove(&key)
            && position + 1 >= source.opt_start_seq
        {
            let [_, bound] = time_keys(&key);
            content.sources.extend([
                (key, position),
                (bound, time.cast_unsigned().min(NUMBER_MAX)),
            ]);
        }
    }
}

/// Passes the messages that remain to `sink`, and returns the rest of the stream.
pub(super) fn read(
    disk: &dyn Disk,
    choice: &Choice,
    volume: &Volume,
    progress: &ImportProgress,
    sink: Sink,
) -> io::Result<Content> {
    let Some(copy) = choice.copy else {
        return Ok(Content::default());
    };
    let config = &copy.definition.config;
    let reader = GoStream::of_key(choice.key).open(disk)?;
    let group = volume.group(disk, choice.key);
    let read_tail = |sink: Sink| match choice.tail.and(group.as_ref()) {
        Some(group) => Tail::read(group, config, copy.end, sink).map(drop),
        None => Ok(()),
    };
    let mut purges = match &group {
        Some(group) if choice.confirmed > 0 => Purges::read(group, choice.confirmed)?,
        _ => Purges::default(),
    };
    let removals = choice.removals();
    let replaced = find_replaced(&reader, choice, &read_tail, &removals)?;
    let mut consumers = choice.consumers.clone();
    let is_restarted = |name| choice.restarted.contains::<String>(name);
    let mut ends = HistoryEnds::new(choice.consumers.iter().filter(|it| !is_restarted(it.0)));
    let restarted = consumers.iter_mut().filter(|it| is_restarted(it.0));
    let mut restarts = Restarts::new(restarted.map(|it| it.1));
    let mut keep = |record: Record| {
        progress.add(&record);
        let is_replaced = replaced.as_ref().is_some_and(|it| it.contains(&record));
        if is_replaced || removals(&record) || purges.cover(&record) {
            return Ok(());
        }
        restarts.pass(&record);
        ends.pass(&record);
        sink(record)
    };
    let (mut content, receipt) = reader.read(&mut keep)?;
    if receipt.stamp != copy.receipt.stamp {
        return Err(io::Error::other(
            "its files have changed. Stop nats-server, and restart",
        ));
    }
    read_tail(&mut keep)?;
    if let Some(tail) = choice.tail {
        content.lost = content
            .lost
            .without(&Runs::from(copy.end.sequence + 1..tail.last + 1));
        content.last_sequence = tail.last.max(content.last_sequence);
        content.last_time = tail.time.max(content.last_time);
        content.warnings.push(format!(
            "the messages {} to {} come from the Raft log",
            copy.end.sequence + 1,
            tail.last
        ));
    }
    if let Some(group) = copy.tail.as_ref().and(group.as_ref()) {
        let last = choice.tail.map_or(copy.end.sequence, |it| it.last);
        let positions = logged_positions(group, config, copy.end, last)?;
        add_positions(config, positions, &mut content);
    }
    ends.finish(&mut consumers);
    content.consumers = consumers;
    Ok(content)
}
