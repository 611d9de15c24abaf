//! Delivers messages to receivers whose match result may store the subject only once for all of
//! them. This applies to long subjects.

use super::fanout::{Fanout, Outgoing};
use crate::interest::Target;

impl Fanout<'_> {
    /// Copies a message to a subscriber's outbox, adding the subject if the cached line prefix
    /// omits it. Returns `false` if the subscription cannot receive the message.
    #[inline(always)]
    pub(super) fn enqueue_with_subject(
        &mut self,
        target: &Target,
        outgoing: &mut Outgoing<'_>,
    ) -> bool {
        let set = self.set;
        let start = set.start_before(target);
        if start.is_empty() {
            self.enqueue(target, outgoing)
        } else {
            self.enqueue_after(start, target, outgoing)
        }
    }

    /// Copies a message to the outbox of a subscriber whose cached line prefix is just `<sid> `.
    /// `start` supplies the preceding `HMSG <subject> `.
    #[cold]
    fn enqueue_after(
        &mut self,
        start: &[u8],
        target: &Target,
        outgoing: &mut Outgoing<'_>,
    ) -> bool {
        self.enqueue_up_to(target, 1, |connection, pool, sid, _| {
            outgoing.push_to(connection, pool, start, sid)
        })
    }
}
