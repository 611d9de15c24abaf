//! Reports which connections have input.
//!
//! Loads with hundreds of connections use it instead of `poll`, whose cost grows with the number of
//! idle connections.

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::io::Errno;

use crate::Result;
use crate::wire::Connection;

/// Maximum number of connections that a call reports.
const EVENTS_MAX: usize = 256;

/// Set of connections that are observed for input.
pub(super) struct Readiness {
    epoll: OwnedFd,
    events: Vec<Event>,
}

impl Readiness {
    /// Creates an empty set.
    ///
    /// # Errors
    /// Returns an error if this process has no free descriptor.
    pub(super) fn new() -> Result<Self> {
        Ok(Self {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            events: Vec::with_capacity(EVENTS_MAX),
        })
    }

    /// Adds a connection, which is reported as `key`.
    ///
    /// # Errors
    /// Returns an error if the connection was added before.
    pub(super) fn add(&self, connection: &Connection, key: usize) -> Result<()> {
        let data = EventData::new_u64(key as u64);
        epoll::add(&self.epoll, connection, data, EventFlags::IN)?;
        Ok(())
    }

    /// Waits until a connection has input, for at most `limit`. Returns the keys of the connections
    /// with input, which are none after a timeout or a signal.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    pub(super) fn wait(&mut self, limit: Duration) -> Result<impl Iterator<Item = usize>> {
        self.events.clear();
        let limit = Timespec::try_from(limit)?;
        let room = rustix::buffer::spare_capacity(&mut self.events);
        match epoll::wait(&self.epoll, room, Some(&limit)) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(e) => return Err(format!("epoll: {e}").into()),
        }
        // The keys were created from `usize`.
        Ok(self.events.iter().map(|event| event.data.u64() as usize))
    }
}
