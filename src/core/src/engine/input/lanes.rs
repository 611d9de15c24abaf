//! Hands the messages of other shards to the delivery pipeline, and lets operations wait for them
//! (rule K3).

use crate::engine::connections::{CatchUp, Wait};
use crate::engine::context::Context;
use crate::engine::deliver::{Deliveries, Feed, Outcome, Reach};
use crate::engine::gateways::Gateways;
use crate::engine::imports::Imports;
use crate::engine::leaves::Leaves;
use crate::engine::output::{flush_large, handle_lag_notice};
use crate::engine::parts::{Parts, apply_interest};
use crate::engine::peers::{Envelope, Notice, Reader, Record};
use crate::engine::refs::Source;
use crate::engine::routes::Routes;
use crate::engine::schedule::policy::{BATCHES_PER_TURN, QUIET_BYTES_MAX};
use crate::engine::schedule::{Class, Mode, Share};
use crate::engine::servers::send_owed_pongs;
use crate::engine::{Edge, Engine, Lane, Mutant, TurnPart};
use crate::interest::{ConnKey, PRELOADED_SUBJECTS};
use crate::proto::{Op, Run};

/// Batch that stands at a message.
struct Records<'a, 'b> {
    from: u16,
    reader: &'b mut Reader<'a>,
    /// Number of consumed messages.
    messages: u64,
}

impl<'a> Feed<'a> for Records<'a, '_> {
    const REACH: Reach = Reach::ThisShard;

    fn source(&self) -> Source {
        Source::Lane(self.from)
    }

    #[inline(always)]
    fn has_series(&self, _: &Envelope<'a>) -> bool {
        self.reader.has_series()
    }

    #[inline(always)]
    fn may_have_run(&self) -> bool {
        self.reader.run().is_some()
    }

    #[inline]
    fn has_run(&self, _: &Envelope<'a>) -> bool {
        self.reader.run().is_some_and(|run| run.count() > 1)
    }

    #[inline]
    fn run(&self, _: &Envelope<'a>, head_len: usize, bytes_max: usize) -> Option<Run<'a>> {
        self.reader.run()?.fitting(head_len, bytes_max)
    }

    #[inline(always)]
    fn consume(&mut self, _: &Envelope<'a>) {
        self.reader.consume();
        self.messages += 1;
    }

    #[inline]
    fn consume_run(&mut self, run: &Run<'a>) {
        self.reader.consume_run(run);
        self.messages += run.count() as u64;
    }

    #[inline(always)]
    fn next(&mut self, message: &mut Envelope<'a>) -> bool {
        self.reader.read_next(message)
    }

    #[inline(always)]
    fn reaches_servers(&self, cx: &Context) -> bool {
        cx.is_cluster_shard
    }
}

/// Tells the other servers the changes of interest. They must know the subscription for a reply
/// before they get the request.
#[inline(always)]
fn announce(
    parts: &mut Parts,
    routes: &mut Option<Box<Routes>>,
    leaves: &mut Option<Box<Leaves>>,
    gateways: &mut Option<Box<Gateways>>,
) {
    if let Some(routes) = routes {
        routes.announce_changes(parts);
        if let Some(leaves) = leaves {
            leaves.announce_changes(parts);
        }
        if let Some(gateways) = gateways {
            gateways.announce_changes(parts);
        }
    }
}

impl Engine {
    /// Calls [`announce`].
    pub(super) fn announce_changes(&mut self) {
        announce(
            &mut self.parts,
            &mut self.routes,
            &mut self.leaves,
            &mut self.gateways,
        );
    }

    /// Delivers messages from the lanes. Each has a share of its own.
    #[inline]
    pub(in crate::engine) fn receive_batches(&mut self, edge: &mut impl Edge, mode: Mode) {
        apply_interest(&mut self.parts, edge);
        if !self.parts.peers.senders().is_empty() || self.parts.peers.has_checkpoints() {
            self.receive_from_each(edge, mode);
        }
    }

    #[inline(never)]
    fn receive_from_each(&mut self, edge: &mut impl Edge, mode: Mode) {
        let (senders, start) = (self.parts.peers.senders(), self.parts.cx.quota.spent());
        for from in senders.iter() {
            let share = mode.share(Share::Lane(senders.iter().count()));
            self.parts.cx.quota.begin(share);
            let count = match mode {
                // Each delayed record is a batch.
                _ if from == self.parts.cx.shard => usize::MAX,
                Mode::CatchingUp => self.visible_batches_max(edge, from),

                _ => BATCHES_PER_TURN,
            };
            self.receive_from(edge, from, count);
        }
        let Parts {
            cx,
            connections,
            peers,
            ..
        } = &mut self.parts;
        cx.quota.attribute(TurnPart::OtherShards, start);
        while let Some(passed) = peers.pass_checkpoint() {
            for (conn, then) in passed {
                if let Some(connection) = connections.find_open(conn) {
                    connection.catch_up = then;
                    connection.wake(cx, Wait::Inbound, Class::Quiet);
                }
            }
        }
    }

    /// Delivers at most `count` batches from shard `from`. Returns `false` if it has stopped before
    /// that although there may be more, because the share has ended or the lane waits for a job.
    pub(in crate::engine) fn receive_from(
        &mut self,
        edge: &mut impl Edge,
        from: u16,
        count: usize,
    ) -> bool {
        for _ in 0..count {
            let Some(mut batch) = self.parts.peers.take_batch(edge, from) else {
                return !self.parts.peers.is_parked(from);
            };
            // The messages may have been sent after a change of the options.
            if !self.parts.cx.is_mutant(Mutant::LateOptions) {
                self.poll_config(edge, self.parts.cx.now);
            }
            let cx = &mut self.parts.cx;
            if cx.ready.len(Class::Busy) > 0
                && batch.unread_len().is_some_and(|len| len <= QUIET_BYTES_MAX)
            {
                cx.ready.shorten_reads(cx.now);
            }
            batch.read(|reader| self.handle_records(edge, from, reader));
            let Parts {
                cx,
                connections,
                peers,
                ..
            } = &mut self.parts;
            peers.put_back(cx, connections.output_mut().pool(), from, batch);
            if peers.is_parked(from) || cx.quota.is_spent(edge) {
                return false;
            }
        }
        true
    }

    /// Handles records until the batch or the share ends, or the lane must wait for a job. Returns
    /// the work that this has taken.
    #[inline(never)]
    fn handle_records(
        &mut self,
        edge: &mut impl Edge,
        from: u16,
        reader: &mut Reader<'_>,
    ) -> usize {
        let Engine {
            parts,
            deliveries,
            imports,
            routes,
            leaves,
            gateways,
            ..
        } = self;
        let start = parts.cx.quota.spent();
        let mut feed = Records {
            from,
            reader,
            messages: 0,
        };
        let needs_preload = parts.interest.needs_preload();
        let mut preloaded = if needs_preload { 0 } else { u64::MAX };
        let mut message = feed.reader.placeholder();
        loop {
            let label = feed.reader.read_label();
            if !feed.reader.read(&mut message) {
                if feed.reader.is_at_detour() {
                    announce(parts, routes, leaves, gateways);
                }
                match handle_other((imports, deliveries), parts, edge, from, feed.reader) {
                    true => continue,
                    false => break,
                }
            }
            if feed.messages >= preloaded {
                preloaded = feed.messages + PRELOADED_SUBJECTS as u64;
                parts.interest.preload(feed.reader.subjects());
            }
            if message.forwarded.is_some() {
                // The shard that has forwarded the message has also announced that its members
                // left.
                apply_interest(parts, edge);
            }
            announce(parts, routes, leaves, gateways);
            let (source, account, subject) = (feed.source(), message.account, message.subject);
            let found = if message.is_imported {
                imports.note_request(parts, &{ message });
                deliveries.find_own_receivers(parts, source, account, subject)
            } else {
                deliveries.find_labelled(parts, (from, label), account, subject)
            };
            let Ok(found) = found else {
                feed.reader.unread();
                break;
            };
            let outcome = deliveries.deliver(parts, edge, found, &mut message, &mut feed);
            parts.cx.charge_interest(&mut parts.interest);
            flush_large(parts, edge);
            if outcome != Outcome::Plain && parts.peers.is_blocked(from)
                || parts.cx.quota.is_spent(edge)
            {
                break;
            }
        }
        parts.cx.stats.crossed_in += feed.messages;
        parts.cx.quota.spent() - start
    }

    /// Delivers the messages of other shards that are visible now, until the share ends. Returns
    /// whether none of them are left.
    ///
    /// Later messages are left for the next call. Otherwise a fast sender could keep this one busy.
    ///
    /// # Cost
    /// Each lane stops at the end of the share.
    fn receive_visible(&mut self, edge: &mut impl Edge) -> bool {
        self.parts.peers.unread().iter().all(|from| {
            let count = self.visible_batches_max(edge, from);
            self.receive_from(edge, from, count)
        })
    }

    /// Returns the largest number of undelivered batches that shard `from` can have sent.
    fn visible_batches_max(&self, edge: &impl Edge, from: u16) -> usize {
        edge.entries(Lane::Data) + usize::from(self.parts.peers.is_parked(from))
    }

    /// Like [`receive_visible`](Self::receive_visible), for the operation of a connection.
    ///
    /// Nothing is delivered while others wait for a checkpoint. The attempt would probably fail
    /// again, and a few such attempts use up the share of all quiet connections.
    fn try_catch_up(&mut self, edge: &mut impl Edge) -> bool {
        apply_interest(&mut self.parts, edge);
        match self.parts.peers.has_checkpoints() {
            true => self.parts.peers.unread().is_empty(),
            false => self.receive_visible(edge),
        }
    }

    /// Calls [`catch_up`](Self::catch_up) if `op` is a PING, SUB or UNSUB. `is_last` tells whether
    /// no input follows it.
    ///
    /// A client without subscriptions cannot receive any of these messages. Its last PING is
    /// therefore answered at once, and its next operation waits instead.
    #[inline]
    pub(super) fn catch_up_before(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &Op<'_>,
        is_last: bool,
    ) -> bool {
        let Parts {
            cx,
            connections,
            peers,
            ..
        } = &mut self.parts;
        let is_concerned = matches!(op, Op::Ping | Op::Subscribe { .. } | Op::Unsubscribe { .. });
        if !is_concerned || peers.others().is_empty() || cx.is_mutant(Mutant::UnseenData) {
            return true;
        }
        let connection = &connections[key];
        if is_last
            && matches!(op, Op::Ping)
            && connection.subs.is_empty()
            && connection.catch_up == CatchUp::Behind
        {
            let outer = cx.quota.narrow(Share::BeforeEarlyPong);
            let is_done = self.try_catch_up(edge);
            self.parts.cx.quota.widen(outer);
            self.parts.connections[key].had_early_pong = !is_done;
            return self.parts.connections[key].is_active();
        }
        self.catch_up(edge, key, CatchUp::Done)
    }

    /// Delivers the messages that other shards sent before the last read from a connection.
    /// Afterwards the connection has the state `then`.
    ///
    /// Returns whether the connection can continue. If the budget is spent first, the connection
    /// waits for a checkpoint. The messages can also have closed it, or have applied new options to
    /// it.
    pub(super) fn catch_up(&mut self, edge: &mut impl Edge, key: ConnKey, then: CatchUp) -> bool {
        if self.parts.peers.others().is_empty()
            || self.parts.connections[key].catch_up == CatchUp::Done
        {
            return true;
        }
        let is_done = self.try_catch_up(edge);
        let connection = &mut self.parts.connections[key];
        if is_done {
            connection.catch_up = then;
        } else if connection.is_open() {
            connection.wait(Wait::Inbound);
            self.parts
                .peers
                .add_checkpoint(edge, (connection.id(), then));
        }
        connection.is_active()
    }
}

/// Handles the next record, which is not for the subscribers of this shard. Returns `false` if the
/// batch or the share has ended, or if the lane must wait for a job.
#[inline(never)]
fn handle_other(
    (imports, deliveries): (&mut Imports, &mut Deliveries),
    parts: &mut Parts,
    edge: &mut impl Edge,
    from: u16,
    reader: &mut Reader<'_>,
) -> bool {
    match reader.read_other() {
        None => return false,
        Some(Record::Notice(notice)) => handle_notice(parts, from, notice),
        Some(Record::Client(change)) => {
            parts.interest.apply_client_change(change);
            // Only the announcements to leaf connections are charged, because there can be many.
            if let work @ 1.. = parts.interest.take_work() {
                parts.cx.quota.charge(work);
                return !parts.cx.quota.is_spent(edge);
            }
        }
        Some(Record::Unanswered(report)) => {
            deliveries.handle_unanswered(parts, edge, &report);
            return !parts.cx.quota.is_spent(edge);
        }
        Some(Record::Detour(detour, message)) => {
            // The reply may have been caused by a subscription on a third shard.
            apply_interest(parts, edge);
            if imports
                .handle_detour(deliveries, parts, edge, from, (detour, &message))
                .is_err()
            {
                reader.unread();
                return false;
            }
            parts.cx.stats.crossed_in += 1;
            flush_large(parts, edge);
            return !parts.peers.is_blocked(from) && !parts.cx.quota.is_spent(edge);
        }
    }
    true
}

fn handle_notice(parts: &mut Parts, from: u16, notice: Notice) {
    let peers = &mut parts.peers;
    match notice {
        Notice::Lag(conn, lag) => handle_lag_notice(parts, conn, lag),
        Notice::BatchSize(bytes) => peers.set_batch_bytes(from, bytes),
        Notice::Congestion(changes) => peers.set_congestion(from, changes),
        Notice::Round(report) => peers.record_report(from, report),
        Notice::RollCall(number) => peers.answer_roll_call(from, number),
        Notice::Present(number) => {
            peers.record_presence(from, number);
            send_owed_pongs(parts);
        }
    }
}
