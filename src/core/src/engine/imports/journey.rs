//! The deliveries that one PUB causes in other accounts.
//!
//! Each of them is a *leg*, which is made completely or not at all. If one must wait, the PUB stays
//! in the input of its connection, and the journey goes on from that leg.

use std::ops::Range;
use std::sync::Arc;

use super::latency::{Status, Tracking};
use super::replies::Request;
use super::request_info::{RequestInfo, write_headers};
use super::{Imports, Single, has_receivers, reply_shard};
use crate::accounts::{Account, AccountId, SERVICE_CHAIN_MAX, ServiceImport};
use crate::engine::Edge;
use crate::engine::deliver::{Blocked, Deliveries};
use crate::engine::parts::{Parts, send_batches};
use crate::engine::peers::Envelope;
use crate::engine::refs::{Origin, Source};
use crate::engine::schedule::prices::IMPORT_WORK;
use crate::interest::{ConnKey, Receivers};
use crate::meter::PATTERN_BYTE_WORK;
use crate::proto::Publish;
use crate::proto::encode::push_decimal;
use crate::shard_set::ShardSet;

/// Largest capacity in bytes of a buffer that is kept for the next message.
const BUFFER_BYTES_KEPT: usize = 256 * 1024;

/// State of a PUB that is mapped, imported, or answers an imported request.
#[derive(Debug, Default)]
pub(crate) struct Journey {
    /// Subjects of the legs. The first one is that in the publisher's own account.
    text: Vec<u8>,
    subject_len: usize,
    /// Legs that are left. The last one comes first.
    legs: Vec<Leg>,
    is_received: bool,
}

#[derive(Clone, Debug)]
enum Leg {
    Request(Hop),
    /// The message answers an imported request of this shard.
    Reply(u16),
}

/// Request that passes one import.
#[derive(Clone, Debug)]
struct Hop {
    import: Arc<ServiceImport>,
    importer: Arc<Account>,
    /// Subject and reply subject in the importer's account, as parts of [`Journey::text`].
    subject: Range<usize>,
    reply: Range<usize>,
    /// Number of imports before this one.
    depth: usize,
    /// Whether all imports so far share the details of the client.
    shares: bool,
}

impl Journey {
    /// Returns the subject in the publisher's own account. It is empty if a mapping drops the
    /// message.
    pub(crate) fn subject(&self) -> &[u8] {
        &self.text[..self.subject_len]
    }

    /// Returns whether the message has had a receiver in another account.
    pub(crate) fn is_received(&self) -> bool {
        self.is_received
    }

    /// Adds a leg for each import that matches the subject of `hop` in the account `importer`.
    ///
    /// # Cost
    /// Each leg is charged when it is made.
    fn add_requests(
        &mut self,
        parts: &Parts,
        importer: &Arc<Account>,
        texts: [Range<usize>; 2],
        (depth, shares): (usize, bool),
    ) {
        let ([subject, reply], before) = (texts, self.legs.len());
        for import in parts
            .cx
            .config
            .accounts
            .services(importer, &self.text[subject.clone()])
        {
            self.legs.push(Leg::Request(Hop {
                import: Arc::clone(import),
                importer: Arc::clone(importer),
                subject: subject.clone(),
                reply: reply.clone(),
                depth,
                shares: shares && import.share,
            }));
        }
        self.legs[before..].reverse();
    }

    fn push_text(&mut self, text: &[u8]) -> Range<usize> {
        self.text.extend_from_slice(text);
        self.text.len() - text.len()..self.text.len()
    }
}

impl Imports {
    /// Plans the journey of a message. Returns `None` if it is an ordinary one.
    pub(crate) fn begin(
        &mut self,
        parts: &mut Parts,
        key: ConnKey,
        publish: &Publish<'_>,
    ) -> Option<Journey> {
        parts
            .cx
            .quota
            .charge(publish.subject.len() * PATTERN_BYTE_WORK);
        let account = parts
            .cx
            .config
            .accounts
            .get(parts.connections[key].account())?;
        let (journey, rng) = (&mut self.spare, &mut self.rng);
        journey.text.clear();
        let is_mapped = account.map(publish.subject, |n| rng.below(n), &mut journey.text);
        if !is_mapped {
            journey.text.extend_from_slice(publish.subject);
        }
        (journey.subject_len, journey.is_received) = (journey.text.len(), false);
        if journey.subject_len > 0 {
            let reply = journey.push_text(publish.reply.unwrap_or_default());
            journey.add_requests(parts, account, [0..reply.start, reply], (0, true));
            let shard = reply_shard(parts, journey.subject());
            journey.legs.extend(shard.map(Leg::Reply));
        }
        (is_mapped || !journey.legs.is_empty()).then(|| std::mem::take(journey))
    }

    /// Returns the journey that a connection has [interrupted](Self::interrupt).
    pub(crate) fn resume(&mut self, parts: &mut Parts, key: ConnKey) -> Option<Journey> {
        std::mem::take(&mut parts.connections[key].has_journey)
            .then(|| self.unfinished.remove(&key))?
    }

    /// Keeps the journey of a connection that must wait.
    pub(crate) fn interrupt(&mut self, parts: &mut Parts, key: ConnKey, journey: Journey) {
        if parts.connections[key].is_open() {
            parts.connections[key].has_journey = true;
            self.unfinished.insert(key, journey);
        }
    }

    /// Ends a journey, and keeps its buffers.
    pub(crate) fn finish(&mut self, mut journey: Journey) {
        journey.legs.clear();
        if journey.text.capacity() <= BUFFER_BYTES_KEPT {
            self.spare = journey;
        }
    }

    /// Makes the next leg of the journey of `publish`. Returns `false` if none was left.
    ///
    /// # Errors
    /// Returns what the leg must wait for.
    pub(crate) fn make_leg(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        (key, publish): (ConnKey, &Publish<'_>),
        journey: &mut Journey,
    ) -> Result<bool, Blocked> {
        let (Some(leg), text_len) = (journey.legs.pop(), journey.text.len()) else {
            return Ok(false);
        };
        let result = match &leg {
            Leg::Request(hop) => {
                self.send_request(deliveries, parts, edge, (key, publish), journey, hop)
            }
            Leg::Reply(shard) => self.send_reply(
                deliveries,
                parts,
                edge,
                (key, publish),
                journey.subject(),
                *shard,
            ),
        };
        parts.cx.charge_interest(&mut parts.interest);
        for buffer in [&mut self.headers, &mut self.tail] {
            if buffer.capacity() > BUFFER_BYTES_KEPT {
                *buffer = Vec::new();
            }
        }
        if result.is_err() {
            journey.legs.push(leg);
            journey.text.truncate(text_len);
        }
        journey.is_received |= result?;
        Ok(true)
    }

    /// Sends a reply to the shard of its request. Returns whether that is open, or will report if
    /// it is not.
    fn send_reply(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        (key, publish): (ConnKey, &Publish<'_>),
        subject: &[u8],
        shard: u16,
    ) -> Result<bool, Blocked> {
        let (publisher, mut encoded) = (&parts.connections[key], Vec::new());
        let (source, headers_len) = (
            Source::Conn(publisher.id()),
            publish.headers.map_or(0, |it| it.len),
        );
        let tail = match publish
            .tail
            .filter(|_| publish.headers.is_some() == publish.has_headers())
        {
            Some(tail) => tail,
            None => write_tail(
                &mut encoded,
                publish.reply.unwrap_or_default(),
                headers_len,
                [publish.body, &[]],
            ),
        };
        let origin = Origin {
            shard: parts.cx.shard,
            conn: publisher.id(),
        };
        let message = Envelope {
            headers_len,
            wants_no_responders: publisher.client.no_responders && publish.reply.is_some(),
            ..Envelope::plain(
                publisher.account(),
                origin,
                subject,
                tail,
                publish.body.len(),
            )
        };
        if shard == parts.cx.shard {
            return self.answer(deliveries, parts, edge, source, &message);
        }
        deliveries.reserve(parts, edge, source, Receivers::Shards(ShardSet::one(shard)))?;
        parts.peers.push_reply(&mut parts.cx, shard, &message);
        if parts.peers.has_full_batch() {
            send_batches(parts, edge);
        }
        Ok(true)
    }

    /// Delivers a request in the account of its exporter. Returns whether it has receivers there.
    fn send_request(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        (key, publish): (ConnKey, &Publish<'_>),
        journey: &mut Journey,
        hop: &Hop,
    ) -> Result<bool, Blocked> {
        parts
            .cx
            .quota
            .charge(IMPORT_WORK + hop.subject.len() * PATTERN_BYTE_WORK);
        let accounts = &parts.cx.config.accounts;
        // A reload can have removed the exporter since the journey began.
        let Some(exporter) = accounts.get(hop.import.exporter).cloned() else {
            return Ok(false);
        };
        let Some(subject) = self.translate(journey, hop, &exporter) else {
            return Ok(false);
        };
        let (conn, account, text) = (
            parts.connections[key].id(),
            exporter.id(),
            &journey.text[subject.clone()],
        );
        let found = deliveries.find_receivers(parts, Source::Conn(conn), account, text)?;
        deliveries.reserve(parts, edge, Source::Conn(conn), found)?;
        let is_received = has_receivers(parts, found);
        let accounts = &parts.cx.config.accounts;
        let is_imported = || accounts.services(&exporter, text).next().is_some();
        let goes_on = hop.depth + 1 < SERVICE_CHAIN_MAX && is_imported();
        let (headers, payload) = publish
            .body
            .split_at(publish.headers.map_or(0, |it| it.len));
        let chain = (hop.depth > 0).then(|| &**hop.importer.name());
        let info = RequestInfo::new(parts, edge, key, chain, hop.shares);
        let tracking = Tracking::sample(&hop.import, &info, headers, &mut self.rng, parts.cx.now);
        self.headers.clear();
        write_headers(&mut self.headers, headers, &info);
        let may_be_answered = is_received || goes_on;
        let reply = self.remember(parts, edge, journey, (key, hop), tracking, may_be_answered);
        if goes_on {
            let subjects = [subject.clone(), reply.clone()];
            journey.add_requests(parts, &exporter, subjects, (hop.depth + 1, hop.shares));
        }
        if is_received {
            let subjects = [&journey.text[subject], &journey.text[reply]];
            let message = self.request(parts, (key, account), subjects, payload);
            parts
                .cx
                .quota
                .charge(message.tail.len() + headers.len() * PATTERN_BYTE_WORK);
            deliveries.deliver(parts, edge, found, message, &mut Single(Source::Conn(conn)));
        }
        Ok(is_received)
    }

    /// Builds the request of the connection `key` for the exporter's `account`. Its headers must be
    /// in their buffer.
    #[inline]
    fn request<'a>(
        &'a mut self,
        parts: &Parts,
        (key, account): (ConnKey, AccountId),
        [subject, reply]: [&'a [u8]; 2],
        payload: &[u8],
    ) -> Envelope<'a> {
        let (requester, headers_len) = (&parts.connections[key], self.headers.len());
        let (shard, conn) = (parts.cx.shard, requester.id());
        self.tail.clear();
        let tail = write_tail(&mut self.tail, reply, headers_len, [&self.headers, payload]);
        let body_len = headers_len + payload.len();
        Envelope {
            headers_len,
            is_no_echo: !requester.client.echo,
            is_special: requester.is_throttled(parts.cx.now),
            ..Envelope::plain(account, Origin { shard, conn }, subject, tail, body_len)
        }
    }

    /// Adds the subject of a request in the exporter's account to the text of the journey. Returns
    /// `None` if it would be invalid, or if a mapping drops the request.
    fn translate(
        &mut self,
        journey: &mut Journey,
        hop: &Hop,
        exporter: &Account,
    ) -> Option<Range<usize>> {
        let (subject, start) = (&mut self.tail, journey.text.len());
        subject.clear();
        if !hop.import.translate(
            &journey.text[hop.subject.clone()],
            hop.importer.name(),
            subject,
        ) {
            return None;
        }
        if !exporter.map(subject, |n| self.rng.below(n), &mut journey.text) {
            journey.text.extend_from_slice(subject);
        }
        Some(start..journey.text.len()).filter(|range| !range.is_empty())
    }

    /// Remembers a request that `may_be_answered`, and adds its new reply subject to the text of
    /// the journey. The result is empty if no reply can come.
    fn remember(
        &mut self,
        parts: &mut Parts,
        edge: &impl Edge,
        journey: &mut Journey,
        (requester, hop): (ConnKey, &Hop),
        tracking: Option<Box<Tracking>>,
        may_be_answered: bool,
    ) -> Range<usize> {
        let start = journey.text.len();
        if hop.reply.is_empty() || !may_be_answered {
            let status = if hop.reply.is_empty() {
                Status::NoReplySubject
            } else {
                Status::NoResponder
            };
            if let Some(tracking) = tracking {
                tracking.report(parts, edge, &mut self.rng, status);
            }
            return start..start;
        }
        let request = Request {
            import: Arc::clone(&hop.import),
            requester,
            reply: journey.text[hop.reply.clone()].into(),
            tracking,
        };
        let (id, dropped) = self.replies.add(hop.importer.id(), request, parts.cx.now);
        parts.cx.stats.dropped_requests += dropped;
        journey.push_text(parts.cx.config.accounts.reply_prefix());
        id.write(parts.cx.shard, &mut journey.text);
        start..journey.text.len()
    }
}

/// Encodes the tail of a message whose body has two parts. `reply` may be empty.
fn write_tail<'a>(
    out: &'a mut Vec<u8>,
    reply: &[u8],
    headers_len: usize,
    [first, second]: [&[u8]; 2],
) -> &'a [u8] {
    if !reply.is_empty() {
        out.extend_from_slice(reply);
        out.push(b' ');
    }
    if headers_len > 0 {
        push_decimal(out, headers_len);
        out.push(b' ');
    }
    push_decimal(out, first.len() + second.len());
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(first);
    out.extend_from_slice(second);
    out.extend_from_slice(b"\r\n");
    out
}
