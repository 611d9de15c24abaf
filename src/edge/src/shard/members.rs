//! The way from the shard for routes to the streams of a member, and the limit in both directions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use gnatsd_core::link::members::{Frame, RouteCommand, RouteEvent};

/// Bytes that wait for a thread, from which further frames of the same kind are dropped.
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory of a waiting frame besides its content.
const ENTRY_BYTES: usize = 256;

/// Bytes of the frames that wait for a thread. Urgent ones are counted apart from those of flows.
#[derive(Clone, Debug, Default)]
pub struct WaitingFrames(Arc<[AtomicUsize; 2]>);

impl WaitingFrames {
    fn count_for(&self, frame: &Frame) -> &AtomicUsize {
        &self.0[usize::from(frame.flow.is_some())]
    }

    /// Counts a frame. Returns `false` if it must be dropped instead.
    #[must_use]
    pub fn admit(&self, frame: &Frame) -> bool {
        let count = self.count_for(frame);
        let has_room = count.load(Relaxed) < WAITING_BYTES_MAX;
        if has_room {
            count.fetch_add(frame.bytes.len() + ENTRY_BYTES, Relaxed);
        }
        has_room
    }

    /// Subtracts a frame that its thread has taken.
    pub fn release(&self, frame: &Frame) {
        self.count_for(frame)
            .fetch_sub(frame.bytes.len() + ENTRY_BYTES, Relaxed);
    }
}

/// Commands of one step of the streams, which wait for the shard.
#[derive(Debug)]
pub struct RouteCommands(Vec<RouteCommand>, WaitingFrames);

impl RouteCommands {
    /// Bundles commands, without the frames beyond the limit of `waiting`. Returns `None` if
    /// nothing is left.
    pub fn admit(mut commands: Vec<RouteCommand>, waiting: &WaitingFrames) -> Option<Self> {
        commands.retain(|it| !matches!(it, RouteCommand::Send(frame) if !waiting.admit(frame)));
        (!commands.is_empty()).then(|| RouteCommands(commands, waiting.clone()))
    }

    pub(super) fn run(self, mut execute: impl FnMut(RouteCommand)) {
        for command in self.0 {
            if let RouteCommand::Send(frame) = &command {
                self.1.release(frame);
            }
            execute(command);
        }
    }
}

/// Sending side of the events for the streams. It never blocks.
pub struct MemberPort {
    waiting: WaitingFrames,
    deliver: Box<dyn Fn(Vec<RouteEvent>) + Send>,
}

impl std::fmt::Debug for MemberPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("MemberPort").field(&self.waiting).finish()
    }
}

impl MemberPort {
    /// Creates a port. The shard calls `deliver` with the events of a turn, and their receiver must
    /// release each frame from `waiting`.
    pub fn new(waiting: WaitingFrames, deliver: impl Fn(Vec<RouteEvent>) + Send + 'static) -> Self {
        let deliver = Box::new(deliver);
        MemberPort { waiting, deliver }
    }

    pub(super) fn hand_over(&self, mut events: Vec<RouteEvent>) {
        events.retain(|it| !matches!(it, RouteEvent::Frame(frame) if !self.waiting.admit(frame)));
        if !events.is_empty() {
            (self.deliver)(events);
        }
    }
}
