//! The consumers of a stream.
//!
//! | file | content |
//! | --- | --- |
//! | `table.rs` | the table of consumers: which one has work, and which ones a message concerns |
//! | `mod.rs`, `deliver.rs` | one consumer |
//! | `cursor.rs`, `acks.rs` | its new messages, and its delivered ones |
//! | `board.rs` | its figures for monitoring |
//! | `storing.rs`, `jobs.rs` | what the journal gets of it, and the jobs that it has finished |
//! | `missing.rs` | its lost messages |
//! | `deaths.rs`, `dead_letters.rs` | its dead messages, and sending their copies |
//! | `push.rs`, `pulls.rs`, `interest.rs`, `outlet.rs` | its receivers, and the way to them |
//! | `inboxes.rs`, `handover.rs` | its pulling clients across a reconnect, and across two leaders |
//! | `withheld.rs` | the messages that it must not push |

mod acks;
mod board;
mod context;
mod cursor;
mod dead_letters;
mod deaths;
mod deliver;
mod handover;
mod inboxes;
mod interest;
mod jobs;
mod missing;
mod outlet;
mod pulls;
mod push;
mod storing;
mod table;
mod timer;
mod withheld;

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use self::acks::AckState;
use self::board::Figures;
pub(crate) use self::board::{Board, stored_info};
pub(crate) use self::context::Context;
use self::cursor::Cursor;
use self::dead_letters::Sender;
use self::outlet::Outlet;
use self::pulls::{Pulls, pull_bytes};
use self::push::Push;
use self::storing::Storing;
pub(crate) use self::table::{Consumers, Need};
pub(crate) use self::timer::Duty;
use self::withheld::Withheld;
use gnatsd_core::link::denials::Denials;

use crate::api::{
    Ack, AckPolicy, ConsumerConfig, ConsumerEvent, ConsumerInfo, DeliverPolicy, Delivery,
    PullRequest, Retention, StreamConfig, status, subjects,
};
use crate::files::ConsumerDefinition;
use crate::format::{Position, Progress, Runs, SEQUENCE_MAX, Unacknowledged};
use crate::interface::{Mutant, Nanos, Narrowing};
use crate::links::{Address, Purpose, protocol};
use crate::runtime::{NEVER, Runtime, until};
use crate::services::Allowance;
use crate::store::{Backlog, Fault, Store};
use crate::subjects::Filter;

/// Identifier of a consumer in its stream. It is never used again.
pub(crate) type ConsumerId = u64;

/// State of a consumer without its configuration, in bytes. It includes its first deliveries.
const STATE_BYTES_MIN: u64 = 2 << 10;

/// The receivers of a consumer: its deliver subject, or its waiting pull requests.
enum Mode {
    Push(Push),
    Pull(Box<Pulls>),
}

/// A view of a stream that delivers its messages and tracks their acknowledgements.
pub(crate) struct Consumer {
    definition: Rc<ConsumerDefinition>,
    /// See [`definition_bytes`](Self::definition_bytes).
    definition_bytes: u64,
    /// Approximate memory of the largest pull request since none has waited.
    pull_bytes_max: usize,
    /// The [`time_shift`](Self::time_shift) of the present deliveries.
    time_shift: Nanos,
    storing: Storing,
    cursor: Cursor,
    acks: AckState,
    mode: Mode,
    withheld: Option<Box<Withheld>>,
    outlet: Outlet,
    sender: Sender,
    /// Whether a message may have been removed ahead of the cursor since the last deliveries.
    may_skip: bool,
    /// Whether a message that the consumer still needed has been removed since its last batch.
    is_overtaken: bool,
    /// The sequences that the latest purges have moved the position over, without a delivery.
    purged: Range<u64>,
    delivered_at: Nanos,
    /// For the newest message that has been delivered: the time of its first delivery, and its
    /// stored time.
    replayed: Option<(Nanos, Nanos)>,
    /// Whether the consumer was paused when it was last served. The end of a pause needs an
    /// advisory.
    is_paused: bool,
    acknowledged_at: Nanos,
    /// When a client last used the consumer.
    active_at: Nanos,
    /// Messages up to this sequence are delivered at their original pace, if that is the policy.
    replay_until: u64,
}

impl Consumer {
    /// Creates a consumer at its stored state, or else at the start that its policy selects. One
    /// that `is_stored` still needs [`begin_storing`](Self::begin_storing).
    pub(crate) async fn new(
        definition: ConsumerDefinition,
        stored: Option<Progress>,
        counted: Option<Backlog>,
        is_stored: bool,
        stream: &StreamConfig,
        store: &mut Store,
        now: Nanos,
    ) -> Result<Self, Fault> {
        let config = &definition.config;
        let acks = match stored {
            Some(progress) => AckState::resumed(progress, is_stored),
            None => {
                let position =
                    cursor::start(config, store, stream.max_msgs_per_subject != 1).await?;
                let mut acks = AckState::new(position, BTreeMap::new(), false);
                if store.has_losses()
                    && !matches!(
                        config.deliver_policy,
                        DeliverPolicy::New | DeliverPolicy::Last
                    )
                {
                    // The start lies behind the lost messages at the front of the stream.
                    let wanted = store.lost().without(&Runs::from(0..config.opt_start_seq));
                    acks.missing_mut().change_unseen(|_| wanted);
                }
                acks
            }
        };
        let mut consumer = Self {
            definition_bytes: Self::definition_bytes(config),
            storing: Storing::Never,
            cursor: Cursor::default(),
            acks,
            mode: if config.is_push() {
                Mode::Push(Push::default())
            } else {
                Mode::Pull(Box::default())
            },
            withheld: Withheld::of(config),
            outlet: Outlet::default(),
            sender: Sender::default(),
            may_skip: true,
            is_overtaken: true,
            pull_bytes_max: 0,
            time_shift: 0,
            purged: 0..0,
            delivered_at: 0,
            replayed: None,
            is_paused: false,
            acknowledged_at: 0,
            active_at: now,
            replay_until: store.last(),
            definition: Rc::new(definition),
        };
        consumer.outlet.configure(&consumer.definition.config);
        consumer.recount(counted, store).await?;
        Ok(consumer)
    }

    /// Returns the [state](Allowance) of a new consumer with this configuration, in bytes.
    pub(crate) fn definition_bytes(config: &ConsumerConfig) -> u64 {
        // The index of the filters has a table for each token.
        let tokens = config.filters().iter().flat_map(|it| it.split('.')).count();
        STATE_BYTES_MIN + Allowance::bytes_of(config) + 640 * tokens as u64
    }

    /// Returns the approximate memory of the consumer in bytes.
    #[inline]
    fn state_bytes(&self) -> u64 {
        let inboxes = self.pulls().map_or(0, |it| it.inboxes().state_bytes());
        (self.receiver_count() * self.pull_bytes_max + inboxes) as u64
            + self.definition_bytes
            + self.acks.state_bytes()
            + 16 * self.cursor.initial().len() as u64
    }

    /// Brings the state into agreement with the messages that the store has.
    async fn recount(&mut self, counted: Option<Backlog>, store: &mut Store) -> Result<(), Fault> {
        self.acks.rewind(
            store
                .last()
                .max(self.config().opt_start_seq.saturating_sub(1)),
        );
        // A purge that has failed to commit leaves its messages, which are still to be delivered.
        let position = self.acks.position().stream_sequence;
        if self.purged.contains(&position)
            && let Some(first) = store.next(self.purged.start, self.filter()).await?
        {
            self.acks.go_back_to(first.sequence - 1);
        }
        self.purged = 0..0;
        self.outlet.reset();
        self.acks.resume_suspended();
        if store.mutant() != Some(Mutant::LossEndsDeliveries) {
            self.note_lost(store.lost());
        }
        let filter = Filter::new(self.config().filters());
        for (sequence, _) in self.acks.unacknowledged().collect::<Vec<_>>() {
            // The filter can have changed while a message was lost.
            let entry = store.entry(sequence).await?;
            if !entry.is_some_and(|it| filter.matches(store.subjects().name(it.subject))) {
                self.acks.close(sequence);
            }
        }
        self.place_cursor(filter, counted, store).await
    }

    /// Replaces the cursor by one behind the position, which also has the returned messages.
    async fn place_cursor(
        &mut self,
        filter: Filter,
        counted: Option<Backlog>,
        store: &mut Store,
    ) -> Result<(), Fault> {
        let position = self.acks.position();
        let mut cursor = Cursor::new(filter, position, counted, store).await?;
        // Without acknowledgements, a client does not expect an older sequence.
        let has_acks = self.config().ack_policy != AckPolicy::None;
        if let Some(unseen) = self.acks.missing().unseen().filter(|_| has_acks) {
            let open = Runs::from_unordered(
                self.acks
                    .unacknowledged()
                    .map(|it| it.0..it.0 + 1)
                    .collect(),
            );
            let start_time = self.config().opt_start_time.map_or(Nanos::MIN, |it| it.0);
            let returned = unseen.without(store.lost()).without(&open);
            let pending = cursor
                .add_returned(&returned, position, start_time, store)
                .await?;
            if !pending.is_empty() {
                self.acks.lower_floor(pending.start);
            }
            self.acks
                .missing_mut()
                .change_unseen(|it| it.without(&open));
            self.acks.missing_mut().note_returned(store.lost(), pending);
        }
        self.cursor = cursor;
        Ok(())
    }

    /// Keeps what the consumer knows about `lost` messages, before they leave the stream.
    fn note_lost(&mut self, lost: &Runs) {
        if !lost.is_empty() {
            lost.iter().for_each(|run| self.acks.suspend(run));
            let position = self.acks.position().stream_sequence;
            self.acks.missing_mut().note_lost(lost, position);
        }
    }

    /// Replaces the definition and progress by those on the disk, and keeps the waiting clients.
    fn revert_to(&mut self, stored: Self) {
        self.definition = stored.definition;
        self.definition_bytes = stored.definition_bytes;
        self.withheld = stored.withheld;
        self.cursor = stored.cursor;
        self.acks = stored.acks;
        self.is_overtaken = true;
        self.outlet.reset();
    }

    pub(crate) fn definition(&self) -> &ConsumerDefinition {
        &self.definition
    }

    /// Returns the state for a backup.
    pub(crate) fn progress(&self) -> Progress {
        let position = self.acks.position();
        // A backup can list a message behind the position only as a delivery that is due.
        let due = Unacknowledged {
            deliveries: 1,
            consumer_sequence: position.consumer_sequence.max(1),
            due: 0,
        };
        let returned = self
            .cursor
            .initial()
            .range(..=position.stream_sequence)
            .map(|it| (*it, due));
        Progress {
            position,
            unacknowledged: self.acks.unacknowledged().chain(returned).collect(),
            deaths: self.acks.deaths().by_sequence().clone(),
            ..Progress::default()
        }
    }

    pub(crate) fn config(&self) -> &ConsumerConfig {
        &self.definition.config
    }

    /// Returns the sequence up to which all messages are acknowledged.
    pub(crate) fn floor(&self) -> u64 {
        self.acks.position().floor
    }

    pub(crate) fn filter(&self) -> &Filter {
        self.cursor.filter()
    }

    /// Replaces the configuration by one that has passed the checks for an update.
    async fn update(
        &mut self,
        config: ConsumerConfig,
        stream: &StreamConfig,
        store: &mut Store,
        runtime: &Runtime,
    ) -> Result<(), Fault> {
        let filter = Filter::new(config.filters());
        if filter != *self.filter() {
            // The stream reports removals by the filter, so messages outside it cannot stay open.
            for (sequence, _) in self.acks.unacknowledged().collect::<Vec<_>>() {
                runtime.pace(10 + filter.work()).await;
                let entry = store.entry(sequence).await?;
                if !entry.is_some_and(|entry| filter.matches(store.subjects().name(entry.subject)))
                {
                    self.acks.close(sequence);
                }
            }
            self.place_cursor(filter, None, store).await?;
            self.note_skip(stream);
            self.purged = 0..0;
        }
        self.definition_bytes = Self::definition_bytes(&config);
        self.withheld = Withheld::of(&config);
        let old = std::mem::replace(&mut Rc::make_mut(&mut self.definition).config, config);
        let new = &self.definition.config;
        self.outlet.configure(new);
        if new.ack_wait != old.ack_wait {
            self.acks.shift_deadlines(new.ack_wait - old.ack_wait);
        }
        if new.max_deliver != old.max_deliver {
            self.acks.recall_exhausted(new.max_deliver as u64);
        }
        if (&new.deliver_subject, &new.deliver_group) != (&old.deliver_subject, &old.deliver_group)
            && new.is_push()
        {
            self.mode = Mode::Push(Push::default());
            self.acks.shift_deadlines(-NEVER);
        }
        self.active_at = runtime.now();
        self.is_paused = self.config().pause_end() > runtime.time_of_day();
        Ok(())
    }

    /// Forgets all deliveries, and goes on at `sequence`, or with 0 after the floor.
    pub(crate) async fn reset(
        &mut self,
        sequence: u64,
        stream: &StreamConfig,
        store: &mut Store,
        now: Nanos,
    ) -> Result<(), Fault> {
        let old = self.acks.position();
        let before = sequence
            .min(SEQUENCE_MAX)
            .checked_sub(1)
            .unwrap_or(old.floor);
        if self.config().is_named_feed() {
            Rc::make_mut(&mut self.definition).note_reset(old.floor + 1, before + 1);
        }
        let position = Position {
            consumer_sequence: 0,
            stream_sequence: before,
            floor: before,
            // A copy resets its consumer at each return, and must miss nothing by that.
            only_last_until: if self.config().is_named_feed() {
                old.only_last_until
            } else if self.config().deliver_policy == DeliverPolicy::LastPerSubject {
                store.last()
            } else {
                0
            },
        };
        self.cursor =
            Cursor::new(Filter::new(self.config().filters()), position, None, store).await?;
        let missing = self.acks.missing();
        let suspended = Runs::from_iter(missing.suspended().keys().map(|it| *it..it + 1));
        let owed = missing
            .unseen()
            .map(|it| it.union(&suspended))
            .filter(|_| sequence == 0);
        self.acks = AckState::new(position, BTreeMap::new(), false);
        if before > old.floor {
            self.note_skip(stream);
        }
        self.note_lost(store.lost());
        // The floor has passed lost messages that are not acknowledged.
        if let Some(owed) = owed {
            self.acks.missing_mut().change_unseen(|it| it.union(&owed));
            self.place_cursor(Filter::new(self.config().filters()), None, store)
                .await?;
        }
        self.purged = 0..0;
        self.replayed = None;
        self.delivered_at = 0;
        self.acknowledged_at = 0;
        self.active_at = now;
        Ok(())
    }

    fn adapt_to(&mut self, retention: Retention) {
        Rc::make_mut(&mut self.definition)
            .config
            .adapt_to(retention);
    }

    fn pulls(&self) -> Option<&Pulls> {
        match &self.mode {
            Mode::Push(_) => None,
            Mode::Pull(pulls) => Some(pulls),
        }
    }

    /// Returns the number of subjects whose subscribers matter to the consumer.
    fn subject_count(&self) -> usize {
        self.receiver_count() + self.pulls().map_or(0, |it| it.inboxes().watched_count())
    }

    /// Returns the number of deliver subjects or waiting requests.
    fn receiver_count(&self) -> usize {
        match &self.mode {
            Mode::Push(_) => 1,
            Mode::Pull(pulls) => pulls.count(),
        }
    }

    /// Returns whether the deliver subject has a subscriber, or a pull request waits.
    pub(crate) fn is_in_use(&self) -> bool {
        match &self.mode {
            Mode::Push(push) => push.is_bound(),
            Mode::Pull(pulls) => pulls.count() > 0,
        }
    }

    /// Asks for the subscribers of the first `count` subjects whose answers are outdated. `last` is
    /// the last sequence of the stream.
    fn ask(&mut self, count: usize, last: u64, context: &Context) {
        match &mut self.mode {
            Mode::Push(push) => push.ask(&self.definition.config, context, last),
            Mode::Pull(pulls) => pulls.ask(count, context, last),
        }
    }

    fn is_asking(&self) -> bool {
        match &self.mode {
            Mode::Push(push) => push.interest().is_asking(),
            Mode::Pull(pulls) => pulls.is_asking(),
        }
    }

    /// Asks again, because subscriptions have changed. A pull waits without a question.
    fn check_interest(&mut self, last: u64, context: &Context) {
        match &mut self.mode {
            Mode::Push(push) => push.ask(&self.definition.config, context, last),
            Mode::Pull(pulls) => pulls.inboxes_mut().ask(context),
        }
    }

    fn poll_interest(&mut self, context: &Context) {
        if self.is_in_use() {
            self.active_at = context.now();
        }
        match &mut self.mode {
            Mode::Push(push) => push.poll_interest(context.now()),
            Mode::Pull(pulls) => pulls.poll_interest(&mut self.outlet, context),
        }
    }

    /// Asks for the subscribers of the consumer, and waits for answers that are newer than this
    /// call.
    pub(crate) async fn refresh_interest(&mut self, store: &Store, context: &Context<'_>) {
        // An open question may be older than the request, so it takes two rounds.
        for _ in 0..1 + usize::from(self.is_asking()) {
            self.ask(usize::MAX, store.last(), context);
            until(|| {
                self.poll_interest(context);
                (!self.is_asking()).then_some(())
            })
            .await;
        }
    }

    #[inline]
    fn note_added(&mut self, sequence: u64) {
        self.cursor.note_added(sequence);
    }

    /// Notes that a matching message has left the stream. Returns the state of its delivery if that
    /// was not acknowledged.
    #[inline]
    fn note_removed(&mut self, sequence: u64) -> Option<Unacknowledged> {
        let was_ahead = self.cursor.note_removed(sequence);
        let closed = self.acks.close(sequence);
        self.may_skip |= was_ahead;
        self.is_overtaken |= was_ahead || closed.is_some();
        closed
    }

    /// Notes that a purge has left no message up to `sequence`, or none at all.
    fn note_purge(&mut self, sequence: u64, is_empty: bool) {
        let next = self.acks.position().stream_sequence + 1;
        if sequence >= next {
            if self.purged.end != next {
                self.purged.start = next;
            }
            self.purged.end = sequence + 1;
        }
        self.acks.pass_over(sequence);
        if is_empty {
            self.cursor.clear();
        }
    }

    /// Returns whether a matching message is not yet delivered or not acknowledged.
    pub(crate) fn needs(&self, sequence: u64) -> bool {
        self.cursor.contains(sequence) || self.acks.is_unacknowledged(sequence)
    }

    /// Returns a sequence below which the consumer [needs](Self::needs) no message.
    pub(crate) fn lowest_needed(&self) -> u64 {
        let undelivered = self.acks.position().stream_sequence + 1;
        let unacknowledged = self.acks.first_unacknowledged().unwrap_or(u64::MAX);
        let next = self
            .cursor
            .initial()
            .first()
            .copied()
            .unwrap_or(self.cursor.next());
        undelivered.min(next).min(unacknowledged)
    }

    /// Handles a pull request.
    pub(crate) async fn pull(
        &mut self,
        message: protocol::Message<'_>,
        store: &Store,
        context: &mut Context<'_>,
    ) {
        let reply = message.reply;
        let request = PullRequest::parse(message.payload, self.config());
        let denials = Denials::parse(message.headers).map(Box::new);
        let denied_bytes = denials.as_ref().map_or(0, |it| it.memory_bytes());
        let work = self.subject_count() + self.config().priority_groups.len() + denied_bytes / 8;
        context.runtime().pace(work).await;
        self.active_at = context.now();
        self.time_out(context);
        let available = self.cursor.remaining() + self.acks.queued_count();
        // Requests of clients that have gone must not cause a refusal.
        let may_be_refused = available > 0 && request.as_ref().is_ok_and(|request| request.no_wait);
        if self.is_in_use()
            && (may_be_refused || self.receiver_count() >= self.config().max_waiting as usize)
        {
            self.refresh_interest(store, context).await;
        }
        if self.receiver_count() == 0 {
            self.pull_bytes_max = 0;
        }
        self.pull_bytes_max = self
            .pull_bytes_max
            .max(pull_bytes(reply, denials.as_deref()));
        if let Mode::Pull(pulls) = &mut self.mode
            && pulls.inboxes().state_bytes() > 0
            && context.is_overdrawn()
        {
            *pulls.inboxes_mut() = Default::default();
        }
        let is_backed_up = context.links().is_backed_up(self.outlet.link())
            || (self.is_in_use() && context.is_overdrawn());
        let status = match (&request, &mut self.mode) {
            (Err(status), _) => Some(status.as_str()),
            _ if is_backed_up => Some(status::EXCEEDED_MAX_WAITING),
            (Ok(request), Mode::Pull(pulls)) => pulls
                .add(
                    (reply, denials),
                    request.clone(),
                    available,
                    &self.definition.config,
                    context,
                )
                .err(),
            (Ok(_), Mode::Push(_)) => None,
        };
        if let Some(status) = status {
            let has_room = self.outlet.room(context) > 0;
            protocol::status(
                if has_room {
                    self.outlet.buffer()
                } else {
                    context.gate().revealing(0)
                },
                reply,
                status,
                &[],
            );
        }
    }

    /// Handles an acknowledgement. Returns `false` if the message has not been delivered.
    #[inline]
    pub(crate) fn acknowledge(
        &mut self,
        delivery: Delivery,
        ack: &Ack,
        context: &mut Context,
    ) -> bool {
        let sequence = delivery.stream_seq;
        let now = context.now();
        if sequence > self.acks.position().stream_sequence {
            return false;
        }
        if let Ack::Lost(inbox) = ack {
            self.note_lost_delivery(delivery, inbox, context);
            return true;
        }
        self.acknowledged_at = now;
        self.active_at = now;
        match ack {
            _ if self.acks.deaths().by_sequence().contains_key(&sequence) => {}
            Ack::Done | Ack::Next(_) => {
                if let Some(open) = self.finish(sequence, context)
                    && !self.config().sample_freq.is_empty()
                    && context.runtime().random() % 100
                        < self.config().sample_percent().unwrap_or(0)
                {
                    let wait = self.config().wait(open.deliveries);
                    let delay = wait - open.due.saturating_sub(now).clamp(0, wait.max(0));
                    context
                        .gate()
                        .advise_of(&self.config().name, ConsumerEvent::Acked(delivery, delay));
                }
            }
            // The letter needs the message, which is delivered again if it returns.
            Ack::Term(_)
                if self.acks.missing().suspended().contains_key(&sequence)
                    && self.config().dead_letter_subject().is_some() => {}
            Ack::Term(reason) => {
                if self.mark_dead(sequence, Some(reason), context)
                    || self.finish(sequence, context).is_some()
                {
                    context.gate().advise_of(
                        &self.config().name,
                        ConsumerEvent::Terminated(delivery, reason),
                    );
                }
            }
            Ack::Progress => {
                let wait = self
                    .acks
                    .get(sequence)
                    .map_or(0, |open| self.config().wait(open.deliveries));
                self.acks.postpone(sequence, now.saturating_add(wait));
            }
            Ack::Nak(delay) if self.acks.get(sequence).is_some() => {
                context
                    .gate()
                    .advise_of(&self.config().name, ConsumerEvent::Naked(delivery));
                match delay {
                    0 => self.retry(sequence, context),
                    _ => self.acks.postpone(sequence, now.saturating_add(*delay)),
                }
            }
            Ack::NakAll if matches!(self.mode, Mode::Push(_)) => self.retry_all(context),
            Ack::Nak(_) | Ack::NakAll | Ack::Lost(_) | Ack::Unknown => {}
        }
        true
    }

    /// Marks a message as acknowledged. Under the policy `all`, this includes all earlier ones.
    pub(crate) fn finish(
        &mut self,
        sequence: u64,
        context: &mut Context,
    ) -> Option<Unacknowledged> {
        // A later message has overtaken the redeliveries of suspended ones, so it stands for none.
        if self.acks.missing().suspended().contains_key(&sequence) {
            let first = if self.config().ack_policy.is_cumulative() {
                0
            } else {
                sequence
            };
            for closed in self.acks.close_suspended(first..=sequence) {
                context.note_done(closed);
            }
        }
        while self.config().ack_policy.is_cumulative()
            && let Some(first) = self
                .acks
                .first_unacknowledged()
                .filter(|first| *first < sequence)
        {
            self.acks.close(first);
            context.note_done(first);
        }
        self.acks
            .close(sequence)
            .inspect(|_| context.note_done(sequence))
    }

    /// Queues an [open](AckState) message for another delivery, or gives it up at `max_deliver`.
    fn retry(&mut self, sequence: u64, context: &mut Context) {
        let deliveries = self.acks.get(sequence).map_or(0, |open| open.deliveries);
        if deliveries < self.config().max_deliver as u64 {
            return self.acks.queue(sequence);
        }
        if !self.mark_dead(sequence, None, context) {
            self.give_up(sequence, context);
        }
        context.gate().advise_of(
            &self.config().name,
            ConsumerEvent::MaxDeliveries {
                stream_seq: sequence,
                deliveries,
            },
        );
    }

    /// Queues all open messages for another delivery, in their order.
    fn retry_all(&mut self, context: &mut Context) {
        /// Most messages, which is the number of identifiers in MQTT.
        const COUNT_MAX: u64 = u16::MAX as u64;
        if self.acks.open_count() <= COUNT_MAX {
            for sequence in self.acks.with_deadlines() {
                self.retry(sequence, context);
            }
            self.acks.sort_queue();
        }
    }

    fn give_up(&mut self, sequence: u64, context: &Context) {
        self.acks
            .give_up(sequence, context.stream().retention != Retention::Limits);
    }

    /// Retries messages whose acknowledgements are overdue. The timer calls again for the rest.
    fn time_out(&mut self, context: &mut Context) {
        /// Most messages in one call.
        const STEP: usize = 4096;
        let overdue = std::iter::from_fn(|| self.acks.pop_overdue(context.now()));
        let mut overdue = Vec::from_iter(overdue.take(STEP));
        // With the policy `all`, the acknowledgement of a later message would finish earlier ones.
        overdue.sort_unstable();
        overdue.dedup();
        for sequence in overdue {
            self.retry(sequence, context);
        }
    }

    /// Returns whether a position on a subject for flow control is meant for this consumer.
    /// A stream and a consumer in another domain can have the same names.
    pub(crate) fn takes_position_on(&self, subject: &[u8]) -> bool {
        let is_unasked =
            subject.rsplit(|byte| *byte == b'.').next() == Some(subjects::COPIED.as_bytes());
        // A late position from before a rollback stands for other messages.
        (is_unasked && !self.acks.position().is_interrupted())
            || matches!(&self.mode, Mode::Push(push) if push.awaits(subject))
    }

    /// Handles the answer to a flow control request.
    pub(crate) fn confirm_flow(&mut self, subject: &[u8], context: &Context) {
        if let Mode::Push(push) = &mut self.mode {
            push.confirm_flow(subject, &self.definition.config, &mut self.outlet, context);
        }
    }

    /// Delays the first delivery of a push consumer if messages already wait for it. See
    /// [`Push::start_after`].
    pub(crate) fn hold_backlog(&mut self, answered_at: Nanos, context: &mut Context) {
        if let Mode::Push(push) = &mut self.mode {
            let is_held = self.cursor.remaining() > 0 && self.delivered_at == 0;
            push.start_after(is_held.then_some(answered_at), context);
        }
    }

    pub(crate) fn unpin(&mut self, context: &mut Context) {
        if let Mode::Pull(pulls) = &mut self.mode {
            pulls.unpin("admin", &self.definition.config, context);
        }
    }

    /// Adds or removes the subscriptions through which clients reach the consumer.
    fn set_subscriptions(&self, id: ConsumerId, is_present: bool, context: &mut Context) {
        let config = self.config();
        let stream = &context.stream().name;
        let has_acks = config.ack_policy != AckPolicy::None && !config.has_flow_acks();
        // The short forms stay, for the deliveries before a restart and for the positions of
        // copies.
        let long = Some(context.account().site_tokens())
            .filter(|it| !it.is_empty())
            .map(|it| format!("{it}{stream}"));
        let acks = |purpose, stream| {
            has_acks.then(|| (purpose, subjects::acknowledgements(stream, &config.name)))
        };
        let flow = |purpose, stream| {
            config
                .flow_control
                .then(|| (purpose, subjects::flow_control(stream, &config.name, "*")))
        };
        let subscriptions = [
            Some((Purpose::Pull, subjects::pulls(stream, &config.name))),
            acks(Purpose::Acknowledgement, stream),
            flow(Purpose::FlowControl, stream),
            long.as_ref()
                .and_then(|it| acks(Purpose::LongAcknowledgement, it)),
            long.as_ref()
                .and_then(|it| flow(Purpose::LongFlowControl, it)),
        ];
        let link = context.control();
        for (purpose, subject) in subscriptions.into_iter().flatten() {
            let address = Address {
                purpose,
                task: context.runtime().task(),
                id,
            };
            if is_present {
                context.links().subscribe(link, &subject, "", address);
            } else {
                context.links().unsubscribe(link, address);
            }
        }
        context.gate().confirm_subscriptions(link);
    }

    /// Ends the subscriptions of a consumer that has left its table, and tells its waiting clients.
    pub(crate) fn close(&mut self, id: ConsumerId, context: &mut Context) {
        self.set_subscriptions(id, false, context);
        self.disconnect(status::CONSUMER_DELETED, context);
    }

    /// Ends all waiting requests with a status, and closes the link.
    fn disconnect(&mut self, status: &str, context: &mut Context) {
        match &mut self.mode {
            Mode::Pull(pulls) => pulls.end_all(status, &mut self.outlet),
            Mode::Push(push) => *push = Push::default(),
        }
        self.outlet.close(context);
    }

    /// Ends all pull requests if some user has lost the right to make one. A request does not tell
    /// its user, so the others must ask again.
    async fn end_denied_pulls(&mut self, changes: &[Narrowing], context: &Context<'_>) {
        let subject = subjects::pulls(&context.stream().name, &self.config().name);
        let domain = context.account().services().options().domain.clone();
        let in_domain =
            subject.replacen('.', &format!(".{domain}."), usize::from(!domain.is_empty()));
        let Mode::Pull(pulls) = &mut self.mode else {
            return;
        };
        for change in changes {
            if pulls.count() == 0
                || change.removes(subject.as_bytes())
                || change.removes(in_domain.as_bytes())
            {
                return pulls.end_all(status::REQUEST_TIMEOUT, &mut self.outlet);
            }
            context.runtime().pace(subject.len()).await;
        }
    }

    /// Starts the wait for `inactive_threshold` anew.
    pub(crate) fn mark_active(&mut self, now: Nanos) {
        self.active_at = now;
    }

    /// Returns when the consumer is deleted if no client uses it.
    fn inactive_at(&self) -> Nanos {
        let config = self.config();
        if config.inactive_threshold == 0 || self.is_in_use() || self.has_dead_messages() {
            return NEVER;
        }
        let last_wait = if config.is_push() {
            0
        } else {
            self.acks.latest_deadline()
        };
        self.active_at
            .max(last_wait)
            .max(config.pause_end())
            .saturating_add(config.inactive_threshold)
    }

    /// Panics unless the state agrees with the messages that the store has.
    fn check_invariants(&self, store: &Store) {
        self.acks.check_invariants();
        for (sequence, _) in self.acks.unacknowledged() {
            let subject = store
                .inspect(sequence)
                .expect("an unacknowledged message exists");
            assert!(subject.is_none_or(|subject| self.filter().matches(subject)));
        }
        if let Some(messages) = store.inspect_all() {
            let remains = |(sequence, subject): &(u64, &[u8])| {
                self.cursor.contains(*sequence) && self.filter().matches(subject)
            };
            let remaining = messages.filter(remains).count() as u64;
            assert_eq!(remaining, self.cursor.remaining(), "pending messages");
        }
    }

    pub(crate) fn info(&self, stream: &str, now: Nanos) -> ConsumerInfo {
        let mut info = Figures::of(self).info(stream, now);
        if let Mode::Pull(pulls) = &self.mode {
            info.priority_groups = pulls.groups(self.config());
        }
        info
    }
}
