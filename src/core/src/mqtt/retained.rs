//! Reads the retained messages for new filters, at the pace of the device.
//!
//! A get request reads the one message of a literal subject. For a wildcard it shows whether there
//! is any, which is often not so. Only then does a pull consumer *scan* them.

use std::collections::VecDeque;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{Answer, Api, code};
use super::ask::{Ask, Read};
use super::headers::decode;
use super::names::{Stream, hash, header};
use super::outgoing::{Outgoing, Receipt};
use super::packets::{Kept, Publication};
use super::surroundings::{End, Surroundings};
use crate::subject::has_wildcard;
use crate::time::Time;

const ACT: &str = "read the retained messages";
/// Number of unread subjects from which the device waits.
const READS_MAX: usize = 4096;
/// Most get requests at once.
const GETS_MAX: usize = 8;
/// Most messages of one pull request.
const BATCH_MAX: u64 = 1024;
/// Bytes in the outbox above which the reading pauses.
const PENDING_BYTES_MAX: usize = 256 * 1024;
/// Length of such a pause.
const PAUSE: Duration = Duration::from_millis(20);
/// Longest wait of a burst of SUBACKs for their reads. The device's packets wait as long, also
/// PINGREQ, so a slow line to the stream must not count for each filter.
const SUBACK_WAIT: Duration = Duration::from_millis(250);
/// Time after which the consumer of a scan goes if its device is gone.
const SCAN_THRESHOLD: Duration = Duration::from_secs(300);

/// What a scan waits for.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Creation,
    /// Room in the outbox.
    Room,
    /// The rest of the request with this number. `asked` messages were asked for.
    Pull {
        number: u64,
        asked: u64,
        got: u64,
    },
}

#[derive(Clone, Debug)]
struct Scan {
    read: Read,
    consumer: String,
    stage: Stage,
    /// Most messages that are left. Those that are retained later arrive directly.
    left: u64,
}

/// Retained message of nats-server before 2.10.
#[derive(Default, Deserialize)]
#[serde(default)]
struct OldMessage {
    msg: String,
    flags: u8,
}

/// The retained messages that a device has still to get.
#[derive(Clone, Debug, Default)]
pub(super) struct Retained {
    unasked: VecDeque<Read>,
    gets: usize,
    unscanned: VecDeque<Read>,
    scan: Option<Box<Scan>>,
    /// Messages with their QoS that wait for SUBACK, or until the device has finished other
    /// deliveries.
    unsent: VecDeque<(u8, Kept)>,
    /// Whether the newest filters have no SUBACK yet.
    is_held: bool,
    /// End of the present [`SUBACK_WAIT`].
    suback_by: Option<Time>,
    /// Number of scans so far.
    scans: u32,
    resume_at: Option<Time>,
}

impl Retained {
    #[inline]
    pub(super) fn is_reading(&self) -> bool {
        self.scan.is_some()
            || self.gets + self.unasked.len() + self.unscanned.len() + self.unsent.len() > 0
    }

    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        self.unasked.len() + self.unscanned.len() >= READS_MAX
    }

    pub(super) fn deadline(&self) -> Time {
        let suback_by = self.suback_by.filter(|_| self.is_held);
        (self.resume_at.unwrap_or(Time::NEVER)).min(suback_by.unwrap_or(Time::NEVER))
    }

    /// Adds a read, and holds all messages back until [`release`](Self::release).
    pub(super) fn add(&mut self, read: Read, now: Time) {
        if !self.is_reading() && self.suback_by.is_none_or(|it| it <= now) {
            self.suback_by = Some(now + SUBACK_WAIT);
        }
        self.unasked.push_back(read);
        self.is_held = true;
    }

    pub(super) fn release(&mut self) {
        self.is_held = false;
    }

    /// Returns whether SUBACK waits for reads. Those that wait for the device do not count.
    #[inline]
    pub(super) fn delays_suback(&self, now: Time) -> bool {
        if !self.is_held || self.suback_by.is_none_or(|it| it <= now) {
            return false;
        }
        let stage = self.scan.as_ref().map(|it| it.stage);
        let has_next = !self.unasked.is_empty() || stage.is_none() && !self.unscanned.is_empty();
        self.gets > 0
            || matches!(stage, Some(Stage::Creation))
            || has_next && self.unsent.is_empty() && self.resume_at.is_none()
    }

    /// Sends the messages that have waited, and then the next requests.
    pub(super) fn advance(
        &mut self,
        (api, outgoing, around): (&mut Api, &mut Outgoing, &mut Surroundings<'_>),
    ) {
        self.suback_by.take_if(|it| *it <= around.now);
        while let Some((qos, message)) = self.unsent.front() {
            // The acknowledgements of a device that waits are not read.
            let mut send = |qos| outgoing.send_retained((api, around), qos, &message.get());
            let is_sent = !self.is_held && (send(*qos) || self.is_busy() && send(0));
            if !is_sent {
                self.resume_at = None;
                return;
            }
            self.unsent.pop_front();
        }
        if !self.is_reading() {
            (self.unasked, self.unscanned, self.unsent, self.resume_at) = Default::default();
            return;
        } else if around.pending_bytes + around.out.bytes.len() > PENDING_BYTES_MAX {
            let earlier = self.resume_at.filter(|it| *it > around.now);
            self.resume_at = earlier.or(Some(around.now + PAUSE));
            return;
        }
        self.resume_at = None;
        while let Some(read) = self.unasked.pop_front_if(|_| self.gets < GETS_MAX) {
            let subject = stored_subject(&read);
            let body = match has_wildcard(subject.as_bytes()) {
                true => json!({"next_by_subj": subject, "seq": read.walk_from.unwrap_or(0)}),
                false => json!({"last_by_subj": subject}),
            };
            self.gets += 1;
            api.get(around, Ask::First(Box::new(read)), Stream::Retained, &body);
        }
        if let Some(read) = self.unscanned.pop_front_if(|_| self.scan.is_none()) {
            self.begin_scan(api, around, read);
        }
        if let Some(scan) = self
            .scan
            .as_mut()
            .filter(|it| matches!(it.stage, Stage::Room))
        {
            let asked = scan.left.min(BATCH_MAX);
            // The subject and the headers count, too.
            let max_bytes = around.payload_bytes_max.saturating_add(PENDING_BYTES_MAX);
            let body = json!({"batch": asked, "max_bytes": max_bytes, "no_wait": true});
            let request = ("MSG.NEXT", Stream::Retained, &*scan.consumer);
            let number = api.call_consumer(around, Ask::Pull, request, &body);
            scan.stage = Stage::Pull {
                number,
                asked,
                got: 0,
            };
        }
    }

    fn begin_scan(&mut self, api: &mut Api, around: &Surroundings<'_>, read: Read) {
        self.scans = self.scans.wrapping_add(1);
        let consumer = format!("read_{}_{}", hash(api.inbox()), self.scans);
        let config = json!({
            "name": consumer,
            "filter_subject": stored_subject(&read),
            "deliver_policy": "all",
            "ack_policy": "none",
            "mem_storage": true,
            "num_replicas": 1,
            "inactive_threshold": SCAN_THRESHOLD.as_nanos() as u64,
        });
        let body = json!({"stream_name": Stream::Retained.name(), "config": config});
        api.call_consumer(
            around,
            Ask::Scan,
            ("CREATE", Stream::Retained, &consumer),
            &body,
        );
        self.scan = Some(Box::new(Scan {
            read,
            consumer,
            stage: Stage::Creation,
            left: 0,
        }));
    }

    /// Deletes the consumer of the present scan, if there is one.
    pub(super) fn end_scan(&mut self, api: &mut Api, around: &Surroundings<'_>) {
        if let Some(scan) = self.scan.take() {
            let request = ("DELETE", Stream::Retained, &*scan.consumer);
            api.call_consumer(around, Ask::Nothing, request, &Value::Null);
        }
    }

    /// Takes the answer to [`Ask::First`].
    pub(super) fn take_first(
        &mut self,
        (api, outgoing, around): (&mut Api, &mut Outgoing, &mut Surroundings<'_>),
        mut read: Read,
        answer: &Answer<'_>,
    ) -> Result<(), End> {
        self.gets -= 1;
        // A leaf connection on the way to the stream can deny the topic.
        let is_denied = answer.error.as_ref().is_some_and(|it| it.code == 403);
        if !is_denied {
            answer.check(ACT, &[code::NO_MESSAGE])?;
        }
        let is_probe = read.walk_from.is_none() && has_wildcard(read.filter.subject(read.place));
        match &answer.message {
            found if is_probe && (is_denied || found.is_some()) => {
                self.unscanned.push_back(read);
            }
            Some(found) => {
                let body = [&found.headers()[..], &found.payload()];
                let subject = found.subject.as_bytes();
                let queue = (&mut self.unsent, self.is_held);
                send((api, outgoing, around), queue, &read, subject, body);
                if let Some(from) = &mut read.walk_from {
                    *from = found.seq + 1;
                    self.unasked.push_back(read);
                }
            }
            None => {}
        }
        Ok(())
    }

    /// Takes the answer to [`Ask::Scan`], or the status that ends an [`Ask::Pull`].
    pub(super) fn take_status(
        &mut self,
        (api, around): (&mut Api, &Surroundings<'_>),
        answer: &Answer<'_>,
    ) -> Result<(), End> {
        let Some(scan) = &mut self.scan else {
            return Ok(());
        };
        match (scan.stage, &answer.error) {
            (Stage::Creation, None) => scan.left = answer.num_pending,
            // The limit of consumers may be reached.
            (Stage::Creation, Some(it)) if it.err_code != 0 => {
                let walk_from = Some(1);
                self.unasked.push_back(Read {
                    walk_from,
                    ..scan.read.clone()
                });
                self.scan = None;
                return Ok(());
            }
            (Stage::Pull { .. }, Some(it)) if it.is_status(404) || it.is_status(408) => {
                scan.left = 0;
            }
            // The next message does not fit into this request.
            (Stage::Pull { got: 1.., .. }, Some(it)) if it.is_status(409) => {}
            _ => answer.check(ACT, &[])?,
        }
        scan.stage = Stage::Room;
        if scan.left == 0 {
            self.end_scan(api, around);
        }
        Ok(())
    }

    /// Takes a message of the scan.
    pub(super) fn take_message(
        &mut self,
        (api, outgoing, around): (&mut Api, &mut Outgoing, &mut Surroundings<'_>),
        receipt: &Receipt<'_>,
        subject: &[u8],
        body: [&[u8]; 2],
    ) {
        let Some(scan) = &mut self.scan else { return };
        let Stage::Pull { number, asked, got } = &mut scan.stage else {
            return;
        };
        let queue = (&mut self.unsent, self.is_held);
        send((api, outgoing, around), queue, &scan.read, subject, body);
        *got += 1;
        scan.left = scan.left.saturating_sub(1).min(receipt.left);
        if *got == *asked || scan.left == 0 {
            api.close(*number);
            scan.stage = Stage::Room;
        }
        if scan.left == 0 {
            self.end_scan(api, around);
        }
    }
}

fn stored_subject(read: &Read) -> String {
    let subject = String::from_utf8_lossy(read.filter.subject(read.place));
    format!("{}{subject}", Stream::Retained.prefix())
}

/// Sends a message of the stream, unless it stands for a removal or is denied.
fn send(
    (api, outgoing, around): (&mut Api, &mut Outgoing, &mut Surroundings<'_>),
    (unsent, is_held): (&mut VecDeque<(u8, Kept)>, bool),
    read: &Read,
    subject: &[u8],
    [headers, payload]: [&[u8]; 2],
) {
    let subject = subject.strip_prefix(Stream::Retained.prefix().as_bytes());
    let Some(subject) = subject.filter(|it| around.may_receive(&read.filter, it)) else {
        return;
    };
    let old;
    let (flags, payload) = match header(headers, "Nmqtt-RFlags") {
        Some(&[digit]) => (char::from(digit).to_digit(16).unwrap_or(0) as u8, payload),
        Some(_) => return,
        None => {
            let message: OldMessage = serde_json::from_slice(payload).unwrap_or_default();
            old = decode(&message.msg);
            (message.flags, &old[..])
        }
    };
    let message = Publication {
        subject,
        reply: b"",
        headers,
        payload,
        filter_id: read.id,
    };
    let qos = read.qos.min(flags >> 1 & 3);
    if !payload.is_empty()
        && (is_held || !unsent.is_empty() || !outgoing.send_retained((api, around), qos, &message))
    {
        unsent.push_back((qos, Kept::new(&message)));
    }
}
