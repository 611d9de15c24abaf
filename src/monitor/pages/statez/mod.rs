//! `/statez`: everything that the start page shows, in one response.
//!
//! Each open page asks once a second. All of them share one *sample*, which is only renewed when
//! somebody asks. Times are milliseconds since 1970, and texts of clients are cut.

mod readings;
mod rows;
mod search;
mod streams;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use gnatsd_core::engine::snapshot::{ConnLoad, ConnQuery, ConnSnapshot, GatewaysSnapshot};
use gnatsd_core::port::PortKind;
use gnatsd_core::time::Time;
use serde::Serialize;
use serde_json::{Value, json};

use super::figures::Varz;
use super::gatewayz::cluster_usages;
use super::members::{DownRouteInfo, MemberInfo};
use super::metrics::NO_USER;
use super::subjectz::{self, BY_MSGS_RATE, SubjectInfo};
use super::{Content, PageError, Request, accounts};
use crate::monitor::format::rounded;
use crate::monitor::health::{self, unexplained_routes};
use crate::monitor::history::COLUMNS;
use crate::monitor::shards::sum;
use crate::monitor::survey::{Survey, Usages};
use readings::{LISTED_MAX, Reading};
use rows::{ConnRow, DownRemoteRow, GatewayRow, LeafRow, Link, OwnerRow, Rates, user_label};
use search::Search;
use streams::{StreamLists, StreamReading};

/// Age from which the sample of a server without clients is renewed. A single page that asks every
/// second then always gets a new one.
const SAMPLE_AGE_MIN: Duration = Duration::from_millis(900);
/// Time by which each client, stream and consumer makes a sample last longer. Reading one costs
/// about 2 µs, so sampling takes less than 1 % of a CPU.
const SAMPLE_AGE_PER_ITEM: Duration = Duration::from_micros(300);
/// Age from which a sample is renewed, however many clients there are.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(10);
/// Number of closed connections in the list.
const CLOSED_MAX: usize = 50;
/// Number of slow consumers that the list of closed connections has even if they are older.
const CLOSED_SLOW_MAX: usize = 20;
/// Number of users in their list, and of accounts in theirs.
const OWNERS_MAX: usize = 100;
/// Number of subjects in the list.
const SUBJECTS_MAX: usize = 50;
/// Fields of `/varz` that are repeated as `totals`.
const TOTALS: [&str; 18] = [
    "connections",
    "mqtt_connections",
    "leafnodes",
    "dropped_at_leafnodes",
    "dropped_at_gateways",
    "total_connections",
    "subscriptions",
    "in_msgs",
    "out_msgs",
    "in_bytes",
    "out_bytes",
    "slow_consumers",
    "msgs_without_subscribers",
    "refused_logins",
    "client_memory",
    "mem",
    "moves",
    "crossing_share",
];

/// Last sample of the server. `None` before the first request.
#[derive(Debug, Default)]
pub(super) struct SharedSample(Mutex<Option<Arc<Sample>>>);

#[derive(Debug, Default)]
struct Sample {
    reading: Reading,
    streams: StreamReading,
    /// Names for people of the listed users, by their keys.
    labels: HashMap<String, String>,
    /// [`Overview`] as JSON.
    overview: Vec<u8>,
    /// [`Lists`] as JSON.
    lists: Vec<u8>,
}

/// Part of the response that does not depend on its parameters.
#[derive(Serialize)]
struct Overview<'a> {
    server: Value,
    totals: BTreeMap<&'static str, Value>,
    shards: Vec<Value>,
    routes: Vec<OwnerRow<'a>>,
    members: Vec<MemberInfo<'a, i64>>,
    down_routes: Vec<DownRouteInfo<'a>>,
    down_remotes: Vec<DownRemoteRow<'a>>,
    /// `None` without a block `gateway`.
    gateways: Option<Vec<GatewayRow<'a>>>,
    users: Vec<OwnerRow<'a>>,
    /// `None` unless accounts are configured.
    accounts: Option<Vec<OwnerRow<'a>>>,
    subjects: Option<Vec<SubjectInfo>>,
}

/// Part of the response that a search replaces.
#[derive(Serialize)]
struct Lists<'a> {
    connections: Vec<ConnRow<'a>>,
    leaves: Vec<LeafRow<'a>>,
    closed: Vec<ConnRow<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    jetstream: Option<StreamLists<'a>>,
}

/// Creates the `/statez` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    let since = request.query.int("since")?;
    // Open pages would otherwise wait for the shard one after the other, and give up.
    if request.pages.health.has_silent_shard() {
        return Err(PageError::Unavailable);
    }
    let sample = request.pages.sample.current(request)?;
    let found = match request.query.text("search") {
        Some(text) => Some(search(request, &sample, text)?),
        None => None,
    };
    let history = history(request, since)?;
    let state = state(request)?;
    let mut body = Vec::new();
    for object in [
        &sample.overview,
        found.as_ref().unwrap_or(&sample.lists),
        &state,
        &history,
    ] {
        body.push(if body.is_empty() { b'{' } else { b',' });
        body.extend_from_slice(&object[1..object.len() - 1]);
    }
    body.push(b'}');
    Ok(Content::json(body))
}

impl SharedSample {
    fn current(&self, request: &Request<'_>) -> Result<Arc<Sample>, PageError> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = request.pages.clock.now();
        let sample = match last.as_ref() {
            Some(last) if now.since(last.reading.at) < last.lifetime() => {
                return Ok(Arc::clone(last));
            }
            Some(last) => Sample::take(request, last)?,
            None => Sample::take(request, &Sample::default())?,
        };
        Ok(Arc::clone(last.insert(Arc::new(sample))))
    }
}

impl Sample {
    /// Returns the age from which this sample is renewed.
    fn lifetime(&self) -> Duration {
        let items = self.reading.client_count() + self.streams.item_count();
        let items = u32::try_from(items).unwrap_or(u32::MAX);
        SAMPLE_AGE_MAX.min(SAMPLE_AGE_MIN + SAMPLE_AGE_PER_ITEM * items)
    }

    /// Asks the shards. Rates are those since the `last` sample.
    fn take(request: &Request<'_>, last: &Sample) -> Result<Self, PageError> {
        let (shards, previous) = (&*request.pages.shards, &last.reading);
        let survey = Survey::take(shards)?;
        let varz = Varz::new(request)?;
        let (mut reading, selected) = Reading::new(previous, &survey, varz.now);
        let has_accounts = request.config.accounts.is_configured();
        if has_accounts {
            reading.accounts = accounts::named_usages(request, &survey.loads)?;
        }
        let gateways = request.gateways(false)?;
        let gateways = gateway_rows(request, &gateways, previous, &mut reading);
        let down_routes = unexplained_routes(&survey.membership);
        let remotes = request.remotes()?;
        let members = survey.membership.members.iter();
        let open = shards.open_connections(&selected)?;
        let closed = newest(shards.last_closed(CLOSED_MAX, CLOSED_SLOW_MAX)?);
        request.pages.health.observe();
        let streams = StreamReading::take(&varz, &last.streams);
        let subjects = match varz.options.monitoring.samples_subjects {
            true => Some(subjectz::busiest(request, BY_MSGS_RATE)?),
            false => None,
        };
        let mut users = match reading.users.keys().all(|name| name.is_empty()) {
            true => Vec::new(),
            false => busiest(previous, &reading, |of| &of.users),
        };
        let labels = label_users(request, &mut users, (&survey.loads, &closed), &last.labels)?;
        let overview = serde_json::to_vec(&Overview {
            server: server(&varz),
            totals: totals(&varz),
            shards: shard_rows(&varz),
            routes: routes(request, &survey.loads, previous, &reading)?,
            members: members
                .map(|member| MemberInfo::new(member, |at| request.millis(at)))
                .collect(),
            down_routes: down_routes.into_iter().map(Into::into).collect(),
            down_remotes: remotes
                .iter()
                .filter_map(|it| DownRemoteRow::new(request, it))
                .take(LISTED_MAX)
                .collect(),
            gateways: request.config.has_gateways().then_some(gateways),
            users,
            accounts: has_accounts.then(|| account_rows(request, previous, &reading)),
            subjects: subjects.map(|all| {
                let first = all.iter().take(SUBJECTS_MAX);
                first
                    .map(|count| {
                        let mut row = SubjectInfo::new(request, count);
                        row.account = row.account.map(|it| request.config.accounts.shown(&it));
                        row
                    })
                    .collect()
            }),
        })?;
        Ok(Sample {
            overview,
            labels,
            lists: lists(request, &reading, &open, &closed, streams.lists(None))?,
            streams,
            reading,
        })
    }
}

fn server(varz: &Varz<'_>) -> Value {
    let (info, limits) = (varz.info, varz.limits);
    json!({
        "id": info.server_id,
        "name": info.server_name,
        "version": info.version,
        "git_commit": info.git_commit,
        "start": varz.request.millis(Time::ZERO),
        "host": info.host,
        "port": info.port,
        "cluster": Some(&info.cluster).filter(|name| !name.is_empty()),
        "is_clustered": varz.options.cluster.is_some(),
        "has_leaves": varz.request.config.has_leaves(),
        "tls_required": info.tls_required,
        "auth_required": info.auth_required,
        "cores": varz.request.pages.cores,
        "tags": varz.options.monitoring.tags,
        "max_connections": varz.options.max_connections,
        "max_pending": limits.pending_bytes_max,
        "max_client_memory": Some(limits.client_memory_max).filter(|max| *max != usize::MAX),
    })
}

fn totals(varz: &Varz<'_>) -> BTreeMap<&'static str, Value> {
    let figures = varz
        .figures
        .iter()
        .filter(|figure| TOTALS.contains(&figure.name));
    let denied = sum(&varz.reports, |r| {
        r.engine.denied_publishes + r.engine.denied_subscriptions
    });
    let totals = figures.map(|figure| (figure.name, figure.total(varz)));
    totals
        .chain([("denied_operations", denied.into())])
        .collect()
}

fn shard_rows(varz: &Varz<'_>) -> Vec<Value> {
    let history = varz.request.pages.history();
    let rows = varz.reports.iter().map(|report| {
        let rates = history.shard(report.shard);
        json!({
            "shard": report.shard,
            "owns_routes": report.owns_routes,
            "busy": rounded(rates.busy),
            "connections": report.engine.connections,
            "in_msgs_rate": rounded(rates.in_msgs),
            "out_msgs_rate": rounded(rates.out_msgs),
            "moves": report.engine.moved_in,
            "lane_depth": report.lane_depth,
            "lane_stalls": report.engine.lane_stalls,
            "longest_turn_us": report.run.longest_turn.as_micros() as u64,
        })
    });
    rows.collect()
}

/// Returns a row for each other server that has a route.
fn routes<'a>(
    request: &Request<'_>,
    loads: &[ConnLoad],
    previous: &Reading,
    reading: &'a Reading,
) -> Result<Vec<OwnerRow<'a>>, PageError> {
    let mut links: Vec<&ConnLoad> = loads
        .iter()
        .filter(|load| load.kind == PortKind::Route)
        .collect();
    links.sort_unstable_by_key(|load| Reverse(load.cid));
    let oldest: HashMap<&str, u64> = links.iter().map(|load| (&*load.owner, load.cid)).collect();
    let links = request.pages.shards.open_connections(&links)?;
    let rows = reading.routes.iter().filter_map(|(name, usage)| {
        let link = links
            .iter()
            .find(|link| Some(&link.cid) == oldest.get(&**name))?;
        let rates = reading.of_owner(usage, previous.routes.get(name), previous.at);
        let mut row = OwnerRow::new(name, usage, rates);
        row.link = Some(Link::new(request, link));
        Some(row)
    });
    Ok(rows.collect())
}

/// Returns a row for each other cluster, and adds its figures to `reading`.
fn gateway_rows<'a>(
    request: &Request<'_>,
    state: &'a GatewaysSnapshot,
    previous: &Reading,
    reading: &mut Reading,
) -> Vec<GatewayRow<'a>> {
    let rows = cluster_usages(state).into_iter().map(|it| {
        let name = it.cluster.name.as_str();
        let rates = reading.of_owner(&it.usage, previous.gateways.get(name), previous.at);
        reading.gateways.insert(name.into(), it.usage.clone());
        GatewayRow::new(request, &it, rates)
    });
    rows.collect()
}

/// Returns the busiest of the users or accounts that `owners` selects from a reading.
fn busiest<'a>(
    previous: &Reading,
    reading: &'a Reading,
    owners: fn(&Reading) -> &Usages,
) -> Vec<OwnerRow<'a>> {
    let rows = owners(reading).iter().map(|(name, usage)| {
        let rates = reading.of_owner(usage, owners(previous).get(name), previous.at);
        OwnerRow::new(if name.is_empty() { NO_USER } else { name }, usage, rates)
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by(|a, b| b.flow.rates.msgs().total_cmp(&a.flow.rates.msgs()));
    rows.truncate(OWNERS_MAX);
    rows
}

fn account_rows<'a>(
    request: &Request<'_>,
    previous: &Reading,
    reading: &'a Reading,
) -> Vec<OwnerRow<'a>> {
    let mut rows = busiest(previous, reading, |of| &of.accounts);
    for row in &mut rows {
        row.label = Some(request.config.accounts.shown(&row.name)).filter(|it| *it != row.name);
    }
    rows
}

/// Labels each row with the name in its JWT, and returns the labels by key. Only a connection has
/// a JWT, so a user without one keeps its `known` name.
fn label_users(
    request: &Request<'_>,
    rows: &mut [OwnerRow<'_>],
    (loads, closed): (&[ConnLoad], &[ConnSnapshot]),
    known: &HashMap<String, String>,
) -> Result<HashMap<String, String>, PageError> {
    if request.config.options.resolver.is_none() {
        return Ok(HashMap::new());
    }
    let mut wanted: HashSet<&str> = rows.iter().map(|it| &*it.name).collect();
    let chosen = Vec::from_iter(loads.iter().filter(|it| wanted.remove(&*it.owner)));
    let open = request.pages.shards.open_connections(&chosen)?;
    let named = rows.iter_mut().filter_map(|row| {
        let conn = open.iter().chain(closed).find(|it| *it.user == *row.name);
        row.label = conn
            .and_then(user_label)
            .or_else(|| known.get(&*row.name).cloned());
        Some((row.name.to_string(), row.label.clone()?))
    });
    Ok(named.collect())
}

fn is_closed_as_slow(conn: &ConnSnapshot) -> bool {
    conn.stop
        .is_some_and(|(_, reason)| reason.is_slow_consumer())
}

/// Returns the closed connections that are listed, newest first.
fn newest(mut closed: Vec<ConnSnapshot>) -> Vec<ConnSnapshot> {
    closed.sort_unstable_by_key(|conn| Reverse((conn.stop.map(|(at, _)| at), conn.cid)));
    let older = closed.split_off(closed.len().min(CLOSED_MAX));
    closed.extend(
        older
            .into_iter()
            .filter(is_closed_as_slow)
            .take(CLOSED_SLOW_MAX),
    );
    closed
}

/// Encodes the [`Lists`].
fn lists(
    request: &Request<'_>,
    reading: &Reading,
    open: &[ConnSnapshot],
    closed: &[ConnSnapshot],
    jetstream: Option<StreamLists<'_>>,
) -> serde_json::Result<Vec<u8>> {
    let mut connections = Vec::new();
    let mut leaves = Vec::new();
    for conn in open {
        let (rates, is_slow) = reading.of_connection(conn.cid);
        let connection = ConnRow::new(request, conn, rates, is_slow);
        match conn.kind {
            PortKind::Leaf if conn.account.name().is_none() => {}
            PortKind::Leaf => leaves.push(LeafRow {
                connection,
                is_hub: reading.is_to_hub(conn.cid),
            }),
            _ => connections.push(connection),
        }
    }
    let closed = closed.iter();
    let closed =
        closed.map(|conn| ConnRow::new(request, conn, Rates::default(), is_closed_as_slow(conn)));
    serde_json::to_vec(&Lists {
        connections,
        leaves,
        closed: closed.collect(),
        jetstream,
    })
}

/// Encodes the [`Lists`] of the connections, streams and consumers that match `text`.
fn search(request: &Request<'_>, sample: &Sample, text: &[u8]) -> Result<Vec<u8>, PageError> {
    let reading = &sample.reading;
    let search = Search::new(&String::from_utf8_lossy(text));
    let matches = |conn: &ConnSnapshot| {
        let is_slow = is_closed_as_slow(conn) || reading.of_connection(conn.cid).1;
        let account =
            super::connz::account_name(request, conn).map(|it| request.config.accounts.shown(it));
        search.matches(conn, account.as_deref(), is_slow)
    };
    let shards = &request.pages.shards;
    let mut clients = Vec::new();
    let mut leaves = Vec::new();
    let mut closed = Vec::new();
    shards.connections(ConnQuery::default(), &mut |conn| {
        let open = match conn.kind {
            PortKind::Leaf => &mut leaves,
            _ => &mut clients,
        };
        if (open.len() < LISTED_MAX || search.is_for_id(conn.cid)) && matches(&conn) {
            open.truncate(LISTED_MAX - 1);
            open.push(conn);
        }
    })?;
    let query = ConnQuery {
        closed: true,
        ..ConnQuery::default()
    };
    shards.connections(query, &mut |conn| {
        closed.extend(Some(conn).filter(matches));
        if closed.len() >= 10 * CLOSED_MAX {
            closed = newest(std::mem::take(&mut closed));
        }
    })?;
    let open = [clients, leaves].concat();
    let jetstream = sample.streams.lists(Some(&search));
    Ok(lists(request, reading, &open, &newest(closed), jetstream)?)
}

/// Encodes the current `state`, the `problems` that the page shows, their `causes`, and the general
/// `advice` for the kinds of those.
fn state(request: &Request<'_>) -> serde_json::Result<Vec<u8>> {
    let (causes, problems) = request.pages.health.problems();
    let mut rows = Vec::new();
    let mut advice = BTreeMap::new();
    for health::Cause { kind, text, .. } in &causes {
        rows.push(json!({"kind": kind.name, "text": text}));
        advice.insert(
            kind.name,
            json!({"remedy": kind.remedy, "section": kind.section}),
        );
    }
    serde_json::to_vec(&json!({
        "state": health::state(&causes),
        "has_outage": health::has_outage(&causes),
        "problems": problems,
        "causes": rows,
        "advice": advice,
    }))
}

/// Encodes the fields that are always current: `now`, and `history` with the points after the time
/// `since`.
fn history(request: &Request<'_>, since: i64) -> serde_json::Result<Vec<u8>> {
    let history = request.pages.history();
    let points = history.points().iter().rev();
    let points = points.map(|point| (request.millis(point.at), point.values));
    let mut points: Vec<_> = points.take_while(|(time, _)| *time > since).collect();
    drop(history);
    points.reverse();
    let mut columns = BTreeMap::from([("time", Value::from_iter(points.iter().map(|p| p.0)))]);
    for (at, (name, _)) in COLUMNS.iter().enumerate() {
        columns.insert(
            name,
            points
                .iter()
                .map(|(_, values)| rounded(values[at]))
                .collect(),
        );
    }
    let now = request.millis(request.pages.clock.now());
    serde_json::to_vec(&json!({"now": now, "history": columns}))
}
