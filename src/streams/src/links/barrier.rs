//! The wait until a member has its copy of each request that was sent before.

use super::{Links, Ping};
use crate::interface::LinkId;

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
