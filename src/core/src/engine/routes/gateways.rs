//! What the gateways of this server must know about the members of its cluster.

use std::mem;

use super::Routes;
use super::session::Stage;
use crate::engine::parts::Parts;
use crate::interest::ConnKey;
use crate::link::members::OtherCluster;
use crate::proto::gateway::GatewayInfo;
use crate::proto::route::RouteInfo;

/// State that routes and gateways exchange.
#[derive(Debug, Default)]
pub(super) struct ForGateways {
    /// Whether a member has joined, changed or left since the gateways have looked.
    pub(super) has_new_members: bool,
    /// What members have said about other clusters in this turn.
    reports: Vec<GatewayInfo>,
    /// The other clusters, as the streams must see them.
    pub(super) clusters: Vec<OtherCluster>,
}

impl Routes {
    /// Keeps the INFO in which a member reports another cluster.
    pub(super) fn note_cluster_report(&mut self, parts: &Parts, key: ConnKey, json: &[u8]) {
        if parts.cx.config.gateway.is_some() && self.session(key).stage == Stage::Registered {
            let report = GatewayInfo::parse(json).ok();
            self.for_gateways.reports.extend(report);
        }
    }

    /// Returns whether the members may have changed since the last call, and their new reports.
    pub(crate) fn take_gateway_news(&mut self) -> (bool, Vec<GatewayInfo>) {
        let news = &mut self.for_gateways;
        (
            mem::take(&mut news.has_new_members),
            mem::take(&mut news.reports),
        )
    }

    /// Returns the members that have a port for gateways, each with its main connection.
    pub(crate) fn gateway_members(&self) -> impl Iterator<Item = (ConnKey, &RouteInfo)> {
        let main = self.sessions.iter().filter(|(_, it)| it.is_main);
        main.filter_map(|(&key, _)| Some((ConnKey(key), self.mesh.info(ConnKey(key))?)))
            .filter(|(_, info)| !info.gateway_url.is_empty())
    }

    /// Returns the connection that carries an `account` to the member on the route `main`.
    pub(crate) fn carrier(&self, main: ConnKey, account: &str) -> Option<ConnKey> {
        let carries = |key: &ConnKey| {
            let session = self.sessions.get(&key.0);
            session.is_some_and(|it| it.carried.word(account).is_some())
        };
        self.mesh.connections(main).into_iter().find(carries)
    }

    /// Replaces the other clusters in the view of the streams.
    pub(crate) fn set_other_clusters(&mut self, clusters: Vec<OtherCluster>) {
        if self.for_gateways.clusters != clusters {
            self.for_gateways.clusters = clusters;
            self.mark_members_changed();
        }
    }
}
