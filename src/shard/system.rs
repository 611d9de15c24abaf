//! What a shard does for the system account: it serves the internal client, reports events, and
//! closes or warns single clients.

use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crossbeam_channel::{Receiver, Sender, unbounded};
use gnatsd_core::engine::{Engine, SystemEvent};
use gnatsd_core::time::Time;
use gnatsd_shards::Io;

use super::sockets::{Socket, SocketEdge, Stage, key_of};

/// Maximum memory of the events that wait to be published, in bytes. Further ones are dropped.
const EVENT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Request of the system account to a shard.
#[derive(Debug)]
pub enum SystemControl {
    /// Starts reporting events.
    Report(EventSender),
    /// Hands over a non-blocking socket as the connection of the internal client.
    Open(UnixStream),
    /// Closes the client with this id. Only its shard responds.
    Kick(u64, Sender<Result<(), &'static str>>),
    /// Asks the client with this id to move to another server. Only its shard responds.
    SendLameDuck(u64, Sender<Result<(), &'static str>>),
}

impl SystemControl {
    /// Carries out the request. `events` is where the shard reports its events.
    pub(super) fn apply<I: Io>(
        self,
        engine: &mut Engine,
        edge: &mut SocketEdge<'_, I>,
        events: &mut Option<EventSender>,
        now: Time,
    ) {
        match self {
            SystemControl::Report(to) => {
                engine.record_events();
                *events = Some(to);
            }
            SystemControl::Open(_) if engine.is_stopping() => {}
            SystemControl::Open(stream) => open_internal(engine, edge, stream, now),
            SystemControl::Kick(cid, to) => {
                if engine.kick(edge, cid, now) {
                    let _ = to.try_send(Ok(()));
                }
            }
            SystemControl::SendLameDuck(cid, to) => {
                if let Some(is_sent) = engine.send_lame_duck(cid, now) {
                    let error = "client does not support Lame Duck Mode or is not ready to \
                                 receive the notification";
                    let _ = to.try_send(is_sent.then_some(()).ok_or(error));
                }
            }
        }
    }
}

/// Starts serving the internal client. After a failure its socket is closed, and it tries again.
fn open_internal<I: Io>(
    engine: &mut Engine,
    edge: &mut SocketEdge<'_, I>,
    stream: UnixStream,
    now: Time,
) {
    // The drivers only use the calls that all stream sockets have.
    let stream = Rc::new(TcpStream::from(OwnedFd::from(stream)));
    if let Ok(token) = edge.io.attach(Rc::clone(&stream)) {
        edge.sockets.insert(Socket {
            stream,
            token,
            cid: 0,
            is_counted: false,
            stage: Stage::Clear,
        });
        engine.open_internal(edge, key_of(token), now);
    }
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
