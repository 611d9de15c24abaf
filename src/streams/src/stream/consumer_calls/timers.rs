//! Does the duties for the [timers](gnatsd_core::mqtt::timer) of MQTT sessions.
//!
//! The messages leave after the commit that records them as done, so no will comes twice.
//!
//! An expired session keeps its record until its consumers in the other streams are deleted. The
//! answers to those requests come as messages of this stream, below the subject of the record.

use gnatsd_core::link::dead_letter::WILL_KEY;
use gnatsd_core::mqtt::timer::{Metadata, Timer, confirms_deletion, other_consumers};

use super::ConsumerCalls;
use crate::api::{self, ApiError, ConsumerConfig, PurgeRequest};
use crate::consumer::{ConsumerId, Duty};
use crate::interface::Nanos;
use crate::links::protocol::Message;
use crate::services::Caller;
use crate::store::Fault;
use crate::stream::refuse_if;

/// Longest further pause between two attempts to delete the consumers of a session.
const PAUSE_MAX: Nanos = 60 * api::SECOND;

/// Checks that `caller` may publish the will that it gives to a consumer.
pub(in crate::stream) fn check_right(
    config: &ConsumerConfig,
    caller: &Caller,
) -> Result<(), ApiError> {
    let subject = config.metadata.get(WILL_KEY);
    refuse_if(
        subject.is_some() && subject.map(String::as_str) != caller.may_publish.as_deref(),
        ApiError::consumer_create(format!(
            "{WILL_KEY} needs a client that may publish to its subject in this account"
        )),
    )
}

impl ConsumerCalls<'_> {
    /// Does what is due for a consumer that is a timer.
    pub(super) async fn run_timer(&mut self, id: ConsumerId, duty: Duty) -> Result<(), Fault> {
        let config = self.contents.consumers().get(id).config().clone();
        let Some(timer) = Timer::new(&config.metadata) else {
            return Ok(());
        };
        if let Duty::Note(since) = duty {
            return self.set_metadata(id, timer.with_absence(since)).await;
        }
        let record = self.read_last(timer.record()).await?;
        let Some(others) = record.and_then(|it| other_consumers(&it, &config.name)) else {
            // The device has gone on without this timer.
            self.set_metadata(id, timer.without_will()).await?;
            return self.delete(id).await;
        };
        if timer.has_will() {
            self.publish_will(id);
            self.set_metadata(id, timer.without_will()).await
        } else if self.delete_others(timer.record(), &others).await? {
            self.purge(timer.record().to_owned()).await?;
            self.delete(id).await
        } else {
            let runtime = self.account.runtime();
            let due = Nanos::try_from(timer.due_at().unwrap_or(0)).unwrap_or(0);
            let late = runtime.time_of_day() - due.saturating_mul(api::MILLISECOND);
            let next = runtime.now() + (late / 8).clamp(0, PAUSE_MAX);
            self.parts()
                .0
                .wake(id)
                .into_iter()
                .for_each(|it| it.mark_active(next));
            Ok(())
        }
    }

    /// Asks for the deletion of the consumers that are not known to be gone. Returns whether all
    /// are.
    async fn delete_others(
        &mut self,
        record: &str,
        others: &[(&str, String)],
    ) -> Result<bool, Fault> {
        let mut are_gone = true;
        for (stream, name) in others {
            self.account.runtime().pace(200).await;
            let reply = format!("{record}.gone.{name}");
            if !self
                .read_last(&reply)
                .await?
                .is_some_and(|it| confirms_deletion(&it))
            {
                are_gone = false;
                Message {
                    subject: format!("$JS.API.CONSUMER.DELETE.{stream}.{name}").as_bytes(),
                    reply: reply.as_bytes(),
                    ..Message::default()
                }
                .publish(self.committer.gate().events());
            }
        }
        Ok(are_gone)
    }

    /// Publishes the will of a consumer that is a timer, and removes the answers that it has got.
    pub(super) async fn end_timer(&mut self, id: ConsumerId) -> Result<(), Fault> {
        self.publish_will(id);
        let timer = self
            .contents
            .consumers()
            .get(id)
            .timer(&self.contents.config().name);
        let asking = timer.filter(|it| {
            it.absent_since().is_some() && api::is_valid_literal(it.record().as_bytes())
        });
        match asking.map(|it| format!("{}.gone.*", it.record())) {
            Some(answers) => self.purge(answers).await,
            None => Ok(()),
        }
    }

    /// Publishes the will of a consumer that is a timer, if it has one.
    fn publish_will(&mut self, id: ConsumerId) {
        let consumer = self.contents.consumers().get(id);
        let timer = consumer.timer(&self.contents.config().name);
        let Some(will) = timer.and_then(|it| it.will()) else {
            return;
        };
        let unix_ms = self.account.runtime().time_of_day() / api::MILLISECOND;
        let out = self.committer.gate().events();
        will.for_each_copy(unix_ms.unsigned_abs(), |subject, headers, payload| {
            let message = Message {
                subject,
                reply: b"",
                headers,
                payload,
            };
            if !api::is_reserved_destination(subject) {
                message.publish(out);
            }
        });
    }

    async fn set_metadata(&mut self, id: ConsumerId, metadata: Metadata) -> Result<(), Fault> {
        let consumer = self.contents.consumers().get(id);
        let active_at = consumer.active_at();
        let config = ConsumerConfig {
            metadata,
            ..consumer.config().clone()
        };
        self.contents.update_consumer(id, config).await?;
        if let Some(consumer) = self.parts().0.wake(id) {
            consumer.mark_active(active_at);
            if consumer.is_stored() {
                self.committer.demand_journal();
            }
        }
        Ok(())
    }

    /// Returns the payload of the last message on `subject`.
    async fn read_last(&mut self, subject: &str) -> Result<Option<Vec<u8>>, Fault> {
        let store = self.contents.search();
        let entry = match api::is_valid_literal(subject.as_bytes()) {
            true => store.last_by_subject(subject.as_bytes()).await?,
            false => None,
        };
        let Some(entry) = entry else { return Ok(None) };
        Ok(Some(store.read(&entry).await?.payload.to_vec()))
    }

    async fn purge(&mut self, filter: String) -> Result<(), Fault> {
        let config = self.contents.config();
        let request = PurgeRequest {
            filter,
            ..PurgeRequest::default()
        };
        if !config.sealed && !config.deny_purge && self.contents.purge(&request).await? > 0 {
            self.committer.demand_removal();
        }
        Ok(())
    }
}
