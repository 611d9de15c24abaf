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
            let (start, tail, payload_len) = match outgoing {
                Outgoing::Verbatim { tail, payload_len } => (&start[1..], *tail, *payload_len),
                Outgoing::Reencoded(reencoded)
                    if connection.client.headers && !reencoded.hmsg_tail.is_empty() =>
                {
                    (start, reencoded.hmsg_tail, reencoded.publish.body.len())
                }
                Outgoing::Reencoded(reencoded) => {
                    let publish = reencoded.publish;
                    let headers_len = publish.headers.map_or(0, |headers| headers.len);
                    let payload_len = publish.body.len() - headers_len;
                    (&start[1..], reencoded.msg_tail(), payload_len)
                }
            };
            connection.outbox.push(pool, start, sid);
            connection.outbox.push(pool, tail, &[]);
            payload_len
        })
    }
}
