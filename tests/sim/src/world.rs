//! Single simulation with its shards, clients, clock and schedule. All of them depend on one seed.

mod checks;
mod client_steps;
mod config;
mod idle;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::snapshot::ShardStats;
use gnatsd_core::engine::{Mutant, Setup};

use crate::client::Client;
use crate::coverage::Coverage;
use crate::history::{ConnKind, Fault, Finding, History, NEVER};
use crate::rng::Rng;
use crate::scenario::{Plan, Scenario};
use crate::schedule::{Actor, Schedule};
use crate::shard::{Shard, new_stack};
use crate::shared::{Pause, Rollout, Shared, Step};
use crate::shares::Shares;
use crate::{oracle, plots, users};
pub(crate) use config::config;
use config::{SERVER_NAME, TURN_WORKS, turn_work};

/// Maximum number of steps before a simulation is considered livelocked.
const STEPS_MAX: u64 = 2_000_000;
/// Simulated duration of one step.
const STEP: Duration = Duration::from_nanos(500);

/// Settings for a simulation run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Bug to inject into the simulated server, to verify that the simulator detects it.
    pub mutant: Option<Mutant>,
    /// Whether to simulate a cluster of several servers instead of one server.
    pub clusters: bool,
    /// Whether leaf connections join those servers to a tree. It needs `clusters`.
    pub leaves: bool,
    /// Whether the servers are in several clusters that gateways join. It takes the place of
    /// `clusters`, and combines with `accounts` and `slow_lines`.
    pub gateways: bool,
    /// Whether to simulate several accounts, on one to three servers.
    pub accounts: bool,
    /// Whether to simulate a service that answers faster than its requester reads.
    pub pressure: bool,
    /// Whether to simulate bursts over a slow line between servers.
    pub slow_lines: bool,
    /// Whether to print every step of the simulation.
    pub trace: bool,
    /// Whether all shards have the smallest work budget, which suspends long operations at every
    /// point where the engine can suspend them.
    pub split: bool,
    /// Whether connections move between the shards at random steps.
    pub moves: bool,
    /// Number of shards (threads) of the simulated server. If it is `None`, it depends on the seed.
    pub shards: Option<usize>,
    /// When to stop the server. `None` if it runs until all clients have finished.
    pub stop: Option<Moment>,
    /// When to reload the server's configuration. With `None`, it only changes when a client script
    /// asks for it.
    ///
    /// Each reload sends a new INFO and replaces every connection's permissions and limits. The
    /// first reload also removes some users.
    pub reload: Option<Moment>,
}

impl Options {
    /// Returns options for a simulation that can detect `mutant`.
    pub fn with_mutant(self, mutant: Mutant) -> Self {
        let needs_stop = mutant == Mutant::HastyStop;
        let needs_cluster = matches!(mutant, Mutant::LostInterest | Mutant::ForgottenDial);
        let needs_pressure = matches!(
            mutant,
            Mutant::EndlessHalt | Mutant::UnlimitedOwnLane | Mutant::UnthrottledReply
        );
        let needs_moves = matches!(
            mutant,
            Mutant::BusyHalt | Mutant::HastyMove | Mutant::EarlyArrival | Mutant::UnannouncedMove
        );
        Options {
            mutant: Some(mutant),
            accounts: self.accounts || mutant == Mutant::PublicRequests,
            pressure: self.pressure || needs_pressure,
            moves: self.moves || needs_moves,
            clusters: self.clusters || needs_cluster,
            stop: self.stop.or(needs_stop.then_some(Moment::Random)),
            ..self
        }
    }
}

/// Point in a simulation at which a shutdown or reload is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// At a random step, or at several random steps in the case of reloads.
    Random,
    /// At the given step number.
    Step(u64),
}

/// Statistics collected during a simulation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// Number of simulated steps.
    pub steps: u64,
    /// Number of messages that the clients have published.
    pub messages: u64,
    /// Number of deliveries to subscribers.
    pub copies: u64,
    /// Number of messages sent from one shard to another.
    pub crossed: u64,
    /// Number of times that a connection waited because a queue between shards was full.
    pub lane_stalls: u64,
    /// Number of messages that were reassigned to another member of a queue group.
    pub rechosen: u64,
    /// Number of times that a connection has moved to another shard.
    pub moved: u64,
    /// Number of times that the server slowed down a publisher.
    pub slowed: u64,
    /// Number of attempts to connect to another server.
    pub dials: u64,
    /// Number of routes that ended after both servers had used them.
    pub lost_routes: u64,
    /// Number of subjects that the servers of a tree had to know of each other.
    pub checked_interest: u64,
    /// Number of deliveries to other servers, of deliveries to queue groups and of statuses 503
    /// that a cluster had promised.
    pub promised: [u64; 3],
    /// Number of promised deliveries to other regions, of those to queue groups with members in
    /// other regions, and of replies from there to new inboxes.
    pub between_regions: [u64; 3],
    /// Number of promised deliveries through a stream import, of requests through a service import,
    /// and of their replies.
    pub imported: [u64; 3],
    /// Number of turns that left a delivery, a batch, a search and a removal unfinished.
    pub splits: [u64; 4],
    /// Situations in which new options took effect, or in which another shard (thread) began to
    /// stop.
    pub coverage: Coverage,
    /// How evenly queue groups have shared their messages.
    pub shares: Shares,
    /// Hash of all deliveries, used to check that two simulations had the same outcome.
    pub digest: u64,
}

impl Tally {
    /// Adds the statistics of another simulation.
    pub fn add(&mut self, other: &Tally) {
        self.steps += other.steps;
        self.messages += other.messages;
        self.copies += other.copies;
        self.crossed += other.crossed;
        self.lane_stalls += other.lane_stalls;
        self.rechosen += other.rechosen;
        self.moved += other.moved;
        self.slowed += other.slowed;
        self.dials += other.dials;
        self.lost_routes += other.lost_routes;
        self.checked_interest += other.checked_interest;
        self.promised = std::array::from_fn(|at| self.promised[at] + other.promised[at]);
        self.between_regions =
            std::array::from_fn(|at| self.between_regions[at] + other.between_regions[at]);
        self.imported = std::array::from_fn(|at| self.imported[at] + other.imported[at]);
        self.splits = std::array::from_fn(|at| self.splits[at] + other.splits[at]);
        self.coverage.add(&other.coverage);
        self.shares.add(&other.shares);
        self.digest ^= other.digest;
    }

    /// Adds the counters of a shard whose loop has exited.
    pub(crate) fn count_shard(&mut self, stats: &ShardStats) {
        self.crossed += stats.crossed_out;
        self.lane_stalls += stats.lane_stalls;
        self.rechosen += stats.rechosen;
        self.moved += stats.moved_in;
        self.slowed += stats.stalled_clients;
    }

    /// Counts the messages and deliveries of a simulation, and computes the digest.
    pub(crate) fn count_history(&mut self, history: &History) {
        self.messages = history.msgs.len() as u64;
        self.digest = self.steps;
        for sub in &history.subs {
            self.copies += sub.got.len() as u64;
            for &(msg, tick) in &sub.got {
                self.digest = Rng::new(self.digest ^ (msg as u64) << 32 ^ tick).next();
            }
        }
    }
}

/// Phase of a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The simulated clients are running their scripts.
    Active,
    /// The client scripts have ended, and every client has sent a last PING.
    Quiet,
    /// The simulation is idle. The value is the number of heartbeats since the last PING.
    Idle(usize),
    /// Probe requests have been sent from every shard to check that its view of the subscriptions
    /// is up to date.
    Probed,
    /// The final probe requests have completed. The value is the number of heartbeats since then.
    Over(usize),
    /// The server was told to stop while its clients were active.
    Stopping,
}

/// Simulated server with its clients.
pub(crate) struct World {
    rng: Rng,
    shared: Rc<RefCell<Shared>>,
    shards: Vec<Shard>,
    clients: Vec<Client>,
    scenario: Scenario,
    history: History,
    schedule: Schedule,
    phase: Phase,
    /// Maps each socket to its connection's index in the history.
    conns: Vec<usize>,
    /// Odds (1 in N) that client data reaches the server without delay.
    instant_arrival_one_in: usize,
    socket_sizes: Vec<usize>,
    /// Step at which the server is told to stop. Empty if it runs until the end.
    stops_at: Vec<u64>,
    /// Steps at which the server reloads its configuration.
    reloads_at: Vec<u64>,
    /// Each shard's work budget per event loop iteration.
    turn_works: Vec<usize>,
    findings: Vec<Finding>,
    tally: Tally,
}

/// Returns the capacity of the interest lanes, for which `picked` is a random suggestion.
fn interest_capacity(picked: usize, seed: u64, scenario: &Scenario) -> usize {
    if scenario.slow_shard.is_some() {
        // A small lane fills up quickly, so the slow shard learns of changes late.
        1
    } else if picked == 4 && seed.is_multiple_of(3) {
        // In a lane of the server's size, a large batch of changes takes several entries.
        64
    } else {
        picked
    }
}

/// Returns the number of shards, the capacities of their lanes and the scenario for a seed. `rng`
/// must be new.
pub(crate) fn draw_scenario(
    seed: u64,
    options: &Options,
    rng: &mut Rng,
) -> (usize, [usize; 2], Scenario) {
    let few = [1, 1, 1, 2, 2, 3, 4];
    let count = options.shards.unwrap_or(*rng.pick(&[2, 2, 3, 3, 3, 4]));
    let capacity = [*rng.pick(&few), *rng.pick(&few)];
    let mut scenario = Scenario::default();
    plots::add_plots(&mut scenario, &mut rng.split(), count, seed);
    (count, capacity, scenario)
}

impl World {
    pub(crate) fn new(seed: u64, options: &Options, stacks: &mut Vec<DefaultStack>) -> Self {
        let mut rng = Rng::new(seed);
        let (count, mut capacity, mut scenario) = draw_scenario(seed, options, &mut rng);
        scenario.splits_all = options.split;
        scenario.has_permissions |= options.reload.is_some();
        capacity[0] = interest_capacity(capacity[0], seed, &scenario);
        let mut shared = Shared::new(count, capacity, rng.split(), options.mutant, options.trace);
        if options.moves {
            shared.moves.start(rng.split());
        }
        let shared = Rc::new(RefCell::new(shared));
        shared.borrow().trace(format_args!(
            "seed {seed}: {count} shards, lanes of {capacity:?}, plots {:?}",
            scenario.plots
        ));
        let hash_seed = rng.next();
        let number = |n: usize| u16::try_from(n).expect("few shards");
        let mut turn_works = Vec::new();
        let shards = (0..count)
            .map(|shard| {
                let seed = rng.next();
                turn_works.push(turn_work(seed, &scenario));
                let setup = Setup {
                    shard: number(shard),
                    shards: number(count),
                    cluster_shard: None,
                    config: Arc::new(config(seed, &scenario, &History::default())),
                    seed,
                    hash_seed,
                    closed_max: 4,
                };
                let stack = stacks.pop().unwrap_or_else(new_stack);
                Shard::new(setup, options.mutant, &shared, stack)
            })
            .collect();
        if options.reload.is_some() {
            add_temporary_users(&mut scenario, &mut rng);
        }
        scenario.plans.extend((0..count).map(probe_plan));
        mark_long_deliveries(&mut scenario, &turn_works, options.moves);
        let plans = std::mem::take(&mut scenario.plans).into_iter().enumerate();
        let clients: Vec<Client> = plans.map(|(id, plan)| Client::new(id, plan)).collect();
        let stops_at = steps_of(options.stop, 1, &mut rng);
        let reloads_at = steps_of(options.reload, 6, &mut rng);
        World {
            schedule: Schedule::new(rng.split(), count, clients.len(), scenario.slow_shard),
            instant_arrival_one_in: *rng.pick(&[1, 1, 2, 8]),
            socket_sizes: rng
                .pick(&[vec![70_000], vec![200, 2_000, 70_000], vec![60, 300]])
                .clone(),
            stops_at,
            reloads_at,
            rng,
            shared,
            shards,
            clients,
            scenario,
            history: History::default(),
            phase: Phase::Active,
            conns: Vec::new(),
            turn_works,
            findings: Vec::new(),
            tally: Tally::default(),
        }
    }

    /// Runs the simulation to its end and returns its statistics, or the faults that were found.
    /// `stacks` receives the call stacks of the shards for reuse.
    pub(crate) fn run(mut self, stacks: &mut Vec<DefaultStack>) -> Result<Tally, Vec<Finding>> {
        self.run_steps();
        // A fault that has ended the run comes first, because it causes gaps in the history.
        let mut findings = std::mem::take(&mut self.findings);
        findings.extend(oracle::judge(&self.history));
        self.count_shares();
        self.check_visits(&mut findings);
        self.check_turns(&mut findings);
        self.count();
        stacks.extend(self.shards.into_iter().filter_map(Shard::into_stack));
        if findings.is_empty() {
            Ok(self.tally)
        } else {
            Err(findings)
        }
    }

    fn run_steps(&mut self) {
        let mut actors = Vec::new();
        while self.findings.is_empty() {
            self.find_runnable(&mut actors);
            if actors.is_empty() {
                if !self.start_next_phase() {
                    return;
                }
                continue;
            }
            let actor = self.schedule.pick(&actors);
            let steps = {
                let mut shared = self.shared.borrow_mut();
                shared.steps += 1;
                shared.now = shared.now + STEP;
                shared.steps
            };
            if steps > STEPS_MAX {
                self.find(Fault::Livelock, format!("no rest after {steps} steps"));
                return;
            }
            if self.reloads_at.contains(&steps) {
                // Nobody uses this subject.
                let subject = format!("reload.{steps}");
                self.change_options(&subject, false, false);
            }
            if self.stops_at.contains(&steps) {
                self.stop();
            }
            if self.rng.once_in(3_000) {
                let millis = self.rng.between(1, 4) as u64;
                self.advance_clock(Duration::from_millis(millis));
            }
            match actor {
                Actor::Shard(shard) => self.step_shard(shard),
                Actor::Client(client) => self.step_client(client),
            }
        }
    }

    /// Reconfigures all shards to revoke publish or subscribe permission for `subject`. Does
    /// nothing if the server is shutting down.
    fn change_options(&mut self, subject: &str, is_publish: bool, keeps_users: bool) {
        if self.phase == Phase::Stopping {
            return;
        }
        let changes = self.history.revoke(subject, is_publish);
        let config = config(changes as u64, &self.scenario, &self.history);
        let mut shared = self.shared.borrow_mut();
        shared.trace(format_args!("options {changes}: no more {subject}"));
        let shards = self.shards.len();
        let had_temporary_users = (shared.rollouts.last()).is_none_or(|r| r.has_temporary_users);
        shared.roll_out(Rollout {
            config: Arc::new(config),
            route_config: None,
            missing: shards,
            has_temporary_users: had_temporary_users && keeps_users,
        });
    }

    fn find(&mut self, fault: Fault, text: String) {
        self.findings.push(Finding { fault, text });
    }

    fn advance_clock(&mut self, time: Duration) {
        let mut shared = self.shared.borrow_mut();
        shared.now = shared.now + time;
    }

    fn find_runnable(&self, actors: &mut Vec<Actor>) {
        actors.clear();
        let shared = self.shared.borrow();
        for (at, shard) in self.shards.iter().enumerate() {
            let can_go = match shard.pause {
                None => false,
                Some(Pause::Step(_)) => true,
                Some(Pause::Sleep { asked, heartbeat }) => {
                    shared.sleep[at].is_woken
                        || shared.sockets.are_some_ready(at)
                        || asked.unwrap_or(heartbeat).min(heartbeat) <= shared.now
                }
            };
            if can_go {
                actors.push(Actor::Shard(at));
            }
        }
        for (at, client) in self.clients.iter().enumerate() {
            let socket = client.connection.map(|(id, _)| &shared.sockets.all[id]);
            let can_go = socket.is_some_and(|s| {
                s.can_arrive() || client.is_reading_paused || !s.to_client.is_empty()
            }) || client
                .closing_sockets
                .iter()
                .any(|&id| shared.sockets.all[id].can_arrive())
                || !client.is_blocked(&self.history);
            if can_go {
                actors.push(Actor::Client(at));
            }
        }
    }

    fn step_shard(&mut self, at: usize) {
        if let Some(Pause::Step(step)) = self.shards[at].pause
            && !matches!(step, Step::Room(..) | Step::Take(..) | Step::News)
        {
            self.shared
                .borrow()
                .trace(format_args!("shard {at}: {step:?}"));
        }
        let disruptions = self.shared.borrow().disruptions;
        if let Err((fault, text)) = self.shards[at].try_step() {
            self.find(fault, format!("shard {at}: {text}"));
        }
        let excess = self.shared.borrow_mut().memory.excess.take();
        if let Some(text) = excess {
            self.find(Fault::ExcessMemory, text);
        }
        if self.shared.borrow().disruptions > disruptions {
            self.record_coverage(at);
        }
        let ended = std::mem::take(&mut self.shared.borrow_mut().ended);
        for socket in ended {
            let reason = self.shared.borrow().sockets.all[socket].ended;
            if reason == Some(CloseReason::ServerShutdown) {
                // The client still receives everything that was confirmed before.
                continue;
            }
            let conn = self.conns[socket];
            self.history.end(conn);
            let c = &self.history.conns[conn];
            if c.kind.may_be_cut {
                // The client notices the end of the connection.
                let is_it = |c: &&mut Client| c.connection.is_some_and(|(id, _)| id == socket);
                if let Some(client) = self.clients.iter_mut().find(is_it) {
                    client.connection = None;
                }
            } else if c.left == NEVER {
                self.find(
                    Fault::UnexpectedClose,
                    format!("connection {conn} was cut: {reason:?}"),
                );
            }
        }
    }
}

/// Flags the clients whose messages may take several event loop iterations to deliver. `turn_works`
/// holds each shard's work budget.
fn mark_long_deliveries(scenario: &mut Scenario, turn_works: &[usize], moves: bool) {
    for plan in &mut scenario.plans {
        let mut possible = (0..turn_works.len()).filter(|&shard| moves || shard == plan.shard);
        let is_small = possible.any(|shard| turn_works[shard] < TURN_WORKS[0]);
        // New options also change the budgets.
        plan.kind.has_long_deliveries = is_small || scenario.has_permissions;
    }
}

/// Returns the steps at which an event happens. For a random `moment`, up to `count_max` steps are
/// chosen.
fn steps_of(moment: Option<Moment>, count_max: usize, rng: &mut Rng) -> Vec<u64> {
    match moment {
        None => Vec::new(),
        Some(Moment::Step(step)) => vec![step],
        Some(Moment::Random) => (0..rng.between(1, count_max))
            .map(|_| {
                // Many simulations have only a few hundred steps.
                let steps = 1 << rng.between(7, 15);
                rng.between(steps / 2, steps) as u64
            })
            .collect(),
    }
}

/// Makes some clients log in as temporary users, so that the first reload disconnects them.
fn add_temporary_users(scenario: &mut Scenario, rng: &mut Rng) {
    // The messages of these groups must be distributed evenly until the end.
    if !scenario.distributions.is_empty() {
        return;
    }
    for plan in &mut scenario.plans {
        plan.is_temporary = rng.once_in(8) && users::name_for(plan.kind, false).is_none();
        plan.kind.may_be_cut |= plan.is_temporary;
    }
}

/// Returns the plan for a shard's probe client, which sends requests at the end of the simulation.
fn probe_plan(shard: usize) -> Plan {
    Plan {
        shard,
        kind: ConnKind {
            headers: true,
            ..ConnKind::default()
        },
        ..Plan::default()
    }
}
