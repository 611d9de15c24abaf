//! `/subjectz`: the busiest subjects, estimated from a sample on each shard.

use std::collections::HashMap;
use std::sync::Arc;

use gnatsd_core::engine::snapshot::SubjectCount;
use serde::Serialize;

use super::{Content, PageError, Request};
use crate::monitor::format;
use crate::monitor::query::InvalidParameter;
use crate::monitor::shards::ShardUnavailable;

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
    /// `None` unless accounts are configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) account: Option<String>,
    subject: String,
    msgs: u64,
    bytes: u64,
    msgs_rate: f64,
    bytes_rate: f64,
}

impl SubjectInfo {
    pub(super) fn new(request: &Request<'_>, count: &SubjectCount) -> Self {
        let accounts = &request.config.accounts;
        let account = accounts
            .get(count.account)
            .filter(|_| accounts.is_configured());
        SubjectInfo {
            account: account.map(|account| format::cut(account.name()).into_owned()),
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

/// Returns the subjects of all shards in the order of `rank`. Those of accounts that a reload has
/// removed are left out.
pub(super) fn busiest(
    request: &Request<'_>,
    rank: Rank,
) -> Result<Vec<SubjectCount>, ShardUnavailable> {
    let mut by_subject: HashMap<_, SubjectCount> = HashMap::new();
    let counts = request.pages.shards.subjects()?.into_iter();
    for count in counts.filter(|count| request.config.accounts.get(count.account).is_some()) {
        let add = |sum: &mut SubjectCount| {
            sum.msgs += count.msgs;
            sum.bytes += count.bytes;
            sum.msgs_rate += count.msgs_rate;
            sum.bytes_rate += count.bytes_rate;
        };
        by_subject
            .entry((count.account, Arc::clone(&count.subject)))
            .and_modify(add)
            .or_insert(count);
    }
    let mut all: Vec<SubjectCount> = by_subject.into_values().collect();
    all.sort_unstable_by(|a, b| {
        let order = rank(b).total_cmp(&rank(a)).then(b.msgs.cmp(&a.msgs));
        order.then_with(|| (&a.subject, a.account).cmp(&(&b.subject, b.account)))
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
    let all = busiest(request, rank)?;
    let total = all.len();
    let shown = all.iter().take(window.end()).skip(window.start());
    let subjects: Vec<SubjectInfo> = shown
        .map(|count| SubjectInfo::new(request, count))
        .collect();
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
