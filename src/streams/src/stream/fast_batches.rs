//! Fast batches: numbered messages that are stored at once, and confirmed in steps.
//!
//! The state exists only in memory. A planned handover passes it on. After a failure, the publisher
//! is told that its batch is unknown, because messages after its last confirmation may be gone.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;

use super::failure::refuse_if;
use super::open_batches::ID_BYTES_MAX;
use crate::api::{ApiError, PublishHeaders};
use crate::commit::Gate;
use crate::format::{Reader, put_all, put_bytes};
use crate::interface::Nanos;
use crate::links::protocol::{self, Message};
use crate::runtime::{NEVER, Share};
use crate::services::{Account, Scopes};

/// End of the reply subject of a message in a fast batch.
pub(super) const LABEL_END: &[u8] = b".$FI";

/// Most open batches of a stream, as in nats-server.
const STREAM_COUNT_MAX: usize = 1000;

/// Most open batches of the server, as in nats-server.
const SERVER_COUNT_MAX: u64 = 50_000;

/// Messages for each confirmation if the publisher names no number.
const STEP_DEFAULT: u64 = 10;

/// Most messages for each confirmation, as in nats-server.
const STEP_MAX: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    /// Stores the message.
    Append,
    /// Stores the message, and ends the batch.
    AppendLast,
    /// Ends the batch without a message.
    End,
    /// Asks for the last confirmation again.
    Ping,
}

/// What the reply subject `<prefix>.<id>.<step>.<ok or fail>.<number>.<operation>.$FI` says.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Label<'a> {
    id: &'a [u8],
    /// Messages for each confirmation.
    step: u64,
    /// Whether the batch goes on after a missing or refused message.
    allows_gaps: bool,
    /// The place of the message in its batch, from 1 on.
    number: u64,
    operation: Operation,
}

impl<'a> Label<'a> {
    pub(super) fn parse(subject: &'a [u8]) -> Option<Self> {
        let mut tokens = subject.strip_suffix(LABEL_END)?.rsplit(|it| *it == b'.');
        let code = tokens.next()?;
        // The number after this one must not overflow.
        let number = protocol::number(tokens.next()?).filter(|it| (1..u64::MAX).contains(it))?;
        let operation = match (code, number) {
            (b"0", 1) | (b"1", 2..) => Operation::Append,
            (b"2", _) => Operation::AppendLast,
            (b"3", 2..) => Operation::End,
            (b"4", _) => Operation::Ping,
            _ => return None,
        };
        let allows_gaps = match tokens.next()? {
            b"ok" => true,
            b"fail" => false,
            _ => return None,
        };
        let step = protocol::number(tokens.next()?).filter(|it| *it > 0);
        let label = Self {
            id: tokens.next()?,
            step: step.unwrap_or(STEP_DEFAULT).min(STEP_MAX),
            allows_gaps,
            number,
            operation,
        };
        tokens.next().and(Some(label))
    }
}

/// Returns the subject with the [`Label`] of a message, if that belongs to a fast batch. An import
/// replaces the reply subject, and names the first one in `Nats-Request-Info`.
pub(super) fn find_label<'a>(message: Message<'a>) -> Option<Cow<'a, [u8]>> {
    #[derive(Deserialize)]
    struct Requester {
        reply: String,
    }

    if message.reply.ends_with(LABEL_END) {
        return Some(message.reply.into());
    }
    let info = Some(PublishHeaders::parse(message.headers).request_info);
    let Requester { reply } = serde_json::from_slice(info.filter(|it| !it.is_empty())?).ok()?;
    Some(reply.into_bytes())
        .filter(|it| it.ends_with(LABEL_END))
        .map(Cow::Owned)
}

/// What has become of a message that [`FastBatches::admit`] has let pass.
pub(super) enum Outcome<'a> {
    /// The sequence of the message, and further fields for an answer.
    Stored(u64, &'a [u8]),
    /// The message with this sequence has the same id.
    Duplicate(u64),
    Refused(&'a ApiError),
}

/// Where the answers to a message go. They all wait for the commit of the messages before them.
pub(super) struct Publisher<'a> {
    pub(super) gate: &'a mut Gate,
    pub(super) reply: &'a [u8],
}

impl Publisher<'_> {
    fn tell(&mut self, answer: &str) {
        self.gate.tell_publisher(self.reply, answer.as_bytes());
    }

    fn report_gap(&mut self, expected: u64, found: u64) {
        self.tell(&format!(
            r#"{{"type":"gap","last_seq":{expected},"seq":{found}}}"#
        ));
    }
}

struct FastBatch {
    /// The number of the last message that was handled or missed.
    last: u64,
    /// The number in the last confirmation.
    confirmed: u64,
    /// The sequence of the last stored message.
    sequence: u64,
    step: u64,
    allows_gaps: bool,
    abandoned_at: Nanos,
    /// This batch in the number of all open ones.
    _count: Scopes<Share>,
}

impl FastBatch {
    /// Confirms all whole steps so far.
    fn confirm(&mut self, publisher: &mut Publisher) {
        self.confirmed = self.last - self.last % self.step;
        let Self {
            confirmed, step, ..
        } = self;
        publisher.tell(&format!(
            r#"{{"type":"ack","seq":{confirmed},"msgs":{step}}}"#
        ));
    }
}

/// The open fast batches of one stream.
pub(super) struct FastBatches {
    by_id: BTreeMap<Box<[u8]>, FastBatch>,
    /// No batch is abandoned before this time.
    check_at: Nanos,
}

impl Default for FastBatches {
    fn default() -> Self {
        Self {
            by_id: BTreeMap::new(),
            check_at: NEVER,
        }
    }
}

impl FastBatches {
    /// Checks the place of a message in its batch. Returns whether the stream should take it, and
    /// then call [`conclude`](Self::conclude).
    pub(super) fn admit(
        &mut self,
        label: &Label,
        account: &Account,
        publisher: &mut Publisher,
    ) -> Result<bool, ApiError> {
        let is_ping = label.operation == Operation::Ping;
        refuse_if(
            label.id.len() > ID_BYTES_MAX,
            ApiError::FAST_BATCH_ID_INVALID,
        )?;
        if label.number == 1 && !is_ping && !self.by_id.contains_key(label.id) {
            self.open(label.id, label.step, label.allows_gaps, account)?;
        }
        let batch = (self.by_id.get_mut(label.id)).ok_or(ApiError::FAST_BATCH_UNKNOWN)?;
        let timeout = account.services().options().limits.batch.timeout;
        batch.abandoned_at = account.runtime().now().saturating_add(timeout);
        self.check_at = self.check_at.min(batch.abandoned_at);
        // A ping names the last message that was sent, and can be older than later ones.
        let sent_before = match is_ping {
            true => label.number.max(batch.last),
            false => label.number - 1,
        };
        let has_gap = sent_before != batch.last;
        if has_gap {
            publisher.report_gap(batch.last + 1, sent_before + 1);
        }
        let is_broken = has_gap && (!batch.allows_gaps || sent_before < batch.last);
        if !is_broken {
            batch.last = sent_before;
        }
        if is_broken || label.operation == Operation::End {
            self.end(label.id, b"", publisher);
            return Ok(false);
        } else if is_ping {
            batch.confirm(publisher);
        }
        Ok(!is_ping)
    }

    /// Counts an admitted message, and sends the answers that are due.
    pub(super) fn conclude(&mut self, label: &Label, outcome: Outcome, publisher: &mut Publisher) {
        let batch = (self.by_id.get_mut(label.id)).expect("the message is admitted");
        let is_last = label.operation == Operation::AppendLast;
        let is_first = label.number == 1;
        if let Outcome::Refused(error) = outcome
            && (is_first && !batch.allows_gaps)
        {
            self.by_id.remove(label.id);
            return publisher.gate.refuse(publisher.reply, error);
        } else if is_first && !is_last {
            // This answer tells the publisher the size of a step.
            batch.confirm(publisher);
        }
        let mut fields = &b""[..];
        match outcome {
            Outcome::Stored(sequence, further) => {
                batch.sequence = sequence;
                fields = further;
            }
            Outcome::Duplicate(sequence) if is_first && is_last => {
                batch.sequence = sequence;
                fields = br#","duplicate": true"#;
            }
            Outcome::Duplicate(_) => {}
            Outcome::Refused(error) => {
                let number = label.number;
                let error = json!(error);
                publisher.tell(&format!(
                    r#"{{"type":"err","seq":{number},"error":{error}}}"#
                ));
                if is_last || !batch.allows_gaps {
                    return self.end(label.id, b"", publisher);
                }
            }
        }
        batch.last = label.number;
        if is_last {
            self.end(label.id, fields, publisher);
        } else if batch.last - batch.confirmed >= batch.step {
            batch.confirm(publisher);
        }
    }

    fn open(
        &mut self,
        id: &[u8],
        step: u64,
        allows_gaps: bool,
        account: &Account,
    ) -> Result<(), ApiError> {
        let count = account.fast_batch_shares();
        let free = SERVER_COUNT_MAX.saturating_sub(count.server.others());
        // Among several accounts, each leaves as many places free as it takes.
        let must_share = account.services().options().accounts.len() > 1;
        let kept_free = if must_share {
            count.account.others()
        } else {
            0
        };
        refuse_if(
            self.by_id.len() >= STREAM_COUNT_MAX || free <= kept_free,
            ApiError::TOO_MANY_FAST_BATCHES,
        )?;
        count.set(1);
        let batch = FastBatch {
            last: 0,
            confirmed: 0,
            sequence: 0,
            step,
            allows_gaps,
            abandoned_at: NEVER,
            _count: count,
        };
        self.by_id.insert(id.into(), batch);
        Ok(())
    }

    /// Appends all batches for the next leader. Their messages so far must be committed.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_all(out, &[self.by_id.len() as u64]);
        for (id, batch) in &self.by_id {
            put_bytes(out, id);
            put_all(
                out,
                &[batch.step, batch.last, batch.confirmed, batch.sequence],
            );
            out.push(batch.allows_gaps.into());
        }
    }

    /// Goes on with the batches of the previous leader, as far as the limits allow.
    pub(super) fn take_over(&mut self, reader: &mut Reader, account: &Account) -> Option<()> {
        let timeout = account.services().options().limits.batch.timeout;
        let abandoned_at = account.runtime().now().saturating_add(timeout);
        for _ in 0..reader.number()? {
            let id = reader.bytes()?;
            let step = reader.number().filter(|it| *it > 0)?;
            let numbers = (reader.number()?, reader.number()?, reader.number()?);
            if self.open(id, step, reader.flag()?, account).is_ok() {
                let batch = self.by_id.get_mut(id)?;
                (batch.last, batch.confirmed, batch.sequence) = numbers;
                batch.abandoned_at = abandoned_at;
                self.check_at = abandoned_at;
            }
        }
        Some(())
    }

    /// Closes a batch with the usual answer to a publisher, which gets further `fields`.
    fn end(&mut self, id: &[u8], fields: &[u8], publisher: &mut Publisher) {
        if let Some(batch) = self.by_id.remove(id) {
            let id = json!(String::from_utf8_lossy(id));
            let own = format!(r#","batch":{id},"count":{}"#, batch.last);
            let fields = [fields, own.as_bytes()].concat();
            (publisher.gate).acknowledge(publisher.reply, batch.sequence, &fields);
        }
    }

    /// Returns when [`abandon_silent`](Self::abandon_silent) can have work.
    #[inline]
    pub(super) fn next_timer(&self) -> Nanos {
        self.check_at
    }

    /// Drops the batches whose publishers have been silent for too long.
    #[inline]
    pub(super) fn abandon_silent(&mut self, now: Nanos) {
        if self.check_at <= now {
            self.by_id.retain(|_, it| it.abandoned_at > now);
            let times = self.by_id.values().map(|it| it.abandoned_at);
            self.check_at = times.fold(NEVER, Nanos::min);
        }
    }
}
