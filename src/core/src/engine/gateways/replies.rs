//! Handles the messages of gateways and routes whose subjects are [wrapped](Wrapped).
//!
//! 1. The server of the requester wraps the reply subject if new interest may match it.
//! 2. Each server that gets the request subscribes the other cluster to the plain subject for a
//!    short time. Routes get the wrapped one, and clients and leaves the plain one.
//! 3. The answer returns with the wrapped subject. That of a gnatsd is delivered like any message
//!    of a gateway, and the named member gets it in any case.
//! 4. A nats-server sends it to nobody else. Its answer therefore goes to the named member, which
//!    delivers it like the message of a client.

use super::Gateways;
use crate::accounts::AccountId;
use crate::engine::Edge;
use crate::engine::deliver::Passage;
use crate::engine::parts::Parts;
use crate::engine::peers::{Envelope, FullLane};
use crate::engine::routes::Routes;
use crate::engine::servers::{Sender, remember_wrapping, takes_wrapping};
use crate::gateway::Wrapped;
use crate::interest::ConnKey;
use crate::meter::Meter;
use crate::proto::route::{RoutedMessage, split_stream_reply, write};

/// Returns whether the server on a connection is a gnatsd. That sends a wrapped answer to all its
/// other receivers, too.
fn is_own_kind(parts: &Parts, key: ConnKey) -> bool {
    let wire = parts.connections.wires().get(key);
    wire.is_some_and(|it| it.has_via)
}

/// Returns whether the server on `key` gets the messages of a subject. Returns `None` if that
/// depends on the choice in a queue group, or if the search takes too long.
fn is_served(parts: &mut Parts, key: ConnKey, account: AccountId, subject: &[u8]) -> Option<bool> {
    let work = parts.cx.quota.search_work();
    let found = parts.interest.try_match(account, subject, work);
    parts.cx.charge_interest(&mut parts.interest);
    let (set, mut meter) = (parts.interest.matched(found?).0, Meter::default());
    let is_served = set.plain.walk(&mut meter).iter().any(|it| it.conn == key);
    parts.cx.quota.charge(meter.work());
    (is_served || set.groups.is_empty()).then_some(is_served)
}

impl Gateways {
    /// Returns a message without its wrappings, and adds them to its `sender`. Returns `None` if
    /// this server has nothing more to do with it.
    ///
    /// # Errors
    /// Returns a lane that the message must wait for.
    pub(crate) fn unwrap<'a>(
        &self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        routes: &Routes,
        sender: &mut Sender<'a>,
        routed: &RoutedMessage<'a>,
    ) -> Result<Option<RoutedMessage<'a>>, FullLane> {
        let (mut plain, mut passage) = (*routed, Passage::NONE);
        if let Some(answer) = Wrapped::parse(routed.subject) {
            let [cluster, server] = &self.own;
            let is_gateway = parts.connections[sender.key].peer.is_gateway();
            if answer.cluster != cluster {
                return Ok(None);
            }
            plain.subject = answer.plain;
            passage.is_unwrapped = true;
            passage.is_only_copy = !(is_gateway && is_own_kind(parts, sender.key));
            if passage.is_only_copy
                && is_gateway
                && answer.server != server
                && let Some(key) = self.route_to(parts, routes, sender.account, answer, routed)
            {
                self.pass_on(parts, key, sender.account, routed);
                let (bytes, count) = (routed.body.len() as u64, u64::from(sender.is_counted));
                let (cx, account) = (&mut parts.cx, |_: &_| sender.account);
                let inbound = &mut parts.connections[sender.key];
                inbound.count_received_in(cx, account, answer.plain, count, count * bytes);
                return Ok(None);
            }
        }
        if let Some(reply) = routed.reply.and_then(Wrapped::parse) {
            self.remember(parts, edge, sender.account, reply)?;
            (plain.reply, passage.wrapping) = (Some(reply.plain), reply.wrapping);
            plain.tail = routed.tail.map(|it| &it[reply.wrapping.len()..]);
        }
        sender.passage = passage;
        Ok(Some(plain))
    }

    /// Follows the delivery of what [`unwrap`](Self::unwrap) has returned for `routed`. Sends an
    /// answer to the member that it names, if the interest of that has not arrived here.
    pub(crate) fn complete_answer(
        &self,
        parts: &mut Parts,
        routes: &Routes,
        sender: &Sender<'_>,
        routed: &RoutedMessage<'_>,
    ) {
        let account = sender.account;
        if let Some(answer) = Wrapped::parse(routed.subject)
            && !sender.passage.is_only_copy
            && let Some(key) = self.route_to(parts, routes, account, answer, routed)
            && is_served(parts, key, account, answer.plain) == Some(false)
        {
            let subject = answer.plain;
            self.pass_on(parts, key, account, &RoutedMessage { subject, ..*routed });
        }
    }

    /// Returns the route that can take an answer to the member that it names.
    fn route_to(
        &self,
        parts: &Parts,
        routes: &Routes,
        account: AccountId,
        answer: Wrapped<'_>,
        routed: &RoutedMessage<'_>,
    ) -> Option<ConnKey> {
        let key = routes.carrier(*self.members.get(answer.server)?, self.names.name(account)?)?;
        let fits = parts.connections.wires().get(key)?.has_headers || routed.headers_len.is_none();
        (fits && parts.connections[key].is_open()).then_some(key)
    }

    /// Sends a message on the route `key`, whatever its interest.
    fn pass_on(
        &self,
        parts: &mut Parts,
        key: ConnKey,
        account: AccountId,
        routed: &RoutedMessage<'_>,
    ) {
        let mut line = write::message_verb(routed.headers_len.is_some()).to_vec();
        let wire = parts.connections.wires().get(key);
        let name = wire
            .filter(|it| !it.is_pinned)
            .and(self.names.name(account));
        for word in name.map(str::as_bytes).into_iter().chain([routed.subject]) {
            line.extend_from_slice(word);
            line.push(b' ');
        }
        let headers_len = routed.headers_len.map(|it| it.to_string());
        let words = [routed.reply, headers_len.as_ref().map(String::as_bytes)];
        let size = routed.body.len().to_string();
        Envelope::write_tail(&mut line, words, size.as_bytes(), Some(routed.body));
        parts.connections.send_bytes(&mut parts.cx, key, &line);
        parts.connections.close_overfull(&mut parts.cx);
        parts.cx.quota.charge(line.len());
    }

    /// Lets the answers to a request reach its cluster, whatever the interest of that.
    fn remember(
        &self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        account: AccountId,
        reply: Wrapped<'_>,
    ) -> Result<(), FullLane> {
        let of_stream = split_stream_reply(reply.plain).map(|it| it.0);
        let plain = of_stream.unwrap_or(reply.plain);
        let key = self.outbound.get(reply.cluster).copied();
        let Some(key) = key.filter(|&key| {
            parts.connections[key].is_open() && takes_wrapping(parts, (key, account), plain)
        }) else {
            return Ok(());
        };
        // Known interest can be about to end, or belong to another member. Only the many
        // acknowledgements rely on it, because their loss just repeats a delivery.
        if of_stream.is_some() && is_served(parts, key, account, plain) == Some(true) {
            return Ok(());
        }
        let wrapped = [reply.wrapping, plain].concat();
        remember_wrapping(parts, edge, (key, account), [plain, &wrapped])
    }
}
