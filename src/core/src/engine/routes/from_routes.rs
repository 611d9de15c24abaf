//! Passes messages of other servers to the shards of the clients that receive them.

use bytes::Bytes;

use super::Engine;
use crate::engine::amounts::QUOTED_BYTE_WORK;
use crate::engine::flow::Flow;
use crate::engine::records::{GroupList, Message, Origin};
use crate::engine::requests::RequestId;
use crate::engine::shared_message::{body_of, is_large};
use crate::engine::{Edge, Level};
use crate::interest::{ConnKey, MatchRef};
use crate::proto::encode::push_decimal;
use crate::proto::route::{GLOBAL_ACCOUNT, Recipients, RoutedMessage, split_stream_reply};
use crate::quote::Quoted;
use crate::shard_set::ShardSet;

/// Prefix of queue subscription ids in the gnatsd 1.x route protocol.
const QUEUE_SID_PREFIX: &[u8] = b"QRSID:";

impl Engine {
    /// Delivers a message from a peer server to local clients. `op` holds the complete operation.
    pub(super) fn handle_routed_message(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        message: &RoutedMessage<'_>,
        op: &[u8],
    ) -> Flow {
        let Some(connection) = self.connections.find_mut(key) else {
            return Flow::Closed;
        };
        let found = self.interest.match_subject(
            crate::interest::AccountId::DEFAULT,
            message.subject,
            &mut connection.hint,
        );
        let shards = self.interest.shards(found);
        // K1: all lanes that the message needs must have room.
        if !shards.is_empty()
            && let Some(wait) = self.check_message_room(edge, shards)
        {
            return wait;
        }
        self.count_received(key, 1, message.body.len() as u64);
        self.charge_interest();
        if self.has_line_break(key, message) || !self.may_import(message) {
            return Flow::Continue;
        }
        let queues = match message.recipients {
            Recipients::Interest { account, .. } if account != GLOBAL_ACCOUNT => {
                return Flow::Continue;
            }
            Recipients::Interest { queues, .. } => queues.iter().map(<[u8]>::to_vec).collect(),
            Recipients::Sid(sid) => match sid.strip_prefix(QUEUE_SID_PREFIX) {
                None => Vec::new(),
                Some(sid) => match self.routed_queue(sid) {
                    Some(queue) => vec![queue],
                    // The subscription has ended.
                    None => return Flow::Continue,
                },
            },
        };
        let is_for_one = matches!(message.recipients, Recipients::Sid(_)) && !queues.is_empty();
        let is_passed_on = message.via.is_some_and(|via| via.forwards > 0);
        self.send_to_receivers(
            edge,
            key,
            found,
            message,
            op,
            (&queues, !is_for_one && !is_passed_on),
        );
        if !self.crossing.full.is_empty() {
            self.publish(edge);
        }
        Flow::Continue
    }

    /// Returns whether a message must be dropped, because clients could read other subjects in its
    /// protocol line. A nats-server lets its clients publish such messages.
    fn has_line_break(&mut self, key: ConnKey, message: &RoutedMessage<'_>) -> bool {
        let subjects = [message.subject, message.reply.unwrap_or_default()];
        let Some(subject) = subjects
            .into_iter()
            .find(|subject| subject.contains(&b'\r'))
        else {
            return false;
        };
        if let Some(connection) = self.connections.find(key) {
            let text = format_args!(
                "Ignoring a message with invalid subject {}",
                Quoted(subject)
            );
            self.log.add(Level::Warn, &connection.peer, text);
            self.budget.charge(subject.len() * QUOTED_BYTE_WORK);
        }
        true
    }

    /// Returns whether the route permissions allow importing a message from another server.
    ///
    /// gnatsd 1.x applies the allow list only to subscriptions, so only the deny list is checked
    /// for 1.x peers.
    fn may_import(&self, message: &RoutedMessage<'_>) -> bool {
        let import = self
            .config
            .cluster
            .as_ref()
            .and_then(|cluster| cluster.import.as_deref());
        import.is_none_or(|import| match message.recipients {
            Recipients::Interest { .. } => import.may_receive(message.subject),
            Recipients::Sid(_) => !import.denies_receiving(message.subject),
        })
    }

    /// Returns the queue group of the subscription `<cid>:<sid>`.
    ///
    /// # Cost
    /// Linear in the length of the sid.
    fn routed_queue(&self, text: &[u8]) -> Option<Vec<u8>> {
        let colon = text.iter().position(|&b| b == b':')?;
        let cid = std::str::from_utf8(&text[..colon]).ok()?.parse().ok()?;
        let queue = self.interest.client_queue(cid, &text[colon + 1..])?;
        Some(queue.to_vec())
    }

    /// Sends a message from a peer server to each shard with matching subscribers. `queues` names
    /// the queue groups to deliver to. For groups without a member here, the message is passed on.
    fn send_to_receivers(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        found: MatchRef,
        message: &RoutedMessage<'_>,
        op: &[u8],
        (queues, to_plain): (&[Vec<u8>], bool),
    ) {
        let (set, _) = self.interest.matched(found);
        let plain = if to_plain {
            set.plain_shards()
        } else {
            ShardSet::NONE
        };
        let (mut shards, mut unserved) = (plain, GroupList::default());
        for group in queues.iter().filter_map(|queue| set.group_named(queue)) {
            let pick = self.rng.below(group.remote_weight as usize);
            if let Some(shard) = group.pick_remote(pick, ShardSet::NONE) {
                shards.insert(shard);
                self.crossing.choose(shard, group.name_hash);
            } else {
                unserved.push(group.name_hash);
            }
        }
        if shards.is_empty() && unserved.len() == 0 {
            return;
        }
        let mut request = message.via.and_then(|via| RequestId::decode(via.request));
        if request.is_none() && !queues.is_empty() && set.may_deliver_twice() {
            request = self.requests.next_id(0);
        }
        let is_shared =
            is_large(op.len(), &self.config.limits) && self.is_worth_sharing(op, shards);
        let shared_body = is_shared.then(|| body_of(&self.share_input(op), message.body.len()));
        let mut buffer = Vec::new();
        let mut record = Message {
            request,
            ..record_of(message, op, shared_body.as_ref(), &mut buffer)
        };
        let origin = Origin {
            shard: self.shard,
            key,
        };
        if let (Some(via), Some(routes)) = (message.via, &self.routes) {
            routes.passing.restore(&mut record, via, origin);
        }
        for shard in shards.iter() {
            record.to_plain = plain.contains(shard);
            self.budget
                .charge(self.crossing.push_chosen(shard, key, &record));
            self.stats.crossed_out += 1;
        }
        if unserved.len() > 0 {
            self.pass_on(edge, origin, &record, &unserved);
        }
    }
}

/// Returns a message as a record for other shards, without its receivers. `op` holds the complete
/// operation. `buffer` is only used if the message must be re-encoded.
fn record_of<'a>(
    message: &RoutedMessage<'a>,
    op: &[u8],
    shared_body: Option<&'a Bytes>,
    buffer: &'a mut Vec<u8>,
) -> Message<'a> {
    // Receivers never get the bytes of a message with a header size as they are. The message of a
    // stream needs this, because its subject changes.
    let is_from_stream = message.reply.and_then(split_stream_reply).is_some();
    let headers_len = message.headers_len.or(is_from_stream.then_some(0));
    let tail = match message.tail {
        Some(tail) if shared_body.is_none() && headers_len == message.headers_len => tail,
        _ => {
            if let Some(reply) = message.reply {
                buffer.extend_from_slice(reply);
                buffer.push(b' ');
            }
            if let Some(len) = headers_len {
                push_decimal(buffer, len);
                buffer.push(b' ');
            }
            push_decimal(buffer, message.body.len());
            buffer.extend_from_slice(b"\r\n");
            if shared_body.is_none() {
                buffer.extend_from_slice(&op[op.len() - message.body.len() - 2..]);
            }
            buffer
        }
    };
    Message {
        headers_len,
        shared_body,
        ..Message::plain(message.subject, tail, message.body.len())
    }
}
