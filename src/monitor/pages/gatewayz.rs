//! `/gatewayz`: the connections with other clusters. The fields are those of nats-server 2.15.

use std::collections::BTreeMap;

use gnatsd_core::engine::snapshot::{
    ClusterSnapshot, ConnSnapshot, GatewayInterest, GatewaySnapshot, GatewaysSnapshot, Traffic,
};
use gnatsd_core::port::PortKind;
use serde::Serialize;

use super::connz::{ConnInfo, is_zero};
use super::subsz::{SubInfo, Subs};
use super::{Content, PageError, Request};
use crate::monitor::http::Effort;
use crate::monitor::query::Query;
use crate::monitor::survey::Usage;

/// Content of the `/gatewayz` page.
#[derive(Serialize)]
struct Gatewayz<'a> {
    server_id: &'a str,
    now: String,
    #[serde(flatten)]
    own: Option<OwnPort<'a>>,
    outbound_gateways: BTreeMap<String, GatewayInfo>,
    inbound_gateways: BTreeMap<String, Vec<GatewayInfo>>,
}

/// Name of this cluster, and the address on which this server accepts the others.
#[derive(Serialize)]
struct OwnPort<'a> {
    name: &'a str,
    host: &'a str,
    port: u16,
}

/// Details of one gateway connection.
#[derive(Serialize)]
struct GatewayInfo {
    /// Whether this is the outbound connection to a listed cluster.
    configured: bool,
    connection: ConnInfo,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    accounts: Vec<AccountInfo>,
}

/// Interest of another cluster in one account.
#[derive(Serialize)]
struct AccountInfo {
    name: String,
    interest_mode: &'static str,
    #[serde(skip_serializing_if = "is_zero")]
    num_subs: u64,
    #[serde(skip_serializing_if = "is_zero")]
    num_queue_subs: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list_detail: Vec<SubInfo>,
}

impl AccountInfo {
    fn new(interest: GatewayInterest, subs: Subs, cid: u64) -> Self {
        let all = interest.subjects.into_iter();
        let detail = |(subject, queue)| SubInfo::of_subject(subject, queue, cid);
        let (subscriptions_list, subscriptions_list_detail) = match subs {
            Subs::Count => Default::default(),
            Subs::Subjects => (all.map(|(subject, _)| subject).collect(), Vec::new()),
            Subs::Detail => (Vec::new(), all.map(detail).collect()),
        };
        AccountInfo {
            name: interest.name,
            interest_mode: "Interest-Only",
            num_subs: interest.subscriptions,
            num_queue_subs: interest.queue_groups,
            subscriptions_list,
            subscriptions_list_detail,
        }
    }
}

/// Returns the work that the page needs with these parameters.
pub(super) fn effort(query: &Query) -> Effort {
    let accounts = query.text("accs").or(query.text("acc_name"));
    accounts.map_or(Effort::Query, |_| Effort::List)
}

/// Creates the `/gatewayz` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    let (query, config) = (request.query, &request.config);
    let subs = Subs::parse(query)?;
    let with_accounts = query.boolean("accs")? || query.text("acc_name").is_some();
    let is_wanted = |filter, name: &str| query.text(filter).is_none_or(|it| it == name.as_bytes());
    let mut state = request.gateways(with_accounts)?;
    state
        .connections
        .retain(|it| is_wanted("gw_name", &it.cluster));
    state
        .connections
        .sort_unstable_by_key(|it| it.connection.cid);
    let address = config.options.address(PortKind::Gateway);
    let own = address.zip(config.ports.get(PortKind::Gateway));
    let mut page = Gatewayz {
        server_id: &config.info.server_id,
        now: request.now(),
        own: own.map(|(address, port)| OwnPort {
            name: &config.info.cluster,
            host: address.host,
            port: port.number,
        }),
        outbound_gateways: BTreeMap::new(),
        inbound_gateways: BTreeMap::new(),
    };
    for gateway in state.connections {
        let cid = gateway.connection.cid;
        let info = GatewayInfo {
            configured: is_configured(&state.clusters, &gateway),
            connection: ConnInfo::plain(request, gateway.connection),
            accounts: (gateway.accounts.into_iter())
                .filter(|it| is_wanted("acc_name", &it.name))
                .map(|it| AccountInfo::new(it, subs, cid))
                .collect(),
        };
        match gateway.is_outbound {
            true => drop(page.outbound_gateways.insert(gateway.cluster, info)),
            false => page
                .inbound_gateways
                .entry(gateway.cluster)
                .or_default()
                .push(info),
        }
    }
    request.json(&page)
}

/// Returns whether `gateway` is the outbound connection to a listed one of the `clusters`.
pub(super) fn is_configured(clusters: &[ClusterSnapshot], gateway: &GatewaySnapshot) -> bool {
    let mut listed = clusters.iter().filter(|it| it.is_listed());
    gateway.is_outbound && listed.any(|it| it.name == gateway.cluster)
}

/// State of another cluster, with the sums over its connections.
pub(super) struct ClusterUsage<'a> {
    pub(super) cluster: &'a ClusterSnapshot,
    pub(super) outbound: Option<&'a ConnSnapshot>,
    pub(super) inbound_count: usize,
    /// Figures of the open connections in both directions.
    pub(super) usage: Usage,
}

/// Returns the other clusters, ordered by name.
pub(super) fn cluster_usages(state: &GatewaysSnapshot) -> Vec<ClusterUsage<'_>> {
    let mut clusters = BTreeMap::from_iter(state.clusters.iter().map(|cluster| {
        let unused = ClusterUsage {
            cluster,
            outbound: None,
            inbound_count: 0,
            usage: Usage::default(),
        };
        (&cluster.name, unused)
    }));
    for gateway in &state.connections {
        let (Some(sum), conn) = (clusters.get_mut(&gateway.cluster), &gateway.connection) else {
            continue;
        };
        match gateway.is_outbound {
            true => sum.outbound = Some(conn),
            false => sum.inbound_count += 1,
        }
        sum.usage.add(&Usage {
            traffic: Traffic {
                in_msgs: conn.in_msgs,
                in_bytes: conn.in_bytes,
                out_msgs: conn.out_msgs,
                out_bytes: conn.out_bytes,
            },
            connections: 1,
            subscriptions: conn.subscriptions,
            pending_bytes: conn.pending_bytes,
            rtt: conn.rtt.filter(|_| gateway.is_outbound),
            ..Usage::default()
        });
    }
    clusters.into_values().collect()
}

#[cfg(test)]
mod tests {
    //! The expected texts are responses of nats-server 2.15.3 without indentation.

    use crate::monitor::tests::{FakeShards, compact, get, serve};

    #[test]
    fn responses_are_those_of_a_server_without_the_services() {
        let (addr, _) = serve(FakeShards::default());
        let gatewayz = r#"{"server_id":_,"now":_,"outbound_gateways":{},"inbound_gateways":{}}"#;
        let leafz = r#"{"server_id":_,"now":_,"leafnodes":0,"leafs":[]}"#;
        let jsz = "{\"memory\":0,\"storage\":0,\"reserved_memory\":0,\"reserved_storage\":0,\"accounts\":0,\
            \"ha_assets\":0,\"api\":{\"level\":0,\"total\":0,\"errors\":0},\"server_id\":_,\"now\":_,\
            \"disabled\":true,\"config\":{\"max_memory\":0,\"max_storage\":0},\"streams\":0,\"consumers\":0,\
            \"messages\":0,\"bytes\":0,\"total\":0}";
        for (path, want) in [
            ("/gatewayz", gatewayz),
            (
                "/gatewayz?accs=1&subs=Detail&gw_name=A&acc_name=b",
                gatewayz,
            ),
            ("/leafz", leafz),
            ("/leafz?subs=1&acc=$G", leafz),
            ("/jsz", jsz),
            (
                "/jsz?accounts=1&streams=1&consumers=1&config=1&raft=1&acc=$G",
                jsz,
            ),
        ] {
            let (status, kind, body) = get(addr, path);
            assert_eq!((status, kind.as_str()), (200, "application/json"), "{path}");
            assert_eq!(compact(&body), want, "{path}");
        }
    }

    #[test]
    fn first_invalid_parameter_is_reported() {
        let (addr, _) = serve(FakeShards::default());
        let boolean = |name| {
            format!(
                "Error decoding boolean for '{name}': strconv.ParseBool: parsing \"x\": invalid syntax"
            )
        };
        for (path, want) in [
            ("/gatewayz?subs=x&accs=x", boolean("subs")),
            ("/gatewayz?accs=x", boolean("accs")),
            ("/leafz?subs=x", boolean("subs")),
            ("/jsz?accounts=x&limit=x", boolean("accounts")),
            ("/jsz?stream-leader-only=x", boolean("stream-leader-only")),
            ("/jsz?leader-only=1", "filtered response: not leader".into()),
        ] {
            let kind = "text/plain; charset=utf-8".to_owned();
            assert_eq!(get(addr, path), (400, kind, want), "{path}");
        }
    }
}
