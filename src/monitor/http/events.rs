//! Messages of other threads to the polling thread.

use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, unbounded};
use gnatsd_access::tls::{Session, Step};
use gnatsd_core::auth::Login;
use rustix::event::{EventfdFlags, PollFd, PollFlags, eventfd};

use super::budget::EncodedResponse;
use super::login::Attempt;

/// Message to the polling thread.
pub(super) enum Event {
    /// The port has a new listener.
    Listener(TcpListener),
    /// The work for the connection with this id is done.
    Done(u64, Outcome),
}

/// Result of the work that another thread has done for a connection.
pub(super) enum Outcome {
    Handshake(Box<Session>, Step),
    Login(Box<Attempt>, Login),
    Response(EncodedResponse),
    /// The work has panicked, or its connection has been closed.
    Failed,
}

/// Sends events and wakes the polling thread.
#[derive(Clone)]
pub(super) struct EventSender {
    sender: Sender<Event>,
    wake: Arc<OwnedFd>,
}

impl EventSender {
    pub(super) fn send(&self, event: Event) {
        // The polling thread runs until the process ends, and the counter of `wake` cannot fill up.
        let _ = self.sender.send(event);
        let _ = rustix::io::write(&self.wake, &1_u64.to_ne_bytes());
    }
}

/// Events that the polling thread has not handled yet. Each piece of work causes one, so the
/// limits of the workers and of the password checks limit them, too.
pub(super) struct Events {
    receiver: Receiver<Event>,
    sender: EventSender,
}

impl Events {
    /// Creates an empty queue.
    ///
    /// # Errors
    ///
    /// Returns an error if the process has no free file descriptor.
    pub(super) fn new() -> io::Result<Self> {
        let (sender, receiver) = unbounded();
        let wake = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        let sender = EventSender { sender, wake };
        Ok(Events { receiver, sender })
    }

    pub(super) fn sender(&self) -> EventSender {
        self.sender.clone()
    }

    /// Returns the descriptor that becomes readable when there are events.
    pub(super) fn poll_fd(&self) -> PollFd<'_> {
        PollFd::new(&self.sender.wake, PollFlags::IN)
    }

    /// Removes and returns all events.
    pub(super) fn take(&self) -> Vec<Event> {
        // This fails if nobody has woken the thread.
        let _ = rustix::io::read(&self.sender.wake, &mut [0; 8]);
        self.receiver.try_iter().collect()
    }
}
