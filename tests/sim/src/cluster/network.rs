//! Network between the hosts of a simulated cluster.
//!
//! A *link* is a TCP connection between two servers. It joins two [`Socket`]s: what one server
//! writes to its socket is the data in flight of the other one. Data is delayed, but it is only
//! lost with its link.

use std::cell::{Ref, RefCell, RefMut};
use std::rc::Rc;
use std::time::Duration;

use gnatsd_core::time::Time;

use super::plan::{Damage, HOSTS_MAX, HostId};
use super::process::ProcessId;
use crate::rng::Rng;
use crate::shared::Shared;
use crate::sockets::{Socket, SocketId};

/// One end of a link.
pub(super) struct End {
    pub(super) host: HostId,
    pub(super) process: ProcessId,
    pub(super) socket: SocketId,
    shared: Rc<RefCell<Shared>>,
    /// Whether nothing from this end arrives any more.
    is_mute: bool,
    /// Time at which the waiting data of this end arrives. `None` if there is none.
    arrives_at: Option<Time>,
    /// Time before which no data of this end arrives.
    pub(super) held_until: Time,
}

impl End {
    pub(super) fn new(
        host: HostId,
        process: ProcessId,
        socket: SocketId,
        shared: &Rc<RefCell<Shared>>,
    ) -> Self {
        End {
            host,
            process,
            socket,
            shared: Rc::clone(shared),
            is_mute: false,
            arrives_at: None,
            held_until: Time::ZERO,
        }
    }

    /// Returns whether the server has registered this connection as a route.
    pub(super) fn is_route(&self) -> bool {
        self.shared
            .borrow()
            .routes
            .registered
            .iter()
            .any(|it| it.0 == self.socket)
    }

    /// Returns whether the server has not ended this connection.
    pub(super) fn is_open(&self) -> bool {
        self.socket().ended.is_none()
    }

    fn socket(&self) -> Ref<'_, Socket> {
        Ref::map(self.shared.borrow(), |s| &s.sockets.all[self.socket])
    }

    fn socket_mut(&self) -> RefMut<'_, Socket> {
        RefMut::map(self.shared.borrow_mut(), |s| {
            &mut s.sockets.all[self.socket]
        })
    }
}

/// What happens next in one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transfer {
    /// Data, or an EOF that is in flight, moves towards the receiver.
    Data,
    /// The sender has closed its side, and all its data is in flight.
    Eof,
    /// The receiver's socket is gone, so the sender gets a reset.
    Reset,
}

/// Connection between two servers, or from a server to itself.
pub(super) struct Link {
    /// Number of the link. It is never reused.
    pub(super) id: usize,
    /// The end that has dialled, and the end that has accepted.
    pub(super) ends: [End; 2],
    /// Whether the link joins two regions. Messages then go only from its first end.
    pub(super) is_gateway: bool,
    /// Whether the link has been the only route between its servers at a rest.
    pub(super) is_established: bool,
}

impl Link {
    /// Returns whether data can still pass in both directions.
    pub(super) fn is_intact(&self) -> bool {
        let is_open = |end: &End| !end.is_mute && !end.socket().is_done();
        self.ends.iter().all(is_open)
    }

    /// Returns whether the link has failed, but a server still waits for its data.
    pub(super) fn is_half_open(&self) -> bool {
        !self.is_intact() && self.ends.iter().any(|end| !end.socket().is_done())
    }

    /// Returns whether both servers have read everything that the other one has written.
    pub(super) fn is_drained(&self) -> bool {
        self.ends.iter().all(|end| {
            let socket = end.socket();
            socket.to_client.is_empty() && !socket.has_unread() && !socket.is_closed
        })
    }

    /// Returns whether the link is no longer needed, because neither socket can receive or send.
    fn is_over(&self) -> bool {
        self.ends.iter().all(|end| {
            let socket = end.socket();
            socket.is_done() && socket.ended.is_some()
        })
    }

    fn next_transfer(&self, from: usize, can_answer: bool) -> Option<Transfer> {
        let (sender, receiver) = (self.ends[from].socket(), self.ends[1 - from].socket());
        let has_data = !sender.to_client.is_empty();
        if receiver.is_done() {
            (has_data && can_answer).then_some(Transfer::Reset)
        } else if receiver.can_arrive() || has_data && receiver.outgoing.is_empty() {
            Some(Transfer::Data)
        } else {
            (!has_data && sender.has_sent_eof() && !receiver.is_closed).then_some(Transfer::Eof)
        }
    }

    /// Applies a fault. `end` is the index of the end that sees it first.
    pub(super) fn damage(&mut self, end: usize, damage: Damage) {
        let (resets, mutes) = match damage {
            Damage::Reset => (2, 0),
            Damage::ResetOneEnd => (1, 0),
            Damage::HalfOpen => (1, 2),
            Damage::DeadOneWay => (0, 1),
            Damage::Dead => (0, 2),
        };
        for &at in &[end, 1 - end][..resets] {
            self.ends[at].socket_mut().kill();
        }
        for &at in &[end, 1 - end][..mutes] {
            self.ends[at].is_mute = true;
        }
    }
}

/// Links and partitions between the hosts.
pub(super) struct Network {
    /// Links that are still in use, oldest first.
    pub(super) links: Vec<Link>,
    links_total: usize,
    /// For each sending and receiving host, the time until which nothing passes.
    blocked_until: [[Time; HOSTS_MAX]; HOSTS_MAX],
    /// For each host, the delay of its connections. The greater delay of two hosts counts.
    latencies: [Duration; HOSTS_MAX],
    /// The host with a slow line, and the bytes that pass it in each direction within its delay.
    slow_line: Option<(HostId, usize)>,
    /// For each host, whether it has no power. Such a host does not refuse connections.
    pub(super) is_off: [bool; HOSTS_MAX],
}

impl Network {
    pub(super) fn new(rng: &mut Rng) -> Self {
        let micros = *rng.pick(&[&[0][..], &[0], &[0, 50, 200], &[0, 200, 30_000]]);
        Network {
            links: Vec::new(),
            links_total: 0,
            slow_line: None,
            blocked_until: [[Time::ZERO; HOSTS_MAX]; HOSTS_MAX],
            latencies: std::array::from_fn(|_| Duration::from_micros(*rng.pick(micros))),
            is_off: [false; HOSTS_MAX],
        }
    }

    /// Lets the connections of a host carry only `bytes` in each `period`.
    pub(super) fn slow_down(&mut self, host: HostId, bytes: usize, period: Duration) {
        self.latencies[host] = period;
        self.slow_line = Some((host, bytes));
    }

    pub(super) fn latency(&self, a: HostId, b: HostId) -> Duration {
        self.latencies[a].max(self.latencies[b])
    }

    /// Returns whether data passes from one host to another at the time `now`.
    pub(super) fn passes(&self, from: HostId, to: HostId, now: Time) -> bool {
        self.blocked_until[from][to] <= now && !self.is_off[from] && !self.is_off[to]
    }

    /// Stops all data from one host to another until the time `until`.
    pub(super) fn block(&mut self, from: HostId, to: HostId, until: Time) {
        let blocked_until = &mut self.blocked_until[from][to];
        *blocked_until = until.max(*blocked_until);
    }

    /// Ends all partitions.
    pub(super) fn unblock(&mut self) {
        self.blocked_until = [[Time::ZERO; HOSTS_MAX]; HOSTS_MAX];
    }

    pub(super) fn add_link(&mut self, ends: [End; 2], is_gateway: bool) {
        self.links.retain(|link| !link.is_over());
        self.links_total += 1;
        self.links.push(Link {
            id: self.links_total,
            ends,
            is_gateway,
            is_established: false,
        });
    }

    /// Records that a server has closed a socket. Returns the other server if this ends an
    /// established link.
    pub(super) fn take_established(
        &mut self,
        process: ProcessId,
        socket: SocketId,
    ) -> Option<ProcessId> {
        self.links.iter_mut().find_map(|link| {
            let is_closed = |end: &End| (end.process, end.socket) == (process, socket);
            let at = link.ends.iter().position(is_closed)?;
            std::mem::take(&mut link.is_established).then_some(link.ends[1 - at].process)
        })
    }

    /// Returns whether a server had a connection to `peer` before it closed `closed_since`, whose
    /// end it could not see.
    pub(super) fn had_open_socket(
        &self,
        process: ProcessId,
        peer: ProcessId,
        closed_since: &[SocketId],
    ) -> bool {
        let mut ends = self
            .links
            .iter()
            .flat_map(|Link { ends: [a, b], .. }| [(a, b), (b, a)]);
        ends.any(|(own, other)| {
            (own.process, other.process) == (process, peer)
                && !own.socket().has_hung_up()
                && (own.socket().ended.is_none() || closed_since.contains(&own.socket))
        })
    }

    /// Closes the links of a killed server, as its kernel does. An EOF is lost in a partition.
    pub(super) fn close_links(&mut self, process: ProcessId, now: Time) {
        for link in &self.links {
            for from in 0..2 {
                let (sender, receiver) = (&link.ends[from], &link.ends[1 - from]);
                if sender.process == process
                    && !sender.is_mute
                    && self.passes(sender.host, receiver.host, now)
                {
                    receiver.socket_mut().is_closed = true;
                }
            }
        }
    }

    /// Returns what can happen next to the data from the end `from` of a link.
    fn next_transfer(&self, link: &Link, from: usize, now: Time) -> Option<Transfer> {
        let (sender, receiver) = (&link.ends[from], &link.ends[1 - from]);
        if sender.is_mute || !self.passes(sender.host, receiver.host, now) {
            return None;
        }
        let can_answer = !receiver.is_mute && self.passes(receiver.host, sender.host, now);
        link.next_transfer(from, can_answer)
    }

    /// Appends the index of each link with data that is due to `due`, with the sending end.
    pub(super) fn find_due(&mut self, now: Time, due: &mut Vec<(usize, usize)>) {
        for at in 0..self.links.len() {
            for from in 0..2 {
                let link = &self.links[at];
                let arrives_at = self.next_transfer(link, from, now).map(|_| {
                    let latency = self.latency(link.ends[0].host, link.ends[1].host);
                    link.ends[from]
                        .arrives_at
                        .unwrap_or(now + latency)
                        .max(link.ends[from].held_until)
                });
                self.links[at].ends[from].arrives_at = arrives_at;
                if arrives_at.is_some_and(|time| time <= now) {
                    due.push((at, from));
                }
            }
        }
    }

    /// Moves some of the data from the end `from` of the link with the index `at`.
    pub(super) fn transfer(&mut self, at: usize, from: usize, now: Time, rng: &mut Rng) {
        let link = &self.links[at];
        let (sender, receiver) = (&link.ends[from], &link.ends[1 - from]);
        match self.next_transfer(link, from, now) {
            Some(Transfer::Reset) => sender.socket_mut().kill(),
            Some(Transfer::Eof) => receiver.socket_mut().is_closed = true,
            Some(Transfer::Data)
                if self
                    .slow_line
                    .is_some_and(|it| [sender.host, receiver.host].contains(&it.0)) =>
            {
                let bytes = self.slow_line.map_or(0, |it| it.1);
                let (mut data, room) = (
                    Vec::new(),
                    bytes.saturating_sub(receiver.socket().outgoing.len()),
                );
                sender.socket_mut().read(room, &mut data);
                receiver.socket_mut().outgoing.extend(data);
                receiver.socket_mut().arrive(bytes);
                self.links[at].ends[from].arrives_at = None;
            }
            Some(Transfer::Data) => {
                if receiver.socket().outgoing.is_empty() {
                    let data = std::mem::take(&mut sender.socket_mut().to_client);
                    receiver.socket_mut().outgoing = data;
                }
                receiver.socket_mut().arrive_some(rng);
            }
            None => {}
        }
    }

    /// Returns the next time after `now` at which data arrives or a partition ends.
    pub(super) fn next_time(&self, now: Time) -> Option<Time> {
        let ends = self.links.iter().flat_map(|link| &link.ends);
        let arrivals = ends.filter_map(|end| end.arrives_at);
        let times = arrivals.chain(self.blocked_until.as_flattened().iter().copied());
        times.filter(|&time| time > now).min()
    }
}
