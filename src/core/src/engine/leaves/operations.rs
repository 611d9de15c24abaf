//! Handles the operations of a leaf connection other than its messages.

use std::mem;
use std::time::Duration;

use super::accept::{SAME_CLUSTER, TOO_OLD};
use super::session::Stage;
use super::{Leaves, words_bytes_max};
use crate::client::CloseReason;
use crate::engine::output::{note_receipt, take_mark};
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::engine::servers::{Wanted, answer_ping, end, log, set_weight, shown};
use crate::engine::{Edge, Level};
use crate::interest::{ConnKey, server_sid};
use crate::leaf::{ALL_OF_API, Border, is_exempt_in_go, stays_local};
use crate::proto::ProtocolError;
use crate::proto::leaf::HubInfo;
use crate::proto::route::RouteOp;
use crate::quote::Quoted;
use crate::subject::{is_loop_subject, is_valid_literal};

/// Start of the error for a loop. nats-server knows it by this text.
const LOOP: &str = "Loop detected";
/// Time until the next attempt after an error that only an operator can mend. Source: nats-server
/// 2.15.
const LONG_PAUSE: Duration = Duration::from_secs(30);
/// Sum of the weights of a connection from which no weight grows above 1. Each unit takes the
/// memory of a subscription.
const FURTHER_MEMBERS_MAX: usize = 8192;

impl Leaves {
    /// Handles an operation. A message gets here only if its connection is not established.
    ///
    /// # Errors
    /// Returns a lane that the operation must wait for.
    pub(crate) fn handle(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &RouteOp<'_>,
    ) -> Result<(), FullLane> {
        match (op, &self.session(key).stage) {
            (RouteOp::Connect(json), Stage::AwaitingConnect { .. }) => {
                self.handle_connect(parts, edge, key, json)
            }
            (RouteOp::Info(json), Stage::AwaitingConnect { has_info: false }) => {
                match HubInfo::parse(json) {
                    Ok(info) => self.start_compression(parts, edge, key, &info.compression),
                    Err(error) => parts.connections.refuse_json(&mut parts.cx, key, &error),
                }
            }
            (RouteOp::Info(json), Stage::AwaitingInfo(_) | Stage::Established) => {
                match HubInfo::parse(json) {
                    Ok(info) => self.handle_info(parts, key, &info),
                    Err(error) => parts.connections.refuse_json(&mut parts.cx, key, &error),
                }
            }
            (RouteOp::Ping, _) => answer_ping(parts, key),
            (RouteOp::Pong, _) if take_mark(parts, key) => note_receipt(parts, key),
            (RouteOp::Pong, _) => {
                let ping = &mut parts.connections[key].ping;
                self.has_joined |= ping.rtt().is_none() && ping.is_measuring();
                ping.handle_pong(parts.cx.now);
                if let Some(time) = ping.rtt() {
                    self.session(key).set_round_trip(edge, key, time);
                }
            }
            (RouteOp::Error(text), _) => self.handle_error(parts, key, text),
            (RouteOp::Okay | RouteOp::SlowSubject { .. }, _) => note_receipt(parts, key),
            (RouteOp::Ignored, _) => {}
            (&RouteOp::AddInterest { subject, queue, .. }, Stage::Established) => {
                let (queue, weight) = queue.unwrap_or((b"", 1));
                if self.admit_interest(parts, key, subject) {
                    self.set_interest(parts, edge, key, [subject, queue], weight)?;
                }
            }
            (&RouteOp::RemoveInterest { subject, queue, .. }, Stage::Established) => {
                self.set_interest(parts, edge, key, [subject, queue.unwrap_or_default()], 0)?;
            }
            _ => {
                let text = ProtocolError::AuthorizationViolation.wire_text();
                self.refuse(parts, key, text, CloseReason::ProtocolViolation);
            }
        }
        parts.cx.charge_interest(&mut parts.interest);
        parts.connections.close_overfull(&mut parts.cx);
        Ok(())
    }

    /// Logs an `-ERR` of the other server, which closes the connection itself if it has to.
    fn handle_error(&mut self, parts: &mut Parts, key: ConnKey, text: &[u8]) {
        let text = format!("Leafnode Error {}", shown(text));
        // The end of the attempt repeats the error as often as the options say.
        if !self
            .session(key)
            .dial
            .is_some_and(|id| self.dialler.is_repeated(id, &text))
        {
            log(parts, Level::Error, key, format_args!("{text}"));
        }
        if text.contains("Maximum Payload Violation") {
            self.learn_payload_limit(parts, key);
        }
        if text.contains(LOOP) || text.contains(SAME_CLUSTER) || text.contains(TOO_OLD) {
            self.session(key).pause = LONG_PAUSE;
            end(parts, key, CloseReason::ProtocolViolation);
        }
        self.session(key).error = Some(text);
    }

    /// Closes a connection whose interest shows a loop, or that ignores its permissions. Returns
    /// whether the interest may be stored.
    fn admit_interest(&mut self, parts: &mut Parts, key: ConnKey, subject: &[u8]) -> bool {
        let connection = &parts.connections[key];
        // Each hub announces this. Other servers would send their requests here in vain.
        if subject == ALL_OF_API.as_bytes() {
            let border = Border::of(&parts.cx.config.accounts, connection.account());
            return !stays_local(subject, border);
        }
        let text = if is_loop_subject(subject)
            && self.announcer.loop_subject(connection.account()) == subject
        {
            self.session(key).pause = LONG_PAUSE;
            let name = connection.home().map_or("", |it| it.name());
            format!("{LOOP} for leafnode account=\"{name}\". Delaying attempt to reconnect for 30s")
        } else if connection
            .permissions()
            .is_some_and(|it| !it.may_receive(subject))
            && !connection.peer.is_dialled()
            && is_valid_literal(subject)
            && !stays_local(subject, Border::Ordinary)
        {
            parts.cx.stats.denied_subscriptions += 1;
            if is_exempt_in_go(subject) {
                return false;
            }
            format!(
                "Permissions Violation for Subscription to {}",
                Quoted(subject)
            )
        } else {
            return true;
        };
        self.refuse(parts, key, &text, CloseReason::ProtocolViolation);
        false
    }

    /// Sets how many subscriptions the other server has for a subject and a queue group.
    fn set_interest(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        [subject, queue]: [&[u8]; 2],
        weight: u32,
    ) -> Result<(), FullLane> {
        // Other servers would close their connections. For them, a CR is a separator.
        let is_long = subject.len() + queue.len() > words_bytes_max(&parts.cx.config);
        if is_long || subject.contains(&b'\r') || queue.contains(&b'\r') {
            let text = format_args!(
                "Ignoring interest that cannot be passed on: {}",
                shown(subject)
            );
            log(parts, Level::Warn, key, text);
            return Ok(());
        }
        let has_member = |parts: &Parts, number| {
            let sid = server_sid([b"", b"", subject, queue], number);
            parts.interest.find(key, &sid).is_some()
        };
        let was_known = has_member(parts, 0);
        let session = self.session(key);
        let count = session.subjects + usize::from(!was_known);
        if let Some(error) = limit_error(parts, key, count)
            && weight > 0
            && !has_member(parts, weight - 1)
        {
            parts.cx.stats.refused_subscriptions += 1;
            if !mem::replace(&mut session.is_at_limit, true) {
                log(
                    parts,
                    Level::Error,
                    key,
                    format_args!("{}", error.wire_text()),
                );
                parts
                    .connections
                    .send_error(&mut parts.cx, key, error.wire_text());
            }
            return Ok(());
        }
        let is_heavy = parts.connections[key].subs.len() >= count + FURTHER_MEMBERS_MAX;
        let weight = match is_heavy && weight > 1 && !has_member(parts, weight - 1) {
            true if was_known => return Ok(()),
            true => 1,
            false => weight,
        };
        let account = parts.connections[key].account();
        let wanted = Wanted {
            origin: b"",
            account: b"",
            subject,
            queue,
            weight,
        };
        let result = set_weight(parts, edge, key, account, wanted);
        session.subjects = count - usize::from(!has_member(parts, 0));
        result
    }
}

/// Returns the error if a connection may not add interest, with which it has `count` subjects. The
/// limits for the number of subscriptions do not apply to a hub.
fn limit_error(parts: &Parts, key: ConnKey, count: usize) -> Option<ProtocolError> {
    let limits = &parts.cx.config.limits;
    let connection = &parts.connections[key];
    let is_above =
        (1..count).contains(&limits.subscriptions_max) || !connection.may_have_subscriptions(count);
    if is_above && !connection.peer.is_dialled() {
        return Some(ProtocolError::MaxSubscriptions);
    }
    let is_full = (1..=connection.subs.memory_bytes()).contains(&limits.subscription_bytes_max);
    is_full.then_some(ProtocolError::MaxSubscriptionBytes)
}
