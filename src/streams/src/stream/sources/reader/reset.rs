//! The state of a reader while it resets and reads a [named consumer](super::named).

use serde_json::{Value, json};

use super::request::Request;
use crate::commit::Gate;
use crate::contents::{Origin, SourcePosition};
use crate::interface::Nanos;
use crate::stream::sources::delivery::Delivery;

/// The steps of a reset, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Asked,
    /// The floor is beyond the position, so a further reset has named a sequence.
    Rewinding,
    /// The origin has refused that sequence.
    NotRewound,
    Subscribed,
    /// Another subscriber has drawn the first deliveries, so the reset was repeated at this time.
    Repeated(Nanos),
    /// The origin has answered that.
    Reading,
}

/// What `Reading` needs for a named consumer.
pub(super) struct Reset {
    pub(super) subject: String,
    pub(super) body: Value,
    pub(super) stage: Stage,
    pub(super) successor: Option<Successor>,
}

/// A stream that may have replaced the origin, until a delivery shows which messages it has kept.
#[derive(Clone, Copy)]
pub(in crate::stream::sources) struct Successor {
    pub(in crate::stream::sources) origin: Origin,
    /// Whether it has told another identity. Otherwise it is usually the same stream.
    pub(in crate::stream::sources) is_certain: bool,
    /// The last sequence that it is known to share with the copy.
    pub(in crate::stream::sources) kept: u64,
    /// How far below its floor the consumer has started, while the copy may lack messages before
    /// that, as on an older volume.
    pub(in crate::stream::sources) look_back: Option<u64>,
    /// Whether the consumer was beyond the last copy before it was moved back.
    pub(in crate::stream::sources) is_floor_ahead: bool,
}

impl Successor {
    /// Returns whether a delivery can tell a copy with the last sequence `copied` anything.
    pub(in crate::stream::sources) fn must_compare(self, sequence: u64, copied: u64) -> bool {
        self.is_certain || (self.look_back.is_some() && self.is_floor_ahead) || sequence <= copied
    }

    /// Returns whether a delivery is a message that was copied up to `position`. A nats-server does
    /// not tell a restored stream from a new one, but the times do, within a `margin`.
    pub(in crate::stream::sources) fn has_kept(
        self,
        delivery: &Delivery,
        position: &SourcePosition,
        margin: Nanos,
    ) -> bool {
        let Delivery { sequence, time, .. } = *delivery;
        match self.is_certain {
            true => position.spans().iter().any(|it| it.has(sequence, time)),
            false => sequence <= position.sequence && !position.lacks(sequence, time, margin),
        }
    }
}

impl Reset {
    /// Sends the reset. Without a `sequence`, it goes to the floor.
    pub(super) fn send(&mut self, sequence: u64, stage: Stage, request: &Request, gate: &mut Gate) {
        self.stage = stage;
        let body = json!({"seq": sequence, "copy": self.body});
        // A nats-server ignores `copy`, and tells its identity only in exchange for one.
        request.send(&self.subject, Some("unknown"), &body.to_string(), gate);
    }
}
