//! Messages, and their form in the client protocol.
//!
//! Subjects and headers are strings with one character for each byte, so they can hold any bytes.

use std::fmt;

use gnatsd_streams::interface::Nanos;
use serde_json::Value;

/// Converts each byte to one character.
pub fn text_of(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if text.is_ascii() => text.to_owned(),
        _ => bytes.iter().copied().map(char::from).collect(),
    }
}

fn bytes_of(text: &str) -> Vec<u8> {
    text.chars().map(|character| character as u8).collect()
}

/// Returns whether a subject matches a filter with wildcards.
pub(crate) fn matches(filter: &str, subject: &str) -> bool {
    gnatsd_core::subject::matches(filter.as_bytes(), subject.as_bytes())
}

/// Message of a client or a link.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Message {
    /// The subject that the receiver sees.
    pub subject: String,
    /// The reply subject, or an empty string.
    pub reply: String,
    /// The whole header block, or an empty string.
    pub headers: String,
    /// The payload.
    pub payload: Vec<u8>,
    /// When a client has received the message.
    pub received_at: Nanos,
}

/// Numbers in the reply subject of a message from a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// How often the message has been delivered.
    pub count: u64,
    /// Sequence in the stream.
    pub sequence: u64,
    /// Sequence of the consumer.
    pub consumer_sequence: u64,
    /// When the message was stored.
    pub time: Nanos,
    /// Number of messages that wait for their first delivery.
    pub pending: u64,
}

impl Message {
    /// Creates a message without headers and reply subject.
    pub fn new(subject: &str, payload: impl AsRef<[u8]>) -> Self {
        Self {
            subject: subject.to_owned(),
            payload: payload.as_ref().to_vec(),
            ..Self::default()
        }
    }

    /// Creates a request to a subject after `$JS.API.`. `null` stands for an empty body.
    pub fn api(subject: &str, body: &Value) -> Self {
        let body = (!body.is_null()).then(|| body.to_string());
        Self::new(&format!("$JS.API.{subject}"), body.unwrap_or_default())
    }

    /// Adds a header.
    pub fn with(mut self, name: &str, value: impl fmt::Display) -> Self {
        let start = self.headers.strip_suffix("\r\n").unwrap_or("NATS/1.0\r\n");
        self.headers = format!("{start}{name}: {value}\r\n\r\n");
        self
    }

    /// Returns the value of the last header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.headers.lines().rev();
        lines.find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
    }

    /// Returns the value of a header as a number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.header(name)?.parse().ok()
    }

    /// Returns the status with its text, or an empty string.
    pub fn status(&self) -> &str {
        let line = self.headers.lines().next().unwrap_or_default();
        line.trim_start_matches("NATS/1.0").trim()
    }

    /// Returns the status if there is one, and otherwise the payload.
    pub fn text(&self) -> String {
        match self.status() {
            "" => text_of(&self.payload),
            status => status.to_owned(),
        }
    }

    /// Parses the payload. Panics if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.payload).unwrap_or_else(|_| panic!("no JSON: {self:?}"))
    }

    /// Parses the reply subject of a message from a consumer.
    pub fn delivery(&self) -> Option<Delivery> {
        let mut tokens = self.reply.strip_prefix("$JS.ACK.")?.split('.').skip(2);
        Some(Delivery {
            count: tokens.next()?.parse().ok()?,
            sequence: tokens.next()?.parse().ok()?,
            consumer_sequence: tokens.next()?.parse().ok()?,
            time: tokens.next()?.parse().ok()?,
            pending: tokens.next()?.parse().ok()?,
        })
    }

    /// Returns the MSG or HMSG for a subscription.
    pub(crate) fn encode(&self, sid: &str) -> Vec<u8> {
        let (subject, reply, headers) = (&self.subject, &self.reply, bytes_of(&self.headers));
        let space = if reply.is_empty() { "" } else { " " };
        let total = headers.len() + self.payload.len();
        let line = match headers.len() {
            0 => format!("MSG {subject} {sid} {reply}{space}{total}\r\n"),
            len => format!("HMSG {subject} {sid} {reply}{space}{len} {total}\r\n"),
        };
        [&bytes_of(&line), &headers, &self.payload, &b"\r\n"[..]].concat()
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let shown = if self.payload.starts_with(b"{") {
            2000
        } else {
            12
        };
        let len = self.payload.len();
        let payload = text_of(&self.payload[..len.min(shown)]);
        let (subject, reply, headers) = (&self.subject, &self.reply, &self.headers);
        write!(f, "{subject} [{reply}] {headers:?} {len}: {payload}")
    }
}

/// Operation that a link sends.
pub(crate) enum Operation {
    Publish(Message),
    Subscribe {
        subject: String,
        queue: String,
        sid: String,
    },
    Unsubscribe(String),
    Ping,
}

impl Operation {
    /// Parses the first operation, and returns it with its length. Returns `None` if it is
    /// malformed or incomplete.
    pub(crate) fn parse(bytes: &[u8]) -> Option<(Self, usize)> {
        let start = bytes.iter().position(|byte| *byte == b'\n')? + 1;
        let line = text_of(bytes[..start].strip_suffix(b"\r\n")?);
        let words = line
            .split([' ', '\t', '\r'])
            .filter(|word| !word.is_empty());
        let words: Vec<&str> = words.collect();
        let (subject, reply, header_len, total) = match words[..] {
            ["PING"] => return Some((Self::Ping, start)),
            ["UNSUB", sid] => return Some((Self::Unsubscribe(sid.to_owned()), start)),
            ["SUB", subject, ref queue @ .., sid] if queue.len() < 2 => {
                let is_valid = gnatsd_core::subject::is_valid_subscription(subject.as_bytes());
                let (subject, queue, sid) = (subject.to_owned(), queue.concat(), sid.to_owned());
                return is_valid.then_some((
                    Self::Subscribe {
                        subject,
                        queue,
                        sid,
                    },
                    start,
                ));
            }
            ["PUB", subject, total] => (subject, "", "0", total),
            ["PUB", subject, reply, total] => (subject, reply, "0", total),
            ["HPUB", subject, header_len, total] => (subject, "", header_len, total),
            ["HPUB", subject, reply, header_len, total] => (subject, reply, header_len, total),
            _ => return None,
        };
        let end = start + total.parse::<usize>().ok()? + 2;
        let body = bytes.get(start..end)?.strip_suffix(b"\r\n")?;
        let (headers, payload) = body.split_at_checked(header_len.parse().ok()?)?;
        let message = Message {
            reply: reply.to_owned(),
            headers: text_of(headers),
            ..Message::new(subject, payload)
        };
        Some((Self::Publish(message), end))
    }
}
