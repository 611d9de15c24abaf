//! Traces of messages. Each server on the way of a message with `Nats-Trace-Dest` publishes one
//! report on that subject.
//!
//! The message takes the ordinary pipeline, so it keeps its order. Its [id](TraceId) marks it.
//!
//! ```text
//!   begin ──> add_delivery ──> copies.rs, on each shard ──> settle ──> report.rs
//!   on the shard of the publisher                           the events return to that shard
//! ```
//!
//! That shard counts the copies that are under way, and publishes the report after the last one.

mod copies;
mod report;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use super::reports::{publish_report, server_message};
use crate::accounts::AccountId;
use crate::engine::Edge;
use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, Envelope, Recent, RequestId, TraceId};
use crate::engine::schedule::prices::{IMPORT_WORK, QUOTED_BYTE_WORK};
use crate::interest::ConnKey;
use crate::proto::Publish;
use crate::proto::trace::Trace;
use crate::subject::{is_jetstream_command, is_reserved_subject, is_valid_literal};
use copies::Copied;
use report::Report;
pub(crate) use report::Step;

/// Most memory of the unfinished reports of a shard in bytes. Beyond it, the oldest is published.
const OPEN_BYTES_MAX: usize = 16 << 20;

/// Trace whose report is not complete.
#[derive(Debug)]
struct Open {
    report: Report,
    /// Number of copies whose events are missing, and 1 until the trace is [ended](Traces::end).
    awaited: usize,
    deliveries: u8,
}

/// Owner of the traces of a shard.
#[derive(Debug)]
pub(crate) struct Traces {
    open: BTreeMap<TraceId, Open>,
    /// Memory of the reports in `open`.
    bytes: usize,
    /// The copies of the present step of a delivery.
    copied: Vec<Copied>,
    /// Number of the servers that have got each recent message from this shard.
    hops: Recent<TraceId, u32>,
    /// Names of the streams, by the sids under which they take their messages.
    streams: BTreeMap<Box<[u8]>, Box<str>>,
}

/// Returns whether the connection `key` may have the server publish on the destination of a trace.
/// The report passes no mapping and no import, so it must not go where these would protect.
pub(crate) fn may_get_reports(parts: &Parts, key: ConnKey, destination: &[u8]) -> bool {
    let connection = &parts.connections[key];
    let is_mapped = || {
        let account = connection.home();
        account.is_some_and(|it| it.map(destination, |_| 0, &mut Vec::new()))
    };
    is_subject_for_reports(parts, destination)
        && connection.may_always_publish(destination)
        && !(connection.has_permissions() && is_mapped())
}

/// # Cost
/// Linear in the length of the subject, which the limit for a control line bounds.
fn is_subject_for_reports(parts: &Parts, subject: &[u8]) -> bool {
    subject.len() <= parts.cx.config.limits.control_line_bytes_max
        && subject.iter().all(|&byte| byte > b' ')
        && is_valid_literal(subject)
        && !is_reserved_subject(subject, false)
        && !is_jetstream_command(subject)
}

impl Traces {
    pub(super) fn new() -> Self {
        Traces {
            open: BTreeMap::new(),
            bytes: 0,
            copied: Vec::new(),
            hops: Recent::new(),
            streams: BTreeMap::new(),
        }
    }

    /// Sets or removes the name of the stream that has subscribed with `sid`.
    pub(crate) fn name_stream(&mut self, sid: &[u8], name: Option<Box<str>>) {
        match name {
            Some(name) => drop(self.streams.insert(sid.into(), name)),
            None => drop(self.streams.remove(sid)),
        }
    }

    /// Returns whether a route has brought a message for which this server must report. The member
    /// of its publisher has then checked the destination, and has numbered the copy.
    pub(crate) fn is_asked_by_route(parts: &Parts, key: ConnKey, headers: &[u8]) -> bool {
        let wire = parts.connections.wires().get(key);
        wire.is_some_and(|it| it.has_traces)
            && Trace::of_server(headers)
                .is_some_and(|it| is_subject_for_reports(parts, it.destination))
    }

    pub(super) fn begin(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        id: TraceId,
        from: (ConnKey, AccountId),
        publish: &Publish<'_>,
    ) {
        let report = Report::new(parts, &edge.timestamp(Duration::ZERO), from, publish);
        parts
            .cx
            .quota
            .charge(8 * IMPORT_WORK + publish.header_bytes().len() * QUOTED_BYTE_WORK);
        self.bytes += report.bytes();
        let open = Open {
            report,
            awaited: 1,
            deliveries: 0,
        };
        self.open.insert(id, open);
        while self.bytes > OPEN_BYTES_MAX
            && let Some((_, mut oldest)) = self.open.pop_first()
        {
            self.bytes -= oldest.report.bytes();
            oldest
                .report
                .set_error("the report is incomplete, because too many traces are open");
            publish_whole(parts, edge, &oldest.report);
        }
    }

    /// Returns the account in which a trace has begun.
    pub(crate) fn account(&self, id: TraceId) -> Option<AccountId> {
        self.open.get(&id).map(|it| it.report.account)
    }

    /// Notes why the message of a trace is refused.
    pub(crate) fn set_error(&mut self, id: TraceId, text: &'static str) {
        if let Some(open) = self.open.get_mut(&id) {
            open.report.set_error(text);
        }
    }

    /// Adds a mapping or an import to a trace of this shard.
    pub(crate) fn add_step(&mut self, edge: &impl Edge, id: TraceId, step: &Step<'_>) {
        self.add_events(id, &step.line(&edge.timestamp(Duration::ZERO)));
    }

    fn add_events(&mut self, id: TraceId, lines: &[u8]) {
        if let Some(open) = self.open.get_mut(&id) {
            self.bytes -= open.report.bytes();
            open.report.add_events(lines);
            self.bytes += open.report.bytes();
        }
    }

    /// Makes the delivery of `message` part of a trace of this shard. The delivery must follow.
    pub(crate) fn add_delivery(&mut self, id: TraceId, message: &mut Envelope<'_>) {
        let number = self.open.get_mut(&id).map_or(0, |open| {
            open.awaited += 1;
            open.deliveries = open.deliveries.saturating_add(1);
            open.deliveries
        });
        message.request = id.delivery(number);
        message.is_special = true;
    }

    /// Notes that `shards` other shards get a copy of a traced message, and `copies` shards in all.
    #[cold]
    pub(super) fn add_copies(&mut self, message: &mut Envelope<'_>, shards: usize, copies: usize) {
        if let Some(open) = message.trace().and_then(|id| self.open.get_mut(&id)) {
            open.awaited += shards;
        }
        message.request = message.request.map(|it| it.with_shards(copies));
    }

    /// Passes the events of a step of a delivery to the shard of their trace. `is_last` says that
    /// this copy of the message has no further steps on any shard.
    #[cold]
    pub(super) fn settle(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        (id, message): (TraceId, &Envelope<'_>),
        is_last: bool,
    ) {
        let time = edge.timestamp(Duration::ZERO);
        let mut lines = Vec::new();
        for copied in mem::take(&mut self.copied) {
            // The shard of the trace cuts its report at the same size.
            if lines.len() <= report::EVENT_BYTES_MAX {
                copied.write_events(parts, &self.streams, (id, message), &time, &mut lines);
            }
        }
        parts.cx.quota.charge(lines.len() * QUOTED_BYTE_WORK);
        let mut buffer = Vec::new();
        let events = Envelope {
            request: id.delivery(0),
            to_plain: is_last,
            ..server_message(&parts.cx, (message.account, b"_"), &lines, &mut buffer)
        };
        self.take_events(parts, edge, &events);
    }

    /// Handles a message with [`Detour::TraceEvents`]. One that has waited for room in a lane
    /// arrives at its sender again.
    #[cold]
    pub(crate) fn take_events(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        events: &Envelope<'_>,
    ) {
        let Some(id) = events.request.and_then(RequestId::trace) else {
            return;
        };
        if id.shard() != parts.cx.shard {
            let way = (id.shard(), Detour::TraceEvents);
            return parts.peers.pass_detour(&mut parts.cx, edge, way, events);
        }
        self.add_events(id, events.split_body().1);
        if events.to_plain {
            self.end(parts, edge, id);
        }
    }

    /// Ends what has begun a trace of this shard, or one of its copies. The last call publishes the
    /// report.
    #[cold]
    pub(crate) fn end(&mut self, parts: &mut Parts, edge: &mut impl Edge, id: TraceId) {
        let Some(open) = self.open.get_mut(&id) else {
            return;
        };
        open.awaited -= 1;
        if open.awaited == 0 {
            self.bytes -= open.report.bytes();
            publish_whole(parts, edge, &open.report);
            self.open.remove(&id);
        }
    }
}

fn publish_whole(parts: &mut Parts, edge: &impl Edge, report: &Report) {
    let body = report.json(&parts.cx.config.info, &edge.timestamp(Duration::ZERO));
    parts.cx.quota.charge(body.len() * QUOTED_BYTE_WORK);
    publish_report(parts, report.account, &report.destination, body.as_bytes());
}
