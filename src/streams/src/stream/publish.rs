//! Checking and storing a message. The checks have the order of nats-server.

use gnatsd_core::subject::matches;

use super::get::describe;
use super::retention::Cause;
use super::{Failure, Stream, refuse_if};
use crate::api::PublishHeaders;
use crate::api::{self, ApiError, Discard, Retention, SECOND, Ttl};
use crate::format::{Entry, Flags, Record};
use crate::links::protocol::{self, Headers, Message};
use crate::store::Fault;
use crate::subjects::Filter;

/// End of the reply subject of a message in a fast batch.
const FAST_BATCH_END: &[u8] = b".$FI";

/// What has become of an accepted message.
enum Accepted {
    Stored(u64),
    Duplicate(u64),
}

impl Stream {
    /// Handles the message of a publisher.
    pub(super) async fn publish(&mut self, message: Message<'_>) -> Result<(), Fault> {
        let reply = if self.config.no_ack {
            &[]
        } else {
            message.reply
        };
        let (mut subject, mut headers) = (
            std::mem::take(&mut self.subject_buffer),
            std::mem::take(&mut self.header_buffer),
        );
        let record = self.next_record(
            self.transformed(message.subject, &mut subject),
            message.headers,
            message.payload,
        );
        let result = if message.reply.ends_with(FAST_BATCH_END) {
            Err(ApiError::FAST_BATCH_DISABLED.into())
        } else {
            self.accept(record, &mut headers).await
        };
        (self.subject_buffer, self.header_buffer) = (subject, headers);
        match result {
            Ok(Accepted::Stored(sequence)) => self.gate.acknowledge(reply, sequence, false),
            Ok(Accepted::Duplicate(sequence)) => self.gate.acknowledge(reply, sequence, true),
            Err(failure) => {
                let (error, result) = failure.split();
                self.gate.refuse(reply, &error);
                return result;
            }
        }
        Ok(())
    }

    /// Applies `subject_transform`.
    #[inline]
    pub(super) fn transformed<'a>(&self, subject: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
        buffer.clear();
        match &self.transform {
            Some(transform) if transform.apply(subject, self.runtime.random(), buffer) => buffer,
            _ => subject,
        }
    }

    /// Gives a message the next sequence, and a time after that of the last message.
    #[inline]
    pub(super) fn next_record<'a>(
        &self,
        subject: &'a [u8],
        headers: &'a [u8],
        payload: &'a [u8],
    ) -> Record<'a> {
        let time = self
            .runtime
            .now()
            .max(self.store.last_time().saturating_add(1));
        Record {
            sequence: self.store.last() + 1,
            time,
            flags: Flags::default(),
            subject,
            headers,
            payload,
        }
    }

    async fn accept<'a>(
        &mut self,
        mut record: Record<'a>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Accepted, Failure> {
        self.check_accepting()?;
        if record.headers.is_empty() {
            self.check_size(&record)?;
        } else {
            let fields = PublishHeaders::parse(record.headers);
            record.headers = self.stored_headers(record.headers, &fields, buffer);
            self.check_size(&record)?;
            self.check_expectations(record.subject, &fields).await?;
            self.check_schedule(record.subject, &fields).await?;
            if !fields.id.is_empty()
                && let Some(sequence) = self.ids.find(fields.id)
            {
                return Ok(Accepted::Duplicate(sequence));
            }
            self.check_effects(&fields)?;
            record.flags =
                fields.flags(&self.config) | Flags::REMOVES.when(!fields.schedule.is_empty());
        }
        self.check_limits(&record).await?;
        self.append(record).await?;
        Ok(Accepted::Stored(record.sequence))
    }

    /// Returns the headers without the field that an import adds, and with implied fields.
    fn stored_headers<'a>(
        &self,
        headers: &'a [u8],
        fields: &PublishHeaders,
        buffer: &'a mut Vec<u8>,
    ) -> &'a [u8] {
        // A message that expired before the marker of an older one would go unnoticed.
        let least = if self.config.max_msgs_per_subject == 1 {
            0
        } else {
            self.config.subject_delete_marker_ttl / SECOND
        };
        let is_raised =
            matches!(Ttl::parse(fields.ttl), Ok(Ttl::After(ttl)) if ttl / SECOND < least);
        let needs_rollup = !fields.schedule.is_empty() && fields.rollup.is_empty();
        if fields.request_info.is_empty() && !is_raised && !needs_rollup {
            return headers;
        }
        Headers::copy(
            buffer,
            headers,
            &["Nats-Request-Info:", "Nats-TTL:"][..1 + usize::from(is_raised)],
        )
        .number("TTL", is_raised.then_some(least as u64))
        .text("Rollup", if needs_rollup { "sub" } else { "" })
        .end()
    }

    #[inline]
    pub(super) fn check_size(&self, record: &Record) -> Result<(), ApiError> {
        let exceeds =
            (record.headers.len() + record.payload.len()) as u64 > self.config.max_msg_size as u64;
        refuse_if(exceeds || !record.fits(), ApiError::MESSAGE_TOO_LARGE)?;
        refuse_if(
            record.headers.len() > usize::from(u16::MAX),
            ApiError::HEADERS_TOO_LARGE,
        )
    }

    async fn check_expectations(
        &mut self,
        subject: &[u8],
        fields: &PublishHeaders<'_>,
    ) -> Result<(), Failure> {
        let PublishHeaders {
            expected_stream,
            expected_subject,
            expected_sequence,
            ..
        } = *fields;
        refuse_if(!fields.batch.is_empty(), ApiError::ATOMIC_DISABLED)?;
        refuse_if(!fields.increment.is_empty(), ApiError::COUNTERS_DISABLED)?;
        refuse_if(
            !api::is_level_supported(fields.required_level),
            ApiError::REQUIRED_API_LEVEL,
        )?;
        refuse_if(
            !expected_stream.is_empty() && expected_stream != self.config.name.as_bytes(),
            ApiError::WRONG_STREAM,
        )?;
        refuse_if(
            !self.config.allow_msg_ttl && Ttl::parse(fields.ttl).is_ok_and(|ttl| ttl != Ttl::Unset),
            ApiError::TTL_DISABLED,
        )?;
        // As in nats-server 2.11, a subject without a sequence expects nothing.
        if !fields.expected_subject_sequence.is_empty() {
            let last = self
                .store
                .last_by_subject(if expected_subject.is_empty() {
                    subject
                } else {
                    expected_subject
                })
                .await?;
            let last = last.map_or(0, |entry| entry.sequence);
            if protocol::number(fields.expected_subject_sequence) != Some(last) {
                return Err(ApiError::wrong_last_sequence(last).into());
            }
        }
        if !expected_sequence.is_empty()
            && protocol::number(expected_sequence) != Some(self.store.last())
        {
            return Err(ApiError::wrong_last_sequence(self.store.last()).into());
        }
        Ok(refuse_if(
            !fields.source.is_empty(),
            ApiError::SOURCE_HEADER_NOT_ALLOWED,
        )?)
    }

    async fn check_schedule(
        &mut self,
        subject: &[u8],
        fields: &PublishHeaders<'_>,
    ) -> Result<(), Failure> {
        let (
            config,
            PublishHeaders {
                schedule_target: target,
                scheduler,
                ..
            },
        ) = (&self.config, fields);
        if !fields.schedule.is_empty() {
            refuse_if(!config.allow_msg_schedules, ApiError::SCHEDULES_DISABLED)?;
            api::parse_schedule(fields.schedule)?;
            let ttl =
                Ttl::parse(fields.schedule_ttl).map_err(|_| ApiError::SCHEDULE_TTL_INVALID)?;
            refuse_if(
                ttl != Ttl::Unset && !config.allow_msg_ttl,
                ApiError::TTL_DISABLED,
            )?;
            self.runtime.pace(2 * config.subjects.len()).await;
            let is_own = config
                .subjects
                .iter()
                .any(|own| matches(own.as_bytes(), target));
            refuse_if(
                !is_own || !api::is_valid_literal(target) || *target == subject,
                ApiError::SCHEDULE_TARGET_INVALID,
            )?;
            refuse_if(
                !fields.schedule_source.is_empty(),
                ApiError::SCHEDULE_SOURCE_INVALID,
            )?;
            refuse_if(
                !fields.schedule_time_zone.is_empty(),
                ApiError::SCHEDULE_TIME_ZONE_INVALID,
            )?;
            let has_other_rollup = !fields.rollup.is_empty() && !fields.rolls_up_subject();
            refuse_if(
                has_other_rollup || !fields.schedule_rollup.is_empty(),
                ApiError::SCHEDULE_ROLLUP_INVALID,
            )?;
        }
        if !fields.schedule_next.is_empty() || !scheduler.is_empty() {
            refuse_if(
                !fields.ends_schedule()
                    || *scheduler == subject
                    || !api::is_valid_literal(scheduler),
                ApiError::SCHEDULER_INVALID,
            )?;
            refuse_if(!config.allow_msg_schedules, ApiError::SCHEDULES_DISABLED)?;
            let last = Box::pin(self.store.last_by_subject(scheduler)).await?;
            refuse_if(
                last.is_some_and(|last| !self.lifetimes.is_schedule(last.sequence)),
                ApiError::SCHEDULER_INVALID,
            )?;
        }
        Ok(())
    }

    fn check_effects(&self, fields: &PublishHeaders) -> Result<(), ApiError> {
        let (last_id, text) = (self.ids.last(self.store.last()), String::from_utf8_lossy);
        if !fields.expected_id.is_empty() && fields.expected_id != last_id {
            return Err(ApiError::wrong_last_id(text(last_id)));
        } else if !fields.rollup.is_empty() && !self.config.allow_rollup_hdrs {
            return Err(ApiError::rollup_failed("rollup not permitted"));
        } else if !fields.rollup.is_empty() && !fields.rolls_up_subject() && !fields.rolls_up_all()
        {
            return Err(ApiError::rollup_failed(format!(
                "rollup value invalid: {:?}",
                text(fields.rollup)
            )));
        }
        Ttl::parse(fields.ttl).map(drop)
    }

    /// Returns whether a message only uses up its sequence, because no consumer wants it.
    #[inline]
    fn lacks_interest(&mut self, subject: &[u8]) -> bool {
        self.config.retention == Retention::Interest && !self.consumers.is_needed(u64::MAX, subject)
    }

    /// Checks the limits of the server and the account, and those of a stream that discards new
    /// messages. A limit of -1 becomes the largest number.
    pub(super) async fn check_limits(&mut self, record: &Record<'_>) -> Result<(), Failure> {
        let (storage, bytes, max_bytes) = (
            self.config.storage,
            self.store.bytes(),
            self.config.max_bytes as u64,
        );
        refuse_if(
            self.used[0].others() + bytes > self.account.services().limit(storage),
            ApiError::INSUFFICIENT_RESOURCES,
        )?;
        if self.lacks_interest(record.subject) {
            return Ok(());
        }
        let size = self.store.size(record.length(), !record.headers.is_empty());
        refuse_if(
            self.used[1].others() + max_bytes.min(bytes + size) > self.account.limit(storage),
            ApiError::ACCOUNT_RESOURCES_EXCEEDED,
        )?;
        let (is_full, is_too_large) = (
            self.store.messages() >= self.config.max_msgs as u64,
            bytes + size > max_bytes,
        );
        if self.config.discard == Discard::Old
            || !(is_full || is_too_large || self.config.discard_new_per_subject)
        {
            return Ok(());
        }
        let subjects = self.store.subjects();
        let replaced = subjects
            .find(record.subject)
            .filter(|id| subjects.get(*id).count >= self.config.max_msgs_per_subject as u64);
        let reason = match replaced {
            Some(_) if self.config.discard_new_per_subject && !record.flags.has(Flags::REMOVES) => {
                "maximum messages per subject exceeded"
            }
            None if is_full => "maximum messages exceeded",
            _ if !is_too_large => return Ok(()),
            Some(id)
                if self
                    .store
                    .first_of(id)
                    .await
                    .map(|old| self.store.size_of(&old) >= size)? =>
            {
                return Ok(());
            }
            _ => "maximum bytes exceeded",
        };
        Err(ApiError::store_failed(reason).into())
    }

    /// Stores a message that has passed its checks.
    pub(super) async fn append(&mut self, record: Record<'_>) -> Result<(), Fault> {
        if self.lacks_interest(record.subject) {
            self.store.skip_to(record.sequence, record.time);
            self.demand_journal();
            self.runtime.pace(self.consumers.search_work()).await;
            self.remember(Record {
                flags: Flags::ID.when(record.flags.has(Flags::ID)),
                ..record
            });
            return self.roll_up(record).await;
        }
        if self.republish.is_some() {
            self.publish_again(&record).await?;
        }
        let entry = self.store.append(record);
        let work = self.consumers.note_added(record.sequence, record.subject);
        self.runtime.pace(work).await;
        self.apply_rules(&entry, record).await
    }

    /// Removes what a new message displaces. Recovery repeats this for the messages after the mark.
    pub(super) async fn apply_rules(
        &mut self,
        entry: &Entry,
        record: Record<'_>,
    ) -> Result<(), Fault> {
        self.remember(record);
        if self.config.allow_msg_schedules && self.lifetimes.has_timed_messages() {
            // A schedule is a rollup, so it is the oldest message of its subject.
            let oldest = Box::pin(self.store.first_of(entry.subject)).await?;
            if oldest.sequence != entry.sequence {
                self.lifetimes.cancel_schedule(oldest.sequence);
            }
        }
        // A marker or a scheduled message takes the place of its cause, and displaces no other.
        if record.flags.has(Flags::REMOVES) && PublishHeaders::parse(record.headers).is_successor()
        {
            self.roll_up(record).await?;
        }
        if self.store.subjects().get(entry.subject).count > self.config.max_msgs_per_subject as u64
            && !self.config.discard_new_per_subject
        {
            self.enforce_subject_limit(entry.subject).await?;
        }
        if self.must_discard() {
            self.enforce_limits().await?;
        }
        if record.flags.has(Flags::REMOVES) {
            self.roll_up(record).await?;
        }
        Ok(())
    }

    /// Notes the age, id, lifetime and schedule of a message.
    #[inline]
    pub(super) fn remember(&mut self, record: Record) {
        self.lifetimes.note_time(record.time, self.config.max_age);
        if record.flags.has(Flags::ID | Flags::TIMED) {
            let fields = PublishHeaders::parse(record.headers);
            if record.flags.has(Flags::ID) {
                self.ids.add(
                    fields.id,
                    record.sequence,
                    record.time,
                    self.is_in_duplicate_window(record.time),
                );
            }
            if record.flags.has(Flags::TIMED) {
                self.lifetimes.add(&record, &fields, &self.config);
            }
        }
    }

    pub(super) fn is_in_duplicate_window(&self, time: i64) -> bool {
        self.config.duplicate_window > self.runtime.now().saturating_sub(time).max(0)
    }

    async fn roll_up(&mut self, record: Record<'_>) -> Result<(), Fault> {
        if !record.flags.has(Flags::REMOVES) {
            return Ok(());
        }
        let fields = PublishHeaders::parse(record.headers);
        // As in nats-server, a client's rollup with wildcards removes all that match. The rollup of
        // a marker or of a schedule replaces only its own subject.
        let is_pattern = fields.marker_reason.is_empty() && fields.schedule.is_empty();
        let own = fields.rolls_up_subject().then(|| match is_pattern {
            true => Filter::new([record.subject]),
            false => Filter::literal(record.subject),
        });
        let schedule = fields
            .ends_schedule()
            .then(|| Filter::literal(fields.scheduler));
        for filter in [own, schedule, fields.rolls_up_all().then(Filter::default)]
            .into_iter()
            .flatten()
        {
            Box::pin(self.remove_matching(&filter, record.sequence, u64::MAX, Cause::Rollup))
                .await?;
        }
        Ok(())
    }

    /// Publishes a message that is about to be stored to its `republish` destination.
    async fn publish_again(&mut self, record: &Record<'_>) -> Result<(), Fault> {
        let (mut subject, mut buffer) =
            (Vec::new(), Vec::with_capacity(256 + record.headers.len()));
        let is_selected = self
            .republish
            .as_ref()
            .is_some_and(|rule| rule.apply(record.subject, self.runtime.random(), &mut subject));
        if is_selected && api::is_valid_literal(&subject) && !api::is_reserved_destination(&subject)
        {
            let last = self
                .store
                .last_by_subject(record.subject)
                .await?
                .map_or(0, |last| last.sequence);
            let is_headers_only = self
                .config
                .republish
                .as_ref()
                .is_some_and(|rule| rule.headers_only);
            let headers = describe(&mut buffer, record, &self.config.name)
                .number("Last-Sequence", last)
                .number(
                    "Msg-Size",
                    is_headers_only.then_some(record.payload.len() as u64),
                )
                .end();
            let payload = if is_headers_only { &[] } else { record.payload };
            Message {
                subject: &subject,
                reply: b"",
                headers,
                payload,
            }
            .publish(self.gate.events());
        }
        Ok(())
    }
}
