//! The way from shard 0 to the stream thread, and the messages in the other direction.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread::Thread;

use crossbeam_channel::Sender;
use gnatsd_core::engine::Address;
use gnatsd_streams::interface::{Input, LinkCommand, LinkEvent};

/// Number of bytes that wait for the stream thread, from which no link is read.
const WAITING_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Message to the shard that owns the links.
#[derive(Debug)]
pub enum LinkControl {
    /// The commands of one step. An empty list only causes a turn.
    Commands(Vec<LinkCommand>),
    /// Requests a signal when the engine has handled the input of all links.
    Flush(Sender<()>),
    /// The inboxes that another shard has found for some questions. `None` is a request that has
    /// ended.
    Inboxes(Vec<(u64, Option<Address>)>),
}

/// Count of the bytes that have been handed over, and that no step has handled yet.
#[derive(Clone, Debug, Default)]
pub struct WaitingBytes(Arc<AtomicUsize>);

impl WaitingBytes {
    /// Returns the number of bytes for which `input` counts.
    pub fn of(input: &Input) -> usize {
        let Input::Links { events, .. } = input else {
            return 0;
        };
        let received = events.iter().map(|event| match event {
            LinkEvent::Received { bytes, .. } => bytes.len(),
            _ => 0,
        });
        received.sum::<usize>() + events.capacity() * size_of::<LinkEvent>()
    }

    /// Subtracts bytes that have been handled. Returns whether the shard may wait for that, and
    /// needs a turn.
    #[must_use]
    pub fn release(&self, bytes: usize) -> bool {
        bytes > 0 && self.0.fetch_sub(bytes, SeqCst) >= WAITING_BYTES_MAX
    }
}

/// Sending side of the hand-overs. It never blocks.
#[derive(Debug)]
pub struct LinkPort {
    inputs: Sender<Input>,
    thread: Thread,
    waiting: WaitingBytes,
}

impl LinkPort {
    /// Creates a port that unparks `thread` after each of its `inputs`.
    pub fn new(inputs: Sender<Input>, thread: Thread, waiting: WaitingBytes) -> Self {
        LinkPort {
            inputs,
            thread,
            waiting,
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.waiting.0.load(SeqCst) < WAITING_BYTES_MAX
    }

    pub(super) fn hand_over(&self, events: Vec<LinkEvent>, interest_version: u64) {
        let input = Input::Links {
            events,
            interest_version,
        };
        self.waiting.0.fetch_add(WaitingBytes::of(&input), SeqCst);
        // Sending fails only if the thread has ended, and then the process ends, too.
        let _ = self.inputs.send(input);
        self.thread.unpark();
    }
}
