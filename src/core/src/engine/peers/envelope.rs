//! The form in which a message passes through the engine, whether it comes from a client, a lane or
//! a route.

use bytes::Bytes;

use super::requests::{RequestId, TraceId};
use crate::engine::refs::{ConnRef, Origin};
use crate::interest::AccountId;
use crate::proto::encode::push_decimal;
use crate::shard_set::ShardSet;

/// Most times that a message for a queue group is forwarded between shards. This is only reached if
/// members keep joining and leaving just ahead of the message.
pub(crate) const FORWARDS_MAX: u16 = 100;
/// Length of the hash of a queue group's name, in bytes.
pub(super) const HASH_BYTES: usize = size_of::<u64>();

/// A message, and everything that its delivery must know.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Envelope<'a> {
    pub(crate) account: AccountId,
    pub(crate) origin: Origin,
    pub(crate) subject: &'a [u8],
    /// The part after the subject: `[reply ][header size ]size␍␊body␍␊`. It is the same in a PUB
    /// and a MSG line, so most receivers get these bytes unchanged.
    pub(crate) tail: &'a [u8],
    /// Length of the headers and the payload in bytes.
    pub(crate) body_len: usize,
    /// Length of the headers in bytes. If it is 0, `tail` has no header size.
    pub(crate) headers_len: usize,
    /// Headers, payload and final CR LF of a large message, which its receivers share. If this is
    /// set, `tail` ends before them.
    pub(crate) shared_body: Option<&'a Bytes>,
    /// Whether a stream has sent the message. Its reply subject then contains the subject to show.
    /// A [late](Self::mark_late) message has this flag with any reply subject.
    pub(crate) is_from_stream: bool,
    /// Whether the message has passed a service import, as a request or a reply. It then reaches no
    /// importer of a stream, and `origin` can be on a third shard.
    pub(crate) is_imported: bool,
    /// Whether the subscriptions outside of queue groups get the message.
    pub(crate) to_plain: bool,
    /// Queue groups that get the message. That of a client is for all groups, and names none.
    pub(crate) groups: Groups<'a>,
    /// Whether the publisher must not receive its own message.
    pub(crate) is_no_echo: bool,
    /// Whether the publisher must be told if nobody receives this copy of the message.
    pub(crate) wants_no_responders: bool,
    /// Whether the publisher gets `+OK` at the end of the delivery.
    pub(crate) wants_ok: bool,
    /// Whether the delivery has consequences for the publisher or for a trace, whoever receives the
    /// message.
    pub(crate) is_special: bool,
    pub(crate) permit: Permit,
    /// Id of the message, if it can have further copies.
    pub(crate) request: Option<RequestId>,
    pub(crate) forwarded: Option<Forwarded>,
}

/// Whether receivers with `allow_responses` may publish to the reply subject of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permit {
    Granted,
    /// The publisher itself could not receive messages there.
    Denied,
    /// The publisher is on this shard and has permissions. Most deliveries never need to check
    /// them.
    Unchecked,
}

/// Way of a message whose chosen member of a queue group was gone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Forwarded {
    /// Shards that the message must not visit again.
    pub(crate) tried: ShardSet,
    /// Number of times that the message was forwarded.
    pub(crate) forwards: u16,
}

/// Words of a protocol line after the subject.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line<'a> {
    pub(crate) reply: Option<&'a [u8]>,
    /// The size of the headers, if there are any, and the whole size, followed by CR LF.
    pub(crate) sizes: &'a [u8],
    /// The whole size as the publisher has written it.
    pub(crate) size_text: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Creates a message without headers for the subscriptions outside of queue groups.
    #[inline(always)]
    pub(crate) fn plain(
        account: AccountId,
        origin: Origin,
        subject: &'a [u8],
        tail: &'a [u8],
        body_len: usize,
    ) -> Self {
        Envelope {
            account,
            origin,
            subject,
            tail,
            body_len,
            headers_len: 0,
            shared_body: None,
            is_from_stream: false,
            is_imported: false,
            to_plain: true,
            groups: Groups::default(),
            is_no_echo: false,
            wants_no_responders: false,
            wants_ok: false,
            is_special: false,
            permit: Permit::Granted,
            request: None,
            forwarded: None,
        }
    }

    /// Encodes a tail in `out`, and returns it. `words` are the reply subject and the size of the
    /// headers. `body` is `None` if it is shared.
    pub(crate) fn write_tail(
        out: &'a mut Vec<u8>,
        words: [Option<&[u8]>; 2],
        size: &[u8],
        body: Option<&[u8]>,
    ) -> &'a [u8] {
        for word in [words[0], words[1]].into_iter().flatten() {
            out.extend_from_slice(word);
            out.push(b' ');
        }
        for part in [Some(size), body].into_iter().flatten() {
            out.extend_from_slice(part);
            out.extend_from_slice(b"\r\n");
        }
        out
    }

    /// Marks the message of a route that is late with the PONG of a fence. Links see that in their
    /// sid.
    ///
    /// A flag of its own would cost every message. So it takes the path of stored messages, which
    /// writes each line anew, and names a publisher with the unused id 0 and the key `fence`.
    #[inline(always)]
    pub(crate) fn mark_late(&mut self, fence: u32) {
        self.is_from_stream = true;
        self.origin.conn = ConnRef::from_bits(fence.into());
    }

    #[inline]
    pub(crate) fn is_late(&self) -> bool {
        self.is_from_stream && self.origin.member().id == 0
    }

    /// Returns the fence of a [late](Self::is_late) message.
    pub(crate) fn late_fence(&self) -> u32 {
        self.origin.member().key
    }

    /// Returns the trace that the message belongs to.
    #[inline(always)]
    pub(crate) fn trace(&self) -> Option<TraceId> {
        self.is_special.then(|| self.request?.trace())?
    }

    /// Returns the headers and the payload.
    pub(crate) fn split_body(&self) -> (&'a [u8], &'a [u8]) {
        let body = self
            .shared_body
            .map_or(&self.tail[self.line_len()..], |it| it);
        body[..self.body_len].split_at(self.headers_len)
    }

    /// Returns the message with other `headers`. Its tail is encoded in `buffer`.
    ///
    /// # Cost
    /// Linear in the size of the message, which the caller charges.
    pub(crate) fn with_headers<'b>(&self, headers: &[u8], buffer: &'b mut Vec<u8>) -> Envelope<'b>
    where
        'a: 'b,
    {
        let body = [headers, self.split_body().1].concat();
        let sizes = format!("{} {}", headers.len(), body.len());
        Envelope {
            tail: Envelope::write_tail(
                buffer,
                [self.line().reply, None],
                sizes.as_bytes(),
                Some(&body),
            ),
            body_len: body.len(),
            headers_len: headers.len(),
            shared_body: None,
            ..*self
        }
    }

    /// Returns whether every receiver gets exactly the bytes of `tail` after the start of its line.
    #[inline(always)]
    pub(crate) fn is_verbatim(&self) -> bool {
        self.headers_len == 0 && self.shared_body.is_none() && !self.is_from_stream
    }

    /// Returns whether another shard needs only the subject and the tail of the message, as in
    /// [`plain`](Self::plain).
    #[inline(always)]
    pub(crate) fn is_plain(&self) -> bool {
        self.is_verbatim()
            && !self.is_imported
            && self.to_plain
            && self.groups.is_empty()
            && !self.wants_no_responders
            && self.permit == Permit::Granted
            && self.request.is_none()
            && self.forwarded.is_none()
    }

    /// Returns whether the message may be the reply of a service in another account. The requester
    /// has then chosen its subject.
    pub(crate) fn may_be_imported_reply(&self) -> bool {
        self.is_imported && self.line().reply.is_none()
    }

    /// Returns the length of `tail` up to its first CR LF, including that.
    pub(crate) fn line_len(&self) -> usize {
        match self.shared_body {
            Some(_) => self.tail.len(),
            None => self.tail.len() - self.body_len - 2,
        }
    }

    /// Splits the protocol line into its words.
    #[inline(always)]
    pub(crate) fn line(&self) -> Line<'a> {
        let line = &self.tail[..self.line_len()];
        // The sizes are too short for `memrchr`.
        let mut blanks = (0..line.len()).rev().filter(|&at| line[at] == b' ');
        let last = blanks.next();
        let before_sizes = if self.headers_len > 0 {
            blanks.next()
        } else {
            last
        };
        Line {
            reply: before_sizes.map(|at| &line[..at]),
            sizes: &line[before_sizes.map_or(0, |at| at + 1)..],
            size_text: &line[last.map_or(0, |at| at + 1)..line.len() - 2],
        }
    }

    /// Appends the end of the protocol line for a receiver, which consists of the sizes and CR LF.
    /// Returns how many bytes of the body that receiver does not get.
    #[inline]
    pub(crate) fn write_sizes(
        &self,
        out: &mut Vec<u8>,
        line: &Line<'_>,
        accepts_headers: bool,
    ) -> usize {
        if accepts_headers || self.headers_len == 0 {
            out.extend_from_slice(line.sizes);
            return 0;
        }
        push_decimal(out, self.body_len - self.headers_len);
        out.extend_from_slice(b"\r\n");
        self.headers_len
    }
}

/// List of queue groups. A group is identified by the keyed hash of its name, which is the same on
/// all shards. With a million groups, the probability of two equal hashes is below 1 in 10 million.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Groups<'a> {
    pub(super) bytes: &'a [u8],
}

impl<'a> Groups<'a> {
    #[inline]
    pub(crate) fn is_empty(self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the hashes of the names.
    #[inline]
    pub(crate) fn iter(self) -> impl ExactSizeIterator<Item = u64> + 'a {
        let (hashes, _) = self.bytes.as_chunks::<HASH_BYTES>();
        hashes.iter().map(|hash| u64::from_le_bytes(*hash))
    }
}

/// Buffer for building [`Groups`].
#[derive(Debug, Default)]
pub(crate) struct GroupList {
    bytes: Vec<u8>,
}

impl GroupList {
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
    }

    #[inline]
    pub(crate) fn push(&mut self, name_hash: u64) {
        self.bytes.extend_from_slice(&name_hash.to_le_bytes());
    }

    /// Removes the groups that are listed twice.
    ///
    /// # Cost
    /// Sorts the list, whose entries the caller has charged.
    #[inline]
    pub(crate) fn dedup(&mut self) {
        if self.bytes.len() > HASH_BYTES {
            let (hashes, _) = self.bytes.as_chunks_mut::<HASH_BYTES>();
            hashes.sort_unstable();
            let mut last = 0;
            for at in 1..hashes.len() {
                last += usize::from(hashes[at] != hashes[last]);
                hashes[last] = hashes[at];
            }
            self.bytes.truncate((last + 1) * HASH_BYTES);
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    #[inline]
    pub(crate) fn groups(&self) -> Groups<'_> {
        Groups { bytes: &self.bytes }
    }
}
