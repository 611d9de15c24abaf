//! Bursts over a slow line, on a route, between a leaf and its hub, or from one leaf to another.
//! With gateways, another region takes the place of the first leaf.
//!
//! The bursts are far larger than `max_pending`, and take longer than a connection may be silent.
//! While the line moves, every message must arrive and no connection may end. While a line between
//! sites is stuck, the publishers must go on, and each missing message must be counted and shown.

use std::time::Duration;

use corosensei::stack::DefaultStack;

use super::plan::{HostId, Plan, pick_millis};
use super::stage::{Cue, Stage};
use super::tree::Site;
use crate::history::{Fault, Finding};
use crate::reader::{Reader, ServerOp};
use crate::rng::Rng;
use crate::sockets::SocketId;
use crate::world::{Options, Tally};

/// `max_pending` of the servers that send.
const PENDING_BYTES_MAX: usize = 256 * 1024;
/// Room for the messages that are on their way when their publishers are held.
const ROOM_BYTES: usize = 1024 * 1024;
/// Size of all bursts together.
const BURST_BYTES: usize = 2 * 1024 * 1024;
/// Time for which a line is stuck. It is shorter than the write deadline.
const STUCK_TIME: Duration = Duration::from_secs(6);
/// Time in which the slowest line carries the bursts twice.
const TIME_MAX: Duration = Duration::from_secs(400);

/// What a seed has chosen.
#[derive(Debug)]
struct Plot {
    is_route: bool,
    /// Whether the hosts 0 and 1 are regions.
    has_gateways: bool,
    /// Host of each publisher.
    senders: Vec<HostId>,
    /// Host of the subscriber, whose line is slow. Host 0 is the hub.
    receiver: HostId,
    payload_len: usize,
    /// Number of received messages after which the line is stuck.
    stuck_after: Option<u64>,
}

impl Plot {
    fn new(rng: &mut Rng, has_gateways: bool) -> Self {
        let is_route = !has_gateways && rng.once_in(4);
        let receiver = rng.below(if is_route { 2 } else { 3 });
        let sender = |rng: &mut Rng| {
            if receiver == 0 {
                1
            } else {
                rng.below(receiver)
            }
        };
        Plot {
            is_route,
            has_gateways,
            receiver,
            senders: (0..rng.between(1, 3)).map(|_| sender(rng)).collect(),
            payload_len: *rng.pick(&[8_000, 20_000, 50_000]),
            stuck_after: (!is_route && rng.once_in(3)).then(|| rng.below(20) as u64),
        }
    }

    fn plan(&self, rng: &mut Rng) -> Plan {
        let count = self.receiver.max(1) + 1;
        let mut plan = Plan::with_hosts(rng, count);
        plan.ping_interval = Duration::from_secs(5);
        if !self.is_route {
            plan.sites = (0..count)
                .map(|host| Site {
                    hosts: host..host + 1,
                    is_region: self.has_gateways && host < 2,
                    reconnect_millis: 300,
                    ..Site::default()
                })
                .collect();
            let leaves = &mut plan.hosts[1 + usize::from(self.has_gateways)..];
            leaves.iter_mut().for_each(|it| it.hubs = vec![0]);
        }
        plan
    }

    fn messages_per_sender(&self) -> usize {
        BURST_BYTES / self.payload_len / self.senders.len()
    }
}

struct Client {
    host: HostId,
    socket: SocketId,
    reader: Reader,
    /// Whether the PING behind its burst is unanswered.
    is_sending: bool,
    /// Lowest number that its next delivered message may have.
    next: usize,
}

struct Simulation<'a> {
    plot: Plot,
    stage: Stage<'a>,
    /// The publishers, followed by the subscriber.
    clients: Vec<Client>,
    received: u64,
}

/// Runs the simulation of a seed and returns its statistics, or the fault that was found.
pub(crate) fn run_slow_line(
    seed: u64,
    options: &Options,
    stacks: &mut Vec<DefaultStack>,
) -> Result<Tally, Finding> {
    let mut rng = Rng::new(seed);
    let plot = Plot::new(&mut rng, options.gateways);
    let (plan, mut hosts) = (plot.plan(&mut rng), 0..);
    let mut stage = Stage::with_plan(
        rng.split(),
        (plan, plot.senders.len() + 1),
        options,
        stacks,
        |config| {
            if hosts.next() != Some(plot.receiver) {
                config.limits.pending_bytes_max = PENDING_BYTES_MAX;
                config.limits.link_bytes_max = 4 * ROOM_BYTES;
            }
        },
    );
    stage.cluster.socket_sizes = &[70_000];
    for host in 0..stage.cluster.processes.len() {
        let memory = &mut stage.shared(host).memory;
        memory.record_operation(plot.payload_len + 100, false);
        memory.room_for_holds = ROOM_BYTES;
    }
    let mut simulation = Simulation {
        plot,
        stage,
        clients: Vec::new(),
        received: 0,
    };
    let result = simulation.begin(&mut rng).and_then(|()| simulation.run());
    result.map_err(|it| Finding {
        text: format!("{}: {:?}", it.text, simulation.plot),
        ..it
    })?;
    Ok(Tally {
        messages: simulation.sent(),
        copies: simulation.received,
        ..simulation.stage.end()?
    })
}

fn demand(holds: bool, fault: Fault, text: &str) -> Result<(), Finding> {
    holds.then_some(()).ok_or_else(|| Finding {
        fault,
        text: text.to_owned(),
    })
}

impl Simulation<'_> {
    /// Connects the clients, waits for the interest, slows the line down and sends the bursts.
    fn begin(&mut self, rng: &mut Rng) -> Result<(), Finding> {
        let count = self.plot.senders.len();
        for host in self
            .plot
            .senders
            .clone()
            .into_iter()
            .chain([self.plot.receiver])
        {
            self.clients.push(Client {
                host,
                socket: self.stage.connect(host),
                reader: Reader::default(),
                is_sending: false,
                next: 0,
            });
            self.send(self.clients.len() - 1, "CONNECT {\"verbose\":false}\r\n");
        }
        self.send(
            count,
            rng.pick::<&str>(&["SUB a 1\r\n", "SUB * 1\r\n", "SUB a q 1\r\n"]),
        );
        while self.step()? != Cue::Rest {}
        self.stage.is_congested = true;
        let (bytes, period) = (
            *rng.pick(&[10_000, 30_000, 60_000]),
            pick_millis(rng, &[20, 300, 900]),
        );
        self.stage
            .cluster
            .network
            .slow_down(self.plot.receiver, bytes, period);
        let (len, padding) = (self.plot.payload_len, "x".repeat(self.plot.payload_len - 8));
        for at in 0..count {
            for number in 0..self.plot.messages_per_sender() {
                self.send(
                    at,
                    &format!("PUB a {len}\r\n{:08}{padding}\r\n", number * count + at),
                );
            }
            self.send(at, "PING\r\n");
            self.clients[at].is_sending = true;
        }
        Ok(())
    }

    fn run(&mut self) -> Result<(), Finding> {
        let end = self.stage.cluster.now + TIME_MAX;
        let mut stuck_after = self.plot.stuck_after;
        while self.received + self.dropped()? < self.sent() || self.is_sending() {
            if stuck_after.take_if(|it| *it <= self.received).is_some() {
                self.pass_stuck_time()?;
            }
            self.step()?;
            demand(
                self.stage.cluster.now < end,
                Fault::Gap,
                "messages are neither delivered nor counted",
            )?;
        }
        self.stage.is_congested = false;
        while self.step()? != Cue::Rest {}
        let dropped = self.dropped()?;
        demand(
            dropped == 0 || self.plot.stuck_after.is_some(),
            Fault::Gap,
            "a line that moves has lost messages",
        )?;
        demand(
            self.received + dropped == self.sent(),
            Fault::Duplicate,
            "a message is counted twice",
        )
    }

    fn pass_stuck_time(&mut self) -> Result<(), Finding> {
        let (receiver, until) = (self.plot.receiver, self.stage.cluster.now + STUCK_TIME);
        self.stage
            .cluster
            .network
            .block(usize::from(receiver == 0), receiver, until);
        while self.stage.cluster.now < until {
            self.step()?;
        }
        demand(
            !self.is_sending(),
            Fault::Unanswered,
            "a stuck line holds a publisher",
        )
    }

    fn sent(&self) -> u64 {
        (self.plot.messages_per_sender() * self.plot.senders.len()) as u64
    }

    fn is_sending(&self) -> bool {
        self.clients.iter().any(|it| it.is_sending)
    }

    fn dropped(&self) -> Result<u64, Finding> {
        let drops = (0..self.stage.cluster.processes.len())
            .map(|host| self.stage.shared(host).routes.drops);
        drops
            .map(|(count, is_shown)| {
                demand(count == 0 || is_shown, Fault::Gap, "a drop is not shown").map(|()| count)
            })
            .sum()
    }

    fn send(&mut self, at: usize, text: &str) {
        let Client { host, socket, .. } = self.clients[at];
        self.stage.shared(host).sockets.all[socket]
            .outgoing
            .extend(text.as_bytes());
    }

    fn step(&mut self) -> Result<Cue, Finding> {
        let runnable = Vec::from_iter((0..self.clients.len()).filter(|&at| {
            let socket =
                &self.stage.shared(self.clients[at].host).sockets.all[self.clients[at].socket];
            socket.can_arrive() || !socket.to_client.is_empty()
        }));
        let cue = self.stage.advance(&runnable)?;
        if let Cue::Client(at) = cue {
            self.run_client(at)?;
        }
        Ok(cue)
    }

    fn run_client(&mut self, at: usize) -> Result<(), Finding> {
        let client = &mut self.clients[at];
        let mut shared = self.stage.shared(client.host);
        shared.sockets.all[client.socket].arrive(usize::MAX);
        shared.sockets.all[client.socket].read(usize::MAX, &mut client.reader.bytes);
        while let Some(op) = self.clients[at].reader.next() {
            match op {
                ServerOp::Info(_) | ServerOp::Ping => {}
                ServerOp::Pong => self.clients[at].is_sending = false,
                ServerOp::Message { payload, .. } => {
                    let number: usize = String::from_utf8_lossy(&payload[..8])
                        .parse()
                        .expect("a number");
                    let next = &mut self.clients[number % self.plot.senders.len()].next;
                    demand(
                        std::mem::replace(next, number + 1) <= number,
                        Fault::Reorder,
                        "a message is late or repeated",
                    )?;
                    self.received += 1;
                }
                other => demand(false, Fault::Unexpected, &format!("{other:?}"))?,
            }
        }
        Ok(())
    }
}
