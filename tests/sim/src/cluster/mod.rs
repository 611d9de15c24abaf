//! Simulation of a cluster: several servers, their clients, and a network with faults.
//!
//! ```text
//!   seed ──> plan (timeline, traffic) ──> events ──> processes ══ network ══ processes
//!
//!            dials, names: open the links of the network
//!            tree:         joins servers and clusters with leaf connections
//!            regions:      joins clusters with gateways
//!            two_ways:     finds the messages that a tree may repeat
//!            rests:        records which routes are in place
//!            promises:     checks the deliveries and the statuses 503
//!            interest:     checks what the servers of a tree know of each other
//!            liveness:     checks that routes stay open and come back
//!            stage:        lends the servers to a simulation with other clients
//!            hosts:        lends them to the simulator of streams
//!            device_socket: connects a device of that simulator
//!            slow_line:    sends bursts over a slow line, on a stage
//! ```
//!
//! Each server has real engines, and its own lanes and sockets. One schedule chooses among the
//! shards of all servers, the clients and the links. When nothing can run, the clock jumps to the
//! next timer or event.

mod clients;
mod device_socket;
mod dials;
mod events;
mod hosts;
mod interest;
mod liveness;
mod names;
mod network;
mod plan;
mod process;
mod promises;
mod regions;
mod rests;
mod slow_line;
mod stage;
mod timeline;
mod traffic;
mod tree;
mod two_ways;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use gnatsd_core::time::Time;

use crate::client::Client;
use crate::history::{Fault, Finding, History, NEVER, Tick};
use crate::oracle;
use crate::rng::Rng;
use crate::schedule::{Actor, Schedule};
use crate::shared::{Pause, START, print_trace};
use crate::world::{Options, Tally};
pub use device_socket::DeviceSocket;
use dials::Attempt;
pub use hosts::Hosts;
use names::Names;
use network::Network;
pub use plan::Damage;
use plan::{Event, HOSTS_MAX, HostId, Plan, SHARDS_MAX};
use process::{Process, ProcessId};
use rests::Rest;
pub(crate) use slow_line::run_slow_line;
pub(crate) use stage::{Cue, Stage};

/// Maximum number of steps before a simulation is considered livelocked.
const STEPS_MAX: u64 = 3_000_000;
/// Simulated duration of one step.
const STEP: Duration = Duration::from_nanos(200);
/// Number of steps that a shard runs at once while there is no traffic and nothing else can run.
const LONE_STEPS: usize = 200;
/// Number of actors in the schedule among which the directions of all links are divided.
const LINK_ACTORS: usize = 32;

/// Simulated cluster with its clients.
pub(crate) struct Cluster<'a> {
    rng: Rng,
    options: Options,
    plan: Plan,
    /// Events that have not happened yet, with their times.
    events: VecDeque<(Time, Event)>,
    now: Time,
    /// Call stacks for the shards of new servers.
    stacks: &'a mut Vec<DefaultStack>,
    /// All servers that have been started.
    processes: Vec<Process>,
    /// Server that runs on each host.
    running: [Option<ProcessId>; HOSTS_MAX],
    names: Names,
    network: Network,
    attempts: Vec<Attempt>,
    /// Times of the recent lookups and dials of each server, by name or address.
    dial_times: BTreeMap<(ProcessId, String), Vec<Time>>,
    /// Buffer sizes in bytes from which new sockets choose.
    socket_sizes: &'static [usize],
    clients: Vec<Client>,
    /// Server of each connection in the history.
    conn_processes: Vec<ProcessId>,
    history: History,
    schedule: Schedule,
    /// Maximum number of steps that a shard runs when the schedule chooses it.
    shard_steps_max: usize,
    rests: Vec<Rest>,
    /// Pairs of servers that have had a settled route.
    met_pairs: BTreeSet<(ProcessId, ProcessId)>,
    /// Pairs of servers of which one has removed the other from its `routes`.
    removed_pairs: BTreeSet<(ProcessId, ProcessId)>,
    /// Time of the first fault that may end a route.
    routes_fail_from: Tick,
    /// For each host, the leaf and the hub of the last connection that its remote has opened.
    last_hub_links: [Option<(ProcessId, ProcessId)>; HOSTS_MAX],
    /// Times of the messages that may have been on their way when a leaf got another way.
    two_ways: Vec<RangeInclusive<Tick>>,
    /// Each host that has had a gateway connection, with the region at its other end.
    reached_regions: BTreeSet<(HostId, HostId)>,
    /// Times of the messages that may have been on their way when a gateway was replaced.
    overtaken: Vec<RangeInclusive<Tick>>,
    /// Time on the clock for each tick of the history, up to the last step of a client.
    tick_times: Vec<Time>,
    /// Whether the quiet time after the last fault has passed.
    is_quiet: bool,
    findings: Vec<Finding>,
    tally: Tally,
}

impl<'a> Cluster<'a> {
    /// Plans the cluster of a seed. `stacks` lends call stacks to the shards.
    pub(crate) fn new(seed: u64, options: &Options, stacks: &'a mut Vec<DefaultStack>) -> Self {
        let mut rng = Rng::new(seed);
        let plan = timeline::create_plan(rng.split(), options);
        Cluster::with_plan(rng, plan, options, stacks)
    }

    fn with_plan(
        mut rng: Rng,
        mut plan: Plan,
        options: &Options,
        stacks: &'a mut Vec<DefaultStack>,
    ) -> Self {
        let events = std::mem::take(&mut plan.events).into_iter();
        let clients = plan.clients.iter().enumerate();
        let clients = clients.map(|(id, (_, client))| Client::new(id, client.clone()));
        let other_actors = plan.clients.len() + LINK_ACTORS;
        let sizes: [&[usize]; 3] = [&[70_000], &[300, 2_000, 70_000], &[200, 1_000]];
        Cluster {
            options: *options,
            events: events.map(|(at, event)| (START + at, event)).collect(),
            now: START,
            stacks,
            processes: Vec::new(),
            running: [None; HOSTS_MAX],
            names: Names::new(plan.hosts.len()),
            network: Network::new(&mut rng),
            attempts: Vec::new(),
            dial_times: BTreeMap::new(),
            socket_sizes: sizes[rng.below(sizes.len())],
            clients: clients.collect(),
            conn_processes: Vec::new(),
            history: History::default(),
            schedule: Schedule::new(rng.split(), HOSTS_MAX * SHARDS_MAX, other_actors, None),
            shard_steps_max: *rng.pick(&[4, 16, 64]),
            rests: Vec::new(),
            met_pairs: BTreeSet::new(),
            removed_pairs: BTreeSet::new(),
            routes_fail_from: NEVER,
            last_hub_links: [None; HOSTS_MAX],
            two_ways: Vec::new(),
            reached_regions: BTreeSet::new(),
            overtaken: Vec::new(),
            tick_times: Vec::new(),
            is_quiet: false,
            findings: Vec::new(),
            tally: Tally::default(),
            plan,
            rng,
        }
    }

    /// Runs the simulation to its end and returns its statistics, or the faults that were found.
    pub(crate) fn run(mut self) -> Result<Tally, Vec<Finding>> {
        let plan = &self.plan;
        self.trace(format_args!(
            "{:?}, {:?}, PINGs every {:?}, {:?}, {:?}",
            plan.topology, plan.severity, plan.ping_interval, plan.hosts, plan.sites
        ));
        self.run_steps();
        // A fault that has ended the run comes first, because it causes gaps in the history.
        let mut findings = std::mem::take(&mut self.findings);
        if findings.is_empty() {
            for server in &mut self.processes {
                findings.extend(server.end(&mut self.tally, self.stacks).err());
            }
        }
        findings.extend(oracle::judge_received(
            &self.history,
            self.routes_fail_from,
            &|msg| self.has_two_ways(msg),
            &|msg| self.may_be_late(msg),
        ));
        let mut tally = self.tally;
        findings.extend(promises::judge(&self, &mut tally));
        tally.count_history(&self.history);
        if findings.is_empty() {
            Ok(tally)
        } else {
            Err(findings)
        }
    }

    fn run_steps(&mut self) {
        let (mut actors, mut due) = (Vec::new(), Vec::new());
        while self.findings.is_empty() {
            self.apply_due_events();
            self.continue_attempts();
            due.clear();
            self.network.find_due(self.now, &mut due);
            self.find_runnable(&mut actors);
            actors.extend(due.iter().map(|&direction| self.link_actor(direction)));
            if actors.is_empty() {
                self.record_rest();
                match self.next_time() {
                    Some(time) => self.now = time,
                    None => return,
                }
                continue;
            }
            let actor = self.schedule.pick(&actors);
            // Most turns only handle a timer, and nothing else could run between their steps.
            let has_traffic = self.rests.last().map(|rest| rest.tick) != Some(self.history.now());
            let shard_steps = if actors.len() > 1 || has_traffic {
                self.rng.between(1, self.shard_steps_max)
            } else {
                LONE_STEPS
            };
            self.step(actor, shard_steps, &due);
            if self.tally.steps > STEPS_MAX {
                let (fault, text) = (Fault::Livelock, format!("no end after {STEPS_MAX} steps"));
                self.findings.push(Finding { fault, text });
            }
        }
    }

    /// Replaces `actors` with the shards and clients that can run.
    fn find_runnable(&self, actors: &mut Vec<Actor>) {
        actors.clear();
        for &process in self.running.iter().flatten() {
            let server = &self.processes[process];
            let shared = server.shared.borrow();
            for shard in 0..server.shards.len() {
                if server.can_run(&shared, shard, self.now) {
                    actors.push(Actor::Shard(server.host * SHARDS_MAX + shard));
                }
            }
            for (at, &(host, _)) in self.plan.clients.iter().enumerate() {
                if host == server.host && self.can_client_run(at, &shared) {
                    actors.push(Actor::Client(at));
                }
            }
        }
    }

    /// Returns the actor for the data from one end of a link. The schedule treats it as a client.
    fn link_actor(&self, (link, from): (usize, usize)) -> Actor {
        Actor::Client(self.clients.len() + (2 * self.network.links[link].id + from) % LINK_ACTORS)
    }

    /// Returns the time of the next timer or event of an idle cluster, or `None` at the end.
    fn next_time(&self) -> Option<Time> {
        let (event, _) = self.events.front()?;
        Some(self.next_timer().map_or(*event, |timer| timer.min(*event)))
    }

    /// Returns the time at which a shard, a dial or a link goes on next.
    fn next_timer(&self) -> Option<Time> {
        let servers = self.processes.iter();
        let timers = servers.filter_map(|server| server.next_time(self.now));
        let dials = self.attempts.iter().map(|attempt| attempt.due);
        timers
            .chain(dials)
            .chain(self.network.next_time(self.now))
            .min()
    }

    /// Runs an actor. `due` lists the directions of links that have data to move.
    fn step(&mut self, actor: Actor, shard_steps: usize, due: &[(usize, usize)]) {
        let process_on = |host: usize| self.running[host].expect("a running server");
        match actor {
            Actor::Shard(at) => {
                self.step_shard(process_on(at / SHARDS_MAX), at % SHARDS_MAX, shard_steps)
            }
            Actor::Client(at) if at < self.clients.len() => {
                self.step_client(at, process_on(self.plan.clients[at].0));
                self.tick_times
                    .resize(self.history.now() as usize + 1, self.now);
            }
            Actor::Client(_) => {
                for &(link, from) in due {
                    if self.link_actor((link, from)) == actor {
                        self.network.transfer(link, from, self.now, &mut self.rng);
                    }
                }
            }
        }
        self.count_step();
    }

    /// Runs a shard for a number of steps, or until it sleeps.
    fn step_shard(&mut self, process: ProcessId, shard: usize, steps: usize) {
        for _ in 0..steps {
            self.count_step();
            let server = &mut self.processes[process];
            {
                let mut shared = server.shared.borrow_mut();
                (shared.now, shared.steps) = (self.now, self.tally.steps);
            }
            if let Err(finding) = server.step(shard) {
                self.findings.push(finding);
                return;
            }
            if !matches!(server.shards[shard].pause, Some(Pause::Step(_))) {
                break;
            }
        }
        self.start_attempts(process);
        self.check_closed(process);
    }

    fn count_step(&mut self) {
        self.tally.steps += 1;
        self.now = self.now + STEP;
    }

    /// Prints a line of the trace, if tracing is enabled.
    fn trace(&self, text: std::fmt::Arguments<'_>) {
        if self.options.trace {
            print_trace(self.tally.steps, self.now, text);
        }
    }
}
