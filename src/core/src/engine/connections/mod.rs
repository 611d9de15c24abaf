//! The connections of a shard: their buffers, waits, timers, logins and permissions.
//!
//! Nothing here reads or writes a socket, or knows about other shards. A connection that ends is
//! only marked, and stays in the table until the turn finishes the end. A key therefore stays valid
//! during an operation, and the table can be indexed with it.

mod account;
mod close;
mod connection;
mod deadlines;
mod devices;
mod drops;
mod input;
mod internal;
mod login;
mod memory;
mod moves;
mod new_logins;
mod output;
mod reload;
mod rights;
mod slow_subjects;
mod stored_rights;
mod terms;
mod throttle;
mod timers;
mod waits;
mod wires;

use std::collections::{BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};

use super::context::Context;
use super::refs::ConnRef;
use crate::engine::snapshot::Drops;
use crate::interest::{ConnKey, Interest};
use crate::meter::count_call;
use crate::permissions::PermitMemory;
pub(crate) use close::{Ended, Farewell};
pub(crate) use connection::{CatchUp, Connection, ConnectionState, Peer, Protocol, Role};
use deadlines::Deadlines;
pub(crate) use devices::surroundings;
pub(crate) use input::{HeldInput, InputBuffers, PARTIAL_INPUT_COPIED_BYTES_MAX};
pub(crate) use internal::INTERNAL_LIMITS;
use internal::InternalClients;
pub(crate) use memory::Memory;
pub use moves::MovedConnection;
pub(crate) use output::Output;
use reload::Reload;
pub(crate) use rights::subscription_filter;
pub(crate) use slow_subjects::{FREE_BYTES, SLOW_SUBJECTS_MAX, STREAM_PREFIX};
pub(crate) use throttle::Lag;
pub(crate) use timers::Due;
pub(crate) use waits::Wait;
pub(crate) use wires::{Notice, Receiver, Side, Wire, Wires};

/// Owner of all connections of a shard.
#[derive(Debug)]
pub(crate) struct Connections {
    table: Table,
    output: Output,
    input: InputBuffers,
    /// PING timers, one for each open connection.
    ping_timers: Deadlines,
    /// All other timers.
    timers: Deadlines,
    /// Ends that the turn has not finished yet, oldest first.
    ended: VecDeque<Ended>,
    reload: Reload,
    internal: InternalClients,
    wires: Wires,
    drops: std::collections::VecDeque<Drops>,
    /// Clients that have logged in since the events were recorded. `None` if none are recorded.
    new_logins: Option<VecDeque<ConnKey>>,
    /// Memory of the reply permits of all connections.
    permits: PermitMemory,
    /// Sum of the [`login_bytes`](Connection::login_bytes) of all connections.
    login_bytes: usize,
    /// Seed for hashing the subjects that permissions are checked for.
    hash_seed: u64,
    #[cfg(debug_assertions)]
    output_peak: (usize, usize),
}

/// Connections by their keys. They are boxed, so that empty places and growth cost little.
#[derive(Debug, Default)]
struct Table {
    slots: Vec<Option<Box<Connection>>>,
}

impl Table {
    #[inline]
    fn get(&self, key: ConnKey) -> Option<&Connection> {
        count_call();
        self.slots.get(key.0 as usize)?.as_deref()
    }

    #[inline]
    fn get_mut(&mut self, key: ConnKey) -> Option<&mut Connection> {
        count_call();
        self.slots.get_mut(key.0 as usize)?.as_deref_mut()
    }

    #[inline]
    fn find(&self, conn: ConnRef) -> Option<&Connection> {
        self.get(conn.key()).filter(|c| c.id == conn)
    }

    #[inline]
    fn find_mut(&mut self, conn: ConnRef) -> Option<&mut Connection> {
        self.get_mut(conn.key()).filter(|c| c.id == conn)
    }

    /// Returns a connection that has not been released.
    #[inline]
    fn at(&mut self, key: ConnKey) -> &mut Connection {
        self.get_mut(key).expect("a key in use")
    }
}

impl Index<ConnKey> for Connections {
    type Output = Connection;

    #[inline]
    fn index(&self, key: ConnKey) -> &Connection {
        self.table.get(key).expect("a key in use")
    }
}

impl IndexMut<ConnKey> for Connections {
    #[inline]
    fn index_mut(&mut self, key: ConnKey) -> &mut Connection {
        self.table.at(key)
    }
}

impl Connections {
    pub(crate) fn new(shards: u16, hash_seed: u64) -> Self {
        Connections {
            table: Table::default(),
            output: Output::default(),
            input: InputBuffers::new(shards),
            ping_timers: Deadlines::default(),
            timers: Deadlines::default(),
            ended: VecDeque::new(),
            reload: Reload::default(),
            internal: InternalClients::default(),
            wires: Wires::default(),
            drops: Default::default(),
            new_logins: None,
            permits: PermitMemory::default(),
            login_bytes: 0,
            hash_seed,
            #[cfg(debug_assertions)]
            output_peak: (0, 0),
        }
    }

    /// Adds a new connection and starts its PING timer.
    pub(crate) fn insert(&mut self, cx: &mut Context, connection: Connection) {
        self.ping_timers.push(connection.ping.due(), connection.id);
        cx.stats.websocket_connections += u64::from(connection.is_web_client());
        cx.stats.mqtt_connections += u64::from(connection.is_device());
        cx.stats.connections += 1;
        cx.stats.connections_total += 1;
        self.store(cx, connection);
    }

    fn store(&mut self, cx: &Context, mut connection: Connection) {
        self.login_bytes += connection.login_bytes();
        self.reload.add_member(cx, &connection);
        connection.revision = self.reload.revision();
        let (slots, at) = (&mut self.table.slots, connection.id.key().0 as usize);
        if at >= slots.len() {
            slots.resize_with(at + 1, || None);
        }
        debug_assert!(slots[at].is_none(), "key given twice");
        slots[at] = Some(Box::new(connection));
    }

    /// Removes a connection, and shrinks the table if most of it is unused.
    ///
    /// # Cost
    /// Amortized constant time, because each unused slot is dropped only once.
    fn remove(&mut self, key: ConnKey) -> Box<Connection> {
        let slots = &mut self.table.slots;
        let removed = slots[key.0 as usize].take().expect("a key in use");
        self.login_bytes -= removed.login_bytes();
        self.reload.remove_member(&removed);
        self.wires.remove(key);
        while let Some(None) = slots.last() {
            slots.pop();
        }
        if slots.len() < slots.capacity() / 4 {
            slots.shrink_to(slots.capacity() / 2);
        }
        removed
    }

    /// Returns the connection with a key that comes from outside the engine.
    #[inline]
    pub(crate) fn get(&self, key: ConnKey) -> Option<&Connection> {
        self.table.get(key)
    }

    /// Resolves a reference. Returns `None` if its connection has been released.
    #[inline]
    pub(crate) fn find(&self, conn: ConnRef) -> Option<&Connection> {
        self.table.find(conn)
    }

    /// Like [`find`](Self::find), but also returns `None` if the connection has ended.
    #[inline]
    pub(crate) fn find_open(&mut self, conn: ConnRef) -> Option<&mut Connection> {
        self.table.find_mut(conn).filter(|c| c.is_open())
    }

    /// Returns the connections in the order of their keys, starting at the key `from`.
    pub(crate) fn iter_from(&self, from: u32) -> impl Iterator<Item = &Connection> {
        let slots = self.table.slots.get(from as usize..).unwrap_or_default();
        slots.iter().filter_map(|slot| slot.as_deref())
    }

    /// Returns the keys of the open connections that `is_wanted` accepts.
    ///
    /// # Cost
    /// Visits all connections. Only an operator can cause this call.
    pub(crate) fn open_keys(&self, is_wanted: impl Fn(&Connection) -> bool) -> Vec<ConnKey> {
        let wanted = self.iter_from(0).filter(|c| c.is_open() && is_wanted(c));
        wanted.map(|c| c.id.key()).collect()
    }

    /// Returns the key of the open client or leaf connection with the id `cid`.
    ///
    /// # Cost
    /// Visits all connections. Only an operator can cause this call.
    pub(crate) fn find_client(&self, cid: u64) -> Option<ConnKey> {
        self.open_keys(|c| c.is_client_or_leaf() && c.peer.cid == cid)
            .pop()
    }

    #[inline]
    pub(crate) fn output(&self) -> &Output {
        &self.output
    }

    #[inline]
    pub(crate) fn output_mut(&mut self) -> &mut Output {
        &mut self.output
    }

    /// Returns a connection together with the owner of its pending data.
    #[inline]
    pub(crate) fn with_output(&mut self, key: ConnKey) -> (&mut Connection, &mut Output) {
        (self.table.at(key), &mut self.output)
    }

    #[inline]
    pub(crate) fn input(&self) -> &InputBuffers {
        &self.input
    }

    #[inline]
    pub(crate) fn input_mut(&mut self) -> &mut InputBuffers {
        &mut self.input
    }

    /// Returns a connection together with the owner of its unhandled input.
    #[inline]
    pub(crate) fn with_input(&mut self, key: ConnKey) -> (&mut Connection, &mut InputBuffers) {
        (self.table.at(key), &mut self.input)
    }

    /// Checks the queues and the counters. `delivery_bytes` is the input that deliveries hold.
    ///
    /// # Panics
    /// If they do not agree with the connections.
    pub(crate) fn check_invariants(
        &self,
        cx: &Context,
        interest: &Interest,
        delivery_bytes: usize,
    ) {
        let ready: BTreeSet<ConnRef> = cx.ready.iter().collect();
        let dirty: BTreeSet<ConnRef> = self.output.queued().collect();
        for c in self.iter_from(0) {
            assert_eq!(c.ready.is_set(), ready.contains(&c.id), "{:?}", c.id);
            assert_eq!(c.dirty.is_set(), dirty.contains(&c.id), "{:?}", c.id);
        }
        let sum = |of: fn(&Connection) -> usize| self.iter_from(0).map(of).sum::<usize>();
        let subscriptions = interest.stats().subscriptions - interest.shadow_count() as u64;
        assert_eq!(sum(|c| c.subs.len()) as u64, subscriptions, "subscriptions");
        assert_eq!(
            sum(|c| (c.is_open() && !c.is_internal()).into()) as u64,
            cx.stats.connections,
            "open connections"
        );
        let (chunks, input) = (self.output.lent_bytes(), self.input.held_bytes());
        assert_eq!(sum(|c| c.outbox.memory_bytes()), chunks, "pending data");
        assert_eq!(
            sum(|c| c.input.capacity()) + delivery_bytes,
            input,
            "held input"
        );
        assert_eq!(sum(Connection::login_bytes), self.login_bytes, "logins");
        let charged = interest.charged_bytes();
        assert_eq!(
            sum(|c| c.subs.memory_bytes()),
            charged,
            "memory of subscriptions"
        );
    }
}
