//! *Fences*, by which a member knows that all its routes have caught up.
//!
//! On a member, the PONG of a link counts only after a further fence, so it confirms subscriptions
//! for the whole cluster. One fence runs at a time.

use std::rc::Rc;

use crate::interface::{LinkId, RouteCommand};

/// What waits for one fence.
#[derive(Default)]
pub(super) struct Fence {
    /// The link of each PONG.
    pub(super) pongs: Vec<LinkId>,
    is_for_leader: bool,
}

/// The running fence and the next one.
#[derive(Default)]
pub(super) struct Fences {
    /// Number of the last fence that has ended.
    ended: u64,
    /// Number of the last fence that has ended without the PONG of a route.
    incomplete: u64,
    running: Option<Fence>,
    next: Option<Fence>,
    /// Each running [`Flush`](super::Flush) has a clone.
    pub(super) flushes: Rc<()>,
}

impl Fences {
    pub(super) fn hold_pong(&mut self, link: LinkId) {
        self.next.get_or_insert_default().pongs.push(link);
    }

    /// Plans a fence, and returns its number. That for a new leader marks the messages of late
    /// routes.
    pub(super) fn plan(&mut self, is_for_leader: bool) -> u64 {
        self.next.get_or_insert_default().is_for_leader |= is_for_leader;
        self.ended + 1 + u64::from(self.running.is_some())
    }

    /// Returns the number of the latest fence that has these lower bits.
    pub(super) fn complete(&self, mark: u32) -> u64 {
        let latest = self.ended + 1;
        latest.saturating_sub((latest as u32).wrapping_sub(mark).into())
    }

    pub(super) fn has_ended(&self, number: u64) -> bool {
        number <= self.ended
    }

    /// Returns the command for the next fence, if that is due.
    pub(super) fn start(&mut self) -> Option<RouteCommand> {
        let next = self.next.take_if(|_| self.running.is_none())?;
        Some(RouteCommand::Fence {
            number: self.ended + 1,
            marks_late_messages: self.running.insert(next).is_for_leader,
            awaits_hubs: Rc::strong_count(&self.flushes) > 1,
        })
    }

    pub(super) fn has_late_route(&self, number: u64) -> bool {
        number <= self.incomplete
    }

    pub(super) fn end(&mut self, number: u64, has_late_route: bool) -> Option<Fence> {
        if has_late_route {
            self.incomplete = number;
        }
        self.running
            .take_if(|_| number > self.ended)
            .inspect(|_| self.ended += 1)
    }
}
