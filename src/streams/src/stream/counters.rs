//! Counters: each message of a subject has the total of all increments so far.

use std::collections::BTreeMap;

use gnatsd_core::link::denials::{Denials, MARK_START};
use num_bigint::BigInt;
use serde::Deserialize;

use super::failure::{Failure, refuse_if};
use crate::api::{ApiError, PublishHeaders, StreamConfig};
use crate::contents::Contents;
use crate::format::Record;
use crate::links::protocol::{self, Headers};

/// Most characters in a number. An increment must fit into the headers of a message.
const DIGITS_MAX: usize = 64 << 10;

/// Work charged for each byte of a counter's message, which is converted from and to decimal.
const BYTE_WORK: usize = 4;

/// The state of the counter of one subject.
#[derive(Default)]
pub(super) struct Counter {
    total: BigInt,
    /// The totals of the copied counters that `total` includes, by stream and original subject.
    sources: BTreeMap<String, BTreeMap<String, String>>,
}

/// The headers and the payload that a stream stores for an increment.
pub(super) struct Counted {
    pub(super) headers: Vec<u8>,
    pub(super) payload: Vec<u8>,
}

#[derive(Deserialize)]
struct Payload<'a> {
    val: &'a str,
}

fn is_integer(text: &[u8]) -> bool {
    let ([b'+' | b'-', digits @ ..] | digits) = text;
    (1..=DIGITS_MAX).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit)
}

fn integer(text: &[u8]) -> Result<BigInt, ApiError> {
    refuse_if(!is_integer(text), ApiError::COUNTER_BROKEN)?;
    BigInt::parse_bytes(text, 10).ok_or(ApiError::COUNTER_BROKEN)
}

fn total_in(payload: &[u8]) -> Result<BigInt, ApiError> {
    let payload: Payload = serde_json::from_slice(payload).or(Err(ApiError::COUNTER_BROKEN))?;
    integer(payload.val.as_bytes())
}

/// Checks a publisher's message if it has an increment.
#[inline]
pub(super) fn check_increment(
    config: &StreamConfig,
    fields: &PublishHeaders,
    payload: &[u8],
) -> Result<(), ApiError> {
    if fields.increment.is_empty() {
        return Ok(());
    }
    refuse_if(!config.allow_msg_counter, ApiError::COUNTERS_DISABLED)?;
    refuse_if(!is_integer(fields.increment), ApiError::INCREMENT_INVALID)?;
    refuse_if(!payload.is_empty(), ApiError::COUNTER_WITH_PAYLOAD)?;
    let excluded = [
        fields.rollup,
        fields.expected_stream,
        fields.expected_id,
        fields.expected_sequence,
        fields.expected_subject,
        fields.expected_subject_sequence,
    ];
    refuse_if(
        excluded.iter().any(|it| !it.is_empty()),
        ApiError::INCREMENT_INVALID,
    )
}

/// Returns the field `val` of a counter's `record`, in the form that ends an acknowledgement. It is
/// empty if the deny list in the headers of the publisher's request has the counter's subject.
pub(super) fn answer_field(record: &Record, request_headers: &[u8]) -> Vec<u8> {
    match Denials::parse(request_headers).is_some_and(|it| it.withholds(record.subject, b"")) {
        true => Vec::new(),
        false => [b",", &record.payload[1..record.payload.len() - 1]].concat(),
    }
}

impl Counter {
    /// Reads the counter from the last message of a subject. Without one, it is 0.
    pub(super) async fn load(contents: &mut Contents, subject: &[u8]) -> Result<Self, Failure> {
        let Some(id) = contents.store().subjects().find(subject) else {
            return Ok(Self::default());
        };
        let entry = contents.search().last_of(id).await?;
        let record = contents.search().read(&entry).await?;
        let sources = protocol::nats_field(record.headers, "Counter-Sources");
        let sources = sources.map(serde_json::from_slice).transpose();
        Ok(Self {
            total: total_in(record.payload)?,
            sources: sources
                .or(Err(ApiError::COUNTER_BROKEN))?
                .unwrap_or_default(),
        })
    }

    /// Adds the increment of a publisher's message, or the change that a copy shows.
    pub(super) async fn add(
        &mut self,
        record: &Record<'_>,
        contents: &Contents,
    ) -> Result<Counted, ApiError> {
        let fields = PublishHeaders::parse(record.headers);
        refuse_if(fields.increment.is_empty(), ApiError::INCREMENT_MISSING)?;
        let mut buffer = Vec::new();
        // The totals of the sources are never taken from a message that arrives, and the deny
        // list of a publisher is not stored.
        let dropped = ["Nats-Counter-Sources:", MARK_START, "Nats-Incr:"];
        let mut headers = if fields.source.is_empty() {
            self.total += integer(fields.increment)?;
            Headers::copy(&mut buffer, record.headers, &dropped[..2])
        } else {
            let change = self.follow_source(fields.source, total_in(record.payload)?)?;
            Headers::copy(&mut buffer, record.headers, &dropped).text("Incr", change.to_string())
        };
        if !self.sources.is_empty() {
            let sources = serde_json::to_vec(&self.sources).expect("all keys are strings");
            headers = headers.text("Counter-Sources", sources);
        }
        headers.end();
        let total = self.total.to_string();
        contents
            .runtime()
            .pace(BYTE_WORK * (total.len() + buffer.len()))
            .await;
        refuse_if(total.len() > DIGITS_MAX, ApiError::MESSAGE_TOO_LARGE)?;
        Ok(Counted {
            headers: buffer,
            payload: format!(r#"{{"val":"{total}"}}"#).into(),
        })
    }

    /// Takes over the `total` of a copied counter, and returns its change. The origin may have
    /// removed messages in between, so its increments would not add up.
    ///
    /// `source` is the value of `Nats-Stream-Source`.
    fn follow_source(&mut self, source: &[u8], total: BigInt) -> Result<BigInt, ApiError> {
        let source = String::from_utf8_lossy(source);
        let mut words = source.split(' ').map(str::to_owned);
        let subjects = self
            .sources
            .entry(words.next().unwrap_or_default())
            .or_default();
        let previous = subjects.insert(words.next_back().unwrap_or_default(), total.to_string());
        let change = total - integer(previous.as_deref().unwrap_or("0").as_bytes())?;
        self.total += &change;
        Ok(change)
    }
}
