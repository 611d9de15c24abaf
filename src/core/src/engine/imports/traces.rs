//! Traces at the border of a service import. They cross it only if the export has `allow_trace`.

use std::sync::Arc;

use super::Imports;

use super::replies::Request;
use crate::accounts::{AccountId, ServiceImport};
use crate::engine::parts::Parts;
use crate::proto::server_headers::with_trace;
use crate::proto::trace::{self, Trace};

impl Imports {
    /// Adds the trace in the `headers` of a request to its new ones, with another destination.
    /// Other servers then report in the exporter's account, and their reports return to `origin`
    /// like responses.
    #[cold]
    pub(super) fn redirect_reports(
        &mut self,
        parts: &mut Parts,
        import: &ServiceImport,
        origin: AccountId,
        headers: &[u8],
    ) {
        let Some(destination) = trace::destination(headers) else {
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
        let trace = Trace {
            destination: &subject,
            // Only a server can name a place.
            hop: trace::hop(headers).filter(|_| parts.cx.is_cluster_shard),
            is_only: trace::is_only_traced(headers),
        };
        self.headers = with_trace(&self.headers, trace);
    }
}
