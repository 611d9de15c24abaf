//! Admits the messages of a leaf connection.
//!
//! Unlike those of a client, its permissions apply before a mapping, because the other server
//! filters with the same lists. It may use most reserved reply subjects, and gets no status 503.

use super::Handled;
use super::translated::{begin_trace, conclude, run_steps};
use crate::client::CloseReason;
use crate::engine::Edge;
use crate::engine::connections::{Connection, Farewell};
use crate::engine::deliver::{
    Blocked, Deliveries, Outcome, Passage, Relay, Relayed, may_get_reports,
};
use crate::engine::imports::{self, ImportPlan, Imports};
use crate::engine::leaves::{fits_with_room, words_bytes_max};
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::engine::peers::TraceId;
use crate::engine::refs::Source;
use crate::engine::schedule::prices::OPERATION_BYTE_WORK;
use crate::engine::servers::{remember_wrapping, takes_wrapping};
use crate::engine::snapshot::DropReason;
use crate::interest::ConnKey;
use crate::leaf::{ALL_OF_API, Border, is_exempt_in_go, may_be_reply, stays_local};
use crate::link::denials::Power;
use crate::permissions::Permissions;
use crate::permissions::copies::{RESERVED_PREFIX, is_copy};
use crate::proto::Publish;
use crate::proto::leaf::parse_leaf_message;
use crate::proto::mqtt::held_subject;
use crate::proto::route::{Recipients, RouteLimits, RoutedMessage, split_stream_reply};
use crate::proto::server_headers::{bind_to_account, with_trace, without_trace};
use crate::proto::trace::{self, Trace};
use crate::subject::{
    covers, is_jetstream_api, is_reserved_subject, is_service_reply, unwrap_gateway_reply,
};

/// Parser limits for a leaf that has not logged in. Its CONNECT can have a JWT and a deny list.
pub(super) const LIMITS_BEFORE_LOGIN: RouteLimits = RouteLimits {
    line_bytes_max: 32 * 1024,
    message_bytes_max: 0,
};

/// What the messages of one leaf connection work with.
pub(super) struct Arrival<'a> {
    imports: &'a mut Imports,
    deliveries: &'a mut Deliveries,
    relay: &'a mut Relay,
    key: ConnKey,
    /// Whether the connection is in the system account.
    is_system: bool,
    /// Largest body that is delivered, in bytes.
    body_bytes_max: usize,
    /// Whether the other server may exceed that with what it has added itself.
    has_room: bool,
    /// Longest line of a message that is delivered, in bytes.
    line_bytes_max: usize,
}

impl<'a> Arrival<'a> {
    /// Prepares for the messages of `key`. Returns `None` if the connection is not established.
    #[inline]
    pub(super) fn new(
        imports: &'a mut Imports,
        deliveries: &'a mut Deliveries,
        relay: &'a mut Relay,
        parts: &Parts,
        key: ConnKey,
    ) -> Option<Self> {
        let wire = parts.connections.wires().get(key)?;
        let config = &parts.cx.config;
        let connection = &parts.connections[key];
        // A hub does not know the limit of its leaf.
        let own = connection.payload_bytes_max(&config.limits);
        let has_room = wire.has_via && own == config.limits.payload_bytes_max;
        let limit = usize::try_from(own).ok();
        Some(Arrival {
            imports,
            deliveries,
            relay,
            key,
            is_system: config
                .accounts
                .system()
                .is_some_and(|it| it.id() == connection.account()),
            has_room,
            line_bytes_max: words_bytes_max(config),
            body_bytes_max: limit
                .filter(|_| !connection.peer.is_dialled())
                .unwrap_or(usize::MAX),
        })
    }

    /// Handles the canonical messages at the start of `input`, until one has a consequence or the
    /// share ends. Returns `None` if there is none.
    #[inline(always)]
    pub(super) fn handle_canonical(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        input: &[u8],
        limits: &RouteLimits,
    ) -> Option<Handled> {
        let is_translated = parts.connections[self.key].is_translated();
        let mut at = 0;
        while let Some((routed, len)) = parse_leaf_message(&input[at..], limits) {
            let op = &input[at..at + len];
            let is_ordinary = !is_translated
                && routed.headers_len.is_none()
                && !(parts.connections[self.key].client.has_denials
                    && may_concern_streams(&routed))
                && self.fits(&routed, len)
                && !imports::is_special(routed.subject)
                && routed
                    .reply
                    .is_none_or(|it| unwrap_gateway_reply(it).is_none() && !is_jetstream_api(it))
                && parts.connections[self.key].may_publish(routed.subject, parts.cx.now);
            let handled = match is_ordinary {
                true => self.handle_admitted(parts, edge, &routed, (op, len)),
                false => self.handle_any(parts, edge, routed, op),
            };
            match handled {
                Handled::Plain(len)
                    if !parts.cx.quota.is_spent(edge)
                        && !parts.connections.output().has_large() =>
                {
                    at += len
                }
                Handled::Plain(len) | Handled::Done(len) => return Some(Handled::Done(at + len)),
                _ if at == 0 => return Some(handled),
                _ => break,
            }
        }
        (at > 0).then_some(Handled::Done(at))
    }

    /// Handles a message that may be refused, changed, mapped or imported.
    #[inline(never)]
    pub(super) fn handle_any(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        routed: RoutedMessage<'_>,
        op: &[u8],
    ) -> Handled {
        let (key, len) = (self.key, op.len());
        if let Err(full) = self.remember_reply(parts, edge, &routed, len) {
            return Handled::Blocked(full.into());
        }
        let resumed = self.imports.resume(parts, key);
        if resumed.is_none() && !self.admit(parts, &routed, len) {
            let bytes = routed.body.len() as u64;
            parts.connections[key].count_received(&mut parts.cx, routed.subject, 1, bytes);
            parts.cx.quota.charge(len);
            return Handled::Done(len);
        }
        let headers = &routed.body[..routed.headers_len.unwrap_or(0)];
        let mut accepted = None;
        if routed.as_publish().is_traced() {
            accepted = Trace::of_server(headers).filter(|trace| match &resumed {
                Some(plan) => plan.trace.is_some(),
                // A message that is passed on for a queue group has been traced on its way.
                None => routed.via.is_none() && self.may_trace(parts, trace.destination),
            });
            if accepted.is_none() && trace::is_only_traced(headers) {
                return Handled::Done(len);
            }
        }
        let (is_traced, mut body) = (accepted.is_some(), Vec::new());
        let (mut routed, op) = match self.own_headers(parts, headers, accepted) {
            Some(headers) => {
                parts.cx.quota.charge(routed.body.len());
                (routed.with_headers(&headers, &mut body), &[][..])
            }
            None => (routed, op),
        };
        // No client may publish to the wrapped subject.
        if let Some(reply) = routed.reply.and_then(unwrap_gateway_reply) {
            routed.reply = Some(reply);
            routed.tail = None;
        }
        if let Some(via) = &mut routed.via {
            via.request = 0;
            via.forwards = via.forwards.max(1);
            // Mappings and imports have got another copy.
            return match is_reserved_subject(routed.subject, self.is_system) {
                true => Handled::Done(len),
                false => self.with_restrictions(
                    parts,
                    &routed,
                    (routed.subject, op),
                    |this, parts, routed, op| this.handle_admitted(parts, edge, routed, (op, len)),
                ),
            };
        }
        let publish = routed.as_publish();
        let may_need_plan = is_traced || may_need_plan(&parts.connections[key], &publish);
        let begin = || may_need_plan.then(|| self.imports.begin(parts, key, &publish))?;
        let Some(mut plan) = resumed.or_else(begin) else {
            return self.handle_admitted(parts, edge, &routed, (op, len));
        };
        if is_traced && plan.trace.is_none() {
            begin_trace(self.deliveries, parts, edge, (key, &publish), &mut plan);
        }
        let result = self.run_plan(parts, edge, &routed, op, &mut plan);
        let owners = (&mut *self.imports, &mut *self.deliveries);
        conclude(owners, parts, edge, (key, len), plan, result)
    }

    /// Lets the answer to a request of a hub get the wrapping of its reply subject back.
    #[inline]
    fn remember_reply(
        &self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        routed: &RoutedMessage<'_>,
        len: usize,
    ) -> Result<(), FullLane> {
        if let Some(wrapped) = routed.reply
            && let Some(plain) = unwrap_gateway_reply(wrapped)
            && self.fits(routed, len)
            && parts.connections[self.key].peer.is_dialled()
            // The interest in acknowledgements is older than their deliveries.
            && !plain.starts_with(b"$JS.")
            && let place = (self.key, parts.connections[self.key].account())
            && takes_wrapping(parts, place, plain)
        {
            return remember_wrapping(parts, edge, place, [plain, wrapped]);
        }
        Ok(())
    }

    /// Returns whether this server reports to `destination`. If not, the message goes on without
    /// its trace, because the publisher could not know.
    #[cold]
    fn may_trace(&self, parts: &Parts, destination: &[u8]) -> bool {
        let account = parts.connections[self.key].account();
        parts.peers.has_own_room()
            && may_get_reports(parts, self.key, destination)
            && !stays_local(destination, Border::of(&parts.cx.config.accounts, account))
    }

    /// Returns whether a message is within the limits. Its operation has `len` bytes.
    #[inline(always)]
    fn fits(&self, routed: &RoutedMessage<'_>, len: usize) -> bool {
        (routed.body.len() <= self.body_bytes_max
            || self.has_room && fits_with_room(routed, self.body_bytes_max))
            && len - routed.body.len() <= self.line_bytes_max
    }

    /// Returns whether a message may be delivered. A leaf that ignores its permissions is closed.
    fn admit(&self, parts: &mut Parts, routed: &RoutedMessage<'_>, len: usize) -> bool {
        let Parts {
            cx, connections, ..
        } = parts;
        let subject = routed.subject;
        let border = Border::of(&cx.config.accounts, connections[self.key].account());
        if stays_local(subject, border)
            && !(covers(ALL_OF_API, subject)
                && border.takes_requests(connections[self.key].peer.is_dialled()))
        {
            return false;
        }
        if !self.fits(routed, len) {
            connections.count_oversized(cx, self.key, subject);
            return false;
        }
        // The answer of a service would be a request with the rights of that service. A second
        // wrapping could hide that, because the next server removes it.
        let reply = (routed.reply).map(|it| unwrap_gateway_reply(it).unwrap_or(it));
        if reply.is_some_and(|it| is_jetstream_api(it) || unwrap_gateway_reply(it).is_some()) {
            connections.count_drop(cx, self.key, DropReason::Forbidden, 1, subject);
            return false;
        }
        if (connections[self.key].permissions())
            .is_some_and(|it| hides_denied_subject(it, routed, reply))
        {
            cx.stats.denied_publishes += 1;
            return false;
        }
        let connection = &mut connections[self.key];
        let is_allowed = match connection.permissions() {
            Some(it) if subject.starts_with(RESERVED_PREFIX) => it.leaf_may_publish(subject),
            _ => is_service_reply(subject) || connection.may_publish(subject, cx.now),
        };
        if !is_allowed
            && (is_exempt_in_go(subject)
                || is_copy(subject)
                || connection
                    .permissions()
                    .is_some_and(|it| may_be_reply(it, subject)))
        {
            // The leaf could not know.
            cx.stats.denied_publishes += 1;
        } else if !is_allowed && !connection.peer.is_dialled() {
            connections.refuse_publish(cx, self.key, subject, None);
            connections.end(
                cx,
                self.key,
                CloseReason::ProtocolViolation,
                Farewell::Linger,
            );
        }
        is_allowed
    }

    /// Returns `headers` with only the accepted `trace`, and with the account of the connection as
    /// any requester. Only the system account may speak for other accounts. Returns `None` if
    /// nothing changes.
    fn own_headers(
        &self,
        parts: &mut Parts,
        headers: &[u8],
        trace: Option<Trace<'_>>,
    ) -> Option<Vec<u8>> {
        if headers.is_empty() {
            return None;
        }
        parts.cx.quota.charge(headers.len() * OPERATION_BYTE_WORK);
        let changed = match trace {
            Some(trace) => Some(with_trace(headers, trace)),
            None => without_trace(headers),
        };
        let account = parts.connections[self.key].home();
        let bound = account
            .filter(|_| !self.is_system)
            .and_then(|it| bind_to_account(changed.as_deref().unwrap_or(headers), it.name()));
        bound.or(changed)
    }

    /// Runs the steps of a plan, and then delivers the message in its own account. Returns `false`
    /// if the connection must wait, or if the budget is spent first.
    fn run_plan(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        routed: &RoutedMessage<'_>,
        op: &[u8],
        plan: &mut ImportPlan,
    ) -> Result<bool, Blocked> {
        if is_reserved_subject(plan.subject(), self.is_system) {
            return Ok(true);
        }
        let owners = (&mut *self.imports, &mut *self.deliveries);
        if !run_steps(owners, parts, edge, (self.key, &routed.as_publish()), plan)? {
            return Ok(false);
        }
        let subject = plan.subject();
        let names_no_group =
            matches!(routed.recipients, Recipients::Interest { queues, .. } if queues.is_empty());
        let is_for_all_groups = names_no_group && subject != routed.subject;
        self.with_restrictions(parts, routed, (subject, op), |this, parts, routed, op| {
            this.deliver(parts, edge, routed, op, (is_for_all_groups, plan.trace))
        })?;
        Ok(true)
    }

    /// Calls `deliver` with a message that goes to `subject`, and with its operation. Permissions
    /// can first change its headers.
    #[inline]
    fn with_restrictions<T>(
        &mut self,
        parts: &mut Parts,
        routed: &RoutedMessage<'_>,
        (subject, op): (&[u8], &[u8]),
        deliver: impl FnOnce(&mut Self, &mut Parts, &RoutedMessage<'_>, &[u8]) -> T,
    ) -> T {
        let (key, publish) = (self.key, routed.as_publish());
        let routed = &RoutedMessage { subject, ..*routed };
        match (parts.connections).translated_headers(&mut parts.cx, key, subject, &publish) {
            Some(headers) => deliver(
                self,
                parts,
                &routed.with_headers(&headers, &mut Vec::new()),
                &[],
            ),
            None => deliver(self, parts, routed, op),
        }
    }

    /// Handles a message that needs no plan. Its operation had `len` bytes.
    #[inline(always)]
    fn handle_admitted(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        routed: &RoutedMessage<'_>,
        (op, len): (&[u8], usize),
    ) -> Handled {
        match self.deliver(parts, edge, routed, op, (false, None)) {
            Ok(Outcome::Plain) => Handled::Plain(len),
            Ok(Outcome::Settled) => Handled::Done(len),
            Err(blocked) => {
                parts.connections[self.key].allow_again(routed.subject);
                Handled::Blocked(blocked)
            }
        }
    }

    /// Delivers an admitted message in the account of its connection.
    #[inline(always)]
    fn deliver(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        routed: &RoutedMessage<'_>,
        op: &[u8],
        (is_for_all_groups, trace): (bool, Option<TraceId>),
    ) -> Result<Outcome, Blocked> {
        let connection = &parts.connections[self.key];
        let conn = connection.id();
        let account = connection.account();
        let found =
            self.deliveries
                .find_receivers(parts, Source::Conn(conn), account, routed.subject)?;
        self.deliveries
            .reserve(parts, edge, Source::Conn(conn), found)?;
        parts.connections[self.key].count_received(
            &mut parts.cx,
            routed.subject,
            1,
            routed.body.len() as u64,
        );
        parts.cx.charge_interest(&mut parts.interest);
        let relayed = Relayed {
            is_from_outside: true,
            late_fence: None,
            conn,
            account,
            routed,
            op,
            is_imported: false,
            is_for_all_groups,
            requester: None,
            passage: Passage::NONE,
            trace,
        };
        Ok(self
            .relay
            .deliver(self.deliveries, parts, edge, found, relayed))
    }
}

/// Returns whether a message of `leaf` can need an [`ImportPlan`], apart from a trace.
#[inline]
fn may_need_plan(leaf: &Connection, publish: &Publish<'_>) -> bool {
    leaf.is_translated()
        || imports::is_special(publish.subject)
        || leaf.restricts_headers(publish.subject, publish)
}

/// Returns whether a message without headers can be a delivery, or a request to JetStream.
#[inline(never)]
fn may_concern_streams(routed: &RoutedMessage<'_>) -> bool {
    routed.reply.is_some() || Power::of(routed.subject, routed.body).is_some()
}

/// Returns whether the own subject of a message is denied, although it travels on another one. The
/// other server may not know that. `reply` has no wrapping.
fn hides_denied_subject(
    lists: &Permissions,
    routed: &RoutedMessage<'_>,
    reply: Option<&[u8]>,
) -> bool {
    let headers = &routed.body[..routed.headers_len.unwrap_or(0)];
    let stored = reply.and_then(split_stream_reply).map(|it| it.1);
    let is_denied = |subject| lists.denies_publishing(subject);
    stored.is_some_and(is_denied)
        || held_subject(stored.unwrap_or(routed.subject), headers).is_some_and(is_denied)
}
