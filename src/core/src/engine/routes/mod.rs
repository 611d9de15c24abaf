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
//! - `session.rs` handles the start and the end of a route.
//! - `reload.rs` applies changed options to the routes.
//! - The [`Mesh`] decides which routes there are.

mod from_routes;
mod input;
mod passing;
mod reload;
mod session;
mod to_routes;
mod trace;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::snapshot::RouteSnapshot;
use super::{Edge, Engine, Level};
use crate::auth::Secret;
use crate::interest::{ConnKey, Progress};
use crate::permissions::Permissions;
use crate::proto::route::{RouteInfo, write};
use crate::route::{Address, DialId, Mesh, MeshConfig};
use crate::time::Time;
use passing::Passing;
use session::Stage;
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
    /// INFO that the local server sends to its peers.
    pub info: RouteInfo,
    /// Default username and password for route URLs that contain no credentials.
    pub credentials: Option<(String, Secret)>,
    /// Servers to connect to.
    pub mesh: MeshConfig,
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
    /// INFO that the local server sends to its peers. If the cluster name was auto-generated, it
    /// may have been replaced by a peer's.
    info: RouteInfo,
    /// Number of times that `info` has changed.
    info_revision: u32,
    /// Whether an updated INFO still needs to be sent to peers.
    is_info_changed: bool,
    /// Value of [`Updates::revision`](super::reconfigure::Updates) when the export permissions last
    /// changed.
    export_revision: u32,
    /// Routes to close because they were removed from the configuration.
    removed: Vec<(ConnKey, Address)>,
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

/// Connection to another server.
#[derive(Debug)]
struct Session {
    /// Id of the outbound connection attempt. `None` if the peer initiated the connection.
    dial: Option<DialId>,
    stage: Stage,
    /// Value of [`Routes::info_revision`] when INFO was last sent to the peer. `None` if none has
    /// been sent.
    greeted: Option<u32>,
    /// Whether the peer accepts INFO updates.
    accepts_updates: bool,
    /// Whether the peer supports message headers.
    has_headers: bool,
    /// Progress of announcing local subscriptions to the peer.
    progress: Progress,
    /// Progress of re-announcing all local subscriptions to a peer that may have ignored some of
    /// them.
    repetition: Option<Progress>,
    /// When data was last received from the peer.
    last_input: Time,
    /// Deadline for the peer to answer a liveness PING, if one is outstanding.
    probe_until: Option<Time>,
}

impl Routes {
    pub(super) fn new(config: Option<&ClusterConfig>, seed: u64, now: Time) -> Self {
        let info = config.map(|config| config.info.clone());
        let info = info.unwrap_or_default();
        Routes {
            mesh: Mesh::new(&info.server_id, MeshConfig::default(), seed, now),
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

    /// Returns when the next outbound connection attempt is due.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.mesh.next_deadline()
    }

    pub(super) fn handle_failed_dial(&mut self, dial: DialId, now: Time) {
        self.mesh.dial_failed(dial, now);
    }

    /// Adopts a peer's cluster name if the local name was auto-generated.
    ///
    /// If both names were generated, the greater name wins. nats-server 2.x has the same rule.
    fn adopt_cluster_name(&mut self, other: &RouteInfo) {
        let is_better = !other.cluster_dynamic || other.cluster > self.info.cluster;
        if self.info.cluster_dynamic && !other.cluster.is_empty() && is_better {
            self.info.cluster.clone_from(&other.cluster);
            self.info.cluster_dynamic = other.cluster_dynamic;
        }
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

    /// Returns a snapshot of each established route.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    pub fn routes(&self) -> Vec<RouteSnapshot> {
        let Some(routes) = &self.routes else {
            return Vec::new();
        };
        let sessions = routes.sessions.iter();
        let registered = sessions.filter(|(_, session)| session.stage == Stage::Registered);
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
                })
            })
            .collect()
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
        while let Some(dial) = routes.mesh.next_dial(self.now) {
            edge.dial(dial);
        }
        if std::mem::take(&mut routes.are_urls_changed) {
            let urls = routes.mesh.client_urls();
            if urls != routes.client_urls {
                edge.announce_client_urls(&urls);
                routes.client_urls = urls;
            }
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
            let (Stage::Registered, Some(connection)) = (session.stage, connection) else {
                continue;
            };
            let mut lines = Vec::new();
            clients.write_changes(session.progress, &mut lines);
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
