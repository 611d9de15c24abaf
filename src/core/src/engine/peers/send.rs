//! Sends messages, notices and interest changes to the other shards (rules K2 and K4).

use super::delayed::Place;
use super::envelope::Groups;
use super::outbound::BUFFER_BYTES_MAX;
use super::{Detour, Envelope, Peers, Unanswered};
use crate::engine::connections::Lag;
use crate::engine::context::Context;
use crate::engine::refs::Origin;
use crate::engine::{Batch, Edge, Lane, Mutant};
use crate::interest::{ClientChanges, Interest, Label};
use crate::proto::Run;
use crate::shard_set::ShardSet;

/// Size in bytes at which interest changes are sent: about 230 literal subjects or 20 patterns. It
/// is small because a shard applies all changes in a lane at once.
pub(super) const INTEREST_BATCH_BYTES: usize = 2 * 1024;
/// Most batches of [`INTEREST_BATCH_BYTES`] in an interest lane.
///
/// A lane holds more batches if they are smaller. Each client that subscribes once and waits for a
/// PONG causes a small batch (rule K2), and a full lane would make it wait for all other shards.
const FULL_INTEREST_BATCHES: usize = 8;
/// Most removals and new sizes of queue groups in one batch.
const CHANGES_PER_BATCH: usize = 512;
/// Shard through which the streams send and receive messages.
const LINK_SHARD: u16 = 0;

impl Peers {
    /// Adds the label of a message to the batch for shard `to`. The message must follow at once.
    #[inline(always)]
    pub(crate) fn push_label(&mut self, to: u16, label: Label) {
        self.outbound.push_label(to, label);
    }

    /// Adds a message to the batch for shard `to`, and returns the number of new bytes. The caller
    /// must have [reserved](Self::reserve) room.
    #[inline]
    pub(crate) fn push_message(&mut self, to: u16, message: &Envelope<'_>) -> usize {
        self.outbound.push_message(to, message)
    }

    /// Like [`push_message`](Self::push_message), for a copy that has other receivers.
    #[inline]
    pub(crate) fn push_copy(
        &mut self,
        to: u16,
        message: &Envelope<'_>,
        to_plain: bool,
        groups: Groups<'_>,
    ) -> usize {
        self.outbound.push_copy(to, message, to_plain, groups)
    }

    /// Like [`push_message`](Self::push_message), for a [plain](Envelope::is_plain) message. If
    /// `is_repeat` is set, the last message in the batch must have the same publisher and subject.
    #[inline(always)]
    pub(crate) fn push_plain(&mut self, to: u16, message: &Envelope<'_>, is_repeat: bool) -> usize {
        self.outbound.push_plain(to, message, is_repeat)
    }

    /// Like [`push_message`](Self::push_message), for a run that begins with the plain `first`.
    pub(crate) fn push_run(&mut self, to: u16, first: &Envelope<'_>, run: &Run<'_>) -> usize {
        self.outbound.push_run(to, first, run)
    }

    /// Sends a forwarded message to shard `to`, now or when its lane has room. It needs no
    /// reservation. If `to` is this shard, the message is delivered here once more.
    pub(crate) fn forward(
        &mut self,
        cx: &mut Context,
        edge: &mut impl Edge,
        to: u16,
        message: &Envelope<'_>,
    ) {
        if to != self.own && self.outbound.has_room(edge, to) {
            cx.quota.charge(self.outbound.push_message(to, message));
            cx.stats.rechosen += 1;
        } else {
            let mut record = Batch::default();
            super::records::push_message(&mut record, message, false);
            self.delay(cx, (to, Place::ByLane), record);
        }
        // A delayed message counts as sent from this shard to itself.
        cx.stats.crossed_out += 1;
    }

    /// Sends a reply or a measurement to the shard `to` of its imported request. The caller must
    /// have [reserved](Self::reserve) room.
    pub(crate) fn push_detour(
        &mut self,
        cx: &mut Context,
        to: u16,
        detour: Detour,
        message: &Envelope<'_>,
    ) {
        cx.quota
            .charge(self.outbound.push_detour(to, detour, message));
        cx.stats.crossed_out += 1;
    }

    /// Works like [`push_detour`](Self::push_detour) without a reservation. The message waits if
    /// its lane has no room.
    pub(crate) fn pass_detour(
        &mut self,
        cx: &mut Context,
        edge: &mut impl Edge,
        (to, detour): (u16, Detour),
        message: &Envelope<'_>,
    ) {
        match self.outbound.has_room(edge, to) {
            true => self.push_detour(cx, to, detour, message),
            false => self.delay_detour(cx, (to, Place::ByLane), detour, message),
        }
    }

    /// Postpones a message for `shards` that is `taken` from a lane, if it must wait: for room, or
    /// behind earlier replies. Returns whether it must.
    ///
    /// # Cost
    /// Linear in the number of shards.
    pub(crate) fn postpone_if_blocked(
        &mut self,
        cx: &mut Context,
        edge: &mut impl Edge,
        shards: ShardSet,
        (taken, message): (Detour, &Envelope<'_>),
    ) -> bool {
        let (place, detour) = match taken {
            Detour::Reply => (Place::LastReply, Detour::Publish),
            Detour::Publish => (Place::FirstReply, Detour::Publish),
            Detour::Report | Detour::Measurement | Detour::TraceEvents => (Place::ByLane, taken),
        };
        // A parked record may be a reply whose delivery is not finished.
        let is_behind =
            place == Place::LastReply && (self.delayed.has_replies() || self.is_parked(self.own));
        let to = match is_behind {
            true => Some(self.own),
            false => shards.iter().find(|&to| !self.outbound.has_room(edge, to)),
        };
        to.inspect(|&to| self.delay_detour(cx, (to, place), detour, message))
            .is_some()
    }

    /// Lets this shard receive a report, or a reply to publish, from itself soon.
    pub(crate) fn postpone(&mut self, cx: &mut Context, detour: Detour, message: &Envelope<'_>) {
        let place = match detour {
            Detour::Publish => Place::LastReply,
            _ => Place::ByLane,
        };
        self.delay_detour(cx, (self.own, place), detour, message);
    }

    fn delay_detour(
        &mut self,
        cx: &mut Context,
        place: (u16, Place),
        detour: Detour,
        message: &Envelope<'_>,
    ) {
        let mut record = Batch::default();
        super::records::push_detour(&mut record, detour, message);
        self.delay(cx, place, record);
        cx.stats.crossed_out += 1;
    }

    /// Sends a report to the shard of its publisher, now or when its lane has room.
    pub(crate) fn report(
        &mut self,
        cx: &mut Context,
        edge: &mut impl Edge,
        report: &Unanswered<'_>,
    ) {
        let to = report.origin.shard;
        self.rounds.count_unanswered();
        if self.outbound.has_room(edge, to) {
            self.outbound.push_records(to, |out| report.write(out));
        } else {
            let mut record = Batch::default();
            report.write(&mut record.bytes);
            self.delay(cx, (to, Place::ByLane), record);
        }
    }

    fn delay(&mut self, cx: &mut Context, (to, place): (u16, Place), record: Batch) {
        cx.quota.charge(record.bytes.len());
        if self.delayed.push(to, place, record) {
            cx.stats.congestions += 1;
            self.notices.set_congestion(self.others, true);
        }
    }

    /// Tells a publisher on another shard that one of its subscribers lags, or has caught up.
    pub(crate) fn notify_publisher(&mut self, publisher: Origin, lag: Lag) {
        self.notices.set_lag(publisher, lag);
    }

    /// Returns the smallest size in bytes at which a batch for one of `shards` is sent at once.
    pub(crate) fn batch_bytes_min(&self, shards: ShardSet) -> usize {
        let sizes = shards.iter().map(|shard| self.outbound.full_bytes(shard));
        sizes.min().unwrap_or(usize::MAX)
    }

    /// Returns whether a batch is large enough to be sent at once.
    #[inline]
    pub(crate) fn has_full_batch(&self) -> bool {
        !self.outbound.full().is_empty()
    }

    /// Returns whether something must be sent before the next write to a socket (rule K2).
    #[inline]
    pub(crate) fn has_unsent(&self, interest: &Interest) -> bool {
        !self.outbound.open().is_empty() || interest.outgoing_len() > 0
    }

    /// Sends everything that was collected. All of it becomes visible at the same moment.
    #[inline]
    pub(crate) fn send(&mut self, cx: &Context, interest: &mut Interest, edge: &mut impl Edge) {
        if !self.others.is_empty()
            && (self.has_unsent(interest)
                || self.outbound.has_lane_changes()
                || !self.notices.shards().is_empty()
                || self.cluster_shard.is_some()
                || interest.pending_changes() > 0)
        {
            self.send_batches(cx, interest, edge);
        }
    }

    #[inline(never)]
    fn send_batches(&mut self, cx: &Context, interest: &mut Interest, edge: &mut impl Edge) {
        let has_credits = !cx.is_mutant(Mutant::NoCredits);
        if interest.outgoing_len() > 0 || self.may_send_removals(cx, interest, edge) {
            self.push_interest(interest, edge, has_credits);
            // Interest alone does not wake a shard, but a push consumer may wait for this change.
            if cx.config.info.jetstream && self.own != LINK_SHARD {
                self.wake(LINK_SHARD);
            }
        }
        if self.notices.push_warnings(edge) {
            self.outbound.record_lane_change();
        }
        self.add_client_changes(interest, edge);
        for shard in self.notices.shards().iter() {
            if self.outbound.has_room(edge, shard) {
                self.outbound
                    .push_records(shard, |out| self.notices.write(shard, out));
            }
        }
        self.outbound.send(edge, has_credits);
    }

    /// Returns whether there are removals to send, and all interest lanes have room (rule K4).
    ///
    /// # Cost
    /// Linear in the number of shards.
    fn may_send_removals(
        &self,
        cx: &Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
    ) -> bool {
        let may_send = interest.pending_changes() > 0
            && self
                .others
                .iter()
                .all(|shard| edge.room(shard, Lane::Interest) > 0);
        if !may_send && cx.is_mutant(Mutant::ForgottenRemovals) {
            interest.drop_changes();
        }
        may_send
    }

    /// Pushes the same batch of interest changes to all other shards.
    ///
    /// # Cost
    /// Encodes at most [`CHANGES_PER_BATCH`] changes, and copies one batch for each shard.
    fn push_interest(&mut self, interest: &mut Interest, edge: &mut impl Edge, has_credits: bool) {
        // Removals also make progress if new subscriptions fill each batch.
        interest.encode_changes(
            CHANGES_PER_BATCH,
            interest.outgoing_size() + INTEREST_BATCH_BYTES,
        );
        let size = interest.outgoing_size().min(INTEREST_BATCH_BYTES);
        let Some(outgoing) = interest.outgoing().filter(|outgoing| !outgoing.is_empty()) else {
            return;
        };
        let entries = edge.entries(Lane::Interest);
        let weight = (size * (entries / FULL_INTEREST_BATCHES)).div_ceil(INTEREST_BATCH_BYTES);
        let buffer = &mut self.interest_buffer;
        for shard in self.others.iter() {
            if !has_credits && edge.room(shard, Lane::Interest) == 0 {
                continue;
            }
            buffer.set_weight(weight, entries);
            buffer.bytes.extend_from_slice(outgoing);
            edge.push(shard, Lane::Interest, buffer);
            buffer.clear();
        }
        outgoing.clear();
        if outgoing.capacity() > BUFFER_BYTES_MAX {
            *outgoing = Vec::new();
        }
        self.outbound.record_lane_change();
    }

    /// Adds the changes of clients' subscriptions to the batch for the cluster shard. Returns
    /// `false` if some did not fit. These are removals, for which no room was reserved (rule K4).
    ///
    /// # Cost
    /// Fills at most one batch.
    #[inline]
    pub(super) fn add_client_changes(
        &mut self,
        interest: &mut Interest,
        edge: &mut impl Edge,
    ) -> bool {
        while let Some(shard) = self.cluster_shard
            && let Some(changes) = interest
                .client_changes()
                .filter(|changes| !changes.is_empty())
        {
            if !self.outbound.has_room(edge, shard) || self.outbound.full().contains(shard) {
                return false;
            }
            if let Some(records) = changes.take() {
                self.outbound
                    .push_records(shard, |out| out.extend_from_slice(&records));
            }
        }
        true
    }

    /// Adds a client's new subscription to the batch for the cluster shard, even if that batch is
    /// full. Otherwise the client's next request could overtake the subscription for its reply.
    ///
    /// [`reserve`](Self::reserve) has found room for the batch, and has added all earlier changes.
    ///
    /// # Cost
    /// Linear in the size of the subscription and its shadows, which are charged.
    #[inline]
    pub(crate) fn add_new_subscription(
        &mut self,
        cx: &Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
    ) {
        if let Some(shard) = self.cluster_shard {
            // Its shadows can need further records.
            while let Some(records) = interest.client_changes().and_then(ClientChanges::take) {
                self.outbound
                    .push_records(shard, |out| out.extend_from_slice(&records));
            }
            if self.outbound.full().contains(shard) {
                self.send(cx, interest, edge);
            }
        }
    }
}
