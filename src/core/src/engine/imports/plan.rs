//! The deliveries that one PUB causes in other accounts.
//!
//! An [`ImportPlan`] lists them as steps. A step runs completely or not at all. If it must wait,
//! the PUB stays in the input of its connection, and the plan later continues at that step.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::latency::{Status, Tracking};
use super::measurements::{asks_for_measurement, push_mark};
use super::replies::Request;
use super::request_info::{RequestInfo, permitted_letters};
use super::{BUFFER_BYTES_KEPT, Imports, Single, has_receivers, reply_shard};
use crate::accounts::{Account, AccountId, Accounts, SERVICE_CHAIN_MAX, ServiceImport};
use crate::engine::Edge;
use crate::engine::deliver::TraceStep;
use crate::engine::deliver::{Blocked, Deliveries};
use crate::engine::parts::{Parts, send_batches};
use crate::engine::peers::{Detour, Envelope, TraceId};
use crate::engine::refs::{Origin, Source};
use crate::engine::schedule::prices::IMPORT_WORK;
use crate::interest::{ConnKey, Receivers};
use crate::link::dead_letter::CONSUMER_REQUESTS;
use crate::meter::PATTERN_BYTE_WORK;
use crate::proto::Publish;
use crate::proto::encode::push_decimal;
use crate::proto::route::split_stream_reply;
use crate::proto::server_headers::{without_foreign_schedule, write_request};
use crate::shard_set::ShardSet;
use crate::subject::{
    is_jetstream_api, is_jetstream_command, is_reserved_subject, is_service_reply,
};
use crate::time::Time;

/// Longest wait for the answer to a message of a fast batch. Most get none, and their early
/// deadline lets them make room before the open requests of other clients do.
const FAST_BATCH_REPLY_TIME: Duration = Duration::from_secs(10);

/// State of a PUB that needs more than a delivery in its own account: it is mapped or imported,
/// answers an imported request, or is traced. Each further step is a [`Step`].
#[derive(Debug, Default)]
pub(crate) struct ImportPlan {
    /// Subjects of the steps. The first is the subject in the publisher's own account.
    text: Vec<u8>,
    subject_len: usize,
    /// Steps that are left. The last one comes first.
    steps: Vec<Step>,
    is_received: bool,
    /// Whether a mapping has matched in the publisher's own account.
    is_mapped: bool,
    pub(crate) trace: Option<TraceId>,
}

/// Step of an [`ImportPlan`], which runs completely or not at all.
#[derive(Clone, Debug)]
enum Step {
    Request(Hop),
    /// The message answers an imported request that waits on the shard with this number.
    Reply(u16),
    /// The message answers a request of another server that has arrived at this time, and whose
    /// latency is measured.
    Measurement(Time),
}

/// Request that passes one import.
#[derive(Clone, Debug)]
pub(super) struct Hop {
    pub(super) import: Arc<ServiceImport>,
    pub(super) importer: Arc<Account>,
    /// Subject and reply subject in the importer's account, as parts of [`ImportPlan::text`].
    subject: Range<usize>,
    reply: Range<usize>,
    /// Number of imports before this one.
    depth: usize,
    /// Whether all imports so far share the details of the client.
    shares: bool,
    /// Whether all imports before this one allow traces.
    is_in_sight: bool,
}

impl Hop {
    /// Adds the import of a request on `subject` to a trace. Returns the trace if it goes on in the
    /// exporter's account. The event has only what the importer has configured.
    #[cold]
    fn cross(
        &self,
        deliveries: &mut Deliveries,
        parts: &Parts,
        edge: &impl Edge,
        id: TraceId,
        subject: &[u8],
    ) -> Option<TraceId> {
        let exporter = parts.cx.config.accounts.get(self.import.exporter);
        let mut to = Vec::new();
        let _ = self
            .import
            .translate(subject, self.importer.name(), &mut to);
        let step = TraceStep::Import {
            exporter: exporter.filter(|_| self.is_in_sight)?.name(),
            from: subject,
            to: &to,
        };
        deliveries.traces().add_step(edge, id, &step);
        self.import.allows_trace.then_some(id)
    }
}

impl ImportPlan {
    /// Returns whether a mapping has given the message its subject.
    pub(crate) fn is_mapped(&self) -> bool {
        self.is_mapped
    }

    /// Returns the subject in the publisher's own account. It is empty if a mapping drops the
    /// message.
    pub(crate) fn subject(&self) -> &[u8] {
        &self.text[..self.subject_len]
    }

    /// Returns whether the message has had a receiver in another account.
    pub(crate) fn is_received(&self) -> bool {
        self.is_received
    }

    /// Adds a step for each import that matches the subject of `hop` in the account `importer`.
    ///
    /// # Cost
    /// Each step is charged when it runs.
    fn add_requests(
        &mut self,
        parts: &Parts,
        importer: &Arc<Account>,
        texts: [Range<usize>; 2],
        (depth, shares, is_in_sight): (usize, bool, bool),
    ) {
        let ([subject, reply], before) = (texts, self.steps.len());
        for import in parts
            .cx
            .config
            .accounts
            .services(importer, &self.text[subject.clone()])
        {
            self.steps.push(Step::Request(Hop {
                import: Arc::clone(import),
                importer: Arc::clone(importer),
                subject: subject.clone(),
                reply: reply.clone(),
                depth,
                shares: shares && import.share,
                is_in_sight,
            }));
        }
        self.steps[before..].reverse();
    }

    /// Replaces the delivery in the publisher's own `account` with a request through `import`.
    #[cold]
    fn divert(&mut self, import: &Arc<ServiceImport>, account: &Arc<Account>, reply: Range<usize>) {
        self.steps.push(Step::Request(Hop {
            import: Arc::clone(import),
            importer: Arc::clone(account),
            subject: 0..std::mem::take(&mut self.subject_len),
            reply,
            depth: 0,
            shares: true,
            is_in_sight: true,
        }));
    }

    fn push_text(&mut self, text: &[u8]) -> Range<usize> {
        self.text.extend_from_slice(text);
        self.text.len() - text.len()..self.text.len()
    }
}

impl Imports {
    /// Creates the plan for a message. Returns `None` if the message needs none.
    pub(crate) fn begin(
        &mut self,
        parts: &mut Parts,
        key: ConnKey,
        publish: &Publish<'_>,
    ) -> Option<ImportPlan> {
        parts
            .cx
            .quota
            .charge(publish.subject.len() * PATTERN_BYTE_WORK);
        let account = parts
            .cx
            .config
            .accounts
            .get(parts.connections[key].account())?;
        let (plan, rng) = (&mut self.spare, &mut self.rng);
        plan.text.clear();
        // Of the messages of a link, only requests to the API are mapped, which may name a domain.
        // So are those of a session, whose device has had its messages mapped before.
        let has_mappings = match &parts.connections[key] {
            it if it.is_device() => {
                publish.reply.is_some_and(|own| it.is_for_session(own))
                    && is_jetstream_api(publish.subject)
            }
            it => !it.is_internal() || is_link_request(publish.reply),
        };
        let is_mapped =
            has_mappings && account.map(publish.subject, |n| rng.below(n), &mut plan.text);
        plan.is_mapped = is_mapped;
        if !is_mapped {
            plan.text.extend_from_slice(publish.subject);
        }
        (plan.subject_len, plan.is_received) = (plan.text.len(), false);
        if plan.subject_len > 0 {
            let reply = plan.push_text(publish.reply.unwrap_or_default());
            plan.add_requests(
                parts,
                account,
                [0..reply.start, reply.clone()],
                (0, true, true),
            );
            // Only the streams have links, and they pass a request on with its true header.
            if let Some(import) = parts
                .cx
                .config
                .accounts
                .api_of_system(account, plan.subject())
                && !parts.connections[key].is_link()
            {
                plan.divert(import, account, reply);
            }
            let shard = reply_shard(parts, plan.subject());
            let arrival = || self.measurements.arrival(account.id(), plan.subject());
            let step = shard
                .map(Step::Reply)
                .or_else(|| arrival().map(Step::Measurement));
            plan.steps.extend(step);
        }
        let may_be_refused = is_reserved_subject(plan.subject(), false);
        let is_restricted = || parts.connections[key].restricts_headers(plan.subject(), publish);
        (is_mapped
            || may_be_refused
            || !plan.steps.is_empty()
            || publish.is_traced()
            || is_restricted())
        .then(|| std::mem::take(plan))
    }

    /// Applies the mappings of a connection's account to the subject from `start` to the end of
    /// `text`. It becomes empty if a mapping drops the message.
    pub(crate) fn map_in_place(
        &mut self,
        parts: &mut Parts,
        key: ConnKey,
        text: &mut Vec<u8>,
        start: usize,
    ) {
        let (subject, mapped, rng) = (&text[start..], &mut self.spare.text, &mut self.rng);
        parts.cx.quota.charge(subject.len() * PATTERN_BYTE_WORK);
        mapped.clear();
        let account = parts
            .cx
            .config
            .accounts
            .get(parts.connections[key].account());
        if account.is_some_and(|it| it.map(subject, |n| rng.below(n), mapped)) {
            text.truncate(start);
            text.extend_from_slice(mapped);
        }
    }

    /// Returns the plan that a connection has [interrupted](Self::interrupt).
    pub(crate) fn resume(&mut self, parts: &mut Parts, key: ConnKey) -> Option<ImportPlan> {
        std::mem::take(&mut parts.connections[key].has_import_plan)
            .then(|| self.unfinished.remove(&key))?
    }

    /// Keeps the plan of a connection that must wait.
    pub(crate) fn interrupt(&mut self, parts: &mut Parts, key: ConnKey, plan: ImportPlan) {
        if parts.connections[key].is_open() {
            parts.connections[key].has_import_plan = true;
            self.unfinished.insert(key, plan);
        }
    }

    /// Ends what the imports that `accounts` lacks have opened.
    ///
    /// # Cost
    /// Visits the steps of the connections that wait. An open request is checked at its next use.
    pub(crate) fn follow_accounts(&mut self, accounts: &Accounts) {
        self.replies.begin_generation();
        for plan in self.unfinished.values_mut() {
            plan.steps.retain(|step| match step {
                Step::Request(hop) => accounts.still_imports(hop.importer.id(), &hop.import),
                Step::Reply(_) | Step::Measurement(_) => true,
            });
        }
    }

    /// Ends a plan, and keeps its buffers.
    pub(crate) fn finish(&mut self, mut plan: ImportPlan) {
        plan.steps.clear();
        plan.trace = None;
        if plan.text.capacity() <= BUFFER_BYTES_KEPT {
            self.spare = plan;
        }
    }

    /// Runs the next step of the plan of `publish`. Returns `false` if none was left.
    ///
    /// # Errors
    /// Returns what the step must wait for.
    pub(crate) fn run_step(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        (key, publish): (ConnKey, &Publish<'_>),
        plan: &mut ImportPlan,
    ) -> Result<bool, Blocked> {
        if !plan.steps.is_empty() {
            // Any step can cause a latency report.
            parts.peers.reserve_own(&parts.cx)?;
        }
        let (Some(step), text_len) = (plan.steps.pop(), plan.text.len()) else {
            return Ok(false);
        };
        let result = match &step {
            Step::Request(hop) => {
                self.send_request(deliveries, parts, edge, (key, publish), plan, hop)
            }
            Step::Reply(_) | Step::Measurement(_) if plan.trace.is_some_and(TraceId::is_only) => {
                Ok(false)
            }
            Step::Reply(shard) => self.send_reply(
                deliveries,
                parts,
                edge,
                (key, publish),
                plan.subject(),
                *shard,
            ),
            Step::Measurement(arrival) => {
                self.measure_for_server(parts, edge, (key, plan.subject()), *arrival);
                Ok(false)
            }
        };
        parts.cx.charge_interest(&mut parts.interest);
        self.trim_buffers();
        if result.is_err() {
            plan.steps.push(step);
            plan.text.truncate(text_len);
        }
        plan.is_received |= result?;
        Ok(true)
    }

    /// Sends a reply to the shard of its request. Returns whether it counts as received. As in
    /// nats-server, it does even if it is late.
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
            is_from_stream: publish.reply.and_then(split_stream_reply).is_some(),
            ..Envelope::plain(
                publisher.account(),
                origin,
                subject,
                tail,
                publish.body.len(),
            )
        };
        let others = ShardSet::one(shard) & parts.peers.others();
        deliveries.reserve(parts, edge, source, Receivers::Shards(others))?;
        if asks_for_measurement(subject) {
            self.measure_for_shard(parts, edge, (key, subject), shard);
        }
        match others.is_empty() {
            true => self.answer(deliveries, parts, edge, source, &message)?,
            false => parts
                .peers
                .push_detour(&mut parts.cx, shard, Detour::Reply, &message),
        }
        if parts.peers.has_full_batch() {
            send_batches(parts, edge);
        }
        let account = parts.cx.config.accounts.get(message.account);
        Ok(account.is_some_and(|it| it.answers_imports()))
    }

    /// Delivers a request in the account of its exporter. Returns whether it has receivers there.
    #[inline(never)]
    fn send_request(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        (key, publish): (ConnKey, &Publish<'_>),
        plan: &mut ImportPlan,
        hop: &Hop,
    ) -> Result<bool, Blocked> {
        parts
            .cx
            .quota
            .charge(IMPORT_WORK + hop.subject.len() * PATTERN_BYTE_WORK);
        let accounts = &parts.cx.config.accounts;
        // A reload can have removed the exporter since the plan began.
        let Some(exporter) = accounts.get(hop.import.exporter).cloned() else {
            return Ok(false);
        };
        let Some(subject) = self.translate(plan, hop, &exporter) else {
            return Ok(false);
        };
        let source = Source::Conn(parts.connections[key].id());
        let (account, text) = (exporter.id(), &plan.text[subject.clone()]);
        if is_jetstream_command(text) && is_response_on_alias(parts, (key, publish), plan, hop) {
            return Ok(false);
        }
        let found = deliveries.find_own_receivers(parts, source, account, text)?;
        deliveries.reserve(parts, edge, source, found)?;
        let is_received = has_receivers(parts, found);
        let mut trace = None;
        if let Some(id) = plan.trace {
            trace = hop.cross(deliveries, parts, edge, id, &plan.text[hop.subject.clone()]);
            if id.is_only() && trace.is_none() {
                return Ok(true);
            }
        }
        let accounts = &parts.cx.config.accounts;
        let is_imported = || accounts.services(&exporter, text).next().is_some();
        let goes_on = hop.depth + 1 < SERVICE_CHAIN_MAX && is_imported();
        let (headers, payload) = publish
            .body
            .split_at(publish.headers.map_or(0, |it| it.len));
        let is_real = !trace.is_some_and(TraceId::is_only);
        let (tracking, is_in_fast_batch) =
            self.describe_requester(parts, edge, (key, publish), (hop, text), is_real);
        if let Some(origin) = trace.and_then(|id| deliveries.traces().account(id)) {
            self.redirect_reports(parts, &hop.import, origin, headers);
        }
        let may_be_answered = is_received || goes_on;
        let origin = (key, hop, is_in_fast_batch);
        let reply = self.remember(parts, edge, plan, origin, tracking, may_be_answered);
        if goes_on {
            let subjects = [subject.clone(), reply.clone()];
            let chain = (hop.depth + 1, hop.shares, trace.is_some());
            plan.add_requests(parts, &exporter, subjects, chain);
        }
        if is_received {
            let subjects = [&plan.text[subject], &plan.text[reply]];
            let mut message = self.request(parts, (key, account), subjects, payload);
            if let Some(id) = trace {
                deliveries.traces().add_delivery(id, &mut message);
            }
            let work = message.tail.len() + headers.len() * PATTERN_BYTE_WORK;
            parts.cx.quota.charge(work);
            deliveries.deliver(parts, edge, found, message, &mut Single(source));
        }
        Ok(is_received)
    }

    /// Writes the headers of a request on `subject` to their buffer, with details of its client.
    /// Returns the measurement of its latency, and whether it is part of a fast batch.
    #[inline(always)]
    fn describe_requester(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        (key, publish): (ConnKey, &Publish<'_>),
        (hop, subject): (&Hop, &[u8]),
        may_be_measured: bool,
    ) -> (Option<Box<Tracking>>, bool) {
        let (headers, payload) = publish
            .body
            .split_at(publish.headers.map_or(0, |it| it.len));
        let chain = (hop.depth > 0).then(|| &**hop.importer.name());
        let letters = subject
            .starts_with(CONSUMER_REQUESTS)
            .then(|| permitted_letters(parts, key, payload));
        let marked = (parts.connections).translated_headers(&mut parts.cx, key, subject, publish);
        let headers = marked.as_deref().unwrap_or(headers);
        let is_imported = |_, it: &[u8]| hop.import.reaches(it);
        let within = (!headers.is_empty()).then(|| without_foreign_schedule(headers, is_imported));
        let headers = within
            .as_ref()
            .and_then(Option::as_deref)
            .unwrap_or(headers);
        let mut info = RequestInfo::new(parts, edge, key, chain, hop.shares);
        info.may_publish = letters.as_ref().and_then(Option::as_deref);
        let is_in_fast_batch = info.note_reply(publish.reply.unwrap_or_default());
        let tracking = Tracking::sample(&hop.import, &info, headers, &mut self.rng, parts.cx.now)
            .filter(|_| may_be_measured);
        self.headers.clear();
        write_request(&mut self.headers, headers, &info);
        if tracking.is_some() {
            parts.connections.measure_rtt(&mut parts.cx, key);
        }
        (tracking, is_in_fast_batch)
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
            is_imported: true,
            ..Envelope::plain(account, Origin { shard, conn }, subject, tail, body_len)
        }
    }

    /// Adds the subject of a request in the exporter's account to the text of the plan. Returns
    /// `None` if it would be invalid, or if a mapping drops the request.
    fn translate(
        &mut self,
        plan: &mut ImportPlan,
        hop: &Hop,
        exporter: &Account,
    ) -> Option<Range<usize>> {
        let (subject, start) = (&mut self.tail, plan.text.len());
        subject.clear();
        if !hop.import.translate(
            &plan.text[hop.subject.clone()],
            hop.importer.name(),
            subject,
        ) {
            return None;
        }
        if !exporter.map(subject, |n| self.rng.below(n), &mut plan.text) {
            plan.text.extend_from_slice(subject);
        }
        Some(start..plan.text.len()).filter(|range| !range.is_empty())
    }

    /// Remembers a request that `may_be_answered`, and adds its new reply subject to the text of
    /// the plan. The result is empty if no reply can come.
    fn remember(
        &mut self,
        parts: &mut Parts,
        edge: &impl Edge,
        plan: &mut ImportPlan,
        (requester, hop, is_in_fast_batch): (ConnKey, &Hop, bool),
        tracking: Option<Box<Tracking>>,
        may_be_answered: bool,
    ) -> Range<usize> {
        let start = plan.text.len();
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
        let is_measured = tracking.as_ref().is_some_and(|it| it.lacks_responder());
        let lifetime = match is_in_fast_batch {
            true => hop.import.threshold.min(FAST_BATCH_REPLY_TIME),
            false => hop.import.threshold,
        };
        let request = Request {
            import: Arc::clone(&hop.import),
            checked: self.replies.generation().into(),
            responder: hop.import.exporter,
            requester: Some(requester),
            reply: plan.text[hop.reply.clone()].into(),
            expires: parts.cx.now + lifetime,
            tracking,
        };
        self.add_request(parts, hop.importer.id(), request, &mut plan.text);
        if is_measured {
            push_mark(&parts.cx.config.accounts, &mut plan.text);
        }
        start..plan.text.len()
    }
}

/// Returns whether the client `key` only responds to a request, on a subject that `hop` imports
/// under a name outside of JetStream.
///
/// The requester has chosen that subject. If the import led to JetStream, the requester could make
/// the responder change streams that neither may change by itself. Source: nats-server 2.15.
fn is_response_on_alias(
    parts: &Parts,
    (key, publish): (ConnKey, &Publish<'_>),
    plan: &ImportPlan,
    hop: &Hop,
) -> bool {
    let (subject, publisher) = (plan.subject(), &parts.connections[key]);
    !is_jetstream_command(&plan.text[hop.subject.clone()])
        && (is_service_reply(subject)
            || !publisher.may_always_publish(subject)
            || publisher.is_link() && !is_link_request(publish.reply))
}

/// Returns whether the message of a link with this reply subject is a request to the API. The
/// subjects of its other messages are chosen by clients.
fn is_link_request(reply: Option<&[u8]>) -> bool {
    reply.is_some_and(|reply| reply.starts_with(b"$JSC."))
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
