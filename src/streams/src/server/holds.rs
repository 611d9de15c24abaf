//! The back-pressure of a member, and the limits behind it.
//!
//! A member pauses no link. That would not slow the publishers on other members, and one stream
//! without a majority would stop all of its account. A stream that is behind instead *holds* the
//! publishers of each subject that brings it a further message, on all members.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::Streams;
use crate::api::{MILLISECOND, SECOND};
use crate::interface::{Hold, LinkCommand, LinkId, Nanos, RouteCommand};
use crate::links::{Address, Inlet, Purpose};
use crate::runtime::TaskId;

/// Time between two repetitions of a [`Hold`], which lasts four times as long.
const RENEWAL_PERIOD: Nanos = 500 * MILLISECOND;

/// Longest time for which a backlog that does not shrink holds publishers, if a disk hangs or
/// fails. A held client can use no other stream either.
const STUCK_AFTER: Nanos = 8 * SECOND;

/// Longest time for which a backlog that does not shrink holds publishers, if all disks work. A
/// backlog shrinks only when a whole batch is done, which can take dozens of slow syncs.
const SLOW_BATCH_TIME: Nanos = 60 * SECOND;

/// Bytes by which a backlog must shrink to count as moving.
const PROGRESS_BYTES: usize = 64 << 10;

/// Backlog in bytes above which a stream refuses requests, and messages unless it can hold their
/// publishers.
const INPUT_BYTES_MAX: usize = 64 << 20;

/// Backlog in bytes above which a stream of a member refuses messages. It leaves room for those
/// that are on their way when a hold begins, and for senders that cannot be held.
const MESSAGE_BYTES_MAX: usize = 128 << 20;

/// Replaces [`INPUT_BYTES_MAX`] while a stream holds publishers, whose messages must leave room for
/// requests.
const HOLDING_INPUT_BYTES_MAX: usize = MESSAGE_BYTES_MAX + (16 << 20);

/// Largest empty buffer in bytes that the mailbox of a holding stream keeps.
const KEPT_BYTES_MAX: usize = 16 << 20;

/// The hold of one inlet.
struct HeldInlet {
    inlet: Rc<Inlet>,
    /// The time of the next notice, or `None` if the publishers have been released.
    renew_at: Option<Nanos>,
    /// The largest backlog since `moved_at`, in bytes.
    peak: usize,
    /// The last time at which the backlog has shrunk, or has been small.
    moved_at: Nanos,
}

/// The holds of a member.
#[derive(Default)]
pub(super) struct Holds {
    /// The inlets that are behind, by the tasks and ids of their addresses.
    inlets: BTreeMap<(TaskId, u64), HeldInlet>,
    /// The links that [lag](crate::interface::LinkEvent::Lags).
    lagging: BTreeSet<LinkId>,
}

impl Holds {
    fn has_any(&self, task: TaskId) -> bool {
        self.inlets
            .range((task, 0)..=(task, u64::MAX))
            .next()
            .is_some()
    }
}

impl Streams {
    /// Returns whether this server holds publishers instead of pausing links.
    #[inline]
    pub(super) fn holds_publishers(&self) -> bool {
        !self.groups.is_empty()
    }

    pub(super) fn note_lag(&mut self, link: LinkId, lags: bool) {
        match lags && self.holds_publishers() {
            true => self.holds.lagging.insert(link),
            false => self.holds.lagging.remove(&link),
        };
        self.check_lagging_links();
    }

    fn check_lagging_links(&mut self) {
        let links = self.services.links();
        self.holds.lagging.retain(|it| links.is_open(*it));
        self.tasks.set_lagging_link(!self.holds.lagging.is_empty());
    }

    /// Returns whether a stream with this `backlog` takes further input of a link that is
    /// not paused. A message may begin a hold.
    pub(super) fn admit_to_backlog(&mut self, address: Address, backlog: usize) -> bool {
        let is_member = self.holds_publishers();
        let usual = match address.purpose {
            // A replica that does not lead drops messages, so only a hanging disk lets them queue.
            Purpose::Publish if self.groups.drops_input(address.task) => self.tasks.behind_above(),
            Purpose::Publish if is_member => {
                self.hold_if_behind(address, backlog);
                MESSAGE_BYTES_MAX
            }
            _ if self.holds.has_any(address.task) => HOLDING_INPUT_BYTES_MAX,
            _ => INPUT_BYTES_MAX,
        };
        backlog <= self.tasks.full_above(usual, is_member)
    }

    fn hold_if_behind(&mut self, address: Address, backlog: usize) {
        if let Some(inlet) = self.services.links().inlet(address.task, address.id)
            && self.is_behind(&inlet, backlog)
        {
            let key = (address.task, address.id);
            self.holds.inlets.entry(key).or_insert(HeldInlet {
                inlet,
                renew_at: None,
                peak: backlog,
                moved_at: self.services.runtime().now(),
            });
        }
    }

    fn is_behind(&self, inlet: &Inlet, backlog: usize) -> bool {
        backlog > self.tasks.behind_above() || self.holds.lagging.contains(&inlet.link)
    }

    /// Announces the new holds, renews the others, and ends those that have no reason any more.
    /// The ticks of the groups cause a call often enough.
    #[inline]
    pub(super) fn run_holds(&mut self, routes: &mut Vec<RouteCommand>) {
        if !self.holds.inlets.is_empty() || !self.holds.lagging.is_empty() {
            self.review_holds(routes);
        }
    }

    #[inline(never)]
    fn review_holds(&mut self, routes: &mut Vec<RouteCommand>) {
        self.check_lagging_links();
        let links = self.services.links();
        let now = self.services.runtime().now();
        let patience = match self.services.health().can_all_write() {
            true => SLOW_BATCH_TIME,
            false => STUCK_AFTER,
        };
        let mut inlets = std::mem::take(&mut self.holds.inlets);
        inlets.retain(|&(task, id), held| {
            let inlet = &held.inlet;
            let mailbox = self.tasks.mailbox(task);
            let backlog = mailbox
                .inspect(|it| it.free_large_buffers(KEPT_BYTES_MAX))
                .map(|it| it.backlog());
            let is_behind = backlog.is_some_and(|it| self.is_behind(inlet, it))
                && links.inlet(task, id).is_some();
            // Without a notice, the hold of a deposed leader lasts until a successor can serve.
            if self.groups.drops_input(task) {
                return false;
            }
            let backlog = backlog.unwrap_or(0);
            held.peak = held.peak.max(backlog);
            if backlog + PROGRESS_BYTES <= held.peak || backlog <= self.tasks.behind_above() {
                held.peak = backlog;
                held.moved_at = now;
            }
            let is_held = is_behind && now < held.moved_at + patience;
            if held.renew_at.map_or(is_held, |it| !is_held || it <= now) {
                held.renew_at = is_held.then_some(now + RENEWAL_PERIOD);
                let hold = Box::new(Hold {
                    account: inlet.account.clone(),
                    subject: inlet.subject.clone(),
                    id,
                    is_held,
                });
                links.command(LinkCommand::Hold(inlet.link, hold.clone()));
                routes.push(RouteCommand::Hold(hold));
            }
            is_behind
        });
        self.holds.inlets = inlets;
    }
}
