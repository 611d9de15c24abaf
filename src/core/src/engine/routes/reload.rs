//! Applies changed options of the cluster to the routes that are already open.
//!
//! A route stays open if the change does not concern it. The other servers learn about the changes
//! through another INFO. gnatsd 1.2 and 1.3 do not accept a second INFO, so their routes are
//! reopened if they need to learn of the change. So are the routes to all Go servers if the
//! addresses for clients change, because these servers read them only in the first INFO.

use super::Routes;
use super::accounts::mesh_config;
use super::session::Stage;
use crate::client::CloseReason;
use crate::engine::parts::Parts;
use crate::engine::servers::{count_system, end};
use crate::engine::{Edge, EngineConfig, Level};
use crate::interest::ConnKey;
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
        if let Some((new, old)) = info.channels.as_mut().zip(self.info.channels.as_ref()) {
            new.cluster = old.cluster;
        }
        if self.info == info {
            return;
        }
        let has_new_urls = !info.ldm
            && (self.info.connect_urls != info.connect_urls
                || self.info.leafnode_urls != info.leafnode_urls
                || self.info.ws_connect_urls != info.ws_connect_urls);
        let has_new_pool = self.info.route_pool_size != info.route_pool_size;
        let is_outdated = |peer: &RouteInfo| has_new_urls || has_new_pool && peer.pool_size() > 0;
        let reopened = self.mesh.reopen(&info, is_outdated, now);
        self.removed
            .extend(reopened.into_iter().map(|key| (key, None)));
        self.info = info;
        self.mark_info_changed();
    }

    /// Applies what is common to all routes, before the shard switches to the options `new`.
    pub(crate) fn reconfigure(&mut self, parts: &mut Parts, new: &EngineConfig) {
        let mesh =
            mesh_config(new).filter(|new| mesh_config(&parts.cx.config).as_ref() != Some(new));
        self.update_accounts(parts, new);
        let (Some(old), Some(new)) = (&parts.cx.config.cluster, &new.cluster) else {
            return;
        };
        if let Some(mesh) = mesh {
            let removed = self.mesh.configure(mesh, parts.cx.now);
            self.removed
                .extend(removed.into_iter().map(|(key, url)| (key, Some(url))));
        }
        self.update_info(&new.info, parts.cx.now);
        self.mark_members_changed();
        if old.import != new.import
            && let Some(clients) = parts.interest.clients()
        {
            clients.set_import(new.import.clone());
            self.has_more_to_announce = true;
        }
        if old.export != new.export {
            self.export_revision = parts.connections.revision();
        }
        self.update_carried(parts);
    }

    /// Applies the current options to all routes at once.
    ///
    /// # Cost
    /// Linear in the number of other servers, and of their subscriptions if the export permissions
    /// have changed. Only an operator can cause this.
    #[cold]
    pub(crate) fn update_all(&mut self, parts: &mut Parts, edge: &mut impl Edge) {
        for key in parts
            .connections
            .open_keys(|c| c.peer.is_route() && parts.connections.is_outdated(c))
        {
            self.update(parts, edge, key);
        }
    }

    /// Applies the current options to a route if it is outdated.
    pub(crate) fn update(&mut self, parts: &mut Parts, edge: &mut impl Edge, key: ConnKey) {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = parts;
        let Some(old_revision) = connections.begin_update(cx, key) else {
            return;
        };
        let has_new_export = old_revision < self.export_revision;
        let session = self.session(key);
        if has_new_export && session.stage == Stage::Registered && !session.accepts_updates {
            // This server may have ignored subscriptions that it accepts now.
            return end(parts, key, CloseReason::RouteRemoved);
        }
        if has_new_export {
            connections.review_some(cx, interest, key, connections[key].subs.len(), usize::MAX);
        }
        // Only a server that has connected to this one sends credentials.
        if session.dial.is_none() && connections.update_login(cx, interest, edge, key) {
            self.finish_connect(parts, key);
        }
        if has_new_export {
            self.session(key).system_subscriptions = count_system(parts, key, &self.names);
        }
    }

    /// Closes the routes to servers that are no longer configured, and those to open again.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    pub(super) fn close_removed(&mut self, parts: &mut Parts) {
        for (key, url) in std::mem::take(&mut self.removed) {
            if let Some(url) = url.filter(|_| self.session(key).is_main) {
                parts
                    .cx
                    .log
                    .add_plain(Level::Info, format_args!("Removed route {url}"));
            }
            end(parts, key, CloseReason::RouteRemoved);
        }
    }

    /// Sends the changed INFO to all servers that accept another one.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    pub(super) fn send_changed_info(&mut self, parts: &mut Parts) {
        if !std::mem::take(&mut self.is_info_changed) {
            return;
        }
        let (line, revision) = (self.info.line(), self.info_revision);
        for (&key, session) in &mut self.sessions {
            // nats-server stores permissions for each connection, and addresses for each member.
            if (session.is_main || session.stage == Stage::Registered && !self.info.ldm)
                && session.accepts_updates
                && session.greeted.is_some_and(|greeted| greeted < revision)
            {
                session.greeted = Some(revision);
                parts.connections.send(&mut parts.cx, ConnKey(key), &line);
            }
        }
    }
}
