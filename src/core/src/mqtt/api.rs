//! The commands of a session, and its open requests to the streams.
//!
//! Requests outlast the handover of a leader. A message that no stream has taken is sent again, in
//! its order. An [idempotent](Ask::is_idempotent) request is sent again if it gets no answer.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use super::ask::Ask;
use super::headers::{LINE_END, START, decode};
use super::message::MessageCopy;
use super::names::{Names, Stream};
use super::record::{Owner, Record};
use super::surroundings::{End, Surroundings};
use crate::link::protocol::put_number;
use crate::permissions::copies::ANSWER_PREFIX;
use crate::time::Time;

/// How long an error that may be from another domain waits for a success from the own one.
const DOUBT_TIME: Duration = Duration::from_secs(1);
/// Pause before a request is sent again that no stream has taken.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// End of the reply subject in the copy of an idempotent request.
const COPY_MARK: &[u8] = b"c";
/// Bytes of the copies of requests from which the device waits.
const COPY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Values of `err_code`.
pub(super) mod code {
    pub(crate) const NO_CONSUMER: u32 = 10014;
    pub(crate) const NO_MESSAGE: u32 = 10037;
    pub(crate) const NOT_IN_ACCOUNT: u32 = 10039;
    pub(crate) const NO_SEQUENCE: u32 = 10043;
    pub(crate) const NOT_DELETED: u32 = 10057;
    pub(crate) const STREAM_EXISTS: u32 = 10058;
    pub(crate) const NO_STREAM: u32 = 10059;
    pub(crate) const NOT_ENABLED: u32 = 10076;
    pub(crate) const NOT_STORED: u32 = 10077;
    pub(crate) const OFFLINE: u32 = 10118;
    /// The errors by which a stream, an account or a server says that a limit is reached.
    pub(crate) const FULL: &[u32] = &[10002, 10023, 10028, 10047, 10054, NOT_STORED];
}

/// Error of the API. A status or a timeout has no `err_code`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Error {
    pub(super) code: u16,
    pub(super) err_code: u32,
    pub(super) description: String,
}

impl Error {
    fn status(code: u16, description: &str) -> Self {
        Error {
            code,
            err_code: 0,
            description: description.to_owned(),
        }
    }

    pub(super) fn is_status(&self, code: u16) -> bool {
        self.code == code && self.err_code == 0
    }

    /// Returns the end of a session that could not `act`.
    pub(super) fn end(&self, act: &str) -> End {
        End::Failed(format!("cannot {act}: {:.200}", self.description))
    }
}

/// Message in the answer to a get request.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Found {
    pub(super) subject: String,
    pub(super) seq: u64,
    hdrs: String,
    data: String,
}

impl Found {
    pub(super) fn headers(&self) -> Vec<u8> {
        decode(&self.hdrs)
    }

    pub(super) fn payload(&self) -> Vec<u8> {
        decode(&self.data)
    }
}

/// Returns the subject and the headers of the stored message in an answer to a session, if a
/// message is such an answer.
pub(crate) fn message_in_answer(subject: &[u8], payload: &[u8]) -> Option<(String, Vec<u8>)> {
    let is_answer = subject.starts_with(ANSWER_PREFIX.as_bytes());
    let found = is_answer.then(|| Answer::parse(b"", payload).message)??;
    let headers = found.headers();
    Some((found.subject, headers))
}

/// Configuration in the answer about a consumer.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    pub(super) metadata: BTreeMap<String, String>,
    pub(super) inactive_threshold: u64,
}

/// How far a consumer has delivered.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Delivered {
    pub(super) consumer_seq: u64,
}

/// The fields of all answers that a session needs.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Answer<'a> {
    pub(super) error: Option<Error>,
    #[serde(borrow)]
    domain: Cow<'a, str>,
    pub(super) seq: u64,
    pub(super) duplicate: bool,
    pub(super) message: Option<Found>,
    pub(super) config: Config,
    pub(super) delivered: Delivered,
    pub(super) num_ack_pending: u64,
    pub(super) num_pending: u64,
    pub(super) push_bound: bool,
    /// The whole answer.
    #[serde(skip)]
    pub(super) json: &'a [u8],
}

impl<'a> Answer<'a> {
    fn failed(error: Error) -> Self {
        Answer {
            error: Some(error),
            ..Answer::default()
        }
    }

    pub(super) fn parse(headers: &[u8], payload: &'a [u8]) -> Self {
        if !payload.is_empty() {
            let unknown = |_| Answer::failed(Error::status(500, "the answer is not understood"));
            return Answer {
                json: payload,
                ..serde_json::from_slice(payload).unwrap_or_else(unknown)
            };
        }
        match crate::proto::headers::status(headers) {
            Some(503) => Answer::failed(Error::status(503, "no stream responds")),
            Some(code) => Answer::failed(Error::status(code, &format!("status {code}"))),
            None => Answer::default(),
        }
    }

    pub(super) fn has_code(&self, codes: &[u32]) -> bool {
        self.error.iter().any(|it| codes.contains(&it.err_code))
    }

    /// Returns the end for a session that could not `act`, unless the error has a `harmless` code.
    pub(super) fn check(&self, act: &str, harmless: &[u32]) -> Result<(), End> {
        match &self.error {
            Some(error) if !self.has_code(harmless) => Err(error.end(act)),
            _ => Ok(()),
        }
    }
}

/// An open request.
#[derive(Clone, Debug)]
struct Request {
    deadline: Time,
    ask: Ask,
    /// The command that sends the request again. Empty if it is sent once.
    copy: Box<[u8]>,
    attempt: Attempt,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    First,
    /// No stream has taken it, as while a leader hands over.
    Due,
    Repeated,
    /// An unanswered request is sent for the last time. Only the answer to this copy counts,
    /// because it could otherwise take effect after the next messages of the device.
    Last,
}

impl Request {
    fn repeat(&mut self, attempt: Attempt, commands: &mut Vec<u8>) {
        self.attempt = attempt;
        commands.extend_from_slice(&self.copy);
    }

    /// Returns the time of the [last attempt](Attempt::Last), which is after a fifth of `timeout`.
    fn last_attempt_at(&self, timeout: Duration) -> Time {
        let is_sent = matches!(self.attempt, Attempt::First | Attempt::Repeated);
        match is_sent && !self.copy.is_empty() && self.ask.is_idempotent() {
            true => Time(self.deadline.0 - (timeout * 4 / 5).as_nanos() as u64),
            false => Time::NEVER,
        }
    }
}

/// The client's side of the JetStream API.
#[derive(Clone, Debug)]
pub(super) struct Api {
    pub(super) names: Names,
    /// Whether requests name the domain.
    is_remote: bool,
    /// Whether streams of other domains can get what the session stores.
    has_neighbours: bool,
    /// Whether the streams can be on other servers.
    has_peers: bool,
    /// Start of the reply subjects, whose last token is the number of a request.
    inbox: Box<str>,
    /// Commands, of which the first `done_bytes` have run.
    commands: Vec<u8>,
    done_bytes: usize,
    /// Requests from the oldest open one on, which has the number `first`.
    requests: VecDeque<Option<Request>>,
    first: u64,
    copy_bytes: usize,
    /// Number of the requests that are past their first attempt, and the time of the next one.
    retries: usize,
    retry_at: Time,
    /// Errors for requests that count from a time on, unless a success comes first.
    doubts: VecDeque<(Time, u64, Error)>,
}

impl Api {
    pub(super) fn new(
        names: Names,
        is_remote: bool,
        [has_leaves, has_routes]: [bool; 2],
        inbox: String,
    ) -> Self {
        Api {
            has_neighbours: has_leaves || !names.domain.is_empty(),
            has_peers: has_leaves || has_routes,
            names,
            is_remote,
            inbox: inbox.into(),
            commands: Vec::new(),
            done_bytes: 0,
            requests: VecDeque::new(),
            first: 0,
            copy_bytes: 0,
            retries: 0,
            retry_at: Time::NEVER,
            doubts: VecDeque::new(),
        }
    }

    pub(super) fn inbox(&self) -> &str {
        &self.inbox
    }

    pub(super) fn has_peers(&self) -> bool {
        self.has_peers
    }

    pub(super) fn is_remote(&self) -> bool {
        self.is_remote
    }

    /// Returns whether the device must wait. New messages must not overtake repeated ones.
    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        self.retries > 0 || self.copy_bytes >= COPY_BYTES_MAX
    }

    pub(super) fn has_commands(&self) -> bool {
        self.done_bytes < self.commands.len()
    }

    /// Copies the next command to `out`, which is left empty if there is none.
    pub(super) fn peek_command(&self, out: &mut Vec<u8>) {
        out.clear();
        if let Some((len, rest)) = self.commands[self.done_bytes..].split_first_chunk() {
            out.extend_from_slice(&rest[..u32::from_le_bytes(*len) as usize]);
        }
    }

    /// Removes the next command, which has `len` bytes.
    pub(super) fn pop_command(&mut self, len: usize) {
        self.done_bytes += size_of::<u32>() + len;
        if 2 * self.done_bytes >= self.commands.len() {
            self.commands.drain(..mem::take(&mut self.done_bytes));
        }
    }

    /// Frees the buffers that a session without work does not need.
    pub(super) fn trim(&mut self) {
        if self.commands.is_empty() && self.requests.is_empty() {
            (self.commands, self.requests, self.doubts) = Default::default();
        }
    }

    /// Appends a command behind its length.
    fn command(&mut self, write: impl FnOnce(&mut Vec<u8>, &str)) {
        let start = self.commands.len() + size_of::<u32>();
        self.commands.resize(start, 0);
        write(&mut self.commands, &self.inbox);
        self.commands.extend_from_slice(b"\r\n");
        let len = (self.commands.len() - start) as u32;
        self.commands[start - size_of::<u32>()..start].copy_from_slice(&len.to_le_bytes());
    }

    pub(super) fn subscribe(&mut self, subject: &[u8], queue: Option<&[u8]>, sid: &[u8]) {
        let words = [Some(&b"SUB"[..]), Some(subject), queue, Some(sid)];
        let words: Vec<_> = words.into_iter().flatten().collect();
        self.command(|out, _| out.extend(words.join(&b' ')));
    }

    /// Subscribes to a consumer, if the record still has it.
    pub(super) fn listen(&mut self, record: &Record, owner: &Owner) {
        if let Some(consumer) = record.consumer(owner) {
            self.subscribe(
                consumer.deliver_subject.as_bytes(),
                owner.queue(),
                &owner.sid(),
            );
        }
    }

    pub(super) fn unsubscribe(&mut self, sid: &[u8]) {
        self.command(|out, _| out.extend([b"UNSUB ", sid].concat()));
    }

    /// Publishes a message. Its reply subject is that of a `request` with a number and a mark, if
    /// there is one.
    fn write(&mut self, message: &MessageCopy<'_>, request: Option<(u64, &[u8])>) {
        let lines_len: usize = message.lines.iter().map(|it| it.len()).sum();
        let [start, end] = [START, LINE_END].map(|it| if lines_len > 0 { it } else { b"" });
        let headers_len = start.len() + lines_len + end.len();
        self.command(|out, inbox| {
            out.reserve(headers_len + message.payload.len() + 256);
            out.extend_from_slice(&b"HPUB "[usize::from(headers_len == 0)..]);
            message
                .subject
                .iter()
                .for_each(|it| out.extend_from_slice(it));
            out.push(b' ');
            if let Some((number, mark)) = request {
                out.extend_from_slice(inbox.as_bytes());
                put_number(out, number);
                out.extend_from_slice(mark);
                out.push(b' ');
            } else if !message.reply.is_empty() {
                out.extend_from_slice(message.reply);
                out.push(b' ');
            }
            if headers_len > 0 {
                put_number(out, headers_len);
                out.push(b' ');
            }
            put_number(out, headers_len + message.payload.len());
            let parts = [&[LINE_END, start], message.lines, &[end, message.payload]];
            parts
                .iter()
                .copied()
                .flatten()
                .for_each(|it| out.extend_from_slice(it));
        });
    }

    /// Publishes a message, whose subjects must have no separators.
    pub(super) fn publish(&mut self, message: &MessageCopy<'_>) {
        self.write(message, None);
    }

    /// Sends a message as a request, and returns its number.
    pub(super) fn request(
        &mut self,
        around: &Surroundings<'_>,
        ask: Ask,
        message: &MessageCopy<'_>,
    ) -> u64 {
        let number = self.first + self.requests.len() as u64;
        let (start, timeout) = (self.commands.len(), around.config.api_timeout);
        let mut request = Request {
            deadline: around.now + timeout,
            ask,
            copy: Box::default(),
            attempt: Attempt::First,
        };
        if self.has_peers && request.ask.is_idempotent() {
            self.write(message, Some((number, COPY_MARK)));
            request.copy = self.commands.split_off(start).into();
            self.retry_at = self.retry_at.min(request.last_attempt_at(timeout));
        }
        self.write(message, Some((number, b"")));
        if let Some(stream) = request.ask.stream().filter(|_| self.has_peers) {
            request.copy = self.commands[start..].into();
            if self.is_repeating(stream) {
                self.commands.truncate(start);
                request.attempt = Attempt::Due;
                self.retries += 1;
                self.retry_at = self.retry_at.min(around.now + RETRY_PAUSE);
            }
        }
        self.copy_bytes += request.copy.len();
        self.requests.push_back(Some(request));
        number
    }

    /// Returns whether a message for `stream` is past its first attempt.
    fn is_repeating(&self, stream: Stream) -> bool {
        let is_repeated =
            |it: &Request| it.attempt != Attempt::First && it.ask.stream() == Some(stream);
        self.retries > 0 && self.requests.iter().flatten().any(is_repeated)
    }

    /// Sends a request such as `STREAM.INFO.A` to the API, and returns its number.
    pub(super) fn call(
        &mut self,
        around: &Surroundings<'_>,
        ask: Ask,
        request: std::fmt::Arguments<'_>,
        body: &serde_json::Value,
    ) -> u64 {
        let subject = match self.is_remote {
            true => format!("$JS.{}.API.{request}", self.names.domain),
            false => format!("$JS.API.{request}"),
        };
        let body = match body.is_null() {
            true => String::new(),
            false => body.to_string(),
        };
        self.request(
            around,
            ask,
            &MessageCopy::new(&subject, &[], body.as_bytes()),
        )
    }

    /// Reads a message.
    pub(super) fn get(
        &mut self,
        around: &Surroundings<'_>,
        ask: Ask,
        stream: Stream,
        body: &serde_json::Value,
    ) {
        let request = format_args!("STREAM.MSG.GET.{}", stream.name());
        self.call(around, ask, request, body);
    }

    pub(super) fn delete(&mut self, around: &Surroundings<'_>, ask: Ask, stream: Stream, seq: u64) {
        let request = format_args!("STREAM.MSG.DELETE.{}", stream.name());
        self.call(around, ask, request, &json!({"seq": seq, "no_erase": true}));
    }

    /// Sends a request such as `INFO` about the consumer `name`.
    pub(super) fn call_consumer(
        &mut self,
        around: &Surroundings<'_>,
        ask: Ask,
        (verb, stream, name): (&str, Stream, &str),
        body: &serde_json::Value,
    ) -> u64 {
        let request = format_args!("CONSUMER.{verb}.{}.{name}", stream.name());
        self.call(around, ask, request, body)
    }

    /// Lets a request end after `time`, which is shorter than the usual wait.
    pub(super) fn shorten(&mut self, around: &Surroundings<'_>, number: u64, time: Duration) {
        (self.doubts).push_back((around.now + time, number, Error::status(504, "no answer")));
    }

    fn slot(&mut self, number: u64) -> Option<&mut Option<Request>> {
        let place = usize::try_from(number.checked_sub(self.first)?).ok()?;
        self.requests.get_mut(place)
    }

    /// Ends a request, and returns its purpose if it was open.
    pub(super) fn close(&mut self, number: u64) -> Option<Ask> {
        let request = self.slot(number)?.take()?;
        self.copy_bytes -= request.copy.len();
        self.retries -= usize::from(request.attempt != Attempt::First);
        while let Some(None) = self.requests.front() {
            self.requests.pop_front();
            self.first += 1;
        }
        Some(request.ask)
    }

    /// Reads a message to the inbox. Returns it if it ends a request.
    pub(super) fn answer<'a>(
        &mut self,
        now: Time,
        subject: &[u8],
        [headers, payload]: [&'a [u8]; 2],
    ) -> Option<(Ask, Answer<'a>)> {
        let token = subject.strip_prefix(self.inbox.as_bytes())?;
        let of_copy = token.strip_suffix(COPY_MARK);
        let number = str::from_utf8(of_copy.unwrap_or(token)).ok()?;
        let number = number.parse().ok()?;
        let request = self.slot(number)?.as_mut()?;
        if request.attempt == Attempt::Last && of_copy.is_none() {
            return None;
        }
        let (stream, answer) = (request.ask.stream(), Answer::parse(headers, payload));
        let may_repeat = !request.copy.is_empty() && request.ask.waits_for_leader();
        let is_harmless = matches!(request.ask, Ask::Leave(_));
        let is_untaken = |it: &Error| it.is_status(503) || is_harmless && it.code == 503;
        if may_repeat && answer.error.as_ref().is_some_and(is_untaken) {
            let is_first = mem::replace(&mut request.attempt, Attempt::Due) == Attempt::First;
            self.retries += usize::from(is_first);
            self.retry_at = self.retry_at.min(now + RETRY_PAUSE);
            return None;
        }
        let is_stored = stream.is_some();
        if is_stored && request.attempt != Attempt::First {
            // The stream has a leader again.
            let is_next =
                |it: &&mut Request| it.attempt == Attempt::Due && it.ask.stream() == stream;
            let later = self
                .requests
                .iter_mut()
                .skip((number - self.first) as usize + 1);
            for request in later.flatten().filter(is_next) {
                request.repeat(Attempt::Repeated, &mut self.commands);
            }
        }
        let is_own = answer.domain == *self.names.domain;
        match answer.error {
            // The own stream may not have synced the message yet.
            None if is_stored && !is_own => None,
            // An error need not name its domain.
            Some(error)
                if is_stored && self.has_neighbours && (!is_own || answer.domain.is_empty()) =>
            {
                if self.doubts.back().is_none_or(|it| it.1 != number) {
                    self.doubts.push_back((now + DOUBT_TIME, number, error));
                }
                None
            }
            _ => Some((self.close(number)?, answer)),
        }
    }

    pub(super) fn deadline(&self) -> Time {
        let request = self.requests.front().and_then(Option::as_ref);
        let deadlines = [
            request.map(|it| it.deadline),
            self.doubts.front().map(|it| it.0),
        ];
        deadlines
            .into_iter()
            .flatten()
            .fold(self.retry_at, Time::min)
    }

    /// Sends the requests again whose pause is over. Each stream gets only its oldest message,
    /// because a new leader could subscribe between two of them.
    pub(super) fn retry(&mut self, around: &Surroundings<'_>) {
        let (now, timeout) = (around.now, around.config.api_timeout);
        if self.retry_at > now {
            return;
        }
        self.retry_at = Time::NEVER;
        let mut tried = Vec::new();
        for request in self.requests.iter_mut().flatten() {
            let stream = request.ask.stream();
            let is_oldest = stream.is_none_or(|it| !tried.contains(&it));
            tried.extend(stream.filter(|_| is_oldest && request.attempt != Attempt::First));
            if request.attempt == Attempt::Due && is_oldest {
                request.repeat(Attempt::Repeated, &mut self.commands);
            } else if request.last_attempt_at(timeout) <= now {
                self.retries += usize::from(request.attempt == Attempt::First);
                request.repeat(Attempt::Last, &mut self.commands);
            }
            self.retry_at = self.retry_at.min(match request.attempt {
                Attempt::Due => now + RETRY_PAUSE,
                _ => request.last_attempt_at(timeout).max(now + RETRY_PAUSE),
            });
        }
    }

    /// Ends a request whose time is over.
    pub(super) fn expire(&mut self, around: &Surroundings<'_>) -> Option<(Ask, Answer<'static>)> {
        while let Some((_, number, error)) = self.doubts.pop_front_if(|it| it.0 <= around.now) {
            if let Some(ask) = self.close(number) {
                return Some((ask, Answer::failed(error)));
            }
        }
        let is_held = self.has_commands();
        let first = self.requests.front()?.as_ref()?;
        if first.deadline > around.now {
            return None;
        } else if is_held {
            // A busy stream holds its publishers, so the request may not have left yet.
            let later = around.now + around.config.api_timeout;
            self.requests
                .iter_mut()
                .flatten()
                .for_each(|it| it.deadline = later);
            return None;
        }
        let error = Error::status(504, "the streams do not answer in time");
        Some((self.close(self.first)?, Answer::failed(error)))
    }
}
