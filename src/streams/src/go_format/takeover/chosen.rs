//! Reading the chosen copy of a stream, with the changes that only the Raft logs have.

use std::collections::BTreeMap;
use std::io;

use super::choice::Choice;
use super::deletions::Deletions;
use super::purges::Purges;
use super::tail::{Tail, logged_positions};
use super::volume::Volume;
use crate::api::source_keys::source_key;
use crate::api::{PublishHeaders, StoredPosition, StreamConfig};
use crate::format::{NUMBER_MAX, Record, RemovedId, Runs, TimedSequence};
use crate::go_format::content::{Content, Sink, has_expired};
use crate::go_format::import::go_stream::{GoStream, Reader};
use crate::go_format::import::progress::ImportProgress;
use crate::go_format::raft::GoGroup;
use crate::go_format::replaced::Replaced;
use crate::go_format::starts::{HistoryEnds, Restarts};
use crate::interface::{Disk, Nanos};

/// Where and when a member imports.
#[derive(Clone, Copy)]
pub(super) struct Site<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) volume: &'a Volume,
    pub(super) progress: &'a ImportProgress,
    pub(super) now: Nanos,
}

/// Function that passes the messages of the tail to a sink, if they are imported.
type ReadTail<'a> = &'a dyn Fn(Sink) -> io::Result<()>;

/// Reads the removals in a `log` up to the index `confirmed`. A clean copy has all deletions.
fn read_removals(
    log: Option<&GoGroup>,
    confirmed: u64,
    is_clean: bool,
) -> io::Result<(Purges, Deletions)> {
    let Some(log) = log.filter(|_| confirmed > 0) else {
        return Ok(Default::default());
    };
    let deletions = match is_clean {
        true => Deletions::default(),
        false => Deletions::read(log, confirmed)?,
    };
    Ok((Purges::read(log, confirmed)?, deletions))
}

/// Finds what has been replaced by the tail, or by messages whose removal only a log has.
fn find_replaced<'a>(
    reader: &'a Reader,
    has_removals: bool,
    read_tail: ReadTail,
    is_removed: impl Fn(&Record) -> bool,
) -> io::Result<Option<Replaced<'a>>> {
    let Some(mut replaced) = Replaced::new(&reader.definition().config, reader.configured_at())
    else {
        return Ok(None);
    };
    if !reader.is_clean() && has_removals {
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

/// Returns the id of a removed message of the tail, unless its duplicate window has ended.
fn removed_id(record: &Record, choice: &Choice) -> Option<(u64, RemovedId)> {
    let stored = choice.copy?.end.sequence;
    let end = choice.tail.filter(|_| record.sequence > stored)?.time;
    let window = choice.definition.config.duplicate_window;
    let id = PublishHeaders::parse(record.headers).id;
    let time = record.time;
    (!id.is_empty() && end.saturating_sub(time) < window).then(|| {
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
    mut positions: BTreeMap<String, TimedSequence>,
    content: &mut Content,
) {
    for source in &config.sources {
        let key = source_key(source);
        if let Some(TimedSequence { sequence, time }) = positions.remove(&key)
            && sequence + 1 >= source.opt_start_seq
        {
            let stored = StoredPosition {
                sequence: Some(sequence),
                bound: Some(time.cast_unsigned().min(NUMBER_MAX)),
                ..StoredPosition::default()
            };
            content.sources.extend(stored.entries(&key));
        }
    }
}

/// Passes the messages that remain to `sink`, and returns the rest of the stream.
pub(super) fn read(site: Site, choice: &Choice, sink: Sink) -> io::Result<Content> {
    let Some(copy) = choice.copy else {
        return Ok(Content {
            consumers: choice.consumers.clone(),
            ..Content::default()
        });
    };
    let Site { disk, volume, .. } = site;
    let config = &copy.definition.config;
    let reader = GoStream::of_key(choice.key).open(disk)?;
    let group = volume.group(disk, choice.key);
    let log = copy.tail.as_ref().and(group.as_ref());
    let read_tail = |sink: Sink| match choice.tail.and(log) {
        Some(group) => Tail::read(group, config, copy.end, sink).map(drop),
        None => Ok(()),
    };
    let (mut purges, deletions) = read_removals(log, choice.confirmed, copy.is_clean)?;
    let removals = choice.removals();
    // The last message can have the time of a wrong clock.
    let passed = choice.last_time().min(site.now);
    // Such messages expire without a trace in any log, and could displace those that live longer.
    let drops_expired =
        choice.is_inexact() && config.allow_msg_ttl && config.subject_delete_marker_ttl <= 0;
    let is_removed = |it: &Record| {
        removals(it) || deletions.contains(it) || (drops_expired && has_expired(it, config, passed))
    };
    let has_removals = choice.has_removals() || !deletions.is_empty() || config.allow_msg_ttl;
    let replaced = find_replaced(&reader, has_removals, &read_tail, is_removed)?;
    let mut has_logged_removals = false;
    let mut removed_ids = BTreeMap::new();
    let mut consumers = choice.consumers.clone();
    let mut ends = HistoryEnds::with_starts(&consumers, |name, it| choice.start_time(name, it));
    let restarted = consumers
        .iter_mut()
        .filter(|it| choice.restarted.contains(it.0));
    let mut restarts = Restarts::new(restarted.map(|(name, it)| (choice.start_time(name, it), it)));
    let mut keep = |record: Record| {
        site.progress.add(&record);
        let is_replaced = replaced.as_ref().is_some_and(|it| it.contains(&record));
        if is_replaced || is_removed(&record) || purges.cover(&record) {
            // A rollup or a purge takes all earlier messages of its subjects along.
            has_logged_removals |= !is_replaced && !purges.cover(&record);
            removed_ids.extend(removed_id(&record, choice));
            return Ok(());
        }
        restarts.pass(&record);
        ends.pass(&record);
        sink(record)
    };
    let (mut content, import_record) = reader.read(&mut keep)?;
    if import_record.stamp != copy.import_record.stamp {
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
    content.has_logged_removals = has_logged_removals;
    content.removed_ids = removed_ids;
    content.consumers = consumers;
    Ok(content)
}
