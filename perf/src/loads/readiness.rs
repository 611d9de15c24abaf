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

/// Maximum number of readable connections reported per poll.
const EVENTS_MAX: usize = 256;

/// Polls a set of connections for readability.
pub(super) struct Readiness {
    epoll: OwnedFd,
    events: Vec<Event>,
}

impl Readiness {
    /// Creates a poller with no registered connections.
    ///
    /// # Errors
    /// Returns an error if this process is out of file descriptors.
    pub(super) fn new() -> Result<Self> {
        Ok(Self {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            events: Vec::with_capacity(EVENTS_MAX),
        })
    }

    /// Registers a connection with the poller under `key`.
    ///
    /// # Errors
    /// Returns an error if the connection is already registered.
    pub(super) fn add(&self, connection: &Connection, key: usize) -> Result<()> {
        let data = EventData::new_u64(key as u64);
        epoll::add(&self.epoll, connection, data, EventFlags::IN)?;
        Ok(())
    }

    /// Waits up to `limit` for input and returns the keys of the readable connections. The iterator
    /// is empty if the wait times out or is interrupted by a signal.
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
