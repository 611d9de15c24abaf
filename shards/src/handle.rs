//! Control channel and wake-up of a shard, for use by other threads.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::Sender;

use crate::ShardId;
use crate::wake::Wake;

/// Number of queued control messages from which [`Handle::offer`] drops further ones.
const OFFERED_MAX: usize = 65_536;

/// Sends control messages to one shard, from any thread.
#[derive(Debug)]
pub struct Handle<C> {
    id: ShardId,
    control: Sender<C>,
    wake: Arc<Wake>,
    is_started: Arc<AtomicBool>,
}

impl<C> Clone for Handle<C> {
    fn clone(&self) -> Self {
        Self {
            id: self.id,
            control: self.control.clone(),
            wake: Arc::clone(&self.wake),
            is_started: Arc::clone(&self.is_started),
        }
    }
}

impl<C> Handle<C> {
    pub(crate) fn new(id: ShardId, control: Sender<C>, wake: Arc<Wake>) -> Self {
        Self {
            id,
            control,
            wake,
            is_started: Arc::new(AtomicBool::new(true)),
        }
    }

    /// Marks a spare shard, or its start. Until then it counts as asleep, because it needs no CPU.
    pub(crate) fn set_started(&self, is_started: bool) {
        match is_started {
            true => self.wake.end_sleep(),
            false => self.wake.announce_sleep(),
        }
        self.is_started.store(is_started, Ordering::Release);
    }

    /// Returns `false` for a [spare shard](crate::start_with_spare) until it runs.
    pub fn is_started(&self) -> bool {
        self.is_started.load(Ordering::Acquire)
    }

    /// Returns the shard's ID.
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// Queues a message for the shard, waking it if it is asleep. Never blocks.
    ///
    /// The queue is unbounded, so callers that forward network data must apply their own limit.
    ///
    /// # Errors
    /// Returns [`ShardEnded`] and drops the message if the shard has stopped, or is not started.
    pub fn send(&self, message: C) -> Result<(), ShardEnded> {
        if !self.is_started() {
            return Err(ShardEnded);
        }
        self.control.send(message).map_err(|_| ShardEnded)?;
        self.wake.wake();
        Ok(())
    }

    /// Like [`send`](Self::send), for a message that may be lost, such as a repeated query. Returns
    /// `false` and drops it if the shard has stopped, or if 65 536 messages wait for it.
    pub fn offer(&self, message: C) -> bool {
        self.control.len() < OFFERED_MAX && self.send(message).is_ok()
    }

    /// Wakes the shard if it is asleep.
    ///
    /// Call this after making new work visible to [`has_inbound`](crate::Service::has_inbound).
    /// This method issues the required `SeqCst` fence.
    pub fn wake(&self) {
        self.wake.wake();
    }

    /// Like [`wake`](Self::wake), but wakes the shard without issuing a `SeqCst` fence.
    ///
    /// The caller must have executed the fence after making its work visible. One fence is enough
    /// for several shards.
    pub fn wake_after_fence(&self) {
        self.wake.wake_after_fence();
    }
}

/// Error returned by [`Handle::send`] when the shard has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardEnded;

impl fmt::Display for ShardEnded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the shard has ended")
    }
}

impl Error for ShardEnded {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offers_to_a_stalled_shard_have_a_limit() {
        let (control, receiver) = crossbeam_channel::unbounded();
        let handle = Handle::new(ShardId(0), control, Arc::new(Wake::new().unwrap()));
        assert!((0..OFFERED_MAX).all(|number| handle.offer(number)));
        assert!(!handle.offer(0));
        assert_eq!(receiver.try_recv(), Ok(0));
        assert!(handle.offer(0) && handle.send(0).is_ok());
    }

    #[test]
    fn a_message_to_an_ended_shard_is_an_error() {
        let (control, receiver) = crossbeam_channel::unbounded();
        let handle = Handle::new(ShardId(0), control, Arc::new(Wake::new().unwrap()));
        assert_eq!(handle.send(1), Ok(()));
        drop(receiver);
        assert_eq!(handle.clone().send(2), Err(ShardEnded));
        assert_eq!(ShardEnded.to_string(), "the shard has ended");
    }
}
