//! What a shard reports to the system account. Another thread turns it into messages.

use std::sync::Arc;

use super::snapshot::ConnSnapshot;
use crate::interest::AccountId;

/// Change on a shard that the system account publishes, or that it must know.
#[derive(Clone, Debug)]
pub enum SystemEvent {
    /// A client has logged in or ended, and somebody subscribes to the event about it.
    Client(Box<ClientEvent>),
    /// The number of connections of this account has changed, and somebody subscribes to it.
    Seats(AccountId),
    /// A client has logged in to the system account.
    SystemLogin,
    /// A server has joined or left the cluster, or another cluster was reached or lost.
    Members,
    /// A leaf or gateway connection has started, and its peer has had time to announce its
    /// interest.
    RemoteJoined,
    /// Another server has interest in this account, which the resolver has not loaded.
    WantedAccount(Box<str>),
}

impl SystemEvent {
    /// Returns the approximate memory of the event in bytes.
    pub fn memory_bytes(&self) -> usize {
        let event = match self {
            SystemEvent::Client(event) => event,
            SystemEvent::WantedAccount(name) => return 2 * size_of::<Self>() + name.len(),
            _ => return 2 * size_of::<Self>(),
        };
        let client = &event.client;
        let texts = client.name.len() + client.lang.len() + client.version.len();
        let jwt = client.origin.as_ref().map_or(0, |it| it.memory_bytes());
        2 * size_of::<ClientEvent>() + jwt + texts + client.user.len()
    }
}

/// Content of an event about a client.
#[derive(Clone, Debug)]
pub struct ClientEvent {
    /// Which event it is.
    pub subject: EventSubject,
    /// Name of the client's account. It is `$G` for a client that has not logged in.
    pub account: Arc<str>,
    /// State of the client, without its subjects.
    pub client: ConnSnapshot,
}

/// Subject of an event about clients. Source: nats-server 2.15.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventSubject {
    /// A client has logged in.
    Connect,
    /// A client has ended.
    Disconnect,
    /// A client has sent wrong credentials.
    RefusedLogin,
    /// The number of connections of an account, for clients.
    Seats,
    /// The number of connections of an account, for other servers.
    SeatsForServers,
}

impl EventSubject {
    /// Returns the parts of the subject for an account and a server.
    pub fn parts<'a>(self, account: &'a str, server_id: &'a str) -> [&'a str; 3] {
        match self {
            EventSubject::Connect => ["$SYS.ACCOUNT.", account, ".CONNECT"],
            EventSubject::Disconnect => ["$SYS.ACCOUNT.", account, ".DISCONNECT"],
            EventSubject::RefusedLogin => ["$SYS.SERVER.", server_id, ".CLIENT.AUTH.ERR"],
            EventSubject::Seats => ["$SYS.ACCOUNT.", account, ".SERVER.CONNS"],
            EventSubject::SeatsForServers => ["$SYS.SERVER.ACCOUNT.", account, ".CONNS"],
        }
    }
}
