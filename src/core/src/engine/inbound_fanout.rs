//! Delivers a message from another shard over several turns if it has very many receivers, or much
//! data for them.
//!
//! The rest of the batch waits meanwhile, so that the messages of a publisher arrive in order. A
//! client whose operation needs all earlier messages (rule K3) waits for a checkpoint behind the
//! batch, see [`catch_up`](super::catch_up).

use bytes::Bytes;

use super::delivery_progress::Source;
use super::inbound_batch::{InboundBatch, InboundFanout};
use super::records::{Message, Origin};
use super::shared_message::{SharedMessage, body_of, is_shared_in_steps};
use super::{Batch, Edge, Engine};
use crate::interest::{MatchRef, SearchId};
use crate::meter::SKIP_WORK;

impl Engine {
    /// Returns the work limit for looking up the subscribers of a message from another shard. The
    /// caller stops delivering once the turn's work reaches `work_max`.
    #[inline]
    fn inbound_search_work_max(&self, work_max: usize) -> usize {
        // Without a work limit, the caller needs the result now.
        if work_max == usize::MAX {
            work_max
        } else {
            self.search_work_max()
        }
    }

    /// Finds the receivers of a message from shard `from`. If the search takes several turns,
    /// stores it in `pending` and returns `None`.
    #[inline]
    pub(super) fn find_inbound_receivers(
        &mut self,
        from: u16,
        subject: &[u8],
        work_max: usize,
        pending: &mut Option<SearchId>,
    ) -> Option<MatchRef> {
        let search_work_max = self.inbound_search_work_max(work_max);
        let hint = &mut self.peer_hints[usize::from(from)];
        match self.interest.match_within(
            crate::interest::AccountId::DEFAULT,
            subject,
            hint,
            search_work_max,
        ) {
            Ok(found) => Some(found),
            Err(search) => {
                *pending = Some(search);
                None
            }
        }
    }

    /// Resumes a batch's suspended subscriber lookup, if any. Returns `false` if the lookup is
    /// still unfinished.
    pub(super) fn continue_inbound_search(
        &mut self,
        from: u16,
        inbound: &mut InboundBatch,
        work_max: usize,
    ) -> bool {
        let Some(search) = inbound.search.take() else {
            return true;
        };
        let rest = work_max.saturating_sub(self.budget.spent());
        let result = self
            .interest
            .continue_search(search, rest.min(self.inbound_search_work_max(work_max)));
        self.charge_interest();
        match result {
            Ok(hint) => self.peer_hints[usize::from(from)] = hint,
            Err(search) => inbound.search = Some(search),
        }
        inbound.search.is_none()
    }

    /// Returns whether delivering a message from another shard would far exceed `work_max`.
    #[inline]
    pub(super) fn is_long_inbound(
        &mut self,
        found: MatchRef,
        message: &Message<'_>,
        work_max: usize,
    ) -> bool {
        let (set, _) = self.interest.matched(found);
        let plain = if message.to_plain { set.plain.len() } else { 0 };
        let work_left = work_max.saturating_sub(self.budget.spent());
        let receivers = (plain, message.groups.iter().len());
        let len = message.tail.len() + message.shared_body.map_or(0, Bytes::len);
        self.needs_steps(found, receivers, len, work_left)
    }

    /// Starts a multi-turn delivery of a message in a `batch` from another shard.
    #[cold]
    pub(super) fn start_inbound_fanout(
        &mut self,
        found: MatchRef,
        origin: Origin,
        batch: &Batch,
        message: &Message<'_>,
    ) -> Box<InboundFanout> {
        self.budget.charge(message.groups.iter().len() * SKIP_WORK);
        self.stats.crossed_in += 1;
        let source = self.inbound_source(origin, message);
        let groups = message.groups.iter().collect();
        let body = message.shared_body.cloned().or_else(|| {
            is_shared_in_steps(message.tail.len(), &self.config.limits)
                .then(|| body_of(&self.share_input(message.tail), message.body_len))
        });
        let publish = &message.publish();
        let shared = body.map(|body| SharedMessage::new(publish, body));
        let steps = self.begin_delivery(found, source, publish, shared, message.to_plain, groups);
        Box::new(InboundFanout::new(batch, message, steps))
    }

    /// Collects the publisher details needed to deliver a message from another shard.
    #[inline]
    pub(super) fn inbound_source(&self, origin: Origin, message: &Message<'_>) -> Source {
        // A message that was forwarded back to the shard of its publisher can reach the publisher.
        let first_origin = message.rechosen.map(|rechosen| rechosen.origin);
        let own_publisher = first_origin
            .filter(|origin| origin.shard == self.shard)
            .map(|origin| origin.key);
        Source {
            origin,
            no_echo_to: own_publisher.filter(|_| message.is_no_echo),
            own_publisher,
            permits_reply: message.permits_reply,
            request: message.request,
        }
    }

    /// Continues a multi-turn delivery of a message from another shard. Returns the delivery state
    /// if it is still unfinished.
    #[cold]
    #[inline(never)]
    pub(super) fn continue_inbound_fanout(
        &mut self,
        edge: &mut impl Edge,
        from: u16,
        inbound: &mut InboundBatch,
        mut fanout: Box<InboundFanout>,
        work_max: usize,
    ) -> Option<Box<InboundFanout>> {
        if work_max != usize::MAX && self.waits_for_writes(&fanout.steps) {
            return Some(fanout);
        }
        let message = fanout.message(&inbound.content, &inbound.subject);
        let steps = &mut fanout.steps;
        let publish = message.publish();
        let is_done = self.continue_delivery(edge, steps, &publish, None, work_max);
        let origin = Origin {
            shard: from,
            key: inbound.publisher,
        };
        if message.rechosen.is_none() {
            let lagging_subscriber = steps.lagging_subscriber();
            self.slow_down(edge, origin, lagging_subscriber, &mut inbound.slowed);
        }
        if !is_done {
            return Some(fanout);
        }
        let is_unanswered = message.wants_no_responders && steps.copies() == 0;
        let unserved = steps.unserved();
        if is_unanswered || unserved.len() > 0 {
            self.handle_unserved(edge, origin, &message, &unserved, is_unanswered);
        }
        self.end_delivery(fanout.steps);
        None
    }
}
