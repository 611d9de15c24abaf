//! Runs the policy that places connections against a model of loads and of their samples.
//!
//! There are no engines here. A stream of messages costs its shards a share of their time, more
//! if it crosses. A shard that is asked for more than it has slows all of its streams down.

mod tests;

use std::time::Duration;

use gnatsd_core::engine::{Flow, Member};
use gnatsd_core::placement::{Policy, Sample};

use crate::rng::Rng;

const WINDOW: Duration = Duration::from_millis(200);
/// Cost of each end of a stream that crosses, where both ends together cost 1 on one shard.
const CROSSING_END: f64 = 0.8;

/// Messages from one connection, of which each receiver gets a copy.
struct Stream {
    from: usize,
    to: Vec<usize>,
    /// Load of reading the messages, and also of each copy.
    load: f64,
}

/// Work of a shard for a stream.
struct Task {
    stream: usize,
    receivers: Vec<usize>,
    load: f64,
}

/// Server with its clients.
struct Model {
    rng: Rng,
    policy: Policy,
    shards: usize,
    /// Shard of each connection.
    places: Vec<usize>,
    /// Connections that refuse every move.
    immovable: Vec<usize>,
    streams: Vec<Stream>,
}

impl Model {
    fn new(seed: u64, shards: usize) -> Self {
        Model {
            rng: Rng::new(seed),
            policy: Policy::default(),
            shards,
            places: Vec::new(),
            immovable: Vec::new(),
            streams: Vec::new(),
        }
    }

    fn connect_to(&mut self, shard: usize) -> usize {
        self.places.push(shard);
        self.places.len() - 1
    }

    /// Adds connections to the shards in turn, as the acceptor does.
    fn connect(&mut self, count: usize) -> Vec<usize> {
        let next = |_| self.connect_to(self.places.len() % self.shards);
        (0..count).map(next).collect()
    }

    /// Adds a stream that has the given load if all of its ends share a shard.
    fn send(&mut self, from: usize, to: &[usize], load: f64) {
        let (to, load) = (to.to_vec(), load / (to.len() + 1) as f64);
        self.streams.push(Stream { from, to, load });
    }

    /// Adds requests and replies between each client and each worker, with `load` in total.
    fn serve(&mut self, clients: &[usize], workers: &[usize], load: f64) {
        let load = load / (2 * clients.len() * workers.len()) as f64;
        for &client in clients {
            for &worker in workers {
                self.send(client, &[worker], load);
                self.send(worker, &[client], load);
            }
        }
    }

    /// Returns what each shard is asked to do.
    fn tasks(&self) -> Vec<Vec<Task>> {
        let mut tasks: Vec<Vec<Task>> = (0..self.shards).map(|_| Vec::new()).collect();
        for (index, stream) in self.streams.iter().enumerate() {
            let home = self.places[stream.from];
            let mut shards: Vec<usize> = stream.to.iter().map(|&to| self.places[to]).collect();
            shards.push(home);
            shards.sort_unstable();
            shards.dedup();
            let extra = if shards.len() > 1 {
                2.0 * CROSSING_END - 1.0
            } else {
                0.0
            };
            for shard in shards {
                let here = stream.to.iter().filter(|&&to| self.places[to] == shard);
                let receivers: Vec<usize> = here.copied().collect();
                let ends = receivers.len() + usize::from(shard == home);
                let (stream, load) = (index, stream.load * (ends as f64 + extra));
                tasks[shard].push(Task {
                    stream,
                    receivers,
                    load,
                });
            }
        }
        tasks
    }

    /// Returns the load that each shard is asked for, which can exceed 1.
    fn demands(&self) -> Vec<f64> {
        let sum = |tasks: &Vec<Task>| tasks.iter().map(|task| task.load).sum();
        self.tasks().iter().map(sum).collect()
    }

    /// Returns what each shard does when the shards that are asked for too much have slowed their
    /// streams down. A stream then also causes less work on its other shards.
    fn slowed_tasks(&self) -> Vec<Vec<Task>> {
        let mut tasks = self.tasks();
        let mut slowdowns = vec![1.0_f64; self.streams.len()];
        for tasks in &tasks {
            let demand: f64 = tasks.iter().map(|task| task.load).sum();
            for task in tasks {
                slowdowns[task.stream] = slowdowns[task.stream].max(demand);
            }
        }
        for task in tasks.iter_mut().flatten() {
            task.load /= slowdowns[task.stream];
        }
        tasks
    }

    /// Returns the share of the delivered messages that come from another shard.
    fn crossing_share(&self) -> f64 {
        let (mut crossing, mut all) = (0.0, 0.0);
        for stream in &self.streams {
            for &to in &stream.to {
                all += stream.load;
                if self.places[to] != self.places[stream.from] {
                    crossing += stream.load;
                }
            }
        }
        crossing / all
    }

    /// Returns a connection with a key that is only valid on its present shard.
    fn member(&self, connection: usize) -> Member {
        let (id, shard) = (connection as u32, self.places[connection] as u16);
        let key = id * 64 + u32::from(shard);
        Member { id, shard, key }
    }

    /// Picks tasks in proportion to their load. The busy share is off by up to 5 %.
    fn sample(&mut self, tasks: &[Task]) -> Sample {
        let mut demand = 0.0;
        let add = |task: &Task| {
            demand += task.load;
            demand
        };
        let ends: Vec<f64> = tasks.iter().map(add).collect();
        let busy = (demand * self.rng.between(950, 1050) as f64 / 1000.0).min(1.0);
        let affordable = (busy * WINDOW.as_secs_f64() / 64e-6) as usize;
        let mut flows = Vec::new();
        for _ in 0..self.rng.between(100, 250).min(affordable) {
            let point = demand * self.rng.below(1 << 30) as f64 / f64::from(1 << 30);
            let task = &tasks[ends.partition_point(|&end| end < point)];
            let from = self.member(self.streams[task.stream].from);
            let count = task.receivers.len().min(8);
            let first = self.rng.below(task.receivers.len());
            let work = 64_000 / count.max(1) as u64;
            for &to in task.receivers.iter().cycle().skip(first).take(count) {
                let to = Some(self.member(to));
                flows.push(Flow { from, to, work });
            }
            if count == 0 {
                flows.push(Flow {
                    from,
                    to: None,
                    work,
                });
            }
        }
        Sample { busy, flows }
    }

    /// Lets seconds pass, and returns the number of moves that were ordered. A tenth of them is
    /// refused.
    fn run(&mut self, seconds: u32) -> usize {
        let mut ordered = 0;
        for _ in 0..Duration::from_secs(seconds.into())
            .div_duration_f64(WINDOW)
            .round() as u32
        {
            let tasks = self.slowed_tasks();
            let samples: Vec<Sample> = tasks.iter().map(|t| self.sample(t)).collect();
            for order in self.policy.plan(&samples, WINDOW) {
                let connection = order.member.id as usize;
                assert_eq!(order.member, self.member(connection));
                assert!(order.to != order.member.shard && usize::from(order.to) < self.shards);
                if !self.immovable.contains(&connection) && !self.rng.once_in(10) {
                    self.places[connection] = usize::from(order.to);
                }
                ordered += 1;
            }
        }
        ordered
    }
}
