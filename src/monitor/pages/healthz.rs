//! `/healthz`: whether the server should get clients, or whether a stream or consumer works. The
//! answer never waits for a shard.

use gnatsd_streams::interface::ReportRequest;
use serde::Serialize;
use serde_json::{Value, json};

use super::jsz::name_in;
use super::{Content, PageError, Pages, Request};
use crate::jetstream::StreamsHandle;
use crate::monitor::health::{Cause, Gravity};
use crate::monitor::query::Query;

/// The parameters that are true or false.
const FLAGS: [&str; 6] = [
    "js-enabled-only",
    "js-enabled",
    "js-server-only",
    "js-meta-only",
    "leaf-remotes-connected",
    "details",
];

/// The parameters that name what is checked.
const NAMES: [&str; 3] = ["account", "stream", "consumer"];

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
    /// All reasons, if the request asks for `details`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<Value>,
}

fn fail<T>(code: u16, error: impl Into<String>) -> Result<T, Unhealthy> {
    let status = if code == 400 { "error" } else { "unavailable" };
    Err(Unhealthy {
        status,
        code,
        error: error.into(),
        errors: Vec::new(),
    })
}

/// Creates the `/healthz` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    match check_parameters(request.query).and_then(|()| check(request.pages, request.query)) {
        Ok(()) => Ok(Content::json(br#"{"status":"ok"}"#.to_vec())),
        Err(failure) => Err(PageError::Unhealthy(
            failure.code,
            serde_json::to_vec(&failure)?,
        )),
    }
}

/// Refuses a check that this server does not know, so that it does not look passed.
fn check_parameters(query: &Query) -> Result<(), Unhealthy> {
    let known = [&FLAGS[..], &NAMES].concat();
    if query.has_other_than(&known) {
        return fail(400, format!("the parameters are {}", known.join(", ")));
    }
    match FLAGS.iter().find(|it| query.boolean(it).is_err()) {
        Some(name) => fail(400, format!("the parameter {name} is true or false")),
        None => Ok(()),
    }
}

/// Returns the least gravity that fails the probe with these parameters.
fn least_gravity(query: &Query) -> Gravity {
    let is_set = |name| query.boolean(name).unwrap_or_default();
    if is_set("js-enabled-only") || is_set("js-enabled") {
        Gravity::Down
    } else if is_set("js-server-only") {
        Gravity::NotReady
    } else if is_set("js-meta-only") || query.text("account").is_some() {
        Gravity::CatalogueDown
    } else {
        Gravity::StreamDown
    }
}

/// Returns whether the probe waits for a new report. With an old one, a rolling restart could stop
/// the next member too early.
pub(super) fn needs_report(pages: &Pages, query: &Query) -> bool {
    pages.config().options.is_stream_member()
        && least_gravity(query) < Gravity::NotReady
        && pages.health.is_alive()
}

/// Makes the checks that the parameters select.
pub(super) fn check(pages: &Pages, query: &Query) -> Result<(), Unhealthy> {
    let config = pages.config();
    let least = least_gravity(query);
    let is_stale = needs_report(pages, query) && !pages.health.observe_streams();
    let causes = pages.health.causes_from(least);
    let with_details = query.boolean("details").unwrap_or_default();
    let needs_hubs = query.boolean("leaf-remotes-connected").unwrap_or_default();
    let describe = |cause: &Cause| {
        let kind = cause.kind;
        let is_of_member = config.options.is_stream_member() && kind.gravity < Gravity::NotReady;
        match kind.remedy {
            "" => kind.title.to_owned(),
            // The text of a cause has names, which a login keeps from strangers.
            _ if config.login.is_none() && (with_details || is_of_member) => cause.line(),
            remedy => format!("{}. {remedy}", kind.title),
        }
    };
    let mut result = match (causes.first(), pages.health.streams()) {
        (Some(cause), _) => fail(503, describe(cause)),
        _ if is_stale => fail(503, "JetStream does not respond"),
        _ if needs_hubs && !pages.health.has_all_hubs() => {
            fail(503, "the connection to a hub is down")
        }
        (_, Some(streams)) if least < Gravity::Down => check_named(streams, query),
        _ => Ok(()),
    };
    if with_details && let Err(failure) = &mut result {
        let kind = if failure.code == 400 {
            "BAD_REQUEST"
        } else {
            "JETSTREAM"
        };
        let others = causes.iter().skip(1).map(describe);
        let all = std::iter::once(failure.error.clone()).chain(others);
        failure.errors = all.map(|it| json!({"type": kind, "error": it})).collect();
    }
    result
}

/// Checks the account, stream or consumer that the parameters name, if any.
fn check_named(streams: &StreamsHandle, query: &Query) -> Result<(), Unhealthy> {
    let [account, stream, consumer] = NAMES.map(|it| name_in(query, it));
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
        if let Some(failure) = stream.failure.as_ref().or(stream.lag.as_ref()) {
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
