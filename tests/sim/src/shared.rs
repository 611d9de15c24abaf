//! State that all shards of a simulation share.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::engine::suspended::Suspended;
use gnatsd_core::engine::{EngineConfig, Mutant, NewConnection};
use gnatsd_core::meter::take_steps;
use gnatsd_core::time::Time;

use crate::lanes::Lanes;
use crate::memory::Accounts;
use crate::rng::Rng;
use crate::sockets::{SocketId, Sockets};

/// Maximum time that a shard (thread) sleeps, as in the real server. A correct server does not
/// depend on it.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);

/// Control message for a shard (thread).
#[derive(Debug)]
pub(crate) enum Control {
    /// A new connection was accepted.
    Open(SocketId, NewConnection),
    /// New options were sent to all shards. The value is an index in [`Shared::rollouts`].
    Configure(usize),
    /// The server stops. The loop of the shard must exit when its clients have received everything.
    Stop,
    /// The loop of the shard must exit at once.
    Exit,
}

/// What a suspended shard (thread) does when it continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The shard runs a step that affects other shards or depends on them.
    Step(Step),
    /// The shard sleeps until it is woken up, a socket is ready, or a timer is due.
    Sleep {
        /// Time at which the server logic wants to continue, if any.
        asked: Option<Time>,
        /// Latest time at which the shard wakes up.
        heartbeat: Time,
    },
}

/// Step of a shard (thread) that affects other shards or depends on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Loop,
    Receive(u32),
    Send(u32),
    Room(usize, usize),
    Ask(usize, usize),
    Publish,
    Wake(usize),
    News,
    Take(usize, usize),
    Config,
    Recheck,
}

/// New options, which all shards (threads) start to use at the same moment.
#[derive(Debug)]
pub(crate) struct Rollout {
    pub(crate) config: Arc<EngineConfig>,
    /// Number of shards that have not received the options yet.
    pub(crate) missing: usize,
    /// Whether the temporary users still exist, see
    /// [`Plan::is_temporary`](crate::scenario::Plan::is_temporary).
    pub(crate) has_temporary_users: bool,
}

/// Sleep state of a shard (thread).
#[derive(Debug, Default)]
pub(crate) struct Sleep {
    /// Whether the shard sleeps or is about to sleep, and has not been woken up yet.
    pub(crate) is_announced: bool,
    /// Whether another shard has woken up this one.
    pub(crate) is_woken: bool,
}

/// State of a simulation that the shards (threads) share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) now: Time,
    pub(crate) lanes: Lanes,
    pub(crate) sockets: Sockets,
    pub(crate) memory: Accounts,
    pub(crate) control: Vec<VecDeque<Control>>,
    pub(crate) sleep: Vec<Sleep>,
    pub(crate) rollouts: Vec<Rollout>,
    /// For each shard (thread), the rollouts that it has received and does not use yet.
    pub(crate) received_rollouts: Vec<VecDeque<usize>>,
    /// Sockets of connections that the server has just closed.
    pub(crate) ended: Vec<SocketId>,
    /// Number of times that each message was sent to each shard (thread). The key is the connection
    /// and the sequence number of the message.
    pub(crate) visits: BTreeMap<(u32, u32), [u8; 4]>,
    /// For each shard (thread), the number of steps in its present turn, see
    /// [`take_steps`](gnatsd_core::meter::take_steps).
    pub(crate) turn_steps: Vec<u64>,
    /// For each shard (thread), the highest number of steps in a turn.
    pub(crate) turn_steps_max: Vec<u64>,
    /// For each shard (thread), the operations that it had begun at the end of its last turn.
    pub(crate) suspended: Vec<Suspended>,
    /// Number of turns that left a delivery, a batch, a search and a removal unfinished.
    pub(crate) splits: [u64; 4],
    /// Number of times that new options took effect, or that a shard (thread) began to stop.
    pub(crate) disruptions: u64,
    /// Rule that the simulated server ignores on purpose.
    pub(crate) mutant: Option<Mutant>,
    pub(crate) steps: u64,
    pub(crate) is_traced: bool,
}

impl Shared {
    /// Creates the state at the start of a simulation. `capacity` is the size of the lanes for
    /// interest changes and for messages.
    pub(crate) fn new(
        shards: usize,
        capacity: [usize; 2],
        rng: Rng,
        mutant: Option<Mutant>,
        is_traced: bool,
    ) -> Self {
        Shared {
            now: Time(1_000_000_000_000),
            lanes: Lanes::new(shards, capacity),
            sockets: Sockets::new(shards, rng),
            memory: Accounts::new(shards, capacity[0].max(capacity[1])),
            control: (0..shards).map(|_| VecDeque::new()).collect(),
            sleep: (0..shards).map(|_| Sleep::default()).collect(),
            rollouts: Vec::new(),
            received_rollouts: vec![VecDeque::new(); shards],
            ended: Vec::new(),
            visits: BTreeMap::new(),
            turn_steps: vec![0; shards],
            turn_steps_max: vec![0; shards],
            suspended: vec![Suspended::default(); shards],
            splits: [0; 4],
            disruptions: 0,
            mutant,
            steps: 0,
            is_traced,
        }
    }

    /// Records the number of steps in the turn of a shard (thread) that has just ended.
    pub(crate) fn end_turn(&mut self, shard: usize) {
        let steps = self.turn_steps[shard] + take_steps();
        self.trace(format_args!("shard {shard}: turn of {steps} steps"));
        let most = &mut self.turn_steps_max[shard];
        *most = steps.max(*most);
    }

    /// Records the operations that a shard (thread) continues after the turn that has just ended.
    pub(crate) fn record_suspended(&mut self, shard: usize, suspended: Suspended) {
        self.suspended[shard] = suspended;
        let kinds = [
            suspended.deliveries,
            suspended.batches,
            suspended.searches,
            suspended.removals,
        ];
        for (count, is_split) in self.splits.iter_mut().zip(kinds) {
            *count += u64::from(is_split);
        }
    }

    /// Wakes up a shard (thread) if it has announced that it sleeps.
    pub(crate) fn wake(&mut self, shard: usize) {
        let sleep = &mut self.sleep[shard];
        sleep.is_woken |= std::mem::take(&mut sleep.is_announced);
    }

    /// Returns whether a shard (thread) has work and must not sleep.
    pub(crate) fn has_work(&self, shard: usize) -> bool {
        !self.control[shard].is_empty()
            || self.lanes.has_inbound(shard)
            || self.is_config_ready(shard)
    }

    fn is_config_ready(&self, shard: usize) -> bool {
        let is_early = self.mutant == Some(Mutant::EarlySwitch);
        let next = self.received_rollouts[shard].front();
        next.is_some_and(|&at| is_early || self.rollouts[at].missing == 0)
    }

    /// Records that a shard (thread) has received new options. The last shard to receive them wakes
    /// up all shards.
    pub(crate) fn receive_config(&mut self, shard: usize, rollout: usize) {
        self.received_rollouts[shard].push_back(rollout);
        self.rollouts[rollout].missing -= 1;
        if self.rollouts[rollout].missing == 0 {
            self.disruptions += 1;
            for shard in 0..self.sleep.len() {
                self.wake(shard);
            }
        }
    }

    /// Returns new options that a shard (thread) must use from now on, if there are any.
    pub(crate) fn take_config(&mut self, shard: usize) -> Option<&Rollout> {
        if !self.is_config_ready(shard) {
            return None;
        }
        let rollout = self.received_rollouts[shard].pop_front()?;
        Some(&self.rollouts[rollout])
    }

    /// Prints a line of the simulation trace, if tracing is enabled.
    pub(crate) fn trace(&self, text: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!(
                "{:>7} {:>6}us {text}",
                self.steps,
                self.now.0 / 1_000 % 1_000_000_000
            );
        }
    }
}
