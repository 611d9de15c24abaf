//! Finds the receivers of a message, and takes it through the stages of its delivery.

use std::borrow::BorrowMut;

use super::copy::{Ending, Fanout};
use super::direct::{copy_series_directly, copy_to_only_receiver, send_to_shards_only};
use super::groups::{Among, Member, choose_member};
use super::held::Stopped;
use super::picks::pick_if_due;
use super::runs::{Allowance, Plan};
use super::settle::{check_permit, settle};
use super::{Deliveries, Feed, Reach};
use crate::engine::parts::{Parts, send_batches};
use crate::engine::peers::{Envelope, FullLane, Needs, Peers, Permit};
use crate::engine::refs::Source;
use crate::engine::{Edge, Mutant};
use crate::interest::{AccountId, Label, Receivers};
use crate::meter::CHOICE_WORK;
use crate::permissions::ReplyCopy;
use crate::proto::Run;
use crate::shard_set::ShardSet;

/// Why an operation cannot be handled now. It has had no effect, and is tried again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocked {
    /// The connection must wait for room in this lane.
    Room(FullLane),
    /// The source already has its reason to wait.
    Waiting,
}

impl From<FullLane> for Blocked {
    fn from(full: FullLane) -> Self {
        Blocked::Room(full)
    }
}

/// How a delivery has ended. The feed knows how many messages it has consumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Nothing but copies were made.
    Plain,
    /// There were consequences. The source may have ended, or may have to wait.
    Settled,
}

impl Deliveries {
    /// Finds the receivers of the next message of `source`.
    ///
    /// # Errors
    /// If the search takes too long, it becomes a job, and the source waits for it.
    #[inline(always)]
    pub(crate) fn find_receivers(
        &mut self,
        parts: &mut Parts,
        source: Source,
        account: AccountId,
        subject: &[u8],
    ) -> Result<Receivers, Blocked> {
        let hint = match source {
            Source::Conn(conn) => &mut parts.connections[conn.key()].hint,
            Source::Lane(from) => parts.peers.hint(from),
        };
        let result =
            parts
                .interest
                .match_within(account, subject, hint, parts.cx.quota.search_work());
        result.map_err(|search| self.held.suspend_search(parts, source, search))
    }

    /// Like [`find_receivers`](Self::find_receivers), for a message from another shard. Its
    /// `label` can replace the search.
    #[inline(always)]
    pub(crate) fn find_labelled(
        &mut self,
        parts: &mut Parts,
        (from, label): (u16, Option<Label>),
        account: AccountId,
        subject: &[u8],
    ) -> Result<Receivers, Blocked> {
        if let Some(known) = label.and_then(|label| parts.interest.find_labelled(from, label)) {
            return Ok(known);
        }
        let found = self.find_receivers(parts, Source::Lane(from), account, subject)?;
        if let Some(label) = label {
            parts.interest.learn_label(from, label, found);
        }
        Ok(found)
    }

    /// Like [`find_receivers`](Self::find_receivers), for a message that has passed a service
    /// import. The importers of streams do not get it.
    #[inline(never)]
    pub(crate) fn find_own_receivers(
        &mut self,
        parts: &mut Parts,
        source: Source,
        account: AccountId,
        subject: &[u8],
    ) -> Result<Receivers, Blocked> {
        let found = self.find_receivers(parts, source, account, subject)?;
        Ok(match parts.cx.is_mutant(Mutant::PublicRequests) {
            true => found,
            false => parts.interest.without_importers(found, account, subject),
        })
    }

    /// Reserves what the message of a connection needs: room in its lanes (rule K1), and memory in
    /// case its delivery is held. A delivery cannot be refused once it has begun.
    ///
    /// # Errors
    /// Returns what the connection must wait for.
    #[inline(always)]
    pub(crate) fn reserve(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        source: Source,
        found: Receivers,
    ) -> Result<(), Blocked> {
        let needs = Needs {
            message: parts.interest.shards(found),
            ..Needs::default()
        };
        parts
            .peers
            .reserve(&parts.cx, &mut parts.interest, edge, needs)?;
        match self.held.has_memory() & parts.peers.has_own_room() {
            true => Ok(()),
            false => self.reserve_scarce(parts, source, found),
        }
    }

    /// Decides about a message while the held deliveries or the own lane are at their limit.
    #[cold]
    fn reserve_scarce(
        &mut self,
        parts: &mut Parts,
        source: Source,
        found: Receivers,
    ) -> Result<(), Blocked> {
        let Receivers::Set(found) = found else {
            return Ok(());
        };
        // A message for a queue group may have to be forwarded.
        if !parts.interest.matched(found).0.groups.is_empty() {
            parts.peers.reserve_own(&parts.cx)?;
        }
        self.held.reserve(parts, source, found)
    }

    /// Delivers `message` to the receivers in `found`, and the following messages of its
    /// [series](Feed) that only need to be copied.
    ///
    /// A long run does not start while too many others are unfinished. Its publisher then waits.
    ///
    /// A caller passes a message that it has built by value, so that it can stay in registers.
    #[inline(always)]
    pub(crate) fn deliver<'a, F: Feed<'a>>(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        found: Receivers,
        mut message: impl BorrowMut<Envelope<'a>>,
        feed: &mut F,
    ) -> Outcome {
        // For a single message, these fast paths need neither a loop nor the feed in memory.
        let single = message.borrow_mut();
        pick_if_due(parts, single.origin, found);
        let has_series = feed.has_series(single);
        if !has_series
            && (copy_to_only_receiver(parts, found, single, feed, false)
                || send_to_shards_only(parts, edge, found, single, feed))
        {
            return Outcome::Plain;
        }
        self.deliver_series(
            parts,
            edge,
            found,
            { message }.borrow_mut(),
            feed,
            has_series,
        )
    }

    #[inline(never)]
    fn deliver_series<'a, F: Feed<'a>>(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        found: Receivers,
        message: &mut Envelope<'a>,
        feed: &mut F,
        has_series: bool,
    ) -> Outcome {
        if copy_series_directly(parts, found, message, feed) {
            pick_if_due(parts, message.origin, found);
            return Outcome::Plain;
        }
        let found = parts
            .interest
            .complete(found, message.account, message.subject);
        let Parts {
            cx,
            interest,
            peers,
            ..
        } = parts;
        let allowance = Allowance {
            work: cx.quota.left(),
            may_write: !peers.has_unsent(interest) && cx.log.lines.is_empty(),
            may_hold_run: self.held.has_place(),
        };
        let (set, subs) = interest.matched(found);
        let owners = (cx, &mut parts.connections, subs, &mut self.scratch);
        let mut fanout = Fanout::new(owners, set, message, F::REACH);
        let stop = copy_series(
            &mut fanout,
            peers,
            edge,
            message,
            (feed, has_series),
            allowance,
        );
        if F::REACH == Reach::AllShards && fanout.set.is_empty() {
            fanout.cx.stats.msgs_without_subscribers += feed.published();
        }
        let is_plain = matches!(stop, Stop::AfterMessage) && !fanout.needs_settling(message);
        let (progress, scratch) = (fanout.finish(), &mut self.scratch);
        pick_if_due(parts, message.origin, Receivers::Set(found));
        match stop {
            Stop::AfterMessage if is_plain => {}
            Stop::AfterMessage => {
                let (reply, ending) = (&mut ReplyCopy::default(), Ending::Finished);
                settle(scratch, parts, edge, message, reply, &progress, ending)
            }
            Stop::InMessage(run) => {
                let stopped = Stopped {
                    found,
                    message: *message,
                    run,
                    progress,
                };
                self.held.hold(scratch, parts, edge, feed.source(), stopped);
            }
            Stop::BeforeLongRun => self.held.wait_for_place(parts, feed.source()),
        }
        if parts.peers.has_full_batch() {
            send_batches(parts, edge);
        }
        if is_plain {
            Outcome::Plain
        } else {
            Outcome::Settled
        }
    }
}

/// Where the first step of a delivery has ended.
enum Stop<'a> {
    AfterMessage,
    /// Receivers of the current message are left. Holds the run that it begins, if any.
    InMessage(Option<Run<'a>>),
    /// The current message begins a run that cannot be held now.
    BeforeLongRun,
}

/// Sends `message` and its [series](Feed) to the other shards, and copies them to the local
/// subscribers. Stops when a message needs settling or the budget is spent. `message` is then the
/// last message whose delivery has begun.
///
/// # Cost
/// `fanout` counts the work of each message, and the caller charges it.
#[inline(always)]
fn copy_series<'a, F: Feed<'a>>(
    fanout: &mut Fanout<'_>,
    peers: &mut Peers,
    edge: &mut impl Edge,
    message: &mut Envelope<'a>,
    (feed, has_series): (&mut F, bool),
    allowance: Allowance,
) -> Stop<'a> {
    let is_local = F::REACH == Reach::ThisShard
        || F::REACH == Reach::AllShards && fanout.set.shards().is_empty();
    let (mut may_run, mut is_repeat) = (fanout.may_run(message, is_local), false);
    // Looking for a run with mixed sizes is costly, so it ends at the first failure.
    let mut may_mix = has_series;
    loop {
        fanout.begin(message, F::REACH);
        let mut plan = Plan::Single;
        if may_run && (may_mix || feed.may_have_run()) {
            plan = fanout.plan_run(peers, feed, message, allowance);
            (may_run, may_mix) = (fanout.accepts_runs != Some(false), plan.run().is_some());
        }
        if let Some(run) = plan.run() {
            if matches!(plan, Plan::Long(_)) && !allowance.may_hold_run {
                return Stop::BeforeLongRun;
            }
            is_repeat = !is_local && spread_run(fanout, peers, message, run);
            feed.consume_run(run);
            let is_done = match feed.reaches_servers(fanout.cx) {
                true => fanout.copy_to_servers(message, Some(run), feed.passage()),
                false => fanout.copy_planned(edge, message, &plan),
            };
            if !is_done {
                return Stop::InMessage(Some(*run));
            }
        } else {
            is_repeat = !is_local && spread(fanout, peers, message, F::REACH, is_repeat);
            feed.consume(message);
            let is_done = match feed.reaches_servers(fanout.cx) {
                true => fanout.copy_to_servers(message, None, feed.passage()),
                false => fanout.copy(message, None),
            };
            if !is_done {
                return Stop::InMessage(None);
            }
        }
        let goes_on = !fanout.needs_settling(message)
            && fanout.work() < allowance.work
            && !fanout.has_large_outbox()
            && (is_local || !peers.has_full_batch())
            && match plan {
                Plan::Single => feed.next(message),
                _ => feed.next_after_run(message),
            };
        if !goes_on {
            return Stop::AfterMessage;
        }
    }
}

/// Sends a message to the other shards that have receivers. Each gets it
/// at most once. The queue groups whose chosen member is on this shard are left in `fanout`.
///
/// Returns whether the batches now end with this publisher and subject. `is_repeat` is that result
/// for the previous message of the [series](Feed).
#[inline(always)]
fn spread(
    fanout: &mut Fanout<'_>,
    peers: &mut Peers,
    message: &mut Envelope<'_>,
    reach: Reach,
    is_repeat: bool,
) -> bool {
    let set = fanout.set;
    if message.permit == Permit::Unchecked {
        check_permit(fanout.connections, message);
    }
    if !(set.groups.is_empty() && message.is_plain()) {
        spread_with_choices(fanout, peers, message, reach);
        return false;
    }
    for shard in set.plain_shards().iter() {
        let bytes = peers.push_plain(shard, message, is_repeat);
        fanout.count_crossing(bytes, 1);
    }
    true
}

/// Like [`spread`], for the `run` that begins with a plain `message`.
fn spread_run(
    fanout: &mut Fanout<'_>,
    peers: &mut Peers,
    message: &Envelope<'_>,
    run: &Run<'_>,
) -> bool {
    for shard in fanout.set.plain_shards().iter() {
        let bytes = peers.push_run(shard, message, run);
        fanout.count_crossing(bytes, run.count());
    }
    true
}

#[inline(never)]
fn spread_with_choices(
    fanout: &mut Fanout<'_>,
    peers: &mut Peers,
    message: &mut Envelope<'_>,
    reach: Reach,
) {
    let set = fanout.set;
    let plain_shards = if message.to_plain {
        set.plain_shards()
    } else {
        ShardSet::NONE
    };
    let shards = plain_shards | choose_shards(fanout, message, reach);
    let is_here = fanout.has_receivers();
    // Each copy is reported if nobody receives it, and the status follows when all are.
    let copies = shards.iter().count() + usize::from(is_here);
    let has_groups =
        !set.groups.is_empty() && (reach == Reach::AllShards || !message.groups.is_empty());
    let needs_id = has_groups && set.may_deliver_twice()
        || (message.wants_no_responders | message.is_from_stream) && copies > 1
        || has_groups && reach == Reach::AllShards && matters_on_return(fanout, peers, message);
    if needs_id && message.request.is_none() {
        message.request = fanout.scratch.requests.next_id(copies);
    } else if message.trace().is_some() {
        fanout
            .scratch
            .traces
            .add_copies(message, shards.iter().count(), copies);
    }
    for shard in shards.iter() {
        let chosen = &mut fanout.scratch.chosen[usize::from(shard)];
        let bytes = peers.push_copy(
            shard,
            message,
            plain_shards.contains(shard),
            chosen.groups(),
        );
        chosen.clear();
        fanout.count_crossing(bytes, 1);
    }
    message.wants_no_responders &= is_here || shards.is_empty();
}

/// Chooses the shard of a member for each queue group of a message. Returns the other shards among
/// them.
///
/// # Cost
/// Each choice is charged.
fn choose_shards(fanout: &mut Fanout<'_>, message: &Envelope<'_>, reach: Reach) -> ShardSet {
    let (set, mut shards) = (fanout.set, ShardSet::NONE);
    let among = Among {
        is_here: true,
        excluded: fanout
            .no_echo_to()
            .filter(|_| !fanout.cx.is_mutant(Mutant::EchoOffWeights)),
        skipped: ShardSet::NONE,
    };
    if reach == Reach::AllShards {
        fanout.list_groups();
        for at in 0..set.groups.len() {
            choose_shard(fanout, message, at, among, &mut shards);
        }
    } else {
        let named = message
            .groups
            .iter()
            .filter_map(|hash| set.group_position(hash));
        for at in named {
            choose_shard(fanout, message, at, among, &mut shards);
        }
    }
    shards
}

/// Chooses the shard for the queue group with the index `at`. Another shard is added to `shards`.
#[inline(always)]
fn choose_shard(
    fanout: &mut Fanout<'_>,
    message: &Envelope<'_>,
    at: usize,
    among: Among,
    shards: &mut ShardSet,
) {
    let group = &fanout.set.groups[at];
    fanout.meter.charge(CHOICE_WORK);
    let member = match fanout.cx.is_cluster_shard {
        true => Some(
            fanout
                .choose_shard_of_clients(group, message)
                .map_or(Member::Here(0), Member::OnShard),
        ),
        false => choose_member(group, among, &mut fanout.scratch.rng, &mut fanout.meter),
    };
    let scratch = &mut *fanout.scratch;
    match member {
        Some(Member::Here(_)) => scratch.groups.push(at),
        Some(Member::OnShard(shard)) => {
            scratch.chosen[usize::from(shard)].push(group.name_hash);
            shards.insert(shard);
        }
        None => {}
    }
}

/// Returns whether the publisher matters if another server passes its message back for a queue
/// group: it must not receive the message, or the message must not grant it or anybody a reply
/// permit.
fn matters_on_return(fanout: &Fanout<'_>, peers: &Peers, message: &Envelope<'_>) -> bool {
    peers.route_shard(fanout.cx).is_some()
        && fanout
            .connections
            .find(message.origin.conn)
            .is_some_and(|publisher| {
                message.is_no_echo
                    || message.permit == Permit::Denied
                    || publisher.is_watched() && publisher.has_permissions()
            })
}
