//! Chooses the streams and consumers for the pages that are read all the time.

use std::cmp::Reverse;

use gnatsd_streams::interface::{ConsumerReport, Report, ReportRequest, StreamReport};

use crate::jetstream::StreamsHandle;

/// Most streams, and most consumers, in such a page.
pub(super) const WATCHED_MAX: usize = 1000;

/// Returns the figures of all streams and consumers.
pub(super) fn all(streams: &StreamsHandle) -> Option<Report> {
    streams.report(&ReportRequest {
        with_streams: true,
        with_consumers: true,
        ..ReportRequest::default()
    })
}

/// Returns each stream with its account. Those in trouble are first, and then the largest.
pub(super) fn streams(report: &Report) -> Vec<(&str, &StreamReport)> {
    let mut streams = Vec::from_iter(by_name(report));
    streams.sort_by_cached_key(|(_, stream)| {
        let has_origin_error = stream.origins.iter().any(|it| it.error.is_some());
        let is_behind = stream.origins.iter().any(|it| it.lag > 0);
        let trouble = [
            stream.failure.is_some(),
            stream.lag.is_some(),
            stream.has_lost,
            has_origin_error,
            is_behind,
        ];
        Reverse((trouble, stream.bytes))
    });
    streams
}

/// Returns each consumer with its account and stream. Those with most open messages are first, and
/// then those that were active last.
pub(super) fn consumers(report: &Report) -> Vec<(&str, &StreamReport, &ConsumerReport)> {
    let mut consumers = Vec::new();
    for (account, stream) in by_name(report) {
        consumers.extend(
            stream
                .consumers
                .iter()
                .flatten()
                .map(|it| (account, stream, it)),
        );
    }
    consumers.sort_by_key(|(.., it)| Reverse((open_messages(it), it.delivered.active_at)));
    consumers
}

/// Returns the number of messages that a consumer has not finished.
pub(super) fn open_messages(consumer: &ConsumerReport) -> u64 {
    consumer.pending.saturating_add(consumer.unacknowledged)
}

fn by_name(report: &Report) -> impl Iterator<Item = (&str, &StreamReport)> {
    let accounts = report.accounts.iter();
    accounts.flat_map(|account| {
        account
            .streams
            .iter()
            .map(|stream| (&*account.name, stream))
    })
}
