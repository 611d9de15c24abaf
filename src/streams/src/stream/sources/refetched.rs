//! Recognizing the messages that an origin fetches again after it has lost its end.
//!
//! Such an origin knows of no loss, and so adds no marks. Its inputs can have lost their ends, too.
//! A delivery therefore counts as a repeat only if it equals the stored copy of its sequence.

use crate::api::PublishHeaders;
use crate::contents::Contents;
use crate::format::{Entry, Flags, Record};
use crate::store::{Fault, Store};

/// Most messages that a source reads to find one of its copies.
const READS_MAX: u64 = 1 << 18;

/// Returns whether a delivery with these headers comes from an `external` input. Any other one has
/// probably lost its end with the origin, and can have got equal messages since.
pub(super) fn has_external_input(headers: &[u8]) -> bool {
    let parts = PublishHeaders::parse(headers).origin_parts();
    let api = parts.and_then(|([name, _], _)| name.split(|it| *it == b':').nth(1));
    api.is_some_and(|it| !it.starts_with(b"C="))
}

/// Returns whether the stream has the `record` that it would store for a delivery.
///
/// `cursor` has the sequence of the last match in a source, or 0.
pub(super) async fn is_stored(
    record: &Record<'_>,
    cursor: &mut u64,
    contents: &mut Contents,
) -> Result<bool, Fault> {
    let is_mirror = contents.config().mirror.is_some();
    let store = contents.search();
    let fields = PublishHeaders::parse(record.headers);
    let entry = match fields.origin() {
        Some((key, sequence)) if !is_mirror => find(&key, sequence, *cursor, store).await?,
        _ => store.entry(record.sequence).await?,
    };
    *cursor = entry.map_or(0, |it| it.sequence);
    let Some(entry) = entry else {
        // A later value has replaced it, and that is compared.
        return Ok(is_mirror && store.subjects().find(record.subject).is_some());
    };
    let stored = store.read(&entry).await?;
    let own = PublishHeaders::parse(stored.headers);
    Ok(
        (stored.subject, stored.payload) == (record.subject, record.payload)
            && (own.id, own.source) == (fields.id, fields.source),
    )
}

/// Returns the copy of the `wanted` sequence of the source `key`. It lies after `cursor`, or
/// without that near the end of the stream.
async fn find(
    key: &str,
    wanted: u64,
    cursor: u64,
    store: &mut Store,
) -> Result<Option<Entry>, Fault> {
    let mut reads = READS_MAX;
    let mut low = cursor + 1;
    let mut high = store.last();
    // The steps back grow until they meet an earlier copy, and then the search bisects.
    let mut step = 1_u64;
    while low <= high && reads > 0 {
        let from = match step {
            _ if cursor > 0 => low,
            0 => low.midpoint(high),
            _ => (high + 1).saturating_sub(step).max(low),
        };
        match first_copy(key, from, high, &mut reads, store).await? {
            Some((entry, sequence)) if sequence == wanted => return Ok(Some(entry)),
            Some((entry, sequence)) if sequence < wanted => {
                low = entry.sequence + 1;
                step = 0;
            }
            _ => {
                high = from - 1;
                step = step.saturating_mul(2);
            }
        }
    }
    Ok(None)
}

/// Returns the first copy of the source `key` from `from` to `to`, and its sequence in the origin.
async fn first_copy(
    key: &str,
    mut from: u64,
    to: u64,
    reads: &mut u64,
    store: &mut Store,
) -> Result<Option<(Entry, u64)>, Fault> {
    let is_copy = |entry: &Entry| entry.flags.has(Flags::COPIED);
    while *reads > 0
        && let Some(entry) = store.scan(from..=to, 16, |it, _| is_copy(it)).await?
    {
        *reads -= 1;
        let origin = PublishHeaders::parse(store.read(&entry).await?.headers).origin();
        if let Some((_, sequence)) = origin.filter(|it| it.0 == key) {
            return Ok(Some((entry, sequence)));
        }
        from = entry.sequence + 1;
    }
    Ok(None)
}
