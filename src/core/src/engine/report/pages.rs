//! Answers the queries of monitoring.

use std::time::Duration;

use super::{owner_of, snapshot, uncounted};
use crate::engine::connections::Connection;
use crate::engine::parts::Parts;
use crate::engine::refs::ConnRef;
use crate::engine::snapshot::{
    AccountTotals, ConnLoad, ConnQuery, ConnSnapshot, Drops, GatewaysSnapshot, LeafSnapshot,
    OwnerTotals, Page, RemoteSnapshot, RouteSnapshot, ShardStats, SubSnapshot, SubjectCount,
    Traffic,
};
use crate::engine::{Engine, SystemEvent};
use crate::interest::ConnKey;
use crate::proto::encode;
use crate::route::Membership;
use crate::time::Time;

/// How long to wait for a client's first PING before measuring its round-trip time anyway. Source:
/// nats-server 2.15.
const FIRST_PING_WAIT: Duration = Duration::from_secs(2);
/// Memory limit for the subjects in a connection snapshot, in bytes. It also applies,
/// approximately, to a whole page of snapshots. Copying this much takes up to 0.3 ms.
const SUBJECT_BYTES_MAX: usize = 64 * 1024;
/// Amount of pending data from which a connection with a full socket is called slow, in bytes.
const SLOW_BYTES: usize = 1024 * 1024;
/// Time without progress from which a connection with a full socket is called slow.
const SLOW_TIME: Duration = Duration::from_millis(500);

/// Collects a page of at most `limit` places. Each has its cursor, and perhaps an item.
///
/// # Cost
/// Limited by `limit` and by [`SUBJECT_BYTES_MAX`].
fn fill_page<T>(
    places: impl Iterator<Item = (u32, T)>,
    limit: u32,
    mut item: impl FnMut(T) -> Option<ConnSnapshot>,
) -> Page<ConnSnapshot> {
    let (mut items, mut bytes) = (Vec::new(), 0);
    for (count, (cursor, place)) in (0..).zip(places) {
        if count == limit || bytes >= SUBJECT_BYTES_MAX {
            return Page {
                items,
                next: Some(cursor),
            };
        }
        if let Some(item) = item(place) {
            bytes += item
                .subjects
                .iter()
                .map(|s| s.len() + size_of_val(s))
                .sum::<usize>();
            items.push(item);
        }
    }
    Page { items, next: None }
}

/// Returns whether the round-trip time of a client is unknown, and a PING can measure it.
///
/// Many clients send CONNECT and PING, and fail if the first response is not a PONG. A client that
/// has sent no PING for [`FIRST_PING_WAIT`] probably never does.
fn needs_rtt_ping(connection: &Connection, now: Time) -> bool {
    connection.ping.rtt().is_none()
        && !connection.ping.is_measuring()
        && !connection.client.lang().is_empty()
        && (connection.client.had_first_pong
            || connection.has_login()
                && !connection.is_ready()
                && now.since(connection.start) > FIRST_PING_WAIT)
}

/// Returns whether the socket of a connection is full, and data piles up.
fn is_slow(connection: &Connection, now: Time) -> bool {
    let pending = connection.outbox.pending_bytes();
    connection.is_blocked
        && (pending >= SLOW_BYTES
            || pending > 0 && now.since(connection.last_progress) >= SLOW_TIME)
}

impl Engine {
    /// Returns the counters of this shard.
    pub fn stats(&self) -> ShardStats {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &self.parts;
        let mut stats = ShardStats {
            closed: self.closed.len() as u64,
            closes: self.closed.counts(),
            client_memory: connections.memory_bytes(interest) as u64,
            interest: interest.stats(),
            ..cx.stats
        };
        stats.dropped_by_links = self.parts.connections.output().dropped_by_links();
        uncounted::hide_in_stats(&self.parts, &mut stats);
        let Some(routes) = &self.routes else {
            return stats;
        };
        ShardStats {
            connections: 0,
            connections_total: 0,
            routes: routes.member_count() as u64,
            ..stats
        }
    }

    /// Returns a page of the connections of clients and leaf nodes.
    ///
    /// This may queue PINGs to measure round-trip times, so run a turn afterwards. The measurement
    /// starts at `now`.
    ///
    /// # Cost
    /// Limited by the page size and by `SUBJECT_BYTES_MAX`.
    pub fn connections_page(&mut self, query: &ConnQuery, now: Time) -> Page<ConnSnapshot> {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &mut self.parts;
        cx.now = now;
        let has_cid = |cid| query.cid.is_none_or(|wanted| wanted == cid);
        if query.closed {
            let name = |id| cx.config.accounts.get(id).map(|account| &**account.name());
            let is_wanted = |conn: &ConnSnapshot| {
                let is_in = |id| name(id).is_some_and(|name| conn.account.name() == Some(name));
                has_cid(conn.cid) && query.account.is_none_or(is_in)
            };
            let places = (query.from..self.closed.len() as u32).map(|at| (at, at as usize));
            return fill_page(places, query.limit, |at| {
                self.closed.snapshot(at, query.subjects, is_wanted)
            });
        }
        let mut unmeasured = Vec::new();
        let places = connections
            .iter_from(query.from)
            .map(|c| (c.id().key().0, c));
        let page = fill_page(places, query.limit, |connection| {
            let is_listed = connection.is_open()
                && connection.is_client_or_leaf()
                && has_cid(connection.peer.cid)
                && query
                    .account
                    .is_none_or(|id| connection.login_account_id() == Some(id));
            if is_listed && query.measure_rtt && needs_rtt_ping(connection, now) {
                unmeasured.push(connection.id().key());
            }
            let subject_bytes_max = if query.subjects { SUBJECT_BYTES_MAX } else { 0 };
            is_listed.then(|| ConnSnapshot {
                shard: Some(cx.shard),
                ..snapshot(connection, interest, subject_bytes_max)
            })
        });
        for key in unmeasured {
            connections[key].ping.handle_probe(now);
            connections.send(cx, key, encode::PING);
        }
        page
    }

    /// Returns a page of the counters of open connections, and brings the totals of their owners up
    /// to date. `from` is the cursor of the previous page, or 0.
    ///
    /// # Cost
    /// Linear in `limit`.
    pub fn loads_page(&mut self, from: u32, limit: u32, now: Time) -> Page<ConnLoad> {
        let Parts {
            cx, connections, ..
        } = &self.parts;
        let mut all = connections.iter_from(from);
        let open = all
            .by_ref()
            .take(limit as usize)
            .filter(|c| c.is_open() && !c.is_internal());
        let items = open.filter_map(|connection| {
            let owner = owner_of(connection, self.routes.as_deref());
            // Other servers appear when they have joined.
            if owner.is_none() && connection.home().is_none() {
                return None;
            }
            Some(ConnLoad {
                cid: connection.peer.cid,
                place: (cx.shard, connection.id().key()),
                owner: self.ledger.book(connection, owner, now).unwrap_or_default(),
                account: connection.login_account_id(),
                kind: connection.peer.kind,
                is_dialled: connection.peer.is_dialled(),
                is_slow: is_slow(connection, now),
                start: connection.start,
                traffic: connection.traffic,
                pending_bytes: connection.outbox.pending_bytes() as u64,
                subscriptions: match &self.routes {
                    Some(routes) => routes.subscription_count(&self.parts, connection.id().key()),
                    None => connection.subscription_count(),
                } as u64,
                rtt: connection.ping.rtt(),
            })
        });
        Page {
            items: items.collect(),
            next: all.next().map(|connection| connection.id().key().0),
        }
    }

    /// Returns the totals of each user, or of each other server on the shard with the routes.
    pub fn owner_totals(&self) -> Vec<OwnerTotals> {
        self.ledger.totals()
    }

    /// Returns the totals of the accounts that have been used on this shard.
    ///
    /// # Cost
    /// Linear in the number of accounts.
    pub fn account_totals(&self) -> Vec<AccountTotals> {
        let ids = self.parts.cx.config.accounts.iter().map(|it| it.id());
        let totals = ids.filter_map(|account| {
            let subscriptions = uncounted::subscriptions_of(&self.parts, account);
            let booked = self.ledger.of_account(account);
            let (traffic, slow_consumers) = booked.unwrap_or_default();
            (booked.is_some() || subscriptions.inserts > 0).then_some(AccountTotals {
                account,
                traffic,
                leaf_traffic: match self.is_cluster_shard() {
                    true => traffic,
                    false => Traffic::default(),
                },
                slow_consumers,
                subscriptions,
            })
        });
        totals.collect()
    }

    /// Starts recording the events for the system account.
    pub fn record_events(&mut self) {
        self.parts.connections.record_logins();
    }

    /// Returns the number of other members and of connected clusters, on the shard with the routes.
    #[inline]
    fn peer_count(&self) -> Option<usize> {
        Some(self.routes.as_ref()?.member_count() + self.parts.cx.stats.gateways as usize)
    }

    /// Returns whether [`poll_events`](Self::poll_events) may have something. Ask after each turn.
    #[inline]
    pub fn has_events(&self) -> bool {
        let members = self.peer_count();
        self.events.has_news(&self.parts.connections, members)
            || self.routes.as_ref().is_some_and(|it| {
                it.has_wanted_accounts()
                    || self.leaves.as_ref().is_some_and(|it| it.has_joined())
                    || self.gateways.as_ref().is_some_and(|it| it.has_joined())
            })
    }

    /// Removes and returns the events since the last call.
    pub fn poll_events(&mut self) -> Vec<SystemEvent> {
        let members = self.peer_count();
        let mut events = self.events.take(&mut self.parts, members);
        let wanted = self
            .routes
            .iter_mut()
            .flat_map(|it| it.take_wanted_accounts());
        events.extend(wanted.map(SystemEvent::WantedAccount));
        let has_joined = self.leaves.as_mut().is_some_and(|it| it.take_joined())
            | self.gateways.as_mut().is_some_and(|it| it.take_joined());
        events.extend(has_joined.then_some(SystemEvent::RemoteJoined));
        events
    }

    /// Returns the open connections with these keys and ids. As
    /// [`connections_page`](Self::connections_page), this may queue PINGs.
    ///
    /// # Cost
    /// Linear in the number of `wanted` connections.
    pub fn connections_at(&mut self, wanted: &[(ConnKey, u64)], now: Time) -> Vec<ConnSnapshot> {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &mut self.parts;
        cx.now = now;
        let mut found = Vec::new();
        for &(key, cid) in wanted {
            let Some(connection) = connections.find_open(ConnRef::new(key, cid)) else {
                continue;
            };
            found.push(snapshot(connection, interest, 0));
            if !connection.peer.is_route() && needs_rtt_ping(connection, now) {
                connections[key].ping.handle_probe(now);
                connections.send_ping(cx, key);
            }
        }
        found
    }

    /// Returns the last `count` closed clients, and up to `slow_count` slow consumers before them.
    pub fn last_closed(&self, count: usize, slow_count: usize) -> Vec<ConnSnapshot> {
        self.closed.newest(count, slow_count)
    }

    /// Changes the number of closed connections that this shard keeps.
    pub fn set_closed_max(&mut self, closed_max: usize) {
        self.closed.set_len_max(closed_max);
    }

    /// Returns the estimates for the busiest subjects that this shard has received. The list is
    /// empty unless [`samples_subjects`](crate::engine::EngineConfig::samples_subjects) is set.
    pub fn subject_counts(&self, now: Time) -> Vec<SubjectCount> {
        self.parts.cx.subjects.counts(now)
    }

    /// Lets the sample of subjects recover from a flood that has ended. Call this about once a
    /// second.
    pub fn refresh_subject_sample(&mut self, now: Time) {
        let cx = &mut self.parts.cx;
        cx.subjects.refresh(cx.stats.in_msgs, now);
    }

    /// Returns a page of subscriptions. `from` is the cursor of the previous page, or 0.
    ///
    /// # Cost
    /// Linear in `limit`.
    pub fn subscriptions_page(&self, from: u32, limit: u32) -> Page<SubSnapshot> {
        let Parts {
            connections,
            interest,
            ..
        } = &self.parts;
        let (ids, next) = interest.page(from, limit);
        let items = ids
            .into_iter()
            .map(|id| interest.sub(id))
            .filter(|sub| uncounted::is_counted(&self.parts, sub))
            .map(|sub| SubSnapshot {
                account: sub.account(),
                importer: sub.parent().map(|_| connections[sub.conn()].account()),
                subject: sub.subject().into(),
                queue: sub.queue().map(Into::into),
                sid: sub.sid().into(),
                msgs: sub.delivered,
                max: sub.parent().map_or(sub.max, |_| 0),
                cid: connections[sub.conn()].peer.cid,
            });
        Page {
            items: items.collect(),
            next,
        }
    }

    /// Returns a snapshot of each connection to a member of the cluster.
    pub fn routes(&self) -> Vec<RouteSnapshot> {
        let Parts {
            connections,
            interest,
            ..
        } = &self.parts;
        let of = |key| snapshot(&connections[key], interest, SUBJECT_BYTES_MAX);
        self.routes
            .as_ref()
            .map_or_else(Vec::new, |routes| routes.snapshots(&self.parts, of))
    }

    /// Returns the state of the other servers and of the configured routes. It is empty on a shard
    /// for clients.
    pub fn membership(&self, now: Time) -> Membership {
        let routes = self.routes.as_ref();
        routes.map_or_else(Membership::default, |r| r.membership(&self.parts, now))
    }

    /// Returns a page of the established leaf connections. `query.closed` is ignored.
    ///
    /// # Cost
    /// Limited by the page size and by `SUBJECT_BYTES_MAX`.
    pub fn leaves_page(&self, query: &ConnQuery) -> Page<LeafSnapshot> {
        let mut page = Page {
            items: Vec::new(),
            next: None,
        };
        let Some(leaves) = &self.leaves else {
            return page;
        };
        let mut bytes = 0;
        for (count, connection) in (0..).zip(self.parts.connections.iter_from(query.from)) {
            let key = connection.id().key();
            if count == query.limit || bytes >= SUBJECT_BYTES_MAX {
                page.next = Some(key.0);
                break;
            }
            if connection.peer.is_leaf()
                && query.cid.is_none_or(|cid| cid == connection.peer.cid)
                && query.account.is_none_or(|id| id == connection.account())
            {
                let bytes_max = if query.subjects { SUBJECT_BYTES_MAX } else { 0 };
                let mut state = snapshot(connection, &self.parts.interest, bytes_max);
                bytes += state
                    .subjects
                    .iter()
                    .map(|it| it.len() + size_of_val(it))
                    .sum::<usize>();
                // Each member of a queue group is a subscription.
                state.subjects.dedup();
                page.items.extend(leaves.snapshot(key, state));
            }
        }
        page
    }

    /// Returns the state of the configured remotes.
    pub fn remotes(&self, now: Time) -> Vec<RemoteSnapshot> {
        self.leaves
            .as_ref()
            .map_or_else(Vec::new, |leaves| leaves.remotes(&self.parts, now))
    }

    /// Returns the other clusters, and the connections with them.
    ///
    /// # Cost
    /// Linear in their number, and `with_accounts` in that of their subscriptions.
    pub fn gateways(&self, with_accounts: bool, now: Time) -> GatewaysSnapshot {
        let parts = &self.parts;
        let of = |key| snapshot(&parts.connections[key], &parts.interest, 0);
        let gateways = self.gateways.as_ref();
        gateways.map_or_else(Default::default, |it| {
            it.snapshot(parts, with_accounts, now, of)
        })
    }

    /// Returns the connections to other servers that have dropped messages last.
    pub fn drops(&self) -> Vec<Drops> {
        self.parts.connections.drops().clone().into()
    }
}
