//! Name of the cluster.
//!
//! A server without a configured name adopts that of another server. It never invents one, because
//! nats-server would close all of its routes if the invented name won. A name that nats-server has
//! invented is *dynamic*. It gives way to a configured name, or to a greater dynamic one.

use super::Routes;
use crate::interest::ConnKey;
use crate::quote::Printable;

/// Maximum length in bytes of a name that the server adopts. It must fit into CONNECT.
const NAME_BYTES_MAX: usize = 1024;

impl Routes {
    /// Returns the name under which hubs know this cluster. All members must use the same one, so
    /// the lowest id of a member stands in for a missing name.
    ///
    /// # Cost
    /// Linear in the number of connections if the cluster has no name.
    pub(crate) fn origin(&self) -> &str {
        if !self.info.cluster.is_empty() {
            return &self.info.cluster;
        }
        let members = self
            .sessions
            .keys()
            .filter_map(|&key| self.mesh.info(ConnKey(key)));
        members
            .map(|info| &*info.server_id)
            .fold(&self.info.server_id, Ord::min)
    }

    /// Returns the error message if the cluster name of a peer conflicts with the local one.
    pub(super) fn name_conflict(&self, name: &str, is_dynamic: bool) -> Option<String> {
        let own = &self.info.cluster;
        let are_fixed =
            !(self.info.cluster_dynamic || is_dynamic || own.is_empty() || name.is_empty());
        (are_fixed && own != name).then(|| {
            let (name, own) = (Printable(name.as_bytes()), Printable(own.as_bytes()));
            format!("Rejecting connection, cluster name \"{name}\" does not match \"{own}\"")
        })
    }

    /// Adopts the cluster name of a peer if it is better than the local one. The members are told.
    pub(super) fn adopt_name(&mut self, name: &str, is_dynamic: bool) {
        let is_better = !is_dynamic || *name > *self.info.cluster;
        if self.info.cluster_dynamic && is_better && is_usable(name) {
            name.clone_into(&mut self.info.cluster);
            self.info.cluster_dynamic = is_dynamic;
            self.mark_info_changed();
        }
    }

    /// Follows a member that a reload has given another cluster name, unless the local name is
    /// configured. The members are not told, or two new names could pass between them forever.
    pub(super) fn follow_renaming(&mut self, name: &str, is_dynamic: bool) {
        self.adopt_name(name, is_dynamic);
        if !self.has_configured_name && !is_dynamic && is_usable(name) {
            name.clone_into(&mut self.info.cluster);
        }
    }

    /// Lets an adopted name give way to others when the last member has left. The cluster may have
    /// another name when it returns.
    pub(super) fn release_name(&mut self) {
        if !self.has_configured_name && self.mesh.is_empty() {
            self.info.cluster_dynamic = true;
        }
    }
}

/// Returns whether nats-server accepts `name` as the name of a cluster.
fn is_usable(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name != "_"
}
