//! Passes a message on to another server if its queue group has no member left on this one.
//!
//! The sender chose this server before it learned that the last member had gone. Which servers can
//! take the message depends on what they understand:
//!
//! | server | form | condition |
//! | --- | --- | --- |
//! | this implementation | [`Via`] | The message has been passed on fewer than ten times. |
//! | gnatsd 1.x | `MSG` for one member | This server has told it that no member is left. |
//! | nats-server 2.x | `RMSG` | The same, and it has no other subscriptions for the subject. |
//!
//! A Go server does not count how often a message is passed on, so it must not have a reason to
//! return it. And nats-server delivers each `RMSG` to its subscriptions outside of queue groups.

use super::Engine;
use crate::engine::rechoice::FORWARDS_MAX;
use crate::engine::records::{GroupList, Message, Origin, Rechosen};
use crate::engine::requests::{Recent, RequestId};
use crate::engine::{Edge, Mutant};
use crate::proto::route::Via;
use crate::shard_set::ShardSet;

/// Number of forwards between shards that one forward to another server counts as. A message ends
/// after a few servers if all members of its group are denied the subject.
const ROUTE_FORWARDS: u16 = FORWARDS_MAX / 10;

/// Publisher of a message that has gone to another server for a queue group.
#[derive(Clone, Copy, Debug)]
struct Publisher {
    origin: Origin,
    is_no_echo: bool,
    permits_reply: bool,
}

/// Publishers of recent messages that another server may pass back.
#[derive(Debug)]
pub(super) struct Passing {
    publishers: Recent<RequestId, Publisher>,
}

impl Passing {
    pub(super) fn new() -> Self {
        Passing {
            publishers: Recent::new(),
        }
    }

    /// Remembers the publisher of a message that leaves for a queue group. `origin` is where the
    /// message has come from, unless it was forwarded.
    pub(super) fn remember(&mut self, message: &Message<'_>, origin: Origin) {
        if let Some(id) = message.request {
            let publisher = Publisher {
                origin: message.rechosen.map_or(origin, |rechosen| rechosen.origin),
                is_no_echo: message.is_no_echo,
                permits_reply: message.permits_reply,
            };
            self.publishers.insert(id, publisher);
        }
    }

    /// Prepares a message that the route `origin` has passed on. Stores how often that happened.
    /// If the message was published on this server, also restores the options of its publisher.
    pub(super) fn restore(&self, message: &mut Message<'_>, via: Via, origin: Origin) {
        if via.forwards == 0 {
            return;
        }
        let publisher = message.request.and_then(|id| self.publishers.find(&id));
        message.rechosen = Some(Rechosen {
            tried: ShardSet::NONE,
            forwards: via.forwards,
            origin: publisher.map_or(origin, |publisher| publisher.origin),
        });
        if let Some(publisher) = publisher {
            message.is_no_echo = publisher.is_no_echo;
            message.permits_reply = publisher.permits_reply;
        }
    }
}

/// Returns what a server of this implementation must know about a message besides its content, or
/// `None` if there is nothing.
#[inline]
pub(super) fn via_of(message: &Message<'_>) -> Option<Via> {
    let forwards = message.rechosen.map(|rechosen| rechosen.forwards);
    (message.request.is_some() || forwards.is_some()).then(|| Via {
        request: RequestId::encode(message.request),
        forwards: forwards.map_or(0, |forwards| forwards.saturating_add(ROUTE_FORWARDS)),
    })
}

impl Engine {
    /// Passes a message from the route `origin` on, for the queue groups in `unserved`.
    #[cold]
    pub(super) fn pass_on(
        &mut self,
        edge: &mut impl Edge,
        origin: Origin,
        message: &Message<'_>,
        unserved: &GroupList,
    ) {
        let rechosen = message.rechosen.unwrap_or(Rechosen {
            tried: ShardSet::NONE,
            forwards: 0,
            origin,
        });
        if rechosen.forwards >= FORWARDS_MAX || self.is_mutant(Mutant::DroppedQueueMessage) {
            return;
        }
        let message = Message {
            to_plain: false,
            rechosen: Some(rechosen),
            groups: unserved.groups(),
            ..*message
        };
        // The message counts as sent from this shard to itself.
        self.stats.crossed_out += 1;
        self.deliver_to_routes(edge, origin, &message, &mut None);
    }
}
