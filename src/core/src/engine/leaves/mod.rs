//! [Leaf connections](crate::leaf), to the leaves that this server accepts and to its hubs.
//!
//! They belong to the shard for servers, like routes. That shard alone has the text of all
//! subscriptions, and gets them in order with the messages. In its account, a leaf connection acts
//! like a client: it has permissions, its interest reaches imported streams, and its messages pass
//! mappings and service imports (`input/leaves.rs`).
//!
//! | file | content |
//! | --- | --- |
//! | `accept.rs` | the login of a leaf at this hub |
//! | `dial.rs` | the login of this server at a hub |
//! | `compression.rs` | whether the bytes of a connection are compressed |
//! | `session.rs` | what both ends do when a connection is established, and when it ends |
//! | `operations.rs` | the operations other than messages, and loops |
//! | `announce.rs` | the interest that the other server learns |
//! | `payloads.rs` | limits for the size of messages |

mod accept;
mod announce;
mod compression;
mod dial;
mod operations;
mod payloads;
mod session;

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use super::deliver::Relay;
use super::output::mark_writes;
use super::parts::Parts;
use super::routes::Routes;
use super::servers::{end, is_silent, route_limits};
use super::snapshot::{ConnSnapshot, LeafSnapshot, RemoteSnapshot};
use super::{Edge, EngineConfig};
use crate::client::CloseReason;
use crate::dial::Dialler;
use crate::interest::{AccountId, ConnKey};
use crate::leaf::{Border, LeafConfig, Remote, outbound};
use crate::permissions::{AccessLists, Permissions};
use crate::time::Time;
use announce::Announcer;
pub(crate) use payloads::fits_with_room;
use session::{Identity, Session, Stage};

/// Returns the most bytes of subjects and names that a leaf connection may send in one line. A
/// route must still take them with an origin, an account and a mapping.
#[inline]
pub(crate) fn words_bytes_max(config: &EngineConfig) -> usize {
    match config.cluster {
        Some(_) => route_limits(&config.limits).line_bytes_max / 2,
        None => usize::MAX,
    }
}

/// Owner of the leaf connections of a server.
#[derive(Debug)]
pub(crate) struct Leaves {
    sessions: BTreeMap<ConnKey, Box<Session>>,
    /// Established connections of the leaves that have a name.
    accepted: BTreeMap<Identity, ConnKey>,
    announcer: Announcer,
    dialler: Dialler<Remote>,
    /// Whether the remotes dial: from the start of the routes until lame duck mode.
    may_dial: bool,
    /// Name under which hubs know this server or its cluster. It may be empty.
    origin: String,
    /// What may go out on a connection without lists of its own, at an ordinary border.
    default_outbound: Arc<Permissions>,
    /// Whether a connection has completed the exchange of interest since the last report.
    has_joined: bool,
    relay: Relay,
    /// The learned limit for the messages to a server in an account, and the time of its end.
    payload_limits: BTreeMap<(AccountId, String), (usize, Time)>,
}

impl Leaves {
    pub(crate) fn new(parts: &mut Parts, seed: u64) -> Box<Self> {
        let config = &parts.cx.config;
        let mut dialler = Dialler::new(seed);
        if let Some(block) = &config.leaves {
            dialler.configure(&block.remotes, block.reconnect_delay, parts.cx.now);
        }
        parts.interest.collect_offers(config.cluster.is_some());
        Box::new(Leaves {
            sessions: BTreeMap::new(),
            accepted: BTreeMap::new(),
            announcer: Announcer::new(!seed),
            dialler,
            may_dial: false,
            origin: String::new(),
            default_outbound: Arc::new(outbound(AccessLists::default(), Border::Ordinary)),
            has_joined: false,
            relay: Relay::default(),
            payload_limits: BTreeMap::new(),
        })
    }

    /// Starts connecting to the hubs.
    pub(crate) fn start(&mut self) {
        self.may_dial = true;
    }

    /// Returns the session of a connection whose end is not finished.
    fn session(&mut self, key: ConnKey) -> &mut Session {
        self.sessions.get_mut(&key).expect("a session")
    }

    #[inline]
    pub(crate) fn relay(&mut self) -> &mut Relay {
        &mut self.relay
    }

    /// Starts the attempts to connect that are due, announces interest, and marks the output.
    pub(crate) fn serve(&mut self, parts: &mut Parts, edge: &mut impl Edge, routes: &Routes) {
        self.follow_origin(parts, routes);
        if self.may_dial {
            self.start_dials(parts, edge);
        }
        self.announcer.serve(parts, edge);
        mark_writes(parts);
    }

    /// Announces the changes of interest now. Another server must know the subscription for a reply
    /// before it gets the request.
    #[inline]
    pub(crate) fn announce_changes(&mut self, parts: &mut Parts) {
        if parts.interest.offers().is_some_and(|it| it.has_changes()) {
            self.announcer.announce_changes(parts);
        }
    }

    /// Announces a part of the older interest to `key`, or returns `false` if none can be sent. Its
    /// own interest waits for that, so that no request overtakes the subscription for its reply.
    pub(crate) fn announce_first(&mut self, parts: &mut Parts, key: ConnKey) -> bool {
        self.announcer.continue_with(parts, key)
    }

    /// Returns whether another turn must follow at once.
    pub(crate) fn has_work(&self, parts: &mut Parts) -> bool {
        parts.interest.offers().is_some_and(|it| it.has_changes())
            || self.announcer.can_continue(parts)
    }

    /// Returns when the next attempt to connect is due.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.dialler.next_deadline().filter(|_| self.may_dial)
    }

    /// Applies what is common to all connections, before the shard switches to the options `new`.
    ///
    /// # Cost
    /// Visits all connections if the remotes have changed. Only an operator can cause this.
    pub(crate) fn reconfigure(&mut self, parts: &mut Parts, new: &EngineConfig) {
        self.may_dial &= !new.info.ldm;
        self.announcer.update_accounts(parts, &new.accounts);
        if new.leaves == parts.cx.config.leaves {
            return;
        }
        let none = LeafConfig::default();
        let block = new.leaves.as_ref().unwrap_or(&none);
        self.dialler
            .configure(&block.remotes, block.reconnect_delay, parts.cx.now);
        for (&key, session) in &self.sessions {
            if session
                .dial
                .is_some_and(|id| self.dialler.attempt(id).is_none())
            {
                end(parts, key, CloseReason::RouteRemoved);
            }
        }
    }

    /// Applies the current options to all connections at once.
    ///
    /// # Cost
    /// Linear in their number, and in their subscriptions if imports have changed. Only an operator
    /// can cause this.
    #[cold]
    pub(crate) fn update_all(&mut self, parts: &mut Parts, edge: &mut impl Edge) {
        let connections = &parts.connections;
        for key in connections.open_keys(|c| c.peer.is_leaf() && connections.is_outdated(c)) {
            parts
                .connections
                .update_client(&mut parts.cx, &mut parts.interest, edge, key);
            self.follow_login(parts, edge, key);
        }
    }

    #[inline]
    pub(crate) fn has_joined(&self) -> bool {
        self.has_joined
    }

    /// Returns whether a connection has completed the exchange of interest since the last call.
    pub(crate) fn take_joined(&mut self) -> bool {
        mem::take(&mut self.has_joined)
    }

    /// Completes the snapshot of the connection `key`. Returns `None` if it is not established.
    pub(crate) fn snapshot(&self, key: ConnKey, connection: ConnSnapshot) -> Option<LeafSnapshot> {
        let session = self.sessions.get(&key)?;
        matches!(session.stage, Stage::Established).then(|| LeafSnapshot {
            connection: ConnSnapshot {
                subscriptions: session.subjects as u64,
                ..connection
            },
            is_spoke: session.dial.is_some(),
            is_websocket: session.is_websocket,
            is_isolated: session.is_isolated,
            compression: session.compression_name(),
        })
    }

    /// Returns the state of the configured remotes.
    ///
    /// # Cost
    /// Linear in the number of configured URLs and of connections.
    pub(crate) fn remotes(&self, parts: &Parts, now: Time) -> Vec<RemoteSnapshot> {
        let silent = Vec::from_iter(
            self.sessions
                .iter()
                .filter_map(|(&key, it)| it.dial.filter(|_| is_silent(parts, key, now))),
        );
        let snapshots = self.dialler.targets().iter().map(|target| RemoteSnapshot {
            account: Arc::clone(&target.remote().account),
            urls: target
                .remote()
                .urls
                .iter()
                .map(ToString::to_string)
                .collect(),
            is_silent: target.attempt_id().is_some_and(|id| silent.contains(&id)),
            login_expires: target.login_expires(),
            down_for: target.down_since().map(|since| now.since(since)),
            last_error: target.last_error().map(str::to_owned),
        });
        snapshots.collect()
    }
}
