//! The successor in a planned [handover](super::handover). Its input waits until it has the relay.

use bytes::Bytes;

use super::home::Home;
use super::mail::{self, CLAIM, PULLS_ENDED};
use crate::api::SECOND;
use crate::interface::{Member, Nanos};
use crate::links::{Barrier, Flush};
use crate::runtime::NEVER;
use crate::stream::Stream;

/// Longest wait for the relay of a member that is still heard. It can have 128 MiB.
const WAIT_MAX: Nanos = 5 * SECOND;

/// Time between two checks whether that member is heard.
const CHECK_PERIOD: Nanos = SECOND / 10;

/// The word of a leader that it keeps the input after its reign.
pub(super) struct Offer {
    pub(super) member: Member,
    pub(super) reign: u64,
}

/// An encoded relay, and the time from the fence of this reign until its arrival.
type Relayed = (Bytes, Nanos);

enum Phase {
    /// After this flush, all servers know the subscriptions of the new reign.
    Subscribing(Flush),
    /// The relay should arrive before this time.
    Claimed(Nanos),
    /// The own copies of the relayed input may still be on other shards,
    Flushing(Relayed, Flush),
    /// or on routes.
    Fencing(Relayed, Barrier),
}

/// The start of a reign that follows an offer.
pub(super) struct Succession {
    offer: Offer,
    /// No message from before this time reaches the new reign.
    fenced_at: Nanos,
    phase: Phase,
}

impl Succession {
    /// Starts the wait of a stream that has just subscribed. Returns `None` if another reign has
    /// followed that of the offer, because that may have handled copies of the relayed input.
    pub(super) fn start(
        offer: Offer,
        fenced_at: Nanos,
        stream: &Stream,
        home: &Home,
    ) -> Option<Self> {
        let previous = stream.replicator().ledger().lineage().revision().reign;
        (previous == offer.reign).then(|| Self {
            offer,
            fenced_at,
            phase: Phase::Subscribing(home.account.flush()),
        })
    }

    /// Returns the reign that this one follows.
    pub(super) fn reign(&self) -> u64 {
        self.offer.reign
    }

    /// Stores the relay that the previous leader has sent. An empty one ends the wait.
    pub(super) fn receive(&mut self, relayed: Bytes, home: &Home) {
        self.phase = match self.phase {
            Phase::Claimed(_) if relayed.is_empty() => Phase::Claimed(0),
            Phase::Claimed(_) => {
                let overlap = home.now() - self.fenced_at;
                Phase::Flushing((relayed, overlap), home.account.flush())
            }
            _ => return,
        }
    }

    /// Returns when [`advance`](Self::advance) must be called at the latest.
    pub(super) fn deadline(&self, now: Nanos) -> Nanos {
        match self.phase {
            Phase::Claimed(deadline) => deadline.min(now + CHECK_PERIOD),
            _ => NEVER,
        }
    }

    /// Does the steps that are due. When the stream may serve, returns whether it has taken over.
    pub(super) fn advance(&mut self, stream: &mut Stream, home: &Home) -> Option<bool> {
        let services = home.account.services();
        let links = services.links();
        match &mut self.phase {
            Phase::Subscribing(flush) => {
                if flush.has_ended(links) {
                    let claim = mail::about(CLAIM, &[self.offer.reign]);
                    let mut group = home.group.borrow_mut();
                    group.send_mail(self.offer.member.clone(), claim);
                    self.phase = Phase::Claimed(home.now() + WAIT_MAX);
                }
            }
            Phase::Claimed(deadline) => {
                let is_heard = home.group.borrow().hears(&self.offer.member);
                return (*deadline <= home.now() || !is_heard).then_some(false);
            }
            Phase::Flushing(relayed, flush) => {
                if flush.has_ended(links) {
                    self.phase = Phase::Fencing(relayed.clone(), Barrier::entry(links)?);
                }
            }
            Phase::Fencing(relayed, barrier) => {
                links.wake_on_room();
                if barrier.has_passed(links, services.api_link()) {
                    // A late route can bring further copies, which must not be stored again.
                    if let Some(fence) = barrier.late_fence(links) {
                        stream.mailbox().set_late_fence(Some(fence));
                    }
                    stream.relay_parts().take_over(&relayed.0, relayed.1);
                    home.send_to_all(&mail::about(PULLS_ENDED, &[self.offer.reign]));
                    return Some(true);
                }
            }
        }
        None
    }
}
