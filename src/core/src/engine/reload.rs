//! Switches a shard to new options. `connections/reload.rs` applies them to the open connections.

use std::sync::Arc;

use super::leaves::Leaves;
use super::parts::Parts;
use super::subject_sample::SubjectSample;
use super::{Edge, Engine, EngineConfig};
use crate::time::Time;

impl Engine {
    /// Replaces the options. They apply to new connections at once, and to the open ones over the
    /// next few turns.
    ///
    /// This affects a single shard. A server uses [`Edge::take_config`] to switch all shards
    /// together.
    pub fn reconfigure(&mut self, config: Arc<EngineConfig>, now: Time) {
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        cx.now = now;
        connections.begin_reload(cx, &config);
        if let Some(routes) = &mut self.routes {
            routes.reconfigure(&mut self.parts, &config);
            if self.leaves.is_none() && config.leaves.is_some() {
                let leaves = self.leaves.insert(Leaves::new(&mut self.parts, self.seed));
                // A spare shard must first learn the interest of the others.
                if config.cluster.is_some() {
                    leaves.start();
                }
            }
        }
        if let Some(leaves) = &mut self.leaves {
            leaves.reconfigure(&mut self.parts, &config);
        }
        if let Some(gateways) = &mut self.gateways {
            gateways.reconfigure(&mut self.parts, &config);
        }
        self.imports.follow_accounts(&config.accounts);
        let cx = &mut self.parts.cx;
        (cx.log.config, cx.log.is_busy) = (Arc::clone(&config), true);
        if config.samples_subjects != cx.config.samples_subjects {
            cx.subjects = SubjectSample::new(config.samples_subjects, cx.stats.in_msgs, now);
        }
        cx.config = config;
        cx.plan_next_pick();
    }

    /// Begins to work with the [spare shard](super::Setup::cluster_shard), which now runs. All
    /// other shards must do so between the same two halts. It may connect to servers when each of
    /// them [has announced](Self::has_announced) its interest.
    pub fn join_spare(&mut self) {
        debug_assert!(!self.is_moving(), "a shard joins in a halt");
        let Parts {
            connections,
            interest,
            peers,
            ..
        } = &mut self.parts;
        peers.join_spare();
        interest.introduce(|key| &connections[key].subs);
    }

    /// Returns whether all changes of interest are on their way to the other shards.
    pub fn has_announced(&mut self) -> bool {
        let interest = &mut self.parts.interest;
        interest.pending_changes() + interest.outgoing_len() == 0
            && interest.client_changes().is_none_or(|it| it.is_empty())
    }

    /// Returns whether new options are still being applied to open connections. Connections that
    /// wait for the check of a password do not count.
    #[inline]
    pub fn is_reconfiguring(&self) -> bool {
        self.parts.connections.is_reloading()
    }

    /// Returns whether the options are in effect for all connections, and for the interest that
    /// other servers have announced in new accounts.
    pub fn is_configured(&self) -> bool {
        !self.is_reconfiguring()
            && self.routes.as_ref().is_none_or(|it| !it.is_recalling())
            && self.gateways.as_ref().is_none_or(|it| !it.is_recalling())
    }

    /// Switches to the options that [`Edge::take_config`] returns, if any.
    ///
    /// The engine does this itself before it handles input and messages. Call it before accepting a
    /// connection, because the client may already know about the change.
    ///
    /// # Cost
    /// Constant for each reload since the last call.
    #[inline]
    pub fn poll_config(&mut self, edge: &mut impl Edge, now: Time) {
        while let Some(config) = edge.take_config() {
            self.reconfigure(config, now);
        }
        if self.is_reconfiguring()
            && let Some(routes) = &mut self.routes
        {
            routes.update_all(&mut self.parts, edge);
            if let Some(leaves) = &mut self.leaves {
                leaves.update_all(&mut self.parts, edge);
            }
        }
    }
}
