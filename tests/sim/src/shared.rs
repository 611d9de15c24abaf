//! State that all shards of a simulation share.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::engine::held::Suspended;
use gnatsd_core::engine::{Address, EngineConfig, Move, Mutant, NewConnection};
use gnatsd_core::link::members::{RouteCommand, RouteEvent};
use gnatsd_core::link::{LinkCommand, LinkEvent};
use gnatsd_core::meter::take_steps;
use gnatsd_core::port::PortKind;
use gnatsd_core::route::{self, DialId, Task};
use gnatsd_core::time::Time;

use crate::lanes::Lanes;
use crate::memory::Accounts;
use crate::moves::Moves;
use crate::rng::Rng;
use crate::sockets::{Socket, SocketId, Sockets};

/// Maximum time that a shard sleeps, as in the real server. Correctness must not depend on this
/// periodic wake-up.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);

/// Time at which a simulation starts.
pub(crate) const START: Time = Time(1_000_000_000_000);
/// Time of day at the start of a history in milliseconds since 1970: 2027-01-15T08:00:00Z.
pub const START_UNIX_MS: u64 = 1_800_000_000_000;

/// Control message for a shard.
#[derive(Debug)]
pub(crate) enum Control {
    /// A new connection was accepted.
    Open(SocketId, NewConnection),
    /// A connection to another server could not be opened.
    FailedDial(DialId),
    /// A connection to a hub was opened, and its first INFO was read.
    OpenToHub(SocketId, NewConnection),
    /// A connection to a hub could not be opened.
    FailedHubDial(DialId),
    /// A connection to another region could not be opened.
    FailedGatewayDial(DialId),
    /// The name of other servers was resolved. An unknown name has no addresses.
    Resolved(DialId, Vec<SocketAddr>),
    /// A new configuration was sent to all shards. The value is an index into [`Shared::rollouts`].
    Configure(usize),
    /// Connections must move. All shards get the same plan.
    Move(Arc<[Move]>),
    /// Graceful shutdown: the shard exits once its clients have received all pending data.
    Stop,
    /// The shard must exit its event loop immediately.
    Exit,
    /// Work for the streams of a member.
    Member(MemberControl),
}

/// Control message that only the shards of a member get.
#[derive(Debug)]
pub(crate) enum MemberControl {
    Links(Vec<LinkCommand>),
    Routes(Vec<RouteCommand>),
    FindInboxes(Vec<(u64, Address)>),
    Inboxes(Vec<(u64, Option<Address>)>),
}

/// Output of the shards of a member.
#[derive(Debug)]
pub enum MemberEvent {
    /// A hand-over of the links, with the version of the interest.
    Links(Vec<LinkEvent>, u64),
    /// An event of the shard for routes.
    Route(RouteEvent),
    /// A line of the log.
    Log(String),
}

/// Point at which a simulated shard is suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The shard is about to run a step that interacts with other shards.
    Step(Step),
    /// The shard sleeps until it is woken up, a socket is ready, or a timer is due.
    Sleep {
        /// Wake-up time requested by the engine, if any.
        asked: Option<Time>,
        /// Latest time at which the shard wakes up.
        heartbeat: Time,
    },
}

/// Operation in which a shard interacts with other shards.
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

/// Configuration update that takes effect on all shards at once.
#[derive(Debug)]
pub(crate) struct Rollout {
    pub(crate) config: Arc<EngineConfig>,
    /// Configuration of the shard that owns the routes. `None` if the server is not in a cluster.
    pub(crate) route_config: Option<Arc<EngineConfig>>,
    /// Number of shards that have yet to receive the new configuration.
    pub(crate) missing: usize,
    /// Whether the new configuration still includes the temporary users. See
    /// [`Plan::is_temporary`](crate::scenario::Plan::is_temporary).
    pub(crate) has_temporary_users: bool,
}

/// Sleep state of a shard.
#[derive(Debug, Default)]
pub(crate) struct Sleep {
    /// Whether the shard is asleep or about to sleep, and has not been woken yet.
    pub(crate) is_announced: bool,
    /// Whether the shard has been woken by another shard.
    pub(crate) is_woken: bool,
}

/// What the shard that owns the routes has asked for and reported.
#[derive(Debug, Default)]
pub(crate) struct RouteState {
    /// Lookups and dials that the network has not started yet.
    pub(crate) tasks: Vec<Task>,
    /// Dials of hubs and of other regions that the network has not started yet.
    pub(crate) remote_dials: Vec<(DialId, route::Address)>,
    /// Subjects of each connection in `registered` when the shard last slept. Only in a tree.
    pub(crate) interest: BTreeMap<SocketId, Vec<Box<[u8]>>>,
    /// Socket of each registered route, with the id of the other server. Established leaf and
    /// gateway connections follow, without an id.
    pub(crate) registered: Vec<(SocketId, String)>,
    /// Number of times that `registered` has changed.
    pub(crate) changes: u64,
    /// Number of messages that were dropped on their way out, and whether a page would show it.
    pub(crate) drops: (u64, bool),
}

impl RouteState {
    /// Replaces the list of registered routes.
    pub(crate) fn update(&mut self, registered: Vec<(SocketId, String)>) {
        self.changes += u64::from(registered != self.registered);
        self.registered = registered;
    }

    /// Removes the route on `socket` from the list, if there is one.
    pub(crate) fn remove(&mut self, socket: SocketId) {
        let others = self.registered.iter().filter(|(id, _)| *id != socket);
        self.update(others.cloned().collect());
    }
}

/// Simulation state shared by all shards of a server.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) now: Time,
    pub(crate) lanes: Lanes,
    pub(crate) sockets: Sockets,
    pub(crate) memory: Accounts,
    pub(crate) routes: RouteState,
    pub(crate) member_events: Vec<MemberEvent>,
    pub(crate) moves: Moves,
    pub(crate) control: Vec<VecDeque<Control>>,
    pub(crate) sleep: Vec<Sleep>,
    pub(crate) rollouts: Vec<Rollout>,
    /// For each shard, the configuration updates that it has received but not yet applied.
    pub(crate) received_rollouts: Vec<VecDeque<usize>>,
    /// Sockets of connections that the server has just closed.
    pub(crate) ended: Vec<SocketId>,
    /// Number of times each message was forwarded to each shard, keyed by connection and sequence
    /// number.
    pub(crate) visits: BTreeMap<(u32, u32), [u8; 4]>,
    /// For each shard, the steps taken in the current event loop iteration. See
    /// [`take_steps`](gnatsd_core::meter::take_steps).
    pub(crate) turn_steps: Vec<u64>,
    /// For each shard, the most steps taken in any one event loop iteration.
    pub(crate) turn_steps_max: Vec<u64>,
    /// For each shard, the operations left unfinished by its last event loop iteration.
    pub(crate) suspended: Vec<Suspended>,
    /// For each shard, whether it was halted after its last turn.
    pub(crate) is_halted: Vec<bool>,
    /// Number of turns that left a delivery, a batch, a search and a removal unfinished.
    pub(crate) splits: [u64; 4],
    /// Number of times that new options took effect, or that a shard (thread) began to stop.
    pub(crate) disruptions: u64,
    /// Bug deliberately injected into the simulated server, if any.
    pub(crate) mutant: Option<Mutant>,
    pub(crate) steps: u64,
    pub(crate) is_traced: bool,
    /// Text before each line of the trace. It names the server if there are several.
    pub(crate) trace_prefix: String,
}

impl Shared {
    /// Creates the initial simulation state. `capacity` gives the sizes of the cross-shard queues
    /// for subscription changes and for messages.
    pub(crate) fn new(
        shards: usize,
        capacity: [usize; 2],
        rng: Rng,
        mutant: Option<Mutant>,
        is_traced: bool,
    ) -> Self {
        Shared {
            now: START,
            lanes: Lanes::new(shards, capacity),
            sockets: Sockets::new(shards, rng),
            memory: Accounts::new(shards, capacity[1]),
            routes: RouteState::default(),
            member_events: Vec::new(),
            moves: Moves::none(shards),
            control: (0..shards).map(|_| VecDeque::new()).collect(),
            sleep: (0..shards).map(|_| Sleep::default()).collect(),
            rollouts: Vec::new(),
            received_rollouts: vec![VecDeque::new(); shards],
            ended: Vec::new(),
            visits: BTreeMap::new(),
            turn_steps: vec![0; shards],
            turn_steps_max: vec![0; shards],
            suspended: vec![Suspended::default(); shards],
            is_halted: vec![false; shards],
            splits: [0; 4],
            disruptions: 0,
            mutant,
            steps: 0,
            is_traced,
            trace_prefix: String::new(),
        }
    }

    /// Sends a control message to a shard and wakes it up.
    pub(crate) fn send(&mut self, shard: usize, control: Control) {
        self.control[shard].push_back(control);
        self.wake(shard);
    }

    /// Hands a new connection to a shard. Its connection id is the id of its socket plus one.
    pub(crate) fn open(
        &mut self,
        shard: usize,
        socket: Socket,
        opening: NewConnection,
    ) -> SocketId {
        let id = self.sockets.all.len();
        self.sockets.all.push(socket);
        let cid = id as u64 + 1;
        // A gateway has interest before it is registered.
        self.routes.changes += u64::from(opening.kind == PortKind::Gateway);
        let control = match opening.kind == PortKind::Leaf && opening.dial.is_some() {
            true => Control::OpenToHub,
            false => Control::Open,
        };
        self.send(shard, control(id, NewConnection { cid, ..opening }));
        id
    }

    /// Sends a new configuration to all shards.
    pub(crate) fn roll_out(&mut self, rollout: Rollout) {
        self.rollouts.push(rollout);
        for shard in 0..self.control.len() {
            self.send(shard, Control::Configure(self.rollouts.len() - 1));
        }
    }

    /// Sends a plan of moves to all shards, if one is due and they have received the last one.
    pub(crate) fn send_due_moves(&mut self) {
        let is_plan = |control: &Control| matches!(control, Control::Move(_));
        if !self.moves.is_due() || self.control.iter().flatten().any(is_plan) {
            return;
        }
        let plan = self.moves.plan(&self.sockets);
        self.trace(format_args!("plan {plan:?}"));
        for shard in 0..self.control.len() {
            let at = self.moves.place_among(self.control[shard].len());
            self.control[shard].insert(at, Control::Move(Arc::clone(&plan)));
            self.wake(shard);
        }
    }

    /// Records the step count for the event loop iteration that `shard` has just finished.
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

    /// Returns whether a shard has work and must not sleep.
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

    /// Records that a shard has received a new configuration. Once every shard has it, all of them
    /// are woken.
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

    /// Takes the next configuration update that `shard` must apply, if any.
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
            let prefix = &self.trace_prefix;
            print_trace(self.steps, self.now, format_args!("{prefix}{text}"));
        }
    }
}

/// Prints a line of the trace with the number of its step and its time.
pub(crate) fn print_trace(steps: u64, now: Time, text: std::fmt::Arguments<'_>) {
    println!("{steps:>7} {:>6}us {text}", now.since(START).as_micros());
}
