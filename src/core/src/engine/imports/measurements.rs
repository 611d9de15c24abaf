//! Brings the responder's half of a latency report to the shard of the requester.
//!
//! Only the responder's shard knows that client. A reply subject that ends with `.<server>.T` asks
//! it for a *measurement*, which names the client:
//!
//! - If the requester is on this server, the measurement precedes the reply in its lane.
//! - Otherwise it is published in the system account, below [`SUBJECT_PREFIX`]. It then also has
//!   the time that the responder has taken.
//!
//! The second way and its JSON are those of nats-server, so either server can be a Go member.

use std::collections::VecDeque;
use std::time::Duration;

use ahash::RandomState;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::latency::{Responder, Status, Tracking};
use super::replies::ReplyId;
use super::request_info::RequestInfo;
use super::{Imports, parse_reply, publish_report, reply_shard, server_message};
use crate::accounts::{AccountId, Accounts};
use crate::engine::Edge;
use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, Envelope, Recent};
use crate::engine::schedule::prices::IMPORT_WORK;
use crate::interest::ConnKey;
use crate::subject::is_service_reply;
use crate::time::Time;

/// Start of the subject of a measurement for another server.
const SUBJECT_PREFIX: &[u8] = b"$SYS.LATENCY.M2.";
/// End of a reply subject that asks for a measurement.
const MARK: &[u8] = b".T";
/// Time after a reply at which its report leaves without the measurement. A server sends none if it
/// has no system account, or is older.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Most memory of the reports that wait for a measurement, in bytes. Beyond it, the oldest ones
/// leave without.
const WAITING_BYTES_MAX: usize = 256 * 1024;

/// Body of a measurement.
#[derive(Deserialize)]
struct Measurement {
    /// Reply subject of the request.
    req_id: String,
    m2: Half,
}

/// Responder's half of a report.
#[derive(Deserialize)]
struct Half {
    responder: Box<RawValue>,
    /// Time that the responder has taken in nanoseconds, if it is on another server.
    service: Option<u64>,
}

/// Measurements that this shard owes or awaits.
#[derive(Debug)]
pub(super) struct Measurements {
    /// Arrival times of the recent requests of other servers that ask for a measurement, by the
    /// hash of their account and reply subject. `None` once it has been sent.
    arrivals: Recent<u64, Option<Time>>,
    hashes: RandomState,
    /// Reports whose reply has come before the measurement, oldest first, with their deadlines.
    waiting: VecDeque<(ReplyId, Time, Box<Tracking>)>,
    waiting_bytes: usize,
}

impl Measurements {
    pub(super) fn new(seed: u64) -> Self {
        Measurements {
            arrivals: Recent::new(),
            hashes: RandomState::with_seeds(!seed, seed, seed.rotate_left(7), seed.rotate_left(35)),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
        }
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.waiting.front().map_or(Time::NEVER, |it| it.1)
    }

    /// Removes and returns the oldest latency report if it is overdue, or if too many wait.
    fn take_overdue(&mut self, now: Time) -> Option<Box<Tracking>> {
        let is_overdue = self.next_deadline() <= now || self.waiting_bytes > WAITING_BYTES_MAX;
        is_overdue.then(|| self.take_waiting(0))?
    }

    fn take_waiting(&mut self, at: usize) -> Option<Box<Tracking>> {
        let (_, _, tracking) = self.waiting.remove(at)?;
        self.waiting_bytes -= tracking.bytes();
        Some(tracking)
    }

    /// Returns when the request of another server with the subject `reply` has arrived, if it asks
    /// for a measurement that has not been sent.
    pub(super) fn arrival(&self, account: AccountId, reply: &[u8]) -> Option<Time> {
        asks_for_measurement(reply)
            .then(|| self.arrivals.find(&self.hashes.hash_one((account, reply))))??
    }

    fn set_arrival(&mut self, account: AccountId, reply: &[u8], time: Option<Time>) {
        self.arrivals
            .insert(self.hashes.hash_one((account, reply)), time);
    }
}

/// Returns whether a reply subject asks for a measurement.
pub(super) fn asks_for_measurement(reply: &[u8]) -> bool {
    reply.ends_with(MARK) && is_service_reply(reply)
}

/// Splits a marked reply subject into its start and the token that names the requester's server.
fn split_mark(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = reply.strip_suffix(MARK)?;
    let dot = memchr::memrchr(b'.', rest)?;
    Some((&rest[..dot], &rest[dot + 1..]))
}

/// Returns a reply subject without the tokens that ask for a measurement.
pub(super) fn without_mark(reply: &[u8]) -> &[u8] {
    split_mark(reply).map_or(reply, |(start, _)| start)
}

/// Returns the token that names this server in its reply subjects.
fn server_token(accounts: &Accounts) -> &[u8] {
    let prefix = accounts.reply_prefix();
    &prefix[b"_R_.".len()..prefix.len() - 1]
}

/// Appends the tokens that ask for a measurement to a reply subject of this server.
pub(super) fn push_mark(accounts: &Accounts, reply: &mut Vec<u8>) {
    for part in [b".", server_token(accounts), MARK] {
        reply.extend_from_slice(part);
    }
}

/// Returns the subject on which other servers send their measurements to this one.
pub(crate) fn measurement_subject(accounts: &Accounts) -> Vec<u8> {
    [SUBJECT_PREFIX, server_token(accounts)].concat()
}

/// Returns the shard that awaits a message of another server, if that is a measurement.
pub(crate) fn measured_shard(
    parts: &mut Parts,
    (account, subject): (AccountId, &[u8]),
    body: &[u8],
) -> Option<u16> {
    let accounts = &parts.cx.config.accounts;
    if subject.strip_prefix(SUBJECT_PREFIX)? != server_token(accounts)
        || accounts.system()?.id() != account
    {
        return None;
    }
    let reply = parse(parts, body)?.req_id;
    reply_shard(parts, reply.as_bytes())
}

fn parse(parts: &mut Parts, body: &[u8]) -> Option<Measurement> {
    parts.cx.quota.charge(8 * (IMPORT_WORK + body.len()));
    serde_json::from_slice(body).ok()
}

impl Imports {
    /// Remembers when an imported request has reached this shard, if it is from another server and
    /// asks for a measurement.
    #[inline(never)]
    pub(crate) fn note_request(&mut self, parts: &Parts, request: &Envelope<'_>) {
        if !parts.cx.is_cluster_shard
            && parts.peers.route_shard(&parts.cx) == Some(request.origin.shard)
            && let Some(reply) = request.line().reply.filter(|it| asks_for_measurement(it))
        {
            self.measurements
                .set_arrival(request.account, reply, Some(parts.cx.now));
        }
    }

    /// Sends the measurement for the client `key`, which publishes on `reply`, to `shard`. The
    /// caller must have reserved room.
    pub(super) fn measure_for_shard(
        &mut self,
        parts: &mut Parts,
        edge: &impl Edge,
        (key, reply): (ConnKey, &[u8]),
        shard: u16,
    ) {
        let (body, mut buffer) = (describe(parts, edge, (key, reply), None), Vec::new());
        let account = parts.connections[key].account();
        let message = server_message(&parts.cx, (account, reply), &body, &mut buffer);
        match shard == parts.cx.shard {
            true => self.add_measurement(parts, edge, &message),
            false => parts
                .peers
                .push_detour(&mut parts.cx, shard, Detour::Measurement, &message),
        }
    }

    /// Publishes the measurement for the client `key`, which answers the request of another server
    /// on `reply`. The request has come at the time `arrival`.
    pub(super) fn measure_for_server(
        &mut self,
        parts: &mut Parts,
        edge: &impl Edge,
        (key, reply): (ConnKey, &[u8]),
        arrival: Time,
    ) {
        self.measurements
            .set_arrival(parts.connections[key].account(), reply, None);
        let system = parts.cx.config.accounts.system().map(|it| it.id());
        if let Some((system, (_, server))) = system.zip(split_mark(reply)) {
            let body = describe(parts, edge, (key, reply), Some(arrival));
            publish_report(parts, system, &[SUBJECT_PREFIX, server].concat(), &body);
        }
    }

    /// Adds the measurement in `message` to its report, and publishes that if it has waited.
    ///
    /// # Cost
    /// Also visits the waiting reports, which are usually completed in their order.
    pub(super) fn add_measurement(
        &mut self,
        parts: &mut Parts,
        edge: &impl Edge,
        message: &Envelope<'_>,
    ) {
        let body = match message.shared_body {
            Some(body) => &body[..message.body_len],
            None => &message.tail[message.line_len()..][..message.body_len],
        };
        let Some(Measurement { req_id, m2 }) = parse(parts, &body[message.headers_len..]) else {
            return;
        };
        let Some((_, id)) = parse_reply(&parts.cx, req_id.as_bytes()) else {
            return;
        };
        // A client of another account must not get into the report by publishing on the subject.
        let is_from_route = parts.peers.route_shard(&parts.cx) == Some(message.origin.shard);
        let add = |tracking: &mut Tracking| {
            if is_from_route || tracking.exporter() == message.account {
                tracking.add_responder(Responder::new(m2.responder, m2.service));
            }
        };
        let waiting = &self.measurements.waiting;
        let at = waiting
            .iter()
            .position(|it| it.0 == id)
            .filter(|_| is_from_route);
        match at.and_then(|at| self.measurements.take_waiting(at)) {
            Some(mut tracking) => {
                add(&mut tracking);
                tracking.report(parts, edge, &mut self.rng, Status::Answered);
            }
            None => self.replies.update_tracking(id, add),
        }
    }

    /// Keeps the report of an answered request until its measurement comes.
    ///
    /// # Cost
    /// Each report that makes room is charged.
    pub(super) fn await_measurement(
        &mut self,
        parts: &mut Parts,
        edge: &impl Edge,
        id: ReplyId,
        tracking: Box<Tracking>,
    ) {
        let (measurements, now) = (&mut self.measurements, parts.cx.now);
        measurements.waiting_bytes += tracking.bytes();
        measurements
            .waiting
            .push_back((id, now + WAIT_MAX, tracking));
        self.report_overdue(parts, edge);
        self.update_deadline();
    }

    /// Publishes the reports that must not wait for their measurement any longer.
    ///
    /// # Cost
    /// Each report is charged, and they have at most [`WAITING_BYTES_MAX`].
    pub(super) fn report_overdue(&mut self, parts: &mut Parts, edge: &impl Edge) {
        while let Some(tracking) = self.measurements.take_overdue(parts.cx.now) {
            tracking.report(parts, edge, &mut self.rng, Status::Answered);
        }
    }
}

/// Returns the body of the measurement for the client `key`, which publishes on `reply`. `arrival`
/// is the time of the request if that is from another server.
fn describe(
    parts: &mut Parts,
    edge: &impl Edge,
    (key, reply): (ConnKey, &[u8]),
    arrival: Option<Time>,
) -> Vec<u8> {
    parts.connections.measure_rtt(&mut parts.cx, key);
    let responder = RequestInfo::new(parts, edge, key, None, true);
    let mut half = json!({"status": 200, "responder": responder});
    if let Some(taken) = arrival.map(|at| parts.cx.now.since(at)) {
        let total = taken.as_nanos() as u64;
        half["start"] = edge.timestamp(taken).into();
        half["service"] = total.saturating_sub(responder.rtt.unwrap_or(0)).into();
        half["total"] = total.into();
    }
    let (account, req_id) = (responder.acc, String::from_utf8_lossy(reply));
    let body = json!({"account": account, "req_id": req_id, "m2": half}).to_string();
    parts.cx.quota.charge(8 * (IMPORT_WORK + body.len()));
    body.into()
}
