//! Reads the counters of all connections, and adds them up for users, accounts and other servers.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::engine::snapshot::{ConnLoad, Traffic};
use gnatsd_core::interest::AccountId;
use gnatsd_core::port::PortKind;
use gnatsd_core::route::Membership;

use super::shards::{ShardQueries, ShardUnavailable};

/// Figures of a user, an account or another server.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// Traffic of its open and closed connections.
    pub traffic: Traffic,
    /// Part of the traffic of an account that has passed leaf connections.
    pub leaf_traffic: Traffic,
    /// Number of open leaf connections of an account. They are not among its `connections`.
    pub leaves: u64,
    /// Number of connections closed as slow consumers.
    pub slow_consumers: u64,
    /// Number of open connections. The following fields only cover these.
    pub connections: u64,
    /// Number of subscriptions.
    pub subscriptions: u64,
    /// Number of bytes that wait to be sent.
    pub pending_bytes: u64,
    /// Longest round-trip time.
    pub rtt: Option<Duration>,
}

impl Usage {
    pub(super) fn add(&mut self, other: &Usage) {
        self.traffic += other.traffic;
        self.leaf_traffic += other.leaf_traffic;
        self.leaves += other.leaves;
        self.slow_consumers += other.slow_consumers;
        self.connections += other.connections;
        self.subscriptions += other.subscriptions;
        self.pending_bytes += other.pending_bytes;
        self.rtt = self.rtt.max(other.rtt);
    }
}

/// Figures by the name of their owner.
pub(super) type Usages = BTreeMap<Arc<str>, Usage>;

/// Counters of all connections and of their owners.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// Open connections of clients and of other servers.
    pub(super) loads: Vec<ConnLoad>,
    /// Users that have had a connection. Clients without a user have the empty name.
    pub(super) users: Usages,
    /// Other servers that have had a route.
    pub(super) routes: Usages,
    pub(super) membership: Membership,
}

impl Survey {
    /// Asks all shards.
    ///
    /// # Errors
    ///
    /// Returns an error if a shard does not respond.
    pub(super) fn take(shards: &dyn ShardQueries) -> Result<Self, ShardUnavailable> {
        // The totals only include what the loads have shown, so they come second.
        let loads = shards.loads()?;
        let (owners, membership) = shards.owners()?;
        let mut survey = Survey {
            membership,
            ..Survey::default()
        };
        // A shard has one copy of each name, so its address is a faster key than its text.
        let mut open: HashMap<*const u8, (&ConnLoad, Usage)> = HashMap::new();
        for load in loads.iter().filter(|load| load.kind != PortKind::Leaf) {
            let entry = open.entry(load.owner.as_ptr());
            entry.or_insert((load, Usage::default())).1.add(&Usage {
                connections: 1,
                subscriptions: load.subscriptions,
                pending_bytes: load.pending_bytes,
                rtt: load.rtt,
                ..Usage::default()
            });
        }
        for (load, usage) in open.into_values() {
            survey
                .usage(&load.owner, load.kind == PortKind::Route)
                .add(&usage);
        }
        for totals in owners {
            survey.usage(&totals.name, totals.is_route).add(&Usage {
                traffic: totals.traffic,
                slow_consumers: totals.slow_consumers,
                ..Usage::default()
            });
        }
        Ok(Survey { loads, ..survey })
    }

    fn usage(&mut self, name: &Arc<str>, is_route: bool) -> &mut Usage {
        let usages = if is_route {
            &mut self.routes
        } else {
            &mut self.users
        };
        usages.entry(Arc::clone(name)).or_default()
    }
}

/// Returns the figures of each account that has been used. `loads` must have been read just before.
///
/// # Errors
///
/// Returns an error if a shard does not respond.
pub(super) fn account_usages(
    shards: &dyn ShardQueries,
    loads: &[ConnLoad],
) -> Result<BTreeMap<AccountId, Usage>, ShardUnavailable> {
    let mut usages: BTreeMap<AccountId, Usage> = BTreeMap::new();
    for load in loads {
        if let Some(account) = load.account {
            usages.entry(account).or_default().add(&Usage {
                connections: load.kind.has_clients().into(),
                leaves: (load.kind == PortKind::Leaf).into(),
                pending_bytes: load.pending_bytes,
                ..Usage::default()
            });
        }
    }
    for totals in shards.accounts()? {
        usages.entry(totals.account).or_default().add(&Usage {
            traffic: totals.traffic,
            slow_consumers: totals.slow_consumers,
            leaf_traffic: totals.leaf_traffic,
            subscriptions: totals.subscriptions.held(),
            ..Usage::default()
        });
    }
    Ok(usages)
}
