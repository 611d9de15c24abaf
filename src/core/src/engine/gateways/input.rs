//! Handles the operations of the servers of other clusters.

use super::Gateways;
use super::report::shows_streams;
use crate::engine::Edge;
use crate::engine::connections::Side;
use crate::engine::deliver::{Blocked, Deliveries, Outcome, Passage};
use crate::engine::output::{note_receipt, note_slow_subject, resume_publishers, take_mark};
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::engine::servers::{
    Learner, Sender, UnknownAccounts, Wanted, deliver_message, has_line_break, has_wrapping,
    ignore_message, route_limits, set_weight,
};
use crate::interest::{ConnKey, GATEWAY_ORIGIN};
use crate::proto::encode;
use crate::proto::route::{Recipients, RouteOp, RoutedMessage, Via, parse_routed};
use crate::time::Time;

const UNEXPECTED: &str = "unexpected operation on a gateway connection";

fn side_of(parts: &Parts, key: ConnKey) -> Option<Side> {
    parts.connections.wires().get(key).map(|it| it.side)
}

impl Learner for Gateways {
    fn unknown(&mut self) -> &mut UnknownAccounts {
        &mut self.unknown
    }

    fn set_interest(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        wanted: Wanted<'_>,
    ) -> Result<(), FullLane> {
        let Some(id) = self.names.find(&parts.cx.config.accounts, wanted.account) else {
            self.unknown.remember(parts, key, wanted);
            return Ok(());
        };
        set_weight(parts, edge, key, id, wanted)?;
        self.unknown.remove(key, wanted);
        if shows_streams(wanted.subject) {
            self.review_at = Time::ZERO;
        }
        Ok(())
    }
}

impl Gateways {
    /// Delivers the canonical messages at the start of the input of `key`, until one has a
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
        if side_of(parts, key) != Some(Side::Inbound) || parts.cx.config.trace {
            return Ok(0);
        }
        let (limits, mut at) = (route_limits(&parts.cx.config.limits), 0);
        while let Some((routed, len)) = parse_routed(&input[at..], false, &limits)
            && !has_wrapping(&routed)
            && let Some(sender) = self.sender(parts, key, &routed)
        {
            let op = &input[at..at + len];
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
    fn sender(
        &mut self,
        parts: &Parts,
        key: ConnKey,
        routed: &RoutedMessage<'_>,
    ) -> Option<Sender<'static>> {
        let account = self
            .names
            .find(&parts.cx.config.accounts, routed.account())?;
        Some(Sender {
            key,
            account,
            is_counted: !self.names.is_system(account),
            is_from_outside: true,
            late_fence: None,
            passage: Passage::NONE,
        })
    }

    /// Returns the sender of a message, if its connection is inbound and its account is known.
    pub(crate) fn sender_of(
        &mut self,
        parts: &Parts,
        key: ConnKey,
        routed: &RoutedMessage<'_>,
    ) -> Option<Sender<'static>> {
        let is_inbound = side_of(parts, key) == Some(Side::Inbound);
        self.sender(parts, key, routed).filter(|_| is_inbound)
    }

    /// Delivers a message of an inbound connection. `op` is the whole operation.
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
        let routed = RoutedMessage {
            // The id of a request has a meaning only in its cluster.
            via: routed.via.map(|via| Via { request: 0, ..via }),
            ..*routed
        };
        let owners = (&mut self.relay, deliveries);
        deliver_message(owners, parts, edge, sender, (&routed, op), |_| true)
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
        match (op, side_of(parts, key)) {
            (RouteOp::Connect(json), _) => self.handle_connect(parts, edge, key, json),
            (RouteOp::Info(json), _) => self.handle_info(parts, key, json),
            (RouteOp::Error(text), _) => self.handle_error(parts, key, text),
            (RouteOp::Ping, _) => parts.connections.send(&mut parts.cx, key, encode::PONG),
            (RouteOp::Pong, _) if take_mark(parts, key) => note_receipt(parts, key),
            (RouteOp::Pong, _) => {
                parts.connections[key].ping.handle_pong(parts.cx.now);
                self.confirm(parts, key);
            }
            (RouteOp::Okay, _) => note_receipt(parts, key),
            (RouteOp::Ignored, _) => {}
            (RouteOp::Message(routed), Some(Side::Inbound)) if has_line_break(routed) => {
                ignore_message(parts, key, routed)
            }
            (RouteOp::Message(routed), Some(Side::Inbound))
                if matches!(routed.recipients, Recipients::Interest { .. }) =>
            {
                match self.sender(parts, key, routed) {
                    Some(it) => {
                        _ = self.handle_message(deliveries, parts, edge, it, routed, bytes)?
                    }
                    None => parts.cx.quota.charge(bytes.len()),
                }
            }
            (_, Some(Side::Outbound)) => self.handle_wish(parts, edge, key, op)?,
            _ => self.refuse(parts, key, UNEXPECTED),
        }
        parts.cx.charge_interest(&mut parts.interest);
        parts.connections.close_overfull(&mut parts.cx);
        Ok(())
    }

    /// Handles an operation by which the other cluster says what the outbound connection `key`
    /// should send.
    fn handle_wish(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &RouteOp<'_>,
    ) -> Result<(), FullLane> {
        let wanted = |account, subject, queue: Option<_>, weight| Wanted {
            origin: GATEWAY_ORIGIN,
            account,
            subject,
            queue: queue.unwrap_or_default(),
            weight,
        };
        match *op {
            RouteOp::AddInterest {
                account,
                subject,
                queue,
                ..
            } => {
                // One cluster gets a message for a queue group, whatever its number of members.
                let wanted = wanted(account, subject, queue.map(|it| it.0), 1);
                self.set_interest(parts, edge, key, wanted)?;
            }
            RouteOp::RemoveInterest {
                account,
                subject,
                queue,
            } => {
                self.set_interest(parts, edge, key, wanted(account, subject, queue, 0))?;
            }
            RouteOp::SlowSubject {
                account,
                subject,
                receiver,
                is_slow,
            } => {
                note_receipt(parts, key);
                if let Some(id) = self.names.find(&parts.cx.config.accounts, account) {
                    note_slow_subject(parts, key, id, [subject, receiver], is_slow);
                }
                if !is_slow {
                    resume_publishers(parts, key);
                }
            }
            _ => self.refuse(parts, key, UNEXPECTED),
        }
        Ok(())
    }
}
