//! Answers the queries of monitoring between two turns of a shard.

use crossbeam_channel::Sender;
use gnatsd_core::engine::Engine;
use gnatsd_core::engine::snapshot::{
    AccountTotals, ConnLoad, ConnSnapshot, OwnerTotals, Page, SubjectCount,
};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::route::DownRoute;
use gnatsd_core::time::Time;

/// Request for a summary of a shard's traffic. Each has the sender for its response.
#[derive(Debug)]
pub enum Summary {
    /// Requests a page of the counters of open connections, with the cursor to start at and the
    /// maximum number of entries.
    Loads(u32, u32, Sender<Page<ConnLoad>>),
    /// Requests the totals of users or other servers, and the configured routes that are down.
    Owners(Sender<(Vec<OwnerTotals>, Vec<DownRoute>)>),
    /// Requests the totals of the accounts.
    Accounts(Sender<Vec<AccountTotals>>),
    /// Requests the open connections with these keys and ids.
    Open(Vec<(ConnKey, u64)>, Sender<Vec<ConnSnapshot>>),
    /// Requests so many of the last closed connections, and of the slow consumers before them.
    Closed(usize, usize, Sender<Vec<ConnSnapshot>>),
    /// Requests the sample of subjects.
    Subjects(Sender<Vec<SubjectCount>>),
}

impl Summary {
    /// Sends the response, unless the requester has stopped waiting.
    pub(super) fn answer(self, engine: &mut Engine, now: Time) {
        match self {
            Summary::Loads(from, limit, to) => {
                drop(to.try_send(engine.loads_page(from, limit, now)))
            }
            Summary::Owners(to) => drop(to.try_send((engine.owner_totals(), engine.down_routes()))),
            Summary::Accounts(to) => drop(to.try_send(engine.account_totals())),
            Summary::Open(wanted, to) => drop(to.try_send(engine.connections_at(&wanted, now))),
            Summary::Closed(count, slow, to) => drop(to.try_send(engine.last_closed(count, slow))),
            Summary::Subjects(to) => drop(to.try_send(engine.subject_counts(now))),
        }
    }
}
