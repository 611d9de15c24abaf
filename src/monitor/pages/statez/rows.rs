//! Rows of the tables on the start page.

use std::borrow::Cow;
use std::time::Duration;

use gnatsd_core::engine::snapshot::{ConnSnapshot, RemoteSnapshot, Traffic};
use gnatsd_core::port::PortKind;
use serde::Serialize;

use crate::monitor::format::{cut, rounded};
use crate::monitor::history::per_second;
use crate::monitor::pages::Request;
use crate::monitor::pages::connz::{account_name, tls_names, type_name};
use crate::monitor::pages::gatewayz::ClusterUsage;
use crate::monitor::survey::Usage;

/// Traffic per second.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Rates {
    in_msgs_rate: f64,
    out_msgs_rate: f64,
    in_bytes_rate: f64,
    out_bytes_rate: f64,
}

impl Rates {
    pub(super) fn new(traffic: Traffic, time: Duration) -> Self {
        let rate = |count| rounded(per_second(count, time));
        Rates {
            in_msgs_rate: rate(traffic.in_msgs),
            out_msgs_rate: rate(traffic.out_msgs),
            in_bytes_rate: rate(traffic.in_bytes),
            out_bytes_rate: rate(traffic.out_bytes),
        }
    }

    /// Returns the messages per second in both directions.
    pub(super) fn msgs(self) -> f64 {
        self.in_msgs_rate + self.out_msgs_rate
    }
}

/// Figures that connections, users, accounts and routes have in common.
#[derive(Serialize)]
pub(super) struct Flow {
    pending_bytes: u64,
    subscriptions: u64,
    rtt_us: Option<u128>,
    in_msgs: u64,
    out_msgs: u64,
    in_bytes: u64,
    out_bytes: u64,
    #[serde(flatten)]
    pub(super) rates: Rates,
}

/// Row of a user, an account or a route.
#[derive(Serialize)]
pub(super) struct OwnerRow<'a> {
    pub(super) name: Cow<'a, str>,
    /// Name for people, if `name` is a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) label: Option<String>,
    connections: u64,
    /// Address and start of the oldest connection of a route.
    #[serde(flatten)]
    pub(super) link: Option<Link>,
    #[serde(flatten)]
    pub(super) flow: Flow,
}

impl<'a> OwnerRow<'a> {
    pub(super) fn new(name: &'a str, usage: &Usage, rates: Rates) -> Self {
        OwnerRow {
            name: cut(name),
            label: None,
            connections: usage.connections,
            link: None,
            flow: Flow {
                pending_bytes: usage.pending_bytes,
                subscriptions: usage.subscriptions,
                rtt_us: usage.rtt.map(|rtt| rtt.as_micros()),
                in_msgs: usage.traffic.in_msgs,
                out_msgs: usage.traffic.out_msgs,
                in_bytes: usage.traffic.in_bytes,
                out_bytes: usage.traffic.out_bytes,
                rates,
            },
        }
    }
}

/// Address of the peer of a connection, and its start.
#[derive(Serialize)]
pub(super) struct Link {
    ip: String,
    port: u16,
    start: i64,
}

impl Link {
    pub(super) fn new(request: &Request<'_>, conn: &ConnSnapshot) -> Self {
        Link {
            ip: conn.ip.to_string(),
            port: conn.port,
            start: request.millis(conn.start),
        }
    }
}

/// Row of an open leaf connection.
#[derive(Serialize)]
pub(super) struct LeafRow<'a> {
    #[serde(flatten)]
    pub(super) connection: ConnRow<'a>,
    /// Whether the other server is the hub.
    pub(super) is_hub: bool,
}

/// Row of a remote without a connection.
#[derive(Serialize)]
pub(super) struct DownRemoteRow<'a> {
    account: String,
    urls: &'a [String],
    down_ms: u128,
    last_error: Option<Cow<'a, str>>,
}

impl<'a> DownRemoteRow<'a> {
    /// Returns `None` if the remote has its connection.
    pub(super) fn new(request: &Request<'_>, remote: &'a RemoteSnapshot) -> Option<Self> {
        Some(DownRemoteRow {
            account: request.config.accounts.shown(&cut(&remote.account)),
            urls: &remote.urls,
            down_ms: remote.down_for?.as_millis(),
            last_error: remote.last_error.as_deref().map(cut),
        })
    }
}

/// Row of another cluster.
#[derive(Serialize)]
pub(super) struct GatewayRow<'a> {
    #[serde(flatten)]
    owner: OwnerRow<'a>,
    state: &'static str,
    is_listed: bool,
    inbound_count: usize,
    down_ms: Option<u128>,
    last_error: Option<Cow<'a, str>>,
}

impl<'a> GatewayRow<'a> {
    pub(super) fn new(request: &Request<'_>, of: &ClusterUsage<'a>, rates: Rates) -> Self {
        let cluster = of.cluster;
        GatewayRow {
            owner: OwnerRow {
                link: of.outbound.map(|conn| Link::new(request, conn)),
                ..OwnerRow::new(&cluster.name, &of.usage, rates)
            },
            state: match cluster.down_for {
                Some(_) => "down",
                None if cluster.is_silent => "silent",
                None => "up",
            },
            is_listed: cluster.is_listed(),
            inbound_count: of.inbound_count,
            down_ms: cluster.down_for.map(|it| it.as_millis()),
            last_error: cluster.last_error.as_deref().map(cut),
        }
    }
}

/// Returns the type of a connection as its row has it.
pub(super) fn shown_type(conn: &ConnSnapshot) -> &'static str {
    match conn.kind {
        PortKind::Leaf => "leafnode",
        _ => type_name(conn),
    }
}

/// Returns the name for people of a user that appears as its key.
pub(super) fn user_label(conn: &ConnSnapshot) -> Option<String> {
    conn.origin.as_ref()?.shown_user(&conn.user)
}

/// Row of an open or closed connection.
#[derive(Serialize)]
pub(super) struct ConnRow<'a> {
    cid: u64,
    name: Cow<'a, str>,
    user: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    lang: Cow<'a, str>,
    version: Cow<'a, str>,
    r#type: &'static str,
    tls_version: Option<&'static str>,
    #[serde(flatten)]
    link: Link,
    last_activity: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    stalls: u64,
    is_slow: bool,
    #[serde(flatten)]
    flow: Flow,
}

impl<'a> ConnRow<'a> {
    pub(super) fn new(
        request: &Request<'_>,
        conn: &'a ConnSnapshot,
        rates: Rates,
        is_slow: bool,
    ) -> Self {
        ConnRow {
            cid: conn.cid,
            name: cut(&conn.name),
            user: user_label(conn).map_or_else(|| cut(&conn.user), Cow::Owned),
            account: account_name(request, conn).map(|it| request.config.accounts.shown(&cut(it))),
            lang: cut(&conn.lang),
            version: cut(&conn.version),
            r#type: shown_type(conn),
            tls_version: tls_names(conn).map(|(version, _)| version),
            link: Link::new(request, conn),
            last_activity: request.millis(conn.last_activity),
            stop: conn.stop.map(|(at, _)| request.millis(at)),
            reason: conn.stop.map(|(_, reason)| reason.text()),
            stalls: conn.stalls,
            is_slow,
            flow: Flow {
                pending_bytes: conn.pending_bytes,
                subscriptions: conn.subscriptions,
                rtt_us: conn.rtt.map(|rtt| rtt.as_micros()),
                in_msgs: conn.in_msgs,
                out_msgs: conn.out_msgs,
                in_bytes: conn.in_bytes,
                out_bytes: conn.out_bytes,
                rates,
            },
        }
    }
}
