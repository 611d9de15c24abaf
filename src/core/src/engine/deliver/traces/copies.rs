//! The copies of a traced message, and their events.
//!
//! A copy that is stored or enters another account has its trace switched off. Otherwise a later
//! server would publish reports there, on a subject that the publisher has chosen.
//!
//! A report names clients and leaves only if a request to the system account could list them. No
//! other server knows the permissions of the publisher, so a trace ends here if they forbid that.

use std::collections::BTreeMap;

use serde_json::json;

use super::report::{event_of_connection, push_event, text};
use crate::engine::deliver::Fanout;
use crate::engine::parts::Parts;
use crate::engine::peers::{Envelope, TraceId};
use crate::engine::schedule::prices::TRACE_WORK;
use crate::interest::{ConnKey, SubId, Target};
use crate::proto::server_headers::{with_trace, without_trace};
use crate::proto::trace::{self, Trace};

const NOT_SENT: &str = "Not delivered because remote does not support message tracing";
const NOT_FOLLOWED: &str = "Message delivered but remote does not support message tracing so no \
                            trace event generated from there";
const RESTRICTED: &str = "Not traced further because the publisher may not list other clients";
const NO_ECHO: &str = "Not delivered because of no echo";
const NOT_TAKEN: &str = "Not delivered because client is closed or too slow";

/// A copy that a subscription has got, or would have got.
#[derive(Debug)]
pub(super) struct Copied {
    sub: SubId,
    conn: ConnKey,
    /// Place of the other server in the tree of all copies.
    hop: Option<String>,
    error: Option<&'static str>,
}

impl Fanout<'_> {
    /// Notes a copy for the report. The step must leave time for its event.
    fn note_copy(&mut self, target: &Target, hop: Option<String>, error: Option<&'static str>) {
        self.meter.charge(TRACE_WORK);
        self.scratch.traces.copied.push(Copied {
            sub: target.sub,
            conn: target.conn,
            hop,
            error,
        });
    }

    /// Works like `copy_to` for a traced message.
    ///
    /// # Cost
    /// A copy with other headers is charged like any other.
    #[cold]
    pub(in crate::engine::deliver) fn copy_traced(
        &mut self,
        target: &Target,
        message: &Envelope<'_>,
        id: TraceId,
    ) -> bool {
        let is_imported = self.subs[target.sub].parent().is_some();
        let is_excluded = self.no_echo_to() == Some(target.conn);
        let is_copied = if id.is_only() {
            let is_open = self.connections[target.conn].is_open() && !is_excluded;
            self.progress.is_received |= is_open;
            is_open
        } else if is_imported {
            self.copy_to_importer(target, message)
        } else if self.connections[target.conn].is_internal()
            && let Some(headers) = without_trace(message.split_body().0)
        {
            self.meter.charge(message.body_len);
            self.copy_unchecked(
                target,
                &message.with_headers(&headers, &mut Vec::new()),
                false,
            )
        } else {
            self.copy_unchecked(target, message, false)
        };
        let error = if is_excluded { NO_ECHO } else { NOT_TAKEN };
        self.note_copy(target, None, (!is_copied).then_some(error));
        is_copied
    }

    /// Notes the copy of a traced message for another server. Returns its headers, or `None` if
    /// that server must not get it.
    #[cold]
    pub(in crate::engine::deliver) fn trace_to_server(
        &mut self,
        target: &Target,
        message: &Envelope<'_>,
        id: TraceId,
    ) -> Option<Vec<u8>> {
        let wire = self.connections.wires().get(target.conn)?;
        let headers = message.split_body().0;
        let is_imported = self.subs[target.sub].parent().is_some();
        self.meter.charge(message.body_len);
        self.progress.is_received |= id.is_only();
        if is_imported || id.is_restricted() || !(wire.has_traces && wire.has_headers) {
            let error = match (id.is_restricted(), id.is_only()) {
                (true, _) => RESTRICTED,
                (false, true) => NOT_SENT,
                (false, false) => NOT_FOLLOWED,
            };
            self.note_copy(target, None, (!is_imported).then_some(error));
            return without_trace(headers).filter(|_| !id.is_only());
        }
        let hops = &mut self.scratch.traces.hops;
        let number = hops.find(&id).unwrap_or(0) + 1;
        hops.insert(id, number);
        // Only a server can name a place. Its messages begin their traces on this shard.
        let hop = match trace::hop(headers).filter(|_| id.shard() == self.cx.shard) {
            Some(own) => format!("{own}.{number}"),
            None => number.to_string(),
        };
        let trace = Trace {
            destination: trace::destination(headers)?,
            hop: Some(&hop),
            is_only: id.is_only(),
        };
        let headers = with_trace(headers, trace);
        self.note_copy(target, Some(hop), None);
        Some(headers)
    }
}

impl Copied {
    /// Appends the events for this copy of `message`. `streams` has their names by their sids.
    pub(super) fn write_events(
        self,
        parts: &Parts,
        streams: &BTreeMap<Box<[u8]>, Box<str>>,
        (id, message): (TraceId, &Envelope<'_>),
        time: &str,
        lines: &mut Vec<u8>,
    ) {
        let connection = &parts.connections[self.conn];
        let account = connection.home().map(|it| &**it.name());
        let mut subject = message.subject.to_vec();
        let mut sub = parts.interest.sub(self.sub);
        if let Some(parent) = sub.parent() {
            // Without its consent, not even the existence of an importer is shown.
            let Some(import) = parts
                .interest
                .import_of(self.sub)
                .filter(|it| it.allows_trace)
            else {
                return;
            };
            subject.clear();
            let _ = import.translate(message.subject, &mut subject);
            push_event(
                lines,
                time,
                json!({"type": "se", "acc": account, "to": text(&subject)}),
            );
            sub = parts.interest.sub(parent);
        }
        let mut event = match streams.get(sub.sid()).filter(|_| connection.is_link()) {
            Some(name) => json!({"type": "js", "stream": name, "subject": text(&subject)}),
            None if connection.is_internal() => return,
            None => event_of_connection(parts, "eg", self.conn),
        };
        if connection.is_client() || connection.peer.is_leaf() {
            event["acc"] = account.into();
            if id.is_restricted() || !parts.cx.config.accounts.has_system_services() {
                event["cid"].take();
                event["name"].take();
            } else if connection.is_client() {
                event["sub"] = text(sub.subject()).into();
                event["queue"] = sub.queue().map(text).into();
            }
        }
        event["hop"] = self.hop.into();
        event["error"] = self.error.into();
        push_event(lines, time, event);
    }
}
