//! Random search for the inputs that make the server hold the most memory for each byte sent.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::{AuthRules, User};
use gnatsd_core::engine::EngineConfig;
use gnatsd_core::permissions::{Entry, Permissions, Responses, Rules};

use crate::bursts::{Burst, Operation};
use crate::memory::{OWNERS, Owner, Usage};
use crate::rng::Rng;
use crate::server::Server;
use crate::sockets::SocketId;

/// Smallest number of sent bytes by which memory is divided. Otherwise the first buffers of a
/// server would give the largest factors.
const SENT_BYTES_MIN: usize = 64 * 1024;
/// Memory in bytes at which the simulation of an input ends.
const HELD_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Maximum number of turns of each shard before the next burst starts.
const ROUNDS_MAX: usize = 128;
/// Number of turns of the other shards for each turn of a slow shard.
const SLOW_ROUNDS: usize = 16;
/// Capacity of a lane in batches, as in the real server.
const LANE_ENTRIES: usize = 8;
/// First operation of each client.
const CONNECT: &str = "CONNECT {\"verbose\":false}\r\n";

/// Options of a server and the bursts of its clients. All of them depend on one seed.
struct Input {
    shards: u16,
    max_pending: usize,
    max_subscription_bytes: usize,
    allow_responses: bool,
    bursts: Vec<Burst>,
}

impl Input {
    fn new(seed: u64) -> Self {
        let rng = &mut Rng::new(seed);
        let shards = *rng.pick(&[1, 2, 4]);
        Input {
            shards,
            max_pending: *rng.pick(&[1 << 16, 1 << 20, 1 << 23]),
            max_subscription_bytes: *rng.pick(&[1 << 16, 1 << 30, 1 << 30]),
            allow_responses: rng.once_in(4),
            bursts: (0..rng.between(2, 4))
                .map(|n| Burst::random(rng, shards.into(), n == 0))
                .collect(),
        }
    }

    fn config(&self) -> EngineConfig {
        let mut config = EngineConfig::default();
        config.limits.pending_bytes_max = self.max_pending;
        config.limits.subscription_bytes_max = self.max_subscription_bytes;
        if self.allow_responses {
            let mut rules = Rules {
                responses: Some(Responses::default()),
                ..Rules::default()
            };
            // Reply subjects have two tokens, so they need permits.
            let entry = Entry {
                subject: "*".into(),
                queue: None,
            };
            rules.publish.allow = Some(vec![entry]);
            config.auth = AuthRules {
                is_required: true,
                has_users: true,
                timeout: Duration::from_secs(3_600),
                anonymous: Some(Arc::new(User {
                    name: "anyone".into(),
                    permissions: Some(Arc::new(Permissions::new(rules))),
                    account: None,
                    terms: None,
                })),
            };
        }
        config
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "  {} shards, max_pending {}, max_subscription_bytes {}, allow_responses {}",
            self.shards, self.max_pending, self.max_subscription_bytes, self.allow_responses
        )?;
        self.bursts
            .iter()
            .try_for_each(|burst| writeln!(f, "  {burst:?}"))
    }
}

/// Memory of a server at one moment of an input.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    seed: u64,
    /// Memory of all shards in bytes.
    held: usize,
    /// Number of bytes that the server had read from all clients.
    sent: usize,
}

impl Sample {
    fn factor(&self) -> f64 {
        self.held as f64 / self.sent.max(SENT_BYTES_MIN) as f64
    }

    fn keep_larger(&mut self, other: Sample) {
        if other.factor() > self.factor() {
            *self = other;
        }
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sample { seed, held, sent } = *self;
        if held == 0 {
            return writeln!(f, "nothing held");
        }
        let factor = self.factor();
        writeln!(
            f,
            "factor {factor:.1}, {held} bytes held, {sent} sent (--search --seed {seed})"
        )?;
        Input::new(seed).fmt(f)
    }
}

/// Results of the memory search. `Display` prints the largest factors with their inputs.
#[derive(Debug, Default)]
pub struct Search {
    /// Number of simulated inputs.
    inputs: u64,
    /// Number of inputs that ended at [`HELD_BYTES_MAX`].
    truncated: u64,
    /// Sample with the largest factor for each of the [`OWNERS`].
    largest: [Sample; OWNERS.len()],
    /// Sample with the largest factor for all memory except subscriptions and output.
    rest: Sample,
}

impl Search {
    /// Simulates the input with this seed and adds it to the results.
    ///
    /// # Errors
    ///
    /// Returns a description if the server exceeded a memory bound or panicked.
    pub fn try_input(&mut self, seed: u64) -> Result<(), String> {
        self.inputs += 1;
        let input = Input::new(seed);
        let result = catch_unwind(AssertUnwindSafe(|| self.simulate(seed, &input)));
        match result.unwrap_or_else(|_| Some("the server panicked".to_owned())) {
            Some(fault) => Err(format!("input {seed} failed: {fault}\n{input}")),
            None => Ok(()),
        }
    }

    /// Runs all bursts of an input. Returns the first bound that was exceeded, if any.
    fn simulate(&mut self, seed: u64, input: &Input) -> Option<String> {
        let shards = usize::from(input.shards);
        let mut server = Server::new(input.shards, LANE_ENTRIES, input.config(), None);
        server.shared.borrow_mut().memory.measures_usage = true;
        let mut readers = Vec::new();
        'bursts: for burst in &input.bursts {
            let clients = start_burst(&mut server, burst, shards);
            readers.extend(clients.iter().filter(|_| burst.reads));
            let mut idle_rounds = 0;
            for round in 1..=ROUNDS_MAX {
                idle_rounds += 1;
                for shard in 0..shards {
                    if burst.slow_shard == Some(shard) && round % SLOW_ROUNDS != 0 {
                        continue;
                    }
                    if server.turn(shard) {
                        idle_rounds = 0;
                    }
                    if self.sample(seed, &server) > HELD_BYTES_MAX {
                        self.truncated += 1;
                        break 'bursts;
                    }
                }
                if end_round(&server, &readers) && idle_rounds > 1 {
                    break;
                }
            }
            for &client in clients.iter().filter(|_| burst.leaves) {
                server.shared.borrow_mut().sockets.all[client].kill();
            }
        }
        server.shared.borrow_mut().memory.excess.take()
    }

    /// Records the present memory of the server, and returns its total in bytes.
    fn sample(&mut self, seed: u64, server: &Server) -> usize {
        let shared = server.shared.borrow();
        let sent = shared.sockets.received_bytes;
        let shards = &shared.memory.usage;
        let mut usage: Usage = std::array::from_fn(|at| shards.iter().map(|u| u[at]).sum());
        usage[Owner::Batches as usize] += shared.lanes.memory_bytes();
        for (largest, held) in self.largest.iter_mut().zip(usage) {
            largest.keep_larger(Sample { seed, held, sent });
        }
        let total: usize = usage.iter().sum();
        let held = total - usage[Owner::Subscriptions as usize] - usage[Owner::Output as usize];
        self.rest.keep_larger(Sample { seed, held, sent });
        total
    }
}

impl fmt::Display for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (inputs, truncated) = (self.inputs, self.truncated);
        writeln!(
            f,
            "{inputs} inputs, {truncated} ended at {HELD_BYTES_MAX} bytes"
        )?;
        for (owner, sample) in OWNERS.iter().zip(&self.largest) {
            write!(f, "{owner:?}: {sample}")?;
            if *owner == Owner::Output {
                writeln!(
                    f,
                    "Everything else: {}\nEverything else, by owner",
                    self.rest
                )?;
            }
        }
        Ok(())
    }
}

/// Connects the clients of a burst and sends all their operations. Returns their sockets.
fn start_burst(server: &mut Server, burst: &Burst, shards: usize) -> Vec<SocketId> {
    let joins_group = matches!(burst.operation, Operation::Sub { group: Some(_), .. });
    let unread_max = if burst.reads { 256 * 1024 } else { 4 * 1024 };
    let start = |n: usize| {
        let client = server.connect(burst.shard.unwrap_or(n % shards), unread_max);
        server.send(client, CONNECT);
        for number in n * burst.each..(n + 1) * burst.each {
            let text = burst.operation.text(number);
            server.send(client, &text);
            let mut shared = server.shared.borrow_mut();
            shared.memory.record_operation(text.len(), joins_group);
        }
        client
    };
    (0..burst.clients).map(start).collect()
}

/// Lets the `readers` read everything and advances the clock. Returns whether the sockets and the
/// message lanes have nothing left for the shards.
fn end_round(server: &Server, readers: &[SocketId]) -> bool {
    let mut shared = server.shared.borrow_mut();
    shared.now = shared.now + Duration::from_millis(2);
    for &reader in readers {
        shared.sockets.all[reader].to_client.clear();
    }
    !shared.lanes.has_data()
        && !shared.suspended.iter().any(|suspended| suspended.waits)
        && !shared.sockets.all.iter().any(|socket| socket.has_unread())
}
