//! The way of a message into a stream, from a publisher, a source or the expiry.

use std::rc::Rc;

use super::checks::{check_headers, check_size};
use super::failure::{Failure, refuse_if};
use super::get::describe;
use crate::api::{self, ApiError, Discard, PublishHeaders, StreamConfig, SubjectTransform};
use crate::commit::{Committer, Gate};
use crate::contents::{Contents, Successor};
use crate::format::{Flags, Record};
use crate::interface::Mutant;
use crate::links::protocol::Message;
use crate::runtime::Share;
use crate::services::{Account, Scopes};
use crate::store::Fault;

/// End of the reply subject of a message in a fast batch.
const FAST_BATCH_END: &[u8] = b".$FI";

/// Bytes of markers and scheduled messages after which the expiry waits for the disk.
const UNCOMMITTED_BYTES_MAX: usize = 16 << 20;

/// Result of a message that has passed its checks.
enum Accepted {
    Stored(u64),
    /// The message with this sequence has the same id.
    Duplicate(u64),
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
    /// The bytes of the stream's messages in the totals.
    used: Scopes<Share>,
}

/// Returns the subject for the answer to a publisher, which is empty if it gets none.
#[inline]
pub(super) fn reply_subject<'a>(config: &StreamConfig, message: Message<'a>) -> &'a [u8] {
    if config.no_ack { &[] } else { message.reply }
}

impl Intake {
    pub(super) fn new(account: Rc<Account>, config: &StreamConfig) -> Self {
        Self {
            used: account.used_shares(config.storage),
            account,
            transform: None,
            republish: None,
        }
    }

    pub(super) fn configure(&mut self, config: &StreamConfig) {
        let transform = config.subject_transform.as_ref();
        self.transform = transform.and_then(|rule| rule.compile().ok());
        let republish = config.republish.as_ref();
        self.republish = republish.and_then(|rule| rule.compile().ok());
    }

    /// Sets the bytes that the stream adds to the totals of the server and the account.
    pub(super) fn set_used(&mut self, bytes: u64) {
        self.used.set(bytes);
    }

    /// Handles the message of a publisher.
    pub(super) async fn publish(
        &self,
        contents: &mut Contents,
        committer: &mut Committer,
        message: Message<'_>,
        buffers: &mut Buffers,
    ) -> Result<(), Fault> {
        let subject = self.transformed(message.subject, &mut buffers.subject);
        let record = contents.next_record(subject, message.headers, message.payload);
        let result = if message.reply.ends_with(FAST_BATCH_END) {
            Err(ApiError::FAST_BATCH_DISABLED.into())
        } else {
            self.accept(contents, committer, record, &mut buffers.headers)
                .await
        };
        let reply = reply_subject(contents.config(), message);
        let gate = committer.gate();
        match result {
            Ok(Accepted::Stored(sequence)) => gate.acknowledge(reply, sequence, false),
            Ok(Accepted::Duplicate(sequence)) => gate.acknowledge(reply, sequence, true),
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
        self.check_limits(contents, &record).await?;
        self.store(contents, committer, record).await?;
        Ok(Accepted::Stored(record.sequence))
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
        self.check_limits(contents, &record).await?;
        Ok(self.store(contents, committer, record).await?)
    }

    /// Removes the expired messages, and stores the markers and scheduled messages that are due.
    pub(super) async fn expire(
        &self,
        contents: &mut Contents,
        committer: &mut Committer,
    ) -> Result<(), Fault> {
        let may_append = self.check_accepting(contents, committer).is_ok();
        while contents.store().unwritten_bytes() + committer.bytes_in_flight()
            < UNCOMMITTED_BYTES_MAX
            && let Some(successor) = contents.expire(may_append).await?
        {
            let Successor {
                subject,
                headers,
                payload,
            } = &successor;
            let record = Record {
                flags: PublishHeaders::parse(headers).flags(contents.config()),
                ..contents.next_record(subject, headers, payload)
            };
            self.store(contents, committer, record).await?;
            self.account.runtime().pace(100).await;
        }
        contents.postpone_expiry();
        Ok(())
    }

    /// Checks that the stream takes new messages.
    #[inline]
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

    /// Checks the limits of the server and the account, and those of a stream that discards new
    /// messages.
    async fn check_limits(
        &self,
        contents: &mut Contents,
        record: &Record<'_>,
    ) -> Result<(), Failure> {
        let storage = contents.config().storage;
        let bytes = contents.store().bytes();
        refuse_if(
            self.used.server.others() + bytes > self.account.services().limit(storage),
            ApiError::INSUFFICIENT_RESOURCES,
        )?;
        if contents.lacks_interest(record.subject) {
            return Ok(());
        }
        let config = contents.config();
        let limits = contents.limits();
        let store = contents.store();
        let size = store.size(record.length(), !record.headers.is_empty());
        if self.used.account.others() + limits.bytes.min(bytes + size) > self.account.limit(storage)
        {
            return Err(self.account.refuse_message(storage, size).into());
        }
        let is_full = store.messages() >= limits.messages;
        let is_too_large = bytes + size > limits.bytes;
        if config.discard == Discard::Old
            || !(is_full || is_too_large || config.discard_new_per_subject)
        {
            return Ok(());
        }
        let subjects = store.subjects();
        let replaced = subjects
            .find(record.subject)
            .filter(|id| subjects.get(*id).count >= limits.messages_per_subject);
        let reason = match replaced {
            Some(_) if config.discard_new_per_subject && !record.flags.has(Flags::REMOVES) => {
                "maximum messages per subject exceeded"
            }
            None if is_full => "maximum messages exceeded",
            _ if !is_too_large => return Ok(()),
            Some(id) => {
                let old = contents.search().first_of(id).await?;
                if contents.store().size_of(&old) >= size {
                    return Ok(());
                }
                "maximum bytes exceeded"
            }
            None => "maximum bytes exceeded",
        };
        Err(ApiError::store_failed(reason).into())
    }

    /// Stores a message that has passed its checks, and removes what it displaces.
    async fn store(
        &self,
        contents: &mut Contents,
        committer: &mut Committer,
        record: Record<'_>,
    ) -> Result<(), Fault> {
        if contents.lacks_interest(record.subject) {
            contents.skip(record);
            // No record holds the sequence, so only the journal keeps it from being used again.
            committer.demand_journal();
            return contents.roll_up(record).await;
        }
        if let Some(rule) = &self.republish {
            republish(rule, contents, committer.gate(), &record).await?;
        }
        let entry = contents.append(record);
        if contents.may_displace(&entry, &record) {
            contents.displace(&entry, record).await?;
        }
        Ok(())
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
    let mut buffer = Vec::with_capacity(256 + record.headers.len());
    let headers = describe(&mut buffer, record, &config.name)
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
