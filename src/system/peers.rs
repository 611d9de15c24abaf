//! The other servers whose events arrive, and their connections in each account.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use gnatsd_core::accounts::{Account, Accounts};
use gnatsd_core::interest::AccountId;
use serde::Deserialize;

use super::endpoints::PeerEvent;

/// Time without an event after which a server is forgotten. Source: nats-server 2.15.
const SILENCE_MAX: Duration = Duration::from_secs(150);
/// Maximum number of servers.
const SERVERS_MAX: usize = 4096;
/// Maximum length of the id of a server, in bytes.
const ID_BYTES_MAX: usize = 256;

/// What is read from an event. LAMEDUCK and SHUTDOWN have the id at the top.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Fields {
    id: String,
    server: Option<Box<Fields>>,
    acc: String,
    conns: u32,
}

/// Returns the id of the server that has sent the event LAMEDUCK with this payload.
pub(super) fn leaving_server(payload: &[u8]) -> Option<String> {
    Some(serde_json::from_slice::<Fields>(payload).ok()?.id)
}

/// State of another server.
#[derive(Debug)]
struct Peer {
    seen: Instant,
    /// Whether it is in lame duck mode. Its clients then need seats on the other servers.
    is_leaving: bool,
    connections: HashMap<AccountId, usize>,
}

/// The other servers by their ids.
#[derive(Debug, Default)]
pub(super) struct Peers(HashMap<String, Peer>);

impl Peers {
    /// Returns the number of servers that answer requests, including this one.
    pub(super) fn active_servers(&self) -> usize {
        self.0.len() + 1
    }

    /// Applies an event, unless it is invalid or has `own_id`. Returns whether its server is new.
    pub(super) fn handle(
        &mut self,
        (event, payload): (PeerEvent, &[u8]),
        accounts: &Accounts,
        own_id: &str,
        now: Instant,
    ) -> bool {
        let fields: Fields = serde_json::from_slice(payload).unwrap_or_default();
        let id = fields.server.map_or(fields.id, |server| server.id);
        if event == PeerEvent::Shutdown {
            self.forget(accounts, |other, _| other == id);
            return false;
        }
        let is_new = !self.0.contains_key(&id);
        let is_valid = (1..=ID_BYTES_MAX).contains(&id.len()) && id != own_id;
        if !is_valid || is_new && self.0.len() >= SERVERS_MAX {
            return false;
        }
        let peer = self.0.entry(id).or_insert_with(|| Peer {
            seen: now,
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
            match fields.conns {
                0 => peer.connections.remove(&account.id()),
                count => peer.connections.insert(account.id(), count as usize),
            };
            self.count(account);
        }
        is_new
    }

    /// Forgets the servers that are silent, or that are not among the `members` with a route.
    pub(super) fn retain(&mut self, members: &[String], accounts: &Accounts, now: Instant) {
        self.forget(accounts, |id, peer| {
            now.duration_since(peer.seen) > SILENCE_MAX || members.iter().all(|other| other != id)
        });
    }

    fn forget(&mut self, accounts: &Accounts, is_gone: impl Fn(&str, &Peer) -> bool) {
        let before = self.0.len();
        self.0.retain(|id, peer| !is_gone(id, peer));
        if self.0.len() < before {
            self.count_all(accounts);
        }
    }

    /// Tells each account how many of its seats the other servers use.
    pub(super) fn count_all(&self, accounts: &Accounts) {
        accounts.iter().for_each(|account| self.count(account));
    }

    fn count(&self, account: &Account) {
        let counts = self.0.values();
        let counts = counts.filter_map(|peer| peer.connections.get(&account.id()));
        account.seats().set_elsewhere(counts.sum());
    }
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
            self.peers.handle(event, &self.accounts, "own", self.now)
        }

        fn count(&mut self, id: &str, account: &str, count: i64) -> bool {
            let json = format!(
                r#"{{"id":"x","server":{{"id":"{id}"}},"acc":"{account}","conns":{count}}}"#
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
