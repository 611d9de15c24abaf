//! Reading the chosen copy of a stream, with the changes that only the Raft logs have.

use std::collections::BTreeMap;
use std::io;

use super::choice::Choice;
use super::content::{Content, Sink};
use super::go_stream::{GoStream, Reader};
use super::progress::ImportProgress;
use super::purges::Purges;
use super::replaced::{Cut, Deletions, Evidence, Replaced};
use super::starts::{HistoryEnds, Restarts};
use super::tail::{Tail, logged_positions};
use super::volume::Volume;
use crate::api::source_keys::{source_key, time_keys};
use crate::api::{PublishHeaders, StreamConfig};
use crate::format::{NUMBER_MAX, Record, RemovedId, Runs};
use crate::interface::{Disk, Nanos};

/// Function that passes the messages of the tail to a sink, if they are imported.
type ReadTail<'a> = &'a dyn Fn(Sink) -> io::Result<Deletions>;

/// Finds what has been replaced by the tail, or by messages whose removal only a log has.
fn find_replaced(
    reader: &Reader,
    choice: &Choice,
    read_tail: ReadTail,
    cuts: &[Cut],
) -> io::Result<Replaced> {
    if choice.tail.is_none() && !choice.has_removals() && cuts.is_empty() {
        return Ok(Replaced::default());
    }
    let is_removed = choice.removals();
    let stored = choice.copy.map_or(0, |it| it.end.sequence);
    let evidence = Evidence {
        config: &reader.definition().config,
        since: reader.configured_at(),
        settled: reader.indexed().min(stored),
        deletions: &read_tail(&mut |_| Ok(()))?,
        cuts,
    };
    evidence.conclude(&|visit| {
        let sink: Sink = &mut |record| {
            visit(&record, is_removed(&record));
            Ok(())
        };
        reader.read(sink)?;
        read_tail(sink).map(drop)
    })
}

/// Returns the id of a removed message, unless its duplicate window had ended at the time `end`.
fn removed_id(record: &Record, config: &StreamConfig, end: Nanos) -> Option<(u64, RemovedId)> {
    let id = PublishHeaders::parse(record.headers).id;
    let time = record.time;
    (!id.is_empty() && end.saturating_sub(time) < config.duplicate_window).then(|| {
        let id = id.to_vec();
        (record.sequence, RemovedId { time, id })
    })
}

/// Lets the stream end with its `tail`, which starts at the sequence `first`.
fn add_tail(tail: &Tail, first: u64, content: &mut Content) {
    content.lost = content.lost.without(&Runs::from(first..tail.last + 1));
    content.last_sequence = tail.last.max(content.last_sequence);
    content.last_time = tail.time.max(content.last_time);
    content.warnings.push(format!(
        "the messages {first} to {} come from the Raft log",
        tail.last
    ));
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
    let log = copy.tail.as_ref().and(group.as_ref());
    let read_tail = |sink: Sink| match (log, choice.tail) {
        (Some(log), Some(_)) => Ok(Tail::read(log, config, copy.end, sink)?.1),
        (Some(log), None) => Ok(Tail::read(log, config, copy.end, &mut |_| Ok(()))?.1),
        (None, _) => Ok(Deletions::default()),
    };
    let mut purges = match &group {
        Some(group) if choice.confirmed > 0 => Purges::read(group, choice.confirmed)?,
        _ => Purges::default(),
    };
    let removals = choice.removals();
    let replaced = find_replaced(&reader, choice, &read_tail, purges.cuts())?;
    let mut removed_ids = BTreeMap::new();
    let mut consumers = choice.consumers.clone();
    let is_restarted = |name| choice.restarted.contains::<String>(name);
    let mut ends = HistoryEnds::new(choice.consumers.iter().filter(|it| !is_restarted(it.0)));
    let restarted = consumers.iter_mut().filter(|it| is_restarted(it.0));
    let mut restarts = Restarts::new(restarted.map(|it| it.1));
    let mut keep = |record: Record| {
        progress.add(&record);
        if replaced.contains(&record) || removals(&record) || purges.cover(&record) {
            let tail = choice.tail.filter(|_| record.sequence > copy.end.sequence);
            removed_ids.extend(tail.and_then(|it| removed_id(&record, config, it.time)));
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
        add_tail(tail, copy.end.sequence + 1, &mut content);
    }
    if let Some(group) = log {
        let last = choice.tail.map_or(copy.end.sequence, |it| it.last);
        let positions = logged_positions(group, config, copy.end, last)?;
        add_positions(config, positions, &mut content);
    }
    ends.finish(&mut consumers);
    content.removed_ids = removed_ids;
    content.consumers = consumers;
    Ok(content)
}
