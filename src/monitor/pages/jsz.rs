//! `/jsz`: the state of JetStream in the form of nats-server 2.15, and its parts in other pages.

use gnatsd_config::JETSTREAM_API_LEVEL;
use gnatsd_streams::interface::{
    AccountReport, Durability, Nanos, Report, ReportRequest, StreamReport, Usage,
};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{Content, PageError, Pages, Request};
use crate::jetstream::StreamsHandle;
use crate::monitor::http::Effort;
use crate::monitor::query::{InvalidParameter, Query};

/// What the server or an account uses.
#[derive(Default, Serialize)]
struct Stats {
    memory: u64,
    storage: u64,
    reserved_memory: u64,
    reserved_storage: u64,
    accounts: usize,
    ha_assets: u64,
    api: ApiStats,
}

#[derive(Default, Serialize)]
struct ApiStats {
    level: u8,
    total: u64,
    errors: u64,
}

impl Stats {
    fn of_server(report: &Report) -> Self {
        Stats {
            ha_assets: report.cluster.as_ref().map_or(0, |it| it.groups),
            ..Stats::new(&report.usage, report.account_count)
        }
    }

    fn new(usage: &Usage, accounts: usize) -> Self {
        Stats {
            memory: usage.memory,
            storage: usage.storage,
            reserved_memory: usage.reserved_memory,
            reserved_storage: usage.reserved_storage,
            accounts,
            ha_assets: 0,
            api: ApiStats {
                level: JETSTREAM_API_LEVEL,
                total: usage.api_requests,
                errors: usage.api_errors,
            },
        }
    }
}

/// Content of the `/jsz` page.
#[derive(Serialize)]
struct Jsz<'a> {
    #[serde(flatten)]
    stats: Stats,
    server_id: &'a str,
    now: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    disabled: bool,
    config: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<Value>,
    streams: u64,
    consumers: u64,
    messages: u64,
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    meta_cluster: Option<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    account_details: Vec<AccountDetail>,
    total: usize,
}

#[derive(Serialize)]
struct AccountDetail {
    name: String,
    id: String,
    #[serde(flatten)]
    stats: Stats,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stream_detail: Vec<Value>,
}

/// What a request wants to know of the listed streams.
#[derive(Clone, Copy)]
struct Details {
    with_config: bool,
    with_groups: bool,
    with_followers: bool,
}

impl Details {
    fn new(query: &Query) -> Result<Self, InvalidParameter> {
        Ok(Details {
            with_config: query.boolean("config")?,
            with_groups: query.boolean("raft")?,
            with_followers: !query.boolean("stream-leader-only")?,
        })
    }
}

impl AccountDetail {
    fn new(account: AccountReport, request: &Request<'_>, details: Details) -> Self {
        let leader = &request.config.info.server_name;
        let streams = account.streams.into_iter();
        AccountDetail {
            id: account.name.clone(),
            name: request.config.accounts.name_tag(&account.name).to_owned(),
            // Tools read the limits of an account from these fields.
            stats: Stats {
                reserved_memory: account.limits.max_memory.unwrap_or(u64::MAX),
                reserved_storage: account.limits.max_storage.unwrap_or(u64::MAX),
                ..Stats::new(&account.usage, 0)
            },
            stream_detail: streams
                .filter(|it| details.with_followers || !it.is_follower)
                .map(|it| stream_detail(it, leader, details))
                .collect(),
        }
    }
}

/// Describes a stream. As in nats-server, a single server names itself as the `leader`.
fn stream_detail(mut stream: StreamReport, leader: &str, details: Details) -> Value {
    let with_config = details.with_config;
    let group = &stream.group;
    let cluster = match stream.info["cluster"].take() {
        Value::Null if stream.is_follower => json!({}),
        Value::Null => json!({"leader": leader}),
        cluster => cluster,
    };
    let mut detail = json!({"name": stream.name, "error": stream.failure, "cluster": cluster});
    if details.with_groups && !group.is_empty() {
        // Consumers are in the group of their stream, but tools tell them apart by this id.
        let names = stream.consumers.iter().flatten().map(|it| &it.name);
        let groups = names.map(|it| json!({"name": it, "raft_group": format!("{group}.{it}")}));
        detail["consumer_raft_groups"] = Some(Vec::from_iter(groups))
            .filter(|all| !all.is_empty())
            .into();
        detail["stream_raft_group"] = json!(group);
    }
    for key in ["created", "state", "mirror", "sources"]
        .into_iter()
        .chain(with_config.then_some("config"))
    {
        detail[key] = stream.info[key].take();
    }
    let consumers = stream.consumers.into_iter().flatten();
    let mut infos = Vec::from_iter(consumers.map(|consumer| consumer.info));
    for info in infos.iter_mut().filter_map(Value::as_object_mut) {
        info.retain(|key, _| key != "type" && (with_config || key != "config"));
        info.insert("cluster".into(), detail["cluster"].clone());
    }
    detail["consumer_detail"] = Some(infos).filter(|all| !all.is_empty()).into();
    without_nulls(detail)
}

/// Returns the state of the catalogue, if the server is a member.
fn meta(report: &Report) -> Option<Value> {
    Some(report.cluster.as_ref()?.meta.clone()).filter(Value::is_object)
}

/// Returns whether the server leaves JetStream to nats-servers.
fn is_guest(report: &Report) -> bool {
    report.cluster.as_ref().is_some_and(|it| it.is_guest)
}

fn without_nulls(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

fn config(streams: &StreamsHandle) -> Value {
    let options = streams.options();
    let interval: Option<Nanos> = match options.durability {
        Durability::Always => None,
        Durability::Interval(nanos) => Some(nanos),
    };
    without_nulls(json!({
        "max_memory": options.max_memory,
        "max_storage": options.max_storage,
        "store_dir": streams.directory().to_string_lossy(),
        "sync_interval": interval,
        "sync_always": interval.is_none(),
        "domain": Some(&options.domain).filter(|domain| !domain.is_empty()),
        "unique_tag": options.cluster.as_ref().map(|it| &it.unique_tag).filter(|it| !it.is_empty()),
        "strict": options.is_strict,
    }))
}

fn limits(streams: &StreamsHandle) -> Value {
    let limits = streams.options().limits;
    let batch = Some(limits.batch).filter(|batch| *batch != Default::default());
    without_nulls(json!({
        "max_request_batch": limits.max_request_batch,
        "max_ack_pending": limits.max_ack_pending,
        "max_ha_assets": streams.options().cluster.as_ref().and_then(|it| it.max_ha_assets),
        "max_duplicate_window": limits.duplicate_window,
        "default_max_consumers": limits.default_max_consumers,
        "max_batch_inflight_per_stream": batch.map(|it| it.max_inflight_per_stream),
        "max_batch_inflight_total": batch.map(|it| it.max_inflight_total),
        "max_batch_size": batch.map(|it| it.max_msgs),
        "max_batch_timeout": batch.map(|it| it.timeout),
    }))
}

/// Returns the object `jetstream` of `/varz` and STATSZ. It is empty without JetStream, and has no
/// `stats` if the stream thread does not respond.
pub(super) fn summary(pages: &Pages) -> Map<String, Value> {
    let Some(streams) = pages.health.streams() else {
        return Map::new();
    };
    let report = streams.report(&ReportRequest::default());
    if report.as_ref().is_some_and(is_guest) {
        return Map::new();
    }
    let meta = report.as_ref().and_then(meta).map(|it| ("meta", it));
    let stats = report.map(|it| ("stats", json!(Stats::of_server(&it))));
    let fields = [("config", config(streams)), ("limits", limits(streams))]
        .into_iter()
        .chain(stats)
        .chain(meta);
    fields.map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Returns a parameter as text.
pub(super) fn name_in(query: &Query, parameter: &str) -> Option<String> {
    query
        .text(parameter)
        .map(|name| String::from_utf8_lossy(name).into_owned())
}

fn selection(query: &Query) -> Result<ReportRequest, InvalidParameter> {
    let (with_streams, with_consumers) = (query.boolean("streams")?, query.boolean("consumers")?);
    Ok(ReportRequest {
        account: name_in(query, "acc"),
        with_streams: with_streams || with_consumers,
        with_consumers,
        with_infos: true,
        ..ReportRequest::default()
    })
}

/// Returns the work that the page needs with these parameters.
pub(super) fn effort(query: &Query) -> Effort {
    match selection(query).is_ok_and(|it| it.with_streams) {
        true => Effort::List,
        false => Effort::Query,
    }
}

/// Creates the `/jsz` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    let (query, streams) = (request.query, request.pages.health.streams());
    let (with_accounts, selection) = (query.boolean("accounts")?, selection(query)?);
    query.boolean("direct-consumers")?;
    let (details, window) = (Details::new(query)?, query.window()?);
    if query.boolean("leader-only")? && !request.pages.leads_streams() {
        return Err(InvalidParameter(b"filtered response: not leader".to_vec()).into());
    }
    let report = match streams {
        Some(streams) => streams
            .report(&selection)
            .ok_or(PageError::StreamsUnavailable)?,
        None => Report::default(),
    };
    let (streams, report) = match is_guest(&report) {
        true => (None, Report::default()),
        false => (streams, report),
    };
    let stats = streams.map_or_else(Stats::default, |_| Stats::of_server(&report));
    let meta_cluster = meta(&report);
    let listed = match selection.account {
        Some(_) => 0..1,
        None if with_accounts || selection.with_streams => window.start()..window.end(),
        None => 0..0,
    };
    let (usage, accounts) = (
        report.usage,
        report
            .accounts
            .into_iter()
            .take(listed.end)
            .skip(listed.start),
    );
    request.json(&Jsz {
        stats,
        meta_cluster,
        server_id: &request.config.info.server_id,
        now: request.now(),
        disabled: streams.is_none(),
        config: streams.map_or(json!({"max_memory": 0, "max_storage": 0}), config),
        limits: streams.map(limits),
        streams: usage.streams,
        consumers: usage.consumers,
        messages: usage.messages,
        bytes: usage.memory + usage.storage,
        account_details: accounts
            .map(|it| AccountDetail::new(it, request, details))
            .collect(),
        total: report.account_count,
    })
}

/// Creates the details of the account in the parameter `acc`.
pub(super) fn account(request: &Request<'_>) -> Result<Content, PageError> {
    let disabled = |text: &str| InvalidParameter(text.into());
    let streams = request
        .pages
        .health
        .streams()
        .ok_or_else(|| disabled("jetstream not enabled"))?;
    let report = streams.report(&selection(request.query)?);
    let account = report.ok_or(PageError::StreamsUnavailable)?.accounts.pop();
    let account = account.ok_or_else(|| disabled("jetstream not enabled for this account"))?;
    request.json(&AccountDetail::new(
        account,
        request,
        Details::new(request.query)?,
    ))
}

#[cfg(test)]
mod tests {
    use gnatsd_streams::interface::ConsumerReport;

    use super::*;

    #[test]
    fn follower_names_its_leader_and_an_id_for_each_consumer() {
        let consumer = |name: &str| ConsumerReport {
            name: name.into(),
            info: json!({}),
            ..ConsumerReport::default()
        };
        let stream = StreamReport {
            info: json!({"cluster": {"leader": "n2"}}),
            consumers: Some(["a", "b"].map(consumer).into()),
            group: "G".into(),
            is_follower: true,
            ..StreamReport::default()
        };
        let detail = stream_detail(
            stream,
            "n1",
            Details::new(&Query::parse(b"raft=1")).unwrap(),
        );
        assert_eq!(detail["cluster"]["leader"], "n2");
        assert_eq!(detail["consumer_detail"][1]["cluster"]["leader"], "n2");
        assert_eq!(detail["stream_raft_group"], "G");
        assert_eq!(detail["consumer_raft_groups"][1]["raft_group"], "G.b");
    }
}
