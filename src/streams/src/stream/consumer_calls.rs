//! Requests, pulls and acknowledgements for the consumers of a stream.

pub(super) mod timers;

use gnatsd_core::quote::Printable;
use serde_json::{Value, json};

use super::denied::check_feed;
use super::failure::{Failure, refuse_if};
use super::sources::continuity;
use crate::api::{
    self, Ack, AckPolicy, Action, ApiError, ConsumerCall, ConsumerConfig, ConsumerEvent,
    ConsumerInfo, CreateConsumer, Credit, DeliverPolicy, Delivery, LIST_PAGE, NAMES_PAGE, Page,
    PauseInfo, Request, Retention, StreamCall, StreamConfig, status,
};
use crate::commit::Committer;
use crate::consumer::{Consumer, ConsumerId, Consumers, Context, Need};
use crate::contents::Contents;
use crate::files::ConsumerDefinition;
use crate::interface::{Nanos, Narrowing};
use crate::links::protocol::{self, Message};
use crate::links::{Address, Purpose};
use crate::services::{Account, Caller, Demand};
use crate::store::{Fault, Store};

/// Returns whether a stream removes finished jobs, and replaces none by a newer one of its subject.
fn removes_finished_jobs(config: &StreamConfig) -> bool {
    config.retention != Retention::Limits && config.max_msgs_per_subject <= 0
}

/// Result of `CONSUMER.CREATE`.
pub(super) struct Created {
    pub(super) info: ConsumerInfo,
    /// The consumer, if it is new, stored and push based.
    pub(super) new_push_consumer: Option<ConsumerId>,
    /// The identity of the stream, if a mirror or source is told it.
    pub(super) identity: String,
}

/// Handler of everything that clients send to the consumers of a stream.
pub(super) struct ConsumerCalls<'a> {
    pub(super) account: &'a Account,
    pub(super) contents: &'a mut Contents,
    pub(super) committer: &'a mut Committer,
}

impl ConsumerCalls<'_> {
    #[inline]
    pub(super) fn parts(&mut self) -> (&mut Consumers, &mut Store, Context<'_>) {
        self.contents
            .with_consumers(self.account, self.committer.gate())
    }

    fn consumer(&self, id: ConsumerId) -> &Consumer {
        self.contents.consumers().get(id)
    }

    /// Creates or updates a consumer. A source can name the `identity` that it expects.
    pub(super) async fn create(
        &mut self,
        request: CreateConsumer,
        identity: &[u8],
    ) -> Result<Created, Failure> {
        let CreateConsumer {
            mut config,
            action,
            pedantic,
            ..
        } = request;
        let may_repeat = action != Action::Create || !self.needs_default_threshold(&config);
        let is_from_copy = config.direct;
        let existing = self.contents.consumers().find(&config.name);
        if let Some(id) = existing
            && action != Action::Create
            && !config.is_durable()
            && !config.sourcing
        {
            // A consumer that an update names only by `name` stays durable.
            let old = self.consumer(id).config();
            config.durable_name.clone_from(&old.durable_name);
        }
        if config.feeds_external_copy() && self.contents.config().retention == Retention::Limits {
            // Copies on several servers can ask for the same name.
            config.name = format!("{}-{}", config.name, self.account.runtime().random_name(8));
        }
        let work = config.filters().len().pow(2);
        self.account.runtime().pace(work).await;
        self.check_config(&mut config, pedantic)?;
        let accepted = self.check_continuity(&mut config, identity).await?;
        self.check_allowance(&config, existing)?;
        if let Some(id) =
            existing.filter(|id| config.sourcing && self.consumer(*id).config().sourcing)
        {
            refuse_if(
                action == Action::Update && !is_from_copy,
                ApiError::CONSUMER_DOES_NOT_EXIST,
            )?;
            refuse_if(
                config.is_rival_of(self.consumer(id).config()),
                ApiError::CONSUMER_NAME_IN_USE,
            )?;
            self.make_way(id, &mut config, &accepted)?;
        } else if let Some(id) = existing {
            return Ok(Created {
                info: self.create_again(id, config, action, may_repeat).await?,
                new_push_consumer: None,
                identity: accepted.identity,
            });
        } else {
            refuse_if(action == Action::Update, ApiError::CONSUMER_DOES_NOT_EXIST)?;
        }
        let predecessor = self.predecessor(&config);
        let created = self.add(config).await?;
        if let Some(id) = predecessor {
            self.remove(id);
            let (consumers, _, context) = self.parts();
            consumers.await_returns(context.now());
        }
        Ok(Created {
            identity: accepted.identity,
            ..created
        })
    }

    /// Checks a requested configuration, and adds the defaults.
    fn check_config(&self, config: &mut ConsumerConfig, pedantic: bool) -> Result<(), ApiError> {
        let stream = self.contents.config();
        let server = self.account.services().options().limits;
        let account = self.account.tiers().for_consumers(stream).limits(config);
        config.check(pedantic, &server, &account, stream)?;
        config.check_dead_letters(stream)?;
        config.check_replicas(stream)
    }

    /// Returns the durable consumer of a deleted copy whose place the owner of `config` has taken.
    fn predecessor(&self, config: &ConsumerConfig) -> Option<ConsumerId> {
        let place = config.copy_place().filter(|_| config.is_durable())?;
        self.contents
            .consumers()
            .ids()
            .into_iter()
            .find(|id| self.consumer(*id).config().copy_place() == Some(place))
    }

    /// Checks that the account has room for a consumer, which may replace an `existing` one.
    fn check_allowance(
        &self,
        config: &ConsumerConfig,
        existing: Option<ConsumerId>,
    ) -> Result<(), ApiError> {
        let old = existing.map_or(0, |id| {
            Consumer::definition_bytes(self.consumer(id).config())
        });
        let growth = Consumer::definition_bytes(config).saturating_sub(old);
        let demand = if config.feeds_copy() {
            Demand::Reading
        } else {
            Demand::Definition
        };
        self.contents.check_allowance(self.account, demand, growth)
    }

    /// Removes the consumer of a mirror or source that asks for a new one with `config`.
    fn make_way(
        &mut self,
        id: ConsumerId,
        config: &mut ConsumerConfig,
        accepted: &continuity::Accepted,
    ) -> Result<(), ApiError> {
        if let Some(position) = accepted.position {
            self.confirm_copies(id, position);
        }
        let old = self.consumer(id);
        self.check_changeable(old.config())?;
        self.check_changeable(config)?;
        if old.config().is_durable() {
            // The start confirms nothing, because a cluster of nats-servers may still lose its last
            // copies. The receiver skips the messages that it has, and confirms them.
            let goes_back =
                (1..=old.floor()).contains(&config.opt_start_seq) && !config.is_start_stale();
            // After a restart in memory, a nats-server would skip and confirm new messages.
            let may_skip = accepted.position.is_none() && old.definition().is_renumbered;
            if !accepted.is_start_binding && !goes_back && !may_skip && accepted.position != Some(0)
            {
                config.start_at(old.floor() + 1);
            }
            config.set_pause(old.config().pause_until);
        }
        let passed = config.opt_start_seq.saturating_sub(1);
        self.confirm_copies(id, passed);
        if self.remove(id).needs(passed) {
            // A purged mirror skips messages, which no acknowledgement will release.
            let (consumers, _, context) = self.parts();
            consumers.await_returns(context.now());
        }
        Ok(())
    }

    /// Gives external copies durable consumers, if a new retention policy needs them.
    pub(super) async fn make_feeds_durable(&mut self, before: Retention) -> Result<(), Failure> {
        let retention = self.contents.config().retention;
        if retention == before {
            return Ok(());
        }
        let mut ids = self.contents.consumers().ids();
        // Of several attempts of one copy, the one that needs most messages counts.
        ids.retain(|id| self.consumer(*id).config().feeds_external_copy());
        ids.sort_by_key(|id| self.consumer(*id).lowest_needed());
        for id in ids {
            let old = self.consumer(id).config();
            let Some((name, _suffix)) = old.name.rsplit_once('-').filter(|_| old.direct) else {
                continue;
            };
            let mut config = ConsumerConfig {
                name: name.to_owned(),
                ..old.clone()
            };
            // The deliveries get new numbers.
            config.interrupt_copy();
            config.set_sourcing_lifetime(retention);
            if config.is_durable() {
                config.start_at(self.remove(id).lowest_needed());
                if self.contents.consumers().find(&config.name).is_none() {
                    self.add(config).await?;
                }
            }
        }
        Ok(())
    }

    /// Handles a request that names a consumer that exists.
    async fn create_again(
        &mut self,
        id: ConsumerId,
        mut config: ConsumerConfig,
        action: Action,
        may_repeat: bool,
    ) -> Result<ConsumerInfo, Failure> {
        let old = self.info(id).await;
        config.set_pause(old.config.pause_until);
        if may_repeat && config.for_response() == old.config {
            // A lifted deny ends without a change. The consumer of another user gains no list.
            let denied = self.consumer(id).config().denied_patterns();
            if denied.is_some() && denied != config.denied_patterns() {
                self.update(id, config).await?;
            }
            return Ok(old);
        }
        refuse_if(action == Action::Create, ApiError::CONSUMER_EXISTS)?;
        self.check_partition(&config).await?;
        config.check_update(&old.config, old.push_bound)?;
        let tiers = self.account.tiers().for_consumers(self.contents.config());
        refuse_if(
            tiers.tier(&config) != tiers.tier(&old.config) && self.is_tier_full(&config),
            ApiError::MAX_CONSUMERS,
        )?;
        self.update(id, config).await?;
        Ok(self.info(id).await)
    }

    async fn add(&mut self, mut config: ConsumerConfig) -> Result<Created, Failure> {
        self.check_room_for(&config)?;
        self.check_partition(&config).await?;
        self.check_changeable(&config)?;
        let runtime = self.account.runtime();
        while config.name.is_empty() || self.contents.consumers().find(&config.name).is_some() {
            config.name = runtime.random_name(8);
        }
        let gate = self.committer.gate();
        if !config.feeds_copy() {
            gate.advise_of(&config.name, ConsumerEvent::Created);
        }
        if config.pause_end() > runtime.time_of_day() {
            gate.advise_of(&config.name, ConsumerEvent::Pause(config.pause_end()));
        }
        let definition = ConsumerDefinition::new(runtime.time_of_day(), config);
        let id = self.contents.add_consumer(definition, None).await?;
        let (consumers, _, mut context) = self.parts();
        consumers.subscribe(id, &mut context);
        let is_stored = self.consumer(id).is_stored();
        if is_stored {
            self.committer.demand_journal();
        }
        Ok(Created {
            new_push_consumer: (is_stored && self.consumer(id).config().is_push()).then_some(id),
            info: self.info(id).await,
            identity: String::new(),
        })
    }

    /// Checks the position of a mirror or source. The stream keeps its messages for a refused one.
    async fn check_continuity(
        &mut self,
        config: &mut ConsumerConfig,
        identity: &[u8],
    ) -> Result<continuity::Accepted, Failure> {
        if !config.feeds_copy() {
            return Ok(continuity::Accepted::default());
        }
        let result = continuity::check(self.account, self.contents, config, identity, 0).await;
        let has_consumer = self.contents.consumers().find(&config.name).is_some();
        if result.is_err() && (config.feeds_local_copy() || !has_consumer) {
            let (consumers, _, context) = self.parts();
            consumers.await_refused_copy(&context);
        }
        result
    }

    /// Checks that the limits and the retention policy allow a further consumer.
    fn check_room_for(&self, config: &ConsumerConfig) -> Result<(), ApiError> {
        let stream = self.contents.config();
        let consumers = self.contents.consumers();
        let server = self.account.services().options().limits;
        let of_account = self.account.tiers().for_consumers(stream).count_max(config);
        let own = u64::try_from(stream.max_consumers)
            .ok()
            .filter(|it| *it > 0);
        let limit = own.or(server
            .default_max_consumers
            .filter(|_| of_account.is_none()));
        let count = if config.feeds_copy() {
            consumers
                .feeding_count()
                .saturating_sub(api::FEEDING_CONSUMERS)
        } else {
            consumers.ordinary_count()
        };
        let reaches = |limit: Option<u64>| limit.is_some_and(|limit| count as u64 >= limit);
        refuse_if(
            reaches(limit)
                || reaches(of_account) && (config.feeds_copy() || self.is_tier_full(config)),
            ApiError::MAX_CONSUMERS,
        )?;
        if stream.retention == Retention::WorkQueue && !config.feeds_copy() {
            refuse_if(
                config.ack_policy != AckPolicy::Explicit && !config.is_named_feed(),
                ApiError::WORK_QUEUE_NEEDS_EXPLICIT_ACK,
            )?;
            refuse_if(
                config.deliver_policy != DeliverPolicy::All,
                ApiError::WORK_QUEUE_NEEDS_DELIVER_ALL,
            )?;
            refuse_if(
                count > 0 && config.filters().is_empty(),
                ApiError::WORK_QUEUE_UNFILTERED,
            )?;
        }
        Ok(())
    }

    /// Returns whether the tier of an ordinary consumer has no room for a further one.
    fn is_tier_full(&self, config: &ConsumerConfig) -> bool {
        let tiers = self.account.tiers().for_consumers(self.contents.config());
        let tier = tiers.tier(config);
        let all = self.contents.consumers().visible().map(Consumer::config);
        let same = all.filter(|it| !it.feeds_copy() && tiers.tier(it) == tier);
        let max = tiers.count_max(config);
        max.is_some_and(|max| same.count() as u64 >= max)
    }

    /// Returns whether the server chooses `inactive_threshold`. nats-server refuses to create such
    /// a consumer twice, and nats.java expects that.
    fn needs_default_threshold(&self, config: &ConsumerConfig) -> bool {
        let inherited = self.contents.config().consumer_limits.inactive_threshold;
        config.durable_name.is_empty() && config.inactive_threshold <= 0 && inherited <= 0
    }

    /// Checks that the journal can take a change of the consumer, if that is stored.
    fn check_changeable(&self, config: &ConsumerConfig) -> Result<(), ApiError> {
        if self.contents.would_store(config) {
            self.committer.health().check_changeable()
        } else {
            Ok(())
        }
    }

    /// Checks that no other consumer of a work queue gets the same messages.
    async fn check_partition(&self, config: &ConsumerConfig) -> Result<(), ApiError> {
        if self.contents.config().retention != Retention::WorkQueue || config.feeds_copy() {
            return Ok(());
        }
        let others = self.contents.consumers().visible().map(Consumer::config);
        for other in others.filter(|other| other.name != config.name && !other.sourcing) {
            let count = config.filters().len() + other.filters().len();
            self.account.runtime().pace(20 + count.pow(2)).await;
            refuse_if(
                config.shares_messages_with(other)?,
                ApiError::WORK_QUEUE_NOT_UNIQUE,
            )?;
        }
        Ok(())
    }

    async fn update(&mut self, id: ConsumerId, config: ConsumerConfig) -> Result<(), Failure> {
        self.check_changeable(&config)?;
        let has_new_filter = self.consumer(id).config().filters() != config.filters();
        // The new filter could end dead messages without their letters.
        refuse_if(
            has_new_filter && self.consumer(id).has_dead_messages(),
            ApiError::consumer_create("filter can not be updated while dead letters wait"),
        )?;
        self.contents.update_consumer(id, config).await?;
        if self.consumer(id).is_stored() {
            self.committer.demand_journal();
        }
        if has_new_filter {
            self.contents.remove_unneeded().await?;
        }
        Ok(())
    }

    /// Removes a consumer that exists, and tells its waiting clients.
    fn remove(&mut self, id: ConsumerId) -> Consumer {
        let mut consumer = self.contents.remove_consumer(id);
        consumer.close(id, &mut self.parts().2);
        if consumer.is_stored() {
            self.committer.demand_journal();
        }
        consumer
    }

    /// Returns whether a request deletes a consumer whose dead letters are on their way. It must
    /// then be repeated in the next turn, which the end of their parcel causes.
    pub(super) fn must_postpone(&mut self, request: &Request) -> bool {
        let Request::Stream(_, StreamCall::Consumer(name, ConsumerCall::Delete)) = request else {
            return false;
        };
        let (consumers, _, context) = self.parts();
        let consumer = consumers.find(name).and_then(|id| consumers.wake(id));
        consumer.is_some_and(|it| it.postpones_deletion(context.now()))
    }

    /// Deletes a consumer that exists, with the messages that only it has needed.
    pub(super) async fn delete(&mut self, id: ConsumerId) -> Result<(), Fault> {
        Box::pin(self.end_timer(id)).await?;
        let consumer = self.remove(id);
        if consumer.has_dead_messages() {
            let name = Printable(consumer.config().name.as_bytes());
            log::warn!(
                "{} drops the waiting dead letters of its deleted consumer {name}",
                self.contents.name()
            );
        }
        // The consumer of a mirror comes back, and still needs its messages.
        if consumer.config().feeds_copy() {
            let (consumers, _, context) = self.parts();
            consumers.await_returns(context.now());
            return Ok(());
        }
        let gate = self.committer.gate();
        gate.advise_of(&consumer.config().name, ConsumerEvent::Deleted);
        self.contents
            .remove_unneeded_from(consumer.lowest_needed(), consumer.filter())
            .await
    }

    /// Applies an acknowledgement, unless it is for another server. Returns the pull that it has.
    #[inline(always)]
    pub(super) async fn receive_ack<'m>(
        &mut self,
        address: Address,
        message: Message<'m>,
    ) -> Result<Option<&'m [u8]>, Fault> {
        if self.may_get_foreign_acks() && self.is_foreign(address, message).await? {
            return Ok(None);
        }
        let next = self.acknowledge(address, message);
        if self.contents.has_done_messages() {
            self.contents.remove_done().await?;
        }
        Ok(next)
    }

    /// Deletes the consumers whose mirrors or sources have left the catalogue without doing so.
    pub(super) async fn delete_orphans(&mut self) -> Result<(), Fault> {
        for id in self.contents.consumers().ids() {
            if self.account.has_lost_copy(self.consumer(id).config()) {
                self.delete(id).await?;
                self.contents.remove_done().await?;
            }
        }
        Ok(())
    }

    /// Removes the messages that were kept only for mirrors and sources that have not returned.
    pub(super) async fn end_returns(&mut self) -> Result<(), Fault> {
        self.delete_orphans().await?;
        let (consumers, _, context) = self.parts();
        consumers.prolong_returns(&context);
        self.contents.remove_unneeded().await
    }

    /// Returns the state of a consumer, without the pulls of clients that have gone.
    async fn info(&mut self, id: ConsumerId) -> ConsumerInfo {
        let (consumers, store, context) = self.parts();
        if let Some(consumer) = consumers.wake(id) {
            consumer.refresh_interest(store, &context).await;
        }
        describe(consumers.get(id), &context)
    }

    /// Returns the body of the answer to `CONSUMER.NAMES`.
    pub(super) fn names(&self, offset: i64) -> Value {
        let consumers = self.contents.consumers();
        let page = Page::new(consumers.count(), offset, NAMES_PAGE);
        let listed = consumers.visible().skip(page.offset).take(page.limit);
        page.with(
            "consumers",
            Vec::from_iter(listed.map(|it| &it.config().name)),
        )
    }

    /// Returns the body of the answer to `CONSUMER.LIST`.
    pub(super) async fn list(&mut self, offset: i64) -> Value {
        let (consumers, store, context) = self.parts();
        let page = Page::new(consumers.count(), offset, LIST_PAGE);
        let listed = consumers.visible().skip(page.offset).take(page.limit);
        let ids = Vec::from_iter(listed.filter_map(|it| consumers.find(&it.config().name)));
        for id in &ids {
            if let Some(consumer) = consumers.wake(*id) {
                consumer.refresh_interest(store, &context).await;
            }
        }
        let info = |id| describe(consumers.get(id), &context);
        page.with_details("consumers", ids.into_iter().map(info))
    }

    /// Handles a request for one consumer. Returns the response, and the identity of the stream if
    /// a mirror or source is told it.
    pub(super) async fn call(
        &mut self,
        caller: &Caller,
        name: &str,
        call: ConsumerCall,
    ) -> Result<(Vec<u8>, String), Failure> {
        let kind = caller.kind;
        let found = self.contents.consumers().find(name);
        // The earlier leader may have deleted the consumer, and then created it again.
        let is_ordered = found.is_some_and(|id| self.consumer(id).config().is_ordered());
        refuse_if(
            caller.may_be_repeat && matches!(call, ConsumerCall::Delete) && !is_ordered,
            ApiError::TEMPORARILY_UNAVAILABLE,
        )?;
        let id = found.ok_or(ApiError::CONSUMER_NOT_FOUND)?;
        let config = self.consumer(id).config();
        let body = match call {
            ConsumerCall::Delete => {
                self.check_changeable(config)?;
                self.delete(id).await?;
                api::response(kind, &json!({ "success": true }))
            }
            ConsumerCall::Pause(until) => {
                let mut config = config.clone();
                config.set_pause(until);
                self.update(id, config).await?;
                let pause_until = until.unwrap_or_default();
                let gate = self.committer.gate();
                gate.advise_of(name, ConsumerEvent::Pause(pause_until.0));
                let pause_remaining = (pause_until.0 - self.account.runtime().time_of_day()).max(0);
                let info = PauseInfo {
                    paused: pause_remaining > 0,
                    pause_until,
                    pause_remaining,
                };
                api::response(kind, &info)
            }
            ConsumerCall::Reset(sequence, copy) if config.is_named_feed() => {
                let (body, identity) = self.reset_feed(id, sequence, copy).await?;
                return Ok((api::response(kind, &body), identity));
            }
            ConsumerCall::Reset(sequence, None) => {
                api::response(kind, &self.reset(id, sequence).await?)
            }
            // A copy gives up at the wrong policy, and its reset would disturb other clients.
            ConsumerCall::Info | ConsumerCall::Reset(..) => {
                api::response(kind, &self.info(id).await)
            }
            ConsumerCall::Unpin(group) => {
                refuse_if(
                    !config.priority_groups.contains(&group),
                    ApiError::UNKNOWN_PRIORITY_GROUP,
                )?;
                let (consumers, _, mut context) = self.parts();
                if let Some(consumer) = consumers.wake(id) {
                    consumer.unpin(&mut context);
                }
                api::response(kind, &json!({}))
            }
        };
        Ok((body, String::new()))
    }

    /// Works like [`reset`](Self::reset) for a named consumer, and also returns the identity.
    async fn reset_feed(
        &mut self,
        id: ConsumerId,
        mut sequence: u64,
        mut copy: Option<Box<ConsumerConfig>>,
    ) -> Result<(Value, String), Failure> {
        let floor = self.consumer(id).floor();
        if let Some(copy) = &mut copy {
            check_feed(id, self.contents).await?;
            let config = self.consumer(id).config();
            copy.filter_subject.clone_from(&config.filter_subject);
            copy.filter_subjects.clone_from(&config.filter_subjects);
        }
        let identity =
            continuity::check_named(self.account, self.contents, copy.as_deref_mut(), floor)
                .await?;
        if sequence > 0 && copy.is_some() {
            sequence = self.first_missed(id, sequence).await?.unwrap_or(0);
        }
        let mut body = self.reset(id, sequence).await?;
        for (key, value) in copy.into_iter().flat_map(|it| it.metadata) {
            body["config"]["metadata"][key] = json!(value);
        }
        Ok((body, identity))
    }

    /// Returns the first confirmed message of a named consumer from a `sequence` on. A copy that
    /// goes back knows neither the start and the filter, nor what the owner has skipped.
    async fn first_missed(
        &mut self,
        id: ConsumerId,
        mut sequence: u64,
    ) -> Result<Option<u64>, Failure> {
        let consumer = self.consumer(id);
        let floor = consumer.floor();
        let skipped = consumer.definition().skipped.clone();
        let filter = consumer.filter().clone();
        if let Some(start) = consumer.config().opt_start_time {
            sequence = sequence.max(self.contents.search().sequence_at(start.0).await?);
        }
        loop {
            let next = self.contents.search().next(sequence, &filter).await?;
            match next.map(|it| it.sequence).filter(|it| *it <= floor) {
                Some(next) if skipped.contains(&next) => sequence = skipped.end.min(floor + 1),
                next => return Ok(next),
            }
        }
    }

    /// Handles `CONSUMER.RESET`, and returns the body of the answer.
    async fn reset(&mut self, id: ConsumerId, sequence: u64) -> Result<Value, Failure> {
        let config = self.consumer(id).config();
        self.check_changeable(config)?;
        let (is_refused, reason) = match config.deliver_policy {
            // The mirror or source would miss messages.
            _ if config.sourcing => (true, "not allowed"),
            // Their letters would be lost, or be stored twice.
            _ if self.consumer(id).has_dead_messages() => (true, "dead letters wait"),
            _ if sequence == 0 => (false, ""),
            DeliverPolicy::All => (false, ""),
            DeliverPolicy::ByStartSequence if self.consumer(id).definition().is_renumbered => {
                (false, "")
            }
            DeliverPolicy::ByStartSequence => (sequence < config.opt_start_seq, "below start seq"),
            DeliverPolicy::ByStartTime => {
                let time = config.opt_start_time.unwrap_or_default().0;
                let start = self.contents.search().sequence_at(time).await?;
                (sequence < start, "below start time")
            }
            _ => (true, "not allowed"),
        };
        refuse_if(is_refused, ApiError::invalid_reset(reason))?;
        self.contents.reset_consumer(id, sequence).await?;
        if self.consumer(id).is_stored() {
            self.committer.demand_journal();
        }
        self.contents.remove_unneeded().await?;
        let info = self.info(id).await;
        let mut body = json!(info);
        body["reset_seq"] = json!(info.delivered.stream_seq + 1);
        Ok(body)
    }

    /// Handles a pull request. Without `is_serving`, the server is about to stop.
    pub(super) async fn pull(&mut self, id: ConsumerId, message: Message<'_>, is_serving: bool) {
        let Message { reply, payload, .. } = message;
        let level = protocol::nats_field(message.headers, "Required-Api-Level");
        let (consumers, store, mut context) = self.parts();
        let status = match consumers.wake(id) {
            _ if reply.is_empty() => return,
            _ if !level.is_none_or(api::is_level_supported) => status::REQUIRED_API_LEVEL,
            Some(consumer) if is_serving => {
                return consumer.pull(message, store, &mut context).await;
            }
            Some(_) => {
                let rest = Credit::of(payload).fields();
                let out = context.gate().events();
                return protocol::status(out, reply, status::SERVER_SHUTDOWN, &rest);
            }
            None => status::CONSUMER_DELETED,
        };
        protocol::status(context.gate().events(), reply, status, &[]);
    }

    /// Handles the answer to a flow control request, or the position of a mirror or source.
    pub(super) async fn confirm_flow(
        &mut self,
        id: ConsumerId,
        message: Message<'_>,
    ) -> Result<(), Fault> {
        let (consumers, _, context) = self.parts();
        let mut position = protocol::nats_field(message.headers, "Last-Stream");
        if let Some(consumer) = consumers.wake(id) {
            // A position of another epoch can stand for other messages.
            let epoch =
                protocol::nats_field(message.headers, "Stream-Epoch").and_then(protocol::number);
            let epochs = epoch.zip(consumer.config().origin_created());
            let is_meant = epochs.is_none_or(|(told, own)| told == own.cast_unsigned());
            position = position.filter(|_| is_meant && consumer.takes_position_on(message.subject));
            consumer.confirm_flow(message.subject, &context);
        }
        if let Some(position) = position.and_then(protocol::number) {
            self.confirm_copies(id, position);
        }
        self.contents.remove_done().await
    }

    /// Notes that a mirror or source has committed all messages up to `position`.
    fn confirm_copies(&mut self, id: ConsumerId, position: u64) {
        let (consumers, _, mut context) = self.parts();
        if let Some(consumer) = consumers.wake(id).filter(|it| it.config().has_flow_acks()) {
            consumer.finish(position, &mut context);
        }
    }

    #[inline]
    pub(super) fn may_get_foreign_acks(&self) -> bool {
        let has_twin = || !(self.account.foreign().named(&self.contents.config().name)).is_empty();
        self.account.services().options().site.has_leaves
            || self.contents.has_restarted_consumers()
            || has_twin()
    }

    /// Returns whether an acknowledgement is meant for another server's consumer with the same
    /// names, or for a message that a restart has lost. Its subject then has another time.
    pub(super) async fn is_foreign(
        &mut self,
        Address { purpose, id, .. }: Address,
        message: Message<'_>,
    ) -> Result<bool, Fault> {
        let numbers = api::subjects::delivery_numbers(message.subject);
        let (consumers, store, context) = self.parts();
        let (Some([_, sequence, _, time @ (1..), _]), Some(consumer)) =
            (numbers, consumers.wake(id))
        else {
            return Ok(false);
        };
        let time = time
            .cast_signed()
            .saturating_add(consumer.time_shift(&context));
        Ok(match store.entry(sequence).await? {
            Some(entry) => entry.time != time,
            None if sequence > store.last() => true,
            // It counts for earlier messages, so its time must lie between those of the neighbours.
            None if consumer.config().ack_policy == AckPolicy::All => {
                let next = store.scan(sequence..=store.last(), 1, |_, _| true).await?;
                next.is_some_and(|it| it.time < time)
                    || store.sequence_at(time.saturating_add(1)).await? < sequence
            }
            // The job is finished here, so a worker that asks for the next one has it from
            // elsewhere.
            None => {
                purpose == Purpose::Acknowledgement
                    && context.account().services().options().site.has_leaves
                    && removes_finished_jobs(context.stream())
                    && matches!(Ack::parse(message.payload), Ack::Next(_))
            }
        })
    }

    /// Handles an acknowledgement. Returns the body of the pull request that `+NXT` contains.
    ///
    /// The caller then removes the messages that are done.
    pub(super) fn acknowledge<'m>(
        &mut self,
        Address { purpose, id, .. }: Address,
        message: Message<'m>,
    ) -> Option<&'m [u8]> {
        let (consumers, _, mut context) = self.parts();
        let [deliveries, stream_seq, consumer_seq] =
            api::subjects::first_numbers(purpose == Purpose::LongAcknowledgement, message.subject)?;
        let consumer = consumers.wake(id)?;
        let delivery = Delivery {
            consumer_seq,
            stream_seq,
            deliveries,
        };
        let ack = Ack::parse(message.payload);
        let is_known = consumer.acknowledge(delivery, &ack, &mut context);
        // Outside of a group, `mem_storage` still saves the wait for a sync.
        let is_synced =
            consumer.is_stored() && (!consumer.config().mem_storage || context.gate().has_rounds());
        let is_durable = is_synced || context.stream().retention != Retention::Limits;
        if let Ack::Next(body) = ack {
            return Some(body);
        }
        // A confirmation is a promise, so a stream that cannot write sends none.
        if is_known
            && !message.reply.is_empty()
            && (!is_durable || self.committer.health().is_writing())
        {
            if is_durable {
                self.committer.demand_consumers();
            }
            protocol::publish(self.committer.gate().events(), message.reply, b"");
        }
        None
    }

    /// Delays the first deliveries of a push consumer whose creation is answered within `wait`.
    /// With `NEVER`, they follow the last answer in the gate.
    pub(super) fn hold_backlog(&mut self, id: ConsumerId, wait: Nanos) {
        let (consumers, _, mut context) = self.parts();
        if let Some(consumer) = consumers.wake(id) {
            consumer.hold_backlog(context.now().saturating_add(wait), &mut context);
        }
    }

    /// Adapts the stream and the deadlines of deliveries to a correction of the clock.
    pub(super) fn follow_clock(&mut self) {
        self.contents.follow_clock();
        // The journal has the deadlines by the old clock.
        if self.account.runtime().clock_lead() > 0 && self.contents.consumers().count() > 0 {
            self.committer.request_snapshot();
        }
    }

    /// Publishes the advisories for unacknowledged messages that have left the stream.
    #[inline]
    pub(super) fn advise_of_removals(&mut self) {
        if self.contents.consumers().has_removals_to_advise() {
            let (consumers, _, mut context) = self.parts();
            consumers.advise_of_removals(&mut context);
        }
    }

    /// See [`Consumers::ask_all`].
    pub(super) fn check_interest(&mut self) {
        let (consumers, store, context) = self.parts();
        consumers.ask_all(store, &context);
    }

    /// See [`Consumers::disconnect`].
    pub(super) fn disconnect(&mut self) {
        let (consumers, _, mut context) = self.parts();
        consumers.disconnect(&mut context);
    }

    /// See [`Consumers::end_denied_pulls`].
    pub(super) async fn end_denied_pulls(&mut self, changes: &[Narrowing]) {
        let (consumers, _, context) = self.parts();
        consumers.end_denied_pulls(changes, &context).await;
    }

    /// See [`Consumers::reconnect`].
    pub(super) fn reconnect(&mut self) {
        let (consumers, _, mut context) = self.parts();
        consumers.reconnect(&mut context);
    }

    /// Drops all waiting output at the end of a reign, and sends only that of
    /// [`Consumers::resign`].
    pub(super) fn resign(&mut self) {
        let dropped = self.committer.gate().copy_deliveries();
        self.committer.resign();
        let (consumers, _, mut context) = self.parts();
        consumers.resign(&dropped, &mut context);
        self.committer.gate().keep_as_farewells();
    }

    /// See [`Consumers::close`].
    pub(super) fn close(&mut self, old: Consumers) {
        old.close(&mut self.parts().2);
    }

    /// Disconnects consumers that are no part of the contents, and returns them.
    pub(super) fn set_aside(&mut self, mut old: Consumers) -> Consumers {
        old.disconnect(&mut self.parts().2);
        old
    }

    /// See [`Consumers::take_over`].
    pub(super) async fn take_over(&mut self, old: Consumers) -> Result<(), Fault> {
        let (consumers, store, mut context) = self.parts();
        consumers.take_over(old, store, &mut context).await
    }

    /// Serves the consumers that have work, and deletes those that are inactive.
    pub(super) async fn serve(&mut self) -> Result<(), Fault> {
        let (consumers, _, context) = self.parts();
        consumers.wake_waiting(context.now());
        loop {
            let (consumers, store, mut context) = self.parts();
            let need = consumers.serve(store, &mut context).await?;
            if self.contents.has_done_messages() {
                self.contents.remove_done().await?;
            }
            match need {
                None => return Ok(()),
                Some(Need::Deletion(id)) => Box::pin(self.delete(id)).await?,
                Some(Need::Timer(id, duty)) => Box::pin(self.run_timer(id, duty)).await?,
                Some(Need::DeadLetters(id)) => Box::pin(self.send_dead_letters(id)).await?,
            }
        }
    }

    /// See [`Consumer::send_dead_letters`].
    async fn send_dead_letters(&mut self, id: ConsumerId) -> Result<(), Fault> {
        let runtime = self.account.runtime();
        let health = self.committer.health().check_accepting(runtime.now());
        let (consumers, store, mut context) = self.parts();
        if let Some(consumer) = consumers.wake(id)
            && consumer
                .send_dead_letters(health, store, &mut context)
                .await?
        {
            self.committer.demand_sync();
        }
        runtime.pace(100).await;
        Ok(())
    }
}

/// Returns the state of a consumer with the members that hold it.
fn describe(consumer: &Consumer, context: &Context) -> ConsumerInfo {
    let stream = &context.stream().name;
    ConsumerInfo {
        cluster: context.account().cluster_info(stream),
        ..consumer.info(stream, context.runtime().time_of_day())
    }
}
