//! Traces at the border of a service import. They cross it only if the export has `allow_trace`.

use std::sync::Arc;

use super::Imports;
use super::plan::Hop;
use super::replies::Request;
use crate::accounts::AccountId;
use crate::engine::Edge;
use crate::engine::deliver::{Blocked, Deliveries, TraceStep};
use crate::engine::parts::Parts;
use crate::engine::peers::{Envelope, TraceId};
use crate::engine::refs::Source;
use crate::proto::trace::{self, DISABLED};

/// Adds the import of a request on `subject` to a trace. Returns the trace if it goes on in the
/// exporter's account. The event has only what the importer has configured.
#[cold]
pub(super) fn cross(
    deliveries: &mut Deliveries,
    parts: &Parts,
    edge: &impl Edge,
    (id, hop): (TraceId, &Hop),
    subject: &[u8],
) -> Option<TraceId> {
    let exporter = parts.cx.config.accounts.get(hop.import.exporter);
    let mut to = Vec::new();
    let _ = hop.import.translate(subject, hop.importer.name(), &mut to);
    let step = TraceStep::Import {
        exporter: exporter.filter(|_| hop.is_in_sight)?.name(),
        from: subject,
        to: &to,
    };
    deliveries.traces().add_step(edge, id, &step);
    hop.import.allows_trace.then_some(id)
}

impl Imports {
    /// Changes the destination in the headers of a traced request. Other servers then report in the
    /// exporter's account, and their reports return to `origin` like responses. Without an
    /// `origin`, the trace ends.
    #[cold]
    pub(super) fn redirect_reports(
        &mut self,
        parts: &mut Parts,
        hop: &Hop,
        origin: Option<AccountId>,
    ) {
        let Some((origin, destination)) = origin.zip(trace::destination(&self.headers)) else {
            self.headers = trace::rewrite(&self.headers, DISABLED, None);
            return;
        };
        let import = Arc::new(hop.import.as_ref().clone().answered_by_all());
        let request = Request {
            expires: parts.cx.now + import.threshold,
            checked: self.replies.generation().into(),
            responder: import.exporter,
            import,
            requester: None,
            reply: destination.into(),
            tracking: None,
        };
        let mut subject = Vec::new();
        self.add_request(parts, origin, request, &mut subject);
        let hop = trace::hop(&self.headers).map(String::from_utf8_lossy);
        self.headers = trace::rewrite(&self.headers, &subject, hop.as_deref());
    }

    /// Works like `answer` for a reply that asks for a trace. That ends at the border.
    #[cold]
    pub(super) fn answer_traced(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        source: Source,
        message: &Envelope<'_>,
    ) -> Result<(), Blocked> {
        let headers = message.split_body().0;
        if trace::is_only_traced(headers) {
            return Ok(());
        }
        parts.cx.quota.charge(message.body_len);
        let mut buffer = Vec::new();
        let untraced = message.with_headers(&trace::rewrite(headers, DISABLED, None), &mut buffer);
        self.answer(deliveries, parts, edge, source, &untraced)
    }
}
