//! Decides which connections move to another shard.
//!
//! [`Policy::plan`] is a function of its earlier calls and of one [`Sample`] for each shard.
//!
//! # Cost and gain
//!
//! A *load* is a share of the time of one shard. The busy time of a shard is divided among its
//! connections in proportion to their sampled work.
//!
//! - A message that crosses is handled by two shards, and often wakes the second one. If both ends
//!   share a shard, [`SAVING`] of the cheaper half of that work goes away. A pair then needs 0.6
//!   times its load. A wide fan-out saves next to nothing.
//! - A plan halts all shards for 0.1 to 3 ms, and each move adds about 20 µs. Joining a pair with
//!   a load of 1 % repays that within a second. Plans for less load are collected for a while.
//! - A shard that is always busy has more to do than it shows. Its connections gain from another
//!   shard even if their messages then cross.
//!
//! # Steps of a plan
//!
//! | step | what moves | when |
//! | --- | --- | --- |
//! | gather | a group: connections that mostly talk to each other | it fits into [`ROOM`] |
//! | follow | one connection of any other group | most of its traffic is with a shard with room |
//! | relieve | the part of a group that is on one shard | the shard stays busier than others |
//! | split | half of a group of three or more | it keeps its shard [`SATURATED`] |
//!
//! A shard with a flood is always busier than the others, so quiet clients leave it. A pair is
//! never split: that would take a second core for a fifth more messages.
//!
//! # Coming to rest
//!
//! Groups are joined below [`ROOM`] and split above [`SATURATED`]. A connection must appear in two
//! samples before it moves, and then rests for a time that doubles with each move. Partners count
//! by their share of the last ten samples or so, which ignores those that keep changing. A plan
//! has at most [`MOVES_MAX`] moves, and a second has [`MOVES_PER_SECOND`] on average.

#[cfg(test)]
mod tests;
mod traffic;

use std::time::Duration;

use crate::engine::{Flow, Move};
use traffic::{Graph, Traffic};

/// Largest number of moves in a plan.
pub const MOVES_MAX: usize = 64;
/// Largest average rate of moves.
pub const MOVES_PER_SECOND: f64 = 128.0;
/// Share of the cheaper half of a crossing's work that is saved on a common shard.
pub const SAVING: f64 = 0.8;
/// Load up to which connections are brought together.
pub const ROOM: f64 = 0.8;
/// Load from which a shard is assumed to hold its clients back.
pub const SATURATED: f64 = 0.95;
/// Load below which no shard is relieved. One shard has larger batches than two.
const LIGHT: f64 = 0.5;
/// Multiple of the mean load above which a shard is relieved.
const UNEVEN: f64 = 1.15;
/// Amount by which a shard that takes load must stay below the former load of the one that gives.
const MARGIN: f64 = 0.06;
/// Share of its traffic that a connection must have with a shard to follow it there.
const MAJORITY: f64 = 2.0 / 3.0;
/// Moved load below which a plan waits for [`SMALL_PLAN_PAUSE`] after the previous one.
const SMALL_PLAN: f64 = 0.01;
const SMALL_PLAN_PAUSE: Duration = Duration::from_millis(750);

/// What a shard for clients has done in a window of time.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// Share of the window in which the shard did not sleep, from 0 to 1.
    pub busy: f64,
    /// Random picks of its work.
    pub flows: Vec<Flow>,
}

/// What the policy remembers between plans.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    traffic: Traffic,
    /// Busy shares of each shard in the last three windows, newest first.
    busy: Vec<[f64; 3]>,
    /// Recent moves that the rate has not paid for yet.
    debt: f64,
    /// Time until a small plan is allowed.
    pause: Duration,
}

impl Policy {
    /// Returns the moves after a window of the given length. `samples` has one entry for each
    /// shard for clients. Connections on other shards are routes and are ignored.
    ///
    /// The next samples should begin after the moves. They show which ones have been refused.
    pub fn plan(&mut self, samples: &[Sample], window: Duration) -> Vec<Move> {
        self.busy.resize(samples.len(), [0.0; 3]);
        for (busy, sample) in self.busy.iter_mut().zip(samples) {
            *busy = [sample.busy.clamp(0.0, 1.0), busy[0], busy[1]];
        }
        self.debt = (self.debt - MOVES_PER_SECOND * window.as_secs_f64()).max(0.0);
        self.pause = self.pause.saturating_sub(window);
        let loads: Vec<f64> = self.busy.iter().map(|busy| busy[0]).collect();
        self.traffic.record(samples, &loads, window);

        let graph = self.traffic.graph(&loads);
        let budget = MOVES_MAX.saturating_sub(self.debt.ceil() as usize);
        let mut draft = Draft::new(&graph, loads, budget);
        draft.join();
        draft.spread(&self.busy);

        let (moves, load) = draft.finish();
        if moves.is_empty() || (load < SMALL_PLAN && !self.pause.is_zero()) {
            return Vec::new();
        }
        self.debt += moves.len() as f64;
        self.pause = SMALL_PLAN_PAUSE;
        self.traffic.expect(&moves);
        moves
    }
}

/// Placement that a plan would lead to. Connections are indices into the nodes of the graph.
struct Draft<'a> {
    graph: &'a Graph,
    /// Shard of each connection.
    places: Vec<usize>,
    /// Load of each connection.
    loads: Vec<f64>,
    shard_loads: Vec<f64>,
    /// Number of further connections that may leave their shards.
    budget: usize,
}

impl<'a> Draft<'a> {
    fn new(graph: &'a Graph, shard_loads: Vec<f64>, budget: usize) -> Self {
        Draft {
            graph,
            places: graph.nodes.iter().map(|node| node.shard()).collect(),
            loads: graph.nodes.iter().map(|node| node.load).collect(),
            shard_loads,
            budget,
        }
    }

    /// Returns the moves, and the load that they move.
    fn finish(self) -> (Vec<Move>, f64) {
        let (mut moves, mut load) = (Vec::new(), 0.0);
        for (node, &place) in self.graph.nodes.iter().zip(&self.places) {
            if place != node.shard() {
                let (member, to) = (node.member, place as u16);
                moves.push(Move { member, to });
                load += node.load;
            }
        }
        (moves, load)
    }

    /// Brings connections to their partners, beginning with the heaviest group.
    fn join(&mut self) {
        let all: Vec<usize> = (0..self.places.len()).collect();
        for group in self.groups(&all, f64::INFINITY) {
            let is_together = group
                .iter()
                .all(|&n| self.places[n] == self.places[group[0]]);
            if !is_together && !self.gather(&group) {
                group.iter().for_each(|&node| self.follow(node));
            }
        }
    }

    /// Puts a group on one shard, as far as the budget allows. Returns false if it has no place.
    fn gather(&mut self, group: &[usize]) -> bool {
        let nodes = || group.iter().map(|&node| &self.graph.nodes[node]);
        let exported: f64 = nodes().map(|node| node.exported).sum();
        let imported: f64 = nodes().map(|node| node.imported).sum();
        let load = self.load_of(group);
        let joined = load - SAVING * exported.min(imported);
        if joined > ROOM || !self.graph.is_closed(group) {
            return false;
        }
        let mut bound = nodes().filter(|node| !node.can_move);
        let target = match bound.next().map(|node| node.shard()) {
            Some(shard) if bound.all(|node| node.shard() == shard) => shard,
            Some(_) => return false,
            None => self.best_shard(group, joined),
        };
        for &node in group {
            self.put(node, target);
        }
        if load > 0.0 && group.iter().all(|&node| self.places[node] == target) {
            self.shard_loads[target] -= load - joined;
            group.iter().for_each(|&n| self.loads[n] *= joined / load);
        }
        true
    }

    /// Returns the shard for a group that will have the load `joined`. Among those with room, it
    /// is the one that needs the fewest moves, and then the busiest.
    fn best_shard(&self, group: &[usize], joined: f64) -> usize {
        let mut results: Vec<f64> = self.shard_loads.iter().map(|load| load + joined).collect();
        let mut moves = vec![group.len(); results.len()];
        for &node in group {
            results[self.places[node]] -= self.loads[node];
            moves[self.places[node]] -= 1;
        }
        let limit = self.limit();
        let excess = |shard: usize| {
            let share_moved = moves[shard] as f64 / group.len() as f64;
            (results[shard] - limit).max(0.0) + MARGIN * share_moved
        };
        let best = (0..results.len()).min_by(|&a, &b| {
            let busiest = results[b].total_cmp(&results[a]);
            excess(a).total_cmp(&excess(b)).then(busiest)
        });
        best.unwrap_or(0)
    }

    /// Moves a connection to the shard that has most of its partners, if that has room.
    fn follow(&mut self, node: usize) {
        let mut picks = vec![0.0; self.shard_loads.len()];
        for &(partner, strength) in &self.graph.nodes[node].partners {
            picks[self.places[partner]] += strength;
        }
        let needed = (MAJORITY * self.graph.nodes[node].strength).max(3.0);
        if let Some(shard) = picks.iter().position(|&picks| picks >= needed)
            && self.shard_loads[shard] + self.loads[node] <= ROOM
        {
            self.put(node, shard);
        }
    }

    /// Takes load from the shards that stay busier than the others, beginning with the busiest.
    fn spread(&mut self, busy: &[[f64; 3]]) {
        let limit = self.limit();
        let mut shards: Vec<usize> = (0..busy.len()).collect();
        shards.sort_by(|&a, &b| self.shard_loads[b].total_cmp(&self.shard_loads[a]));
        for shard in shards {
            let [now, before, earlier] = busy[shard];
            if self.shard_loads[shard] <= limit || now.min(before) <= limit {
                continue;
            }
            let here = (0..self.places.len()).filter(|&node| self.places[node] == shard);
            let parts = self.groups(&here.collect::<Vec<_>>(), f64::INFINITY);
            self.relieve(shard, &parts, limit);
            if let Some(heaviest) = parts.first()
                && self.places[heaviest[0]] == shard
                && self.shard_loads[shard].min(now).min(before).min(earlier) >= SATURATED
            {
                self.split(shard, heaviest);
            }
        }
    }

    /// Moves whole parts from a shard to the idlest ones, until its load is within `limit`.
    fn relieve(&mut self, shard: usize, parts: &[Vec<usize>], limit: f64) {
        for part in parts {
            let (target, load) = (self.idlest_shard(), self.load_of(part));
            let gap = self.shard_loads[shard] - self.shard_loads[target];
            if self.shard_loads[shard] <= limit {
                return;
            }
            // A part that is most of the load stays, and the others leave it.
            let most = (gap - MARGIN).min(MAJORITY * self.shard_loads[shard]);
            if load <= most && self.can_move(part) {
                part.iter().for_each(|&node| self.put(node, target));
            }
        }
    }

    /// Moves about half of a part to a shard with little load. Its hub stays.
    fn split(&mut self, shard: usize, part: &[usize]) {
        let target = self.idlest_shard();
        if part.len() < 3 || self.shard_loads[target] > LIGHT {
            return;
        }
        let strength = |node: &usize| self.graph.nodes[*node].strength;
        let hub = part
            .iter()
            .max_by(|a, b| strength(a).total_cmp(&strength(b)));
        let half = (self.shard_loads[shard] - self.shard_loads[target]) / 2.0;
        for piece in self.groups(part, half) {
            let gap = self.shard_loads[shard] - self.shard_loads[target];
            let has_hub = hub.is_some_and(|hub| piece.contains(hub));
            if !has_hub && self.load_of(&piece) <= gap - MARGIN && self.can_move(&piece) {
                piece.iter().for_each(|&node| self.put(node, target));
            }
        }
    }

    /// Divides `nodes` into groups along their strongest links, with at most `load_max` in each
    /// group of several. The heaviest group comes first. All lists of nodes are ascending.
    fn groups(&self, nodes: &[usize], load_max: f64) -> Vec<Vec<usize>> {
        const ABSENT: usize = usize::MAX;
        fn root(parents: &mut [usize], mut node: usize) -> usize {
            while parents[node] != node {
                parents[node] = parents[parents[node]];
                node = parents[node];
            }
            node
        }
        let mut parents = vec![ABSENT; self.places.len()];
        nodes.iter().for_each(|&node| parents[node] = node);
        let mut loads = self.loads.clone();
        for &(a, b) in &self.graph.links {
            if parents[a] != ABSENT && parents[b] != ABSENT {
                let (a, b) = (root(&mut parents, a), root(&mut parents, b));
                if a != b && loads[a] + loads[b] <= load_max {
                    parents[b] = a;
                    loads[a] += loads[b];
                }
            }
        }
        let mut rooted: Vec<_> = nodes.iter().map(|&n| (root(&mut parents, n), n)).collect();
        rooted.sort_by(|a, b| loads[b.0].total_cmp(&loads[a.0]).then(a.cmp(b)));
        let groups = rooted.chunk_by(|a, b| a.0 == b.0);
        groups.map(|g| g.iter().map(|n| n.1).collect()).collect()
    }

    /// Returns the load above which a shard counts as busier than the others.
    fn limit(&self) -> f64 {
        let mean = self.shard_loads.iter().sum::<f64>() / self.shard_loads.len().max(1) as f64;
        (UNEVEN * mean).clamp(LIGHT, SATURATED - MARGIN)
    }

    fn idlest_shard(&self) -> usize {
        let loads = &self.shard_loads;
        let idlest = (0..loads.len()).min_by(|&a, &b| loads[a].total_cmp(&loads[b]));
        idlest.unwrap_or(0)
    }

    fn load_of(&self, nodes: &[usize]) -> f64 {
        nodes.iter().map(|&node| self.loads[node]).sum()
    }

    fn can_move(&self, nodes: &[usize]) -> bool {
        let is_free = |&node: &usize| self.graph.nodes[node].can_move;
        nodes.len() <= self.budget && nodes.iter().all(is_free)
    }

    /// Places a connection on a shard, if it may move and the budget allows it.
    fn put(&mut self, node: usize, shard: usize) {
        let (home, from) = (self.graph.nodes[node].shard(), self.places[node]);
        if from == shard || !self.can_move(&[node]) {
            return;
        }
        self.budget = self.budget + usize::from(shard == home) - usize::from(from == home);
        self.places[node] = shard;
        self.shard_loads[from] -= self.loads[node];
        self.shard_loads[shard] += self.loads[node];
    }
}
