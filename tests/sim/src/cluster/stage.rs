//! Servers without faults for a simulation that brings its own clients and options.

use std::cell::RefMut;
use std::net::Ipv4Addr;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use gnatsd_core::engine::{EngineConfig, NewConnection};

use super::plan::{HOSTS_MAX, Plan, SHARDS_MAX, Severity};
use super::process::Process;
use super::{Cluster, LINK_ACTORS, STEPS_MAX};
use crate::history::{Fault, Finding};
use crate::rng::Rng;
use crate::schedule::{Actor, Schedule};
use crate::shared::Shared;
use crate::sockets::{Socket, SocketId};
use crate::world::{Options, Tally};

/// Timers that expire within this time belong to the traffic, so there is no rest before them.
const SHORT_TIMER: Duration = Duration::from_millis(100);

/// What the caller of [`Stage::advance`] must do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cue {
    /// Run a step of this client.
    Client(usize),
    /// Call again. A shard or a link has run.
    Again,
    /// Nothing can run, and all servers know each other's interest.
    Rest,
}

/// One server without routes, or several whose connections never fail.
pub(crate) struct Stage<'a> {
    pub(super) cluster: Cluster<'a>,
    /// Whether publishers may wait for a slow line, so that an idle cluster is not at rest.
    pub(super) is_congested: bool,
    actors: Vec<Actor>,
    due: Vec<(usize, usize)>,
}

impl<'a> Stage<'a> {
    /// Starts `servers` servers for `clients` clients. `configure` completes the options of each.
    pub(crate) fn new(
        mut rng: Rng,
        (servers, clients): (usize, usize),
        options: &Options,
        stacks: &'a mut Vec<DefaultStack>,
        configure: impl FnMut(&mut EngineConfig),
    ) -> Self {
        let mut plan = Plan::with_hosts(&mut rng, servers);
        if options.gateways {
            plan.make_regions(&mut rng, servers);
        }
        Stage::with_plan(rng, (plan, clients), options, stacks, configure)
    }

    /// Works like [`new`](Self::new) for the servers of a plan.
    pub(super) fn with_plan(
        rng: Rng,
        (mut plan, clients): (Plan, usize),
        options: &Options,
        stacks: &'a mut Vec<DefaultStack>,
        mut configure: impl FnMut(&mut EngineConfig),
    ) -> Self {
        let servers = plan.hosts.len();
        plan.severity = Severity::Healthy;
        let mut cluster = Cluster::with_plan(rng, plan, options, stacks);
        let (shards, others) = (HOSTS_MAX * SHARDS_MAX, LINK_ACTORS + clients);
        cluster.schedule = Schedule::new(cluster.rng.split(), shards, others, None);
        for host in 0..servers {
            let (plan, rng) = (&cluster.plan, &mut cluster.rng);
            let address = cluster.names.addresses[host];
            let mut server = Process::new(plan, host, address, options, rng);
            configure(&mut server.base_config);
            server.start(plan, rng, cluster.stacks);
            cluster.names.published[host] = Some(address);
            cluster.running[host] = Some(host);
            cluster.processes.push(server);
        }
        Stage {
            cluster,
            actors: Vec::new(),
            is_congested: false,
            due: Vec::new(),
        }
    }

    /// Returns the state of a server, with its sockets.
    pub(crate) fn shared(&self, server: usize) -> RefMut<'_, Shared> {
        let mut shared = self.cluster.processes[server].shared.borrow_mut();
        (shared.now, shared.steps) = (self.cluster.now, self.cluster.tally.steps);
        shared
    }

    /// Returns a number that only the servers of one region have in common.
    pub(crate) fn region(&self, server: usize) -> usize {
        self.cluster.plan.region(server)
    }

    /// Opens a connection to a random shard of a server.
    pub(crate) fn connect(&mut self, server: usize) -> SocketId {
        let Cluster {
            plan,
            rng,
            socket_sizes,
            ..
        } = &mut self.cluster;
        let shard = rng.below(plan.client_shards(server));
        let [arrived_max, unread_max] = [0; 2].map(|_| *rng.pick(socket_sizes));
        let opening = NewConnection::new(0, Ipv4Addr::LOCALHOST.into(), 1000);
        self.shared(server)
            .open(shard, Socket::new(arrived_max, unread_max), opening)
    }

    /// Lets a server reload its options with a change.
    pub(crate) fn reload(&mut self, server: usize, change: impl FnOnce(&mut EngineConfig)) {
        let server = &mut self.cluster.processes[server];
        change(&mut server.base_config);
        server.reload(&self.cluster.plan);
    }

    /// Chooses the next step among the shards, the links and the runnable `clients`.
    ///
    /// # Errors
    /// Returns the first fault of a server.
    pub(crate) fn advance(&mut self, clients: &[usize]) -> Result<Cue, Finding> {
        let (cluster, actors, due) = (&mut self.cluster, &mut self.actors, &mut self.due);
        cluster.continue_attempts();
        due.clear();
        cluster.network.find_due(cluster.now, due);
        cluster.find_runnable(actors);
        actors.extend(due.iter().map(|&direction| cluster.link_actor(direction)));
        actors.extend(clients.iter().map(|at| Actor::Client(LINK_ACTORS + at)));
        let cue = match (!actors.is_empty()).then(|| cluster.schedule.pick(actors)) {
            None => cluster.rest_or_wait(self.is_congested),
            Some(Actor::Client(at)) if at >= LINK_ACTORS => {
                cluster.count_step();
                Cue::Client(at - LINK_ACTORS)
            }
            Some(actor) => {
                let steps = cluster.rng.between(1, cluster.shard_steps_max);
                cluster.step(actor, steps, due);
                Cue::Again
            }
        };
        if cluster.tally.steps > STEPS_MAX {
            let (fault, text) = (Fault::Livelock, format!("no end after {STEPS_MAX} steps"));
            return Err(Finding { fault, text });
        }
        cluster.findings.drain(..).next().map_or(Ok(cue), Err)
    }

    /// Ends the servers, checks their invariants, and returns their statistics.
    pub(crate) fn end(mut self) -> Result<Tally, Finding> {
        for server in &mut self.cluster.processes {
            server.end(&mut self.cluster.tally, self.cluster.stacks)?;
        }
        Ok(self.cluster.tally)
    }
}

impl Cluster<'_> {
    /// Moves the clock of an idle cluster to the next timer, unless all work is done.
    fn rest_or_wait(&mut self, is_congested: bool) -> Cue {
        let next = self.next_timer();
        if !is_congested && next.is_none_or(|time| time > self.now + SHORT_TIMER) {
            self.record_rest();
            if self.rests.last().is_some_and(|rest| rest.is_whole) {
                self.schedule.change();
                return Cue::Rest;
            }
        }
        self.count_step();
        self.now = next.map_or(self.now, |time| time.max(self.now));
        Cue::Again
    }
}
