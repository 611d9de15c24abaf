//! The checks of a complete atomic batch. All of them precede its first change of the stream.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use gnatsd_core::subject::{has_wildcard, matches};

use super::checks::{check_headers, check_size};
use super::counters::Counter;
use super::failure::{Failure, refuse_if};
use super::open_batches::Staged;
use crate::api::{ApiError, Discard, PublishHeaders};
use crate::contents::Contents;
use crate::format::{Flags, Record};
use crate::links::protocol;
use crate::subjects::Filter;

/// Most bytes by which the totals of counters may enlarge a batch.
const COUNTED_BYTES_MAX: usize = 16 << 20;

/// A message in the form in which it will be stored.
struct Checked<'a> {
    subject: &'a [u8],
    headers: Cow<'a, [u8]>,
    payload: Cow<'a, [u8]>,
    flags: Flags,
}

/// What a batch does to one subject.
#[derive(Default)]
struct Written {
    /// The sizes of the messages that get a record.
    sizes: Vec<u64>,
    /// Whether the first message is a rollup.
    is_rolled_up: bool,
    /// Whether the last message is a schedule.
    is_schedule: bool,
    counter: Option<Box<Counter>>,
}

/// The messages of an atomic batch that have passed their checks.
#[derive(Default)]
pub(super) struct CheckedBatch<'a> {
    messages: Vec<Checked<'a>>,
    subjects: BTreeMap<&'a [u8], Written>,
    ids: BTreeSet<&'a [u8]>,
    /// Index of the last message that gets a record. An interest stream skips some messages.
    last_stored: Option<usize>,
    /// Sum of the sizes of the messages that get a record.
    bytes: u64,
    counted_bytes: usize,
}

impl<'a> CheckedBatch<'a> {
    /// Checks each message as if the earlier ones were stored, and the limits of the stream.
    pub(super) async fn new(
        contents: &mut Contents,
        staged: &'a [Staged],
    ) -> Result<Self, Failure> {
        let mut batch = Self::default();
        batch.messages.reserve_exact(staged.len());
        for message in staged {
            contents
                .runtime()
                .pace(20 + message.headers.len() / 2)
                .await;
            batch.add(contents, message).await?;
        }
        if contents.config().discard == Discard::New {
            batch.check_room(contents).await?;
        }
        Ok(batch)
    }

    /// Returns the bytes that the batch adds to the stream, before it displaces any.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn id_count(&self) -> u64 {
        self.ids.len() as u64
    }

    /// Returns the message with an index as the next record of the stream.
    pub(super) fn record(&self, index: usize, contents: &Contents) -> Record<'_> {
        let message = &self.messages[index];
        Record {
            flags: message.flags,
            ..contents.next_record(message.subject, &message.headers, &message.payload)
        }
    }

    async fn add(&mut self, contents: &mut Contents, message: &'a Staged) -> Result<(), Failure> {
        let fields = PublishHeaders::parse(&message.headers);
        self.check_against_earlier(contents, &message.subject, &fields)?;
        let mut record = contents.next_record(&message.subject, &message.headers, &message.payload);
        let mut buffer = Vec::new();
        let duplicate = check_headers(contents, &mut record, &mut buffer).await?;
        refuse_if(
            duplicate.is_some() || (!fields.id.is_empty() && !self.ids.insert(fields.id)),
            ApiError::BATCH_WITH_DUPLICATE,
        )?;
        let mut checked = Checked {
            subject: &message.subject,
            headers: Cow::Borrowed(&message.headers),
            payload: Cow::Borrowed(&message.payload),
            flags: record.flags,
        };
        let written = self.subjects.entry(&message.subject).or_default();
        written.is_rolled_up |= !fields.rollup.is_empty();
        written.is_schedule = !fields.schedule.is_empty();
        if contents.config().allow_msg_counter {
            let counter = match &mut written.counter {
                Some(counter) => counter,
                none => none.insert(Box::new(Counter::load(contents, record.subject).await?)),
            };
            let counted = counter.add(&record, contents).await?;
            self.counted_bytes += counted.headers.len() + counted.payload.len();
            refuse_if(
                self.counted_bytes > COUNTED_BYTES_MAX,
                ApiError::MESSAGE_TOO_LARGE,
            )?;
            checked.headers = counted.headers.into();
            checked.payload = counted.payload.into();
        } else if *record.headers != *message.headers {
            checked.headers = record.headers.to_vec().into();
        }
        let stored = contents.next_record(checked.subject, &checked.headers, &checked.payload);
        check_size(contents, &stored)?;
        let sequence = stored.sequence + self.messages.len() as u64;
        if !contents.lacks_interest(sequence, checked.subject) {
            let size = contents.store().size(stored.length(), true);
            written.sizes.push(size);
            self.bytes += size;
            if let Some(index) = self.last_stored.replace(self.messages.len()) {
                let previous = &mut self.messages[index];
                previous.flags = previous.flags | Flags::NEEDS_NEXT;
                checked.flags = checked.flags | Flags::NEEDS_PREVIOUS;
            }
        }
        self.messages.push(checked);
        Ok(())
    }

    /// Returns whether a pattern matches an earlier message of the batch.
    fn has_written(&self, pattern: &[u8], contents: &Contents) -> bool {
        if !has_wildcard(pattern) {
            return self.subjects.contains_key(pattern);
        }
        contents
            .runtime()
            .charge(self.subjects.len() * (2 + pattern.len() / 8));
        self.subjects
            .keys()
            .any(|subject| matches(pattern, subject))
    }

    /// Refuses a message whose expectation or rollup concerns an earlier one of the batch. The
    /// other checks can then look at the stream alone.
    fn check_against_earlier(
        &self,
        contents: &Contents,
        subject: &[u8],
        fields: &PublishHeaders,
    ) -> Result<(), ApiError> {
        refuse_if(!fields.expected_id.is_empty(), ApiError::BATCH_EXPECTS_ID)?;
        if self.messages.is_empty() {
            return Ok(());
        } else if !fields.expected_sequence.is_empty() {
            let last = contents.store().last() + self.messages.len() as u64;
            let is_right = protocol::number(fields.expected_sequence) == Some(last);
            refuse_if(is_right, ApiError::EXPECTATION_IN_BATCH)?;
            return Err(ApiError::wrong_last_sequence(last));
        }
        refuse_if(
            !fields.expected_subject_sequence.is_empty()
                && self.has_written(fields.expected_subject_or(subject), contents),
            ApiError::EXPECTATION_IN_BATCH,
        )?;
        refuse_if(
            fields.ends_schedule()
                && self
                    .subjects
                    .get(fields.scheduler)
                    .is_some_and(|it| !it.is_schedule),
            ApiError::SCHEDULER_INVALID,
        )?;
        let rolls_up_subject = fields.rolls_up_subject() || !fields.schedule.is_empty();
        if !contents.config().allow_rollup_hdrs {
            Ok(())
        } else if fields.rolls_up_all() {
            Err(ApiError::rollup_failed("batch rollup all invalid"))
        } else if rolls_up_subject && self.has_written(subject, contents) {
            Err(ApiError::rollup_failed("batch rollup sub invalid"))
        } else {
            Ok(())
        }
    }

    /// Checks that a stream that discards new messages has room. As for a single message, values
    /// that replace older ones need none.
    async fn check_room(&self, contents: &mut Contents) -> Result<(), Failure> {
        let limits = *contents.limits();
        let exceeded =
            |limit| Err(ApiError::store_failed(format!("maximum {limit} exceeded")).into());
        let mut messages = contents.store().messages();
        let mut bytes = contents.store().bytes() + self.bytes;
        for (subject, written) in self.subjects.iter().filter(|it| !it.1.sizes.is_empty()) {
            let subjects = contents.store().subjects();
            let old = subjects
                .find(subject)
                .map_or(0, |id| subjects.get(id).count);
            let new = written.sizes.len() as u64;
            let replaced = (old + new).saturating_sub(limits.messages_per_subject);
            let replaceable = if written.is_rolled_up { old } else { 0 };
            if contents.config().discard_new_per_subject && replaced > replaceable {
                return exceeded("messages per subject");
            }
            messages = messages + new - replaced;
            let filter = Filter::literal(subject);
            let mut own_sizes = written.sizes.iter();
            let mut from = 0;
            for _ in 0..replaced {
                contents.runtime().pace(10).await;
                bytes -= match contents.search().next(from, &filter).await? {
                    Some(entry) => {
                        from = entry.sequence + 1;
                        contents.store().size_of(&entry)
                    }
                    None => own_sizes.next().copied().unwrap_or(0),
                };
            }
        }
        if messages > limits.messages.max(contents.store().messages()) {
            exceeded("messages")
        } else if bytes > limits.bytes.max(contents.store().bytes()) {
            exceeded("bytes")
        } else {
            Ok(())
        }
    }
}
