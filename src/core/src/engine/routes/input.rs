//! Handles the operations of other servers.

use super::Routes;
use super::session::Stage;
use crate::accounts::AccountId;
use crate::client::CloseReason;
use crate::engine::context::Context;
use crate::engine::deliver::{Blocked, Deliveries, Outcome, Passage};
use crate::engine::output::{note_receipt, note_slow_subject, resume_publishers};
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::engine::servers::{
    LIMITS_BEFORE_LOGIN, Learner, Sender, Wanted, add_interest, answer_ping, deliver_message,
    has_line_break, has_wrapping, ignore_message, remove_interest, route_limits, trace,
};
use crate::engine::{Edge, Level};
use crate::interest::ConnKey;
use crate::proto::route::{
    GLOBAL_ACCOUNT, ParsedRoute, Recipients, RouteOp, RoutedMessage, parse_pinned, parse_route,
    parse_routed,
};
use crate::proto::{ParseError, ProtocolError};

impl Routes {
    /// Delivers the canonical messages at the start of the input of a route, until one has a
    /// consequence or the share ends. Returns their length in bytes.
    ///
    /// # Errors
    /// Returns what the first message must wait for.
    #[inline(never)]
    pub(crate) fn relay(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> Result<usize, Blocked> {
        let session = self.session(key);
        session.last_input = parts.cx.now;
        let is_pinned = session.is_pinned;
        if !session.has_fast_path || parts.cx.config.trace {
            return Ok(0);
        }
        let pinned = is_pinned
            .then(|| self.find_account(&parts.cx.config.accounts, key, b""))
            .flatten();
        let (limits, mut at) = (route_limits(&parts.cx.config.limits), 0);
        let has_gateways = parts.cx.config.gateway.is_some();
        while let Some((routed, len)) = parse_routed(&input[at..], is_pinned, &limits) {
            let account = match routed.account() {
                GLOBAL_ACCOUNT => Some(AccountId::DEFAULT),
                _ if is_pinned => pinned,
                name => self.names.find(&parts.cx.config.accounts, name),
            };
            let Some(account) = account else {
                break;
            };
            if has_gateways && has_wrapping(&routed) {
                break;
            }
            let (op, sender) = (&input[at..at + len], self.sender(key, account, None));
            match self.handle_message(deliveries, parts, edge, sender, &routed, op) {
                Ok(Outcome::Plain) if !parts.cx.quota.is_spent(edge) => at += len,
                Ok(_) => return Ok(at + len),
                Err(blocked) if at == 0 => return Err(blocked),
                Err(_) => break,
            }
        }
        Ok(at)
    }

    #[inline(always)]
    fn sender(&self, key: ConnKey, account: AccountId, late_fence: Option<u32>) -> Sender<'static> {
        Sender {
            key,
            account,
            is_counted: !self.names.is_system(account),
            is_from_outside: false,
            late_fence,
            passage: Passage::NONE,
        }
    }

    /// Returns the sender of a message, if its route is registered and its account is known.
    pub(crate) fn sender_of(
        &mut self,
        parts: &Parts,
        key: ConnKey,
        routed: &RoutedMessage<'_>,
    ) -> Option<Sender<'static>> {
        let session = self.session(key);
        let late_fence = session.late_marks.oldest();
        (session.stage == Stage::Registered).then_some(())?;
        let account = self.find_account(&parts.cx.config.accounts, key, routed.account())?;
        Some(self.sender(key, account, late_fence))
    }

    /// Delivers a message of a route. `op` is the whole operation.
    #[inline(always)]
    pub(crate) fn handle_message(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        sender: Sender<'_>,
        routed: &RoutedMessage<'_>,
        op: &[u8],
    ) -> Result<Outcome, Blocked> {
        let is_allowed = |cx: &Context| {
            may_import(cx, routed) || self.replies.matches(sender.account, routed.subject)
        };
        let owners = (&mut self.relay, deliveries);
        deliver_message(owners, parts, edge, sender, (routed, op), is_allowed)
    }

    /// Parses the operation at the start of the input of a route.
    pub(crate) fn parse<'a>(
        &mut self,
        parts: &Parts,
        key: ConnKey,
        input: &'a [u8],
    ) -> Result<ParsedRoute<'a>, ParseError> {
        let limits = match parts.connections[key].has_login() {
            true => route_limits(&parts.cx.config.limits),
            false => LIMITS_BEFORE_LOGIN,
        };
        let session = self.session(key);
        session.last_input = parts.cx.now;
        match session.is_pinned {
            true => parse_pinned(input, &limits),
            false => parse_route(input, &limits),
        }
    }

    /// Handles the operation `op`, which was parsed from `bytes`.
    ///
    /// # Errors
    /// Returns what the operation must wait for.
    pub(crate) fn handle(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &RouteOp<'_>,
        bytes: &[u8],
    ) -> Result<(), Blocked> {
        let session = self.session(key);
        let (is_registered, is_pinned) = (session.stage == Stage::Registered, session.is_pinned);
        let Parts {
            cx, connections, ..
        } = parts;
        match *op {
            RouteOp::Connect(json) => {
                if self.check_connect(parts, key, json)
                    && parts.connections.handle_connect(
                        &mut parts.cx,
                        &mut parts.interest,
                        edge,
                        key,
                        json,
                    )
                {
                    self.finish_connect(parts, key);
                }
            }
            RouteOp::Info(json) => self.handle_info(parts, key, json),
            RouteOp::Ping => {
                cx.log.add(
                    Level::Trace,
                    &connections[key].peer,
                    format_args!("->> [PING]"),
                );
                answer_ping(parts, key);
            }
            RouteOp::Pong => self.handle_pong(parts, key),
            RouteOp::Error(text) => self.handle_error(parts, key, text),
            RouteOp::Okay => note_receipt(parts, key),
            RouteOp::Ignored => {}
            _ if !is_registered => {
                // No server sends its interest or messages before INFO.
                let text = ProtocolError::AuthorizationViolation.wire_text();
                connections.end_with_error(cx, key, text, CloseReason::ProtocolViolation);
            }
            _ if is_pinned && is_of_dialect_one(op) => {}
            RouteOp::SlowSubject { .. } => self.handle_slow_subject(parts, key, op),
            RouteOp::Message(ref routed) if has_line_break(routed) => {
                ignore_message(parts, key, routed)
            }
            RouteOp::Message(ref routed) => match self.sender_of(parts, key, routed) {
                Some(sender) => {
                    self.handle_message(deliveries, parts, edge, sender, routed, bytes)?;
                }
                None => parts.cx.quota.charge(bytes.len()),
            },
            _ => self.change_interest(parts, edge, key, op)?,
        }
        parts.cx.charge_interest(&mut parts.interest);
        if parts.cx.config.trace {
            trace(parts, key, op, bytes);
        }
        Ok(())
    }

    #[inline(never)]
    fn handle_pong(&mut self, parts: &mut Parts, key: ConnKey) {
        parts.connections[key].ping.handle_pong(parts.cx.now);
        self.count_pong(parts, key);
        if self.channels.confirm(key) {
            self.mark_members_changed();
        }
    }

    fn handle_slow_subject(&mut self, parts: &mut Parts, key: ConnKey, op: &RouteOp<'_>) {
        note_receipt(parts, key);
        if let RouteOp::SlowSubject {
            account,
            subject,
            receiver,
            is_slow,
        } = *op
            && let Some(account) = self.find_account(&parts.cx.config.accounts, key, account)
        {
            note_slow_subject(parts, key, account, [subject, receiver], is_slow);
            if !is_slow {
                resume_publishers(parts, key);
            }
        }
    }

    /// Handles an operation that adds or removes interest.
    fn change_interest(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &RouteOp<'_>,
    ) -> Result<(), FullLane> {
        // Newer servers announce the interest of each cluster of leaf nodes apart from that of
        // their clients. Older ones have one count for all, and may end an `RS+` with `LS-`.
        let is_apart = || {
            self.mesh
                .info(key)
                .is_some_and(|info| info.lnocu || info.ln || info.imports)
        };
        let ([origin, account, subject, queue], weight): ([&[u8]; 4], _) = match *op {
            RouteOp::Subscribe {
                subject,
                queue,
                sid,
            } => {
                return add_interest(parts, edge, key, AccountId::DEFAULT, subject, queue, sid);
            }
            RouteOp::Unsubscribe { sid } => {
                remove_interest(parts, key, sid);
                return Ok(());
            }
            RouteOp::AddInterest {
                origin,
                account,
                subject,
                queue,
            } => {
                let origin = Some(origin).filter(|origin| !origin.is_empty() && is_apart());
                let (queue, weight) = queue.unwrap_or((b"", 1));
                (
                    [origin.unwrap_or_default(), account, subject, queue],
                    weight,
                )
            }
            RouteOp::RemoveInterest {
                account,
                subject,
                queue,
            } => ([b"", account, subject, queue.unwrap_or_default()], 0),
            RouteOp::RemoveLeafInterest(words) => {
                // Only the peer's INFO says whether the first word is the origin.
                let mut words = words.into_iter().flatten();
                let is_named = [is_apart(), !self.session(key).is_pinned, true, true];
                let word = |is_named: bool| is_named.then(|| words.next()).flatten();
                (is_named.map(word).map(Option::unwrap_or_default), 0)
            }
            _ => return Ok(()),
        };
        let wanted = Wanted {
            origin,
            account,
            subject,
            queue,
            weight,
        };
        self.set_interest(parts, edge, key, wanted)
    }
}

/// Returns whether an operation is always for the default account. On a pinned connection, it would
/// mix two accounts.
fn is_of_dialect_one(op: &RouteOp<'_>) -> bool {
    match op {
        RouteOp::Message(routed) => matches!(routed.recipients, Recipients::Sid(_)),
        op => matches!(op, RouteOp::Subscribe { .. } | RouteOp::Unsubscribe { .. }),
    }
}

/// Returns whether the permissions of routes allow a message from another server.
///
/// gnatsd 1.x applies the allow list only to subscriptions, so only the deny list counts for it.
fn may_import(cx: &Context, routed: &RoutedMessage<'_>) -> bool {
    let import = cx
        .config
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.import.as_deref());
    import.is_none_or(|import| match routed.recipients {
        Recipients::Interest { .. } => import.may_receive(routed.subject),
        Recipients::Sid(_) => !import.denies_receiving(routed.subject),
    })
}
