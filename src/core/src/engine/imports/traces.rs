//! Traces at the border of a service import. They cross it only if the export has `allow_trace`.

use std::sync::Arc;

use super::Imports;

use super::replies::Request;
use crate::accounts::{AccountId, ServiceImport};
use crate::engine::Edge;
use crate::engine::deliver::{Blocked, Deliveries};
use crate::engine::parts::Parts;
use crate::engine::peers::Envelope;
use crate::engine::refs::Source;
use crate::proto::trace::{self, DISABLED};

impl Imports {
    /// Changes the destination in the headers of a traced request. Other servers then report in the
    /// exporter's account, and their reports return to `origin` like responses. Without an
    /// `origin`, the trace ends.
    #[cold]
    pub(super) fn redirect_reports(
        &mut self,
        parts: &mut Parts,
        import: &ServiceImport,
        origin: Option<AccountId>,
    ) {
        let Some((origin, destination)) = origin.zip(trace::destination(&self.headers)) else {
            self.headers = trace::rewrite(&self.headers, DISABLED, None);
            return;
        };
        let import = Arc::new(import.clone().answered_by_all());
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
