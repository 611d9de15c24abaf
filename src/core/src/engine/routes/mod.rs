//! Routes to other servers.
//!
//! All routes belong to one shard, the *cluster shard*, which has no clients. To the other shards
//! it looks like one more shard with subscriptions: those of the clients of other servers. Messages
//! therefore pass through the same lanes and follow the same rules.
//!
//! ```text
//!   clients -> shard -> lane -> cluster shard -> route -> other server      (to_routes.rs)
//!   other server -> route -> cluster shard -> lane -> shard -> clients      (from_routes.rs)
//! ```
//!
//! Every server has a route to every other one, so that a message needs only one hop. It is sent to
//! another route only for a queue group that has no member left here (`passing.rs`).
//!
//! - `input.rs` parses the operations of other servers.
//! - `session.rs` handles the start of a connection, and `register.rs` the INFO of other servers.
//! - `name.rs` decides about the name of the cluster.
//! - `probe.rs` finds dead routes, and holds duplicates meanwhile.
//! - `dials.rs` handles failed attempts and the end of a route.
//! - `reload.rs` applies changed options to the routes.
//! - The [`Mesh`] decides which routes there are.

mod dials;
mod from_routes;
mod input;
mod name;
mod passing;
mod probe;
mod register;
mod reload;
mod session;
mod to_routes;
mod trace;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::snapshot::RouteSnapshot;
use super::{Edge, Engine, Level, Mutant};
use crate::auth::Secret;
use crate::interest::ConnKey;
use crate::permissions::Permissions;
use crate::proto::route::{RouteInfo, write};
use crate::route::{Address, DownRoute, Mesh, MeshConfig, Task};
use crate::time::Time;
pub use dials::ErrorReports;
use passing::Passing;
use session::Session;
use to_routes::{Receiver, SentLine};
pub(super) use trace::trace_sent;

/// Maximum number of pending bytes to queue on a new route when announcing existing subscriptions.
/// The remaining subscriptions follow as the data is sent.
const ANNOUNCED_AHEAD_BYTES: usize = 64 * 1024;
/// Number of client subjects or subscriptions rechecked per turn after the route permissions
/// change.
const IMPORTS_PER_TURN: u32 = 4096;

/// Configuration for cluster routes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterConfig {
    /// INFO that the local server sends to its peers. Its cluster name is empty if none is
    /// configured.
    pub info: RouteInfo,
    /// Default username and password for route URLs that contain no credentials.
    pub credentials: Option<(String, Secret)>,
    /// Servers to connect to.
    pub mesh: MeshConfig,
    /// Which failed attempts to reach a server are logged as errors.
    pub error_reports: ErrorReports,
    /// Subscribe permissions that select which client subscriptions are announced to other servers.
    /// `None` allows all.
    pub import: Option<Arc<Permissions>>,
    /// Subscribe permissions that select which subscriptions are accepted from other servers.
    /// `None` allows all.
    ///
    /// Messages on denied subjects are also withheld from wildcard subscriptions.
    pub export: Option<Arc<Permissions>>,
}

/// State of all routes to peer servers, owned by the cluster shard.
#[derive(Debug)]
pub(super) struct Routes {
    mesh: Mesh,
    /// INFO that the local server sends to its peers. Its cluster name may be adopted from a peer.
    info: RouteInfo,
    /// Whether the cluster name in `info` is that of the configuration.
    has_configured_name: bool,
    /// Cluster name, as last reported to the I/O layer.
    announced_name: String,
    /// Number of times that `info` has changed.
    info_revision: u32,
    /// Whether an updated INFO still needs to be sent to peers.
    is_info_changed: bool,
    /// Value of [`Updates::revision`](super::reconfigure::Updates) when the export permissions last
    /// changed.
    export_revision: u32,
    /// Connections to close after a reload. Those to servers that were removed have their URL.
    removed: Vec<(ConnKey, Option<Address>)>,
    /// Connections to other servers, by connection key.
    sessions: BTreeMap<u32, Session>,
    /// Whether there are more subscriptions to announce to peers in the next turn.
    has_more_to_announce: bool,
    /// Whether the peers' client URLs may have changed since they were last reported.
    are_urls_changed: bool,
    /// Client URLs of the peer servers, as last reported to the I/O layer.
    client_urls: Vec<String>,
    passing: Passing,
    /// Reusable list of the remote subscriptions that receive the current message.
    receivers: Vec<Receiver>,
    /// Reusable buffer for building a protocol line prefix.
    line: Vec<u8>,
    /// Outgoing message lines waiting to be logged. Empty unless protocol tracing is enabled.
    sent_lines: Vec<SentLine>,
}

impl Routes {
    pub(super) fn new(config: Option<&ClusterConfig>, seed: u64) -> Self {
        let info = config.map(|config| config.info.clone());
        let mut info = info.unwrap_or_default();
        info.cluster_dynamic |= info.cluster.is_empty();
        Routes {
            mesh: Mesh::new(&info, seed),
            announced_name: info.cluster.clone(),
            has_configured_name: !info.cluster_dynamic,
            info,
            info_revision: 0,
            is_info_changed: false,
            export_revision: 0,
            removed: Vec::new(),
            sessions: BTreeMap::new(),
            has_more_to_announce: false,
            are_urls_changed: false,
            client_urls: Vec::new(),
            passing: Passing::new(),
            receivers: Vec::new(),
            line: Vec::new(),
            sent_lines: Vec::new(),
        }
    }

    /// Returns when the next lookup, dial or report is due.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.mesh.next_deadline()
    }

    /// Returns the number of other servers that have joined.
    pub(super) fn member_count(&self) -> usize {
        self.mesh.len()
    }

    /// Records that the members need another INFO.
    fn mark_info_changed(&mut self) {
        self.info_revision += 1;
        self.is_info_changed = true;
    }

    /// Returns whether the routes have pending work that requires another turn immediately.
    pub(super) fn has_work(&self) -> bool {
        self.has_more_to_announce || self.is_info_changed || !self.removed.is_empty()
    }
}

impl Engine {
    /// Starts connecting to the configured peers. Does nothing on shards that serve clients.
    pub fn start_routes(&mut self, now: Time) {
        self.now = now;
        if let (Some(routes), Some(cluster)) = (&mut self.routes, &self.config.cluster) {
            // There are no routes yet that could be closed.
            let _ = routes.mesh.configure(cluster.mesh.clone(), now);
        }
    }

    /// Returns a snapshot of the main connection to each member.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    pub fn routes(&self) -> Vec<RouteSnapshot> {
        let Some(routes) = &self.routes else {
            return Vec::new();
        };
        let sessions = routes.sessions.iter();
        let registered = sessions.filter(|(_, session)| session.is_main);
        registered
            .filter_map(|(&key, session)| {
                let key = ConnKey(key);
                let info = routes.mesh.info(key)?;
                Some(RouteSnapshot {
                    connection: self.connection_snapshot(key, super::report::SUBJECT_BYTES_MAX)?,
                    remote_id: info.server_id.clone(),
                    remote_name: info.server_name.clone(),
                    import: info.import.clone(),
                    export: info.export.clone(),
                    is_dialled: session.dial.is_some(),
                    is_configured: routes.mesh.is_configured(key),
                    connection_count: routes.mesh.connection_count(key),
                })
            })
            .collect()
    }

    /// Returns the configured routes that lead to no member.
    pub fn down_routes(&self) -> Vec<DownRoute> {
        let routes = self.routes.as_ref();
        routes.map_or_else(Vec::new, |routes| routes.mesh.down_routes())
    }

    /// Returns whether this shard owns the routes to other servers.
    #[inline]
    pub fn is_cluster_shard(&self) -> bool {
        self.routes.is_some()
    }

    /// Starts any connection attempts that are due and announces subscription changes to all peers.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    #[cold]
    pub(super) fn serve_routes(&mut self, edge: &mut impl Edge) {
        self.close_removed_routes(edge);
        let Some(routes) = &mut self.routes else {
            return;
        };
        while let Some(task) = routes.mesh.next_task(self.now) {
            match task {
                Task::Resolve(lookup) => edge.resolve(lookup),
                Task::Dial(dial) => {
                    if self.config.debug {
                        dials::log_dial(&mut self.log, &dial);
                    }
                    edge.dial(dial);
                }
            }
        }
        if std::mem::take(&mut routes.are_urls_changed) {
            let urls = routes.mesh.client_urls();
            if urls != routes.client_urls {
                edge.announce_client_urls(&urls);
                routes.client_urls = urls;
            }
        }
        if routes.announced_name != routes.info.cluster {
            routes.announced_name.clone_from(&routes.info.cluster);
            edge.announce_cluster_name(&routes.announced_name);
        }
        if let Some(report) = routes.mesh.next_report(self.now) {
            self.send_report(report);
        }
        self.send_changed_info();
        self.announce_subscriptions();
    }

    /// Announces client subscription changes to all peers, and existing subscriptions to newly
    /// connected peers.
    ///
    /// # Cost
    /// Each route gets the changes since the last call, and about [`ANNOUNCED_AHEAD_BYTES`] of
    /// older subscriptions. [`enqueue`](Self::enqueue) charges for these bytes.
    fn announce_subscriptions(&mut self) {
        let skips_blocked = self.is_mutant(Mutant::LostInterest);
        let (Some(routes), Some(clients)) = (&mut self.routes, self.interest.clients()) else {
            return;
        };
        clients.review_some(IMPORTS_PER_TURN);
        clients.encode_changes();
        routes.has_more_to_announce = clients.is_reviewing();
        let mut announcements = Vec::new();
        for (&key, session) in &mut routes.sessions {
            let key = ConnKey(key);
            let connection = self.connections.find(key).filter(|c| c.is_open());
            let Some(connection) = connection.filter(|_| session.is_main) else {
                continue;
            };
            let mut lines = Vec::new();
            if !(skips_blocked && connection.is_blocked) {
                clients.write_changes(session.progress, &mut lines);
            }
            // A repetition starts only when the other server gets all changes.
            let progress = match &mut session.progress {
                progress if !progress.is_complete() => Some(progress),
                _ => session.repetition.as_mut(),
            };
            if let Some(progress) = progress {
                let pending = connection.outbox.pending_bytes() + lines.len();
                let room = ANNOUNCED_AHEAD_BYTES.saturating_sub(pending);
                if room > 0 {
                    clients.write_existing(progress, &mut lines, room);
                }
                if progress.is_complete() {
                    let text = format_args!("Sent local subscriptions to route");
                    self.log.add(Level::Debug, &connection.peer, text);
                }
            }
            session.repetition = session
                .repetition
                .filter(|progress| !progress.is_complete());
            let is_complete = session.progress.is_complete() && session.repetition.is_none();
            routes.has_more_to_announce |= !is_complete && !connection.is_blocked;
            if !lines.is_empty() {
                announcements.push((key, lines));
            }
        }
        clients.clear_changes();
        for (key, lines) in announcements {
            self.enqueue(key, &lines);
        }
    }
}

/// Builds a synthetic sid for a subscription received over the nats-server 2.x route protocol.
/// `number` distinguishes the members of a queue group.
fn interest_sid(subject: &[u8], queue: &[u8], number: u32) -> Vec<u8> {
    let mut sid = Vec::with_capacity(subject.len() + queue.len() + 12);
    write::interest(&mut sid, subject, queue, number + 1);
    sid
}
