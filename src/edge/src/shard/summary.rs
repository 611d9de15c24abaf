//! Answers the queries of monitoring between two turns of a shard.

use std::collections::HashSet;
use std::sync::Arc;

use crossbeam_channel::Sender;
use gnatsd_access::tls::PeerCertificate;
use gnatsd_core::engine::Engine;
use gnatsd_core::engine::snapshot::{
    AccountTotals, ConnLoad, ConnQuery, ConnSnapshot, GatewaysSnapshot, LeafSnapshot, OwnerTotals,
    Page, SubjectCount,
};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::route::Membership;
use gnatsd_core::time::Time;

use super::sockets::Sockets;

/// Number of sockets that one page of certificates covers.
const CERTIFICATE_SOCKETS: u32 = 256;

/// Id of a client, and the certificates that it has sent.
pub type ClientCertificates = (u64, Vec<PeerCertificate>);

/// Request for a summary of a shard's traffic. Each has the sender for its response.
#[derive(Debug)]
pub enum Summary {
    /// Requests a page of the counters of open connections, with the cursor to start at and the
    /// maximum number of entries.
    Loads(u32, u32, Sender<Page<ConnLoad>>),
    /// Requests the totals of users or other servers, and the state of the cluster.
    Owners(Sender<(Vec<OwnerTotals>, Membership)>),
    /// Requests the totals of the accounts.
    Accounts(Sender<Vec<AccountTotals>>),
    /// Requests the open connections with these keys and ids.
    Open(Vec<(ConnKey, u64)>, Sender<Vec<ConnSnapshot>>),
    /// Requests so many of the last closed connections, and of the slow consumers before them.
    Closed(usize, usize, Sender<Vec<ConnSnapshot>>),
    /// Requests a page of the established leaf connections.
    Leaves(ConnQuery, Sender<Page<LeafSnapshot>>),
    /// Requests the other clusters and their connections, with their interest if the flag is set.
    Gateways(bool, Sender<GatewaysSnapshot>),
    /// Requests the sample of subjects.
    Subjects(Sender<Vec<SubjectCount>>),
    /// Requests a page of the certificates of the clients with these ids, with the cursor to start
    /// at.
    Certificates(Arc<HashSet<u64>>, u32, Sender<Page<ClientCertificates>>),
}

impl Summary {
    /// Sends the response, unless the requester has stopped waiting.
    pub(super) fn answer(self, engine: &mut Engine, sockets: &Sockets, now: Time) {
        match self {
            Summary::Loads(from, limit, to) => {
                drop(to.try_send(engine.loads_page(from, limit, now)))
            }
            Summary::Owners(to) => {
                drop(to.try_send((engine.owner_totals(), engine.membership(now))))
            }
            Summary::Accounts(to) => drop(to.try_send(engine.account_totals())),
            Summary::Open(wanted, to) => drop(to.try_send(engine.connections_at(&wanted, now))),
            Summary::Closed(count, slow, to) => drop(to.try_send(engine.last_closed(count, slow))),
            Summary::Leaves(query, to) => drop(to.try_send(engine.leaves_page(&query))),
            Summary::Gateways(with_accounts, to) => {
                drop(to.try_send(engine.gateways(with_accounts, now)))
            }
            Summary::Subjects(to) => drop(to.try_send(engine.subject_counts(now))),
            Summary::Certificates(ids, from, to) => {
                drop(to.try_send(certificates_page(sockets, &ids, from)))
            }
        }
    }
}

fn certificates_page(sockets: &Sockets, ids: &HashSet<u64>, from: u32) -> Page<ClientCertificates> {
    let end = sockets.keys_end().min(from + CERTIFICATE_SOCKETS);
    let items = (from..end).filter_map(|key| {
        let socket = sockets
            .find(ConnKey(key))
            .filter(|s| ids.contains(&s.cid))?;
        Some((socket.cid, socket.layers.tls()?.peer_certificates()))
    });
    Page {
        items: items.collect(),
        next: (end < sockets.keys_end()).then_some(end),
    }
}
