//! Handles the messages of gateways and routes whose subjects are [wrapped](Wrapped).
//!
//! | server | duty |
//! | --- | --- |
//! | of the requester | It wraps the reply subject while the account has new interest. |
//! | on the way, or of the responder | It subscribes the other cluster to the plain subject for a short time. Routes get the wrapped one, and clients and leaves the plain one. |
//! | that receives the answer | It passes the answer to the named member. |
//! | named in the subject | It delivers the answer like the message of a client. |

use super::Gateways;
use crate::accounts::AccountId;
use crate::engine::Edge;
use crate::engine::deliver::Passage;
use crate::engine::parts::Parts;
use crate::engine::peers::{Envelope, FullLane};
use crate::engine::routes::Routes;
use crate::engine::servers::{Sender, remember_wrapping, takes_wrapping};
use crate::gateway::Wrapped;
use crate::meter::Meter;
use crate::proto::route::{RoutedMessage, split_stream_reply, write};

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
            let is_for_member =
                answer.server != server && parts.connections[sender.key].peer.is_gateway();
            if answer.cluster != cluster
                || is_for_member
                    && self
                        .pass_on(parts, routes, sender, answer, routed)
                        .is_some()
            {
                return Ok(None);
            }
            (plain.subject, passage.is_unwrapped) = (answer.plain, true);
        }
        if let Some(reply) = routed.reply.and_then(Wrapped::parse) {
            self.remember(parts, edge, sender.account, reply)?;
            (plain.reply, passage.wrapping) = (Some(reply.plain), reply.wrapping);
            plain.tail = routed.tail.map(|it| &it[reply.wrapping.len()..]);
        }
        sender.passage = passage;
        Ok(Some(plain))
    }

    /// Sends an answer to the member that it names, whose interest may not have arrived here.
    /// Returns `None` if there is no such route.
    fn pass_on(
        &self,
        parts: &mut Parts,
        routes: &Routes,
        sender: &Sender<'_>,
        answer: Wrapped<'_>,
        routed: &RoutedMessage<'_>,
    ) -> Option<()> {
        let account = self.names.name(sender.account)?;
        let key = routes.carrier(*self.members.get(answer.server)?, account)?;
        let wire = parts.connections.wires().get(key)?;
        let has_headers = routed.headers_len.is_some();
        (parts.connections[key].is_open() && (wire.has_headers || !has_headers)).then_some(())?;
        let mut line = write::message_verb(has_headers).to_vec();
        let words = (!wire.is_pinned).then_some(account.as_bytes());
        for word in words.into_iter().chain([routed.subject]) {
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
        let (inbound, bytes) = (&mut parts.connections[sender.key], routed.body.len() as u64);
        let count = u64::from(sender.is_counted);
        inbound.count_received_in(
            &mut parts.cx,
            |_| sender.account,
            answer.plain,
            count,
            count * bytes,
        );
        Some(())
    }

    /// Lets the answers to a request reach its cluster, unless the interest of that covers them.
    fn remember(
        &self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        account: AccountId,
        reply: Wrapped<'_>,
    ) -> Result<(), FullLane> {
        let plain = split_stream_reply(reply.plain).map_or(reply.plain, |it| it.0);
        let key = self.outbound.get(reply.cluster).copied();
        let Some(key) = key
            .filter(|&key| parts.connections[key].is_open() && takes_wrapping(parts, key, plain))
        else {
            return Ok(());
        };
        let found = parts
            .interest
            .try_match(account, plain, parts.cx.quota.search_work());
        parts.cx.charge_interest(&mut parts.interest);
        let mut has_other_receivers = true;
        if let Some(found) = found {
            let (set, mut meter) = (parts.interest.matched(found).0, Meter::default());
            let is_covered = set.plain.walk(&mut meter).iter().any(|it| it.conn == key);
            has_other_receivers = !set.is_empty();
            parts.cx.quota.charge(meter.work());
            if is_covered {
                return Ok(());
            }
        }
        // The named server would send a second copy to the other receivers.
        let wrapping = if has_other_receivers {
            b""
        } else {
            reply.wrapping
        };
        remember_wrapping(
            parts,
            edge,
            (key, account),
            [plain, &[wrapping, plain].concat()],
        )
    }
}
