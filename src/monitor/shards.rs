//! Queries to the shards for the monitoring pages.
//!
//! No other thread reads the memory of a shard. The shard answers a query between two turns of its
//! loop and returns long lists in pages.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};
use gnatsd_core::engine::snapshot::{
    AccountTotals, ConnLoad, ConnQuery, ConnSnapshot, GatewaysSnapshot, LeafSnapshot, OwnerTotals,
    Page, SubSnapshot, SubjectCount,
};
use gnatsd_core::route::Membership;
use gnatsd_edge::shard::control::{Control, RouteReport, ShardReport, started};
use gnatsd_edge::shard::move_lock::MoveLock;
use gnatsd_edge::shard::summary::{ClientCertificates, Summary};
use gnatsd_shards::Handle;

/// Maximum number of entries fetched from a shard per query. Kept small so that the shard is not
/// blocked for long.
const PAGE_ENTRIES: u32 = 512;
/// Maximum number of connections whose counters are fetched from a shard per query. They cost less
/// than other entries.
const LOAD_ENTRIES: u32 = 2048;
/// How long to wait for a shard to answer a query.
const PAGE_TIME_MAX: Duration = Duration::from_secs(2);

/// Error returned when a shard has stopped or does not respond in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShardUnavailable;

/// Returns the sum of a counter over all shards.
pub(super) fn sum(reports: &[ShardReport], read: fn(&ShardReport) -> u64) -> u64 {
    reports.iter().map(read).fold(0, u64::saturating_add)
}

/// Interface through which the monitoring endpoints query the shards.
///
/// Each method returns an error if a shard does not respond.
pub(super) trait ShardQueries: Send + Sync {
    /// Returns the counters of all shards, ordered by shard number.
    fn stats(&self) -> Result<Vec<ShardReport>, ShardUnavailable>;

    /// Asks each shard for its counters, and returns the receivers of the answers without waiting.
    fn probe(&self) -> Vec<Receiver<ShardReport>>;

    /// Returns the leaf connections that match `query`, ignoring the query's cursor and limit.
    fn leaves(&self, query: ConnQuery) -> Result<Vec<LeafSnapshot>, ShardUnavailable>;

    /// Returns the other clusters and their connections, and `with_accounts` also their interest.
    fn gateways(&self, with_accounts: bool) -> Result<GatewaysSnapshot, ShardUnavailable>;

    /// Calls `take` for each connection that matches `query`, ignoring the query's cursor and
    /// limit.
    fn connections(
        &self,
        query: ConnQuery,
        take: &mut dyn FnMut(ConnSnapshot),
    ) -> Result<(), ShardUnavailable>;

    /// Returns the routes to other servers.
    fn routes(&self) -> Result<RouteReport, ShardUnavailable>;

    /// Calls `take` for each subscription until it returns [`ControlFlow::Break`].
    fn subscriptions(
        &self,
        take: &mut dyn FnMut(SubSnapshot) -> ControlFlow<()>,
    ) -> Result<(), ShardUnavailable>;

    /// Returns the counters of all open connections, and brings the totals of their owners up to
    /// date.
    fn loads(&self) -> Result<Vec<ConnLoad>, ShardUnavailable>;

    /// Returns the totals of users and other servers on each shard, and the state of the cluster.
    fn owners(&self) -> Result<(Vec<OwnerTotals>, Membership), ShardUnavailable>;

    /// Returns the totals of the accounts on each shard.
    fn accounts(&self) -> Result<Vec<AccountTotals>, ShardUnavailable>;

    /// Returns those of the `wanted` connections that are still open.
    fn open_connections(&self, wanted: &[&ConnLoad])
    -> Result<Vec<ConnSnapshot>, ShardUnavailable>;

    /// Returns the last `count` closed connections of each shard, and up to `slow_count` slow
    /// consumers before them.
    fn last_closed(
        &self,
        count: usize,
        slow_count: usize,
    ) -> Result<Vec<ConnSnapshot>, ShardUnavailable>;

    /// Returns the sample of subjects of each shard.
    fn subjects(&self) -> Result<Vec<SubjectCount>, ShardUnavailable>;

    /// Calls `take` for each open TLS connection with one of these ids.
    fn certificates(
        &self,
        ids: HashSet<u64>,
        take: &mut dyn FnMut(ClientCertificates),
    ) -> Result<(), ShardUnavailable>;

    /// Fetches the full subscription list for each open connection whose snapshot was truncated.
    fn complete_subjects(
        &self,
        connections: Vec<&mut ConnSnapshot>,
    ) -> Result<(), ShardUnavailable> {
        let mut incomplete = HashMap::new();
        for conn in connections {
            if conn.stop.is_none() && (conn.subjects.len() as u64) < conn.subscriptions {
                conn.subjects.clear();
                incomplete.insert(conn.cid, &mut conn.subjects);
            }
        }
        if incomplete.is_empty() {
            return Ok(());
        }
        self.subscriptions(&mut |sub| {
            if let Some(subjects) = incomplete.get_mut(&sub.cid).filter(|_| !sub.is_shadow()) {
                subjects.push(sub.subject);
            }
            ControlFlow::Continue(())
        })
    }
}

/// The shards of a running server. No connection moves during a query to several of them.
pub(super) struct Shards {
    pub(super) handles: Vec<Handle<Control>>,
    pub(super) move_lock: MoveLock,
}

impl ShardQueries for Shards {
    fn stats(&self) -> Result<Vec<ShardReport>, ShardUnavailable> {
        ask_all(self, |_, to| Control::Stats(to))
    }

    fn probe(&self) -> Vec<Receiver<ShardReport>> {
        let probe = |shard: &Handle<Control>| {
            let (to, answer) = bounded(1);
            // Unlike a query, a probe must not be dropped. A shard that has ended never answers.
            let _ = shard.send(Control::Stats(to));
            answer
        };
        started(&self.handles).iter().map(probe).collect()
    }

    fn loads(&self) -> Result<Vec<ConnLoad>, ShardUnavailable> {
        let mut loads = Vec::new();
        let request = |from, to| Control::Summary(Summary::Loads(from, LOAD_ENTRIES, to));
        each_page(self, request, &mut |load| {
            loads.push(load);
            ControlFlow::Continue(())
        })?;
        Ok(loads)
    }

    fn owners(&self) -> Result<(Vec<OwnerTotals>, Membership), ShardUnavailable> {
        let responses = ask_all(self, |_, to| Control::Summary(Summary::Owners(to)))?;
        let (owners, mut memberships): (Vec<_>, Vec<_>) = responses.into_iter().unzip();
        // If there are routes, the last shard owns them.
        Ok((joined(owners), memberships.pop().unwrap_or_default()))
    }

    fn accounts(&self) -> Result<Vec<AccountTotals>, ShardUnavailable> {
        ask_all(self, |_, to| Control::Summary(Summary::Accounts(to))).map(joined)
    }

    fn open_connections(
        &self,
        wanted: &[&ConnLoad],
    ) -> Result<Vec<ConnSnapshot>, ShardUnavailable> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let request = |shard, to| {
            let own = wanted
                .iter()
                .filter(|load| usize::from(load.place.0) == shard);
            Control::Summary(Summary::Open(
                own.map(|load| (load.place.1, load.cid)).collect(),
                to,
            ))
        };
        ask_all(self, request).map(joined)
    }

    fn last_closed(
        &self,
        count: usize,
        slow_count: usize,
    ) -> Result<Vec<ConnSnapshot>, ShardUnavailable> {
        ask_all(self, |_, to| {
            Control::Summary(Summary::Closed(count, slow_count, to))
        })
        .map(joined)
    }

    fn subjects(&self) -> Result<Vec<SubjectCount>, ShardUnavailable> {
        ask_all(self, |_, to| Control::Summary(Summary::Subjects(to))).map(joined)
    }

    fn certificates(
        &self,
        ids: HashSet<u64>,
        take: &mut dyn FnMut(ClientCertificates),
    ) -> Result<(), ShardUnavailable> {
        if ids.is_empty() {
            return Ok(());
        }
        let ids = Arc::new(ids);
        let request =
            |from, to| Control::Summary(Summary::Certificates(Arc::clone(&ids), from, to));
        each_page(self, request, &mut |client| {
            take(client);
            ControlFlow::Continue(())
        })
    }

    fn leaves(&self, query: ConnQuery) -> Result<Vec<LeafSnapshot>, ShardUnavailable> {
        let mut leaves = Vec::new();
        let request = |from, to| {
            let query = ConnQuery {
                from,
                limit: PAGE_ENTRIES,
                ..query
            };
            Control::Summary(Summary::Leaves(query, to))
        };
        each_page(self, request, &mut |leaf| {
            leaves.push(leaf);
            ControlFlow::Continue(())
        })?;
        Ok(leaves)
    }

    fn routes(&self) -> Result<RouteReport, ShardUnavailable> {
        ask_last(self, Control::Routes)
    }

    fn gateways(&self, with_accounts: bool) -> Result<GatewaysSnapshot, ShardUnavailable> {
        ask_last(self, |to| {
            Control::Summary(Summary::Gateways(with_accounts, to))
        })
    }

    fn connections(
        &self,
        query: ConnQuery,
        take: &mut dyn FnMut(ConnSnapshot),
    ) -> Result<(), ShardUnavailable> {
        let request = |from, to| {
            Control::Connections(
                ConnQuery {
                    from,
                    limit: PAGE_ENTRIES,
                    ..query
                },
                to,
            )
        };
        each_page(self, request, &mut |conn| {
            take(conn);
            ControlFlow::Continue(())
        })
    }

    fn subscriptions(
        &self,
        take: &mut dyn FnMut(SubSnapshot) -> ControlFlow<()>,
    ) -> Result<(), ShardUnavailable> {
        each_page(
            self,
            |from, to| Control::Subscriptions(from, PAGE_ENTRIES, to),
            take,
        )
    }
}

/// Sends a request to a shard and returns the receiver for its response.
fn send<T>(
    shard: &Handle<Control>,
    request: impl FnOnce(Sender<T>) -> Control,
) -> Result<Receiver<T>, ShardUnavailable> {
    let (to, response) = bounded(1);
    let is_sent = shard.offer(request(to));
    is_sent.then_some(response).ok_or(ShardUnavailable)
}

/// Returns the response of the last shard, which owns the connections to other servers.
fn ask_last<T>(
    shards: &Shards,
    request: impl FnOnce(Sender<T>) -> Control,
) -> Result<T, ShardUnavailable> {
    let shard = started(&shards.handles).last().ok_or(ShardUnavailable)?;
    send(shard, request)?
        .recv_timeout(PAGE_TIME_MAX)
        .map_err(|_| ShardUnavailable)
}

/// Sends a request to each shard at once, and returns their responses in order. `request` gets the
/// index of the shard.
fn ask_all<T>(
    shards: &Shards,
    request: impl Fn(usize, Sender<T>) -> Control,
) -> Result<Vec<T>, ShardUnavailable> {
    let _no_moves = shards.move_lock.prevent_moves();
    let sent = started(&shards.handles).iter().enumerate();
    let responses: Result<Vec<_>, _> = sent
        .map(|(at, shard)| send(shard, |to| request(at, to)))
        .collect();
    let deadline = Instant::now() + PAGE_TIME_MAX;
    let receive = |response: Receiver<T>| {
        response
            .recv_deadline(deadline)
            .map_err(|_| ShardUnavailable)
    };
    responses?.into_iter().map(receive).collect()
}

fn joined<T>(lists: Vec<Vec<T>>) -> Vec<T> {
    lists.into_iter().flatten().collect()
}

/// Requests a list from all shards and calls `take` for each entry. Each round requests one page
/// from every shard that has more entries.
fn each_page<T>(
    shards: &Shards,
    request: impl Fn(u32, Sender<Page<T>>) -> Control,
    take: &mut dyn FnMut(T) -> ControlFlow<()>,
) -> Result<(), ShardUnavailable> {
    let _no_moves = shards.move_lock.prevent_moves();
    let mut cursors: Vec<(&Handle<Control>, u32)> = started(&shards.handles)
        .iter()
        .map(|shard| (shard, 0))
        .collect();
    while !cursors.is_empty() {
        let responses: Result<Vec<_>, _> = cursors
            .drain(..)
            .map(|(shard, from)| {
                send(shard, |to| request(from, to)).map(|response| (shard, response))
            })
            .collect();
        let deadline = Instant::now() + PAGE_TIME_MAX;
        for (shard, response) in responses? {
            let page = response
                .recv_deadline(deadline)
                .map_err(|_| ShardUnavailable)?;
            for item in page.items {
                if take(item).is_break() {
                    return Ok(());
                }
            }
            cursors.extend(page.next.map(|next| (shard, next)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::tests::conn;
    use super::*;
    use gnatsd_shards::{Config, DriverChoice, Io, Lanes, Next, Runtime, Service, ShardId};

    /// Mock shard with `count` connections, numbered `first`, `first + 2` and so on.
    ///
    /// If `count` is 0, the shard ignores statistics requests.
    struct Shard {
        first: u64,
        count: u32,
        stops: bool,
    }

    impl Service for Shard {
        type Control = Control;
        type Batch = ();

        fn control(&mut self, _: &mut impl Io, message: Control) {
            match message {
                Control::Stats(to) if self.count > 0 => {
                    let _ = to.try_send(ShardReport::default());
                }
                Control::Connections(query, to) => {
                    assert!(query.subjects && query.limit == PAGE_ENTRIES);
                    let end = query.from.saturating_add(query.limit).min(self.count);
                    let items = (query.from..end)
                        .map(|n| conn(self.first + 2 * u64::from(n)))
                        .collect();
                    drop(to.try_send(Page {
                        items,
                        next: (end < self.count).then_some(end),
                    }));
                }
                Control::Stop => self.stops = true,
                _ => {}
            }
        }

        fn turn(&mut self, _: &mut impl Io) -> Next {
            if self.stops {
                Next::Stop
            } else {
                Next::Park(None)
            }
        }
    }

    fn start(counts: [u32; 2]) -> Runtime<Control> {
        let config = Config {
            shards: 2,
            driver: DriverChoice::Epoll,
            pin: false,
            thread_name: "ask".to_owned(),
            lanes: Vec::new(),
        };
        let shard = move |id: ShardId, _: Lanes<()>| Shard {
            first: u64::from(id.0),
            count: counts[id.index()],
            stops: false,
        };
        gnatsd_shards::start(config, shard).unwrap()
    }

    fn shards_of(runtime: &Runtime<Control>) -> Shards {
        let (handles, move_lock) = (runtime.handles().to_vec(), MoveLock::default());
        Shards { handles, move_lock }
    }

    fn stop(runtime: Runtime<Control>) {
        for shard in runtime.handles() {
            shard.send(Control::Stop).unwrap();
        }
        let _ = runtime.join();
    }

    #[test]
    fn every_page_of_every_shard_is_read_once() {
        let runtime = start([PAGE_ENTRIES * 2 + 1, 3]);
        let shards = shards_of(&runtime);
        assert_eq!(shards.stats().map(|reports| reports.len()), Ok(2));
        let mut cids = Vec::new();
        let query = ConnQuery {
            subjects: true,
            ..ConnQuery::default()
        };
        shards
            .connections(query, &mut |conn| cids.push(conn.cid))
            .unwrap();
        cids.sort_unstable();
        let mut want: Vec<u64> = (0..u64::from(PAGE_ENTRIES) * 2 + 1)
            .map(|n| 2 * n)
            .collect();
        want.extend([1, 3, 5]);
        want.sort_unstable();
        assert_eq!(cids, want);
        stop(runtime);
        assert!(shards.stats().is_err(), "the shards have stopped");
    }

    #[test]
    fn shard_without_a_response_is_an_error() {
        let runtime = start([1, 0]);
        let shards = shards_of(&runtime);
        let start = Instant::now();
        // The shard drops the sender together with the request, so this fails without a timeout.
        assert!(shards.stats().is_err());
        assert!(start.elapsed() < PAGE_TIME_MAX * 2);
        stop(runtime);
    }
}
