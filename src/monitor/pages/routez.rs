//! `/routez`: the connections to other servers.

use gnatsd_config::ClusterOptions;
use gnatsd_core::engine::snapshot::{RouteSnapshot, SubjectLists};
use gnatsd_core::time::Time;
use gnatsd_edge::shard::control::RouteReport;
use serde::Serialize;

use super::members::{DownRouteInfo, MemberInfo};
use super::subsz::{SubInfo, Subs, fill_details};
use super::{Content, PageError, Request};
use crate::monitor::format;
use crate::monitor::query::Query;

/// Content of the `/routez` page.
#[derive(Serialize)]
struct Routez<'a> {
    server_id: &'a str,
    server_name: &'a str,
    now: String,
    /// Import permissions, which limit the subscriptions that the local server announces to peers.
    #[serde(skip_serializing_if = "Option::is_none")]
    import: Option<SubjectLists>,
    /// Export permissions, which limit the subscriptions that the local server accepts from peers.
    #[serde(skip_serializing_if = "Option::is_none")]
    export: Option<SubjectLists>,
    num_routes: usize,
    /// One entry for each connection. A member with a route pool has several.
    routes: Vec<RouteInfo>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    down_routes: Vec<DownRouteInfo<'a>>,
    /// One entry for each other server, also if it has no route.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    members: Vec<MemberInfo<'a, String>>,
}

/// Details of one route in a `/routez` response. Fields added since gnatsd 1.2.0 follow nats-server
/// 2.x.
#[derive(Serialize)]
struct RouteInfo {
    rid: u64,
    remote_id: String,
    remote_name: String,
    did_solicit: bool,
    is_configured: bool,
    ip: String,
    port: u16,
    start: String,
    last_activity: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    rtt: Option<String>,
    uptime: String,
    idle: String,
    /// The peer's import permissions, which limit the subscriptions it announces.
    #[serde(skip_serializing_if = "Option::is_none")]
    import: Option<SubjectLists>,
    /// The peer's export permissions, which limit the subscriptions it accepts.
    #[serde(skip_serializing_if = "Option::is_none")]
    export: Option<SubjectLists>,
    pending_size: u64,
    in_msgs: u64,
    out_msgs: u64,
    in_bytes: u64,
    out_bytes: u64,
    subscriptions: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list_detail: Vec<SubInfo>,
    /// Always `off`, because this server does not compress routes.
    compression: &'static str,
    /// Account to which the connection is pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    /// Number of connections to the member.
    connections: usize,
}

impl RouteInfo {
    fn new(request: &Request<'_>, route: RouteSnapshot, has_subjects: bool, now: Time) -> Self {
        let connection = route.connection;
        let subjects = connection.subjects.iter();
        let subjects = subjects.map(|subject| String::from_utf8_lossy(subject).into_owned());
        RouteInfo {
            rid: connection.cid,
            remote_id: route.remote_id,
            remote_name: route.remote_name,
            did_solicit: route.is_dialled,
            is_configured: route.is_configured,
            ip: connection.ip.to_string(),
            port: connection.port,
            start: request.time(connection.start),
            last_activity: request.time(connection.last_activity),
            rtt: connection.rtt.map(format::rtt),
            uptime: format::uptime(now.since(connection.start)),
            idle: format::uptime(now.since(connection.last_activity)),
            import: route.import,
            export: route.export,
            pending_size: connection.pending_bytes,
            in_msgs: connection.in_msgs,
            out_msgs: connection.out_msgs,
            in_bytes: connection.in_bytes,
            out_bytes: connection.out_bytes,
            subscriptions: connection.subscriptions,
            subscriptions_list: subjects.filter(|_| has_subjects).collect(),
            subscriptions_list_detail: Vec::new(),
            compression: "off",
            account: route.account,
            connections: route.connection_count,
        }
    }
}

/// Returns whether a `/routez` request counts toward the request statistics in `/varz`. Source:
/// gnatsd 1.2.0.
pub(super) fn is_counted(query: &Query) -> bool {
    Subs::parse(query).is_ok()
}

/// Creates the `/routez` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    let subs = Subs::parse(request.query)?;
    let has_subjects = subs == Subs::Subjects;
    let RouteReport {
        open: mut routes,
        membership,
        ..
    } = request.pages.shards.routes()?;
    routes.sort_by_key(|route| route.connection.cid);
    if has_subjects {
        let connections = routes.iter_mut().map(|route| &mut route.connection);
        request
            .pages
            .shards
            .complete_subjects(connections.collect())?;
    }
    let now = request.pages.clock.now();
    let routes = routes.into_iter();
    let mut routes: Vec<_> = routes
        .map(|route| RouteInfo::new(request, route, has_subjects, now))
        .collect();
    if subs == Subs::Detail {
        let routes = routes.iter_mut();
        let lists = routes.map(|route| (route.rid, &mut route.subscriptions_list_detail));
        fill_details(&*request.pages.shards, lists.collect())?;
    }
    let cluster = request.config.options.cluster.as_ref();
    let members = membership.members.iter();
    let members = members.map(|member| MemberInfo::new(member, |at| request.time(at)));
    request.json(&Routez {
        server_id: &request.config.info.server_id,
        server_name: &request.config.info.server_name,
        now: request.time(now),
        import: cluster.and_then(ClusterOptions::import),
        export: cluster.and_then(ClusterOptions::export),
        num_routes: routes.len(),
        routes,
        down_routes: membership.down_routes.iter().map(Into::into).collect(),
        members: members.collect(),
    })
}

#[cfg(test)]
mod tests {
    use gnatsd_core::engine::snapshot::{RouteSnapshot, SubjectLists};

    use super::RouteReport;
    use crate::monitor::tests::{FakeShards, compact, conn, get, serve};

    #[test]
    fn routes_are_listed() {
        let (addr, _) = serve(FakeShards::default());
        let (status, _, body) = get(addr, "/routez");
        let want = r#"{"server_id":_,"server_name":"n1","now":_,"num_routes":0,"routes":[]}"#;
        assert_eq!((status, compact(&body).as_str()), (200, want));
        let (status, _, body) = get(addr, "/routez?subs=x");
        assert_eq!(status, 400);
        assert!(
            body.starts_with("Error decoding boolean for 'subs'"),
            "{body}"
        );

        let mut connection = conn(7);
        connection.subjects = vec![b"foo".as_slice().into()];
        let (addr, _) = serve(FakeShards {
            routes: RouteReport {
                membership: Default::default(),
                remotes: Vec::new(),
                drops: Vec::new(),
                open: vec![RouteSnapshot {
                    connection,
                    remote_id: "S".into(),
                    remote_name: "N".into(),
                    import: None,
                    export: Some(SubjectLists {
                        allow: vec!["a".into()],
                        deny: Vec::new(),
                    }),
                    is_dialled: true,
                    is_configured: false,
                    connection_count: 1,
                    account: None,
                }],
            },
            ..FakeShards::default()
        });
        for (path, has_list) in [("/routez", false), ("/routez?subs=1", true)] {
            let body = compact(&get(addr, path).2);
            for part in [
                r#""rid":7,"remote_id":"S","remote_name":"N","did_solicit":true,"is_configured":false,"ip":"#,
                r#""export":{"allow":["a"]},"pending_size":"#,
            ] {
                assert!(body.contains(part), "{body}");
            }
            let list = r#""subscriptions_list":["foo"]"#;
            assert_eq!(body.contains(list), has_list, "{body}");
        }
    }
}
