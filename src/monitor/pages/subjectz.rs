//! `/subjectz`: the busiest subjects, estimated from a sample on each shard.

use std::collections::HashMap;
use std::sync::Arc;

use gnatsd_core::engine::snapshot::SubjectCount;
use serde::Serialize;

use super::{Content, PageError, Request};
use crate::monitor::format;
use crate::monitor::query::InvalidParameter;
use crate::monitor::shards::{ShardQueries, ShardUnavailable};

/// Content of the `/subjectz` page.
#[derive(Serialize)]
struct Subjectz<'a> {
    server_id: &'a str,
    now: String,
    /// Whether `sample_subjects` is set.
    enabled: bool,
    num_subjects: usize,
    /// Number of subjects in the sample.
    total: usize,
    offset: u64,
    limit: u64,
    subjects: Vec<SubjectInfo>,
}

/// Estimated traffic of one subject.
#[derive(Serialize)]
pub(super) struct SubjectInfo {
    subject: String,
    msgs: u64,
    bytes: u64,
    msgs_rate: f64,
    bytes_rate: f64,
}

impl From<SubjectCount> for SubjectInfo {
    fn from(count: SubjectCount) -> Self {
        SubjectInfo {
            subject: format::cut(&String::from_utf8_lossy(&count.subject)).into_owned(),
            msgs: count.msgs,
            bytes: count.bytes,
            msgs_rate: format::rounded(count.msgs_rate),
            bytes_rate: format::rounded(count.bytes_rate),
        }
    }
}

/// Function that returns the value by which subjects are sorted, largest first.
pub(super) type Rank = fn(&SubjectCount) -> f64;
/// Default order of subjects.
pub(super) const BY_MSGS_RATE: Rank = |count| count.msgs_rate;

/// Returns the subjects of all shards in the order of `rank`.
pub(super) fn busiest(
    shards: &dyn ShardQueries,
    rank: Rank,
) -> Result<Vec<SubjectCount>, ShardUnavailable> {
    let mut by_subject: HashMap<Arc<[u8]>, SubjectCount> = HashMap::new();
    for count in shards.subjects()? {
        let add = |sum: &mut SubjectCount| {
            sum.msgs += count.msgs;
            sum.bytes += count.bytes;
            sum.msgs_rate += count.msgs_rate;
            sum.bytes_rate += count.bytes_rate;
        };
        by_subject
            .entry(Arc::clone(&count.subject))
            .and_modify(add)
            .or_insert(count);
    }
    let mut all: Vec<SubjectCount> = by_subject.into_values().collect();
    all.sort_unstable_by(|a, b| {
        let order = rank(b).total_cmp(&rank(a)).then(b.msgs.cmp(&a.msgs));
        order.then_with(|| a.subject.cmp(&b.subject))
    });
    Ok(all)
}

/// Creates the `/subjectz` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    let window = request.query.window()?;
    let rank: Rank = match request.query.text("sort") {
        None | Some(b"msgs_rate") => BY_MSGS_RATE,
        Some(b"bytes_rate") => |count| count.bytes_rate,
        Some(b"msgs") => |count| count.msgs as f64,
        Some(b"bytes") => |count| count.bytes as f64,
        Some(text) => {
            return Err(InvalidParameter::with_value("Invalid sorting option: ", text).into());
        }
    };
    let all = busiest(&*request.pages.shards, rank)?;
    let total = all.len();
    let shown = all.into_iter().take(window.end()).skip(window.start());
    let subjects: Vec<SubjectInfo> = shown.map(Into::into).collect();
    request.json(&Subjectz {
        server_id: &request.config.info.server_id,
        now: request.now(),
        enabled: request.config.options.monitoring.samples_subjects,
        num_subjects: subjects.len(),
        total,
        offset: window.offset,
        limit: window.limit,
        subjects,
    })
}
