//! Requests, pulls and acknowledgements for the consumers of a stream.

use serde_json::json;

use super::{Failure, Stage, Stream, refuse_if};
use crate::api::{
    self, Ack, AckPolicy, Action, ApiError, ConsumerCall, ConsumerConfig, ConsumerEvent,
    ConsumerInfo, CreateConsumer, DeliverPolicy, Delivery, PauseInfo, PullRequest, Retention,
};
use crate::consumer::{Consumer, ConsumerId};
use crate::files::ConsumerDefinition;
use crate::links::protocol::{self, Message};
use crate::store::Fault;

/// Number of consumers for mirrors and sources that no limit for consumers counts.
const HIDDEN_CONSUMERS: usize = 1024;

impl Stream {
    pub(super) async fn create_consumer(
        &mut self,
        request: CreateConsumer,
    ) -> Result<ConsumerInfo, Failure> {
        let CreateConsumer {
            mut config,
            action,
            pedantic,
            ..
        } = request;
        let server = self.account.services().options().limits;
        let may_repeat = action != Action::Create || !self.needs_default_threshold(&config);
        let existing = self.consumers.find(&config.name);
        if let Some(id) = existing
            && action != Action::Create
            && !config.is_durable()
        {
            // A consumer that an update names only by `name` stays durable.
            config
                .durable_name
                .clone_from(&self.consumers.get(id).config().durable_name);
        }
        self.runtime.pace(config.filters().len().pow(2)).await;
        config.check(pedantic, &server, &self.account.limits(), &self.config)?;
        if config.sourcing {
            self.check_continuity(&config).await?;
        }
        if let Some(id) =
            existing.filter(|id| config.sourcing && self.consumers.get(*id).config().sourcing)
        {
            self.confirm_copies(id, config.opt_start_seq.saturating_sub(1));
            self.consumers.remove(id, &mut self.gate);
        } else if let Some(id) = existing {
            let old = self.consumer_info(id).await;
            config.set_pause(old.config.pause_until);
            if may_repeat && config == *self.consumers.get(id).config() {
                return Ok(old);
            }
            refuse_if(action == Action::Create, ApiError::CONSUMER_EXISTS)?;
            self.check_partition(&config).await?;
            config.check_update(&old.config, old.push_bound)?;
            self.update_consumer(id, config).await?;
            return Ok(self.consumer_info(id).await);
        }
        refuse_if(action == Action::Update, ApiError::CONSUMER_DOES_NOT_EXIST)?;
        self.check_room_for(&config)?;
        self.check_partition(&config).await?;
        self.check_consumer_changeable(&config)?;
        while config.name.is_empty() || self.consumers.find(&config.name).is_some() {
            config.name = self.runtime.random_name(8);
        }
        if !config.direct {
            self.gate.advise_of(&config.name, ConsumerEvent::Created);
        }
        if config.pause_end() > self.runtime.now() {
            self.gate
                .advise_of(&config.name, ConsumerEvent::Pause(config.pause_end()));
        }
        let is_stored_push = config.is_push() && Consumer::would_be_stored(&config, &self.store);
        let definition = ConsumerDefinition {
            created: self.runtime.now(),
            config,
        };
        let consumer = Consumer::new(definition, None, &mut self.with_consumers().1).await?;
        let id = self.consumers.insert(consumer, &mut self.gate);
        self.new_push_consumer = is_stored_push.then_some(id);
        self.store_definition(id);
        Ok(self.consumer_info(id).await)
    }

    /// Checks that the position of a mirror or source belongs to this stream, and not to a deleted
    /// one with the same name.
    async fn check_continuity(&mut self, config: &ConsumerConfig) -> Result<(), Failure> {
        let Some((seen_at, is_mirror)) = config.origin_seen() else {
            return Ok(());
        };
        let state = self.state().await?;
        let created = self.summary.borrow().created;
        // A stream that is restored from a backup has older messages, and keeps their sequences.
        let is_restored = (1..created).contains(&state.first_ts.0);
        let misses_nothing = is_mirror && state.first_seq >= config.opt_start_seq;
        let is_new = created > seen_at && !is_restored && !misses_nothing;
        Ok(refuse_if(is_new, ApiError::ORIGIN_CREATED_ANEW)?)
    }

    /// Checks that the limits and the retention policy allow a further consumer.
    fn check_room_for(&self, config: &ConsumerConfig) -> Result<(), Failure> {
        let server = self.account.services().options().limits;
        let limits = [
            self.config.max_consumers.try_into().ok(),
            self.account.limits().max_consumers,
        ];
        let limit = limits
            .into_iter()
            .flatten()
            .filter(|limit| *limit > 0)
            .min()
            .or(server.default_max_consumers);
        let count = if config.direct {
            self.consumers
                .hidden_count()
                .saturating_sub(HIDDEN_CONSUMERS)
        } else {
            self.consumers.count()
        };
        refuse_if(
            limit.is_some_and(|limit| count as u64 >= limit),
            ApiError::MAX_CONSUMERS,
        )?;
        if self.config.retention == Retention::WorkQueue && !config.direct {
            refuse_if(
                config.ack_policy != AckPolicy::Explicit,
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

    /// Returns whether the server chooses `inactive_threshold`. nats-server refuses to create such
    /// a consumer twice, and nats.java expects that.
    fn needs_default_threshold(&self, config: &ConsumerConfig) -> bool {
        let inherited = self.config.consumer_limits.inactive_threshold;
        config.durable_name.is_empty() && config.inactive_threshold <= 0 && inherited <= 0
    }

    fn check_consumer_changeable(&self, config: &ConsumerConfig) -> Result<(), ApiError> {
        if Consumer::would_be_stored(config, &self.store) {
            self.check_changeable()
        } else {
            Ok(())
        }
    }

    /// Checks that no other consumer of a work queue gets the same messages.
    async fn check_partition(&self, config: &ConsumerConfig) -> Result<(), ApiError> {
        if self.config.retention != Retention::WorkQueue || config.direct {
            return Ok(());
        }
        let others = self.consumers.visible().map(Consumer::config);
        for other in others.filter(|other| other.name != config.name) {
            let count = config.filters().len() + other.filters().len();
            self.runtime.pace(20 + count.pow(2)).await;
            refuse_if(
                config.shares_messages_with(other)?,
                ApiError::WORK_QUEUE_NOT_UNIQUE,
            )?;
        }
        Ok(())
    }

    fn store_definition(&mut self, id: ConsumerId) {
        let consumer = self.consumers.get(id);
        if consumer.is_stored() {
            self.committer
                .batch()
                .define_consumer(&consumer.config().name, &consumer.definition().encode());
            self.demand_journal();
        }
    }

    async fn update_consumer(
        &mut self,
        id: ConsumerId,
        config: ConsumerConfig,
    ) -> Result<(), Failure> {
        self.check_consumer_changeable(&config)?;
        let (consumers, mut context) = self.with_consumers();
        let has_new_filter = consumers.get(id).config().filters() != config.filters();
        consumers.update(id, config, &mut context).await?;
        self.store_definition(id);
        if has_new_filter {
            self.remove_unneeded().await?;
        }
        Ok(())
    }

    pub(super) async fn delete_consumer(&mut self, id: ConsumerId) -> Result<(), Fault> {
        let consumer = self.consumers.remove(id, &mut self.gate);
        if consumer.is_stored() {
            self.committer
                .batch()
                .delete_consumer(&consumer.config().name);
            self.demand_journal();
        }
        // The consumer of a mirror comes back under another name, and still needs its messages.
        if consumer.config().direct {
            self.interest_check_at = self.runtime.now() + super::FEEDS_RETURN_WITHIN;
            return Ok(());
        }
        self.gate
            .advise_of(&consumer.config().name, ConsumerEvent::Deleted);
        self.remove_unneeded().await
    }

    /// Drops the pulls of clients that have gone, and finds out whether a push consumer is bound.
    pub(super) async fn refresh_interest(&mut self, id: ConsumerId) {
        let (consumers, context) = self.with_consumers();
        if let Some(consumer) = consumers.wake(id) {
            consumer.refresh_interest(&context).await;
        }
    }

    async fn consumer_info(&mut self, id: ConsumerId) -> ConsumerInfo {
        self.refresh_interest(id).await;
        self.consumers.get(id).info(&self.gate)
    }

    pub(super) async fn call_consumer(
        &mut self,
        kind: &str,
        name: &str,
        call: ConsumerCall,
    ) -> Result<Vec<u8>, Failure> {
        let id = self
            .consumers
            .find(name)
            .ok_or(ApiError::CONSUMER_NOT_FOUND)?;
        let config = self.consumers.get(id).config();
        Ok(match call {
            ConsumerCall::Info => api::response(kind, &self.consumer_info(id).await),
            ConsumerCall::Delete => {
                self.check_consumer_changeable(config)?;
                self.delete_consumer(id).await?;
                api::response(kind, &json!({ "success": true }))
            }
            ConsumerCall::Pause(until) => {
                let (mut config, pause_until) = (config.clone(), until.unwrap_or_default());
                config.set_pause(until);
                self.update_consumer(id, config).await?;
                self.gate
                    .advise_of(name, ConsumerEvent::Pause(pause_until.0));
                let pause_remaining = (pause_until.0 - self.runtime.now()).max(0);
                api::response(
                    kind,
                    &PauseInfo {
                        paused: pause_remaining > 0,
                        pause_until,
                        pause_remaining,
                    },
                )
            }
            ConsumerCall::Unpin(group) => {
                refuse_if(
                    !config.priority_groups.contains(&group),
                    ApiError::UNKNOWN_PRIORITY_GROUP,
                )?;
                if let Some(consumer) = self.consumers.wake(id) {
                    consumer.unpin(&mut self.gate);
                }
                api::response(kind, &json!({}))
            }
        })
    }

    pub(super) async fn pull(&mut self, id: ConsumerId, message: Message<'_>) {
        self.await_room().await;
        let is_serving = self.stage == Stage::Serving;
        let (consumers, mut context) = self.with_consumers();
        let status = match consumers.wake(id) {
            _ if message.reply.is_empty() => return,
            _ if !protocol::nats_field(message.headers, "Required-Api-Level")
                .is_none_or(api::is_level_supported) =>
            {
                "412 Required Api Level"
            }
            Some(consumer) if is_serving => {
                return consumer
                    .pull(message.reply, message.payload, &mut context)
                    .await;
            }
            Some(consumer) => {
                let request = PullRequest::parse(message.payload, consumer.config());
                let rest = request.unwrap_or_default().pending_fields();
                return protocol::status(
                    context.gate.events(),
                    message.reply,
                    "409 Server Shutdown",
                    &rest,
                );
            }
            None => "409 Consumer Deleted",
        };
        protocol::status(self.gate.events(), message.reply, status, &[]);
    }

    /// Handles the answer to a flow control request, or the position of a mirror or source.
    pub(super) async fn confirm_flow(
        &mut self,
        id: ConsumerId,
        message: Message<'_>,
    ) -> Result<(), Fault> {
        if let Some(consumer) = self.consumers.wake(id) {
            consumer.confirm_flow(message.subject, &self.gate);
        }
        if let Some(position) =
            protocol::nats_field(message.headers, "Last-Stream").and_then(protocol::number)
        {
            self.confirm_copies(id, position);
        }
        self.remove_done().await
    }

    fn confirm_copies(&mut self, id: ConsumerId, position: u64) {
        let (consumers, mut context) = self.with_consumers();
        if let Some(consumer) = consumers
            .wake(id)
            .filter(|consumer| consumer.config().sourcing)
        {
            consumer.finish(position, &mut context);
        }
    }

    pub(super) async fn acknowledge(
        &mut self,
        id: ConsumerId,
        message: Message<'_>,
    ) -> Result<(), Fault> {
        let (consumers, mut context) = self.with_consumers();
        let (Some([deliveries, stream_seq, consumer_seq]), Some(consumer)) = (
            protocol::delivery_numbers(message.subject),
            consumers.wake(id),
        ) else {
            return Ok(());
        };
        let ack = Ack::parse(message.payload);
        let is_known = consumer.acknowledge(
            Delivery {
                consumer_seq,
                stream_seq,
                deliveries,
            },
            &ack,
            &mut context,
        );
        let is_durable = consumer.is_stored() || self.config.retention != Retention::Limits;
        if !self.done.is_empty() {
            self.remove_done().await?;
        }
        if let Ack::Next(payload) = ack {
            Box::pin(self.pull(id, Message { payload, ..message })).await;
        } else if is_known
            && !message.reply.is_empty()
            && (!is_durable || self.check_changeable().is_ok())
        {
            if is_durable {
                self.demand_journal();
            }
            protocol::publish(self.gate.events(), message.reply, b"");
        }
        Ok(())
    }
}
