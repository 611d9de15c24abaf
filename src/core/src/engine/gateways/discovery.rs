//! Spreads the addresses of this cluster, and those of the others.
//!
//! Each server reports the clusters that it has reached to its members and to its inbound
//! connections. One entry on one server thus connects everything.

use std::mem;

use super::Gateways;
use crate::engine::parts::Parts;
use crate::engine::routes::Routes;
use crate::gateway::name_hash;
use crate::interest::ConnKey;

impl Gateways {
    /// Learns of clusters from the members, and sends changed addresses on routes and gateways.
    ///
    /// # Cost
    /// After a change of the members or the clusters, linear in the product of their numbers.
    pub(super) fn follow_members(&mut self, parts: &mut Parts, routes: &mut Routes) {
        let (has_new_members, reports) = routes.take_gateway_news();
        for report in reports.iter().filter(|it| it.is_report()) {
            self.clusters
                .hear_of(&report.gateway, &report.gateway_urls, parts.cx.now);
        }
        if has_new_members {
            self.update_members(parts, routes);
        }
        let has_news = mem::take(&mut self.has_news);
        if has_news || has_new_members {
            let lines = self.reports("");
            for &key in self.members.values().filter(|_| !lines.is_empty()) {
                parts.connections.send(&mut parts.cx, key, &lines);
            }
        }
        if has_news {
            for (key, cluster) in self.inbound() {
                parts
                    .connections
                    .send(&mut parts.cx, key, &self.reports(cluster));
            }
        }
    }

    /// Lists the members, and sends their addresses to the inbound connections if they are new.
    ///
    /// # Cost
    /// Linear in the members and in the gateway connections.
    fn update_members(&mut self, parts: &mut Parts, routes: &Routes) {
        let members = routes.gateway_members();
        self.members = members
            .map(|(key, info)| (name_hash(&info.server_id), key))
            .collect();
        let staying = routes.gateway_members().filter(|(_, info)| !info.ldm);
        let mut urls = Vec::from_iter(staying.map(|(_, info)| info.gateway_url.clone()));
        urls.push(self.info().gateway_url.clone());
        urls.sort();
        urls.dedup();
        if self.urls != urls {
            self.urls = urls;
            let line = self.info().line(&self.urls);
            for (key, _) in self.inbound() {
                parts.connections.send(&mut parts.cx, key, &line);
            }
        }
    }

    /// Returns the established inbound connections, each with its cluster.
    fn inbound(&self) -> impl Iterator<Item = (ConnKey, &str)> {
        let inbound = self.sessions.iter().filter(|(_, it)| it.dial().is_none());
        inbound.filter_map(|(&key, it)| Some((key, &*it.peer()?.gateway)))
    }

    /// Returns the reports about all connected clusters but the one of the `receiver`.
    ///
    /// # Cost
    /// Linear in the addresses of the other clusters.
    pub(super) fn reports(&self, receiver: &str) -> Vec<u8> {
        let peers = self
            .outbound
            .values()
            .filter_map(|key| self.sessions[key].peer());
        let others = peers.filter(|it| it.gateway != receiver);
        others
            .flat_map(|it| self.info().report(&it.gateway, &it.gateway_urls))
            .collect()
    }
}
