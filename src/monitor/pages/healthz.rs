//! `/healthz`: whether the server should get clients, or whether a stream or consumer works. The
//! answer never waits for a shard.

use std::sync::atomic::Ordering::Relaxed;

use gnatsd_streams::interface::ReportRequest;
use serde::Serialize;

use super::jsz::name_in;
use super::{Content, PageError, Pages, Request};
use crate::jetstream::StreamsHandle;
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
    pages.health().or_else(|error| fail(503, error))?;
    // A probe with one of these parameters only asks whether the process is alive.
    let is_set = |name| query.boolean(name).unwrap_or_default();
    match pages
        .streams
        .get()
        .filter(|_| !is_set("js-enabled-only") && !is_set("js-enabled"))
    {
        Some(streams) if streams.is_loading() => fail(503, "JetStream is loading its streams"),
        Some(streams) => check_named(streams, query),
        None => Ok(()),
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
        items_max: None,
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
        (Some(Some(all)), Some(name)) if all.iter().all(|it| it["name"] != name) => {
            fail(404, "JetStream consumer not found")
        }
        _ => Ok(()),
    }
}

impl Pages {
    /// Makes the server unhealthy for the rest of its life. Call this before its ports are closed.
    pub fn announce_stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    /// Returns an error with the reason if the server should get no clients.
    pub(super) fn health(&self) -> Result<(), String> {
        if self.config.read().info.ldm {
            Err("lame duck mode".into())
        } else if self.is_stopping.load(Relaxed) {
            Err("the server is stopping".into())
        } else if let Some(shard) = self.silent_shard() {
            Err(format!("shard {shard} does not answer"))
        } else {
            Ok(())
        }
    }
}
