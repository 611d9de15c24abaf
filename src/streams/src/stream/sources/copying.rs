//! Carrying out the [verdict](super::verdict) about a delivery.

use super::calls::SourceCalls;
use super::delivery::Delivery;
use super::prints::Print;
use super::verdict::{Evidence, Verdict};
use crate::api::ApiError;
use crate::contents::{OriginHeaders, digest};
use crate::format::Record;
use crate::links::protocol::Message;
use crate::store::Fault;
use crate::stream::checks::check_size;
use crate::stream::failure::Failure;
use crate::stream::publish::{Buffers, Intake};

impl SourceCalls<'_> {
    /// Handles a message from the consumer of the reader, or from its sample.
    pub(super) async fn copy(
        &mut self,
        message: Message<'_>,
        intake: &Intake,
        buffers: &mut Buffers,
    ) -> Result<(), Fault> {
        let Some((delivery, is_suspect)) = self.receive(message) else {
            return Ok(());
        };
        if intake.is_denied(message.subject, message.headers) {
            // Nothing is lost. The reader asks for this message again.
            self.reader
                .note_not_copied(ApiError::denied_copy(), self.account);
            return Ok(());
        }
        let origin_headers = self.origin_headers(&delivery);
        let spec = self.reader.spec();
        let mut renamed = Vec::new();
        let subject = spec.subject(message.subject, self.account.runtime(), &mut renamed);
        let mut record = self.contents.next_record(
            intake.transformed(subject, &mut buffers.subject),
            spec.headers(
                message,
                delivery.sequence,
                origin_headers,
                &mut buffers.headers,
            ),
            message.payload,
        );
        let mut plain_headers = Vec::new();
        let lacks_room = origin_headers != OriginHeaders::default()
            && !self.has_room_for_origin_headers(&record);
        if lacks_room {
            record.headers = spec.headers(
                message,
                delivery.sequence,
                OriginHeaders::default(),
                &mut plain_headers,
            );
        }
        if spec.is_mirror() {
            record.sequence = delivery.sequence;
            record.time = delivery.time;
        }
        if is_suspect && !Box::pin(self.is_new(&delivery, &record)).await? {
            return Ok(());
        }
        let lead = delivery.time.saturating_sub(record.time);
        let accepted = intake
            .accept_copy(self.contents, self.committer, record)
            .await;
        if let Err((error, result)) = accepted.map_err(Failure::split) {
            self.reader.note_not_copied(error, self.account);
            return result;
        }
        let (reader, position, committer) = self.parts();
        reader.note_copied(&delivery, position, committer);
        // Only the journal has the input of a copy without its origin headers.
        if position.raise_lead(lead) || position.needs_journal_for(delivery.time) || lacks_room {
            committer.demand_journal();
        }
        self.advance_to_copy(&delivery);
        Ok(())
    }

    /// Returns a delivery that may have to be stored, and whether it is a suspected repeat. Handles
    /// all other messages.
    #[inline]
    fn receive<'m>(&mut self, message: Message<'m>) -> Option<(Delivery<'m>, bool)> {
        let account = self.account;
        if self.reader.search().is_some() {
            self.handle_sample(message);
            return None;
        }
        let (reader, position, committer) = self.reading_parts();
        let delivery = reader.receive(message, position.sequence, account, committer.gate())?;
        let verdict = self.judge(&delivery);
        let is_passed = matches!(verdict, Verdict::Skip(Evidence::Position));
        if self.reader.awaits_check_message() && !is_passed && self.repeats.trial.is_none() {
            let (reader, position, committer) = self.parts();
            reader.end_check(&delivery, position, committer);
        }
        match verdict {
            Verdict::Store => return Some((delivery, false)),
            Verdict::Suspect => return Some((delivery, true)),
            Verdict::Skip(evidence) => self.skip(&delivery, evidence),
            Verdict::Restart(successor) => self.follow_successor(successor, delivery.sequence),
        }
        None
    }

    /// Lets the stored position pass a delivery without a copy.
    #[cold]
    fn skip(&mut self, delivery: &Delivery, evidence: Evidence) {
        let (reader, position, committer) = self.parts();
        if evidence == Evidence::KeptBySuccessor {
            reader.note_kept(delivery.sequence);
        } else if evidence.advance(delivery, position) {
            reader.note_copied(delivery, position, committer);
        }
    }

    /// Returns whether a suspected repeat must be stored as `record`, and handles it otherwise.
    #[cold]
    async fn is_new(
        &mut self,
        delivery: &Delivery<'_>,
        record: &Record<'_>,
    ) -> Result<bool, Fault> {
        let result = self.judge_content(delivery, record).await;
        // The next consumer delivers it again.
        let evidence = result.inspect_err(|_| self.reader.stop(self.account))?;
        match (self.repeats.trial.take(), evidence) {
            (Some(trial), _) => self.go_on_with_trial(trial, delivery, evidence),
            (None, Some(evidence)) => self.skip(delivery, evidence),
            (None, None) => {
                if self.repeats.recent.is_some() {
                    self.position().note_overtaken();
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the origin headers for the copy of a delivery.
    #[inline]
    fn origin_headers(&mut self, delivery: &Delivery) -> OriginHeaders {
        if self.reader.spec().is_mirror() {
            return OriginHeaders::default();
        }
        let rolled_back = self.contents.rolled_back_at();
        let store = self.contents.store();
        // A replica commits its copies together with their positions.
        let is_replayed = store.directory().is_some() && !store.is_replica();
        let headers = is_replayed.then_some(delivery.message.headers);
        self.position()
            .origin_headers(delivery.sequence, delivery.time, headers, rolled_back)
    }

    /// Returns whether a copy may keep its origin headers. A nats-server closes a connection at a
    /// message beyond its `max_payload`, which is probably the same as here.
    fn has_room_for_origin_headers(&self, record: &Record) -> bool {
        record.headers.len() + record.payload.len() <= self.account.services().options().max_payload
            && check_size(self.contents, record).is_ok()
    }

    /// Moves the position to a delivery that the stream has accepted.
    #[inline]
    fn advance_to_copy(&mut self, delivery: &Delivery) {
        let Delivery {
            message,
            sequence,
            time,
        } = *delivery;
        let digest = || digest(message.payload);
        if let Some(input) = self
            .position()
            .note_copied(sequence, time, message.headers, digest)
        {
            let print = Print::new(self.reader.spec().key(), input, message);
            self.repeats.prints.add(print, || {
                let allowance = self.account.allowance(self.contents.config().storage);
                allowance.map_or(u64::MAX, |it| it.slack(self.account.streams().len()))
            });
        }
    }
}
