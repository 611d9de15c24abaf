//! Delivers a message to its receivers on this shard in steps, with other work in between.
//!
//! This is necessary if a message has very many receivers, or much data for them. The message comes
//! from a client of this shard (see [`long_fanout`](super::long_fanout)) or from another shard (see
//! [`inbound`](super::inbound)).
//!
//! The receivers are fixed when the delivery starts. A receiver that is removed in the meantime
//! gets nothing, and a new subscription gets nothing either. The exception is a queue group whose
//! original members have all left: its current members are tried at the end.

use std::io::IoSlice;
use std::mem;

use super::delivery_progress::{DeliverySteps, Source};
use super::fanout::{Outgoing, Reencoded};
use super::group_choice::pick_member;
use super::records::Message;
use super::shared_message::SharedMessage;
use super::tail::write_tail;
use super::{Edge, Engine, Mutant, runs};
use crate::interest::{MatchHint, MatchRef, Target};
use crate::meter::{ALLOCATION_WORK, CHOICE_WORK, Meter, SKIP_WORK, count_steps};
use crate::proto::{Publish, Run};

/// Maximum number of subscribers to deliver to between work budget checks.
const RECEIVERS_PER_STEP: usize = 64;
/// Maximum number of subscribers in the first step of a turn. That step shows how much work each
/// one really takes, for example because its outbox needs a new buffer.
const RECEIVERS_PER_FIRST_STEP: usize = 8;
/// Number of new outbox buffers that do not count when the work of a delivery is estimated.
const ALLOCATIONS_AT_ONCE_MAX: usize = 100;

impl Engine {
    /// Returns whether a message must be delivered incrementally, usually because it would far
    /// exceed the remaining work budget.
    ///
    /// `len` is the message size in bytes. `plain` and `groups` are the numbers of non-queue
    /// subscriptions and queue groups to deliver to.
    #[inline]
    pub(super) fn needs_steps(
        &mut self,
        found: MatchRef,
        (plain, groups): (usize, usize),
        len: usize,
        work_left: usize,
    ) -> bool {
        let (set, _) = self.interest.matched(found);
        let mut work = 0;
        if plain + groups > 1 {
            work = set.delivery_work(plain, groups, len);
            if plain + groups > ALLOCATIONS_AT_ONCE_MAX {
                let buffers = (plain + groups).min(self.connections.len_max());
                let available = self.pool.spares() + self.writes.len() + ALLOCATIONS_AT_ONCE_MAX;
                work += buffers.saturating_sub(available) * ALLOCATION_WORK;
            }
        }
        if groups > 0 && !self.removals.is_empty() {
            // All members may have ended, and must then be skipped.
            work += set.members() * SKIP_WORK;
        }
        // Small deliveries are not worth a pause of the publisher.
        work.saturating_sub(self.budget.total() / 8) > work_left || set.has_short_prefixes()
    }

    /// Starts an incremental delivery to the subscribers in `found`.
    ///
    /// The message goes to one member of each queue group in `groups` and, if `to_plain` is set, to
    /// all non-queue subscribers. If `shared` is set, they get its body without a copy.
    pub(super) fn begin_delivery(
        &mut self,
        found: MatchRef,
        mut source: Source,
        publish: &Publish<'_>,
        shared: Option<SharedMessage>,
        to_plain: bool,
        groups: Vec<u64>,
    ) -> DeliverySteps {
        if source.request.is_none() && !self.is_mutant(Mutant::PermitForEachStep) {
            source.request = self.requests.next_id(0);
        }
        let receivers = self.interest.hold(found);
        let mut hmsg_tail = Vec::new();
        if publish.has_headers() && publish.tail.is_none() && shared.is_none() {
            write_tail(&mut hmsg_tail, publish, true);
        }
        DeliverySteps {
            source,
            plain_count: if to_plain {
                receivers.set().plain.len()
            } else {
                0
            },
            receivers,
            next_plain: 0,
            groups,
            next_group: 0,
            untried: 0..0,
            unserved: Vec::new(),
            search: None,
            is_last_try: false,
            revision: self.updates.revision,
            copies: 0,
            lagging_subscriber: None,
            hmsg_tail,
            block: Vec::new(),
            plain_tail: Vec::new(),
            is_plain_written: false,
            shared,
            next_turn: 0,
        }
    }

    /// Releases the match result held by an incremental delivery. Must be called at the end of
    /// every such delivery.
    pub(super) fn end_delivery(&mut self, steps: DeliverySteps) {
        debug_assert!(steps.search.is_none(), "a search is not finished");
        self.interest.release(steps.receivers);
    }

    /// Returns whether a multi-turn delivery must skip this turn, because the large message of its
    /// last step may not have been written to the sockets yet.
    ///
    /// Sharing a body takes no time, but writing it can take several turns. Without the wait, many
    /// copies for one connection would pile up although the client reads fast enough.
    pub(super) fn waits_for_writes(&self, steps: &DeliverySteps) -> bool {
        self.budget.turn() < steps.next_turn && self.writes.has_dirty()
    }

    /// Continues an incremental delivery until the turn's work reaches `work_max`, always making
    /// some progress. Returns `true` once the delivery is complete.
    ///
    /// If `run` is `Some`, all of its messages are delivered, and `publish` must be the first.
    pub(super) fn continue_delivery(
        &mut self,
        edge: &mut impl Edge,
        steps: &mut DeliverySteps,
        publish: &Publish<'_>,
        run: Option<&Run<'_>>,
        work_max: usize,
    ) -> bool {
        let estimate = match run {
            Some(run) => runs::direct_work(run.count() * run.tail_len()),
            None => {
                let len = publish.reply.map_or(0, <[u8]>::len) + publish.body.len();
                steps.receivers.set().delivery_work(1, 0, len)
            }
        };
        let mut targets = Vec::new();
        let (mut each, mut count_max) = (estimate, RECEIVERS_PER_FIRST_STEP);
        loop {
            let spent = self.budget.spent();
            let count = (work_max.saturating_sub(spent) / each).clamp(1, count_max);
            if steps.next_plain < steps.plain_count {
                self.find_next_receivers(edge, steps, count, &mut targets);
                match run {
                    Some(run) => {
                        self.send_run_step(edge, steps, run, publish.has_headers(), &targets);
                    }
                    None => {
                        self.send_step(steps, publish, &targets);
                    }
                }
            } else {
                self.send_to_next_groups(edge, steps, publish, count);
            }
            let source = steps.source;
            self.handle_watched_deliveries(publish, source);
            self.remove_expired(source.own_publisher);
            self.close_slow_consumers(edge);
            self.flush_large(edge);
            if steps.is_at_end() && !self.try_current_members(steps, publish.subject, work_max) {
                return true;
            }
            if self.budget.must_stop(edge, work_max) {
                if steps.shared.is_some() {
                    steps.next_turn = self.budget.turn_after_writing(self.budget.spent() - spent);
                }
                break;
            }
            each = estimate.max((self.budget.spent() - spent) / count);
            count_max = RECEIVERS_PER_STEP;
        }
        if self.is_mutant(Mutant::SkipsReceiver) {
            steps.next_plain += 1;
        }
        false
    }

    /// Replaces the contents of `targets` with up to `count` further receivers, skipping any that
    /// can no longer receive the message.
    fn find_next_receivers(
        &mut self,
        edge: &mut impl Edge,
        steps: &mut DeliverySteps,
        count: usize,
        targets: &mut Vec<Target>,
    ) {
        let mut meter = Meter::default();
        let plain = &steps.receivers.set().plain;
        let some = plain.walk_some(steps.next_plain, count, &mut meter);
        self.budget.charge(meter.work());
        targets.clear();
        if steps.next_plain > 0 && self.is_mutant(Mutant::ServesTwice) {
            targets.push(plain[steps.next_plain - 1]);
        }
        for target in some {
            if self.is_still_receiver(edge, steps, target) {
                targets.push(*target);
            }
        }
        steps.next_plain += some.len();
    }

    /// Returns whether a subscriber is still eligible for the message, after applying any
    /// configuration change to it.
    fn is_still_receiver(
        &mut self,
        edge: &mut impl Edge,
        steps: &DeliverySteps,
        target: &Target,
    ) -> bool {
        let is_there = |engine: &Engine| {
            let interest = &engine.interest;
            interest.is_still_receiver(&steps.receivers, target.sub)
                || engine.is_mutant(Mutant::ServesRemoved)
        };
        if steps.source.no_echo_to == Some(target.conn) || !is_there(self) {
            return false;
        }
        if steps.revision == self.updates.revision {
            return true;
        }
        self.update_receiver(edge, target.conn, target.sub);
        is_there(self)
    }

    /// Delivers a message to `targets`. Returns whether at least one of them received it.
    fn send_step(
        &mut self,
        steps: &mut DeliverySteps,
        publish: &Publish<'_>,
        targets: &[Target],
    ) -> bool {
        let is_inbound = steps.source.origin.shard != self.shard;
        let mut fanout = self.fanout(
            MatchRef::default(),
            steps.source.origin.key,
            steps.source.no_echo_to,
        );
        fanout.set = steps.receivers.set();
        if is_inbound {
            fanout.lag_bytes = fanout.limits.pending_bytes_max / 2;
        }
        if let Some(shared) = &steps.shared {
            fanout.send_to_targets(targets, &mut Outgoing::Shared(shared));
        } else if let (None, Some(tail)) = (publish.headers, publish.tail) {
            let payload_len = publish.body.len();
            let outgoing = &mut Outgoing::Verbatim { tail, payload_len };
            fanout.send_to_targets(targets, outgoing);
        } else {
            let hmsg_tail = match publish.tail {
                Some(tail) if publish.has_headers() => tail,
                _ => &steps.hmsg_tail,
            };
            let mut outgoing = Outgoing::Reencoded(Reencoded {
                publish,
                hmsg_tail,
                plain: &mut steps.plain_tail,
                is_plain_written: steps.is_plain_written,
            });
            fanout.send_to_targets(targets, &mut outgoing);
            if let Outgoing::Reencoded(reencoded) = outgoing {
                steps.is_plain_written = reencoded.is_plain_written;
            }
        }
        let tally = fanout.tally;
        self.count(&tally);
        steps.copies += tally.copies;
        steps.lagging_subscriber = tally.lagging_subscriber.or(steps.lagging_subscriber);
        tally.copies > 0
    }

    /// Delivers consecutive messages to `targets`, writing directly to their sockets.
    fn send_run_step(
        &mut self,
        edge: &mut impl Edge,
        steps: &mut DeliverySteps,
        run: &Run<'_>,
        with_headers: bool,
        targets: &[Target],
    ) {
        // The client may react to the messages (K2). Log lines explain them.
        if self.has_unsent_batches() {
            self.publish(edge);
        }
        self.flush_log(edge);
        let mut fanout = self.fanout(
            MatchRef::default(),
            steps.source.origin.key,
            steps.source.no_echo_to,
        );
        fanout.set = steps.receivers.set();
        let mut send = |key, slices: &[IoSlice<'_>]| edge.send(key, slices);
        fanout.send_run_to_targets(
            targets,
            run,
            with_headers,
            &mut steps.block,
            Some(&mut send),
        );
        let tally = fanout.tally;
        self.count(&tally);
        steps.copies += tally.copies;
        steps.lagging_subscriber = tally.lagging_subscriber.or(steps.lagging_subscriber);
    }

    /// Continues delivering a message to one member of each queue group, trying at most `count`
    /// members. If a member cannot receive it, the next one in the group is tried.
    fn send_to_next_groups(
        &mut self,
        edge: &mut impl Edge,
        steps: &mut DeliverySteps,
        publish: &Publish<'_>,
        count: usize,
    ) {
        for _ in 0..count {
            let Some(&name_hash) = steps.groups.get(steps.next_group) else {
                return;
            };
            count_steps(1);
            self.budget.charge(SKIP_WORK * 2);
            let is_served = self.next_member(steps, name_hash).is_some_and(|member| {
                self.is_open(member.conn)
                    && self.is_still_receiver(edge, steps, &member)
                    && self.send_step(steps, publish, &[member])
            });
            if is_served {
                steps.untried = 0..0;
            } else if steps.untried.is_empty() {
                steps.unserved.push(name_hash);
            }
            steps.next_group += usize::from(steps.untried.is_empty());
        }
    }

    /// Returns the next member of a queue group to try. The first one is chosen at random. Returns
    /// `None` if the group has no member on this shard that may receive the message.
    fn next_member(&mut self, steps: &mut DeliverySteps, name_hash: u64) -> Option<Target> {
        let group = steps.receivers.set().group_with_hash(name_hash)?;
        let count = group.members.len();
        if steps.untried.is_empty() {
            let mut meter = Meter::default();
            let first = pick_member(group, 0, steps.source.no_echo_to, &mut self.rng, &mut meter);
            self.budget.charge(CHOICE_WORK + meter.work());
            steps.untried = first.map_or(0..0, |first| first..first + count);
        }
        steps.untried.next().map(|at| group.members[at % count])
    }

    /// Looks up new members for queue groups whose original members all left during the delivery.
    /// Returns `false` if there are no such groups or the lookup has already been done.
    ///
    /// The lookup is suspended when the turn's work reaches `work_max`, and resumes on the next
    /// call.
    fn try_current_members(
        &mut self,
        steps: &mut DeliverySteps,
        subject: &[u8],
        work_max: usize,
    ) -> bool {
        let may_have_new = self.interest.has_new_subscriptions(&steps.receivers)
            || steps.revision != self.updates.revision;
        if steps.unserved.is_empty() || steps.is_last_try || !may_have_new {
            return false;
        }
        let work_left = work_max.saturating_sub(self.budget.spent());
        let hint = match steps.search.take() {
            Some(search) => self.interest.continue_search(search, work_left),
            None => Ok(MatchHint::default()),
        };
        let found = hint.and_then(|mut hint| {
            self.interest.match_within(
                crate::interest::AccountId::DEFAULT,
                subject,
                &mut hint,
                work_left,
            )
        });
        self.charge_interest();
        match found {
            Err(search) => steps.search = Some(search),
            Ok(found) => {
                let receivers = self.interest.hold(found);
                self.interest
                    .release(mem::replace(&mut steps.receivers, receivers));
                steps.groups = mem::take(&mut steps.unserved);
                steps.next_group = 0;
                steps.is_last_try = true;
            }
        }
        true
    }
}

impl DeliverySteps {
    /// Returns `publish` as a message for another shard that has no receivers yet. `buffer` is only
    /// used if the message must be re-encoded.
    pub(super) fn message<'a>(
        &'a self,
        publish: &Publish<'a>,
        buffer: &'a mut Vec<u8>,
    ) -> Message<'a> {
        let content = match &self.shared {
            Some(shared) => shared.record(publish.subject),
            None => copied_record(publish, buffer),
        };
        Message {
            to_plain: false,
            is_no_echo: self.source.no_echo_to.is_some(),
            request: self.source.request,
            permits_reply: self.source.permits_reply,
            ..content
        }
    }
}

/// Returns `publish` as a record that contains its body. `buffer` is only used if the message must
/// be re-encoded.
fn copied_record<'a>(publish: &Publish<'a>, buffer: &'a mut Vec<u8>) -> Message<'a> {
    let is_verbatim = publish.headers.is_some() == publish.has_headers();
    let tail = publish.tail.filter(|_| is_verbatim).unwrap_or_else(|| {
        write_tail(buffer, publish, publish.has_headers());
        buffer
    });
    let headers_len = publish.headers.map(|headers| headers.len);
    Message {
        headers_len: headers_len.filter(|_| publish.has_headers()),
        ..Message::plain(publish.subject, tail, publish.body.len())
    }
}
