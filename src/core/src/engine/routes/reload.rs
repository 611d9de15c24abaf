//! Applies changed options of the cluster to the routes that are already open.
//!
//! A route stays open if the change does not concern it. The other servers learn about the changes
//! through another INFO. gnatsd 1.2 and 1.3 do not accept a second INFO, so their routes are
//! reopened if they need to learn of the change. So are the routes to all Go servers if the
//! addresses for clients change, because these servers read them only in the first INFO.

use super::session::Stage;
use super::{Engine, Routes};
use crate::client::CloseReason;
use crate::engine::{Edge, EngineConfig, Level};
use crate::interest::{ConnKey, SubId};
use crate::proto::route::RouteInfo;
use crate::time::Time;

impl Routes {
    /// Replaces the INFO sent to peers. Without a configured cluster name, the present one stays.
    fn update_info(&mut self, info: &RouteInfo, now: Time) {
        let mut info = info.clone();
        self.has_configured_name = !info.cluster_dynamic && !info.cluster.is_empty();
        if !self.has_configured_name {
            info.cluster.clone_from(&self.info.cluster);
            info.cluster_dynamic = self.info.cluster_dynamic;
        }
        if self.info == info {
            return;
        }
        let has_new_urls = self.info.connect_urls != info.connect_urls && !info.ldm;
        let has_new_pool = self.info.route_pool_size != info.route_pool_size;
        let is_outdated = |peer: &RouteInfo| has_new_urls || has_new_pool && peer.pool_size() > 0;
        let reopened = self.mesh.reopen(&info, is_outdated, now);
        self.removed
            .extend(reopened.into_iter().map(|key| (key, None)));
        self.info = info;
        self.mark_info_changed();
    }
}

impl Engine {
    /// Applies the configuration changes that are common to all routes. Individual routes are
    /// updated later by [`update_route`](Self::update_route).
    pub(in crate::engine) fn reconfigure_routes(&mut self, new: &EngineConfig) {
        let (Some(routes), Some(old), Some(new)) =
            (&mut self.routes, &self.config.cluster, &new.cluster)
        else {
            return;
        };
        if old.mesh != new.mesh {
            let removed = routes.mesh.configure(new.mesh.clone(), self.now);
            routes
                .removed
                .extend(removed.into_iter().map(|(key, url)| (key, Some(url))));
        }
        routes.update_info(&new.info, self.now);
        if old.import != new.import
            && let Some(clients) = self.interest.clients()
        {
            clients.set_import(new.import.clone());
            routes.has_more_to_announce = true;
        }
        if old.export != new.export {
            routes.export_revision = self.updates.revision;
        }
    }

    /// Updates a route from configuration revision `old_revision` to the current one.
    pub(in crate::engine) fn update_route(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        old_revision: u32,
    ) {
        let Some(routes) = &self.routes else {
            return;
        };
        let Some(session) = routes.sessions.get(&key.0) else {
            return;
        };
        let has_new_export = old_revision < routes.export_revision;
        let is_registered = session.stage == Stage::Registered;
        // This server may have ignored subscriptions that it accepts now.
        if has_new_export && is_registered && !session.accepts_updates {
            return self.end(edge, key, CloseReason::RouteRemoved);
        }
        // Only a server that has connected to this one sends credentials.
        if session.dial.is_none() {
            self.update_login(edge, key);
        }
        if has_new_export {
            self.review_subscriptions(key);
        }
    }

    /// Removes a peer server's subscription if the export permissions no longer allow it. Returns
    /// `true` if it was kept.
    pub(in crate::engine) fn review_route_subscription(&mut self, key: ConnKey, id: SubId) -> bool {
        let sub = self.interest.sub(id);
        let is_allowed = self.may_export(sub.subject(), sub.queue());
        if is_allowed {
            let filter = self.export_filter(sub.subject(), sub.queue());
            self.interest.set_filter(id, filter);
        } else if let Some(connection) = self.connections.find_mut(key) {
            self.interest.remove(&mut connection.subs, id);
        }
        is_allowed
    }

    /// Closes the routes to servers that are no longer configured, and those to open again.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    pub(super) fn close_removed_routes(&mut self, edge: &mut impl Edge) {
        let Some(routes) = &mut self.routes else {
            return;
        };
        for (key, url) in std::mem::take(&mut routes.removed) {
            let is_main = self
                .route_session(key)
                .is_some_and(|session| session.is_main);
            if let Some(url) = url.filter(|_| is_main) {
                self.log
                    .add_plain(Level::Info, format_args!("Removed route {url}"));
            }
            self.end(edge, key, CloseReason::RouteRemoved);
        }
    }

    /// Sends the changed INFO to all servers that accept INFO updates.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    pub(super) fn send_changed_info(&mut self) {
        let Some(routes) = &mut self.routes else {
            return;
        };
        if !std::mem::take(&mut routes.is_info_changed) {
            return;
        }
        let (line, revision) = (routes.info.line(), routes.info_revision);
        let mut outdated = Vec::new();
        for (&key, session) in &mut routes.sessions {
            if session.is_main
                && session.accepts_updates
                && session.greeted.is_some_and(|greeted| greeted < revision)
            {
                session.greeted = Some(revision);
                outdated.push(ConnKey(key));
            }
        }
        for key in outdated {
            self.enqueue(key, &line);
        }
    }
}
