//! Routes to other servers.
//!
//! All routes belong to one shard, the *cluster shard*, which has no clients. To the other shards
//! it looks like one more shard with subscriptions: those of the clients of other servers. Messages
//! therefore pass through the same lanes and follow the same rules.
//!
//! ```text
//!   clients -> shard -> lane -> cluster shard -> route -> other server      (deliver/servers)
//!   other server -> route -> cluster shard -> lane -> shard -> clients      (servers/messages.rs)
//! ```
//!
//! Every server has a route to every other one, so that a message needs only one hop. It is sent to
//! another route only for a queue group that has no member left here.
//!
//! - `input.rs` handles the operations of other servers.
//! - `accounts.rs` follows changes of the accounts.
//! - `session.rs` handles the start of a connection, and `register.rs` the INFO of other servers.
//! - `name.rs` decides about the name of the cluster.
//! - `probe.rs` finds dead routes, and holds duplicates meanwhile.
//! - `dials.rs` handles failed attempts and the end of a route.
//! - `reload.rs` applies changed options to the routes.
//! - `gateways.rs` has what the members tell each other about gateways.
//! - `members.rs`, `channels.rs` and `fences.rs` serve the streams of a member.
//! - The [`Mesh`] decides which routes there are.

mod accounts;
mod channels;
mod dials;
mod fences;
mod gateways;
mod hub_pings;
mod input;
mod late_marks;
mod members;
mod name;
mod probe;
mod register;
mod reload;
mod session;

use std::collections::BTreeMap;

use super::context::Context;
use super::deliver::Relay;
use super::parts::Parts;
use super::servers::{
    ANNOUNCED_AHEAD_BYTES, Names, Replies, UnknownAccounts, all_ids, recall_interest,
};
use super::snapshot::{ConnSnapshot, RouteSnapshot};
use super::{Edge, Level, Mutant};
use crate::interest::ConnKey;
use crate::link::members::RouteEvent;
use crate::proto::route::RouteInfo;
use crate::route::{Address, ClientUrls, DialId, Membership, Mesh, Task};
use crate::time::Time;
use accounts::{import_permissions, mesh_config};
use channels::Channels;
use fences::Fences;
use gateways::ForGateways;
use members::Members;
use session::{Session, Stage};

/// Number of client subjects or subscriptions rechecked per turn after the route permissions
/// change.
const IMPORTS_PER_TURN: u32 = 4096;

/// State of all routes to peer servers, owned by the cluster shard.
#[derive(Debug)]
pub(crate) struct Routes {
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
    /// Revision of the options in which the export permissions last changed.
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
    client_urls: ClientUrls,
    names: Names,
    replies: Replies,
    unknown: UnknownAccounts,
    /// Accounts that other servers have announced, and that the resolver should load.
    wanted_accounts: Vec<Box<str>>,
    for_gateways: ForGateways,
    relay: Relay,
    members: Members,
    channels: Channels,
    /// Id of the last attempt to open a channel. These ids fall, and those of the mesh rise.
    last_channel_dial: DialId,
    fences: Fences,
    /// Events that the streams have not got yet.
    events: Vec<RouteEvent>,
}

impl Routes {
    /// Creates the routes, and lets the interest table collect the subscriptions of all clients.
    pub(crate) fn new(parts: &mut Parts, seed: u64) -> Self {
        let config = &parts.cx.config;
        let interest = &mut parts.interest;
        let cluster = config.cluster.as_ref();
        interest.collect_clients(cluster.and_then(|cluster| cluster.import.clone()));
        if let Some(clients) = interest.clients() {
            clients.set_system_account(config.accounts.system().map(|account| account.id()));
        }
        let mut names = Names::default();
        let ids = all_ids(&config.accounts);
        names.update(&config.accounts, &ids);
        parts
            .connections
            .wires_mut()
            .update_accounts(&config.accounts, &ids);
        let info = cluster.map(|cluster| cluster.info.clone());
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
            client_urls: ClientUrls::default(),
            names,
            replies: Replies::new(&config.accounts, import_permissions(config)),
            unknown: UnknownAccounts::default(),
            wanted_accounts: Vec::new(),
            for_gateways: ForGateways::default(),
            relay: Relay::default(),
            members: Members::default(),
            channels: Channels::default(),
            last_channel_dial: DialId(u64::MAX),
            fences: Fences::default(),
            events: Vec::new(),
        }
    }

    /// Returns when the next lookup, dial, report or retry is due.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let times = [
            self.mesh.next_deadline(),
            self.unknown.next_deadline(),
            self.members.due,
        ];
        times.into_iter().flatten().min()
    }

    /// Returns the number of other servers that have joined.
    pub(crate) fn member_count(&self) -> usize {
        self.mesh.len()
    }

    /// Records that the members need another INFO.
    fn mark_info_changed(&mut self) {
        self.info_revision += 1;
        self.is_info_changed = true;
    }

    /// Returns whether the routes have pending work that requires another turn immediately.
    pub(crate) fn has_work(&self) -> bool {
        self.has_more_to_announce
            || self.are_urls_changed
            || self.members.has_work
            || self.is_info_changed
            || !self.removed.is_empty()
            || self.unknown.has_work()
    }

    /// Returns the session of a route whose end is not finished.
    fn session(&mut self, key: ConnKey) -> &mut Session {
        self.sessions.get_mut(&key.0).expect("a session")
    }

    /// Starts connecting to the configured servers.
    pub(crate) fn start(&mut self, cx: &Context) {
        self.members.is_started = true;
        self.mark_members_changed();
        if let Some(mesh) = mesh_config(&cx.config) {
            // There are no routes yet that could be closed.
            let _ = self.mesh.configure(mesh, cx.now);
        }
    }

    /// Returns the number of subscriptions that a route has outside of the system account.
    pub(crate) fn subscription_count(&self, parts: &Parts, key: ConnKey) -> usize {
        let system = self.sessions.get(&key.0).map(|s| s.system_subscriptions);
        parts.connections[key]
            .subs
            .len()
            .saturating_sub(system.unwrap_or(0))
    }

    /// Returns a snapshot of each registered connection, from the result of `connection`. It leaves
    /// out the subscriptions of the system account.
    ///
    /// # Cost
    /// Linear in the number of connections.
    pub(crate) fn snapshots(
        &self,
        parts: &Parts,
        connection: impl Fn(ConnKey) -> ConnSnapshot,
    ) -> Vec<RouteSnapshot> {
        self.sessions
            .iter()
            .filter_map(|(&key, session)| {
                let key = ConnKey(key);
                let info = self.mesh.info(key)?;
                let mut connection = connection(key);
                connection.subscriptions = self.subscription_count(parts, key) as u64;
                let subs = parts.interest.of_conn(&parts.connections[key].subs);
                let mut accounts = subs.map(|id| parts.interest.sub(id).account());
                connection
                    .subjects
                    .retain(|_| accounts.next().is_some_and(|id| !self.names.is_system(id)));
                Some(RouteSnapshot {
                    connection,
                    account: session.carried.pinned().map(str::to_owned),
                    remote_id: info.server_id.clone(),
                    remote_name: info.server_name.clone(),
                    import: info.import.clone(),
                    export: info.export.clone(),
                    is_dialled: session.dial.is_some(),
                    is_configured: self.mesh.is_configured(key),
                    connection_count: self.mesh.connections(key).len(),
                })
            })
            .collect()
    }

    /// Returns the name of the server at the other end of a route, or else its id. Returns `None`
    /// if the server has not joined.
    pub(crate) fn peer_name(&self, key: ConnKey) -> Option<&str> {
        let info = self.mesh.info(key)?;
        Some(match info.server_name.as_str() {
            "" => &info.server_id,
            name => name,
        })
    }

    /// Returns the state of the other servers and of the configured routes.
    pub(crate) fn membership(&self, parts: &Parts, now: Time) -> Membership {
        self.mesh
            .membership(|key| self.is_silent(parts, key, now), now)
    }

    /// Starts the attempts to connect that are due, and tells the other servers what has changed.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    #[cold]
    pub(crate) fn serve(&mut self, parts: &mut Parts, edge: &mut impl Edge) {
        self.close_removed(parts);
        if self.unknown.is_recalling() {
            recall_interest(self, parts, edge);
        }
        while let Some(task) = self.mesh.next_task(parts.cx.now) {
            match task {
                Task::Resolve(lookup) => edge.resolve(lookup),
                Task::Dial(dial) => {
                    dials::log_dial(&mut parts.cx, &dial);
                    edge.dial(dial);
                }
            }
        }
        if std::mem::take(&mut self.are_urls_changed) {
            self.for_gateways.has_new_members = parts.cx.config.gateway.is_some();
            let urls = self.mesh.client_urls();
            if urls != self.client_urls {
                edge.announce_client_urls(&urls);
                self.client_urls = urls;
            }
        }
        if self.announced_name != self.info.cluster {
            self.announced_name.clone_from(&self.info.cluster);
            edge.announce_cluster_name(&self.announced_name);
        }
        if let Some(report) = self.mesh.next_report(parts.cx.now) {
            register::send_report(parts, report);
        }
        self.send_changed_info(parts);
        self.announce_subscriptions(parts);
        if self.info.channels.is_some() {
            self.serve_members(parts, edge);
        }
    }

    /// Announces the changes of clients' subscriptions now. Another server must know the
    /// subscription for a reply before it gets the request.
    #[inline]
    pub(crate) fn announce_changes(&mut self, parts: &mut Parts) {
        if parts
            .interest
            .clients()
            .is_some_and(|clients| clients.has_changes())
        {
            self.announce_subscriptions(parts);
        }
    }

    /// Announces the changes of clients' subscriptions to all servers, and the existing ones to new
    /// servers.
    ///
    /// # Cost
    /// Each route gets the changes since the last call, and about [`ANNOUNCED_AHEAD_BYTES`] of
    /// older subscriptions. These bytes are charged when they are sent.
    fn announce_subscriptions(&mut self, parts: &mut Parts) {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = parts;
        let Some(clients) = interest.clients() else {
            return;
        };
        clients.review_some(IMPORTS_PER_TURN);
        clients.encode_changes();
        self.has_more_to_announce = clients.is_reviewing();
        for (&key, session) in &mut self.sessions {
            let connection = &connections[ConnKey(key)];
            if !connection.is_open() || session.stage != Stage::Registered {
                continue;
            }
            let mut lines = Vec::new();
            let name = |account| session.carried.word(self.names.name(account)?);
            if !(cx.is_mutant(Mutant::LostInterest) && connection.is_blocked) {
                clients.write_changes(session.progress, name, &mut lines);
            }
            // A repetition starts only when the other server gets all changes.
            let progress = match &mut session.progress {
                progress if !progress.is_complete() => Some(progress),
                _ => session.repetition.as_mut(),
            };
            if let Some(progress) = progress {
                let pending = connection.outbox.pending_bytes() + lines.len();
                if let room @ 1.. = ANNOUNCED_AHEAD_BYTES.saturating_sub(pending) {
                    clients.write_existing(progress, name, &mut lines, room);
                }
                if progress.is_complete() {
                    cx.log.add(
                        Level::Debug,
                        &connection.peer,
                        format_args!("Sent local subscriptions to route"),
                    );
                }
            }
            session
                .repetition
                .take_if(|progress| progress.is_complete());
            let is_complete = session.progress.is_complete() && session.repetition.is_none();
            self.has_more_to_announce |= !is_complete && !connection.is_blocked;
            if !lines.is_empty() {
                connections.send(cx, ConnKey(key), &lines);
            }
        }
        clients.clear_changes();
    }
}
