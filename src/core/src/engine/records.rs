//! Encoding of the messages and notices that one shard sends to another.
//!
//! A *batch* is a sequence of records that one shard sends to another at once, usually one in each
//! turn. (Batches of interest changes have an encoding of their own.) The records follow each other
//! without gaps:
//!
//! ```text
//! publisher    1 | key u32                                     publisher of the next messages
//! message      2 | flags | subject u32 | tail u32 | body u32
//!                | [headers u32] [tried u64, origin u64] [groups] | subject | tail
//!                  groups: request u64 | count u32 | (hash of the name u64)*
//! slow down    3 | key u32                                     a subscriber of this publisher lags
//! resume       4 | key u32                                     the subscriber has caught up
//! repeat       5 | tail u32 | body u32 | tail                  one more message like the last one
//! unanswered   6 | key u32 | request u64 | lengths | subject | reply      nobody received it
//! run          7 | count u32 | tail u32 | body u32 | tails     several messages like the last one
//! batch size   8 | bytes u32                                   requested size of future batches
//! started      9 | cid u64 | lengths | sid | subject | queue   a client has a new subscription
//! ended       10 | cid u64 | lengths | sid                     a subscription has ended
//! stop report 11 | has messages u32                            the shard is stopping
//! congestion  12 | is congested u32                            clients must not publish to it
//! shared      13 | index u32 | message                         the body is beside the records
//! ```
//!
//! All numbers are little-endian. In a message, `subject`, `tail`, `body` and `headers` are lengths
//! in bytes. `origin` consists of `forwards` u16, and the shard u16 and the key u32 of the
//! publisher. `request` is a [`RequestId`], or 0.
//!
//! `[reply ][header size ]size␍␊body␍␊` is called the *tail* of a message. It is the part after the
//! subject, and it is the same in a PUB and a MSG line. The tail of a shared message ends after its
//! first CR LF, and the rest is in [`Batch::bodies`].
//!
//! The messages in a repeat or a run have the same publisher and subject as the message before
//! them. They are only delivered to subscriptions outside queue groups.

use bytes::Bytes;

use super::Batch;
use super::requests::RequestId;
use crate::bytes::take;
use crate::interest::{ClientChange, ConnKey, client_changes};
use crate::proto::route::split_stream_reply;
use crate::proto::{Headers, Publish, Run};
use crate::shard_set::ShardSet;

const PUBLISHER: u8 = 1;
const MESSAGE: u8 = 2;
const SLOW_DOWN: u8 = 3;
const RESUME: u8 = 4;
const REPEAT: u8 = 5;
const UNANSWERED: u8 = 6;
const RUN: u8 = 7;
const BATCH_SIZE: u8 = 8;
const STOP_REPORT: u8 = 11;
const CONGESTION: u8 = 12;
const SHARED: u8 = 13;

/// Length of a message record's fixed header, in bytes.
const HEAD_BYTES: usize = 14;
/// Length of a queue group name hash, in bytes.
const HASH_BYTES: usize = size_of::<u64>();

/// Flag that marks a message for delivery to non-queue subscribers.
const TO_PLAIN: u8 = 1;
/// Flag that marks a message with the same subject as the previous one.
const SAME_SUBJECT: u8 = 2;
/// Flag that marks a message with headers.
const HEADERS: u8 = 4;
/// Flag that marks a queue group message that was forwarded by another shard.
const RECHOSEN: u8 = 8;
/// Flag that excludes the publisher's own subscriptions from the delivery.
const NO_ECHO: u8 = 16;
/// Flag that requests a notification if nobody receives the message.
const WANTS_NO_RESPONDERS: u8 = 32;
/// Flag that marks a message for members of queue groups, or one with a [`RequestId`].
const GROUPS: u8 = 64;
/// Flag that marks a request whose receivers get no permission to reply.
const NO_REPLY_PERMIT: u8 = 128;

/// Record in a batch of messages between shards.
#[derive(Debug)]
pub(super) enum Record<'a> {
    /// Publisher of the messages that follow.
    Publisher(ConnKey),
    Message(Message<'a>),
    /// Message without its body, and the index of the body in [`Batch::bodies`].
    Shared(Message<'a>, usize),
    /// Several messages with the same publisher and subject as the previous one.
    Run(Run<'a>),
    /// The publisher must slow down because a subscriber on the sending shard lags.
    SlowDown(ConnKey),
    /// The publisher can continue because the lagging subscriber has caught up.
    Resume(ConnKey),
    /// Batch size in bytes that the sending shard wants to receive.
    BatchSize(usize),
    /// The publisher `key` has sent a request that nobody on the sending shard received.
    Unanswered {
        key: ConnKey,
        request: Option<RequestId>,
        subject: &'a [u8],
        reply: &'a [u8],
    },
    /// A client subscription was added or removed. Sent only to the shard that owns the cluster
    /// routes.
    Client(ClientChange<'a>),
    /// The sending shard is shutting down. Holds `true` if it has sent messages since its previous
    /// stop report.
    StopReport(bool),
    /// Whether the sending shard is congested. While it is, clients must wait before publishing to
    /// it.
    Congestion(bool),
}

/// Identifies a publisher by shard and connection key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin {
    pub(super) shard: u16,
    pub(super) key: ConnKey,
}

/// Details of a queue group message that was forwarded because its chosen member was gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rechosen {
    /// Shards that the message must not visit again, see [`rechoice`](super::rechoice).
    pub(super) tried: ShardSet,
    /// Number of times that the message was forwarded.
    pub(super) forwards: u16,
    /// Publisher of the message.
    pub(super) origin: Origin,
}

/// Message that is sent from one shard to another.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message<'a> {
    pub(super) to_plain: bool,
    pub(super) is_same_subject: bool,
    pub(super) is_no_echo: bool,
    /// Whether the publisher must be notified if nobody receives the message.
    ///
    /// Only set if nobody has received the message on the shards that it came through.
    pub(super) wants_no_responders: bool,
    /// Id of the message, if it can have further copies.
    pub(super) request: Option<RequestId>,
    /// Whether receivers with `allow_responses` may publish to the reply subject. `false` if the
    /// publisher itself could not receive messages there.
    pub(super) permits_reply: bool,
    pub(super) rechosen: Option<Rechosen>,
    /// Length in bytes of the header block. `None` if the message has no headers.
    pub(super) headers_len: Option<usize>,
    /// Queue groups whose chosen member is on the receiving shard.
    pub(super) groups: Groups<'a>,
    pub(super) subject: &'a [u8],
    pub(super) tail: &'a [u8],
    /// Combined length of the headers and payload, in bytes.
    pub(super) body_len: usize,
    /// Headers, payload and final CR LF of a large message. If set, `tail` ends before them.
    pub(super) shared_body: Option<&'a Bytes>,
}

/// Encoded list of queue groups. A group is identified by the keyed hash of its name, which is the
/// same on all shards. With a million groups, the probability of two equal hashes is below 1 in 10
/// million.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Groups<'a> {
    bytes: &'a [u8],
}

/// Buffer for building a list of queue groups.
#[derive(Debug, Default)]
pub(super) struct GroupList {
    bytes: Vec<u8>,
}

impl GroupList {
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
    }

    pub(super) fn push(&mut self, name_hash: u64) {
        self.bytes.extend_from_slice(&name_hash.to_le_bytes());
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len() / HASH_BYTES
    }

    pub(super) fn groups(&self) -> Groups<'_> {
        Groups { bytes: &self.bytes }
    }
}

impl<'a> Groups<'a> {
    #[inline]
    pub(super) fn is_empty(self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns an iterator over the queue group name hashes.
    pub(super) fn iter(self) -> impl ExactSizeIterator<Item = u64> + 'a {
        let (hashes, _) = self.bytes.as_chunks::<HASH_BYTES>();
        hashes.iter().map(|hash| u64::from_le_bytes(*hash))
    }
}

/// Appends a message with the same publisher and subject as the previous one.
#[inline]
pub(super) fn push_repeat(out: &mut Vec<u8>, tail: &[u8], body_len: usize) {
    // The parts of an operation are shorter than 4 GiB, so the lengths fit into 32 bits.
    let lens = u64::from(tail.len() as u32) | (body_len as u64) << 32;
    let mut head = [REPEAT; 9];
    head[1..].copy_from_slice(&lens.to_le_bytes());
    out.reserve(head.len() + tail.len());
    out.extend_from_slice(&head);
    out.extend_from_slice(tail);
}

/// Reads a message that was written by [`push_repeat`]. Returns `None` if the next record is of
/// another kind.
///
/// The result is the part of the message after the subject, and the length of its body in bytes.
#[inline]
pub(super) fn read_repeat<'a>(batch: &mut &'a [u8]) -> Option<(&'a [u8], usize)> {
    let (head, rest) = batch.split_first_chunk::<9>()?;
    let [REPEAT, lens @ ..] = head else {
        return None;
    };
    let lens = u64::from_le_bytes(*lens);
    let (tail, rest) = rest.split_at_checked((lens & u64::from(u32::MAX)) as usize)?;
    *batch = rest;
    Some((tail, (lens >> 32) as usize))
}

/// Appends several messages with the same publisher and subject as the previous one.
pub(super) fn push_run(out: &mut Vec<u8>, run: &Run<'_>) {
    let mut head = [RUN; 13];
    // All messages of a run come from one read, which is far smaller than 4 GiB.
    head[1..5].copy_from_slice(&(run.count() as u32).to_le_bytes());
    head[5..9].copy_from_slice(&(run.tail_len() as u32).to_le_bytes());
    head[9..].copy_from_slice(&(run.body_len() as u32).to_le_bytes());
    out.extend_from_slice(&head);
    run.append_to(out, &[]);
}

/// Reads messages that were written by [`push_run`]. Returns `None` if the next record is of
/// another kind.
#[inline]
pub(super) fn read_run<'a>(batch: &mut &'a [u8]) -> Option<Run<'a>> {
    let (head, rest) = batch.split_first_chunk::<13>()?;
    let [RUN, lens @ ..] = head else {
        return None;
    };
    let mut lens = &lens[..];
    let (count, tail_len) = (take_len(&mut lens)?, take_len(&mut lens)?);
    let body_len = take_len(&mut lens)?;
    let (tails, rest) = rest.split_at_checked(count.checked_mul(tail_len)?)?;
    *batch = rest;
    Run::new(tails, tail_len, tail_len, body_len, count)
}

pub(super) fn push_publisher(out: &mut Vec<u8>, key: ConnKey) {
    push_key(out, PUBLISHER, key);
}

pub(super) fn push_slow_down(out: &mut Vec<u8>, key: ConnKey) {
    push_key(out, SLOW_DOWN, key);
}

pub(super) fn push_resume(out: &mut Vec<u8>, key: ConnKey) {
    push_key(out, RESUME, key);
}

pub(super) fn push_batch_size(out: &mut Vec<u8>, bytes: usize) {
    // A batch has only a few KiB, so its size fits into 32 bits.
    push_key(out, BATCH_SIZE, ConnKey(bytes as u32));
}

pub(super) fn push_stop_report(out: &mut Vec<u8>, has_messages: bool) {
    push_key(out, STOP_REPORT, ConnKey(has_messages.into()));
}

pub(super) fn push_congestion(out: &mut Vec<u8>, is_congested: bool) {
    push_key(out, CONGESTION, ConnKey(is_congested.into()));
}

pub(super) fn push_unanswered(
    out: &mut Vec<u8>,
    key: ConnKey,
    request: Option<RequestId>,
    subject: &[u8],
    reply: &[u8],
) {
    push_key(out, UNANSWERED, key);
    out.extend_from_slice(&RequestId::encode(request).to_le_bytes());
    push_len(out, subject.len());
    push_len(out, reply.len());
    out.extend_from_slice(subject);
    out.extend_from_slice(reply);
}

/// Appends `body` to `batch`. The next record must be its message.
#[cold]
fn push_shared_body(batch: &mut Batch, body: &Bytes) {
    batch.bytes.push(SHARED);
    push_len(&mut batch.bytes, batch.bodies.len());
    batch.bodies.push(body.clone());
}

fn push_key(out: &mut Vec<u8>, kind: u8, key: ConnKey) {
    out.push(kind);
    out.extend_from_slice(&key.0.to_le_bytes());
}

impl<'a> Message<'a> {
    /// Returns the first message of `run`. `subject` is the subject of the previous message.
    pub(super) fn first_of(run: &Run<'a>, subject: &'a [u8]) -> Self {
        let tail = run.tails().next().unwrap_or_default();
        Message {
            is_same_subject: true,
            ..Message::plain(subject, tail, run.body_len())
        }
    }

    /// Creates a message addressed to non-queue subscribers.
    pub(super) fn plain(subject: &'a [u8], tail: &'a [u8], body_len: usize) -> Self {
        Message {
            to_plain: true,
            is_same_subject: false,
            is_no_echo: false,
            wants_no_responders: false,
            request: None,
            permits_reply: true,
            rechosen: None,
            headers_len: None,
            groups: Groups::default(),
            subject,
            tail,
            body_len,
            shared_body: None,
        }
    }

    /// Appends the message to `batch`. Omits the subject if `is_same_subject` is set.
    #[inline]
    pub(super) fn write(&self, batch: &mut Batch) {
        if let Some(body) = self.shared_body {
            push_shared_body(batch, body);
        }
        let out = &mut batch.bytes;
        let subject = if self.is_same_subject {
            &[]
        } else {
            self.subject
        };
        let mut flags = 0;
        flags |= if self.to_plain { TO_PLAIN } else { 0 };
        flags |= if self.is_same_subject {
            SAME_SUBJECT
        } else {
            0
        };
        flags |= if self.is_no_echo { NO_ECHO } else { 0 };
        flags |= if self.wants_no_responders {
            WANTS_NO_RESPONDERS
        } else {
            0
        };
        flags |= if self.permits_reply {
            0
        } else {
            NO_REPLY_PERMIT
        };
        let mut head = [0; HEAD_BYTES];
        head[0] = MESSAGE;
        // The parts of an operation are shorter than 4 GiB, so the lengths fit into 32 bits.
        head[2..6].copy_from_slice(&(subject.len() as u32).to_le_bytes());
        head[6..10].copy_from_slice(&(self.tail.len() as u32).to_le_bytes());
        head[10..14].copy_from_slice(&(self.body_len as u32).to_le_bytes());
        out.reserve(64 + self.groups.bytes.len() + subject.len() + self.tail.len());
        if self.headers_len.is_none() && self.rechosen.is_none() && !self.has_groups_field() {
            head[1] = flags;
            out.extend_from_slice(&head);
        } else {
            self.write_optional_fields(out, head, flags);
        }
        out.extend_from_slice(subject);
        out.extend_from_slice(self.tail);
    }

    #[inline]
    fn has_groups_field(&self) -> bool {
        !self.groups.is_empty() || self.request.is_some()
    }

    fn write_optional_fields(&self, out: &mut Vec<u8>, mut head: [u8; HEAD_BYTES], mut flags: u8) {
        flags |= self.headers_len.map_or(0, |_| HEADERS);
        flags |= self.rechosen.map_or(0, |_| RECHOSEN);
        flags |= if self.has_groups_field() { GROUPS } else { 0 };
        head[1] = flags;
        out.extend_from_slice(&head);
        if let Some(len) = self.headers_len {
            push_len(out, len);
        }
        if let Some(rechosen) = self.rechosen {
            out.extend_from_slice(&rechosen.tried.bits().to_le_bytes());
            let origin = rechosen.origin;
            let origin = u64::from(origin.shard) << 32 | u64::from(origin.key.0);
            let forwards = u64::from(rechosen.forwards) << 48;
            out.extend_from_slice(&(forwards | origin).to_le_bytes());
        }
        if self.has_groups_field() {
            out.extend_from_slice(&RequestId::encode(self.request).to_le_bytes());
            // A shard has fewer than 2^31 subscriptions, and each group has at least one.
            push_len(out, self.groups.bytes.len() / HASH_BYTES);
            out.extend_from_slice(self.groups.bytes);
        }
    }

    /// Converts the message back to a publish operation.
    pub(super) fn publish(&self) -> Publish<'a> {
        let line_len = memchr::memchr(b'\r', self.tail).unwrap_or(self.tail.len());
        let mut words = self.tail[..line_len].rsplit(|&b| b == b' ');
        let size_text = words.next().unwrap_or_default();
        let headers = self.headers_len.map(|len| Headers {
            size_text: words.next().unwrap_or_default(),
            len,
        });
        let body_at = (line_len + 2).min(self.tail.len());
        let body_end = (body_at + self.body_len).min(self.tail.len());
        let (body, tail) = match self.shared_body {
            None => (&self.tail[body_at..body_end], Some(self.tail)),
            Some(body) => (&body[..self.body_len], None),
        };
        let reply = words.next();
        Publish {
            subject: self.subject,
            reply,
            headers,
            size_text,
            body,
            tail: tail.filter(|_| reply.and_then(split_stream_reply).is_none()),
        }
    }
}

impl<'a> Record<'a> {
    /// Reads the next record and removes it from `batch`. Returns `None` at the end of the batch or
    /// if the record is malformed.
    ///
    /// `subject` is the subject of the previous message.
    #[inline]
    pub(super) fn read(batch: &mut &'a [u8], subject: &'a [u8]) -> Option<Self> {
        match *batch.first()? {
            MESSAGE => read_message(batch, subject).map(Record::Message),
            REPEAT => {
                let (tail, body_len) = read_repeat(batch)?;
                Some(Record::Message(Message {
                    is_same_subject: true,
                    ..Message::plain(subject, tail, body_len)
                }))
            }
            RUN => read_run(batch).map(Record::Run),
            SHARED => read_shared(batch, subject),
            client_changes::STARTED | client_changes::ENDED => {
                ClientChange::read(batch).map(Record::Client)
            }
            UNANSWERED => {
                let bytes = take(batch, 5)?;
                let key = ConnKey(u32::from_le_bytes(bytes[1..].try_into().ok()?));
                let request = RequestId::decode(take_u64(batch)?);
                let (subject_len, reply_len) = (take_len(batch)?, take_len(batch)?);
                Some(Record::Unanswered {
                    key,
                    request,
                    subject: take(batch, subject_len)?,
                    reply: take(batch, reply_len)?,
                })
            }
            kind => {
                let bytes = take(batch, 5)?;
                let key = ConnKey(u32::from_le_bytes(bytes[1..].try_into().ok()?));
                match kind {
                    PUBLISHER => Some(Record::Publisher(key)),
                    SLOW_DOWN => Some(Record::SlowDown(key)),
                    RESUME => Some(Record::Resume(key)),
                    BATCH_SIZE => Some(Record::BatchSize(key.0 as usize)),
                    STOP_REPORT => Some(Record::StopReport(key.0 != 0)),
                    CONGESTION => Some(Record::Congestion(key.0 != 0)),
                    _ => None,
                }
            }
        }
    }
}

#[inline]
fn read_message<'a>(batch: &mut &'a [u8], last_subject: &'a [u8]) -> Option<Message<'a>> {
    let head: &[u8; HEAD_BYTES] = take(batch, HEAD_BYTES)?.try_into().ok()?;
    let len_at = |at: usize| {
        u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]) as usize
    };
    let flags = head[1];
    let mut message = Message {
        to_plain: flags & TO_PLAIN != 0,
        is_same_subject: flags & SAME_SUBJECT != 0,
        is_no_echo: flags & NO_ECHO != 0,
        wants_no_responders: flags & WANTS_NO_RESPONDERS != 0,
        permits_reply: flags & NO_REPLY_PERMIT == 0,
        request: None,
        rechosen: None,
        headers_len: None,
        groups: Groups::default(),
        subject: last_subject,
        tail: &[],
        body_len: len_at(10),
        shared_body: None,
    };
    if flags & (HEADERS | RECHOSEN | GROUPS) != 0 {
        read_optional_fields(batch, &mut message, flags)?;
    }
    let subject = take(batch, len_at(2))?;
    if !message.is_same_subject {
        message.subject = subject;
    }
    message.tail = take(batch, len_at(6))?;
    Some(message)
}

#[cold]
fn read_shared<'a>(batch: &mut &'a [u8], last_subject: &'a [u8]) -> Option<Record<'a>> {
    take(batch, 1)?;
    let index = take_len(batch)?;
    read_message(batch, last_subject).map(|message| Record::Shared(message, index))
}

fn read_optional_fields<'a>(
    batch: &mut &'a [u8],
    message: &mut Message<'a>,
    flags: u8,
) -> Option<()> {
    if flags & HEADERS != 0 {
        message.headers_len = Some(take_len(batch)?);
    }
    if flags & RECHOSEN != 0 {
        let tried = take_u64(batch)?;
        let origin = take_u64(batch)?;
        message.rechosen = Some(Rechosen {
            tried: ShardSet::from_bits(tried),
            forwards: (origin >> 48) as u16,
            origin: Origin {
                shard: (origin >> 32) as u16,
                key: ConnKey(origin as u32),
            },
        });
    }
    if flags & GROUPS != 0 {
        message.request = RequestId::decode(take_u64(batch)?);
        let count = take_len(batch)?;
        let bytes = take(batch, count * HASH_BYTES)?;
        message.groups = Groups { bytes };
    }
    Some(())
}

#[inline]
fn push_len(out: &mut Vec<u8>, len: usize) {
    // The parts of an operation are shorter than 4 GiB, so the length fits into 32 bits.
    out.extend_from_slice(&(len as u32).to_le_bytes());
}

fn take_u64(batch: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(take(batch, 8)?.try_into().ok()?))
}

fn take_len(batch: &mut &[u8]) -> Option<usize> {
    let bytes = take(batch, 4)?;
    Some(u32::from_le_bytes(bytes.try_into().ok()?) as usize)
}

/// Returns whether the first record in `records` reuses the previous message's publisher and
/// subject.
#[inline]
pub(super) fn starts_with_repeat(records: &[u8]) -> bool {
    matches!(records.first(), Some(&(REPEAT | RUN)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message<'a>(groups: &'a GroupList, subject: &'a [u8], tail: &'a [u8]) -> Message<'a> {
        Message {
            to_plain: true,
            is_same_subject: false,
            is_no_echo: false,
            wants_no_responders: false,
            request: None,
            permits_reply: true,
            rechosen: None,
            headers_len: None,
            groups: groups.groups(),
            subject,
            tail,
            body_len: 3,
            shared_body: None,
        }
    }

    #[test]
    fn messages_round_trip() {
        let (mut list, none) = (GroupList::default(), GroupList::default());
        list.push(u64::MAX);
        list.push(0);
        let rechosen = Rechosen {
            tried: ShardSet::one(63) | ShardSet::one(2),
            forwards: u16::MAX,
            origin: Origin {
                shard: 7,
                key: ConnKey(9),
            },
        };
        let request = RequestId::decode(u64::MAX - 1);
        let mut batch = Batch::default();
        push_publisher(&mut batch.bytes, ConnKey(4));
        message(&none, b"a.b", b"reply 3\r\nxyz\r\n").write(&mut batch);
        Message {
            is_same_subject: true,
            headers_len: Some(2),
            is_no_echo: true,
            permits_reply: false,
            request,
            rechosen: Some(rechosen),
            ..message(&list, b"a.b", b"2 3\r\nxyz\r\n")
        }
        .write(&mut batch);
        push_repeat(&mut batch.bytes, b"1\r\nx\r\n", 1);

        let mut rest = &batch.bytes[..];
        let mut read = |subject| Record::read(&mut rest, subject);
        assert!(matches!(read(b""), Some(Record::Publisher(ConnKey(4)))));
        let Some(Record::Message(first)) = read(b"") else {
            panic!("a message")
        };
        assert!(first.to_plain && !first.is_no_echo && first.groups.is_empty());
        assert!(first.permits_reply);
        let publish = first.publish();
        assert_eq!((publish.subject, publish.body), (&b"a.b"[..], &b"xyz"[..]));
        assert_eq!(publish.reply, Some(&b"reply"[..]));
        let Some(Record::Message(second)) = read(first.subject) else {
            panic!("a message")
        };
        assert!(second.is_no_echo && second.is_same_subject && !second.permits_reply);
        let hashes: Vec<_> = second.groups.iter().collect();
        assert_eq!(hashes, [u64::MAX, 0]);
        assert_eq!((second.rechosen, second.request), (Some(rechosen), request));
        let publish = second.publish();
        assert_eq!((publish.subject, publish.reply), (&b"a.b"[..], None));
        let headers = publish.headers.expect("headers");
        assert_eq!(
            (headers.size_text, headers.len, publish.size_text),
            (&b"2"[..], 2, &b"3"[..])
        );
        let Some(Record::Message(third)) = read(second.subject) else {
            panic!("a message")
        };
        assert!(third.to_plain && third.subject == b"a.b" && third.publish().body == b"x");
        assert!(read(b"").is_none());
    }

    #[test]
    fn notices_round_trip() {
        let (mut bytes, request) = (Vec::new(), RequestId::decode(u64::MAX - 1));
        push_unanswered(&mut bytes, ConnKey(3), request, b"help", b"re");
        push_slow_down(&mut bytes, ConnKey(5));
        push_resume(&mut bytes, ConnKey(6));
        let mut rest = &bytes[..];
        let mut read = |subject| Record::read(&mut rest, subject);
        assert!(matches!(
            read(b""),
            Some(Record::Unanswered {
                key: ConnKey(3),
                request: id,
                subject: b"help",
                reply: b"re"
            }) if id == request
        ));
        assert!(matches!(read(b""), Some(Record::SlowDown(ConnKey(5)))));
        assert!(matches!(read(b""), Some(Record::Resume(ConnKey(6)))));
        assert!(read(b"").is_none());
    }

    #[test]
    fn message_names_any_number_of_groups() {
        let mut list = GroupList::default();
        for hash in 0..200_000 {
            list.push(hash);
        }
        let mut batch = Batch::default();
        message(&list, b"a.b", b"3\r\nxyz\r\n").write(&mut batch);
        let Some(Record::Message(message)) = Record::read(&mut &batch.bytes[..], b"") else {
            panic!("a message")
        };
        assert!(message.groups.iter().eq(0..200_000));
        assert_eq!(message.publish().body, b"xyz");
    }

    #[test]
    fn truncated_batch_is_rejected() {
        let mut list = GroupList::default();
        list.push(7);
        let body = Bytes::from_static(b"xyz\r\n");
        for (tail, shared_body) in [(&b"3\r\nxyz\r\n"[..], None), (b"3\r\n", Some(&body))] {
            let mut batch = Batch::default();
            Message {
                shared_body,
                ..message(&list, b"a.b", tail)
            }
            .write(&mut batch);
            let read = |len| Record::read(&mut &batch.bytes[..len], b"");
            assert!(read(batch.bytes.len()).is_some());
            assert!((0..batch.bytes.len()).all(|len| read(len).is_none()));
        }
    }
}
