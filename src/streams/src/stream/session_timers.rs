//! Does the duties for the [timers](gnatsd_core::mqtt::timer) of MQTT sessions.
//!
//! The messages leave after the commit that records them as done, so no will comes twice.

use gnatsd_core::link::dead_letter::WILL_KEY;
use gnatsd_core::mqtt::timer::{Metadata, Timer, removal_requests};

use super::consumer_calls::ConsumerCalls;
use super::failure::refuse_if;
use crate::api::{self, ApiError, ConsumerConfig, PurgeRequest};
use crate::consumer::{ConsumerId, Duty};
use crate::links::protocol::Message;
use crate::services::Caller;
use crate::store::Fault;

/// Reply subject for the requests to other streams. Nobody waits for their answers.
const NO_INBOX: &[u8] = b"$MQTT.JSA.timer";

/// Checks that `caller` may publish the will that it gives to a consumer.
pub(super) fn check_right(config: &ConsumerConfig, caller: &Caller) -> Result<(), ApiError> {
    let subject = config.metadata.get(WILL_KEY);
    refuse_if(
        subject.is_some() && subject != caller.may_publish.as_ref(),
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
        match self.find_session(timer.record(), &config.name).await? {
            Some(_) if duty == Duty::Will => {
                self.publish_will(id);
                return self.set_metadata(id, timer.without_will()).await;
            }
            Some(requests) => self.remove_session(timer.record(), &requests).await?,
            // The device has gone on without this timer.
            None => self.set_metadata(id, timer.without_will()).await?,
        }
        self.delete(id).await
    }

    /// Publishes the will of a consumer that is a timer, if it has one.
    pub(super) fn publish_will(&mut self, id: ConsumerId) {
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

    /// Returns the [`removal_requests`] of the record on `subject`, if that names `timer`.
    async fn find_session(
        &mut self,
        subject: &str,
        timer: &str,
    ) -> Result<Option<Vec<(String, String)>>, Fault> {
        let store = self.contents.search();
        let entry = match api::is_valid_literal(subject.as_bytes()) {
            true => store.last_by_subject(subject.as_bytes()).await?,
            false => None,
        };
        let Some(entry) = entry else { return Ok(None) };
        Ok(removal_requests(store.read(&entry).await?.payload, timer))
    }

    async fn remove_session(
        &mut self,
        subject: &str,
        requests: &[(String, String)],
    ) -> Result<(), Fault> {
        let config = self.contents.config();
        if config.sealed || config.deny_purge {
            return Ok(());
        }
        let purge = PurgeRequest {
            filter: subject.to_owned(),
            ..PurgeRequest::default()
        };
        self.contents.purge(&purge).await?;
        self.committer.demand_removal();
        for (subject, body) in requests {
            Message {
                subject: subject.as_bytes(),
                reply: NO_INBOX,
                headers: b"",
                payload: body.as_bytes(),
            }
            .publish(self.committer.gate().events());
        }
        Ok(())
    }
}
