//! The short statistics that a server publishes in the system account. They have no HTTP path.

use gnatsd_core::engine::snapshot::RouteSnapshot;
use gnatsd_core::time::Time;
use serde::Serialize;
use serde_json::{Map, Value};

use super::accounts::Messages;
use super::figures::ByKind;
use super::gatewayz::{ClusterUsage, cluster_usages};
use super::{Content, PageError, Request, jsz};
use crate::monitor::process;
use crate::monitor::shards::sum;

/// The object `statsz`. Source: nats-server 2.15.
#[derive(Serialize)]
struct Statsz {
    start: String,
    mem: u64,
    cores: usize,
    cpu: f64,
    connections: u64,
    total_connections: u64,
    /// Number of accounts with connections.
    active_accounts: usize,
    subscriptions: u64,
    sent: Messages,
    sent_to_clients: Messages,
    received: Messages,
    received_from_clients: Messages,
    slow_consumers: u64,
    slow_consumer_stats: ByKind,
    stale_connections: u64,
    stale_connection_stats: ByKind,
    stalled_clients: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    routes: Vec<RouteStats>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gateways: Vec<GatewayStats>,
    active_servers: usize,
    gomaxprocs: usize,
    #[serde(skip_serializing_if = "Map::is_empty")]
    jetstream: Map<String, Value>,
}

/// Statistics of one connection to another server.
#[derive(Serialize)]
struct RouteStats {
    rid: u64,
    name: String,
    sent: Messages,
    received: Messages,
    pending: u64,
}

impl From<RouteSnapshot> for RouteStats {
    fn from(route: RouteSnapshot) -> Self {
        let conn = route.connection;
        RouteStats {
            rid: conn.cid,
            name: route.remote_name,
            sent: Messages::new(conn.out_msgs, conn.out_bytes),
            received: Messages::new(conn.in_msgs, conn.in_bytes),
            pending: conn.pending_bytes,
        }
    }
}

/// Statistics of the connections with another cluster.
#[derive(Serialize)]
struct GatewayStats {
    gwid: u64,
    name: String,
    sent: Messages,
    received: Messages,
    inbound_connections: usize,
}

impl GatewayStats {
    /// Returns `None` for a cluster without an outbound connection.
    fn new(of: ClusterUsage<'_>) -> Option<Self> {
        let traffic = of.usage.traffic;
        Some(GatewayStats {
            gwid: of.outbound?.cid,
            name: of.cluster.name.clone(),
            sent: Messages::new(traffic.out_msgs, traffic.out_bytes),
            received: Messages::new(traffic.in_msgs, traffic.in_bytes),
            inbound_connections: of.inbound_count,
        })
    }
}

/// Creates the statistics of a server that knows `active_servers`, including itself.
pub(super) fn page(request: &Request<'_>, active_servers: usize) -> Result<Content, PageError> {
    let (pages, config) = (request.pages, &request.config);
    let all = pages.shards.stats()?;
    let clients: Vec<_> = all.iter().filter(|r| !r.owns_routes).copied().collect();
    let routes = match config.route_port() {
        Some(_) => pages.shards.routes()?.open,
        None => Vec::new(),
    };
    let sent = |of| {
        Messages::new(
            sum(of, |r| r.engine.out_msgs),
            sum(of, |r| r.engine.out_bytes),
        )
    };
    let received = |of| {
        Messages::new(
            sum(of, |r| r.engine.in_msgs),
            sum(of, |r| r.engine.in_bytes),
        )
    };
    let cpu = pages.history().cpu_percent();
    request.json(&Statsz {
        start: request.time(Time::ZERO),
        mem: process::resident_bytes(),
        cores: pages.cores,
        cpu,
        connections: sum(&all, |r| r.engine.connections),
        total_connections: sum(&all, |r| r.engine.connections_total),
        active_accounts: config
            .accounts
            .iter()
            .filter(|it| it.seats().here() + it.leaf_seats().here() > 0)
            .count(),
        subscriptions: sum(&all, |r| r.engine.interest.subscriptions),
        sent: sent(&all),
        sent_to_clients: sent(&clients),
        received: received(&all),
        received_from_clients: received(&clients),
        slow_consumers: sum(&all, |r| r.engine.slow_consumers),
        slow_consumer_stats: ByKind::slow_consumers(&all),
        stale_connections: sum(&all, |r| r.engine.stale_connections),
        stale_connection_stats: ByKind::stale_connections(&all),
        stalled_clients: sum(&all, |r| r.engine.stalled_clients),
        routes: routes.into_iter().map(RouteStats::from).collect(),
        gateways: cluster_usages(&request.gateways(false)?)
            .into_iter()
            .filter_map(GatewayStats::new)
            .collect(),
        active_servers,
        gomaxprocs: clients.len(),
        jetstream: jsz::summary(pages),
    })
}
