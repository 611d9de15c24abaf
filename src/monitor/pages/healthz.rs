//! `/healthz`: whether the server should get clients, or whether a stream or consumer works. The
//! answer never waits for a shard.

use gnatsd_streams::interface::ReportRequest;
use serde::Serialize;

use super::jsz::name_in;
use super::{Content, PageError, Pages, Request};
use crate::jetstream::StreamsHandle;
use crate::monitor::health::Gravity;
use crate::monitor::query::Query;

/// Content of the page if a check has failed, in the format of nats-server 2.x.
#[derive(Debug, Serialize)]
pub struct Unhealthy {
    /// Kind of the failure in one word.
    pub status: &'static str,
    /// HTTP status.
    #[serde(skip)]
    pub code: u16,
    /// Reason for people.
    pub error: String,
}

fn fail<T>(code: u16, error: impl Into<String>) -> Result<T, Unhealthy> {
    let status = if code == 400 { "error" } else { "unavailable" };
    Err(Unhealthy {
        status,
        code,
        error: error.into(),
    })
}

/// Creates the `/healthz` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    match check(request.pages, request.query) {
        Ok(()) => Ok(Content::json(br#"{"status":"ok"}"#.to_vec())),
        Err(failure) => Err(PageError::Unhealthy(
            failure.code,
            serde_json::to_vec(&failure)?,
        )),
    }
}

/// Makes the checks that the parameters select.
pub(super) fn check(pages: &Pages, query: &Query) -> Result<(), Unhealthy> {
    let is_set = |name| query.boolean(name).unwrap_or_default();
    let is_named = query.text("account").is_some();
    let least = if is_set("js-enabled-only") || is_set("js-enabled") {
        Gravity::Down
    } else if is_set("js-server-only") || is_set("js-meta-only") || is_named {
        Gravity::NotReady
    } else {
        Gravity::StreamDown
    };
    // The text of a cause has names, which strangers must not find out.
    if let Some(kind) = pages.health.causes_from(least).first().map(|it| it.kind) {
        return match kind.remedy {
            "" => fail(503, kind.title),
            remedy => fail(503, format!("{}. {remedy}", kind.title)),
        };
    }
    match pages.health.streams() {
        Some(streams) if least < Gravity::Down => check_named(streams, query),
        _ => Ok(()),
    }
}

/// Checks the account, stream or consumer that the parameters name, if any.
fn check_named(streams: &StreamsHandle, query: &Query) -> Result<(), Unhealthy> {
    let [account, stream, consumer] =
        ["account", "stream", "consumer"].map(|it| name_in(query, it));
    match (&account, &stream, &consumer) {
        (None, None, None) => return Ok(()),
        (_, None, Some(_)) => return fail(400, "the parameter consumer needs a stream"),
        (None, Some(_), _) => return fail(400, "the parameter stream needs an account"),
        _ => {}
    }
    let request = ReportRequest {
        account,
        stream,
        with_streams: true,
        with_consumers: consumer.is_some(),
        ..ReportRequest::default()
    };
    let Some(report) = streams.report(&request) else {
        return fail(503, "JetStream does not respond");
    };
    let Some(account) = report.accounts.first() else {
        return fail(404, "JetStream account not found");
    };
    for stream in &account.streams {
        if let Some(failure) = &stream.failure {
            return fail(
                503,
                format!("JetStream stream {:?}: {failure}", stream.name),
            );
        }
    }
    match (account.streams.first().map(|it| &it.consumers), consumer) {
        (None, _) if request.stream.is_some() => fail(404, "JetStream stream not found"),
        (Some(None), Some(_)) => fail(503, "JetStream stream is busy"),
        (Some(Some(all)), Some(name)) if all.iter().all(|it| it.name != name) => {
            fail(404, "JetStream consumer not found")
        }
        _ => Ok(()),
    }
}
