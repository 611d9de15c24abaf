//! The other servers whose events arrive, and their connections in each account.
//!
//! The members of this cluster and of the connected ones *share* its accounts, and use their seats.
//! A server behind a leaf connection has its own accounts.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use gnatsd_core::accounts::{Account, Accounts};
use gnatsd_core::gateway::NAME_BYTES_MAX;
use gnatsd_core::interest::AccountId;
use gnatsd_core::proto::info::ServerInfo;
use serde::Deserialize;

use super::endpoints::PeerEvent;

/// Time without an event after which a server is forgotten. Source: nats-server 2.15.
const SILENCE_MAX: Duration = Duration::from_secs(150);
/// Like [`SILENCE_MAX`] for a server behind a leaf connection or a gateway, whose loss no route
/// shows. nats-server 2.9 sends a heartbeat every 30 s.
const DISTANT_SILENCE_MAX: Duration = Duration::from_secs(40);
/// Number of servers from which only members are added.
const DISTANT_SERVERS_MAX: usize = 16_384;
/// Maximum number of servers.
const SERVERS_MAX: usize = DISTANT_SERVERS_MAX + 4096;
/// Maximum length of the id of a server, in bytes.
const ID_BYTES_MAX: usize = 256;

/// What is read from an event. LAMEDUCK and SHUTDOWN have the id at the top.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Fields {
    id: String,
    cluster: String,
    server: Option<Box<Fields>>,
    acc: String,
    conns: u32,
    leafnodes: u32,
}

/// Seats that one server uses in an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TakenSeats {
    pub(super) clients: usize,
    pub(super) leaves: usize,
}

impl TakenSeats {
    /// Returns the seats of this server.
    pub(super) fn here(account: &Account) -> Self {
        TakenSeats {
            clients: account.seats().here(),
            leaves: account.leaf_seats().here(),
        }
    }

    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }
}

/// Returns the id of the server that has sent the event LAMEDUCK with this payload.
pub(super) fn leaving_server(payload: &[u8]) -> Option<String> {
    Some(serde_json::from_slice::<Fields>(payload).ok()?.id)
}

/// State of another server.
#[derive(Debug)]
struct Peer {
    seen: Instant,
    /// Name of its cluster, or an empty text.
    cluster: String,
    /// Whether it has named this cluster as its own, or has had a route.
    is_member: bool,
    /// Whether it is in lame duck mode. Its clients then need seats on the other servers.
    is_leaving: bool,
    connections: HashMap<AccountId, TakenSeats>,
}

/// The other servers.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// State of each server, by its id.
    servers: HashMap<String, Peer>,
    /// Names of the clusters with a working gateway.
    clusters: BTreeSet<String>,
}

impl Peers {
    /// Returns the number of servers that answer requests, including this one.
    pub(super) fn active_servers(&self) -> usize {
        self.servers.len() + 1
    }

    /// Returns whether any other server shares the accounts.
    pub(super) fn has_sharers(&self) -> bool {
        self.servers.values().any(|peer| self.is_sharer(peer))
    }

    /// Returns whether the server `id` is known, and shares the accounts.
    pub(super) fn shares_accounts(&self, id: &str) -> bool {
        self.servers
            .get(id)
            .is_some_and(|peer| self.is_sharer(peer))
    }

    fn is_sharer(&self, peer: &Peer) -> bool {
        peer.is_member || self.clusters.contains(&peer.cluster)
    }

    /// Replaces the connected clusters, and forgets the servers of the lost ones. Returns whether
    /// a cluster is new.
    pub(super) fn set_clusters(&mut self, clusters: BTreeSet<String>, accounts: &Accounts) -> bool {
        if clusters == self.clusters {
            return false;
        }
        let old = std::mem::replace(&mut self.clusters, clusters);
        let lost = &old - &self.clusters;
        self.servers.retain(|_, peer| !lost.contains(&peer.cluster));
        self.count_all(accounts);
        !self.clusters.is_subset(&old)
    }

    /// Records that the server `id` has a route.
    pub(super) fn mark_member(&mut self, id: &str, accounts: &Accounts) {
        if let Some(peer) = self.servers.get_mut(id).filter(|peer| !peer.is_member) {
            peer.is_member = true;
            self.count_all(accounts);
        }
    }

    /// Applies an event, unless it is invalid or comes from the `own` server. Returns the id of its
    /// server if that is new.
    pub(super) fn handle(
        &mut self,
        (event, payload): (PeerEvent, &[u8]),
        accounts: &Accounts,
        own: &ServerInfo,
        now: Instant,
    ) -> Option<String> {
        let fields: Fields = serde_json::from_slice(payload).unwrap_or_default();
        let Fields { id, cluster, .. } = fields.server.as_deref().unwrap_or(&fields);
        if event == PeerEvent::Shutdown {
            self.forget(accounts, |other, _| other == id);
            return None;
        }
        let is_new = !self.servers.contains_key(id);
        let is_valid = (1..=ID_BYTES_MAX).contains(&id.len()) && *id != own.server_id;
        let is_member = !cluster.is_empty() && *cluster == own.cluster;
        let servers_max = match is_member {
            true => SERVERS_MAX,
            false => DISTANT_SERVERS_MAX,
        };
        if !is_valid || is_new && self.servers.len() >= servers_max {
            return None;
        }
        let peer = self.servers.entry(id.clone()).or_insert_with(|| Peer {
            seen: now,
            cluster: Some(cluster)
                .filter(|it| it.len() <= NAME_BYTES_MAX)
                .cloned()
                .unwrap_or_default(),
            is_member,
            is_leaving: false,
            connections: HashMap::new(),
        });
        peer.seen = now;
        if event == PeerEvent::LameDuck {
            peer.is_leaving = true;
            peer.connections.clear();
            self.count_all(accounts);
        } else if event == PeerEvent::Connections
            && !peer.is_leaving
            && let Some(account) = accounts.named(fields.acc.as_bytes())
        {
            let taken = TakenSeats {
                clients: fields.conns as usize,
                leaves: fields.leafnodes as usize,
            };
            match taken.is_empty() {
                true => peer.connections.remove(&account.id()),
                false => peer.connections.insert(account.id(), taken),
            };
            if self.shares_accounts(id) {
                count(&self.sharers(), account);
            }
        }
        is_new.then(|| id.clone())
    }

    /// Forgets the servers that are silent, and the members that are not among the `routed` ones.
    pub(super) fn retain(&mut self, routed: &[String], accounts: &Accounts, now: Instant) {
        routed.iter().for_each(|id| self.mark_member(id, accounts));
        self.forget(accounts, |id, peer| {
            let silence = now.duration_since(peer.seen);
            match peer.is_member {
                true => silence > SILENCE_MAX || routed.iter().all(|other| other != id),
                false => silence > DISTANT_SILENCE_MAX,
            }
        });
    }

    fn forget(&mut self, accounts: &Accounts, is_gone: impl Fn(&str, &Peer) -> bool) {
        let before = self.servers.len();
        self.servers.retain(|id, peer| !is_gone(id, peer));
        if self.servers.len() < before {
            self.count_all(accounts);
        }
    }

    /// Tells each account how many of its seats the other servers use.
    pub(super) fn count_all(&self, accounts: &Accounts) {
        let sharers = self.sharers();
        accounts.iter().for_each(|account| count(&sharers, account));
    }

    fn sharers(&self) -> Vec<&Peer> {
        self.servers
            .values()
            .filter(|peer| self.is_sharer(peer))
            .collect()
    }
}

fn count(sharers: &[&Peer], account: &Account) {
    let taken = sharers
        .iter()
        .filter_map(|peer| peer.connections.get(&account.id()));
    account
        .seats()
        .set_elsewhere(taken.clone().map(|it| it.clients).sum());
    account
        .leaf_seats()
        .set_elsewhere(taken.map(|it| it.leaves).sum());
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Cluster {
        peers: Peers,
        accounts: Accounts,
        now: Instant,
    }

    impl Cluster {
        /// Returns a cluster in which `a` has 2 connections in `$G`, and `b` has 3.
        fn new() -> Self {
            let mut cluster = Cluster {
                peers: Peers::default(),
                accounts: Accounts::default(),
                now: Instant::now(),
            };
            assert!(cluster.count("a", "$G", 2) && cluster.count("b", "$G", 3));
            assert_eq!(cluster.state(), (3, 5));
            cluster
        }

        fn handle(&mut self, event: PeerEvent, json: &str) -> bool {
            let event = (event, json.as_bytes());
            let own = ServerInfo {
                server_id: "own".into(),
                cluster: "C".into(),
                ..ServerInfo::default()
            };
            self.peers
                .handle(event, &self.accounts, &own, self.now)
                .is_some()
        }

        fn count(&mut self, id: &str, account: &str, count: i64) -> bool {
            let json = format!(
                r#"{{"id":"x","server":{{"id":"{id}","cluster":"C"}},"acc":"{account}","conns":{count}}}"#
            );
            self.handle(PeerEvent::Connections, &json)
        }

        /// Returns the number of servers, and of the connections on the other ones.
        fn state(&self) -> (usize, usize) {
            let seats = self.accounts.get(AccountId::DEFAULT).unwrap().seats();
            (self.peers.active_servers(), seats.elsewhere())
        }
    }

    #[test]
    fn counts_replace_each_other_and_invalid_events_are_ignored() {
        let mut cluster = Cluster::new();
        assert!(!cluster.count("a", "$G", 1));
        for (id, account, count) in [
            ("own", "$G", 7),
            ("", "$G", 7),
            ("a", "Z", 7),
            ("a", "$G", -1),
        ] {
            cluster.count(id, account, count);
        }
        cluster.handle(PeerEvent::Statistics, "{broken");
        assert_eq!(cluster.state(), (3, 4));
    }

    #[test]
    fn server_of_another_cluster_uses_no_seats_unless_it_has_a_route() {
        let mut cluster = Cluster::new();
        let event = r#"{"server":{"id":"e","cluster":"E"},"acc":"$G","conns":4,"leafnodes":1}"#;
        cluster.handle(PeerEvent::Connections, event);
        cluster.peers.retain(&[], &cluster.accounts, cluster.now);
        assert_eq!(cluster.state(), (2, 0));
        cluster
            .peers
            .retain(&["e".into()], &cluster.accounts, cluster.now);
        assert_eq!(cluster.state(), (2, 4));
        let account = cluster.accounts.get(AccountId::DEFAULT).unwrap();
        assert_eq!(account.leaf_seats().elsewhere(), 1);
    }

    #[test]
    fn server_of_another_cluster_uses_seats_while_its_gateway_works() {
        let mut cluster = Cluster::new();
        let event = r#"{"server":{"id":"w","cluster":"W"},"acc":"$G","conns":4}"#;
        cluster.handle(PeerEvent::Connections, event);
        assert_eq!(cluster.state(), (4, 5));
        for is_new in [true, false] {
            let connected = BTreeSet::from(["W".to_owned()]);
            assert_eq!(
                cluster.peers.set_clusters(connected, &cluster.accounts),
                is_new
            );
            assert_eq!(cluster.state(), (4, 9));
        }
        assert!(
            !cluster
                .peers
                .set_clusters(BTreeSet::new(), &cluster.accounts)
        );
        assert_eq!(cluster.state(), (3, 5));
    }

    #[test]
    fn server_in_lame_duck_mode_frees_its_seats_and_still_counts() {
        let mut cluster = Cluster::new();
        cluster.handle(PeerEvent::LameDuck, r#"{"id":"a"}"#);
        cluster.count("a", "$G", 1);
        assert_eq!(cluster.state(), (3, 3));
        cluster.handle(PeerEvent::Shutdown, r#"{"id":"a"}"#);
        assert_eq!(cluster.state(), (2, 3));
    }

    #[test]
    fn server_without_a_route_or_without_events_is_forgotten() {
        let mut cluster = Cluster::new();
        let (members, late) = (["a".to_owned()], cluster.now + 2 * SILENCE_MAX);
        cluster
            .peers
            .retain(&members, &cluster.accounts, cluster.now);
        assert_eq!(cluster.state(), (2, 2));
        cluster.peers.retain(&members, &cluster.accounts, late);
        assert_eq!(cluster.state(), (1, 0));
    }
}
