//! The header fields of a message that tell a stream what to do with it.

use crate::api::{Schedule, StreamConfig, Time, is_valid_literal};
use crate::format::Flags;
use crate::interface::Nanos;
use crate::links::protocol;

/// Values of the fields `Nats-…`. A missing field is empty.
#[derive(Default)]
pub(crate) struct PublishHeaders<'a> {
    pub(crate) id: &'a [u8],
    pub(crate) expected_stream: &'a [u8],
    pub(crate) expected_sequence: &'a [u8],
    pub(crate) expected_id: &'a [u8],
    pub(crate) expected_subject_sequence: &'a [u8],
    pub(crate) expected_subject: &'a [u8],
    pub(crate) required_level: &'a [u8],
    pub(crate) rollup: &'a [u8],
    pub(crate) ttl: &'a [u8],
    pub(crate) marker_reason: &'a [u8],
    pub(crate) schedule: &'a [u8],
    pub(crate) schedule_target: &'a [u8],
    pub(crate) schedule_ttl: &'a [u8],
    pub(crate) schedule_source: &'a [u8],
    pub(crate) schedule_rollup: &'a [u8],
    pub(crate) schedule_time_zone: &'a [u8],
    pub(crate) schedule_next: &'a [u8],
    pub(crate) scheduler: &'a [u8],
    pub(crate) source: &'a [u8],
    pub(crate) letter_id: &'a [u8],
    pub(crate) request_info: &'a [u8],
    pub(crate) increment: &'a [u8],
    pub(crate) batch_id: &'a [u8],
    pub(crate) batch_sequence: &'a [u8],
    pub(crate) batch_commit: &'a [u8],
}

impl<'a> PublishHeaders<'a> {
    /// Reads a header block. Of a repeated field, the first value counts.
    pub(crate) fn parse(headers: &'a [u8]) -> Self {
        let mut all = Self::default();
        for (name, value) in protocol::nats_fields(headers) {
            let field = match name {
                b"Msg-Id" => &mut all.id,
                b"Expected-Stream" => &mut all.expected_stream,
                b"Expected-Last-Sequence" => &mut all.expected_sequence,
                b"Expected-Last-Msg-Id" => &mut all.expected_id,
                b"Expected-Last-Subject-Sequence" => &mut all.expected_subject_sequence,
                b"Expected-Last-Subject-Sequence-Subject" => &mut all.expected_subject,
                b"Required-Api-Level" => &mut all.required_level,
                b"Rollup" => &mut all.rollup,
                b"TTL" => &mut all.ttl,
                b"Marker-Reason" => &mut all.marker_reason,
                b"Schedule" => &mut all.schedule,
                b"Schedule-Target" => &mut all.schedule_target,
                b"Schedule-TTL" => &mut all.schedule_ttl,
                b"Schedule-Source" => &mut all.schedule_source,
                b"Schedule-Rollup" => &mut all.schedule_rollup,
                b"Schedule-Time-Zone" => &mut all.schedule_time_zone,
                b"Schedule-Next" => &mut all.schedule_next,
                b"Scheduler" => &mut all.scheduler,
                b"Stream-Source" => &mut all.source,
                b"Dead-Letter-Id" => &mut all.letter_id,
                b"Request-Info" => &mut all.request_info,
                b"Incr" => &mut all.increment,
                b"Batch-Id" => &mut all.batch_id,
                b"Batch-Sequence" => &mut all.batch_sequence,
                b"Batch-Commit" => &mut all.batch_commit,
                _ => continue,
            };
            if field.is_empty() {
                *field = value;
            }
        }
        all
    }

    /// Returns the `batch_id` of a header block unless it is empty, without reading all fields.
    pub(crate) fn find_batch_id(headers: &[u8]) -> Option<&[u8]> {
        protocol::nats_fields(headers)
            .find_map(|(name, value)| (name == b"Batch-Id" && !value.is_empty()).then_some(value))
    }

    /// Returns whether a header block marks its subject as expired, or its key as purged.
    pub(crate) fn is_marker(headers: &'a [u8]) -> bool {
        let is_purge = protocol::value(headers, "KV-Operation") == Some(b"PURGE");
        is_purge || !Self::parse(headers).marker_reason.is_empty()
    }

    /// Returns the pattern whose last sequence a message with this `subject` expects.
    pub(crate) fn expected_subject_or(&self, subject: &'a [u8]) -> &'a [u8] {
        match self.expected_subject {
            b"" => subject,
            other => other,
        }
    }

    pub(crate) fn rolls_up_subject(&self) -> bool {
        self.rollup.eq_ignore_ascii_case(b"sub")
    }

    pub(crate) fn rolls_up_all(&self) -> bool {
        self.rollup.eq_ignore_ascii_case(b"all")
    }

    /// Returns whether the message removes the schedule on the subject in `scheduler`.
    pub(crate) fn ends_schedule(&self) -> bool {
        self.schedule_next == b"purge" && !self.scheduler.is_empty()
    }

    /// Returns the schedule of a stored message, unless it cannot run.
    pub(crate) fn runnable_schedule(&self) -> Option<Schedule> {
        // An import can have a zone beside `@at`, which nats-server 2.12 ignores.
        let zone = match self.schedule.starts_with(b"@at ") {
            true => b"",
            false => self.schedule_time_zone,
        };
        let schedule = Schedule::parse(self.schedule, zone).ok();
        schedule.filter(|_| is_valid_literal(self.schedule_target))
    }

    /// Returns when the schedule on the subject in `scheduler` runs again, if the message is one of
    /// its runs.
    pub(crate) fn next_run(&self) -> Option<Nanos> {
        if self.scheduler.is_empty() {
            return None;
        }
        Some(Time::parse(str::from_utf8(self.schedule_next).ok()?)?.0)
    }

    /// Returns whether the message replaces an expired message or a schedule.
    pub(crate) fn is_successor(&self) -> bool {
        !self.marker_reason.is_empty() || self.ends_schedule()
    }

    /// Returns the flags for the fields that have an effect in a stream.
    pub(crate) fn flags(&self, config: &StreamConfig) -> Flags {
        // A copy can have a lifetime before an update turns on `allow_msg_ttl`.
        let is_timed =
            !self.ttl.is_empty() || (config.allow_msg_schedules && !self.schedule.is_empty());
        let removes = self.rolls_up_subject() || self.rolls_up_all() || self.ends_schedule();
        Flags::ID.when(!self.id.is_empty())
            | Flags::TIMED.when(is_timed)
            | Flags::REMOVES.when(removes && config.allow_rollup_hdrs)
    }

    /// Returns the key of the source that the message was copied from, and its sequence there.
    ///
    /// The field has the name of the source, the sequence, the filters, the destinations and the
    /// original subject. The key is the name with the filters and destinations. A destination can
    /// have blanks within its braces. nats-server 2.15 adds a word, and older releases leave out
    /// the last parts.
    pub(crate) fn origin(&self) -> Option<(String, u64)> {
        let (key, sequence) = self.origin_parts()?;
        Some((String::from_utf8(key.concat()).ok()?, sequence))
    }

    /// Works like [`origin`](Self::origin), but leaves the key in two parts.
    pub(crate) fn origin_parts(&self) -> Option<([&'a [u8]; 2], u64)> {
        let mut words = self.source.split(|byte| *byte == b' ');
        let name = words.next()?;
        let digits = words.next()?;
        let sequence = protocol::number(digits).filter(|it| *it <= crate::format::SEQUENCE_MAX)?;
        let rules = &self.source[name.len() + 1 + digits.len()..];
        let mut end = words.next().map_or(0, |filters| 1 + filters.len());
        let mut is_open = false;
        let mut length = end;
        for (index, word) in words.enumerate() {
            let tokens = || word.split(|byte| b".\x0c".contains(byte));
            let closes = tokens().next().is_some_and(|it| it.ends_with(b"}}"));
            if closes || !is_open {
                let last = tokens().next_back().unwrap_or_default();
                is_open = last.starts_with(b"{{") && !last.ends_with(b"}}");
            }
            length += 1 + word.len();
            // The braces can stay open, because nats-server cuts a destination at its first blank.
            if !is_open || index == 0 || (closes && length < rules.len()) {
                end = length;
            }
            if !is_open {
                break;
            }
        }
        Some(([name, &rules[..end]], sequence))
    }

    /// Returns the subject that the message has in the stream that it was copied from.
    pub(crate) fn original_subject(&self) -> Option<&'a [u8]> {
        let ([_, rules], _) = self.origin_parts()?;
        let rest = self.source.splitn(3, |byte| *byte == b' ').nth(2)?;
        rest.get(rules.len()..)?.split(|byte| *byte == b' ').next()
    }
}
