//! Random schedule that decides which shard or client runs next.

use crate::rng::Rng;

/// Shard or client that can run a step of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Actor {
    Shard(usize),
    Client(usize),
}

/// Scheduling strategy that picks the shard or client to run next.
#[derive(Clone, Debug)]
enum Strategy {
    /// Every shard and client is equally likely to run next.
    Uniform,
    /// Steps are split evenly between shards and clients, however many there are of each.
    Balanced,
    /// The same shard or client runs a burst of steps, with the given average length.
    Bursts(usize),
    /// Starves `victim`, which runs only when nothing else can, or with a probability of 1 in
    /// `one_in`.
    Starve { victim: Actor, one_in: usize },
    /// Clients usually run before shards, so that they react immediately.
    ClientsFirst,
    /// The shard or client with the highest rank runs. After a random number of steps, its rank is
    /// lowered.
    Priorities {
        ranks: Vec<u64>,
        steps_to_change: usize,
    },
}

/// Maximum number of consecutive steps that a shard or client runs before its priority is lowered.
const REPEATS_MAX: usize = 2_000;

/// Chooses the shard or client that runs each step of a simulation.
#[derive(Debug)]
pub(crate) struct Schedule {
    rng: Rng,
    shards: usize,
    clients: usize,
    /// Shard that is delayed more often than others.
    slow_shard: Option<usize>,
    strategy: Strategy,
    last: Actor,
    repeats: usize,
}

impl Schedule {
    pub(crate) fn new(rng: Rng, shards: usize, clients: usize, slow_shard: Option<usize>) -> Self {
        let mut schedule = Schedule {
            rng,
            shards,
            clients,
            slow_shard,
            strategy: Strategy::Uniform,
            last: Actor::Shard(0),
            repeats: 0,
        };
        schedule.strategy = schedule.random_strategy();
        schedule
    }

    /// Picks a new scheduling strategy with 50% probability.
    pub(crate) fn change(&mut self) {
        if self.rng.once_in(2) {
            self.strategy = self.random_strategy();
        }
    }

    /// Chooses the shard or client that runs the next step.
    pub(crate) fn pick(&mut self, actors: &[Actor]) -> Actor {
        let actor = self.choose(actors);
        self.repeats = if actor == self.last {
            self.repeats + 1
        } else {
            0
        };
        self.last = actor;
        actor
    }

    fn random_strategy(&mut self) -> Strategy {
        let (shards, clients) = (self.shards, self.clients);
        let rng = &mut self.rng;
        if let Some(slow_shard) = self.slow_shard
            && rng.once_in(2)
        {
            return Strategy::Starve {
                victim: Actor::Shard(slow_shard),
                one_in: *rng.pick(&[20, 100, 1_000]),
            };
        }
        match rng.below(12) {
            0 => Strategy::Uniform,
            1..=2 => Strategy::Balanced,
            3..=4 => Strategy::Bursts(*rng.pick(&[4, 30, 200])),
            5..=6 => Strategy::Starve {
                victim: Actor::Shard(rng.below(shards)),
                one_in: *rng.pick(&[50, 300, 2_000]),
            },
            7..=8 => Strategy::ClientsFirst,
            _ => Strategy::Priorities {
                ranks: (0..shards + clients)
                    .map(|_| rng.next() | 1 << 63)
                    .collect(),
                steps_to_change: 200,
            },
        }
    }

    fn choose(&mut self, actors: &[Actor]) -> Actor {
        if actors.len() == 1 {
            return actors[0];
        }
        let rng = &mut self.rng;
        let is_shard = |a: &Actor| matches!(a, Actor::Shard(_));
        match &mut self.strategy {
            Strategy::Uniform => *rng.pick(actors),
            Strategy::Balanced => {
                let wants_shard = rng.once_in(2);
                pick_where(rng, actors, |a| is_shard(a) == wants_shard)
            }
            Strategy::Bursts(mean) => {
                if actors.contains(&self.last) && !rng.once_in(*mean) {
                    self.last
                } else {
                    *rng.pick(actors)
                }
            }
            Strategy::Starve { victim, one_in } => {
                if rng.once_in(*one_in) {
                    *rng.pick(actors)
                } else {
                    pick_where(rng, actors, |a| a != victim)
                }
            }
            Strategy::ClientsFirst => {
                let wants_shard = rng.once_in(8);
                pick_where(rng, actors, |a| is_shard(a) == wants_shard)
            }
            Strategy::Priorities {
                ranks,
                steps_to_change,
            } => {
                let shards = self.shards;
                let place = |a: &Actor| match *a {
                    Actor::Shard(at) => at,
                    Actor::Client(at) => shards + at,
                };
                let best = *actors
                    .iter()
                    .max_by_key(|a| ranks[place(a)])
                    .unwrap_or(&actors[0]);
                *steps_to_change = steps_to_change.saturating_sub(1);
                if *steps_to_change == 0 || self.repeats > REPEATS_MAX {
                    *steps_to_change = rng.between(20, 1_500);
                    // The new rank is lower than the initial ranks.
                    ranks[place(&best)] = rng.next() >> 40;
                }
                best
            }
        }
    }
}

/// Picks a random actor that satisfies `is_wanted`, falling back to any actor if none does.
fn pick_where(rng: &mut Rng, actors: &[Actor], is_wanted: impl Fn(&Actor) -> bool) -> Actor {
    let wanted = actors.iter().filter(|a| is_wanted(a)).count();
    let at = rng.below(wanted);
    *actors
        .iter()
        .filter(|a| is_wanted(a))
        .nth(at)
        .unwrap_or_else(|| rng.pick(actors))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_actor_runs_and_schedules_are_reproducible() {
        let actors: Vec<Actor> = (0..3)
            .map(Actor::Shard)
            .chain((0..5).map(Actor::Client))
            .collect();
        for seed in 0..60 {
            let mut a = Schedule::new(Rng::new(seed), 3, 5, None);
            let mut b = Schedule::new(Rng::new(seed), 3, 5, None);
            let mut counts = vec![0; actors.len()];
            for _ in 0..100_000 {
                let actor = a.pick(&actors);
                assert_eq!(actor, b.pick(&actors));
                counts[actors.iter().position(|x| *x == actor).unwrap()] += 1;
            }
            assert!(counts.iter().all(|&n| n > 0), "seed {seed}: {counts:?}");
        }
    }
}
