//! The way of a message into a stream, from a publisher, a source or the expiry.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use gnatsd_core::auth::CALLOUT_SUBJECT;
use gnatsd_core::link::denials::Denials;
use gnatsd_core::subject::matches;

use super::batch_checks::CheckedBatch;
use super::checks::{check_discard_new, check_headers, check_size};
use super::counters::{self, Counter};
use super::failure::{Failure, refuse_if};
use super::fast_batches::{self, FastBatches, Label, Outcome, Publisher};
use super::get::describe;
use super::open_batches::{OpenBatch, OpenBatches, Staged};
use crate::api::{self, ApiError, Discard, PublishHeaders, StreamConfig, SubjectTransform};
use crate::commit::{Committer, Gate};
use crate::contents::{Contents, ID_STATE_BYTES, Successor};
use crate::format::{Flags, Reader, Record};
use crate::interface::{Mutant, Nanos};
use crate::links::protocol::{Headers, Message};
use crate::runtime::Share;
use crate::services::{Account, Demand, Scopes};
use crate::store::Fault;

/// Bytes of markers and scheduled messages after which the expiry waits for the disk.
const UNCOMMITTED_BYTES_MAX: usize = 16 << 20;

/// Result of a message that has passed its checks.
enum Accepted {
    Stored(u64),
    /// The message with this sequence has the same id.
    Duplicate(u64),
    /// The last sequence of a counter or an atomic batch, and further fields for the answer.
    Described(u64, Vec<u8>),
    /// The message waits for the end of its atomic batch.
    Staged,
}

/// Buffers for the subject and the headers of the message that is being handled.
#[derive(Default)]
pub(super) struct Buffers {
    pub(super) subject: Vec<u8>,
    pub(super) headers: Vec<u8>,
}

/// Checks and stores the messages of one stream.
pub(super) struct Intake {
    account: Rc<Account>,
    transform: Option<SubjectTransform>,
    republish: Option<SubjectTransform>,
    /// The subjects that were denied to the user who has defined the stream.
    denials: Option<Box<Denials>>,
    /// The bytes of the stream's messages in the totals.
    used: Scopes<Share>,
    /// See [`set_credit`](Self::set_credit).
    credit: Cell<u64>,
    batches: OpenBatches,
    fast_batches: FastBatches,
}

/// Returns the subject for the answer to a publisher, which is empty if it gets none.
#[inline]
pub(super) fn reply_subject<'a>(config: &StreamConfig, message: Message<'a>) -> &'a [u8] {
    if config.no_ack { &[] } else { message.reply }
}

impl Intake {
    pub(super) fn new(account: Rc<Account>, config: &StreamConfig) -> Self {
        Self {
            used: account.used_shares(config),
            account,
            transform: None,
            republish: None,
            denials: None,
            credit: Cell::new(0),
            batches: OpenBatches::default(),
            fast_batches: FastBatches::default(),
        }
    }

    pub(super) fn configure(&mut self, config: &StreamConfig) {
        // Another number of replicas is another tier.
        let bytes = self.used.server.own();
        self.used = self.account.used_shares(config);
        self.used.set(bytes);
        let transform = config.subject_transform.as_ref();
        self.transform = transform.and_then(|rule| rule.compile().ok());
        let republish = config.republish.as_ref();
        self.republish = republish.and_then(|rule| rule.compile().ok());
        let patterns = config.denied_patterns();
        self.denials = patterns.map(|it| Box::new(Denials::withholding(it)));
        // An open batch can have a denied message, which must not be published again.
        if !config.allow_atomic || self.denials.is_some() && self.republish.is_some() {
            self.batches = OpenBatches::default();
        }
        if !config.allow_batched {
            self.forget_fast_batches();
        }
    }

    /// Ends the open fast batches, so that no later answer confirms a message that may be gone.
    pub(super) fn forget_fast_batches(&mut self) {
        self.fast_batches = FastBatches::default();
    }

    /// Appends the open batches for the next leader.
    pub(super) fn encode_batches(&self, out: &mut Vec<u8>) {
        self.batches.encode(out);
        self.fast_batches.encode(out);
    }

    /// Goes on with the open batches of the previous leader.
    pub(super) fn take_over_batches(&mut self, reader: &mut Reader) -> Option<()> {
        self.batches.take_over(reader, &self.account)?;
        self.fast_batches.take_over(reader, &self.account)
    }

    /// Returns when [`run_timers`](Self::run_timers) has work.
    #[inline]
    pub(super) fn next_timer(&self) -> Nanos {
        self.batches
            .next_timer()
            .min(self.fast_batches.next_timer())
    }

    /// Abandons the batches of silent publishers.
    #[inline]
    pub(super) fn run_timers(&mut self, gate: &mut Gate) {
        let now = self.account.runtime().now();
        self.batches.abandon_silent(now, gate);
        self.fast_batches.abandon_silent(now);
    }

    /// Sets the bytes that the stream adds to the totals of the server and the account.
    pub(super) fn set_used(&self, bytes: u64) {
        self.used.set(bytes);
    }

    /// Handles the message of a publisher.
    pub(super) async fn publish(
        &mut self,
        contents: &mut Contents,
        committer: &mut Committer,
        message: Message<'_>,
        buffers: &mut Buffers,
    ) -> Result<(), Fault> {
        // The requests to an auth service have the passwords of other clients.
        if message.subject == CALLOUT_SUBJECT.as_bytes() {
            return Ok(());
        }
        let subject = self.transformed(message.subject, &mut buffers.subject);
        let record = contents.next_record(subject, message.headers, message.payload);
        let result = if let Err(error) = self.check_renaming(message.subject, message.headers) {
            Err(error.into())
        } else if message.reply.starts_with(api::subjects::ACK.as_bytes()) {
            Box::pin(self.accept_delivery(contents, committer, message)).await
        } else if contents.config().allow_batched
            && let Some(label) = fast_batches::find_label(message)
        {
            let reply = reply_subject(contents.config(), message);
            let buffer = &mut buffers.headers;
            let work = self.accept_fast(contents, committer, record, [&label, reply], buffer);
            match Box::pin(work).await {
                Ok(()) => return Ok(()),
                Err(failure) => Err(failure),
            }
        } else if message.reply.ends_with(fast_batches::LABEL_END) {
            Err(ApiError::FAST_BATCH_DISABLED.into())
        } else if contents.config().allow_atomic
            && let Some(id) = PublishHeaders::find_batch_id(record.headers)
        {
            match self.stage(contents, committer, record, &mut buffers.headers) {
                Ok(Some(batch)) => {
                    let end = [id, message.headers];
                    Box::pin(self.accept_batch(contents, committer, end, batch.messages())).await
                }
                Ok(None) => Ok(Accepted::Staged),
                Err(error) => Err(error.into()),
            }
        } else {
            self.accept(contents, committer, record, &mut buffers.headers)
                .await
        };
        let reply = reply_subject(contents.config(), message);
        let gate = committer.gate();
        match result {
            Ok(Accepted::Stored(sequence)) => gate.acknowledge(reply, sequence, b""),
            Ok(Accepted::Duplicate(sequence)) => {
                gate.acknowledge(reply, sequence, br#","duplicate": true"#)
            }
            Ok(Accepted::Described(sequence, fields)) => gate.acknowledge(reply, sequence, &fields),
            Ok(Accepted::Staged) => gate.tell_publisher(reply, b""),
            Err(failure) => {
                let (error, result) = failure.split();
                gate.refuse(reply, &error);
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
            Some(rule) if rule.apply(subject, self.account.runtime().random(), buffer) => buffer,
            _ => subject,
        }
    }

    /// Returns whether a message is denied to the user who has defined the stream.
    #[inline]
    pub(super) fn is_denied(&self, subject: &[u8], headers: &[u8]) -> bool {
        self.denials.as_ref().is_some_and(|it| {
            self.account.runtime().charge(it.work());
            it.withholds(subject, headers)
        })
    }

    /// Checks that the rules of the stream rename no denied message. One can be on its way while an
    /// update removes its subject and adds these rules.
    #[inline]
    pub(super) fn check_renaming(&self, subject: &[u8], headers: &[u8]) -> Result<(), ApiError> {
        match self.denials.is_some() && self.has_rules() && self.is_denied(subject, headers) {
            true => Err(ApiError::store_failed("its subject has left the stream")),
            false => Ok(()),
        }
    }

    /// Returns whether the stream has a `subject_transform` or a `republish`.
    fn has_rules(&self) -> bool {
        self.transform.is_some() || self.republish.is_some()
    }

    async fn accept<'a>(
        &self,
        contents: &mut Contents,
        committer: &mut Committer,
        mut record: Record<'a>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Accepted, Failure> {
        self.check_accepting(contents, committer)?;
        if record.headers.is_empty() {
            check_size(contents, &record)?;
        } else if let Some(sequence) = check_headers(contents, &mut record, buffer).await? {
            return Ok(Accepted::Duplicate(sequence));
        }
        if contents.config().allow_msg_counter {
            return Box::pin(self.count(contents, committer, record)).await;
        }
        if self.check_limits(contents, &record)? {
            check_discard_new(contents, &record).await?;
        }
        self.store(contents, committer, record).await?;
        Ok(Accepted::Stored(record.sequence))
    }

    /// Stores the delivery of a consumer whose receiver is this stream.
    ///
    /// Its subject and headers are stored ones, and no permission has seen them as a publish. So it
    /// must not pass for another message of the stream, must keep the subject that deny lists
    /// judge, and schedules nothing.
    async fn accept_delivery(
        &self,
        contents: &mut Contents,
        committer: &mut Committer,
        message: Message<'_>,
    ) -> Result<Accepted, Failure> {
        let config = contents.config();
        contents.runtime().charge(2 * config.subjects.len());
        refuse_if(
            self.has_rules()
                || !config.sources.is_empty()
                || self.is_denied(message.subject, message.headers)
                || config
                    .subjects
                    .iter()
                    .any(|it| matches(it.as_bytes(), message.subject)),
            ApiError::store_failed("the stream does not take this delivery"),
        )?;
        let mut unscheduled = Vec::new();
        let headers = Headers::copy(&mut unscheduled, message.headers, &["Nats-Schedule"]).end();
        let record = contents.next_record(message.subject, headers, message.payload);
        self.accept(contents, committer, record, &mut Vec::new())
            .await
    }

    /// Stores the message of a fast batch. The caller answers only if this fails.
    async fn accept_fast<'a>(
        &mut self,
        contents: &mut Contents,
        committer: &mut Committer,
        record: Record<'a>,
        [label, reply]: [&[u8]; 2],
        buffer: &'a mut Vec<u8>,
    ) -> Result<(), Failure> {
        let label = Label::parse(label).ok_or(ApiError::FAST_BATCH_PATTERN_INVALID)?;
        let gate = committer.gate();
        if !(self.fast_batches).admit(&label, &self.account, &mut Publisher { gate, reply })? {
            return Ok(());
        }
        let result = match self.accept(contents, committer, record, buffer).await {
            Err(Failure::Fault(fault)) => return Err(fault.into()),
            result => result.map_err(|it| it.split().0),
        };
        let outcome = match &result {
            Ok(Accepted::Stored(sequence)) => Outcome::Stored(*sequence, b""),
            Ok(Accepted::Described(sequence, fields)) => Outcome::Stored(*sequence, fields),
            Ok(Accepted::Duplicate(sequence)) => Outcome::Duplicate(*sequence),
            Ok(Accepted::Staged) => unreachable!("only an atomic batch waits"),
            Err(error) => Outcome::Refused(error),
        };
        let gate = committer.gate();
        (self.fast_batches).conclude(&label, outcome, &mut Publisher { gate, reply });
        Ok(())
    }

    /// Adds a checked message to the counter of its subject, and stores the total.
    async fn count(
        &self,
        contents: &mut Contents,
        committer: &mut Committer,
        record: Record<'_>,
    ) -> Result<Accepted, Failure> {
        let mut counter = Counter::load(contents, record.subject).await?;
        let counted = counter.add(&record, contents).await?;
        let sent = record.headers;
        let mut record = Record {
            headers: &counted.headers,
            payload: &counted.payload,
            ..record
        };
        check_size(contents, &record)?;
        self.check_limits(contents, &record)?;
        chain_total(contents, committer, &mut record);
        self.store(contents, committer, record).await?;
        Ok(Accepted::Described(
            record.sequence,
            counters::answer_field(&record, sent),
        ))
    }

    /// Adds a message to its atomic batch. Returns the batch if this message completes it.
    fn stage<'a>(
        &mut self,
        contents: &Contents,
        committer: &mut Committer,
        mut record: Record<'a>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Option<OpenBatch>, ApiError> {
        let fields = PublishHeaders::parse(record.headers);
        if !fields.request_info.is_empty() || !fields.required_level.is_empty() {
            let dropped = ["Nats-Request-Info:", "Nats-Required-Api-Level:"];
            record.headers = Headers::copy(buffer, record.headers, &dropped).end();
        }
        self.check_accepting(contents, committer)?;
        check_size(contents, &record)?;
        self.batches
            .add(&record, &fields, &self.account, committer.gate())
    }

    /// Checks a complete atomic batch, and stores all of its messages.
    ///
    /// The turn handles nothing else meanwhile, so no reader and no commit gets a part of them.
    /// `end_headers` are those of the message that ends the batch, and gets the answer.
    async fn accept_batch(
        &self,
        contents: &mut Contents,
        committer: &mut Committer,
        [id, end_headers]: [&[u8]; 2],
        staged: &[Staged],
    ) -> Result<Accepted, Failure> {
        let batch = CheckedBatch::new(contents, staged).await?;
        // One message may pass the limit of the server, but a batch could do so by far.
        let bytes = contents
            .limits()
            .bytes
            .min(contents.store().bytes() + batch.bytes());
        self.check_server_limit(contents, bytes)?;
        self.check_allowance(contents, Demand::Id, ID_STATE_BYTES * batch.id_count())?;
        self.check_storage(contents, batch.bytes())?;
        // Recovery drops a broken batch only after the mark. So the mark must not reach the disk
        // before the records, and the answer must wait for the mark.
        committer.demand_sync();
        let id = serde_json::json!(String::from_utf8_lossy(id));
        let mut fields = format!(r#","batch":{id},"count":{}"#, staged.len()).into_bytes();
        for index in 0..staged.len() {
            let mut record = batch.record(index, contents);
            if contents.config().allow_msg_counter {
                chain_total(contents, committer, &mut record);
                if index + 1 == staged.len() {
                    fields.extend(counters::answer_field(&record, end_headers));
                }
            }
            if contents.runtime().mutant() == Some(Mutant::HalfBatch) {
                record.flags = record.flags.indexed();
            }
            // Only a recovery takes the earlier messages back.
            let stored = self.store(contents, committer, record).await;
            stored.map_err(|fault| Fault::Disk(io::Error::other(fault.to_string())))?;
            contents.runtime().pace(20 + record.length() / 32).await;
        }
        Ok(Accepted::Described(contents.store().last(), fields))
    }

    /// Checks and stores the copy of a message of another stream.
    pub(super) async fn accept_copy(
        &self,
        contents: &mut Contents,
        committer: &mut Committer,
        mut record: Record<'_>,
    ) -> Result<(), Failure> {
        self.check_accepting(contents, committer)?;
        let may_go_back = self.account.runtime().mutant() == Some(Mutant::MirrorGoesBack);
        if record.sequence <= contents.store().last() && !may_go_back {
            // A purge has moved the mirror beyond this message.
            return Ok(());
        }
        check_size(contents, &record)?;
        let fields = PublishHeaders::parse(record.headers);
        if contents.config().mirror.is_none() && contents.find_id(fields.id).is_some() {
            // Only the journal can tell that the source has passed this message.
            committer.demand_journal();
            return Ok(());
        }
        record.flags = fields.flags(contents.config()) | Flags::COPIED;
        if contents.config().allow_msg_counter {
            return Box::pin(self.count(contents, committer, record))
                .await
                .map(drop);
        }
        if self.check_limits(contents, &record)? {
            check_discard_new(contents, &record).await?;
        }
        Ok(self.store(contents, committer, record).await?)
    }

    /// Removes the expired messages, and stores the markers and scheduled messages that are due.
    pub(super) async fn expire(
        &self,
        contents: &mut Contents,
        committer: &mut Committer,
    ) -> Result<(), Fault> {
        let start = contents.runtime().time_of_day();
        let mut buffer = Vec::new();
        let may_append = self.check_accepting(contents, committer).is_ok();
        while contents.store().unwritten_bytes() + committer.bytes_in_flight()
            < UNCOMMITTED_BYTES_MAX
            && let Some(successor) = contents.expire(start, may_append).await?
        {
            let Successor {
                subject,
                headers,
                payload,
            } = &successor;
            let fields = PublishHeaders::parse(headers);
            let mut record = Record {
                flags: fields.flags(contents.config()),
                ..contents.next_record(subject, headers, payload)
            };
            // A schedule can be older than the rules, whose user must not rename a denied run.
            let is_denied = self.is_denied(subject, headers);
            // A marker has the subject of a stored message, which is transformed already.
            if !fields.scheduler.is_empty() && !is_denied {
                let subject = self.transformed(subject, &mut buffer);
                record = Some(Record { subject, ..record })
                    .filter(Record::fits)
                    .unwrap_or(record);
            }
            if fields.ends_schedule()
                || fields.scheduler.is_empty()
                || self.has_room_for_run(contents, &record).await?
            {
                let rule = self.republish.as_ref().filter(|_| !is_denied);
                store(contents, committer, record, rule).await?;
            }
            self.account
                .runtime()
                .pace(100 + record.length() / 32)
                .await;
        }
        contents.postpone_expiry();
        Ok(())
    }

    /// Returns whether the message of a repeating schedule fits. It replaces nothing, so the
    /// schedule otherwise skips this run.
    async fn has_room_for_run(
        &self,
        contents: &mut Contents,
        record: &Record<'_>,
    ) -> Result<bool, Fault> {
        if contents.config().discard == Discard::New
            && let Err(failure) = check_discard_new(contents, record).await
        {
            return failure.split().1.map(|()| false);
        }
        let size = contents.store().size(record.length(), true);
        Ok(self.check_storage(contents, size).is_ok())
    }

    /// Checks that the stream takes new messages.
    #[inline(always)]
    pub(super) fn check_accepting(
        &self,
        contents: &Contents,
        committer: &Committer,
    ) -> Result<(), ApiError> {
        refuse_if(contents.config().sealed, ApiError::STREAM_SEALED)?;
        if self.account.services().is_disk_full() && contents.store().directory().is_some() {
            return Err(ApiError::store_failed("no space left on device"));
        }
        committer.health().check_accepting(contents.runtime().now())
    }

    /// Returns the most bytes that the stream could have if its account had only `others` more.
    pub(super) fn capacity(&self, contents: &Contents, others: u64) -> u64 {
        contents.limits().bytes.min(
            self.account
                .tiers()
                .capacity(contents.config())
                .saturating_sub(others),
        )
    }

    /// Lets the next messages exceed the quota by the `bytes` that they free in another stream.
    pub(super) fn set_credit(&self, bytes: u64) {
        self.credit.set(bytes);
    }

    /// Checks that the server is within its limit if this stream has `bytes`.
    #[inline]
    fn check_server_limit(&self, contents: &Contents, bytes: u64) -> Result<(), ApiError> {
        let limit = self.account.services().limit(contents.config().storage);
        refuse_if(
            self.used.server.others() + bytes > limit,
            ApiError::INSUFFICIENT_RESOURCES,
        )
    }

    /// Checks that the server is within its limit, and takes `size` bytes of the account's room.
    #[inline(always)]
    fn check_storage(&self, contents: &Contents, size: u64) -> Result<(), ApiError> {
        let bytes = contents.store().bytes();
        self.check_server_limit(contents, bytes)?;
        let needed = contents.limits().bytes.min(bytes + size);
        if self.used.account.others() + needed
            > self
                .account
                .tiers()
                .room(contents.config())
                .saturating_add(self.credit.get())
            && size > 0
        {
            return Err(self.account.refuse_message(contents.config(), size));
        }
        // Other streams can run before the end of this turn.
        self.used.set(needed);
        Ok(())
    }

    /// See [`Contents::check_allowance`].
    pub(super) fn check_allowance(
        &self,
        contents: &Contents,
        demand: Demand,
        bytes: u64,
    ) -> Result<(), ApiError> {
        contents.check_allowance(&self.account, demand, bytes)
    }

    /// Checks the limits of the server and the account. Returns whether the message must also pass
    /// [`check_discard_new`].
    #[inline(always)]
    fn check_limits(&self, contents: &mut Contents, record: &Record) -> Result<bool, ApiError> {
        let size = match contents.lacks_interest(record.sequence, record.subject) {
            true => 0,
            false => contents
                .store()
                .size(record.length(), !record.headers.is_empty()),
        };
        if record.flags.has(Flags::ID) && contents.config().duplicate_window > 0 {
            self.check_allowance(contents, Demand::Id, ID_STATE_BYTES)?;
        }
        self.check_storage(contents, size)?;
        Ok(size > 0 && contents.config().discard == Discard::New)
    }

    /// Stores a message that has passed its checks, and publishes it again if the stream has a
    /// `republish`.
    #[inline(always)]
    fn store<'a>(
        &'a self,
        contents: &'a mut Contents,
        committer: &'a mut Committer,
        record: Record<'a>,
    ) -> impl Future<Output = Result<(), Fault>> {
        store(contents, committer, record, self.republish.as_ref())
    }
}

/// Stores a message that has passed its checks, publishes it again by `rule`, and removes what it
/// displaces.
async fn store(
    contents: &mut Contents,
    committer: &mut Committer,
    record: Record<'_>,
    rule: Option<&SubjectTransform>,
) -> Result<(), Fault> {
    if contents.lacks_interest(record.sequence, record.subject) {
        contents.skip(record);
        // No record holds the sequence, so only the journal keeps it from being used again.
        committer.demand_journal();
        return contents.roll_up(record).await;
    }
    if let Some(rule) = rule {
        republish(rule, contents, committer.gate(), &record).await?;
    }
    let entry = contents.append(record);
    if contents.may_displace(&entry, &record) {
        contents.displace(&entry, record).await?;
    }
    Ok(())
}

/// Lets recovery drop the total of a counter if a power failure takes an earlier record of its
/// commit. That increment would otherwise count without its id, and again when it is repeated.
fn chain_total(contents: &Contents, committer: &mut Committer, record: &mut Record) {
    if contents.store().unwritten_bytes() > 0
        && contents.runtime().mutant() != Some(Mutant::TotalBehindGap)
    {
        record.flags = record.flags | Flags::NEEDS_PREVIOUS;
        // A confirmed total must lie before the mark, where damage costs only its own record.
        if committer
            .sync_interval(contents.config().persist_mode)
            .is_none()
        {
            committer.demand_journal();
        }
    }
}

/// Publishes a message that is about to be stored to the destination of `republish`.
async fn republish(
    rule: &SubjectTransform,
    contents: &mut Contents,
    gate: &mut Gate,
    record: &Record<'_>,
) -> Result<(), Fault> {
    let mut subject = Vec::new();
    let is_selected = rule.apply(record.subject, contents.runtime().random(), &mut subject);
    if !is_selected || !api::is_valid_literal(&subject) || api::is_reserved_destination(&subject) {
        return Ok(());
    }
    let last = contents.search().last_by_subject(record.subject).await?;
    let config = contents.config();
    let is_headers_only = config.republish.as_ref().is_some_and(|it| it.headers_only);
    let mut record = *record;
    let mut unbatched = Vec::new();
    if config.allow_atomic {
        // A stream at the destination would refuse the message, or wait for the rest of its batch.
        record.headers = Headers::copy(&mut unbatched, record.headers, &["Nats-Batch-"]).end();
    }
    let mut buffer = Vec::with_capacity(256 + record.headers.len());
    let headers = describe(&mut buffer, &record, &config.name)
        .number("Last-Sequence", last.map_or(0, |last| last.sequence))
        .number(
            "Msg-Size",
            is_headers_only.then_some(record.payload.len() as u64),
        )
        .end();
    Message {
        subject: &subject,
        reply: b"",
        headers,
        payload: if is_headers_only { &[] } else { record.payload },
    }
    .publish(gate.events());
    Ok(())
}
