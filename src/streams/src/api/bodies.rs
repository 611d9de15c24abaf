//! Pulls, gets, acknowledgements and the values of headers.
//!
//! An error of a pull or direct get is a status with its text, like `408 Bad Request`.

use std::borrow::Cow;

use gnatsd_core::link::LOST;
use serde::de::DeserializeOwned;

use super::consumer::{ConsumerConfig, PriorityPolicy};
use super::error::{ApiError, refuse};
use super::json::{REQUEST_BYTES_MAX, objects, parse};
use super::status;
use super::time::{GoDuration, SECOND, Time, parse_duration};
use crate::interface::Nanos;

objects! {
    /// Request for the next messages of a consumer. 0 means that a field is not set.
    #[serde(deny_unknown_fields)]
    pub struct PullRequest {
        /// The number of requested messages, at least 1.
        batch: i64,
        expires: Nanos,
        max_bytes: i64,
        no_wait: bool,
        idle_heartbeat: Nanos,
        group: String,
        min_pending: i64,
        min_ack_pending: i64,
        id: String,
        /// Rank from 0 to 9 under the policy `prioritized`. The lowest is served first.
        priority: i64,
    };

    /// Request for stored messages. Its subjects are not checked, and may match nothing.
    #[serde(deny_unknown_fields)]
    pub struct GetRequest {
        seq: u64,
        last_by_subj: String,
        next_by_subj: String,
        batch: i64,
        max_bytes: i64,
        start_time: Option<Time>,
        multi_last: Vec<String>,
        up_to_seq: u64,
        up_to_time: Option<Time>,
        no_hdr: bool,
    };

    #[serde(deny_unknown_fields)]
    struct Nak {
        delay: Nanos,
    };
}

/// Works like a lenient [`parse`], but builds no tree for the usual bodies. `T` must deny unknown
/// fields, so that keys in another case take the slow way.
fn parse_quickly<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    if body.starts_with(b"{")
        && body.len() <= REQUEST_BYTES_MAX
        && let Ok(value) = serde_json::from_slice(body)
    {
        return Ok(value);
    }
    parse(body, false)
}

fn number(text: &[u8]) -> Option<i64> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// What a client has asked for and not got. Its library pulls again only when that is used up, or
/// is given back by a status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Credit {
    pub(crate) messages: u64,
    /// 0 if the client does not count bytes.
    pub(crate) bytes: u64,
}

impl Credit {
    /// The credit of a request for one message.
    pub(crate) const ONE: Self = Self {
        messages: 1,
        bytes: 0,
    };

    /// Returns the credit of a pull with this body, which has not been checked.
    pub(crate) fn of(body: &[u8]) -> Self {
        PullRequest::read(body).map_or(Self::ONE, |it| it.credit())
    }

    /// Returns the header fields that give the credit back.
    pub(crate) fn fields(self) -> [(&'static str, u64); 2] {
        [
            ("Pending-Messages", self.messages),
            ("Pending-Bytes", self.bytes),
        ]
    }

    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            messages: self.messages.max(other.messages),
            bytes: self.bytes.max(other.bytes),
        }
    }

    /// Returns the sum of both. jnats ignores a status whose count does not fit 32 bits.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            messages: (self.messages.saturating_add(other.messages)).min(i32::MAX as u64),
            bytes: (self.bytes.saturating_add(other.bytes)).min(i64::MAX as u64),
        }
    }
}

impl PullRequest {
    /// Returns the unused rest of the request.
    pub(crate) fn credit(&self) -> Credit {
        Credit {
            messages: self.batch as u64,
            bytes: self.max_bytes as u64,
        }
    }

    #[inline]
    fn read(body: &[u8]) -> Result<Self, ApiError> {
        let body = body.trim_ascii();
        let mut pull = PullRequest::default();
        if body.starts_with(b"{") {
            pull = parse_quickly(body)?;
        } else {
            pull.batch = number(body).unwrap_or(1);
        }
        pull.batch = pull.batch.max(1);
        pull.max_bytes = pull.max_bytes.max(0);
        Ok(pull)
    }

    /// Parses a pull, and checks it against the configuration of its consumer.
    pub fn parse(body: &[u8], config: &ConsumerConfig) -> Result<Self, String> {
        let bad = |reason: &str| status::bad_pull(reason.replace(char::is_control, " "));
        refuse!(config.is_push() => status::PUSH_BASED.into());
        let is_json = body.trim_ascii_start().starts_with(b"{");
        let mut pull = Self::read(body).map_err(|error| bad(&error.description))?;
        pull.idle_heartbeat = pull.idle_heartbeat.max(0);
        if pull.expires < 0 {
            pull.expires = 1;
        }
        let policy = config.priority_policy;
        let needs_group = is_json && policy != PriorityPolicy::None;
        refuse! {
            pull.idle_heartbeat > pull.expires / 2 => bad("heartbeat value too large"),
            (1..pull.batch).contains(&config.max_batch) =>
                status::exceeded("Batch", config.max_batch),
            (1..pull.expires).contains(&config.max_expires) =>
                status::exceeded("Expires", GoDuration(config.max_expires)),
            (1..pull.max_bytes).contains(&config.max_bytes) =>
                status::exceeded("MaxBytes", config.max_bytes),
            (pull.min_pending, pull.min_ack_pending) != (0, 0)
                && policy != PriorityPolicy::Overflow => bad("Not a Overflow Priority consumer"),
            !pull.id.is_empty() && policy != PriorityPolicy::PinnedClient =>
                bad("Not a Pinned Client Priority consumer"),
            !(0..=9).contains(&pull.priority) => bad("Priority must be between 0 and 9"),
            needs_group && pull.group.is_empty() => bad("Priority Group missing"),
            needs_group && !config.priority_groups.contains(&pull.group) =>
                bad("Invalid Priority Group"),
        }
        if policy != PriorityPolicy::Prioritized {
            pull.priority = 0;
        }
        Ok(pull)
    }
}

impl GetRequest {
    /// Parses a direct get. If the subject goes on after the name of the stream (`has_subject`),
    /// the body selects nothing, and the caller takes that rest for `last_by_subj`.
    pub fn parse_direct(body: &[u8], has_subject: bool) -> Result<Self, &'static str> {
        let get: Self = match body {
            b"" => Self::default(),
            _ => parse_quickly(body).map_err(|_| status::MALFORMED_REQUEST)?,
        };
        let is_multiple = !get.multi_last.is_empty();
        let is_empty = !get.has_selection() && !is_multiple;
        let is_bad = if has_subject {
            !is_empty || get.batch != 0 || get.up_to_seq != 0 || get.up_to_time.is_some()
        } else {
            refuse!(is_empty => status::EMPTY_REQUEST);
            get.has_conflict()
                || !get.last_by_subj.is_empty() && (get.batch > 0 || is_multiple)
                || !get.next_by_subj.is_empty() && is_multiple
                || get.up_to_seq > 0 && get.up_to_time.is_some()
        };
        refuse!(is_bad => status::BAD_REQUEST);
        Ok(get)
    }

    /// Parses the body of `STREAM.MSG.GET`.
    pub(super) fn parse(body: &[u8], is_strict: bool) -> Result<Self, ApiError> {
        let get: Self = parse(body, is_strict)?;
        let is_batch = get.batch > 0 || get.max_bytes > 0;
        refuse!(is_batch || !get.has_selection() || get.has_conflict() => ApiError::BAD_REQUEST);
        Ok(get)
    }

    fn looks_forward(&self) -> bool {
        self.seq > 0 || self.start_time.is_some() || !self.next_by_subj.is_empty()
    }

    fn has_selection(&self) -> bool {
        self.looks_forward() || !self.last_by_subj.is_empty()
    }

    fn has_conflict(&self) -> bool {
        self.seq > 0 && self.start_time.is_some()
            || self.looks_forward() && !self.last_by_subj.is_empty()
    }
}

/// Payload of a message to `$JS.ACK.…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ack<'a> {
    /// The client has processed the message.
    Done,
    /// The client asks for the message again after this delay. A missing or malformed delay is 0.
    Nak(Nanos),
    /// The client asks for all open messages of a push consumer again. Sessions of MQTT send it.
    NakAll,
    /// The client needs more time for the message.
    Progress,
    /// The client wants no further delivery of the message, for this reason.
    Term(Cow<'a, str>),
    /// The client has processed the message, and sends this pull request.
    Next(&'a [u8]),
    /// A server has found no subscriber of this inbox for the delivery.
    Lost(&'a [u8]),
    /// An unknown payload. The server confirms it, but it has no effect.
    Unknown,
}

impl<'a> Ack<'a> {
    /// Parses the payload of an acknowledgement.
    #[inline]
    pub fn parse(payload: &'a [u8]) -> Self {
        match payload {
            b"" | b"+ACK" | b"+OK" => Ack::Done,
            b"-ALL" => Ack::NakAll,
            b"+WPI" => Ack::Progress,
            [b'+', b'N', b'X', b'T', pull @ ..] => Ack::Next(pull),
            [b'+', b'T', b'E', b'R', b'M', reason @ ..] => {
                Ack::Term(String::from_utf8_lossy(reason.trim_ascii()))
            }
            [b'-', b'N', b'A', b'K', delay @ ..] => Ack::Nak(match delay.trim_ascii() {
                b"" => 0,
                json @ [b'{', ..] => parse_quickly(json).map_or(0, |nak: Nak| nak.delay.max(0)),
                text => parse_duration(text).unwrap_or(0),
            }),
            _ => payload.strip_prefix(LOST).map_or(Ack::Unknown, Ack::Lost),
        }
    }
}

/// Value of the header `Nats-TTL` or `Nats-Schedule-TTL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ttl {
    /// The value is empty, so only `max_age` applies.
    Unset,
    /// Not even `max_age` removes the message.
    Never,
    /// The lifetime, which is a positive number of whole seconds.
    After(Nanos),
}

impl Ttl {
    /// Parses `never`, a duration or a number of seconds.
    pub fn parse(value: &[u8]) -> Result<Ttl, ApiError> {
        if value.is_empty() {
            return Ok(Ttl::Unset);
        } else if value.eq_ignore_ascii_case(b"never") {
            return Ok(Ttl::Never);
        }
        match number(value).or_else(|| Some(parse_duration(value)? / SECOND)) {
            Some(seconds @ 1..) => Ok(Ttl::After(seconds.saturating_mul(SECOND))),
            _ => Err(ApiError::TTL_INVALID),
        }
    }
}
