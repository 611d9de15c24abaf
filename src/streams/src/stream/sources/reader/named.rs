//! Reading through a *named* consumer, which a user has created with the policy `flow_control`.
//!
//! Each attempt resets it to its floor (ADR-60). The reader never creates or deletes it, and makes
//! no inquiry, because the origin may permit nothing else.

use serde_json::{Value, json};

use super::SourceReader;
use crate::api::{ApiError, SECOND, subjects};
use crate::commit::Gate;
use crate::contents::SourcePosition;
use crate::interface::Nanos;
use crate::links::Purpose;
use crate::services::Account;

/// Longest wait for the answer to a reset. A nats-server gives none if the consumer is missing.
const RESET_TIMEOUT: Nanos = 10 * SECOND;

impl SourceReader {
    pub(in crate::stream::sources) fn is_named(&self) -> bool {
        self.source.named_consumer().is_some()
    }

    /// Ends the last attempt, and asks the origin to deliver the unconfirmed messages again.
    pub(super) fn reset(&mut self, position: &SourcePosition, account: &Account, gate: &mut Gate) {
        let mut timeout = RESET_TIMEOUT;
        if self.attempt.is_some() && self.error.replace(ApiError::ORIGIN_SILENT).is_some() {
            // On a slow connection, the answer waits behind deliveries.
            timeout = super::EXTERNAL_ANSWER_TIMEOUT;
        }
        let [name, _] = self.source.named_consumer().unwrap_or_default();
        let api = self.source.external.as_ref().map_or("", |it| &it.api);
        let subject = subjects::consumer_reset(api, &self.source.name, name);
        // A nats-server ignores this field, and tells its identity only in exchange for one.
        let body = json!({"copy": self.request(position, "", account.runtime()).1});
        self.begin_attempt(account)
            .ask(&subject, Some("unknown"), &body.to_string(), gate);
        self.wait_from(account.runtime().now(), timeout);
    }

    /// Checks the `info` of the consumer. Another policy would confirm uncopied messages,
    /// or never confirm any.
    pub(in crate::stream::sources) fn check_named(&self, info: &Value) -> Result<(), ApiError> {
        match self.is_mirror {
            _ if info["config"]["ack_policy"] == "flow_control" => Ok(()),
            true => Err(ApiError::MIRROR_CONSUMER_POLICY),
            false => Err(ApiError::SOURCE_CONSUMER_POLICY),
        }
    }

    /// Subscribes to the deliveries, which follow the sequence `passed`. An earlier one would come
    /// from an origin that is restored meanwhile.
    pub(super) fn note_reset(&mut self, passed: u64, account: &Account) {
        if let (Some(attempt), Some([_, subject])) =
            (&mut self.attempt, self.source.named_consumer())
            && attempt.deliver_subject.is_empty()
        {
            attempt.stream_sequence = passed;
            attempt.deliver_subject = subject.to_owned();
            attempt.subscribe(Purpose::Source, subject, account);
        }
    }
}
