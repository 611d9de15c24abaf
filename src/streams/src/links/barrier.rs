//! The waits until a member has its copy of each message that was sent before.

use std::rc::Rc;

use super::{Links, PendingAnswer, Ping};
use crate::interface::{LinkCommand, LinkId};

/// A PING on some links, and then the end of the present turn of each shard.
///
/// After it, all members, hubs and shards go by the present subscriptions of these links. No shard
/// of this server still has a message that it has matched before.
pub(crate) struct Flush {
    pings: Vec<Ping>,
    shards: Option<PendingAnswer>,
    /// While this exists, fences also wait for hubs.
    _running: Option<Rc<()>>,
}

impl Flush {
    pub(crate) fn start(links: &Links, of: impl IntoIterator<Item = LinkId>) -> Self {
        Self {
            pings: of.into_iter().map(|it| links.ping(it)).collect(),
            shards: None,
            _running: (links.fences.as_ref()).map(|it| it.borrow().flushes.clone()),
        }
    }

    /// Returns whether the flush has ended. If not, the current task is woken when it may have.
    pub(crate) fn has_ended(&mut self, links: &Links) -> bool {
        links.wake_on_room();
        let ask = || links.await_answer(LinkCommand::AwaitShards);
        self.pings.iter().all(|it| links.is_confirmed(*it))
            && self.shards.get_or_insert_with(ask).get().is_some()
    }
}

/// A fence on the routes, and then a PING on the link for requests.
pub(crate) struct Barrier {
    fence: u64,
    ping: Option<Ping>,
}

impl Barrier {
    /// Starts the wait of a member that is about to serve. Returns `None` on a server without
    /// routes.
    pub(crate) fn entry(links: &Links) -> Option<Self> {
        links
            .plan_fence(true)
            .map(|fence| Self { fence, ping: None })
    }

    /// Starts the wait of a member that has served. Late routes lose nothing by it.
    pub(crate) fn exit(links: &Links) -> Option<Self> {
        links
            .plan_fence(false)
            .map(|fence| Self { fence, ping: None })
    }

    /// Returns the number of the fence, if a route can still bring older messages after the wait.
    /// They are marked as late.
    pub(crate) fn late_fence(&self, links: &Links) -> Option<u64> {
        links.has_late_route(self.fence).then_some(self.fence)
    }

    pub(crate) fn has_passed(&mut self, links: &Links, api: LinkId) -> bool {
        links.is_fenced(self.fence)
            && links.is_confirmed(*self.ping.get_or_insert_with(|| links.ping(api)))
    }
}
