//! The other servers whose events arrive, and their connections in each account.
//!
//! Only members of the cluster use seats. A server behind a leaf connection has its own accounts.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use gnatsd_core::accounts::{Account, Accounts};
use gnatsd_core::interest::AccountId;
use gnatsd_core::proto::info::ServerInfo;
use serde::Deserialize;

use super::endpoints::PeerEvent;

/// Time without an event after which a server is forgotten. Source: nats-server 2.15.
const SILENCE_MAX: Duration = Duration::from_secs(150);
/// Like [`SILENCE_MAX`] for a server behind a leaf connection, whose loss no route shows.
/// nats-server 2.9 sends a heartbeat every 30 s.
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
    /// Whether it has named this cluster as its own, or has had a route.
    is_member: bool,
    /// Whether it is in lame duck mode. Its clients then need seats on the other servers.
    is_leaving: bool,
    connections: HashMap<AccountId, TakenSeats>,
}

/// The other servers by their ids.
#[derive(Debug, Default)]
pub(super) struct Peers(HashMap<String, Peer>);

impl Peers {
    /// Returns the number of servers that answer requests, including this one.
    pub(super) fn active_servers(&self) -> usize {
        self.0.len() + 1
    }

    pub(super) fn has_members(&self) -> bool {
        self.0.values().any(|peer| peer.is_member)
    }

    pub(super) fn is_member(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|peer| peer.is_member)
    }

    /// Records that the server `id` has a route.
    pub(super) fn mark_member(&mut self, id: &str, accounts: &Accounts) {
        if let Some(peer) = self.0.get_mut(id).filter(|peer| !peer.is_member) {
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
        let is_new = !self.0.contains_key(id);
        let is_valid = (1..=ID_BYTES_MAX).contains(&id.len()) && *id != own.server_id;
        let is_member = !cluster.is_empty() && *cluster == own.cluster;
        let servers_max = match is_member {
            true => SERVERS_MAX,
            false => DISTANT_SERVERS_MAX,
        };
        if !is_valid || is_new && self.0.len() >= servers_max {
            return None;
        }
        let peer = self.0.entry(id.clone()).or_insert_with(|| Peer {
            seen: now,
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
            if peer.is_member {
                count(&self.members(), account);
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
        let before = self.0.len();
        self.0.retain(|id, peer| !is_gone(id, peer));
        if self.0.len() < before {
            self.count_all(accounts);
        }
    }

    /// Tells each account how many of its seats the other members use.
    pub(super) fn count_all(&self, accounts: &Accounts) {
        let members = self.members();
        accounts.iter().for_each(|account| count(&members, account));
    }

    fn members(&self) -> Vec<&Peer> {
        self.0.values().filter(|peer| peer.is_member).collect()
    }
}

fn count(members: &[&Peer], account: &Account) {
    let taken = members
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
