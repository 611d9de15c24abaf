//! Simulated shard, which runs a real engine on its own stack.
//!
//! The shard is suspended before every step that affects other shards or depends on them. Other
//! steps can then run in between.

mod member;

use std::cell::{Ref, RefCell, RefMut};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::iter::successors;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::{Arc, LazyLock};

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use gnatsd_core::auth::{Credentials, Login, Nonce, Refusal, User};
use gnatsd_core::client::{Client, CloseReason};
use gnatsd_core::engine::snapshot::{ConnQuery, ConnSnapshot};
use gnatsd_core::engine::{
    Batch, Edge, Engine, EngineConfig, Lane, Lanes, Limits, MovedConnection, Mutant, Next,
    Received, Sent, Setup,
};
use gnatsd_core::gateway::GatewayDial;
use gnatsd_core::interest::ConnKey;
use gnatsd_core::leaf::{HubDial, HubGreeting};
use gnatsd_core::meter::{ENDLESS_TURN, limit_calls, take_steps};
use gnatsd_core::proto::leaf::HubInfo;
use gnatsd_core::route::{Dial, Lookup, Task};
use gnatsd_core::time::Time;

use self::member::Member;
use crate::history::Fault;
use crate::shared::{Control, HEARTBEAT, Pause, START, START_UNIX_MS, Shared, Step};
use crate::{body, users};

/// Size of the call stack of a simulated shard (thread), in bytes. The server code keeps its
/// buffers on the heap.
const STACK_BYTES: usize = 256 * 1024;
/// Number of steps that a read or write of a socket counts as in the length of a turn.
const SOCKET_STEPS: u64 = 64;
/// Number of calls without a suspension after which a turn counts as endless. See [`limit_calls`].
const CALLS_MAX: u64 = 20_000_000;

/// Users with permissions of their own. All shards have the same objects, as in the real server.
static USERS: LazyLock<[Arc<User>; 3]> = LazyLock::new(users::all);

type ShardCoroutine = Coroutine<(), Pause, Box<Engine>, DefaultStack>;

/// Simulated shard, standing in for one server thread.
pub(crate) struct Shard {
    stack: ShardCoroutine,
    /// Point at which the shard is suspended, or `None` if its event loop has exited.
    pub(crate) pause: Option<Pause>,
    /// The shard's engine, handed back when its event loop exits. `None` until then.
    pub(crate) engine: Option<Box<Engine>>,
}

impl Shard {
    pub(crate) fn new(
        setup: Setup,
        mutant: Option<Mutant>,
        shared: &Rc<RefCell<Shared>>,
        stack: DefaultStack,
    ) -> Self {
        let shared = Rc::clone(shared);
        Shard {
            stack: Coroutine::with_stack(stack, move |yielder, ()| {
                run_loop(setup, mutant, &shared, yielder)
            }),
            pause: Some(Pause::Step(Step::Loop)),
            engine: None,
        }
    }

    /// Runs the shard until it is suspended again.
    pub(crate) fn step(&mut self) {
        limit_calls(CALLS_MAX);
        let result = self.stack.resume(());
        limit_calls(u64::MAX);
        match result {
            CoroutineResult::Yield(pause) => self.pause = Some(pause),
            CoroutineResult::Return(engine) => {
                self.pause = None;
                self.engine = Some(engine);
            }
        }
    }

    /// Runs a [`step`](Self::step). If the engine panics, ends the shard and returns the fault with
    /// the text of the panic.
    pub(crate) fn try_step(&mut self) -> Result<(), (Fault, String)> {
        let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.step())) else {
            return Ok(());
        };
        self.pause = None;
        let text = panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()));
        let text = text.unwrap_or_else(|| "a panic without a text".to_owned());
        match text.as_str() {
            ENDLESS_TURN => Err((Fault::EndlessTurn, text)),
            _ => Err((Fault::Panic, text)),
        }
    }

    /// Returns the call stack of the shard for reuse, or `None` if its loop has not exited.
    pub(crate) fn into_stack(self) -> Option<DefaultStack> {
        self.engine.is_some().then(|| self.stack.into_stack())
    }
}

/// Allocates the call stack of a simulated shard.
pub(crate) fn new_stack() -> DefaultStack {
    DefaultStack::new(STACK_BYTES).expect("memory for a stack")
}

/// Returns whether some turns of a shard are late. A late turn divides deliveries, which the oracle
/// only expects of shards with a small budget.
fn is_slow(setup: &Setup) -> bool {
    setup.config.limits.turn_work < Limits::default().turn_work && setup.seed.is_multiple_of(3)
}

fn start_engine(setup: Setup, mutant: Option<Mutant>, now: Time) -> Box<Engine> {
    let mut engine = Box::new(Engine::new(setup, now));
    if let Some(mutant) = mutant {
        engine.set_mutant(mutant);
    }
    engine.start_routes(now);
    engine
}

/// Returns what a leaf needs of the first INFO of its hub.
fn hub_greeting() -> HubGreeting {
    HubGreeting {
        expires: None,
        compression: Default::default(),
        round_trip: Default::default(),
        info: HubInfo {
            client_id: 1,
            info_on_connect: true,
            ..HubInfo::default()
        },
        signed: Credentials::default(),
    }
}

/// Returns the routes with the ids of their servers, and then the leaf and gateway connections
/// without ids.
fn other_servers(engine: &Engine) -> impl Iterator<Item = (ConnSnapshot, String)> {
    let query = ConnQuery {
        subjects: true,
        limit: u32::MAX,
        ..ConnQuery::default()
    };
    let pages = successors(Some(engine.leaves_page(&query)), move |page| {
        page.next
            .map(|from| engine.leaves_page(&ConnQuery { from, ..query }))
    });
    let leaves = pages
        .flat_map(|page| page.items)
        .map(|leaf| (leaf.connection, String::new()));
    let gateways = engine.gateways(true, START).connections;
    let gateways = gateways.into_iter().map(|mut gateway| {
        let subjects = gateway.accounts.iter().flat_map(|it| &it.subjects);
        gateway.connection.subjects = subjects.map(|it| it.0.as_bytes().into()).collect();
        (gateway.connection, String::new())
    });
    let routes = engine.routes().into_iter();
    routes
        .map(|route| (route.connection, route.remote_id))
        .chain(leaves)
        .chain(gateways)
}

/// Runs the loop of a simulated shard (thread). It has the same steps as the loop in
/// `gnatsd-shards`.
fn run_loop(
    setup: Setup,
    mutant: Option<Mutant>,
    shared: &Rc<RefCell<Shared>>,
    yielder: &Yielder<(), Pause>,
) -> Box<Engine> {
    let shard = usize::from(setup.shard);
    let now = shared.borrow().now;
    let temporary_user = setup.config.auth.anonymous.clone();
    let is_slow = is_slow(&setup);
    let has_remotes = setup.config.leaves.is_some() || setup.config.gateway.is_some();
    let member = Member::new(&setup.config);
    let mut engine = start_engine(setup, mutant, now);
    let mut edge = ShardEdge {
        shard,
        owns_routes: engine.is_cluster_shard(),
        shared,
        yielder,
        users: USERS.clone(),
        temporary_user,
        socket_steps: SOCKET_STEPS,
        is_slow,
        reported_interest: has_remotes.then_some([0; 2]),
        member,
        has_more_input: false,
    };
    let (mut ready, mut deferred) = (Vec::new(), VecDeque::new());
    loop {
        let now = edge.shared.borrow().now;
        loop {
            match edge.next_control(&engine, &mut deferred) {
                Some(Control::Exit) => return engine,
                Some(control) => edge.apply(&mut engine, control, now),
                None => break,
            }
        }
        edge.shared_mut().sockets.take_ready(shard, &mut ready);
        edge.shared_mut().turn_steps[shard] = 0;
        take_steps();
        if let Some(member) = &mut edge.member {
            member.links.begin_turn(&engine, &mut ready);
        }
        let mut next = engine.turn(&mut edge, &ready, now);
        if edge.member.is_none() {
            edge.end_turn(&mut engine);
        } else if edge.hand_over(&mut engine, now) {
            next = Next::Again;
        }
        ready.clear();
        match next {
            Next::Again => edge.step(Step::Loop),
            Next::Park(until) => {
                edge.report_interest(&engine);
                edge.park(until);
            }
            Next::Stop => return engine,
        }
    }
}

/// Simulated I/O layer through which a shard's engine reaches its sockets and the other shards.
struct ShardEdge<'a> {
    shard: usize,
    /// Whether this is the shard for the routes to other servers.
    owns_routes: bool,
    shared: &'a Rc<RefCell<Shared>>,
    yielder: &'a Yielder<(), Pause>,
    /// Users with permissions of their own.
    users: [Arc<User>; 3],
    /// User of clients that log in by another name, or `None` once a reload has removed it.
    temporary_user: Option<Arc<User>>,
    /// Number of steps that are counted for each read or write of a socket.
    socket_steps: u64,
    /// Whether some turns are late.
    is_slow: bool,
    /// Versions of the interest and of the routes at the last report. `None` outside of a tree.
    reported_interest: Option<[u64; 2]>,
    member: Option<Member>,
    /// Whether the last read was from a link whose end follows.
    has_more_input: bool,
}

impl ShardEdge<'_> {
    fn shared(&self) -> Ref<'_, Shared> {
        self.shared.borrow()
    }

    fn shared_mut(&self) -> RefMut<'_, Shared> {
        self.shared.borrow_mut()
    }

    /// Returns the next control message that need not wait for a halt. Others are `deferred`.
    fn next_control(&self, engine: &Engine, deferred: &mut VecDeque<Control>) -> Option<Control> {
        deferred.extend(self.shared_mut().control[self.shard].drain(..));
        let first = deferred.iter().position(|control| match control {
            Control::Stop | Control::Exit => true,
            Control::Configure(_) | Control::Move(_) => !engine.is_moving(),
            _ => !engine.is_halted(),
        });
        deferred.remove(first?)
    }

    /// Passes a control message to the engine.
    fn apply(&mut self, engine: &mut Engine, control: Control, now: Time) {
        let shard = self.shard;
        match control {
            Control::Member(control) => self.serve_streams(engine, control, now),
            Control::Move(plan) => engine.begin_moves(&plan),
            Control::Open(socket, opening) => {
                if self.shared().mutant != Some(Mutant::OldGreeting) {
                    engine.poll_config(self, now);
                }
                let key = self.shared_mut().sockets.attach(shard, socket);
                engine.open(self, key, opening, now);
            }
            Control::OpenToHub(socket, opening) => {
                let key = self.shared_mut().sockets.attach(shard, socket);
                engine.open_to_hub(self, key, opening, hub_greeting(), now);
            }
            Control::FailedDial(dial) => engine.handle_failed_dial(dial, "failed", now),
            Control::FailedHubDial(dial) => engine.handle_failed_hub_dial(dial, "failed", now),
            Control::FailedGatewayDial(id) => engine.handle_failed_gateway_dial(id, "failed", now),
            Control::Resolved(id, addresses) => {
                let found = Some(&addresses[..]).filter(|found| !found.is_empty());
                engine.handle_lookup(id, found.ok_or("no such host"), now);
            }
            Control::Configure(rollout) => {
                engine.prepare_reconfiguration(self, now);
                self.step(Step::Config);
                self.shared_mut().receive_config(shard, rollout);
            }
            Control::Stop => {
                engine.stop(now);
                // A stopping shard closes all its connections in one turn.
                self.socket_steps = 0;
                self.shared_mut().disruptions += 1;
            }
            Control::Exit => unreachable!("the loop has ended"),
        }
    }

    /// Records the subjects of the other servers of a tree, if they may have changed.
    fn report_interest(&mut self, engine: &Engine) {
        let routes = &mut self.shared.borrow_mut().routes;
        let versions = [engine.interest_version(), routes.changes];
        if self.reported_interest.is_some_and(|old| old != versions) {
            self.reported_interest = Some(versions);
            let servers = other_servers(engine).map(|(it, _)| (it.cid as usize - 1, it.subjects));
            routes.interest = servers.collect();
        }
    }

    /// Leaves the moves so far out of the length of the turn. They have a limit of their own.
    fn forget_steps(&self) {
        take_steps();
        self.shared_mut().turn_steps[self.shard] = 0;
    }

    /// Records and checks the state of the engine after a turn.
    fn end_turn(&self, engine: &mut Engine) {
        let (shard, mut shared) = (self.shard, self.shared_mut());
        shared.end_turn(shard);
        shared.record_suspended(shard, engine.suspended());
        shared.is_halted[shard] = engine.is_halted();
        shared.memory.check_turn(shard, engine);
        for line in engine.poll_log() {
            shared.trace(format_args!("shard {shard}: log {}", line.text));
        }
        // The list is expensive. Routes that end are removed from it at once.
        let stats = self.owns_routes.then(|| engine.stats());
        if let Some(count @ 1..) = stats.map(|it| it.dropped_at_leafnodes + it.dropped_at_gateways)
        {
            shared.routes.drops = (count, !engine.drops().is_empty());
        }
        let gateways = || engine.gateways(false, START).connections.len() as u64;
        let count = stats.map(|it| it.routes + it.leaves + gateways());
        if count.is_some_and(|it| it != shared.routes.registered.len() as u64) {
            let routes = other_servers(engine).map(|(it, id)| (it.cid as usize - 1, id));
            shared.routes.update(routes.collect());
        }
    }

    /// Suspends the shard before `step`, so that others can run.
    fn step(&self, step: Step) {
        // The steps of the other shards are counted separately.
        self.shared_mut().turn_steps[self.shard] += take_steps();
        self.shared_mut().send_due_moves();
        self.yielder.suspend(Pause::Step(step));
        take_steps();
    }

    /// Sleeps until the shard is woken or the deadline `until` passes. The shard first announces
    /// that it is going to sleep, then rechecks for work.
    fn park(&mut self, until: Option<Time>) {
        let shard = self.shard;
        let now = self.shared().now;
        if until.is_some_and(|until| until <= now) {
            self.step(Step::Loop);
            return;
        }
        self.shared_mut().sleep[shard].is_announced = true;
        self.step(Step::Recheck);
        if self.shared().has_work(shard) {
            self.shared_mut().sleep[shard].is_announced = false;
            self.step(Step::Loop);
            return;
        }
        let heartbeat = self.shared().now + HEARTBEAT;
        self.shared()
            .trace(format_args!("shard {shard}: parks until {until:?}"));
        self.yielder.suspend(Pause::Sleep {
            asked: until,
            heartbeat,
        });
        let sleep = &mut self.shared_mut().sleep[shard];
        sleep.is_announced = false;
        sleep.is_woken = false;
    }
}

impl Lanes for ShardEdge<'_> {
    fn entries(&self, lane: Lane) -> usize {
        self.shared_mut().lanes.entries(lane.index())
    }

    fn room(&mut self, to: u16, lane: Lane) -> usize {
        let (to, kind) = (usize::from(to), lane.index());
        self.step(Step::Room(to, kind));
        self.shared_mut().lanes.room(self.shard, to, kind)
    }

    fn push(&mut self, to: u16, lane: Lane, batch: &mut Batch) {
        let mut shared = self.shared_mut();
        let (shard, to, kind) = (self.shard, usize::from(to), lane.index());
        if shared.is_traced {
            let what = body::describe(batch, lane == Lane::Data);
            shared.trace(format_args!(
                "shard {shard}: pushes to {to} in {lane:?}: {what}"
            ));
        }
        if lane == Lane::Data && self.member.is_none() {
            for mark in body::batch_marks(batch) {
                let visits = &mut shared.visits.entry(mark).or_default()[to];
                *visits = visits.saturating_add(1);
            }
        }
        let lane_bytes = shared.lanes.queued_bytes(shard, to, kind) + batch.len();
        shared.memory.check_lane(shard, batch.len(), lane_bytes);
        shared.lanes.push(shard, to, kind, batch);
    }

    fn publish(&mut self) {
        if !self.shared().lanes.has_unpublished(self.shard) {
            return;
        }
        self.step(Step::Publish);
        let wakes = self.shared_mut().lanes.publish(self.shard);
        for wake in wakes {
            let whom = match wake {
                crate::lanes::Wake::Receiver { to, .. } => to,
                crate::lanes::Wake::Sender { from, .. } => from,
            };
            self.step(Step::Wake(whom));
            let mut shared = self.shared_mut();
            if let Some(whom) = shared.lanes.shard_to_wake(self.shard, wake) {
                shared.wake(whom);
            }
        }
    }

    fn has_news(&self) -> bool {
        self.step(Step::News);
        self.shared().lanes.has_news(self.shard)
    }

    fn take(&mut self, from: u16, lane: Lane, batch: &mut Batch) -> bool {
        let (from, kind) = (usize::from(from), lane.index());
        self.step(Step::Take(from, kind));
        let mut shared = self.shared_mut();
        let is_taken = shared.lanes.take(from, self.shard, kind, batch);
        if is_taken && shared.is_traced {
            let (shard, what) = (self.shard, body::describe(batch, lane == Lane::Data));
            shared.trace(format_args!(
                "shard {shard}: took from {from} in {lane:?}: {what}"
            ));
        }
        is_taken
    }

    fn ask_room(&mut self, to: u16, lane: Lane) -> usize {
        let (to, kind) = (usize::from(to), lane.index());
        self.step(Step::Ask(to, kind));
        self.shared_mut().lanes.ask(self.shard, to, kind);
        self.step(Step::Room(to, kind));
        self.shared_mut().lanes.room(self.shard, to, kind)
    }
}

impl Edge for ShardEdge<'_> {
    fn is_turn_late(&self) -> bool {
        self.is_slow && self.shared().steps.is_multiple_of(5)
    }

    fn unix_ms(&self) -> u64 {
        START_UNIX_MS + self.shared().now.since(START).as_millis() as u64
    }

    fn has_more_input(&self) -> bool {
        self.has_more_input
    }

    fn receive(&mut self, key: ConnKey, into: &mut [u8]) -> Received {
        self.step(Step::Receive(key.0));
        let from_link = self.links_with(key).map(|it| it.receive(key, into));
        self.has_more_input = matches!(from_link, Some((_, true)));
        if let Some((received, _)) = from_link {
            return received;
        }
        let mut shared = self.shared_mut();
        shared.turn_steps[self.shard] += self.socket_steps;
        let received = shared.sockets.receive(self.shard, key, into);
        if shared.is_traced {
            let text = match received {
                Received::Bytes(n) => body::excerpt(&into[..n]),
                other => format!("{other:?}"),
            };
            let (shard, id) = (self.shard, shared.sockets.id(self.shard, key));
            shared.trace(format_args!("shard {shard}: read connection {id}: {text}"));
        }
        received
    }

    fn send(&mut self, key: ConnKey, slices: &[IoSlice<'_>]) -> Sent {
        self.step(Step::Send(key.0));
        if let Some(links) = self.links_with(key) {
            return links.send(key, slices);
        }
        let mut shared = self.shared_mut();
        shared.turn_steps[self.shard] += self.socket_steps;
        let sent = shared.sockets.send(self.shard, key, slices);
        if shared.is_traced {
            let all: Vec<u8> = slices.iter().flat_map(|s| s.iter().copied()).collect();
            let (shard, id, text) = (
                self.shard,
                shared.sockets.id(self.shard, key),
                body::excerpt(&all),
            );
            shared.trace(format_args!(
                "shard {shard}: wrote connection {id}: {sent:?} of {text}"
            ));
        }
        sent
    }

    fn take_read_overhead(&mut self) -> usize {
        0
    }

    fn buffered_bytes_sent(&self, _: ConnKey) -> u64 {
        0
    }

    fn take_config(&mut self) -> Option<Arc<EngineConfig>> {
        if self.shared().received_rollouts[self.shard].is_empty() {
            return None;
        }
        self.step(Step::Config);
        let mut shared = self.shared.borrow_mut();
        let rollout = shared.take_config(self.shard)?;
        let user = rollout.config.auth.anonymous.as_ref();
        self.temporary_user = user.filter(|_| rollout.has_temporary_users).cloned();
        let route_config = rollout.route_config.as_ref().filter(|_| self.owns_routes);
        Some(Arc::clone(route_config.unwrap_or(&rollout.config)))
    }

    fn log_in(&mut self, _: ConnKey, client: &Client, _: Option<&Nonce>) -> Login {
        let credentials = client.credentials();
        if let Some(user) = credentials.user.as_deref().and_then(users::of_account) {
            return Login::Granted(user);
        }
        let mut users = self.users.iter();
        let user = users.find(|user| credentials.user.as_ref() == Some(&user.name));
        match user.or(self.temporary_user.as_ref()) {
            Some(user) => Login::Granted(Arc::clone(user)),
            None => Login::Refused(Refusal::default()),
        }
    }

    fn arm_read(&mut self, key: ConnKey) {
        self.shared_mut().sockets.arm_read(self.shard, key);
    }

    fn arm_write(&mut self, key: ConnKey) {
        self.shared_mut().sockets.arm_write(self.shard, key);
    }

    fn ended(&mut self, key: ConnKey, reason: CloseReason) {
        if let Some(links) = self.links_with(key) {
            links.end(key);
        }
        let mut shared = self.shared_mut();
        let id = shared.sockets.id(self.shard, key);
        let shard = self.shard;
        shared.trace(format_args!(
            "shard {shard}: connection {id} ended: {reason:?}"
        ));
        shared.sockets.ended(shard, key, reason);
        shared.routes.remove(id);
        shared.ended.push(id);
    }

    fn dial(&mut self, dial: Dial) {
        self.shared_mut().routes.tasks.push(Task::Dial(dial));
    }

    fn dial_hub(&mut self, dial: HubDial) {
        let dials = &mut self.shared_mut().routes.remote_dials;
        dials.push((dial.id, dial.url.address));
    }

    fn dial_gateway(&mut self, dial: GatewayDial) {
        let dials = &mut self.shared_mut().routes.remote_dials;
        dials.push((dial.id, dial.url.address));
    }

    fn resolve(&mut self, lookup: Lookup) {
        self.shared_mut().routes.tasks.push(Task::Resolve(lookup));
    }

    fn has_unsent(&self, _: ConnKey) -> bool {
        false
    }

    fn has_hung_up(&self, key: ConnKey) -> bool {
        let sockets = &self.shared().sockets;
        sockets.all[sockets.id(self.shard, key)].has_hung_up()
    }

    fn shutdown_write(&mut self, key: ConnKey) {
        self.shared_mut().sockets.shutdown_write(self.shard, key);
    }

    fn cut(&mut self, key: ConnKey) {
        self.shared_mut().sockets.cut(self.shard, key);
    }

    fn send_connection(&mut self, key: ConnKey, to: u16, detach: impl FnOnce() -> MovedConnection) {
        self.step(Step::Publish);
        let connection = detach();
        self.forget_steps();
        let (shard, mut shared) = (self.shard, self.shared_mut());
        let id = shared.sockets.detach(shard, key);
        shared.trace(format_args!("shard {shard}: connection {id} moves to {to}"));
        shared.moves.arrivals[usize::from(to)].push_back((id, connection));
    }

    fn take_connection(&mut self) -> Option<(Option<ConnKey>, MovedConnection)> {
        self.step(Step::News);
        self.forget_steps();
        let mut shared = self.shared_mut();
        let (id, connection) = shared.moves.arrivals[self.shard].pop_front()?;
        Some((Some(shared.sockets.attach(self.shard, id)), connection))
    }

    fn release(&mut self, key: ConnKey) {
        if let Some(links) = self.links_with(key) {
            links.release(key);
        }
        self.shared_mut().sockets.release(self.shard, key);
    }
}
