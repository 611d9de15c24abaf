//! Reports the state of a shard for monitoring.

use std::time::Duration;

use super::Engine;
use super::connection::{Connection, LoginGate};
use super::snapshot::{ConnQuery, ConnSnapshot, Page, ShardStats, SubSnapshot};
use crate::client::ClientTexts;
use crate::interest::ConnKey;
use crate::proto::encode;
use crate::time::Time;

/// How long to wait for a client's first PING before measuring its round-trip time anyway. Source:
/// nats-server 2.15.
const FIRST_PING_WAIT: Duration = Duration::from_secs(2);

/// Memory limit for the subjects in a connection snapshot, in bytes. It also applies,
/// approximately, to a whole page of snapshots. Copying this much takes up to 0.3 ms.
pub(super) const SUBJECT_BYTES_MAX: usize = 64 * 1024;

/// Returns the memory used by the subjects in a connection snapshot, in bytes.
///
/// # Cost
/// Limited by [`SUBJECT_BYTES_MAX`].
fn subject_bytes(snapshot: &ConnSnapshot) -> usize {
    snapshot
        .subjects
        .iter()
        .map(|subject| subject.len() + size_of_val(subject))
        .sum()
}

impl Engine {
    /// Returns the counters of this shard.
    pub fn stats(&self) -> ShardStats {
        let stats = ShardStats {
            closed: self.closed.len() as u64,
            client_memory: self.client_memory() as u64,
            interest: self.interest.stats(),
            ..self.stats
        };
        let Some(routes) = &self.routes else {
            return stats;
        };
        ShardStats {
            connections: 0,
            connections_total: 0,
            closed: 0,
            routes: routes.member_count() as u64,
            ..stats
        }
    }

    /// Returns a page of connections.
    ///
    /// This may queue PINGs to measure round-trip times, so run a turn afterwards. The measurement
    /// starts at `now`.
    ///
    /// # Cost
    /// Limited by the page size and by `SUBJECT_BYTES_MAX`.
    pub fn connections_page(&mut self, query: &ConnQuery, now: Time) -> Page<ConnSnapshot> {
        self.now = now;
        if self.is_cluster_shard() {
            // Routes are not listed among the clients.
            return Page {
                items: Vec::new(),
                next: None,
            };
        }
        let limit = query.limit as usize;
        if query.closed {
            return self.closed_page(query, limit);
        }
        let mut keys = self.connections.keys_from(query.from);
        let page: Vec<ConnKey> = keys.by_ref().take(limit).collect();
        let mut next = keys.next().map(|key| key.0);
        drop(keys);
        let mut items = Vec::with_capacity(page.len());
        let mut bytes = 0;
        for key in page {
            if bytes >= SUBJECT_BYTES_MAX {
                next = Some(key.0);
                break;
            }
            let Some(connection) = self.connections.find(key) else {
                continue;
            };
            if !connection.is_open() || query.cid.is_some_and(|cid| cid != connection.peer.cid) {
                continue;
            }
            let is_unmeasured = connection.ping.rtt().is_none()
                && !connection.ping.is_measuring()
                && !connection.client.lang().is_empty()
                && self.accepts_rtt_ping(connection);
            let subject_bytes_max = if query.subjects { SUBJECT_BYTES_MAX } else { 0 };
            items.extend(self.connection_snapshot(key, subject_bytes_max));
            bytes += items.last().map_or(0, subject_bytes);
            if query.measure_rtt && is_unmeasured {
                self.send_rtt_ping(key);
            }
        }
        Page { items, next }
    }

    /// Returns a page of closed connections.
    ///
    /// # Cost
    /// Limited by the page size and by [`SUBJECT_BYTES_MAX`].
    fn closed_page(&self, query: &ConnQuery, limit: usize) -> Page<ConnSnapshot> {
        let is_wanted = |cid| query.cid.is_none_or(|wanted| wanted == cid);
        let from = query.from as usize;
        let end = self.closed.len().min(from.saturating_add(limit));
        let (mut items, mut bytes, mut at) = (Vec::new(), 0, from);
        while at < end && bytes < SUBJECT_BYTES_MAX {
            if let Some(snapshot) = self.closed.snapshot(at, query.subjects, is_wanted) {
                bytes += subject_bytes(&snapshot);
                items.push(snapshot);
            }
            at += 1;
        }
        let next = (at < self.closed.len()).then_some(at as u32);
        Page { items, next }
    }

    /// Returns a page of subscriptions. `from` is the cursor of the previous page, or 0.
    ///
    /// # Cost
    /// Linear in `limit`.
    pub fn subscriptions_page(&self, from: u32, limit: u32) -> Page<SubSnapshot> {
        let (ids, next) = self.interest.page(from, limit);
        let items = ids
            .into_iter()
            .filter_map(|id| {
                let sub = self.interest.sub(id);
                let connection = self.connections.find(sub.conn())?;
                Some(SubSnapshot {
                    subject: sub.subject().into(),
                    queue: sub.queue().map(Into::into),
                    sid: sub.sid().into(),
                    msgs: sub.delivered,
                    max: sub.max,
                    cid: connection.peer.cid,
                })
            })
            .collect();
        Page { items, next }
    }

    /// Returns the state of a connection for `/connz`, with subjects up to a total size of
    /// `subject_bytes_max`.
    ///
    /// # Cost
    /// Linear in the number of included subjects.
    pub(super) fn connection_snapshot(
        &self,
        key: ConnKey,
        subject_bytes_max: usize,
    ) -> Option<ConnSnapshot> {
        let connection: &Connection = self.connections.find(key)?;
        let mut room = subject_bytes_max;
        let subjects = self
            .interest
            .of_conn(&connection.subs)
            .map_while(|id| {
                let subject: Box<[u8]> = self.interest.sub(id).subject().into();
                room = room.checked_sub(subject.len() + size_of_val(&subject))?;
                Some(subject)
            })
            .collect();
        let ClientTexts {
            name,
            lang,
            version,
            ..
        } = connection
            .client
            .texts
            .as_deref()
            .cloned()
            .unwrap_or_default();
        Some(ConnSnapshot {
            cid: connection.peer.cid,
            ip: connection.peer.ip,
            port: connection.peer.port,
            start: connection.start,
            last_activity: connection.last_activity,
            stop: None,
            rtt: connection.ping.rtt(),
            pending_bytes: connection.outbox.pending_bytes() as u64,
            in_msgs: connection.traffic.in_msgs,
            in_bytes: connection.traffic.in_bytes,
            out_msgs: connection.traffic.out_msgs,
            out_bytes: connection.traffic.out_bytes,
            subscriptions: connection.subs.len() as u64,
            stalls: connection.stalls,
            name,
            lang,
            version,
            user: connection.user_name().into(),
            subjects,
        })
    }

    /// Returns whether the client can handle a PING that measures the round-trip time.
    ///
    /// Many clients send CONNECT and PING, and fail if the first response is not a PONG. A client
    /// that has sent no PING for [`FIRST_PING_WAIT`] probably never does.
    fn accepts_rtt_ping(&self, connection: &Connection) -> bool {
        connection.client.had_first_pong
            || connection.gate == LoginGate::Open
                && !connection.queued.is_ready()
                && self.now.since(connection.start) > FIRST_PING_WAIT
    }

    fn send_rtt_ping(&mut self, key: ConnKey) {
        let now = self.now;
        if let Some(connection) = self.connections.find_mut(key) {
            connection.ping.handle_probe(now);
            self.enqueue(key, encode::PING);
        }
    }
}
