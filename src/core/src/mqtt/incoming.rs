//! The messages of a device. Their answers keep the order, and follow the syncs of the streams.

use std::collections::{BTreeSet, VecDeque};

use serde_json::json;

use super::api::{Answer, Api, Error, Found, code};
use super::ask::{Ask, Fingerprint};
use super::headers::{self, LINE_END, RESPONSE, RETAIN};
use super::message::{DeviceMessage, MessageCopy};
use super::names::{Stream, header};
use super::surroundings::{End, Surroundings};
use crate::link::protocol::has_separator;
use crate::proto::mqtt::{Ack, HELD_SUBJECT, Reason, write};
use crate::subject::{is_reserved_reply, is_valid_literal};

/// Most packets that wait for the streams. Source: nats-server 2.15.
const PACKETS_MAX: usize = 1024;
/// Bytes of released messages in memory from which the device waits.
const RELEASED_BYTES_MAX: usize = 1024 * 1024;
/// Header of a held message with the time of its PUBLISH.
const TIME: &str = "Nmqtt-Time";

/// Answer to a packet.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reply {
    None,
    Pong,
    Ack(Ack, u16, Reason),
}

/// A held message whose PUBREL has come, until its copies are stored.
#[derive(Clone, Debug)]
struct Released {
    sequence: u64,
    subject: Vec<u8>,
    reply: Vec<u8>,
    lines: Vec<u8>,
    payload: Vec<u8>,
    is_retained: bool,
}

impl Released {
    fn new(found: &Found) -> Option<Self> {
        let headers = found.headers();
        let flags = header(&headers, "Nmqtt-Pub")?.get(1);
        let flags = flags.and_then(|&it| char::from(it).to_digit(16));
        // Any client of the streams could have written the headers.
        let own = [
            "Nmqtt-Pub",
            HELD_SUBJECT,
            "Nmqtt-Mapped",
            TIME,
            RESPONSE,
            RETAIN,
        ];
        let mut lines = Vec::new();
        for (name, value) in crate::proto::headers::text_fields(&headers) {
            if !own.contains(&name)
                && (name.starts_with("Nmqtt-") || !headers::is_reserved(name.as_bytes()))
            {
                headers::push_line(&mut lines, name, |it| it.extend(value.bytes()));
            }
        }
        let is_valid =
            |it: &&[u8]| is_valid_literal(it) && !has_separator(it) && !is_reserved_reply(it);
        Some(Released {
            reply: header(&headers, RESPONSE)
                .filter(is_valid)
                .unwrap_or_default()
                .to_vec(),
            lines,
            sequence: found.seq,
            subject: header(&headers, HELD_SUBJECT)?.to_vec(),
            payload: found.payload(),
            is_retained: flags.unwrap_or(0) & 1 == 1,
        })
    }

    fn message(&self) -> DeviceMessage<'_> {
        DeviceMessage {
            subject: &self.subject,
            reply: &self.reply,
            lines: &self.lines,
            payload: &self.payload,
            qos: 2,
            is_retained: self.is_retained,
        }
    }
}

/// A packet that waits for the streams, or for an earlier one.
#[derive(Clone, Debug)]
struct Waiting {
    reply: Reply,
    /// Number of its open requests.
    requests: u8,
    released: Option<Box<Released>>,
}

/// The packets of a device that have no answer yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Incoming {
    waiting: VecDeque<Waiting>,
    /// Number of the first waiting packet.
    first: u64,
    /// Whether a held message is being read. Later ones must not overtake it.
    is_loading: bool,
    released_bytes: usize,
    /// Identifiers of a clean session between PUBLISH and PUBREL. It needs no held messages,
    /// because its device repeats nothing on another connection.
    unreleased: BTreeSet<u16>,
    /// Whether the device gets no more answers, because its connection ends.
    is_mute: bool,
}

impl Incoming {
    /// Returns whether the next packet must wait.
    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        self.is_loading
            || self.waiting.len() >= PACKETS_MAX
            || self.released_bytes >= RELEASED_BYTES_MAX
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn trim(&mut self) {
        self.waiting.shrink_to_fit();
    }

    pub(super) fn stop_replies(&mut self) {
        self.is_mute = true;
    }

    /// Forgets the packets, because the streams have failed.
    pub(super) fn give_up(&mut self) {
        self.first += self.waiting.len() as u64;
        self.waiting.clear();
    }

    fn next_number(&self) -> u64 {
        self.first + self.waiting.len() as u64
    }

    /// Sends `reply` after the earlier ones, and after the answers to some `requests`.
    pub(super) fn reply(&mut self, around: &mut Surroundings<'_>, reply: Reply, requests: u8) {
        self.waiting.push_back(Waiting {
            reply,
            requests,
            released: None,
        });
        self.send_replies(around);
    }

    fn send_replies(&mut self, around: &mut Surroundings<'_>) {
        while let Some(packet) = self.waiting.pop_front_if(|it| it.requests == 0) {
            self.first += 1;
            match packet.reply {
                _ if self.is_mute => {}
                Reply::None => {}
                Reply::Pong => around.out.bytes.extend_from_slice(write::PONG),
                Reply::Ack(ack, id, reason) => write::ack(&mut around.out.bytes, ack, id, reason),
            }
        }
    }

    /// Takes a PUBLISH that is allowed, in an account with streams. With QoS 2, it is held unless
    /// it must go `at_once`.
    pub(super) fn publish(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        message: &DeviceMessage<'_>,
        id: u16,
        at_once: bool,
    ) {
        let number = self.next_number();
        let requests = match message.qos {
            2 if !at_once => {
                let print = Box::new(Fingerprint {
                    id,
                    checksum: message.checksum(),
                    unix_ms: around.terms.unix_ms(around.now),
                });
                let (flags, time) = (message.flags(), print.unix_ms);
                let start = format!("Nmqtt-Pub:2{flags:x}\r\n{TIME}:{time}\r\n{HELD_SUBJECT}:");
                let own = [start.as_bytes(), message.subject].concat();
                let (subject, lines) = (api.names.held(id), message.stored_lines([&own, LINE_END]));
                let copy = MessageCopy::new(&subject, &lines, message.payload);
                api.request(around, Ask::Hold(number, print), &copy);
                1
            }
            // [MQTT-4.3.3-2]
            2 if !self.unreleased.insert(id) => 0,
            _ => spread(api, around, number, message, None),
        };
        self.reply(around, reply_to(message.qos, id, Reason::Success), requests);
    }

    /// Takes a PUBREL.
    pub(super) fn release(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        id: u16,
        is_clean: bool,
    ) {
        self.unreleased.remove(&id);
        if !is_clean {
            let (ask, subject) = (
                Ask::LoadHeld(
                    self.next_number(),
                    (!api.names.domain.is_empty()).then_some(id),
                ),
                api.names.held(id),
            );
            api.get(around, ask, Stream::Held, &json!({"last_by_subj": subject}));
            self.is_loading = true;
        }
        self.reply(
            around,
            Reply::Ack(Ack::Completed, id, Reason::Success),
            (!is_clean).into(),
        );
    }

    /// Takes the answer to a request for the packet with this number. Returns why a message of
    /// MQTT 5 is refused, which does not end its connection.
    pub(super) fn answer(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        number: u64,
        ask: &Ask,
        answer: &Answer<'_>,
    ) -> Result<Option<End>, End> {
        let mut refusal = None;
        let Some(place) = number.checked_sub(self.first) else {
            return Ok(None);
        };
        let packet = &mut self.waiting[place as usize];
        packet.requests -= 1;
        match ask {
            // The stream keeps the first message for each identifier.
            Ask::Hold(_, print) if answer.error.as_ref().is_some_and(is_repeated) => {
                if api.has_peers() {
                    let subject = api.names.held(print.id);
                    packet.read(api, around, Ask::CheckHeld(number, print.clone()), &subject);
                }
            }
            Ask::CheckHeld(_, print) => check_held((api, around), print, answer)?,
            Ask::LoadHeld(_, Some(id)) if answer.has_code(&[code::NO_MESSAGE]) => {
                let subject = api.names.held_by_nats_server(id);
                packet.read(api, around, Ask::LoadHeld(number, None), &subject);
            }
            Ask::LoadHeld(..) => {
                answer.check("read a message with QoS 2", &[code::NO_MESSAGE])?;
                self.is_loading = false;
                if let Some(found) = &answer.message {
                    packet.load(api, around, number, found);
                    self.released_bytes +=
                        packet.released.as_ref().map_or(0, |it| it.payload.len());
                }
            }
            Ask::DeleteHeld(_) if answer.error.as_ref().is_some_and(is_gone) => {}
            Ask::DeleteHeld(_) => answer.check("finish a message with QoS 2", &[])?,
            _ => match (answer.check("store a message", &[]), &mut packet.reply) {
                (Err(end), Reply::Ack(ack @ (Ack::Accepted | Ack::Received), id, reason))
                    if around.is_v5() && answer.has_code(code::FULL) =>
                {
                    // No PUBREL follows a refusal. [MQTT5-4.3.3-9]
                    if *ack == Ack::Received {
                        self.unreleased.remove(id);
                    }
                    (*reason, refusal) = (Reason::QuotaExceeded, Some(end));
                }
                (result, _) => result?,
            },
        }
        if refusal.is_none() {
            packet.follow_up((api, around), ask, answer);
        }
        if let Some(released) = packet.released.take_if(|_| packet.requests == 0) {
            self.released_bytes -= released.payload.len();
            packet.requests = 1;
            api.delete(
                around,
                Ask::DeleteHeld(number),
                Stream::Held,
                released.sequence,
            );
        }
        self.send_replies(around);
        Ok(refusal)
    }
}

impl Waiting {
    /// Reads the held message on `subject`.
    fn read(&mut self, api: &mut Api, around: &Surroundings<'_>, ask: Ask, subject: &str) {
        api.get(around, ask, Stream::Held, &json!({"last_by_subj": subject}));
        self.requests = 1;
    }

    /// Does what had to wait until a stream has stored a copy.
    fn follow_up(
        &self,
        (api, around): (&mut Api, &Surroundings<'_>),
        ask: &Ask,
        answer: &Answer<'_>,
    ) {
        match (ask, &self.released) {
            (Ask::Remove(_), _) => api.delete(around, Ask::Nothing, Stream::Retained, answer.seq),
            // Only the stream knows whether an earlier PUBREL has come this far.
            (Ask::Store(_, Stream::Messages), Some(released)) if !answer.duplicate => {
                released.message().for_each_copy(|it| {
                    if !it.is_stored() {
                        api.publish(&it);
                    }
                });
            }
            _ => {}
        }
    }

    /// Stores the copies of a held message, or deletes it if it must not be published.
    fn load(&mut self, api: &mut Api, around: &Surroundings<'_>, number: u64, found: &Found) {
        let is_allowed =
            |it: &Released| !has_separator(&it.subject) && around.may_publish(&it.subject);
        match Released::new(found).filter(is_allowed) {
            Some(released) => {
                self.requests = spread(api, around, number, &released.message(), Some(found.seq));
                self.released = Some(Box::new(released));
            }
            None => {
                self.requests = 1;
                api.delete(around, Ask::DeleteHeld(number), Stream::Held, found.seq);
            }
        }
    }
}

/// Checks that the held message in `answer` is the one with this fingerprint. A partition can delay
/// an older one until its identifier is free again. That one is then deleted, and the device must
/// reconnect to repeat its own.
fn check_held(
    (api, around): (&mut Api, &Surroundings<'_>),
    print: &Fingerprint,
    answer: &Answer<'_>,
) -> Result<(), End> {
    answer.check("read a message with QoS 2", &[])?;
    let Some(found) = &answer.message else {
        return Ok(());
    };
    if Released::new(found).is_some_and(|it| it.message().checksum() == print.checksum) {
        return Ok(());
    }
    let headers = found.headers();
    let time = header(&headers, TIME).and_then(|it| str::from_utf8(it).ok()?.parse().ok());
    if time.is_none_or(|it: u64| it <= print.unix_ms) {
        api.delete(around, Ask::Nothing, Stream::Held, found.seq);
    }
    Err(End::Failed(
        "another message with QoS 2 has the identifier".into(),
    ))
}

/// Returns whether the stream of held messages already has one with the identifier.
fn is_repeated(error: &Error) -> bool {
    error.err_code == code::NOT_STORED && error.description.contains("per subject")
}

/// Returns whether a deletion has found no message.
fn is_gone(error: &Error) -> bool {
    [code::NO_MESSAGE, code::NO_SEQUENCE].contains(&error.err_code)
        || error.err_code == code::NOT_DELETED && error.description.contains("no")
}

pub(super) fn reply_to(qos: u8, id: u16, reason: Reason) -> Reply {
    match qos {
        0 => Reply::None,
        1 => Reply::Ack(Ack::Accepted, id, reason),
        _ => Reply::Ack(Ack::Received, id, reason),
    }
}

/// Publishes the copies of a message, and returns the number of requests. Of one that was `held`
/// with a sequence, it only stores them.
fn spread(
    api: &mut Api,
    around: &Surroundings<'_>,
    number: u64,
    message: &DeviceMessage<'_>,
    held: Option<u64>,
) -> u8 {
    // With this id, a PUBREL that is repeated after a failure stores no second copy.
    let with_id = held.map(|sequence| {
        let domain = &api.names.domain;
        let dash = if domain.is_empty() { "" } else { "-" };
        format!("Nats-Msg-Id:q2-{sequence}{dash}{domain}\r\n")
    });
    let mut requests = 0;
    message.for_each_copy(|copy| {
        match (copy.stream, &with_id) {
            (None, Some(_)) => return,
            (None, None) => return api.publish(&copy),
            (Some(Stream::Retained), _) if copy.payload.is_empty() => {
                api.request(around, Ask::Remove(number), &copy)
            }
            (Some(it @ Stream::Messages), Some(own)) => {
                let lines = &[copy.lines, &[own.as_bytes()]].concat();
                api.request(
                    around,
                    Ask::Store(number, it),
                    &MessageCopy { lines, ..copy },
                )
            }
            (Some(it), _) => api.request(around, Ask::Store(number, it), &copy),
        };
        requests += 1;
    });
    requests
}
