//! The deliveries with QoS 1 and 2 to a device.
//!
//! With QoS 2, a device forgets an identifier at PUBREL, and would then take the same message as a
//! new one. PUBREL therefore waits until the consumer has confirmed the acknowledgement. A
//! persistent session stores a marker before that, whose own consumer repeats it until PUBCOMP.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::ops::RangeInclusive;

use super::api::{Answer, Api};
use super::ask::Ask;
use super::names::{Stream, header, is_token};
use super::record::Record;
use super::surroundings::{End, Surroundings};
use crate::proto::mqtt::Ack;
use crate::proto::mqtt::write::{self, Head};
use crate::subject::tokens;

/// Identifiers for retained messages, and for those with QoS 1 whose own one is in use. The lower
/// ones follow from the sequences in the stream, so they are the same after a restart.
const FREE_IDS: RangeInclusive<u16> = 0xc001..=0xffff;
/// Number of finished deliveries with QoS 2 that are recognized if a repetition was on its way.
const SETTLED_MAX: usize = 1024;
/// Number of deliveries of a marker after which PUBREL no longer waits for the consumer of the
/// message, which must then have lost its state.
const MARKER_DELIVERIES_MAX: u64 = 20;

/// A message of one consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Origin {
    sequence: u64,
    /// Checksum of the name of the consumer.
    consumer: u32,
}

/// The subject for the acknowledgement of a delivery, and what it says.
#[derive(Clone, Copy, Debug)]
pub(super) struct Receipt<'a> {
    subject: &'a [u8],
    stream: &'a [u8],
    consumer: &'a [u8],
    deliveries: u64,
    sequence: u64,
    /// Number of the consumer's messages behind this one.
    pub(super) left: u64,
}

impl<'a> Receipt<'a> {
    pub(super) fn parse(subject: &'a [u8]) -> Option<Self> {
        let rest = subject.strip_prefix(b"$JS.ACK.")?;
        // The long form begins with a domain and an account.
        let is_long = memchr::memchr_iter(b'.', rest).count() >= 8;
        let mut words = tokens(rest).skip(2 * usize::from(is_long));
        let number = |word: Option<&[u8]>| str::from_utf8(word?).ok()?.parse().ok();
        Some(Receipt {
            subject,
            stream: words.next()?,
            consumer: words.next()?,
            deliveries: number(words.next())?,
            sequence: number(words.next())?,
            left: number(words.nth(2))?,
        })
    }

    pub(super) fn acknowledge(&self, api: &mut Api) {
        api.publish(&[self.subject], b"", b"");
    }

    fn origin(&self) -> Origin {
        Origin {
            sequence: self.sequence,
            consumer: crc32c::crc32c(self.consumer),
        }
    }
}

/// Message of a consumer for the device.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery<'a> {
    pub(super) receipt: Receipt<'a>,
    pub(super) qos: u8,
    pub(super) subject: &'a [u8],
    pub(super) payload: &'a [u8],
}

/// How far a delivery has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// PUBLISH has been sent with this QoS.
    Sent(u8),
    /// The marker is on its way through its stream.
    Marking,
    /// The consumer has not confirmed the acknowledgement yet.
    Settling,
    /// PUBREL has been sent.
    Released,
}

/// A delivery with an identifier.
#[derive(Clone, Debug)]
struct Open {
    stage: Stage,
    /// `None` for a retained message, and for a marker of nats-server.
    origin: Option<Origin>,
    /// Subjects that acknowledge the message and its marker, or empty.
    receipt: Box<[u8]>,
    marker: Box<[u8]>,
}

/// A [`Delivery`] that cannot be sent yet.
#[derive(Clone, Debug)]
struct Waiting {
    qos: u8,
    receipt: Box<[u8]>,
    subject: Box<[u8]>,
    payload: Box<[u8]>,
}

impl Waiting {
    fn bytes(&self) -> usize {
        // This includes its origin, and what the allocator needs.
        192 + self.receipt.len() + self.subject.len() + self.payload.len()
    }
}

/// The deliveries that a device has not finished.
#[derive(Clone, Debug, Default)]
pub(super) struct Outgoing {
    open: BTreeMap<u16, Open>,
    waiting: VecDeque<Waiting>,
    waiting_origins: BTreeSet<Origin>,
    waiting_bytes: usize,
    /// Whether a delivery had no room to wait. The later ones are then dropped, too, until the
    /// consumers repeat them all in their order.
    has_dropped: bool,
    settled: VecDeque<Origin>,
    /// Place in [`FREE_IDS`] of the last one that was used.
    last_free: u16,
}

impl Outgoing {
    /// `seed` should differ between connections, because a device can still hold a free identifier.
    pub(super) fn new(seed: u16) -> Self {
        Outgoing {
            last_free: seed,
            ..Outgoing::default()
        }
    }

    pub(super) fn trim(&mut self) {
        self.waiting.shrink_to_fit();
        if self.open.is_empty() {
            (self.open, self.settled) = Default::default();
        }
    }

    fn free_id(&mut self) -> Option<u16> {
        let count = FREE_IDS.len() as u16;
        if self.open.len() >= FREE_IDS.len() {
            return None;
        }
        loop {
            self.last_free = self.last_free.wrapping_add(1) % count;
            let id = FREE_IDS.start() + self.last_free;
            if !self.open.contains_key(&id) {
                return Some(id);
            }
        }
    }

    /// Sends a retained message. Without a free identifier it has QoS 0.
    pub(super) fn send_retained(
        &mut self,
        around: &mut Surroundings<'_>,
        qos: u8,
        subject: &[u8],
        payload: &[u8],
    ) {
        let id = (qos > 0).then(|| self.free_id()).flatten();
        let head = Head {
            qos: id.map_or(0, |_| qos),
            id: id.unwrap_or(0),
            is_retained: true,
            is_repeated: false,
        };
        if around.out.publish(head, subject, payload) && head.qos > 0 {
            let open = Open {
                stage: Stage::Sent(qos),
                origin: None,
                receipt: Box::default(),
                marker: Box::default(),
            };
            self.open.insert(head.id, open);
        }
    }

    /// Takes a message of a consumer. While `is_paused`, a new one waits.
    pub(super) fn deliver(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        delivery: &Delivery<'_>,
        is_paused: bool,
    ) {
        if delivery.receipt.deliveries > 1 && self.repeat((api, around), delivery)
            || self.has_dropped
            || !is_paused && self.waiting.is_empty() && self.send((api, around), delivery)
        {
            return;
        }
        self.has_dropped = self.waiting_bytes > around.pending_bytes_max / 4;
        if !self.has_dropped && self.waiting_origins.insert(delivery.receipt.origin()) {
            let waiting = Waiting {
                qos: delivery.qos,
                receipt: delivery.receipt.subject.into(),
                subject: delivery.subject.into(),
                payload: delivery.payload.into(),
            };
            self.waiting_bytes += waiting.bytes();
            self.waiting.push_back(waiting);
        }
    }

    /// Handles a message that a consumer delivers again. Returns `false` if it is new here.
    fn repeat(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        delivery: &Delivery<'_>,
    ) -> bool {
        let origin = delivery.receipt.origin();
        let own = self.open.get_key_value(&own_id(origin));
        let mut all = own.into_iter().chain(self.open.range(FREE_IDS));
        match all.find(|it| it.1.origin == Some(origin)) {
            // A device that does not read would otherwise get each message many times.
            Some((&id, open)) if open.stage == Stage::Sent(delivery.qos) => {
                if around.pending_bytes <= around.pending_bytes_max / 4 {
                    let head = head(delivery, id);
                    around.out.publish(head, delivery.subject, delivery.payload);
                }
            }
            Some(_) => {}
            None if self.settled.contains(&origin) => delivery.receipt.acknowledge(api),
            None => return false,
        }
        true
    }

    /// Sends a new delivery. Returns `false` if it must wait for the end of another one.
    fn send(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        delivery: &Delivery<'_>,
    ) -> bool {
        let origin = delivery.receipt.origin();
        let id = match self.open.contains_key(&own_id(origin)) {
            _ if self.open.len() >= around.config.max_ack_pending.into() => None,
            false => Some(own_id(origin)),
            true if delivery.qos == 1 => self.free_id(),
            true => None,
        };
        let Some(id) = id else { return false };
        if around
            .out
            .publish(head(delivery, id), delivery.subject, delivery.payload)
        {
            let open = Open {
                stage: Stage::Sent(delivery.qos),
                origin: Some(origin),
                receipt: delivery.receipt.subject.into(),
                marker: Box::default(),
            };
            self.open.insert(id, open);
        } else {
            delivery.receipt.acknowledge(api);
        }
        true
    }

    /// Sends the deliveries that no longer need to wait. Returns whether the consumers must repeat
    /// the ones that were dropped.
    pub(super) fn advance(&mut self, (api, around): (&mut Api, &mut Surroundings<'_>)) -> bool {
        while let Some(first) = self.waiting.pop_front() {
            let receipt = Receipt::parse(&first.receipt).expect("it has been parsed before");
            let delivery = Delivery {
                receipt,
                qos: first.qos,
                subject: &first.subject,
                payload: &first.payload,
            };
            // Its marker can have come in the meantime.
            let is_known = receipt.deliveries > 1 && self.repeat((api, around), &delivery);
            if !is_known && !self.send((api, around), &delivery) {
                self.waiting.push_front(first);
                return false;
            }
            self.waiting_origins.remove(&receipt.origin());
            self.waiting_bytes -= first.bytes();
        }
        self.open.is_empty() && mem::take(&mut self.has_dropped)
    }

    /// Takes PUBACK, PUBREC or PUBCOMP.
    pub(super) fn acknowledge(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        (ack, id): (Ack, u16),
        has_markers: bool,
    ) {
        let open = self.open.get_mut(&id);
        match (ack, open.as_ref().map(|it| it.stage), open) {
            (Ack::Accepted, Some(Stage::Sent(1)), Some(open)) => {
                acknowledge(api, &open.receipt);
                self.open.remove(&id);
            }
            (Ack::Completed, Some(Stage::Released), Some(open)) => {
                acknowledge(api, &open.marker);
                self.open.remove(&id);
            }
            (Ack::Received, Some(Stage::Sent(2)), Some(open)) if has_markers => {
                open.stage = Stage::Marking;
                let start = format!(
                    "NATS/1.0\r\nNmqtt-PubRel:{id}\r\nNmqtt-Domain:{}\r\nNmqtt-Ack:",
                    api.names.domain
                );
                let headers = [start.as_bytes(), &open.receipt, b"\r\n\r\n"].concat();
                let subject = api.names.markers();
                api.request(around, Ask::Mark, &[subject.as_bytes()], [&headers, b""]);
            }
            (Ack::Received, Some(Stage::Sent(2)), Some(open)) => open.settle((api, around), id),
            (Ack::Received, None | Some(Stage::Released), _) => {
                around.out.push(&write::ack(Ack::Released, id));
            }
            _ => {}
        }
    }

    /// Takes a marker from its consumer.
    pub(super) fn take_marker(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        marker: &Receipt<'_>,
        headers: &[u8],
    ) {
        let text = |name| header(headers, name).and_then(|it| str::from_utf8(it).ok());
        let is_own = text("Nmqtt-Domain").is_none_or(|it| *it == *api.names.domain);
        let id = text("Nmqtt-PubRel").and_then(|it| it.parse().ok());
        let Some(id) = id.filter(|&id: &u16| id > 0 && is_own) else {
            return marker.acknowledge(api);
        };
        // Any client of the streams could have written the subject, which needs no permission.
        let receipt = text("Nmqtt-Ack")
            .filter(|it| it.split('.').all(is_token))
            .and_then(|it| Receipt::parse(it.as_bytes()))
            .filter(|it| it.stream == Stream::Messages.name().as_bytes());
        let origin = receipt.map(|it| it.origin());
        let open = self.open.entry(id).or_insert_with(|| Open {
            stage: Stage::Marking,
            origin,
            receipt: receipt.map_or_else(Box::default, |it| it.subject.into()),
            marker: Box::default(),
        });
        if open.origin != origin {
            // The identifier now belongs to another message, whose own PUBREL frees it.
            receipt.inspect(|it| it.acknowledge(api));
            return marker.acknowledge(api);
        }
        let older = mem::replace(&mut open.marker, marker.subject.into());
        if let Some(older) = Receipt::parse(&older).filter(|it| it.sequence != marker.sequence) {
            older.acknowledge(api);
        }
        match open.stage {
            Stage::Settling => {}
            Stage::Released => open.release(around, id),
            _ if marker.deliveries > MARKER_DELIVERIES_MAX => {
                acknowledge(api, &open.receipt);
                open.release(around, id);
            }
            Stage::Sent(_) | Stage::Marking => open.settle((api, around), id),
        }
    }

    /// Takes the answer to [`Ask::Settle`].
    pub(super) fn settled(
        &mut self,
        around: &mut Surroundings<'_>,
        (id, answer): (u16, &Answer<'_>),
        record: &Record,
    ) -> Result<(), End> {
        let Some(open) = self.open.get_mut(&id) else {
            return Ok(());
        };
        let is_in_use = |it: Receipt<'_>| record.has_consumer(it.consumer);
        if answer.error.is_some() && Receipt::parse(&open.receipt).is_some_and(is_in_use) {
            answer.check("finish a delivery with QoS 2", &[])?;
        }
        if self.settled.len() == SETTLED_MAX {
            self.settled.pop_front();
        }
        self.settled.extend(open.origin);
        open.release(around, id);
        Ok(())
    }
}

impl Open {
    fn settle(&mut self, (api, around): (&mut Api, &mut Surroundings<'_>), id: u16) {
        if self.receipt.is_empty() {
            return self.release(around, id);
        }
        self.stage = Stage::Settling;
        api.request(around, Ask::Settle(id), &[&self.receipt], [b""; 2]);
    }

    fn release(&mut self, around: &mut Surroundings<'_>, id: u16) {
        self.stage = Stage::Released;
        around.out.push(&write::ack(Ack::Released, id));
    }
}

fn acknowledge(api: &mut Api, subject: &[u8]) {
    if !subject.is_empty() {
        api.publish(&[subject], b"", b"");
    }
}

fn own_id(origin: Origin) -> u16 {
    (origin.sequence % u64::from(FREE_IDS.start() - 1)) as u16 + 1
}

fn head(delivery: &Delivery<'_>, id: u16) -> Head {
    Head {
        qos: delivery.qos,
        id,
        is_retained: false,
        is_repeated: delivery.receipt.deliveries > 1,
    }
}
