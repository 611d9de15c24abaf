//! Checks of the size and the headers of a published message. They have the order of nats-server.

use gnatsd_core::subject::matches;

use super::counters::check_increment;
use super::failure::{Failure, refuse_if};
use crate::api::{self, ApiError, PublishHeaders, SECOND, Schedule, StreamConfig, Ttl};
use crate::contents::{Contents, short_id};
use crate::format::{Flags, Record};
use crate::links::protocol::{self, Headers};

/// Checks a message with headers, and gives it the headers and flags that are stored.
///
/// Returns the sequence of an earlier message with the same id, if there is one.
pub(super) async fn check_headers<'a>(
    contents: &mut Contents,
    record: &mut Record<'a>,
    buffer: &'a mut Vec<u8>,
) -> Result<Option<u64>, Failure> {
    let fields = PublishHeaders::parse(record.headers);
    record.headers = stored_headers(contents.config(), record.headers, &fields, buffer);
    check_size(contents, record)?;
    check_increment(contents.config(), &fields, record.payload)?;
    check_expectations(contents, record.subject, &fields).await?;
    check_schedule(contents, record.subject, &fields).await?;
    if let Some(sequence) = contents.find_id(fields.id) {
        return Ok(Some(sequence));
    }
    check_effects(contents, &fields)?;
    record.flags =
        fields.flags(contents.config()) | Flags::REMOVES.when(!fields.schedule.is_empty());
    Ok(None)
}

/// Returns the headers without the fields that only a server adds, and with implied fields.
fn stored_headers<'a>(
    config: &StreamConfig,
    headers: &'a [u8],
    fields: &PublishHeaders,
    buffer: &'a mut Vec<u8>,
) -> &'a [u8] {
    // A message that expired before the marker of an older one would go unnoticed.
    let least = if config.max_msgs_per_subject == 1 {
        0
    } else {
        config.subject_delete_marker_ttl / SECOND
    };
    let is_raised = matches!(Ttl::parse(fields.ttl), Ok(Ttl::After(ttl)) if ttl / SECOND < least);
    let needs_rollup = !fields.schedule.is_empty() && fields.rollup.is_empty();
    if fields.request_info.is_empty() && fields.letter_id.is_empty() && !is_raised && !needs_rollup
    {
        return headers;
    }
    Headers::copy(
        buffer,
        headers,
        &["Nats-Request-Info:", "Nats-Dead-Letter-Id:", "Nats-TTL:"][..2 + usize::from(is_raised)],
    )
    .number("TTL", is_raised.then_some(least as u64))
    .text("Rollup", if needs_rollup { "sub" } else { "" })
    .end()
}

#[inline]
pub(super) fn check_size(contents: &Contents, record: &Record) -> Result<(), ApiError> {
    let size = (record.headers.len() + record.payload.len()) as u64;
    let exceeds = size > contents.limits().message_bytes;
    refuse_if(exceeds || !record.fits(), ApiError::MESSAGE_TOO_LARGE)?;
    refuse_if(
        record.headers.len() > usize::from(u16::MAX),
        ApiError::HEADERS_TOO_LARGE,
    )
}

async fn check_expectations(
    contents: &mut Contents,
    subject: &[u8],
    fields: &PublishHeaders<'_>,
) -> Result<(), Failure> {
    let config = contents.config();
    refuse_if(
        !fields.batch_id.is_empty() && !config.allow_atomic,
        ApiError::ATOMIC_DISABLED,
    )?;
    refuse_if(
        !api::is_level_supported(fields.required_level),
        ApiError::REQUIRED_API_LEVEL,
    )?;
    refuse_if(
        !fields.expected_stream.is_empty() && fields.expected_stream != config.name.as_bytes(),
        ApiError::WRONG_STREAM,
    )?;
    refuse_if(
        !config.allow_msg_ttl && Ttl::parse(fields.ttl).is_ok_and(|ttl| ttl != Ttl::Unset),
        ApiError::TTL_DISABLED,
    )?;
    if !fields.expected_subject_sequence.is_empty() {
        let subject = fields.expected_subject_or(subject);
        let last = contents.search().last_by_subject(subject).await?;
        let last = last.map_or(0, |entry| entry.sequence);
        if protocol::number(fields.expected_subject_sequence) != Some(last) {
            return Err(ApiError::wrong_last_sequence(last).into());
        }
    } else if !fields.expected_subject.is_empty() {
        return Err(ApiError::EXPECTED_SEQUENCE_MISSING.into());
    }
    let last = contents.store().last();
    if !fields.expected_sequence.is_empty()
        && protocol::number(fields.expected_sequence) != Some(last)
    {
        return Err(ApiError::wrong_last_sequence(last).into());
    }
    Ok(refuse_if(
        !fields.source.is_empty(),
        ApiError::SOURCE_HEADER_NOT_ALLOWED,
    )?)
}

async fn check_schedule(
    contents: &mut Contents,
    subject: &[u8],
    fields: &PublishHeaders<'_>,
) -> Result<(), Failure> {
    let config = contents.config();
    let target = fields.schedule_target;
    let scheduler = fields.scheduler;
    if !fields.schedule.is_empty() {
        refuse_if(!config.allow_msg_schedules, ApiError::SCHEDULES_DISABLED)?;
        contents.runtime().charge(200 + 4 * fields.schedule.len());
        Schedule::parse(fields.schedule, fields.schedule_time_zone)?
            .after(contents.runtime().time_of_day())
            .ok_or(ApiError::SCHEDULE_PATTERN_INVALID)?;
        let ttl = Ttl::parse(fields.schedule_ttl).map_err(|_| ApiError::SCHEDULE_TTL_INVALID)?;
        refuse_if(
            ttl != Ttl::Unset && !config.allow_msg_ttl,
            ApiError::TTL_DISABLED,
        )?;
        let is_other_own = |other: &[u8]| {
            contents.runtime().charge(2 * config.subjects.len());
            let mut subjects = config.subjects.iter();
            other != subject
                && api::is_valid_literal(other)
                && subjects.any(|own| matches(own.as_bytes(), other))
        };
        refuse_if(!is_other_own(target), ApiError::SCHEDULE_TARGET_INVALID)?;
        let source = fields.schedule_source;
        refuse_if(
            !source.is_empty() && (source == target || !is_other_own(source)),
            ApiError::SCHEDULE_SOURCE_INVALID,
        )?;
        let has_other_rollup = !fields.rollup.is_empty() && !fields.rolls_up_subject();
        refuse_if(
            has_other_rollup || !matches!(fields.schedule_rollup, b"" | b"sub"),
            ApiError::SCHEDULE_ROLLUP_INVALID,
        )?;
    }
    if !fields.schedule_next.is_empty() || !scheduler.is_empty() {
        refuse_if(
            !fields.ends_schedule() || scheduler == subject || !api::is_valid_literal(scheduler),
            ApiError::SCHEDULER_INVALID,
        )?;
        refuse_if(!config.allow_msg_schedules, ApiError::SCHEDULES_DISABLED)?;
        let last = Box::pin(contents.search().last_by_subject(scheduler)).await?;
        refuse_if(
            last.is_some_and(|last| !contents.is_schedule(last.sequence)),
            ApiError::SCHEDULER_INVALID,
        )?;
    }
    Ok(())
}

fn check_effects(contents: &Contents, fields: &PublishHeaders) -> Result<(), ApiError> {
    let text = String::from_utf8_lossy;
    let last_id = contents.last_id();
    let has_rollup = !fields.rollup.is_empty();
    if !fields.expected_id.is_empty() && short_id(fields.expected_id) != short_id(last_id) {
        return Err(ApiError::wrong_last_id(text(last_id)));
    } else if has_rollup && !contents.config().allow_rollup_hdrs {
        return Err(ApiError::rollup_failed("rollup not permitted"));
    } else if has_rollup && !fields.rolls_up_subject() && !fields.rolls_up_all() {
        return Err(ApiError::rollup_failed(format!(
            "rollup value invalid: {:?}",
            text(fields.rollup)
        )));
    }
    Ttl::parse(fields.ttl).map(drop)
}

/// Checks that a stream that discards new messages has room for one, or replaces an older one.
pub(super) async fn check_discard_new(
    contents: &mut Contents,
    record: &Record<'_>,
) -> Result<(), Failure> {
    let config = contents.config();
    let limits = contents.limits();
    let store = contents.store();
    let size = store.size(record.length(), !record.headers.is_empty());
    let is_full = store.messages() >= limits.messages;
    let is_too_large = store.bytes() + size > limits.bytes;
    if !(is_full || is_too_large || config.discard_new_per_subject) {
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
