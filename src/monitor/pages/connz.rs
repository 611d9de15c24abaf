//! `/connz`: a sorted list of open and closed connections.

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use gnatsd_access::tls::{CertificateInfo, PeerCertificate, describe_suite};
use gnatsd_core::accounts::{AccountId, intersection};
use gnatsd_core::auth::ShownOrigin;
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::snapshot::{ConnQuery, ConnSnapshot};
use gnatsd_core::port::PortKind;
use gnatsd_core::time::Time;
use gnatsd_edge::shard::control::ShardReport;
use serde::Serialize;

use super::subsz::{SubInfo, Subs, fill_details};
use super::{Content, PageError, Request};
use crate::monitor::format;
use crate::monitor::query::{InvalidParameter, Query, Window};
use crate::monitor::shards::{ShardQueries, ShardUnavailable, sum};

/// Minimum number of connections that `/connz` buffers before sorting them and discarding the
/// excess.
const CANDIDATES_MIN: usize = 2048;

/// Connection state filter for `/connz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    Closed,
    All,
}

impl State {
    fn parse(query: &Query) -> Result<Self, InvalidParameter> {
        let Some(text) = query.text("state") else {
            return Ok(State::Open);
        };
        match text.to_ascii_lowercase().as_slice() {
            b"open" => Ok(State::Open),
            b"closed" => Ok(State::Closed),
            b"any" | b"all" => Ok(State::All),
            _ => Err(InvalidParameter::with_value(
                "Error decoding state for ",
                text,
            )),
        }
    }

    fn includes(self, closed: bool) -> bool {
        match self {
            State::Open => !closed,
            State::Closed => closed,
            State::All => true,
        }
    }
}

/// Sort order for the connections listed by `/connz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SortKey {
    Cid,
    Subs,
    Pending,
    MsgsTo,
    MsgsFrom,
    BytesTo,
    BytesFrom,
    Last,
    Idle,
    Uptime,
    Stop,
    Reason,
    Rtt,
}

impl SortKey {
    fn parse(query: &Query, state: State) -> Result<Self, InvalidParameter> {
        let Some(text) = query.text("sort") else {
            return Ok(SortKey::Cid);
        };
        let only_closed = |key, name| {
            if state == State::Closed {
                Ok(key)
            } else {
                Err(InvalidParameter(
                    format!("Sort by {name} only valid on closed connections").into_bytes(),
                ))
            }
        };
        match text {
            b"cid" | b"start" => Ok(SortKey::Cid),
            b"subs" => Ok(SortKey::Subs),
            b"pending" => Ok(SortKey::Pending),
            b"msgs_to" => Ok(SortKey::MsgsTo),
            b"msgs_from" => Ok(SortKey::MsgsFrom),
            b"bytes_to" => Ok(SortKey::BytesTo),
            b"bytes_from" => Ok(SortKey::BytesFrom),
            b"last" => Ok(SortKey::Last),
            b"idle" => Ok(SortKey::Idle),
            b"uptime" => Ok(SortKey::Uptime),
            b"rtt" => Ok(SortKey::Rtt),
            b"stop" => only_closed(SortKey::Stop, "stop"),
            b"reason" => only_closed(SortKey::Reason, "reason"),
            _ => Err(InvalidParameter::with_value(
                "Invalid sorting option: ",
                text,
            )),
        }
    }

    /// Compares two connections by this key, breaking ties by connection ID.
    ///
    /// IDs, uptimes and close reasons sort in ascending order, and everything else in descending
    /// order. Source: gnatsd 1.2.0, and nats-server 2.10 for `rtt`.
    fn compare(self, a: &ConnSnapshot, b: &ConnSnapshot, now: Time) -> Ordering {
        let end = |c: &ConnSnapshot| c.stop.map_or(now, |(at, _)| at);
        let reason = |c: &ConnSnapshot| c.stop.map_or_else(String::new, |(_, why)| why.to_string());
        let order = match self {
            SortKey::Cid => Ordering::Equal,
            SortKey::Subs => b.subscriptions.cmp(&a.subscriptions),
            SortKey::Pending => b.pending_bytes.cmp(&a.pending_bytes),
            SortKey::MsgsTo => b.out_msgs.cmp(&a.out_msgs),
            SortKey::MsgsFrom => b.in_msgs.cmp(&a.in_msgs),
            SortKey::BytesTo => b.out_bytes.cmp(&a.out_bytes),
            SortKey::BytesFrom => b.in_bytes.cmp(&a.in_bytes),
            SortKey::Last => b.last_activity.cmp(&a.last_activity),
            // gnatsd compares the time from the start to the last activity, not the `idle` field.
            SortKey::Idle => b
                .last_activity
                .since(b.start)
                .cmp(&a.last_activity.since(a.start)),
            SortKey::Uptime => end(a).since(a.start).cmp(&end(b).since(b.start)),
            SortKey::Stop => end(b).cmp(&end(a)),
            SortKey::Reason => reason(a).cmp(&reason(b)),
            SortKey::Rtt => b.rtt.cmp(&a.rtt),
        };
        order.then(a.cid.cmp(&b.cid))
    }
}

/// Parameters of a `/connz` request, except for the sort key.
#[derive(Clone, Copy, Debug)]
struct Parameters {
    auth: bool,
    subs: Subs,
    window: Window,
    cid: Option<u64>,
    state: State,
    /// Only account whose connections are listed.
    account: Option<AccountId>,
}

impl Parameters {
    /// Reads the parameters in the same order as gnatsd 1.2.0.
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid parameter.
    fn parse(query: &Query) -> Result<Self, InvalidParameter> {
        let auth = query.boolean("auth")?;
        let subs = Subs::parse(query)?;
        let mut window = query.window()?;
        let cid = Some(query.uint64("cid")?).filter(|&cid| cid != 0);
        let state = State::parse(query)?;
        if cid.is_some() {
            window.limit = 1;
        }
        Ok(Parameters {
            auth,
            subs,
            window,
            cid,
            state,
            account: None,
        })
    }
}

/// Returns whether a `/connz` request counts toward the request statistics in `/varz`. As in gnatsd
/// 1.2.0, all parameters except the sort key must be valid.
pub(super) fn is_counted(query: &Query) -> bool {
    Parameters::parse(query).is_ok()
}

/// Creates the `/connz` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    let mut parameters = Parameters::parse(request.query)?;
    let key = SortKey::parse(request.query, parameters.state)?;
    if let Some(name) = request.query.text("acc") {
        let Some(account) = request.config.accounts.named(name) else {
            return request.json(&Connz::of_unknown_account(request, parameters));
        };
        parameters.account = Some(account.id());
    } else if request.query.text("filter_subject").is_some() {
        let text = "Filter by subject only valid with account filtering";
        return Err(InvalidParameter(text.into()).into());
    }
    request.json(&Connz::new(request, parameters, key)?)
}

/// Content of the `/connz` page.
#[derive(Debug, Serialize)]
struct Connz<'a> {
    server_id: &'a str,
    now: String,
    num_connections: usize,
    total: u64,
    offset: u64,
    limit: u64,
    /// `None` if the account does not exist.
    connections: Option<Vec<ConnInfo>>,
}

/// Details of one connection in a `/connz` response.
#[derive(Debug, Serialize)]
pub(super) struct ConnInfo {
    cid: u64,
    kind: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    r#type: &'static str,
    ip: String,
    port: u16,
    start: String,
    last_activity: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rtt: Option<String>,
    uptime: String,
    idle: String,
    pending_bytes: u64,
    in_msgs: u64,
    out_msgs: u64,
    in_bytes: u64,
    out_bytes: u64,
    #[serde(skip_serializing_if = "is_zero")]
    stalls: u64,
    subscriptions: u64,
    #[serde(skip_serializing_if = "str::is_empty")]
    mqtt_client: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    lang: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    version: Box<str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_version: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_cipher_suite: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tls_peer_certs: Vec<CertificateInfo>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tls_first: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    authorized_user: Box<str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name_tag: Option<String>,
    #[serde(flatten)]
    origin: Option<ShownOrigin>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list_detail: Vec<SubInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shard: Option<u16>,
}

impl<'a> Connz<'a> {
    /// Returns what nats-server 2.15 responds for an account that does not exist.
    fn of_unknown_account(request: &Request<'_>, parameters: Parameters) -> Self {
        Connz {
            server_id: "",
            now: request.now(),
            num_connections: 0,
            total: 0,
            offset: parameters.window.offset,
            limit: parameters.window.limit,
            connections: None,
        }
    }

    /// Builds the `/connz` response from the connections on all shards.
    ///
    /// # Errors
    ///
    /// Returns an error if a shard does not respond.
    fn new(
        request: &'a Request<'_>,
        parameters: Parameters,
        key: SortKey,
    ) -> Result<Self, ShardUnavailable> {
        let (shards, now) = (&*request.pages.shards, request.pages.clock.now());
        let (mut shown, count) = select(request, parameters, |a, b| key.compare(a, b, now))?;
        let total = match parameters.cid {
            // `total` counts all connections in this state, not only the requested one. But it
            // tells one account nothing about the others.
            Some(_) if parameters.account.is_none() => {
                let closed_max = request.config.options.monitoring.closed_max as u64;
                count_connections(&shards.stats()?, parameters.state, closed_max)
            }
            _ => count,
        };
        if parameters.subs == Subs::Subjects {
            shards.complete_subjects(shown.iter_mut().collect())?;
        }
        let shown = shown
            .into_iter()
            .map(|conn| ConnInfo::new(request, conn, (parameters.subs, parameters.auth), now));
        let mut connections: Vec<ConnInfo> = shown.collect();
        if parameters.subs == Subs::Detail {
            let open = connections
                .iter_mut()
                .filter(|conn| conn.stop.is_none() && conn.subscriptions > 0);
            let lists = open.map(|conn| (conn.cid, &mut conn.subscriptions_list_detail));
            fill_details(shards, lists.collect())?;
        }
        if parameters.auth {
            fill_certificates(shards, &mut connections)?;
        }
        Ok(Connz {
            server_id: &request.config.info.server_id,
            now: request.time(now),
            num_connections: connections.len(),
            total,
            offset: parameters.window.offset,
            limit: parameters.window.limit,
            connections: Some(connections),
        })
    }
}

/// Adds the certificates of the open TLS connections.
fn fill_certificates(
    shards: &dyn ShardQueries,
    connections: &mut [ConnInfo],
) -> Result<(), ShardUnavailable> {
    let with_tls = connections.iter_mut();
    let with_tls = with_tls.filter(|conn| conn.stop.is_none() && conn.tls_version.is_some());
    let mut by_id: HashMap<u64, &mut ConnInfo> = with_tls.map(|conn| (conn.cid, conn)).collect();
    shards.certificates(by_id.keys().copied().collect(), &mut |(cid, chain)| {
        if let Some(conn) = by_id.get_mut(&cid) {
            conn.tls_peer_certs = chain.iter().map(PeerCertificate::info).collect();
        }
    })
}

/// Returns the connections that the page shows, and the number of all that match its filters.
///
/// # Cost
///
/// Reads every connection, but holds at most `max(2048, 2 * (offset + limit))` of them in memory.
fn select(
    request: &Request<'_>,
    parameters: Parameters,
    order: impl Fn(&ConnSnapshot, &ConnSnapshot) -> Ordering,
) -> Result<(Vec<ConnSnapshot>, u64), ShardUnavailable> {
    let (window, user) = (parameters.window, request.query.text("user"));
    let candidates_max = window.end().saturating_mul(2).max(CANDIDATES_MIN);
    let mut candidates: Vec<ConnSnapshot> = Vec::new();
    // A connection that closes or moves between two queries would otherwise be listed twice.
    let mut seen = HashSet::new();
    let subscribers = subscribers(request, parameters.account)?;
    let device = request.query.text("mqtt_client");
    for closed in [false, true] {
        if !parameters.state.includes(closed) {
            continue;
        }
        let oldest = if closed {
            oldest_closed(request)?
        } else {
            None
        };
        let query = ConnQuery {
            closed,
            cid: parameters.cid,
            account: parameters.account,
            subjects: parameters.subs == Subs::Subjects
                || closed && parameters.subs == Subs::Detail,
            measure_rtt: !closed,
            ..ConnQuery::default()
        };
        request.pages.shards.connections(query, &mut |conn| {
            let is_wanted = user.is_none_or(|user| user == conn.user.as_bytes())
                && device.is_none_or(|id| id == client_id(&conn).as_bytes())
                && closing(&conn) >= oldest
                && subscribers
                    .as_ref()
                    .is_none_or(|ids| ids.contains(&conn.cid));
            if is_wanted && seen.insert(conn.cid) {
                candidates.push(conn);
            }
            if candidates.len() >= candidates_max {
                candidates.sort_unstable_by(&order);
                candidates.truncate(window.end());
            }
        })?;
    }
    candidates.sort_unstable_by(&order);
    candidates.truncate(window.end());
    candidates.drain(..window.start().min(candidates.len()));
    Ok((candidates, seen.len() as u64))
}

/// Returns the client id of a device, or an empty text.
pub fn client_id(conn: &ConnSnapshot) -> &str {
    match conn.kind {
        PortKind::Mqtt => &conn.name,
        _ => "",
    }
}

/// Returns the ids of the connections in `account` with a subscription that overlaps the parameter
/// `filter_subject`, or `None` without that parameter.
fn subscribers(
    request: &Request<'_>,
    account: Option<AccountId>,
) -> Result<Option<HashSet<u64>>, ShardUnavailable> {
    let Some(filter) = request.query.text("filter_subject") else {
        return Ok(None);
    };
    let mut ids = HashSet::new();
    request.pages.shards.subscriptions(&mut |sub| {
        if Some(sub.account) == account && intersection(filter, &sub.subject).is_some() {
            ids.insert(sub.cid);
        }
        ControlFlow::Continue(())
    })?;
    Ok(Some(ids))
}

/// Returns the name of the account of a connection, if it has logged in and accounts are
/// configured.
pub(super) fn account_name<'a>(request: &Request<'_>, conn: &'a ConnSnapshot) -> Option<&'a str> {
    conn.account
        .name()
        .filter(|_| request.config.accounts.is_configured())
}

/// Returns the position of a connection in the order of closing, or `None` if it is open.
fn closing(conn: &ConnSnapshot) -> Option<(Time, u64)> {
    conn.stop.map(|(at, _)| (at, conn.cid))
}

/// Returns the [`closing`] of the oldest connection within `max_closed_clients`, or `None` if the
/// shards together keep no more than that.
fn oldest_closed(request: &Request<'_>) -> Result<Option<(Time, u64)>, ShardUnavailable> {
    let (shards, max) = (
        &request.pages.shards,
        request.config.options.monitoring.closed_max,
    );
    if sum(&shards.stats()?, |r| r.engine.closed) <= max as u64 {
        return Ok(None);
    }
    let query = ConnQuery {
        closed: true,
        ..ConnQuery::default()
    };
    let mut all = Vec::new();
    shards.connections(query, &mut |conn| all.extend(closing(&conn)))?;
    all.sort_unstable();
    Ok(all.get(all.len().saturating_sub(max)).copied())
}

/// Returns how a client is connected, in the words of nats-server 2.x.
pub fn type_name(conn: &ConnSnapshot) -> &'static str {
    conn.kind.client_type()
}

/// Returns the TLS version and the cipher suite of a connection, or `None` without TLS.
pub(super) fn tls_names(conn: &ConnSnapshot) -> Option<(&'static str, String)> {
    describe_suite(conn.encryption?.suite)
}

fn count_connections(reports: &[ShardReport], state: State, closed_max: u64) -> u64 {
    let (open, closed) = (
        sum(reports, |r| r.engine.connections + r.engine.leaves),
        sum(reports, |r| r.engine.closed).min(closed_max),
    );
    match state {
        State::Open => open,
        State::Closed => closed,
        State::All => open.saturating_add(closed),
    }
}

impl ConnInfo {
    /// Describes a connection without its login and its subjects.
    pub(super) fn plain(request: &Request<'_>, conn: ConnSnapshot) -> Self {
        ConnInfo::new(
            request,
            conn,
            (Subs::Count, false),
            request.pages.clock.now(),
        )
    }

    fn new(
        request: &Request<'_>,
        conn: ConnSnapshot,
        (subs, auth): (Subs, bool),
        now: Time,
    ) -> Self {
        let (tls_version, tls_cipher_suite) = tls_names(&conn).unzip();
        let subjects = conn.subjects.iter();
        let subjects = subjects.map(|subject| String::from_utf8_lossy(subject).into_owned());
        let (subscriptions_list, subscriptions_list_detail) = match subs {
            Subs::Detail => (
                Vec::new(),
                subjects
                    .map(|s| SubInfo::of_subject(s, None, conn.cid))
                    .collect(),
            ),
            Subs::Count | Subs::Subjects => (subjects.collect(), Vec::new()),
        };
        let account = account_name(request, &conn).filter(|_| auth);
        let account = account.map(str::to_owned);
        let time = |at| request.time(at);
        let end = conn.stop.map_or(now, |(at, _)| at);
        ConnInfo {
            cid: conn.cid,
            kind: conn.kind.peer_name(),
            r#type: type_name(&conn),
            ip: conn.ip.to_string(),
            port: conn.port,
            start: time(conn.start),
            last_activity: time(conn.last_activity),
            stop: conn.stop.map(|(at, _)| time(at)),
            reason: conn.stop.map(|(_, why)| reason_text(conn.kind, why)),
            rtt: conn.rtt.map(format::rtt),
            uptime: format::uptime(end.since(conn.start)),
            idle: format::uptime(end.since(conn.last_activity)),
            pending_bytes: conn.pending_bytes,
            in_msgs: conn.in_msgs,
            out_msgs: conn.out_msgs,
            in_bytes: conn.in_bytes,
            out_bytes: conn.out_bytes,
            stalls: conn.stalls,
            subscriptions: conn.subscriptions,
            mqtt_client: client_id(&conn).into(),
            name: conn.name,
            lang: conn.lang,
            version: conn.version,
            tls_version,
            tls_cipher_suite,
            tls_peer_certs: Vec::new(),
            tls_first: conn.encryption.is_some_and(|tls| tls.is_first),
            authorized_user: if auth { conn.user } else { Box::default() },
            name_tag: account
                .as_ref()
                .map(|it| request.config.accounts.name_tag(it).to_owned()),
            origin: conn.origin.filter(|_| auth).map(|it| it.shown()),
            account,
            subscriptions_list,
            subscriptions_list_detail,
            shard: conn.shard,
        }
    }
}

/// Returns why a connection has ended. Devices have no texts of gnatsd 1.2.0 to keep.
fn reason_text(kind: PortKind, reason: CloseReason) -> String {
    match (kind, reason) {
        (PortKind::Mqtt, CloseReason::ClientClosed) => "Client Closed".to_owned(),
        _ => reason.to_string(),
    }
}

// serde passes fields by reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
pub(super) fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests;
