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
use super::message::MessageCopy;
use super::names::{Stream, header, is_token};
use super::packets::{Kept, Publication};
use super::record::{Consumer, Record, SHARED_PREFIX};
use super::surroundings::{End, Surroundings};
use crate::proto::mqtt::Ack;
use crate::proto::mqtt::write::Head;
use crate::subject::tokens;
use crate::time::Time;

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
    pub(super) deliveries: u64,
    sequence: u64,
    /// Number of this delivery among all of the consumer.
    number: u64,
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
            number: number(words.next())?,
            left: number(words.nth(1))?,
        })
    }

    pub(super) fn acknowledge(&self, api: &mut Api) {
        acknowledge(api, self.subject);
    }

    /// Returns whether the delivery was meant for an earlier connection. If it is still open, the
    /// consumer repeats it.
    pub(super) fn is_stale(&self, of: &Consumer) -> bool {
        self.number <= of.stale_until && self.consumer == of.name.as_bytes()
    }

    fn is_shared(&self) -> bool {
        self.consumer.starts_with(SHARED_PREFIX.as_bytes())
    }

    /// Lets any member of a shared filter have the message.
    pub(super) fn give_back(&self, api: &mut Api) {
        if self.is_shared() {
            api.publish(&MessageCopy::new(self.subject, &[], b"-NAK"));
        }
    }

    /// Does that for a device that would refuse it again. If all do, it goes round slowly.
    pub(super) fn pass_on(&self, api: &mut Api) {
        const LATER: &[u8] = br#"-NAK {"delay":2000000000}"#;
        match self.is_shared() && self.deliveries > 10 {
            true => api.publish(&MessageCopy::new(self.subject, &[], LATER)),
            false => self.give_back(api),
        }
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
    /// Whether it gets the retain flag.
    pub(super) is_retained: bool,
    pub(super) message: Publication<'a>,
}

/// How far a delivery has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// PUBLISH has been sent with this QoS.
    Sent(u8),
    /// PUBREC has come, and the marker is on its way through its stream.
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
    /// Whether this connection has sent a marker to its stream.
    is_marked: bool,
    /// Whether its filter has gone.
    is_orphan: bool,
}

/// A [`Delivery`] that cannot be sent yet.
#[derive(Clone, Debug)]
struct Waiting {
    qos: u8,
    is_retained: bool,
    receipt: Box<[u8]>,
    message: Kept,
}

impl Waiting {
    fn bytes(&self) -> usize {
        // This includes its origin, and what the allocator needs.
        224 + self.receipt.len() + self.message.bytes()
    }
}

/// If a delivery has no room to wait, the later ones are dropped, too, until the consumers repeat
/// them all in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Overflow {
    #[default]
    None,
    /// The earlier deliveries are not finished.
    Draining,
    /// The consumers are being asked.
    Repeating,
}

/// The deliveries that a device has not finished.
#[derive(Clone, Debug, Default)]
pub(super) struct Outgoing {
    open: BTreeMap<u16, Open>,
    waiting: VecDeque<Waiting>,
    waiting_origins: BTreeSet<Origin>,
    waiting_bytes: usize,
    /// Number of the waiting deliveries that belong to shared filters.
    shared_waiting: usize,
    overflow: Overflow,
    /// Whether the session has a consumer for markers.
    pub(super) has_markers: bool,
    acknowledged_at: Time,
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

    /// Sends a retained message. Returns `false` if it must wait for the end of another delivery.
    pub(super) fn send_retained(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        qos: u8,
        message: &Publication<'_>,
    ) -> bool {
        let id = match qos {
            0 => Some(0),
            _ if self.open.len() >= around.terms.receive_max.into() => None,
            _ => self.free_id(),
        };
        let Some(id) = id else { return false };
        let head = Head {
            qos,
            id,
            is_retained: true,
            is_repeated: false,
        };
        if around.publish(head, message) && qos > 0 {
            let mut open = Open::new(Stage::Sent(qos), None);
            // No consumer repeats it, so only a marker can free the identifier after a reconnect.
            if qos == 2 && self.has_markers {
                open.mark((api, around), id);
            }
            self.open.insert(id, open);
        }
        true
    }

    /// Takes a message of a consumer. While `is_paused`, a new one waits.
    pub(super) fn deliver(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        delivery: &Delivery<'_>,
        is_paused: bool,
    ) {
        let is_next = !is_paused && self.waiting.is_empty() && self.overflow == Overflow::None;
        if self.repeat((api, around), delivery) || is_next && self.send((api, around), delivery) {
            return;
        }
        if self.overflow == Overflow::None && self.waiting_bytes > around.pending_bytes_max / 4 {
            self.overflow = Overflow::Draining;
        }
        if self.overflow != Overflow::None {
            delivery.receipt.pass_on(api);
        } else if self.waiting_origins.insert(delivery.receipt.origin()) {
            self.shared_waiting += usize::from(delivery.receipt.is_shared());
            let waiting = Waiting {
                qos: delivery.qos,
                receipt: delivery.receipt.subject.into(),
                is_retained: delivery.is_retained,
                message: Kept::new(&delivery.message),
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
        // After a power failure, a consumer can have forgotten a delivery that has a marker.
        if delivery.receipt.deliveries == 1 && delivery.qos == 1 {
            return false;
        }
        let origin = delivery.receipt.origin();
        let own = self.open.get_key_value(&own_id(origin));
        let others = self.open.range(FREE_IDS).take_while(|_| delivery.qos == 1);
        let mut all = own.into_iter().chain(others);
        match all.find(|it| it.1.origin == Some(origin)) {
            // MQTT 5 repeats nothing on the same connection. [MQTT5-4.4.0-1]
            Some(_) if around.is_v5() => {}
            // A device on a slow line would otherwise get each message many times.
            Some((&id, open)) if open.stage == Stage::Sent(delivery.qos) => {
                if around.pending_bytes == 0
                    && self.acknowledged_at + around.config.ack_wait / 2 <= around.now
                {
                    around.publish(head(delivery, id), &delivery.message);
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
        let open_max = around.config.max_ack_pending.min(around.terms.receive_max);
        let id = match self.open.contains_key(&own_id(origin)) {
            _ if self.open.len() >= open_max.into() => None,
            // A backlog must not make the device a slow consumer.
            _ if !self.open.is_empty()
                && around.pending_bytes + around.out.bytes.len() > around.pending_bytes_max / 4 =>
            {
                None
            }
            false => Some(own_id(origin)),
            true if delivery.qos == 1 => self.free_id(),
            true => None,
        };
        let Some(id) = id else { return false };
        if around.publish(head(delivery, id), &delivery.message) {
            let open = Open::new(Stage::Sent(delivery.qos), Some(&delivery.receipt));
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
                is_retained: first.is_retained,
                message: first.message.get(),
            };
            // Its marker can have come in the meantime.
            if !self.repeat((api, around), &delivery) && !self.send((api, around), &delivery) {
                self.waiting.push_front(first);
                return false;
            }
            self.waiting_origins.remove(&receipt.origin());
            self.waiting_bytes -= first.bytes();
            self.shared_waiting -= usize::from(receipt.is_shared());
        }
        let has_drained = self.overflow == Overflow::Draining && self.open.is_empty();
        if has_drained {
            self.overflow = Overflow::Repeating;
        }
        has_drained
    }

    /// Ends the dropping, because the consumers now repeat what was dropped.
    pub(super) fn take_deliveries(&mut self) {
        self.overflow = Overflow::None;
    }

    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    pub(super) fn has_shared_waiting(&self) -> bool {
        self.shared_waiting > 0 || self.overflow == Overflow::Draining
    }

    /// Leaves the waiting deliveries of shared filters to other members, and `with_open` those that
    /// the device has not acknowledged.
    pub(super) fn give_back(&mut self, api: &mut Api, with_open: bool) {
        let open = self.open.values().filter(|_| with_open);
        open.filter_map(|it| Receipt::parse(&it.receipt))
            .for_each(|it| it.give_back(api));
        self.remove_waiting(|receipt| {
            receipt.give_back(api);
            receipt.is_shared()
        });
    }

    fn remove_waiting(&mut self, mut is_chosen: impl FnMut(&Receipt<'_>) -> bool) {
        self.waiting.retain(|waiting| {
            let Some(receipt) = Receipt::parse(&waiting.receipt).filter(&mut is_chosen) else {
                return true;
            };
            self.waiting_origins.remove(&receipt.origin());
            self.waiting_bytes -= waiting.bytes();
            self.shared_waiting -= usize::from(receipt.is_shared());
            false
        });
    }

    /// Stores markers for the deliveries with QoS 2 that no consumer can repeat any longer, because
    /// their filter has gone. Those that have not begun are dropped. [MQTT-3.10.4-3]
    pub(super) fn mark_orphans(
        &mut self,
        (api, around): (&mut Api, &Surroundings<'_>),
        record: &Record,
    ) {
        let is_gone = |it: Receipt<'_>| !record.has_consumer(it.consumer);
        self.remove_waiting(|it| {
            is_gone(*it) && {
                it.give_back(api);
                true
            }
        });
        for (id, open) in self
            .open
            .iter_mut()
            .filter(|it| it.1.stage != Stage::Sent(1))
        {
            open.is_orphan = Receipt::parse(&open.receipt).is_some_and(is_gone);
            if open.is_orphan && open.stage == Stage::Sent(2) && self.has_markers {
                open.mark((api, around), *id);
            }
        }
    }

    /// Goes on with a delivery whose marker is refused.
    pub(super) fn go_on_unmarked(&mut self, parts: (&mut Api, &mut Surroundings<'_>), id: u16) {
        match self.open.get_mut(&id) {
            Some(open) if open.stage == Stage::Marking => open.settle(parts, id),
            Some(open) => open.is_marked = false,
            None => {}
        }
    }

    /// Takes PUBACK, PUBREC or PUBCOMP.
    pub(super) fn acknowledge(
        &mut self,
        (api, around): (&mut Api, &mut Surroundings<'_>),
        (ack, id): (Ack, u16),
    ) {
        self.acknowledged_at = around.now;
        let open = self.open.get_mut(&id);
        match (ack, open.as_ref().map(|it| it.stage), open) {
            (Ack::Accepted, Some(Stage::Sent(_)), Some(open)) => {
                acknowledge(api, &open.receipt);
                acknowledge(api, &open.marker);
                self.open.remove(&id);
            }
            (Ack::Completed, Some(Stage::Released), Some(open)) => {
                acknowledge(api, &open.marker);
                self.open.remove(&id);
            }
            (Ack::Received, Some(Stage::Sent(2)), Some(open))
                if self.has_markers && open.marker.is_empty() =>
            {
                open.stage = Stage::Marking;
                open.mark((api, around), id);
            }
            (Ack::Received, Some(Stage::Sent(2)), Some(open)) => open.settle((api, around), id),
            (Ack::Received, None | Some(Stage::Released), _) => around.release(id),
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
        let open =
            (self.open.entry(id)).or_insert_with(|| Open::new(Stage::Marking, receipt.as_ref()));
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
            // PUBREC is still to come.
            Stage::Sent(_) | Stage::Settling => {}
            Stage::Released if around.is_v5() => {}
            Stage::Released => open.release(around, id),
            _ if marker.deliveries > MARKER_DELIVERIES_MAX => {
                acknowledge(api, &open.receipt);
                open.release(around, id);
            }
            Stage::Marking => open.settle((api, around), id),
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
    fn new(stage: Stage, receipt: Option<&Receipt<'_>>) -> Self {
        Open {
            stage,
            origin: receipt.map(Receipt::origin),
            receipt: receipt.map_or_else(Box::default, |it| it.subject.into()),
            marker: Box::default(),
            is_marked: false,
            is_orphan: false,
        }
    }

    /// Stores the marker, unless that has been done.
    fn mark(&mut self, (api, around): (&mut Api, &Surroundings<'_>), id: u16) {
        if !mem::replace(&mut self.is_marked, true) && self.marker.is_empty() {
            let domain = &api.names.domain;
            let start = format!("Nmqtt-PubRel:{id}\r\nNmqtt-Domain:{domain}\r\nNmqtt-Ack:");
            let (subject, lines) = (
                api.names.markers(),
                [start.as_bytes(), &self.receipt, b"\r\n"],
            );
            api.request(
                around,
                Ask::Mark(id),
                &MessageCopy::new(&subject, &lines, b""),
            );
        }
    }

    fn settle(&mut self, (api, around): (&mut Api, &mut Surroundings<'_>), id: u16) {
        if self.receipt.is_empty() {
            return self.release(around, id);
        }
        self.stage = Stage::Settling;
        api.request(
            around,
            Ask::Settle(id, !self.is_orphan),
            &MessageCopy::new(&self.receipt, &[], b""),
        );
    }

    fn release(&mut self, around: &mut Surroundings<'_>, id: u16) {
        self.stage = Stage::Released;
        around.release(id);
    }
}

fn acknowledge(api: &mut Api, subject: &[u8]) {
    if !subject.is_empty() {
        api.publish(&MessageCopy::new(subject, &[], b""));
    }
}

fn own_id(origin: Origin) -> u16 {
    (origin.sequence % u64::from(FREE_IDS.start() - 1)) as u16 + 1
}

fn head(delivery: &Delivery<'_>, id: u16) -> Head {
    Head {
        qos: delivery.qos,
        id,
        is_retained: delivery.is_retained,
        is_repeated: delivery.receipt.deliveries > 1,
    }
}
