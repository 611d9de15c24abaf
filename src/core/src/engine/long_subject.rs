//! Delivers messages to queue group members. A match result stores a long subject only once for all
//! members.

use super::fanout::{Fanout, Outgoing};
use crate::interest::Target;

impl Fanout<'_> {
    /// Delivers a message to some local receivers. `are_members` tells whether they are members of
    /// queue groups.
    pub(super) fn send_to_some(
        &mut self,
        targets: &[Target],
        are_members: bool,
        outgoing: &mut Outgoing<'_>,
    ) {
        if !are_members {
            return self.send_to_targets(targets, outgoing);
        }
        for target in targets {
            self.enqueue_to_member(target, outgoing);
        }
    }

    /// Copies a message to the outbox of a queue group member. Returns `false` if the member cannot
    /// receive it.
    #[inline(always)]
    pub(super) fn enqueue_to_member(
        &mut self,
        target: &Target,
        outgoing: &mut Outgoing<'_>,
    ) -> bool {
        let set = self.set;
        let start = set.start_before_members();
        if start.is_empty() {
            self.enqueue(target, outgoing)
        } else {
            self.enqueue_after(start, target, outgoing)
        }
    }

    /// Copies a message to the outbox of a receiver. `start` is `HMSG <subject> `, and the prefix
    /// of the receiver is only `<sid> `.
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
