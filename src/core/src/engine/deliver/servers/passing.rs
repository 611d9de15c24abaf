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
//! | nats-server as a leaf or a hub | `LMSG` | It has no other subscriptions for the subject. |
//!
//! A Go server does not count how often a message is passed on, so it must not have a reason to
//! return it. And nats-server delivers each `RMSG` to its subscriptions outside of queue groups.

use crate::engine::connections::{Side, Wire};
use crate::engine::peers::{Envelope, FORWARDS_MAX, Forwarded, Permit, Recent, RequestId};
use crate::engine::refs::Origin;
use crate::proto::route::Via;
use crate::shard_set::ShardSet;

/// Amount that a forward to another server adds to the count of forwards. A message is thus dropped
/// after a few servers if all members of its group are denied the subject.
const ROUTE_FORWARDS: u16 = FORWARDS_MAX / 10;

/// Publisher of a message that has gone to another server for a queue group.
#[derive(Clone, Copy, Debug)]
struct Publisher {
    origin: Origin,
    is_no_echo: bool,
    permit: Permit,
}

/// Publishers of recent messages that another server may pass back.
#[derive(Debug)]
pub(in crate::engine::deliver) struct Passing {
    publishers: Recent<RequestId, Publisher>,
}

impl Passing {
    pub(in crate::engine::deliver) fn new() -> Self {
        Passing {
            publishers: Recent::new(),
        }
    }

    /// Remembers the publisher of a message that leaves for a queue group.
    pub(super) fn remember(&mut self, message: &Envelope<'_>) {
        let Envelope {
            origin,
            is_no_echo,
            permit,
            ..
        } = *message;
        if let Some(id) = message.request {
            self.publishers.insert(
                id,
                Publisher {
                    origin,
                    is_no_echo,
                    permit,
                },
            );
        }
    }

    /// Stores how often another server has passed a message on. If it was published on this server,
    /// this also restores its publisher.
    pub(in crate::engine::deliver) fn restore(&self, message: &mut Envelope<'_>, via: Via) {
        if via.forwards == 0 {
            return;
        }
        let (tried, forwards) = (ShardSet::NONE, via.forwards);
        message.forwarded = Some(Forwarded { tried, forwards });
        if let Some(Publisher {
            origin,
            is_no_echo,
            permit,
        }) = message.request.and_then(|id| self.publishers.find(&id))
        {
            (message.origin, message.is_no_echo, message.permit) = (origin, is_no_echo, permit);
        }
    }
}

/// Returns what a server of this implementation must know about a message besides its content, or
/// `None` if there is nothing.
#[inline]
pub(super) fn via_of(message: &Envelope<'_>, wire: &Wire) -> Option<Via> {
    let forwards = message.forwarded.map(|way| way.forwards);
    // The id of a request has a meaning only in its cluster.
    let request = message.request.filter(|_| wire.side == Side::Route);
    let has_history = request.is_some() || forwards.is_some();
    let is_imported = message.is_imported && wire.has_imports;
    (wire.has_via && (has_history || is_imported)).then(|| Via {
        request: RequestId::encode(request),
        forwards: forwards.map_or(0, |forwards| forwards.saturating_add(ROUTE_FORWARDS)),
        is_imported,
    })
}
