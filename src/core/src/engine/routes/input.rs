//! Handles the protocol operations received from other servers.

use std::sync::Arc;

use super::session::Stage;
use super::{Engine, interest_sid};
use crate::auth::Refusal;
use crate::client::CloseReason;
use crate::engine::amounts::{QUOTED_BYTE_WORK, SUBSCRIPTION_WORK};
use crate::engine::connection::LoginGate;
use crate::engine::flow::{Flow, Wait};
use crate::engine::input::{Rest, may_be_complete};
use crate::engine::{Edge, Level, Limits};
use crate::interest::ConnKey;
use crate::permissions::DeliveryFilter;
use crate::proto::route::{
    GLOBAL_ACCOUNT, ParsedRoute, RouteLimits, RouteOp, parse_pinned, parse_route,
};
use crate::proto::{ProtocolError, encode};
use crate::quote::Quoted;
use crate::subject::is_valid_subscription;

/// Length of a protocol line that a peer server may send, as a multiple of `max_control_line`. The
/// line of a message also names its queue groups. Source: nats-server 2.14.
const LINE_MULTIPLE: usize = 16;
/// Parser limits for an authenticated peer server if the options need no higher ones. They are
/// generous, because the peer's INFO can list many addresses and it has its own `max_payload`.
const LIMITS_MIN: RouteLimits = RouteLimits {
    line_bytes_max: 64 * 1024,
    message_bytes_max: 64 * 1024 * 1024 + ADDED_HEADER_BYTES_MAX,
};
/// Room for the headers that a nats-server adds to the message of a client, in bytes.
const ADDED_HEADER_BYTES_MAX: usize = 64 * 1024;
/// Parser limits for a peer server that has not authenticated yet.
const LIMITS_BEFORE_LOGIN: RouteLimits = RouteLimits {
    line_bytes_max: 4 * 1024,
    message_bytes_max: 0,
};
/// Maximum number of members that are tracked for one queue group on a route.
const GROUP_MEMBERS_MAX: u32 = 4096;
/// Maximum bytes of subjects and group names stored per queue group on a route.
///
/// Groups with very long strings are tracked with fewer members, so that a single line from a peer
/// cannot consume hundreds of megabytes.
const GROUP_TEXT_BYTES_MAX: u32 = 1024 * 1024;

/// Returns the parser limits for an authenticated peer server. It may send everything that a server
/// with the options `limits` accepts from its clients.
fn route_limits(limits: &Limits) -> RouteLimits {
    let line_bytes_max = limits.control_line_bytes_max.saturating_mul(LINE_MULTIPLE);
    // Without a limit, a payload can have the largest size that `max_payload` can be set to.
    let payload_bytes_max = usize::try_from(limits.payload_bytes_max).unwrap_or(i32::MAX as usize);
    RouteLimits {
        line_bytes_max: line_bytes_max.max(LIMITS_MIN.line_bytes_max),
        message_bytes_max: (payload_bytes_max + ADDED_HEADER_BYTES_MAX)
            .max(LIMITS_MIN.message_bytes_max),
    }
}

impl Engine {
    /// Processes all complete operations in a peer server's `input` and buffers the remainder.
    pub(in crate::engine) fn handle_route_input(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) {
        let now = self.now;
        if let Some(session) = self.route_session(key) {
            session.last_input = now;
        }
        let Some(connection) = self.connections.find(key) else {
            return;
        };
        let mut rest = Rest {
            at: 0,
            needed: connection.input_needed,
            has_backlog: false,
        };
        if may_be_complete(input.len(), rest.needed) {
            rest.needed = 0;
            if !self.handle_route_operations(edge, key, input, &mut rest) {
                return;
            }
        }
        self.keep_rest(key, input, &rest);
    }

    /// Handles operations until `input` contains no complete operation or the connection is paused.
    /// Returns `false` if the connection has ended.
    fn handle_route_operations(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
        rest: &mut Rest,
    ) -> bool {
        let limits_after_login = route_limits(&self.config.limits);
        while rest.at < input.len() {
            let unhandled = &input[rest.at..];
            let has_login = self.has_route_login(key);
            if !has_login && !matches!(unhandled[0], b'C' | b'c') {
                self.refuse_login(edge, key, &Refusal::default());
                return false;
            }
            let limits = if has_login {
                &limits_after_login
            } else {
                &LIMITS_BEFORE_LOGIN
            };
            let parsed = if self.route_session(key).is_some_and(|s| s.is_pinned) {
                parse_pinned(unhandled, limits)
            } else {
                parse_route(unhandled, limits)
            };
            let (len, flow) = match parsed {
                Ok(ParsedRoute::Op(op, len)) => {
                    let flow = self.handle_route_op(edge, key, &op, &unhandled[..len]);
                    // An operation that waits is handled again later.
                    if self.config.trace && !matches!(flow, Flow::Wait(_)) {
                        self.trace_route_op(key, &op, &unhandled[..len]);
                    }
                    (len, flow)
                }
                Ok(ParsedRoute::More) => break,
                Ok(ParsedRoute::Body(needed)) => {
                    rest.needed = needed;
                    break;
                }
                Err(error) => {
                    self.end_with_parse_error(edge, key, &error);
                    return false;
                }
            };
            if let Flow::Wait(wait) = flow {
                if let Wait::Room { shard, lane } = wait {
                    self.wait_for_room(key, shard, lane, rest.at > 0);
                }
                rest.has_backlog = true;
                break;
            }
            rest.at += len;
            self.flush_large(edge);
            if flow == Flow::Closed || !self.is_open(key) {
                return false;
            }
            if flow == Flow::Pause || self.budget.is_used_up() {
                rest.has_backlog = rest.at < input.len();
                break;
            }
        }
        true
    }

    /// Returns whether a peer server has authenticated or does not need to. Peers on outbound
    /// connections do not send credentials.
    fn has_route_login(&self, key: ConnKey) -> bool {
        let connection = self.connections.find(key);
        connection.is_some_and(|connection| connection.gate == LoginGate::Open)
    }

    /// Handles the operation `op`, which was parsed from `bytes`.
    fn handle_route_op(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &RouteOp<'_>,
        bytes: &[u8],
    ) -> Flow {
        match *op {
            RouteOp::Connect(json) => {
                if !self.check_route_connect(edge, key, json) {
                    return Flow::Closed;
                }
                self.handle_connect(edge, key, json)
            }
            RouteOp::Info(json) => self.handle_route_info(edge, key, json),
            RouteOp::Ping => self.answer_route_ping(edge, key),
            RouteOp::Pong => {
                if let Some(connection) = self.connections.find_mut(key) {
                    connection.ping.handle_pong(self.now);
                }
                Flow::Continue
            }
            RouteOp::Error(text) => self.handle_route_error(key, text),
            RouteOp::Ignored => Flow::Continue,
            _ if !self.is_route_registered(key) => {
                // No server sends its interest or messages before INFO.
                let text = ProtocolError::AuthorizationViolation.wire_text();
                self.end_with_error(edge, key, text, CloseReason::ProtocolViolation);
                Flow::Closed
            }
            RouteOp::Message(ref message) => self.handle_routed_message(edge, key, message, bytes),
            RouteOp::Subscribe { subject, queue, .. } if !self.may_export(subject, queue) => {
                Flow::Continue
            }
            RouteOp::Subscribe {
                subject,
                queue,
                sid,
            } => self.add_route_interest(edge, key, subject, queue, sid),
            RouteOp::Unsubscribe { sid } => {
                self.remove_route_interest(key, sid);
                Flow::Continue
            }
            RouteOp::AddInterest {
                origin,
                account,
                subject,
                queue,
            } => self.announce_route_interest(edge, key, [origin, account, subject], queue),
            RouteOp::RemoveInterest {
                account,
                subject,
                queue,
            } => self.set_route_weight(
                edge,
                key,
                [b"", account, subject],
                (queue.unwrap_or_default(), 0),
            ),
            RouteOp::RemoveLeafInterest(words) => self.remove_leaf_interest(edge, key, words),
        }
    }

    /// Handles `RS+` and `LS+`. `queue` is the name of a group and the number of its members.
    fn announce_route_interest(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        [origin, account, subject]: [&[u8]; 3],
        queue: Option<(&[u8], u32)>,
    ) -> Flow {
        if !self.may_export(subject, queue.map(|(name, _)| name)) {
            return Flow::Continue;
        }
        let is_apart = !origin.is_empty() && self.counts_origins_apart(key);
        let origin = if is_apart { origin } else { &[] };
        let queue = queue.unwrap_or((b"", 1));
        self.set_route_weight(edge, key, [origin, account, subject], queue)
    }

    /// Handles `LS-`. Only the peer's INFO says whether the first of the `words` is the origin.
    fn remove_leaf_interest(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        words: [Option<&[u8]>; 4],
    ) -> Flow {
        let [first, second, third, fourth] = words.map(Option::unwrap_or_default);
        if self.counts_origins_apart(key) {
            self.set_route_weight(edge, key, [first, second, third], (fourth, 0))
        } else {
            self.set_route_weight(edge, key, [b"", first, second], (third, 0))
        }
    }

    /// Returns whether a peer announces the interest of each leaf node cluster apart from that of
    /// its clients. Older servers have one count for all, and may end an `RS+` with `LS-`.
    fn counts_origins_apart(&self, key: ConnKey) -> bool {
        let info = self.routes.as_ref().and_then(|r| r.mesh.info(key));
        info.is_some_and(|info| info.lnocu || info.ln)
    }

    fn answer_route_ping(&mut self, edge: &mut impl Edge, key: ConnKey) -> Flow {
        // K3: the PONG confirms that earlier messages of clients have been sent.
        self.receive_visible(edge);
        self.trace_route_ping(key);
        self.enqueue(key, encode::PONG);
        Flow::Continue
    }

    /// Returns whether the export permissions allow a peer server's subscription. Invalid subjects
    /// pass this check and are reported elsewhere.
    pub(super) fn may_export(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        let cluster = self.config.cluster.as_ref();
        let export = cluster.and_then(|cluster| cluster.export.as_deref());
        export.is_none_or(|export| {
            !is_valid_subscription(subject) || export.may_subscribe(subject, queue)
        })
    }

    /// Returns the filter that keeps denied subjects from reaching a peer server's wildcard
    /// subscription.
    pub(super) fn export_filter(
        &self,
        subject: &[u8],
        queue: Option<&[u8]>,
    ) -> Option<Arc<DeliveryFilter>> {
        let export = self.config.cluster.as_ref()?.export.as_deref()?;
        is_valid_subscription(subject).then(|| export.filter_for(subject, queue))?
    }

    fn is_route_registered(&self, key: ConnKey) -> bool {
        let session = self.routes.as_ref().and_then(|r| r.sessions.get(&key.0));
        session.is_some_and(|session| session.stage == Stage::Registered)
    }

    /// Adds a subscription on behalf of a peer server.
    fn add_route_interest(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        subject: &[u8],
        queue: Option<&[u8]>,
        sid: &[u8],
    ) -> Flow {
        // K1: the other shards must learn about the subscription.
        if self
            .interest
            .needs_announcement(crate::interest::AccountId::DEFAULT, subject, queue)
            && let Some(wait) = self.check_interest_room(edge)
        {
            return wait;
        }
        self.budget.charge(SUBSCRIPTION_WORK);
        let filter = self.export_filter(subject, queue);
        let Some(connection) = self.connections.find_mut(key) else {
            return Flow::Closed;
        };
        connection.last_activity = self.now;
        let added = self.interest.subscribe_filtered(
            crate::interest::AccountId::DEFAULT,
            key,
            &mut connection.subs,
            subject,
            queue,
            sid,
            filter,
        );
        if added.is_err() {
            // A Go server closes a route on which it gets `-ERR`, and announces the subject again.
            let text = format_args!("Ignoring interest in invalid subject {}", Quoted(subject));
            self.log.add(Level::Warn, &connection.peer, text);
            self.budget.charge(subject.len() * QUOTED_BYTE_WORK);
        }
        Flow::Continue
    }

    /// Removes a peer server's subscription. Returns `false` if `sid` is unknown.
    fn remove_route_interest(&mut self, key: ConnKey, sid: &[u8]) -> bool {
        let (Some(connection), Some(id)) =
            (self.connections.find_mut(key), self.interest.find(key, sid))
        else {
            return false;
        };
        connection.last_activity = self.now;
        self.budget.charge(SUBSCRIPTION_WORK);
        self.interest.remove(&mut connection.subs, id);
        true
    }

    /// Sets how many subscriptions a peer server has for a subject and queue group. An empty
    /// `queue` means no group. `origin` is empty, or names a cluster of leaf nodes.
    ///
    /// Each member is stored as a separate subscription, so that members on all servers are equally
    /// likely to be chosen.
    ///
    /// # Cost
    /// Adds or removes at most [`GROUP_MEMBERS_MAX`] subscriptions.
    fn set_route_weight(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        [origin, account, subject]: [&[u8]; 3],
        (queue, weight): (&[u8], u32),
    ) -> Flow {
        // Clients of other accounts do not exchange messages with those of this server.
        if account != GLOBAL_ACCOUNT {
            return Flow::Continue;
        }
        let sid = |number| [origin, &interest_sid(subject, queue, number)].concat();
        // Without a queue group there is one subscription. A server may announce it repeatedly.
        let members_max = match queue {
            b"" => 1,
            _ => (GROUP_TEXT_BYTES_MAX / (origin.len() + subject.len() + queue.len()) as u32)
                .clamp(1, GROUP_MEMBERS_MAX),
        };
        let weight = weight.min(members_max);
        let has = |engine: &Engine, number| engine.interest.find(key, &sid(number)).is_some();
        // The members have consecutive numbers, so their number is found by bisection.
        let (mut known, mut end) = (0, members_max);
        while known < end {
            let middle = known + (end - known) / 2;
            if has(self, middle) {
                known = middle + 1;
            } else {
                end = middle;
            }
        }
        let group = (!queue.is_empty()).then_some(queue);
        for number in known..weight {
            let flow = self.add_route_interest(edge, key, subject, group, &sid(number));
            if flow != Flow::Continue {
                return flow;
            }
            if !has(self, number) {
                // The subject is invalid.
                break;
            }
        }
        for number in weight..known {
            self.remove_route_interest(key, &sid(number));
        }
        Flow::Continue
    }
}
