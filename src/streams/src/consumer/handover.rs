//! The pulls of a consumer at the end of a reign, or of the connection of their client.

use std::collections::BTreeMap;

use super::{Consumer, Context, Mode};
use crate::api::{Credit, Delivery, SECOND, status};
use crate::format::Reader;
use crate::interface::{LinkId, Nanos};
use crate::links::protocol;

/// Time after which a delivery that has reached nobody is repeated. Its client may be back by then.
const LOST_WAIT: Nanos = SECOND / 2;

impl Consumer {
    /// Repeats a delivery soon that has found no subscriber of its `inbox`.
    #[cold]
    pub(super) fn note_lost_delivery(&mut self, lost: Delivery, inbox: &[u8], context: &Context) {
        let due = context.now() + LOST_WAIT;
        // A server that drops each delivery must not use up `max_deliver` at this pace.
        let open = self.acks.get(lost.stream_seq);
        if open.is_some_and(|it| it.deliveries == 1 && due < it.due)
            && self.config().max_deliver != 1
        {
            self.acks.postpone(lost.stream_seq, due);
        }
        if let Mode::Pull(pulls) = &mut self.mode {
            pulls.note_lost(inbox, context);
        }
    }

    /// See [`Pulls::credits`](super::pulls::Pulls::credits).
    pub(crate) fn credits(&self, now: Nanos) -> BTreeMap<&[u8], Credit> {
        self.pulls().map(|it| it.credits(now)).unwrap_or_default()
    }

    /// Lets all clients pull again, also those whose last answers are in the `dropped` output of a
    /// reign.
    pub(super) fn resign(&mut self, dropped: &BTreeMap<LinkId, Vec<u8>>, context: &mut Context) {
        let unsent = std::mem::take(self.outlet.buffer());
        if let Mode::Pull(pulls) = &mut self.mode {
            let pulls = std::mem::take(&mut **pulls);
            let mut credits = pulls.credits(context.now());
            let lost = self.outlet.link().and_then(|it| dropped.get(&it));
            let lost = lost.into_iter().chain([&unsent]);
            for subject in lost.flat_map(|it| protocol::subjects_in(it)) {
                credits.entry(subject).or_insert(Credit::ONE);
            }
            for (subject, credit) in credits {
                let out = self.outlet.buffer();
                protocol::status(out, subject, status::REQUEST_TIMEOUT, &credit.fields());
            }
        }
        self.outlet.close(context);
    }

    /// Returns the pulls for the next leader. A push consumer has none.
    pub(crate) fn encode_pulls(&self, now: Nanos) -> Vec<u8> {
        let mut out = Vec::new();
        self.pulls().inspect(|it| it.encode(now, &mut out));
        out
    }

    /// Forgets the pulls without a status, because the next leader has them.
    pub(super) fn forget_pulls(&mut self) {
        if let Mode::Pull(pulls) = &mut self.mode {
            **pulls = Default::default();
        }
    }

    /// Goes on with the pulls that the previous leader has [encoded](Self::encode_pulls).
    pub(crate) fn take_over_pulls(&mut self, bytes: &[u8], context: &Context) -> Option<()> {
        if let Mode::Pull(pulls) = &mut self.mode
            && !bytes.is_empty()
        {
            self.pull_bytes_max = pulls.take_over(&mut Reader(bytes), context)?;
        }
        Some(())
    }
}
