//! Answers the queries of monitoring.

use std::time::Duration;

use super::snapshot;
use crate::engine::Engine;
use crate::engine::connections::Connection;
use crate::engine::parts::Parts;
use crate::engine::snapshot::{
    ConnQuery, ConnSnapshot, Page, RouteSnapshot, ShardStats, SubSnapshot,
};
use crate::proto::encode;
use crate::route::DownRoute;
use crate::time::Time;

/// How long to wait for a client's first PING before measuring its round-trip time anyway. Source:
/// nats-server 2.15.
const FIRST_PING_WAIT: Duration = Duration::from_secs(2);
/// Memory limit for the subjects in a connection snapshot, in bytes. It also applies,
/// approximately, to a whole page of snapshots. Copying this much takes up to 0.3 ms.
const SUBJECT_BYTES_MAX: usize = 64 * 1024;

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

impl Engine {
    /// Returns the counters of this shard.
    pub fn stats(&self) -> ShardStats {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &self.parts;
        let stats = ShardStats {
            closed: self.closed.len() as u64,
            client_memory: connections.memory_bytes(interest) as u64,
            interest: interest.stats(),
            ..cx.stats
        };
        self.routes.as_ref().map_or(stats, |routes| ShardStats {
            connections: 0,
            connections_total: 0,
            closed: 0,
            routes: routes.member_count() as u64,
            ..stats
        })
    }

    /// Returns a page of client connections.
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
        let is_wanted = |cid| query.cid.is_none_or(|wanted| wanted == cid);
        if cx.is_cluster_shard {
            return Page {
                items: Vec::new(),
                next: None,
            };
        }
        if query.closed {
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
            let is_listed = connection.is_open() && is_wanted(connection.peer.cid);
            if is_listed && query.measure_rtt && needs_rtt_ping(connection, now) {
                unmeasured.push(connection.id().key());
            }
            let subject_bytes_max = if query.subjects { SUBJECT_BYTES_MAX } else { 0 };
            is_listed.then(|| snapshot(connection, interest, subject_bytes_max))
        });
        for key in unmeasured {
            connections[key].ping.handle_probe(now);
            connections.send(cx, key, encode::PING);
        }
        page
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
            .map(|sub| SubSnapshot {
                subject: sub.subject().into(),
                queue: sub.queue().map(Into::into),
                sid: sub.sid().into(),
                msgs: sub.delivered,
                max: sub.max,
                cid: connections[sub.conn()].peer.cid,
            });
        Page {
            items: items.collect(),
            next,
        }
    }

    /// Returns a snapshot of the main connection to each member of the cluster.
    pub fn routes(&self) -> Vec<RouteSnapshot> {
        let Parts {
            connections,
            interest,
            ..
        } = &self.parts;
        let of = |key| snapshot(&connections[key], interest, SUBJECT_BYTES_MAX);
        self.routes
            .as_ref()
            .map_or_else(Vec::new, |routes| routes.snapshots(of))
    }

    /// Returns the configured routes that lead to no member.
    pub fn down_routes(&self) -> Vec<DownRoute> {
        self.routes
            .as_ref()
            .map_or_else(Vec::new, |routes| routes.down_routes())
    }
}
