//! Reading the links, and passing each message to its stream.

use gnatsd_core::proto::Malformed;

use super::Streams;
use crate::api::{Advisory, ApiError, SECOND, status};
use crate::interface::{LinkEvent, LinkId, Nanos};
use crate::links::protocol::{self, Message, Operation, Unread};
use crate::links::{Address, Purpose};
use crate::runtime::{NEVER, TaskId};
use crate::services::Services;
use crate::stream::digest;

/// Most bytes that are reserved for the rest of a message before they have arrived.
const RESERVED_BYTES_MAX: usize = 1 << 20;

/// Counts the input that was refused because too much was waiting, and logs it once in a second.
#[derive(Default)]
pub(super) struct Refusals {
    count: u64,
    logged: u64,
    log_at: Nanos,
}

impl Refusals {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn add(&mut self) {
        self.count += 1;
    }

    /// Counts the message of a late route, which gets no line about the disk.
    pub(super) fn add_late(&mut self) {
        self.count += 1;
        self.logged += 1;
    }

    /// Logs the new refusals, at most once in a second. Returns when to call again.
    pub(super) fn log(&mut self, services: &Services) -> Nanos {
        let now = services.runtime().now();
        let dropped = self.count - self.logged;
        if dropped > 0 && self.log_at <= now {
            log::warn!(
                "JetStream has refused {dropped} message(s), because too many wait for the disk"
            );
            services.advise(
                services.api_link(),
                Advisory::ApiLimitReached {
                    server: services.runtime().server_name(),
                    dropped,
                },
            );
            self.logged = self.count;
            self.log_at = now + SECOND;
        }
        if self.count > self.logged {
            self.log_at
        } else {
            NEVER
        }
    }
}

/// The link on which bytes have arrived, and its state.
#[derive(Clone, Copy)]
struct Arrival {
    link: LinkId,
    is_pausable: bool,
    is_overflow: bool,
}

/// The sid of the previous message in the same input, with its address. That has been checked.
type Previous<'a> = Option<(&'a [u8], Address)>;

/// Moves the next `bytes` to the start of an operation, which has at least `needed` bytes in all.
fn extend_partial(partial: &mut Vec<u8>, needed: usize, bytes: &mut &[u8]) {
    // Each operation ends with a line end, so this never takes too much.
    let line = memchr::memchr(b'\n', bytes).map_or(bytes.len(), |end| end + 1);
    let missing = needed - partial.len();
    let count = missing.clamp(line, bytes.len());
    partial.reserve(missing.min(RESERVED_BYTES_MAX));
    partial.extend_from_slice(bytes.split_off(..count).unwrap_or_default());
}

impl Streams {
    pub(super) fn handle_events(&mut self, mut events: Vec<LinkEvent>, interest_version: u64) {
        let services = self.services.clone();
        let links = services.links();
        links.set_interest_version(interest_version);
        // Messages come first and the API last, so a request sees what was published before it.
        events.sort_by_key(|event| match event {
            LinkEvent::Received { link, .. } => {
                (*link == services.api_link(), !links.is_pausable(*link))
            }
            _ => (false, false),
        });
        let mut has_more_room = false;
        for event in events {
            has_more_room |= matches!(event, LinkEvent::Taken(..) | LinkEvent::Closed(_));
            match event {
                LinkEvent::Received {
                    link,
                    bytes,
                    is_overflow,
                } if links.is_open(link) => {
                    let arrival = Arrival {
                        link,
                        is_pausable: links.is_pausable(link) && !self.holds_publishers(),
                        is_overflow,
                    };
                    if self.read(arrival, &bytes).is_err() {
                        log::error!("JetStream replaces an internal client after malformed input");
                        self.note_closed(link);
                        has_more_room = true;
                    }
                }
                LinkEvent::Received { .. } => {}
                LinkEvent::Taken(link, bytes) => links.refund(link, bytes),
                LinkEvent::Lags(link, lags) => self.note_lag(link, lags),
                LinkEvent::Answer(id, answer) => links
                    .note_answer(id, answer)
                    .into_iter()
                    .for_each(|task| self.tasks.wake(task)),
                LinkEvent::Closed(link) => self.note_closed(link),
            }
        }
        links.send_confirmed();
        if has_more_room {
            links
                .take_waiting_tasks()
                .into_iter()
                .for_each(|task| self.tasks.wake(task));
        }
    }

    /// Handles the next bytes of a link.
    fn read(&mut self, arrival: Arrival, mut bytes: &[u8]) -> Result<(), Malformed> {
        let mut partial = self.partial.remove(&arrival.link).unwrap_or_default();
        while !partial.is_empty() {
            match protocol::parse(&partial) {
                Ok((operation, _)) => {
                    self.handle_operation(arrival, operation, &mut None)?;
                    partial = Vec::new();
                }
                Err(Unread::Malformed) => return Err(Malformed),
                Err(Unread::Incomplete(_)) if bytes.is_empty() => break,
                Err(Unread::Incomplete(needed)) => extend_partial(&mut partial, needed, &mut bytes),
            }
        }
        let mut previous = None;
        loop {
            match protocol::parse(bytes) {
                Ok((operation, length)) => {
                    self.handle_operation(arrival, operation, &mut previous)?;
                    bytes = &bytes[length..];
                }
                Err(Unread::Malformed) => return Err(Malformed),
                Err(Unread::Incomplete(_)) => break,
            }
        }
        partial.extend_from_slice(bytes);
        if !partial.is_empty() {
            self.partial.insert(arrival.link, partial);
        }
        Ok(())
    }

    /// Passes a message to its stream. It is an error if its sid does not belong to its link.
    #[inline]
    fn handle_operation<'a>(
        &mut self,
        arrival: Arrival,
        operation: Operation<'a>,
        previous: &mut Previous<'a>,
    ) -> Result<(), Malformed> {
        let Operation::Message(sid, message) = operation else {
            self.services.links().note_pong(arrival.link);
            return Ok(());
        };
        if let Some((_, address)) = previous.filter(|(known, _)| *known == sid) {
            self.pass_to_stream(arrival, address, message);
            return Ok(());
        }
        let Some(address) = Address::parse(sid) else {
            return self.handle_late(arrival, sid, message);
        };
        if address.purpose == Purpose::Api {
            if arrival.link != self.services.api_link() {
                return Err(Malformed);
            }
            self.handle_request(message, None);
            return Ok(());
        }
        match self
            .services
            .links()
            .has_subscribed(address.task, arrival.link)
        {
            Some(true) if address.purpose == Purpose::Tally => {
                self.pass_tally(arrival, address, message);
            }
            Some(true) => {
                *previous = Some((sid, address));
                self.pass_to_stream(arrival, address, message);
            }
            Some(false) => return Err(Malformed),
            // The stream has ended while the message was on its way.
            None => {}
        }
        Ok(())
    }

    /// Handles a message whose sid says that its route is late.
    #[cold]
    fn handle_late(
        &mut self,
        arrival: Arrival,
        sid: &[u8],
        message: Message,
    ) -> Result<(), Malformed> {
        let (address, fence) = self.services.links().parse_late(sid).ok_or(Malformed)?;
        if address.purpose == Purpose::Api && arrival.link == self.services.api_link() {
            self.handle_request(message, Some(fence));
        } else if self.refuses_late(Some(address.task), fence) {
            self.refusals.add_late();
        } else if self
            .services
            .links()
            .has_subscribed(address.task, arrival.link)
            == Some(true)
        {
            match address.purpose {
                Purpose::Tally => self.pass_tally(arrival, address, message),
                _ => self.pass_to_stream(arrival, address, message),
            }
        }
        Ok(())
    }

    /// Passes only the digest of a copy that is counted, so that it does not double the backlog.
    #[cold]
    fn pass_tally(&mut self, arrival: Arrival, address: Address, message: Message) {
        let id = digest(Purpose::Publish, message);
        self.pass_to_stream(arrival, Address { id, ..address }, Message::default());
    }

    pub(super) fn refuses_late(&self, task: Option<TaskId>, fence: u64) -> bool {
        task.and_then(|it| self.tasks.mailbox(it))
            .is_some_and(|it| it.refuses_late(fence))
    }

    #[inline]
    fn pass_to_stream(&mut self, arrival: Arrival, address: Address, message: Message) {
        let pausable = arrival.is_pausable.then_some(arrival.link);
        match self
            .tasks
            .admit(address.task, pausable, arrival.is_overflow)
        {
            Some((mailbox, true)) => mailbox.push_message(address, message),
            Some((_, false)) => self.pass_or_refuse(arrival, address, message),
            None => {}
        }
    }

    /// Handles a message for a stream that may have no room.
    #[cold]
    fn pass_or_refuse(&mut self, arrival: Arrival, address: Address, message: Message) {
        let backlog = self
            .tasks
            .mailbox(address.task)
            .map_or(0, |it| it.backlog());
        let has_room = !arrival.is_overflow && self.admit_to_backlog(address, backlog);
        match self.tasks.mailbox(address.task) {
            Some(mailbox) if has_room => mailbox.push_message(address, message),
            Some(mailbox) => {
                let is_answered = matches!(address.purpose, Purpose::Pull | Purpose::DirectGet)
                    || (address.purpose == Purpose::Publish && !mailbox.is_silent());
                let reply = if is_answered { message.reply } else { &[] };
                self.refuse(arrival.link, reply, address);
            }
            None => {}
        }
    }

    /// Answers a message for which its stream has no room, unless another leader may store it.
    #[cold]
    fn refuse(&mut self, link: LinkId, reply: &[u8], address: Address) {
        self.refusals.add();
        let is_publish = address.purpose == Purpose::Publish;
        let may_be_stored = is_publish && self.groups.may_have_other_leader(address.task);
        if !may_be_stored && !reply.is_empty() && !self.services.links().is_congested() {
            let body =
                serde_json::json!({ "error": ApiError::TOO_MANY_REQUESTS, "seq": 0 }).to_string();
            let mut out = Vec::new();
            let payload = if is_publish { body.as_bytes() } else { &[] };
            Message {
                subject: reply,
                reply: b"",
                headers: protocol::Headers::status(&mut Vec::new(), status::TOO_MANY_REQUESTS)
                    .end(),
                payload,
            }
            .publish(&mut out);
            self.services.links().send(link, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announced_size_takes_little_memory() {
        let mut partial = b"MSG a 1 999999999\r\n".to_vec();
        let Err(Unread::Incomplete(needed)) = protocol::parse(&partial) else {
            panic!("the message is not incomplete");
        };
        extend_partial(&mut partial, needed, &mut &b"x"[..]);
        assert!(needed > 999_999_999 && partial.ends_with(b"x"));
        assert!(partial.capacity() <= 2 * RESERVED_BYTES_MAX);
    }
}
