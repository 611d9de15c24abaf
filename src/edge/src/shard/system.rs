//! Requests of the system account to a shard, and the queue of events from the shards to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crossbeam_channel::{Receiver, Sender, unbounded};
use gnatsd_core::auth::User;
use gnatsd_core::engine::SystemEvent;

/// Maximum memory of the events that wait to be published, in bytes. Further ones are dropped.
const EVENT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Request of the system account to a shard.
#[derive(Debug)]
pub enum SystemControl {
    /// Starts reporting events.
    Report(EventSender),
    /// Requests the user of the client with this id. Only its shard responds.
    FindUser(u64, Sender<Arc<User>>),
    /// Closes the client with this id. Only its shard responds.
    Kick(u64, Sender<Result<(), &'static str>>),
    /// Asks the client with this id to move to another server. Only its shard responds.
    SendLameDuck(u64, Sender<Result<(), &'static str>>),
    /// Reports that the server with this id is in lame duck mode.
    MemberLeaves(String),
}

/// Creates the queue of events from all shards to the system account.
pub fn event_queue() -> (EventSender, EventReceiver) {
    let ((sender, receiver), bytes) = (unbounded(), Arc::<AtomicUsize>::default());
    let to = EventSender {
        sender,
        bytes: Arc::clone(&bytes),
    };
    let _open = to.clone();
    (
        to,
        EventReceiver {
            receiver,
            bytes,
            _open,
        },
    )
}

/// Sending side of the queue of events. It never blocks.
#[derive(Clone, Debug)]
pub struct EventSender {
    sender: Sender<SystemEvent>,
    /// Memory of the queued events in bytes.
    bytes: Arc<AtomicUsize>,
}

impl EventSender {
    /// Queues an event, unless the queue is full.
    pub(super) fn send(&self, event: SystemEvent) {
        let size = event.memory_bytes();
        let add = |bytes| Some(bytes + size).filter(|&sum| sum <= EVENT_BYTES_MAX);
        if self.bytes.fetch_update(Relaxed, Relaxed, add).is_ok() {
            // Sending fails only if the server is stopping.
            let _ = self.sender.send(event);
        }
    }
}

/// Receiving side of the queue of events.
#[derive(Debug)]
pub struct EventReceiver {
    receiver: Receiver<SystemEvent>,
    bytes: Arc<AtomicUsize>,
    /// Keeps the channel from being ready for ever once the shards have ended.
    _open: EventSender,
}

impl EventReceiver {
    /// Returns the channel, so that a thread can wait until it is ready.
    pub fn channel(&self) -> &Receiver<SystemEvent> {
        &self.receiver
    }

    /// Removes and returns at most `count` events, without waiting.
    pub fn take(&self, count: usize) -> impl Iterator<Item = SystemEvent> {
        self.receiver.try_iter().take(count).inspect(|event| {
            self.bytes.fetch_sub(event.memory_bytes(), Relaxed);
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_events_until_some_are_taken() {
        let (to, events) = event_queue();
        let fitting = EVENT_BYTES_MAX / SystemEvent::Members.memory_bytes();
        (0..fitting + 10).for_each(|_| to.send(SystemEvent::Members));
        assert_eq!(events.take(1).count(), 1);
        to.send(SystemEvent::SystemLogin);
        let rest: Vec<_> = events.take(usize::MAX).collect();
        assert_eq!(rest.len(), fitting);
        assert!(matches!(rest.last(), Some(SystemEvent::SystemLogin)));
    }
}
