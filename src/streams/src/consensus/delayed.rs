//! The delayed appends for *spare* followers, which a majority does not need.
//!
//! They get the entries of several rounds at once, and so save most of their syncs. If a needed
//! follower stalls, a round waits for up to twice the [`PERIOD`], and a spare one then takes its
//! place.

use super::node::Node;
use super::peers::Peers;
use crate::api::MILLISECOND;
use crate::interface::{Frame, Nanos};
use crate::runtime::NEVER;

/// Shortest time between two deliveries to a spare follower.
pub(super) const PERIOD: Nanos = 10 * MILLISECOND;
/// Most frames that wait. The library sends twice as many without an answer.
const FRAMES_MAX: usize = 32;

/// The frames that a leader holds back.
#[derive(Default)]
pub(super) struct DelayedFrames {
    frames: Vec<Frame>,
    sent_at: Nanos,
}

/// Returns whether the leader has a majority with working voters that have answered before a
/// replica.
pub(super) fn is_spare(replica: u64, node: &Node, peers: &Peers) -> bool {
    let rank = |replica| (node.matched(replica), replica);
    node.is_streaming_to(replica)
        && node.members().has_majority(|it| {
            it.replica == node.id() || (rank(it.replica) > rank(replica) && peers.is_working(it))
        })
}

impl DelayedFrames {
    /// Adds an append to `out`, or holds it back. The appends for one member keep their order.
    pub(super) fn send(&mut self, frame: Frame, is_spare: bool, now: Nanos, out: &mut Vec<Frame>) {
        if !is_spare {
            out.extend(self.frames.extract_if(.., |it| it.member == frame.member));
            return out.push(frame);
        }
        self.frames.push(frame);
        // A delivery at the start of a round lets a faster follower show that.
        if self.sent_at + PERIOD <= now || self.frames.len() >= FRAMES_MAX {
            self.release(now, out);
        }
    }

    /// Returns when the frames must leave without a further append.
    pub(super) fn due(&self) -> Nanos {
        if self.frames.is_empty() {
            NEVER
        } else {
            self.sent_at + 2 * PERIOD
        }
    }

    pub(super) fn release(&mut self, now: Nanos, out: &mut Vec<Frame>) {
        out.append(&mut self.frames);
        self.sent_at = now;
    }
}
