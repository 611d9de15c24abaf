//! Driver based on epoll, with level-triggered registrations and one-shot notifications.
//!
//! A socket stays registered for reading, and the driver decides whether a notification is wanted.
//! The one-shot mode of epoll would need one `epoll_ctl` per message on a busy connection. The
//! disadvantage is that the kernel reports sockets that are not armed. Such a registration is
//! removed when the shard wants to sleep, or after [`UNWANTED_EVENTS_MAX`] unwanted events in a
//! row, and added again when the socket is armed. A socket is registered for writing only while it
//! is armed.
//!
//! The driver uses `rustix` and not the `polling` crate. The `wait` function of `polling` makes
//! five system calls, because it arms its timer and its notifier each time. It took 1.8 µs instead
//! of 0.2 µs if no socket was ready.

use std::io;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::io::Errno;

use super::alarm::Alarm;
use super::slab::Slab;
use super::{Direction, Driver, WakeReason, name_call, write_one_by_one};
use crate::wake::Wake;
use crate::{Ready, SocketWrite, Token};

/// Epoll key for the shard's wake-up eventfd. It cannot collide with a socket's key, because socket
/// tokens are 32-bit.
const SIGNAL_KEY: u64 = u64::MAX;

/// Epoll key for the descriptor of the [`Alarm`].
const ALARM_KEY: u64 = u64::MAX - 1;

/// Maximum number of events returned per `epoll_wait` call.
const EVENTS_PER_WAIT: usize = 1024;

/// Epoll events that mark a socket as readable.
///
/// The kernel always reports `HUP` and `ERR`. Urgent data is not included, because no service reads
/// it.
const READ_FLAGS: EventFlags = EventFlags::IN.union(EventFlags::HUP).union(EventFlags::ERR);

/// Epoll events that mark a socket as writable.
const WRITE_FLAGS: EventFlags = EventFlags::OUT
    .union(EventFlags::HUP)
    .union(EventFlags::ERR);

/// Number of consecutive unrequested events after which a socket is deregistered from epoll.
const UNWANTED_EVENTS_MAX: u8 = 16;

/// Whether a socket is watched for reading, writing, both or neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Interest {
    read: bool,
    write: bool,
}

impl Interest {
    const NONE: Self = Self {
        read: false,
        write: false,
    };
    const READ: Self = Self {
        read: true,
        write: false,
    };

    fn is_none(self) -> bool {
        self == Self::NONE
    }

    fn flags(self) -> EventFlags {
        let mut flags = EventFlags::empty();
        flags.set(EventFlags::IN, self.read);
        flags.set(EventFlags::OUT, self.write);
        flags
    }
}

#[derive(Debug)]
struct Slot {
    stream: Rc<TcpStream>,
    armed: Interest,
    /// Read and write events that the socket is currently registered for with epoll.
    ///
    /// If neither is wanted, the socket is deregistered, because epoll would still report hang-ups.
    registered: Interest,
    /// Number of consecutive epoll events for this socket that the service did not request.
    unwanted_events: u8,
}

impl Slot {
    /// Updates the socket's epoll registration to match `wanted`.
    fn register(&mut self, epoll: &OwnedFd, token: Token, wanted: Interest) -> io::Result<()> {
        if wanted == self.registered {
            return Ok(());
        }
        let data = EventData::new_u64(u64::from(token.0));
        if wanted.is_none() {
            epoll::delete(epoll, &*self.stream)?;
        } else if self.registered.is_none() {
            epoll::add(epoll, &*self.stream, data, wanted.flags())?;
        } else {
            epoll::modify(epoll, &*self.stream, data, wanted.flags())?;
        }
        self.registered = wanted;
        Ok(())
    }
}

/// Epoll-based I/O driver for a shard.
pub(crate) struct EpollDriver {
    slots: Slab<Slot>,
    /// Pending readiness events, each tagged with its socket's slot generation to detect stale
    /// events.
    ready: Vec<(Ready, u32)>,
    wake: Arc<Wake>,
    epoll: OwnedFd,
    /// Timer for distant deadlines. If the system refuses it, all waits use a timeout.
    alarm: Option<Alarm>,
    /// Buffer for epoll events, reused to avoid allocations.
    events: Vec<Event>,
}

impl EpollDriver {
    /// Creates an epoll instance that watches the shard's eventfd for wake-ups.
    ///
    /// # Errors
    /// Returns an error if the process is out of file descriptors.
    pub(crate) fn new(wake: Arc<Wake>) -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let data = EventData::new_u64(SIGNAL_KEY);
        epoll::add(&epoll, wake.signal().fd(), data, EventFlags::IN)?;
        let data = EventData::new_u64(ALARM_KEY);
        let is_added = |alarm: &Alarm| epoll::add(&epoll, alarm.fd(), data, EventFlags::IN).is_ok();
        Ok(Self {
            alarm: Alarm::new().ok().filter(is_added),
            slots: Slab::new(),
            ready: Vec::new(),
            wake,
            epoll,
            events: Vec::with_capacity(EVENTS_PER_WAIT),
        })
    }

    fn arm(&mut self, token: Token, direction: Direction) {
        let generation = self.slots.generation(token);
        let Some(slot) = self.slots.get_mut(token) else {
            return;
        };
        let mut wanted = slot.registered;
        match direction {
            Direction::Read => {
                slot.armed.read = true;
                wanted.read = true;
            }
            Direction::Write => {
                slot.armed.write = true;
                wanted.write = true;
            }
        }
        if slot.register(&self.epoll, token, wanted).is_err() {
            // The kernel has no memory for the registration. Notify the service, so that it tries
            // the operation and arms the socket again.
            match direction {
                Direction::Read => slot.armed.read = false,
                Direction::Write => slot.armed.write = false,
            }
            self.ready
                .push((Ready::for_direction(token, direction), generation));
        }
    }

    /// Waits for epoll events and queues the requested readiness notifications. Does not block if
    /// `until` is `None`.
    ///
    /// Returns whether another thread has woken up the shard.
    fn wait_for_events(&mut self, until: Option<Instant>) -> io::Result<bool> {
        let is_parking = until.is_some();
        let timeout = match until {
            None => Some(Timespec::default()),
            Some(until) if self.alarm.as_mut().is_some_and(|a| a.expire_by(until)) => None,
            Some(until) => Some(timeout(until)),
        };
        self.events.clear();
        match epoll::wait(
            &self.epoll,
            spare_capacity(&mut self.events),
            timeout.as_ref(),
        ) {
            // A signal handler has interrupted the wait. The caller waits again if necessary.
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(name_call("epoll_wait", &error.into())),
        }
        let mut is_signalled = false;
        for event in &self.events {
            // The struct is packed, so copy the fields instead of borrowing them.
            let (key, flags) = (event.data.u64(), event.flags);
            if key == SIGNAL_KEY {
                self.wake.signal().drain();
                is_signalled = true;
                continue;
            }
            let Ok(index) = u32::try_from(key) else {
                debug_assert_eq!(key, ALARM_KEY);
                self.alarm.iter_mut().for_each(Alarm::reset);
                continue;
            };
            let token = Token(index);
            let generation = self.slots.generation(token);
            if let Some(slot) = self.slots.get_mut(token)
                && let Some(ready) = handle_event(&self.epoll, slot, token, flags, is_parking)
            {
                self.ready.push((ready, generation));
            }
        }
        Ok(is_signalled)
    }
}

/// Converts a deadline to an `epoll_wait` timeout.
///
/// Rounds up to whole milliseconds, the resolution of `epoll_wait`, because waking early would
/// waste a loop iteration.
fn timeout(until: Instant) -> Timespec {
    let rest = until.saturating_duration_since(Instant::now());
    let milliseconds = rest.as_nanos().div_ceil(1_000_000);
    // One day is enough if the value does not fit, because the loop limits every sleep to much
    // less.
    let milliseconds = i64::try_from(milliseconds).unwrap_or(86_400_000);
    Timespec {
        tv_sec: milliseconds / 1_000,
        tv_nsec: milliseconds % 1_000 * 1_000_000,
    }
}

/// Converts an epoll event to a readiness notification, or returns `None` if none was requested.
///
/// An unrequested event may deregister the socket so that it does not keep the shard awake. If
/// deregistering fails, it is retried on the next such event.
fn handle_event(
    epoll: &OwnedFd,
    slot: &mut Slot,
    token: Token,
    flags: EventFlags,
    is_parking: bool,
) -> Option<Ready> {
    let readable = flags.intersects(READ_FLAGS) && slot.armed.read;
    let writable = flags.intersects(WRITE_FLAGS) && slot.armed.write;
    if !readable && !writable {
        slot.unwanted_events += 1;
        if is_parking || slot.unwanted_events >= UNWANTED_EVENTS_MAX {
            slot.unwanted_events = 0;
            let _ = slot.register(epoll, token, slot.armed);
        }
        return None;
    }
    slot.unwanted_events = 0;
    slot.armed.read &= !readable;
    slot.armed.write &= !writable;
    let wanted = Interest {
        read: slot.registered.read,
        write: slot.armed.write,
    };
    let _ = slot.register(epoll, token, wanted);
    Some(Ready {
        token,
        readable,
        writable,
    })
}

impl Driver for EpollDriver {
    fn attach(&mut self, stream: Rc<TcpStream>) -> io::Result<Token> {
        let epoll = &self.epoll;
        self.slots.try_insert(|token, _| {
            let mut slot = Slot {
                stream,
                armed: Interest::NONE,
                registered: Interest::NONE,
                unwanted_events: 0,
            };
            slot.register(epoll, token, Interest::READ)?;
            Ok(slot)
        })
    }

    fn lend_token(&mut self) -> Token {
        self.slots.lend()
    }

    fn return_token(&mut self, token: Token) {
        self.slots.take_back(token);
    }

    fn detach(&mut self, token: Token) {
        if let Some(mut slot) = self.slots.remove(token) {
            // Removing an open and registered socket does not fail.
            let _ = slot.register(&self.epoll, token, Interest::NONE);
        }
    }

    fn arm_read(&mut self, token: Token) {
        self.arm(token, Direction::Read);
    }

    fn arm_write(&mut self, token: Token) {
        self.arm(token, Direction::Write);
    }

    fn take_ready(&mut self, out: &mut Vec<Ready>) {
        for (ready, generation) in self.ready.drain(..) {
            if self.slots.get_current(ready.token, generation).is_some() {
                out.push(ready);
            }
        }
    }

    fn write_each(&mut self, writes: &mut [SocketWrite<'_>]) {
        write_one_by_one(writes);
    }

    fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    fn turn(&mut self) -> io::Result<()> {
        self.wait_for_events(None)?;
        Ok(())
    }

    fn park(&mut self, until: Instant) -> io::Result<WakeReason> {
        loop {
            if !self.ready.is_empty() {
                return Ok(WakeReason::Ready);
            }
            if self.wait_for_events(Some(until))? {
                return Ok(WakeReason::Signal);
            }
            if self.ready.is_empty() && Instant::now() >= until {
                return Ok(WakeReason::Deadline);
            }
        }
    }

    fn close(self) -> io::Result<()> {
        // Attached sockets leave the epoll instance when their descriptor or the instance is
        // closed.
        Ok(())
    }
}
