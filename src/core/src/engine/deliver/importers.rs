//! The copies of a message for other accounts, which import its stream. They have none of
//! [the headers of servers](crate::proto::server_headers), and schedule only imported subjects.

use super::Fanout;
use crate::engine::peers::Envelope;
use crate::interest::Target;
use crate::meter::{PATTERN_BYTE_WORK, comparison_work};
use crate::proto::route::split_stream_reply;
use crate::proto::server_headers::{for_other_account, without_foreign_schedule};

impl Fanout<'_> {
    /// Returns the headers of `message` for the importer `target`, unless they stay as they are.
    #[inline(never)]
    pub(super) fn headers_for_importer(
        &mut self,
        target: &Target,
        message: &Envelope<'_>,
    ) -> Option<Vec<u8>> {
        if message.headers_len == 0 {
            return None;
        }
        self.meter.charge(message.headers_len * PATTERN_BYTE_WORK);
        let own = message.split_body().0;
        let changed = self.without_schedule_beyond_imports(target, message);
        let headers = for_other_account(changed.as_deref().unwrap_or(own)).or(changed)?;
        self.meter.charge(message.body_len);
        Some(headers)
    }

    /// Returns the headers without their schedule, if it names a subject that the importer does not
    /// import from this exporter. An import that renames the subject does not count, because the
    /// permissions of the publisher apply to the original name.
    fn without_schedule_beyond_imports(
        &mut self,
        target: &Target,
        message: &Envelope<'_>,
    ) -> Option<Vec<u8>> {
        let importer = &self.connections[target.conn];
        // Only a stream obeys a schedule, and not that of a delivery.
        if importer.is_client() || message.line().reply.and_then(split_stream_reply).is_some() {
            return None;
        }
        without_foreign_schedule(message.split_body().0, |_, subject| {
            importer.streams().iter().any(|import| {
                (self.meter).charge(comparison_work(import.local_pattern(), subject));
                import.exporter == message.account && import.keeps(subject)
            })
        })
    }

    /// Works like `copy_to` for a client of an importer, after the checks of the message.
    #[inline(never)]
    pub(super) fn copy_to_importer(&mut self, target: &Target, message: &Envelope<'_>) -> bool {
        let mut buffer = Vec::new();
        let copy = match self.headers_for_importer(target, message) {
            Some(headers) => &message.with_headers(&headers, &mut buffer),
            None => message,
        };
        self.copy_unchecked(target, copy, false)
    }
}
