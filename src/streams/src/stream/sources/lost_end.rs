//! An origin checks by the times of its messages whether it has lost copied ones without knowing
//! it, as on an older volume.
//!
//! The result concerns only the copy that asks, so no request can make another copy go back.

use crate::api::{ApiError, ConsumerConfig, CopiedEnd, SECOND, Span};
use crate::contents::Contents;
use crate::format::Entry;
use crate::store::{Fault, Store};
use crate::stream::failure::{Failure, refuse_if};
use crate::subjects::Filter;

/// Refuses a copy whose position stands for other messages, and names a lower one. The next request
/// checks that position again.
///
/// Up to its `floor`, a named consumer has left out only what the copy is not meant to get.
pub(super) async fn check_end(
    contents: &mut Contents,
    config: &ConsumerConfig,
    end: Option<&CopiedEnd>,
    floor: u64,
) -> Result<(), Failure> {
    let Some(end) = end else { return Ok(()) };
    let spans = &end.spans[..end.spans.len().min(CopiedEnd::SPANS_MAX)];
    let newest = spans.iter().map(|it| it.end).max().unwrap_or(0);
    let now = contents.runtime().time_of_day();
    let store = contents.search();
    let reached = end.sequence.min(store.last());
    let is_copied = |it: &Entry| spans.iter().any(|span| span.has(it.sequence, it.time));
    if store
        .entry(end.sequence)
        .await?
        .is_some_and(|it| is_copied(&it))
    {
        return Ok(());
    }
    let filter = Filter::new(config.filters());
    let next = last_copied(spans, store)
        .await?
        .max(floor)
        .saturating_add(1);
    let other = store.next_within(next..=reached, &filter).await?;
    // A message from the future only shows that the clock has been set back.
    let latest = newest.max(now.saturating_add(SECOND));
    let other = other.filter(|it| !is_copied(it) && it.time <= latest);
    let kept = other.map_or(reached, |it| it.sequence - 1);
    let history = contents.rollbacks().history();
    let error = match contents.directory() {
        _ if contents.config().mirror.is_some() && kept == reached => ApiError::ORIGIN_CATCHES_UP,
        // A stream without files has lost all messages.
        None => ApiError::origin_changed(0, history),
        Some(_) => ApiError::origin_changed(kept, history),
    };
    Ok(refuse_if(kept < end.sequence, error)?)
}

/// Returns the last sequence of the newest span in which the store has a message, or 0.
async fn last_copied(spans: &[Span], store: &mut Store) -> Result<u64, Fault> {
    for span in spans {
        let after = store.sequence_at(span.end.saturating_add(1)).await?;
        let last = span.last.min(after - 1);
        if store.sequence_at(span.start).await? <= last {
            return Ok(last);
        }
    }
    Ok(0)
}
