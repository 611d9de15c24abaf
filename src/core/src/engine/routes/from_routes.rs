//! Passes messages of other servers to the shards of the clients that receive them.

use super::Engine;
use crate::engine::Edge;
use crate::engine::flow::Flow;
use crate::engine::records::Message;
use crate::engine::shared_message::{body_of, is_large};
use crate::interest::ConnKey;
use crate::proto::encode::push_decimal;
use crate::proto::route::{GLOBAL_ACCOUNT, Recipients, RoutedMessage};
use crate::shard_set::ShardSet;

/// Prefix of queue subscription ids in the gnatsd 1.x route protocol.
const QUEUE_SID_PREFIX: &[u8] = b"QRSID:";

impl Engine {
    /// Delivers a message from a peer server to local clients. It is never forwarded to other
    /// routes. `op` holds the complete operation.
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
        let found = self
            .interest
            .match_subject(message.subject, &mut connection.hint);
        let shards = self.interest.shards(found);
        // K1: all lanes that the message needs must have room.
        if !shards.is_empty()
            && let Some(wait) = self.check_message_room(edge, shards)
        {
            return wait;
        }
        self.count_received(key, 1, message.body.len() as u64);
        self.charge_interest();
        if !self.may_import(message) {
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
        if !shards.is_empty() {
            self.send_to_client_shards(key, found, message, op, &queues, !is_for_one);
        }
        if !self.crossing.full.is_empty() {
            self.publish(edge);
        }
        Flow::Continue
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
    /// the queue groups to deliver to.
    fn send_to_client_shards(
        &mut self,
        key: ConnKey,
        found: crate::interest::MatchRef,
        message: &RoutedMessage<'_>,
        op: &[u8],
        queues: &[Vec<u8>],
        to_plain: bool,
    ) {
        let (set, _) = self.interest.matched(found);
        let plain = if to_plain {
            set.plain_shards()
        } else {
            ShardSet::NONE
        };
        let mut shards = plain;
        for queue in queues {
            // A group without members on this server is ignored. Passing the message on to another
            // server could deliver it twice.
            let Some(group) = set.group_named(queue) else {
                continue;
            };
            let pick = self.rng.below(group.remote_weight as usize);
            if let Some(shard) = group.pick_remote(pick, ShardSet::NONE) {
                shards.insert(shard);
                self.crossing.choose(shard, group.name_hash);
            }
        }
        let request = set
            .may_deliver_twice()
            .then(|| self.requests.next_id(0))
            .flatten();
        let is_shared =
            is_large(op.len(), &self.config.limits) && self.is_worth_sharing(op, shards);
        let shared_body = is_shared.then(|| body_of(&self.share_input(op), message.body.len()));
        let written;
        let tail = match (&shared_body, message.tail) {
            (None, Some(tail)) => tail,
            (shared_body, _) => {
                let body = &op[op.len() - message.body.len() - 2..];
                written = tail_of(message, if shared_body.is_some() { &[] } else { body });
                &written[..]
            }
        };
        for shard in shards.iter() {
            let record = Message {
                to_plain: plain.contains(shard),
                request,
                headers_len: message.headers_len,
                shared_body: shared_body.as_ref(),
                ..Message::plain(message.subject, tail, message.body.len())
            };
            self.budget
                .charge(self.crossing.push_chosen(shard, key, &record));
            self.stats.crossed_out += 1;
        }
    }
}

/// Encodes the protocol line of a message after the subject, as in a PUB or HPUB operation, and
/// appends `rest`.
fn tail_of(message: &RoutedMessage<'_>, rest: &[u8]) -> Vec<u8> {
    let mut tail = Vec::with_capacity(rest.len() + 64);
    if let Some(reply) = message.reply {
        tail.extend_from_slice(reply);
        tail.push(b' ');
    }
    if let Some(len) = message.headers_len {
        push_decimal(&mut tail, len);
        tail.push(b' ');
    }
    push_decimal(&mut tail, message.body.len());
    tail.extend_from_slice(b"\r\n");
    tail.extend_from_slice(rest);
    tail
}
