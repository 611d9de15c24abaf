//! [Gateway connections](crate::gateway), to the servers of other clusters.
//!
//! They belong to the shard for servers. A gateway has the lines of a route, and the rules of a
//! leaf connection: it is a slow line, and its members of a queue group come last.
//!
//! | file | content |
//! | --- | --- |
//! | `session.rs` | the start and the end of a connection |
//! | `discovery.rs` | the addresses of this cluster, and the reports about others |
//! | `announce.rs` | the interest that inbound connections learn |
//! | `input.rs` | the operations of other servers |
//! | `replies.rs` | messages with wrapped subjects |
//! | `report.rs` | the state for monitoring and for the streams |

mod announce;
mod discovery;
mod input;
mod replies;
mod report;
mod session;

use std::collections::BTreeMap;
use std::mem;

use super::deliver::Relay;
use super::output::mark_writes;
use super::parts::Parts;
use super::routes::Routes;
use super::servers::{Names, UnknownAccounts, all_ids, end, recall_interest};
use super::{Edge, EngineConfig, Level};
use crate::client::CloseReason;
use crate::gateway::{Clusters, GatewayConfig, NameHash, name_hash, wrapping_of};
use crate::interest::ConnKey;
use crate::proto::gateway::GatewayInfo;
use crate::time::Time;
use announce::Announcer;
use session::Session;

/// Owner of the gateway connections of a server.
#[derive(Debug)]
pub(crate) struct Gateways {
    sessions: BTreeMap<ConnKey, Session>,
    clusters: Clusters,
    /// Outbound connections that take messages, by the hashes of their clusters.
    outbound: BTreeMap<NameHash, ConnKey>,
    /// Main routes of the members with gateways, by the hashes of their ids.
    members: BTreeMap<NameHash, ConnKey>,
    /// Hashes of this cluster and of this server.
    own: [NameHash; 2],
    /// Addresses of all members, as the inbound connections know them.
    urls: Vec<String>,
    announcer: Announcer,
    names: Names,
    unknown: UnknownAccounts,
    relay: Relay,
    /// Whether the routes have started, and with them the attempts to connect.
    is_started: bool,
    /// Whether a cluster has joined since the last report.
    has_joined: bool,
    /// Whether the members and the inbound connections must hear of the connected clusters again.
    has_news: bool,
    /// Time of the next look at the other clusters for the streams.
    review_at: Time,
}

impl Gateways {
    pub(crate) fn new(parts: &mut Parts, config: &GatewayConfig, seed: u64) -> Box<Self> {
        let (info, accounts) = (&config.info, &parts.cx.config.accounts);
        let mut names = Names::default();
        names.update(accounts, &all_ids(accounts));
        parts.connections.wires_mut().wrapping = wrapping_of(&info.gateway, &info.server_id);
        Box::new(Gateways {
            sessions: BTreeMap::new(),
            clusters: Clusters::new(config, seed, parts.cx.now),
            outbound: BTreeMap::new(),
            members: BTreeMap::new(),
            own: [&info.gateway, &info.server_id].map(|it| name_hash(it)),
            urls: vec![info.gateway_url.clone()],
            announcer: Announcer::new(parts, info),
            names,
            unknown: UnknownAccounts::default(),
            relay: Relay::default(),
            is_started: false,
            has_joined: false,
            has_news: false,
            review_at: Time::ZERO,
        })
    }

    /// Starts connecting to the other clusters.
    pub(crate) fn start(&mut self, parts: &Parts, routes: &mut Routes) {
        self.is_started = true;
        // The first view of the streams must already have the listed clusters.
        self.review(parts, routes);
    }

    /// Returns the INFO of this server.
    fn info(&self) -> &GatewayInfo {
        &self.clusters.config().info
    }

    /// Returns the session of a connection whose end is not finished.
    fn session(&mut self, key: ConnKey) -> &mut Session {
        self.sessions.get_mut(&key).expect("a session")
    }

    /// Starts the attempts to connect that are due, and tells the other servers what has changed.
    ///
    /// # Cost
    /// Starts at most one attempt for each cluster.
    #[inline(never)]
    pub(crate) fn serve(&mut self, parts: &mut Parts, edge: &mut impl Edge, routes: &mut Routes) {
        self.follow_members(parts, routes);
        while let Some(dial) = self
            .is_started
            .then(|| self.clusters.next_dial(parts.cx.now))
            .flatten()
        {
            let (name, url) = (&dial.remote.name, &dial.url);
            let text = format_args!("Connecting to gateway \"{name}\" at \"{url}\"");
            parts.cx.log.add_plain(Level::Debug, text);
            edge.dial_gateway(dial);
        }
        if self.unknown.is_recalling() {
            recall_interest(self, parts, edge);
        }
        if self.review_at <= parts.cx.now {
            self.review(parts, routes);
        }
        self.announcer.serve(parts, edge);
        mark_writes(parts);
    }

    /// Announces the changes of interest now, so that the next requests have wrapped replies.
    #[inline]
    pub(crate) fn announce_changes(&mut self, parts: &mut Parts) {
        if parts
            .interest
            .offers()
            .is_some_and(|it| it.has_gateway_changes())
        {
            self.announcer.announce_changes(parts);
        }
    }

    /// Returns whether another turn must follow at once.
    pub(crate) fn has_work(&self, parts: &mut Parts) -> bool {
        self.has_news || self.unknown.has_work() || self.announcer.has_work(parts)
    }

    /// Returns when the next attempt to connect, or other work, is due.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let dial = self.clusters.next_deadline().filter(|_| self.is_started);
        let times = [dial, self.unknown.next_deadline(), Some(self.review_at)];
        times.into_iter().flatten().min()
    }

    /// Applies what is common to all connections, before the shard switches to the options `new`.
    ///
    /// # Cost
    /// Linear in the changed accounts for each connection. Only an operator can cause this.
    pub(crate) fn reconfigure(&mut self, parts: &mut Parts, new: &EngineConfig) {
        let changed = new.accounts.changed_since(&parts.cx.config.accounts);
        if !changed.is_empty() {
            self.names.update(&new.accounts, &changed);
            let keys = self.outbound.values().copied();
            self.unknown
                .update_accounts(parts, keys, &self.names, &new.accounts, &changed);
            self.announcer
                .update_accounts(parts, &new.accounts, &changed);
        }
        let Some(config) = new
            .gateway
            .as_ref()
            .filter(|it| *it != self.clusters.config())
        else {
            return;
        };
        self.clusters.configure(config, parts.cx.now);
        self.review_at = Time::ZERO;
        for (&key, session) in &self.sessions {
            let is_kept = match (session.dial(), session.peer()) {
                (Some(id), _) => self.clusters.attempt(id).is_some(),
                (None, Some(peer)) => {
                    // A cluster that is no longer listed, but still dials, is a discovered one.
                    self.clusters
                        .hear_of(&peer.gateway, &peer.gateway_urls, parts.cx.now);
                    self.clusters.admits(&peer.gateway)
                }
                (None, None) => true,
            };
            if !is_kept {
                end(parts, key, CloseReason::RouteRemoved);
            }
        }
    }

    /// Returns whether remembered interest in a new account is not in effect yet.
    pub(crate) fn is_recalling(&self) -> bool {
        self.unknown.is_recalling()
    }

    #[inline]
    pub(crate) fn has_joined(&self) -> bool {
        self.has_joined
    }

    /// Returns whether a cluster has joined since the last call.
    pub(crate) fn take_joined(&mut self) -> bool {
        mem::take(&mut self.has_joined)
    }
}
