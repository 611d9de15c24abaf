//! The streams and consumers of the start page.

use std::cmp::Reverse;
use std::collections::HashMap;

use gnatsd_core::time::Time;
use gnatsd_streams::interface::{
    ConsumerReport, GroupReport, Nanos, OriginReport, ReplicaReport, StreamReport,
};
use serde::Serialize;

use super::search::Search;
use crate::monitor::format::{self, rounded};
use crate::monitor::pages::figures::Varz;
use crate::monitor::pages::watched::{self, WATCHED_MAX};

/// Nanoseconds in a millisecond.
const MILLISECOND: Nanos = 1_000_000;
/// Time without progress from which a consumer with open messages is stuck, in milliseconds.
const STUCK_MS: Nanos = 10_000;

/// State of all streams and consumers at one time.
#[derive(Debug, Default)]
pub(super) struct StreamReading {
    at: Time,
    /// `None` if the server stores no streams, or their thread does not answer.
    totals: Option<Totals>,
    /// All streams, with those first that are listed.
    streams: Vec<StreamRow>,
    /// All consumers, with those first that are listed.
    consumers: Vec<ConsumerRow>,
    /// On a member: the catalogue, and the streams of the whole cluster.
    groups: Vec<GroupRow>,
}

#[derive(Debug, Serialize)]
struct Totals {
    stream_count: u64,
    /// On a member: number of the streams in the whole cluster.
    cluster_stream_count: Option<usize>,
    consumer_count: u64,
    storage: u64,
    max_storage: u64,
    memory: u64,
    /// Free space of the disk, if it is known.
    free: Option<u64>,
    /// Why this member cannot stop without an outage.
    needed_for: Option<String>,
    /// Whether an operator has removed this member from its cluster.
    is_removed: bool,
}

#[derive(Debug, Serialize)]
struct GroupRow {
    id: String,
    /// `None` unless accounts are configured.
    account: Option<String>,
    /// Name of the stream, or an empty string for the catalogue.
    name: String,
    leader: Option<String>,
    bytes: Option<u64>,
    consumers: Option<u64>,
    replicas: Vec<ReplicaReport>,
}

#[derive(Debug, Serialize)]
struct StreamRow {
    id: String,
    /// `None` unless accounts are configured.
    account: Option<String>,
    name: String,
    /// `None` if the stream is offline.
    storage: Option<&'static str>,
    messages: u64,
    bytes: u64,
    consumers: u64,
    /// Highest share of a limit of the stream that is in use. `None` without limits.
    full: Option<f64>,
    /// Messages that its mirror or sources have not copied yet. `None` without origins, and on a
    /// follower.
    lag: Option<u64>,
    has_lost: bool,
    failure: Option<String>,
    origin_error: Option<String>,
    /// Stored messages per second. A new row has none yet.
    rate: Option<f64>,
    #[serde(skip)]
    sequence: u64,
}

#[derive(Debug, Serialize)]
struct ConsumerRow {
    id: String,
    /// `None` unless accounts are configured.
    account: Option<String>,
    stream: String,
    name: String,
    /// `None` on a follower, because only the leader counts it.
    backlog: Option<u64>,
    unacknowledged: u64,
    redelivered: u64,
    /// `None` on a follower.
    dead_letters: Option<u64>,
    is_paused: bool,
    /// Time in which it has had open messages but no progress, as far as that is known.
    waiting_ms: Nanos,
    is_stuck: bool,
    /// Deliveries per second. A new row has none yet.
    rate: Option<f64>,
    #[serde(skip)]
    sequence: u64,
    #[serde(skip)]
    wait: Option<Wait>,
}

/// A time in which a consumer has open messages, but makes no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Wait {
    /// Time of the last progress.
    progress_at: Nanos,
    /// Earliest time at which the consumer is known to have had open messages after that.
    since: Nanos,
}

impl Wait {
    /// Returns the wait of a consumer, which may continue the one in the previous reading.
    fn of(consumer: &ConsumerReport, stream: &StreamReport, before: Option<Wait>) -> Option<Wait> {
        // A delivery is progress only if it needs no acknowledgement, or has got it.
        let delivered_at = match consumer.unacknowledged {
            0 => consumer.delivered.active_at,
            _ => 0,
        };
        let progress_at = consumer
            .ack_floor
            .active_at
            .max(delivered_at)
            .max(consumer.created);
        // A follower does not know the time of the last progress.
        let is_waiting =
            watched::open_messages(consumer) > 0 && !consumer.is_paused && !stream.is_follower;
        let continued = before.filter(|wait| wait.progress_at == progress_at);
        // No open message is younger than the last one of the stream.
        let since = progress_at.max(stream.last_time);
        is_waiting.then(|| continued.unwrap_or(Wait { progress_at, since }))
    }
}

/// The field `jetstream` of the response.
#[derive(Serialize)]
pub(super) struct StreamLists<'a> {
    #[serde(flatten)]
    totals: &'a Totals,
    streams: Vec<&'a StreamRow>,
    consumers: Vec<&'a ConsumerRow>,
    groups: &'a [GroupRow],
}

impl StreamReading {
    /// Returns the reading that follows `previous`.
    pub(super) fn take(varz: &Varz<'_>, previous: &Self) -> Self {
        let handle = varz.request.pages.health.answering_streams();
        let Some((handle, report)) = handle.and_then(|it| Some((it, watched::all(it)?))) else {
            return Self::default();
        };
        let seconds = varz.now.since(previous.at).as_secs_f64();
        let rate = |now: u64, before: Option<u64>| {
            Some(rounded(now.checked_sub(before?)? as f64 / seconds))
        };
        let has_accounts = varz.request.config.accounts.is_configured();
        let shown =
            |account| has_accounts.then(|| (account, varz.request.config.accounts.shown(account)));

        let known: HashMap<_, _> = previous.streams.iter().map(|row| (&*row.id, row)).collect();
        let streams = watched::streams(&report)
            .into_iter()
            .map(|(account, stream)| {
                let mut row = StreamRow::new(shown(account), stream);
                row.rate = rate(row.sequence, known.get(&*row.id).map(|it| it.sequence));
                row
            });
        let streams = streams.collect();

        let known: HashMap<_, _> = previous
            .consumers
            .iter()
            .map(|row| (&*row.id, row))
            .collect();
        let consumers =
            watched::consumers(&report)
                .into_iter()
                .map(|(account, stream, consumer)| {
                    let mut row = ConsumerRow::new(shown(account), stream, consumer);
                    let before = known.get(&*row.id);
                    row.rate = rate(row.sequence, before.map(|it| it.sequence));
                    row.wait = Wait::of(consumer, stream, before.and_then(|it| it.wait));
                    row.waiting_ms = row
                        .wait
                        .map_or(0, |it| (report.now - it.since).max(0) / MILLISECOND);
                    row.is_stuck = row.waiting_ms >= STUCK_MS;
                    row
                });
        let mut consumers: Vec<_> = consumers.collect();
        consumers.sort_by_key(|row| Reverse(row.is_stuck));
        let groups = report.cluster.iter().flat_map(|it| &it.overview);
        StreamReading {
            at: varz.now,
            totals: Some(Totals {
                stream_count: report.usage.streams,
                cluster_stream_count: report.cluster.as_ref().map(|it| it.stream_count),
                consumer_count: report.usage.consumers,
                storage: report.usage.storage,
                max_storage: handle.options().max_storage,
                memory: report.usage.memory,
                free: handle.free_bytes(),
                needed_for: report.cluster.as_ref().and_then(|it| it.needed_for.clone()),
                is_removed: report.cluster.as_ref().is_some_and(|it| it.is_removed),
            }),
            streams,
            consumers,
            groups: groups
                .map(|it| GroupRow::new(shown(&it.account), it))
                .collect(),
        }
    }

    /// Returns the number of streams and consumers.
    pub(super) fn item_count(&self) -> usize {
        self.streams.len() + self.consumers.len()
    }

    /// Returns the first streams and consumers of all, or of those that `search` finds.
    pub(super) fn lists(&self, search: Option<&Search>) -> Option<StreamLists<'_>> {
        let is_found = |id: &str, account: &Option<String>| {
            search
                .is_none_or(|search| search.is_in(id) || account.iter().any(|it| search.is_in(it)))
        };
        let streams = self
            .streams
            .iter()
            .filter(|row| is_found(&row.id, &row.account));
        let consumers = self
            .consumers
            .iter()
            .filter(|row| is_found(&row.id, &row.account));
        Some(StreamLists {
            totals: self.totals.as_ref()?,
            streams: streams.take(WATCHED_MAX).collect(),
            consumers: consumers.take(WATCHED_MAX).collect(),
            groups: &self.groups,
        })
    }
}

/// Returns the names of an item as a path, which also serves the search. No name of a stream or
/// consumer has a slash.
fn id(account: Option<&str>, names: &[&str]) -> String {
    [account.as_slice(), names].concat().join("/")
}

impl GroupRow {
    fn new(account: Option<(&str, String)>, group: &GroupReport) -> Self {
        GroupRow {
            id: id(account.as_ref().map(|it| it.0), &[&group.stream]),
            account: account.map(|it| it.1),
            name: group.stream.clone(),
            leader: group.leader.clone(),
            bytes: group.bytes,
            consumers: group.consumers,
            replicas: group.replicas.clone(),
        }
    }
}

impl StreamRow {
    fn new(account: Option<(&str, String)>, stream: &StreamReport) -> Self {
        let limits = [
            (stream.messages, stream.max_messages),
            (stream.bytes, stream.max_bytes),
        ];
        let shares = limits
            .into_iter()
            .filter(|(_, max)| *max > 0)
            .map(|(used, max)| used as f64 / max as f64);
        let cut = |text: &str| format::cut(text).into_owned();
        let origin_error = stream.origins.iter().find_map(OriginReport::fault);
        StreamRow {
            id: id(account.as_ref().map(|it| it.0), &[&stream.name]),
            account: account.map(|it| it.1),
            name: stream.name.clone(),
            storage: (!stream.is_offline).then_some(if stream.is_in_memory {
                "memory"
            } else {
                "file"
            }),
            messages: stream.messages,
            bytes: stream.bytes,
            consumers: stream.consumer_count,
            full: shares.reduce(f64::max).map(rounded),
            lag: stream
                .origins
                .iter()
                .map(|it| it.lag)
                .reduce(u64::saturating_add)
                .filter(|_| !stream.is_follower),
            has_lost: stream.has_lost,
            failure: stream.failure.as_deref().map(cut),
            origin_error: origin_error.as_deref().map(cut),
            rate: None,
            sequence: stream.last_sequence,
        }
    }
}

impl ConsumerRow {
    fn new(
        account: Option<(&str, String)>,
        stream: &StreamReport,
        consumer: &ConsumerReport,
    ) -> Self {
        ConsumerRow {
            id: id(
                account.as_ref().map(|it| it.0),
                &[&stream.name, &consumer.name],
            ),
            account: account.map(|it| it.1),
            stream: stream.name.clone(),
            name: consumer.name.clone(),
            backlog: (!stream.is_follower).then_some(consumer.pending),
            unacknowledged: consumer.unacknowledged,
            redelivered: consumer.redelivered,
            dead_letters: (!stream.is_follower).then_some(consumer.dead_letters),
            is_paused: consumer.is_paused,
            waiting_ms: 0,
            is_stuck: false,
            rate: None,
            sequence: consumer.delivered.consumer_sequence,
            wait: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumer_waits_from_its_first_open_message_until_it_makes_progress() {
        let mut consumer = ConsumerReport {
            created: 1,
            ..ConsumerReport::default()
        };
        let mut wait = None;
        let mut since = |consumer: &ConsumerReport, last_time| {
            let stream = StreamReport {
                last_time,
                ..StreamReport::default()
            };
            wait = Wait::of(consumer, &stream, wait);
            wait.map(|it| it.since)
        };
        assert_eq!(since(&consumer, 0), None);
        consumer.pending = 2;
        assert_eq!(
            since(&consumer, 100),
            Some(100),
            "the idle time does not count"
        );
        consumer.unacknowledged = 1;
        consumer.delivered.active_at = 150;
        assert_eq!(
            since(&consumer, 200),
            Some(100),
            "a delivery alone is no progress"
        );
        consumer.ack_floor.active_at = 300;
        assert_eq!(since(&consumer, 200), Some(300));
        consumer.unacknowledged = 0;
        consumer.delivered.active_at = 400;
        assert_eq!(since(&consumer, 200), Some(400));
        consumer.is_paused = true;
        assert_eq!(since(&consumer, 200), None);
    }

    #[test]
    fn follower_gives_no_figure_that_only_the_leader_knows() {
        let stream = StreamReport {
            is_follower: true,
            origins: vec![OriginReport::default()],
            ..StreamReport::default()
        };
        let consumer = ConsumerReport {
            unacknowledged: 1,
            ..ConsumerReport::default()
        };
        let row = ConsumerRow::new(None, &stream, &consumer);
        assert_eq!([row.backlog, row.dead_letters], [None; 2]);
        assert_eq!(StreamRow::new(None, &stream).lag, None);
        assert_eq!(Wait::of(&consumer, &stream, None), None);
    }
}
