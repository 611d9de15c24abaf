//! Latency of connected clients while new clients arrive at a fixed rate: `handshakes` and
//! `logins`.
//!
//! In `handshakes`, each new client completes a TLS handshake, sends CONNECT, receives a PONG and
//! disconnects. Meanwhile 100 connected clients send PINGs. In `logins`, the server has a bcrypt
//! hash of the password of the new clients, and one connected client sends PINGs.
//!
//! New clients arrive on schedule, even if earlier ones are still waiting for the server. The
//! reported latency is that of the PINGs. It is counted from the time at which a PING was due (see
//! [`super::open_loop`]), and every PING must be answered.
//!
//! A single thread runs all clients. Between two steps of new clients, it first handles the PINGs.
//! A step is at most half of a TLS handshake and takes about 100 µs, which is the longest delay
//! that the load generator adds to a PING.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use super::client::{Client, ClientState};
use super::connection_churn::address_of;
use super::latency::LatencyHistogram;
use super::meter::Meter;
use super::open_loop::SPIN_BEFORE_DUE;
use super::schedule::Schedule;
use super::{Load, OTHER_DESCRIPTORS, Stop};
use crate::Result;
use crate::cpu;
use crate::report::{Arrivals, Outcome};
use crate::scenario::{Scenario, Shape};
use crate::wire::target::Target;
use crate::wire::{Connection, SMALL_READ_BYTES};

/// Number of long-lived clients that send PINGs in the `handshakes` workload.
const PING_CLIENTS: usize = 100;

/// Total PINGs per second across all connected clients. The rate is prime so that PINGs rarely
/// coincide with new connections.
const PINGS_PER_SECOND: f64 = 997.0;

/// Maximum number of concurrent connection attempts. Further attempts are skipped and not counted.
const CLIENTS_MAX: usize = 8192;

/// How long to wait for a PONG before failing the load test.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum number of events that one poll returns.
const EVENTS_MAX: usize = 256;

/// Runs the `handshakes` or `logins` workload, reporting the number of accepted clients and the
/// PING latency.
pub(super) fn run(scenario: &Scenario, per_second: f64, load: &Load) -> Result<Outcome> {
    cpu::raise_descriptor_limit((CLIENTS_MAX + PING_CLIENTS) as u64 + OTHER_DESCRIPTORS)?;
    let ping_clients = match scenario.shape {
        Shape::Handshakes(_) => PING_CLIENTS,
        _ => 1,
    };
    let mut target = load.server.clone();
    target.requires_tls |= scenario.shape.demands().requires_tls;
    if matches!(scenario.shape, Shape::Logins(_)) && target.login.is_none() {
        return Err("logins needs somebody who logs in: --user and --pass".into());
    }
    let mut workload = Workload::open(target, ping_clients)?;
    workload.run_phase(per_second, load.warm_up(), load)?;
    let meter = Meter::begin(load)?;
    let counts = workload.run_phase(per_second, load.stop, load)?;
    let Counts {
        started,
        answered,
        refused,
        pings,
        response_times,
    } = counts;
    let mut outcome = meter.end(scenario, answered, started)?;
    outcome.latency = pings.latency();
    outcome.arrivals = Some(Arrivals {
        started,
        refused,
        latency: response_times.latency(),
    });
    Ok(outcome)
}

/// Results from one phase of the `handshakes` or `logins` workload.
struct Counts {
    /// Number of connection attempts started.
    started: u64,
    /// Number of new clients whose login was confirmed by a PONG, including those that started in
    /// an earlier phase.
    answered: u64,
    refused: u64,
    /// PING round-trip latencies.
    pings: LatencyHistogram,
    /// Time each new client took to connect and receive its first PONG.
    response_times: LatencyHistogram,
}

impl Counts {
    fn new() -> Result<Self> {
        Ok(Self {
            started: 0,
            answered: 0,
            refused: 0,
            pings: LatencyHistogram::new()?,
            response_times: LatencyHistogram::new()?,
        })
    }
}

/// Connected client that sends PINGs.
struct PingClient {
    connection: Connection,
    /// Sequence numbers of unanswered PINGs, oldest first.
    unanswered: VecDeque<u64>,
}

/// State of a load test in which new clients log in while established clients send PINGs.
struct Workload {
    target: Target,
    address: SocketAddr,
    poller: OwnedFd,
    ping_clients: Vec<PingClient>,
    /// Clients that are still connecting, indexed by poller key.
    clients: HashMap<u64, Client>,
    next_client: u64,
    buffer: Vec<u8>,
    events: Vec<Event>,
}

impl Workload {
    fn open(target: Target, ping_clients: usize) -> Result<Self> {
        let poller = epoll::create(CreateFlags::CLOEXEC)?;
        let address = address_of(&target)?;
        let mut connected = Vec::with_capacity(ping_clients);
        for number in 0..ping_clients {
            let connection = Connection::connect(&target)?;
            if connection.is_floor {
                return Err("the floor peer lets everybody in".into());
            }
            let data = EventData::new_u64(number as u64);
            epoll::add(&poller, &connection, data, EventFlags::IN)?;
            connected.push(PingClient {
                connection,
                unanswered: VecDeque::new(),
            });
        }
        Ok(Self {
            target,
            address,
            poller,
            ping_clients: connected,
            clients: HashMap::new(),
            next_client: ping_clients as u64,
            buffer: vec![0; SMALL_READ_BYTES],
            events: Vec::with_capacity(EVENTS_MAX),
        })
    }

    /// Sends PINGs and starts new clients until `stop`, and then waits for the remaining PONGs.
    fn run_phase(&mut self, per_second: f64, stop: Stop, load: &Load) -> Result<Counts> {
        let begin = Instant::now();
        let (time, count) = match stop {
            Stop::After(time) => (time, u64::MAX),
            Stop::Messages(count) => (Duration::from_secs_f64(count as f64 / per_second), count),
        };
        let ping_count = (time.as_secs_f64() * PINGS_PER_SECOND).ceil() as u64;
        let pings = Schedule::new(begin, PINGS_PER_SECOND, ping_count);
        let arrivals = Schedule::new(begin, per_second, count);
        let mut counts = Counts::new()?;
        // Number of clients that were due, and of PINGs that were sent. Clients beyond the limit
        // are skipped.
        let (mut due, mut pinged) = (0, 0);
        let mut progress = load.progress.clone();
        let mut last_answer = begin;
        loop {
            let now = Instant::now();
            let is_over = match stop {
                Stop::After(time) => now >= begin + time,
                Stop::Messages(count) => due == count,
            };
            while pinged < pings.due(now) {
                self.ping(pinged)?;
                pinged += 1;
            }
            if !is_over && due < arrivals.due(now) {
                due += 1;
                if self.clients.len() < CLIENTS_MAX {
                    self.connect_client()?;
                    counts.started += 1;
                }
            }
            let next_arrival = (!is_over).then(|| arrivals.due_time(due));
            let next_ping = (pinged < ping_count).then(|| pings.due_time(pinged));
            self.wait([next_ping, next_arrival].into_iter().flatten().min())?;
            let answered = counts.pings.count();
            self.poll_once(&pings, &mut counts)?;
            let is_waiting = counts.pings.count() < pinged;
            if !is_waiting || counts.pings.count() > answered {
                last_answer = now;
            } else if now.saturating_duration_since(last_answer) > STALL_TIMEOUT {
                return Err("a ping was not answered for 20 s".into());
            }
            if is_over && pinged == ping_count && !is_waiting {
                break;
            }
            if let Some(progress) = &mut progress {
                progress.tick(counts.answered);
            }
        }
        if let Some(progress) = &mut progress {
            progress.finish();
        }
        Ok(counts)
    }

    /// Sends a PING from the next connected client, in round-robin order.
    fn ping(&mut self, number: u64) -> Result<()> {
        let index = usize::try_from(number % self.ping_clients.len() as u64)?;
        let ping_client = &mut self.ping_clients[index];
        ping_client.connection.send(b"PING\r\n")?;
        ping_client.unanswered.push_back(number);
        Ok(())
    }

    fn connect_client(&mut self) -> Result<()> {
        let client = Client::connect(self.address)?;
        let data = EventData::new_u64(self.next_client);
        epoll::add(&self.poller, &client, data, EventFlags::IN)?;
        self.clients.insert(self.next_client, client);
        self.next_client += 1;
        Ok(())
    }

    /// Waits until a connection is ready, or until shortly before `next_due`.
    fn wait(&self, next_due: Option<Instant>) -> Result<()> {
        let left = next_due.map_or(Duration::from_secs(1), |due| {
            due.saturating_duration_since(Instant::now())
        });
        let Some(left) = left.checked_sub(SPIN_BEFORE_DUE) else {
            return Ok(());
        };
        let limit = Timespec::try_from(left)?;
        let mut entries = [PollFd::new(&self.poller, PollFlags::IN)];
        match poll(&mut entries, Some(&limit)) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(e) => Err(format!("poll: {e}").into()),
        }
    }

    /// Processes pending input for all established clients and for at most one connecting client.
    fn poll_once(&mut self, pings: &Schedule, counts: &mut Counts) -> Result<()> {
        self.events.clear();
        let now = Timespec::default();
        let mut events = std::mem::take(&mut self.events);
        match epoll::wait(&self.poller, spare_capacity(&mut events), Some(&now)) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(e) => return Err(format!("epoll: {e}").into()),
        }
        let mut ready_client = None;
        for event in &events {
            let number = event.data.u64();
            match usize::try_from(number)
                .ok()
                .and_then(|at| self.ping_clients.get_mut(at))
            {
                Some(ping_client) => {
                    ping_client.handle_input(&mut self.buffer, pings, &mut counts.pings)?
                }
                None => ready_client = ready_client.or(Some(number)),
            }
        }
        self.events = events;
        match ready_client {
            Some(number) => self.advance_client(number, counts),
            None => Ok(()),
        }
    }

    fn advance_client(&mut self, number: u64, counts: &mut Counts) -> Result<()> {
        let Some(client) = self.clients.get_mut(&number) else {
            return Ok(());
        };
        match client.handle_input(&self.target, &mut self.buffer)? {
            ClientState::Waiting => return Ok(()),
            ClientState::Answered => {
                counts.answered += 1;
                counts.response_times.add(client.elapsed())?;
            }
            // The connected clients were accepted with the same credentials, so the login took too
            // long.
            ClientState::Refused(_) => counts.refused += 1,
        }
        // Closing the descriptor also removes it from the poller.
        self.clients.remove(&number);
        Ok(())
    }
}

impl PingClient {
    /// Receives PONGs and records their latencies.
    fn handle_input(
        &mut self,
        buffer: &mut [u8],
        pings: &Schedule,
        times: &mut LatencyHistogram,
    ) -> Result<()> {
        let before = self.connection.scanner.pongs;
        self.connection.receive(buffer)?;
        self.connection.answer_pings()?;
        let now = Instant::now();
        for _ in before..self.connection.scanner.pongs {
            let number = self
                .unanswered
                .pop_front()
                .ok_or("a PONG that nobody asked for")?;
            times.add(now.saturating_duration_since(pings.due_time(number)))?;
        }
        Ok(())
    }
}
