//! The stream thread, which feeds the streams with their input and carries out their output.
//!
//! The thread parks when it is idle, and each sender unparks it. This costs no system call while
//! there is work.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{io, mem, thread};

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::links::{LinkControl, LinkOwner, LinkPort, WaitingBytes};
use gnatsd_edge::shard::members::{MemberPort, RouteCommands, WaitingFrames};
use gnatsd_logins::resolver::is_account_key;
use gnatsd_shards::Handle;
use gnatsd_streams::Streams;
use gnatsd_streams::interface::{
    CLOCK_STEP_MIN, Input, LinkCommand, Nanos, Options, Output, Phase, RouteCommand, RouteEvent,
    Setup,
};

use super::gauges::FreeSpace;
use super::handle::{ReportQuery, StreamsHandle};
use super::pool::DiskPool;
use super::spare_blocks::SpareBlocks;
use super::store::Store;

/// Longest time for which the streams do not learn of a commit whose output a deputy has sent.
const DEPUTY_TIME: Nanos = 10_000_000;

/// Starts the stream thread. The channel gets each new phase, and disconnects when the thread ends.
pub(super) fn spawn(
    store: &Store,
    wanted_accounts: Sender<String>,
    options: Options,
    server_name: &str,
    shards: &[Handle<Control>],
) -> io::Result<(StreamsHandle, Receiver<Phase>)> {
    let (to_inputs, inputs) = unbounded();
    let (to_queries, queries) = unbounded();
    let (to_connections, connections) = bounded(1);
    let (to_main, phases) = unbounded();
    let disk = store.disk_of_streams();
    let setup = Setup {
        disk: disk.clone(),
        // The keys of the hasher are random bytes of the system.
        seed: [0, 1, 2, 3].map(|at| RandomState::new().hash_one(at)),
        server_name: server_name.to_owned(),
        size_divisor: 1,
        mutant: None,
    };
    let shard = shards[0].clone();
    let worker = Worker {
        wanted_accounts,
        inputs,
        queries,
        connections,
        phases: to_main,
        shard: shard.clone(),
        waiting: WaitingBytes::default(),
        routes: options
            .cluster
            .as_ref()
            .and(shards.last())
            .map(RouteShard::new),
        pool: DiskPool::new(disk, move |commands| send(&shard, commands)),
    };
    let jobs = Arc::clone(worker.pool.times());
    let space = FreeSpace::start(store.disk().clone())?;
    let (from_shard, first_options) = (to_inputs.clone(), options.clone());
    let shards = shards.to_vec();
    let thread = thread::Builder::new()
        .name("streams".to_owned())
        .spawn(move || {
            if let Some(routes) = &worker.routes {
                routes.connect(from_shard.clone());
            }
            let port = link_port(from_shard, worker.waiting.clone());
            // Sending fails only if the shard has ended, and then the process ends, too.
            let _ = worker.shard.send(Control::StartLinks(port, shards));
            worker.run(&mut Streams::new(setup, first_options));
        })?;
    let handle = StreamsHandle::new(
        (to_inputs, to_queries, to_connections),
        thread.thread().clone(),
        Arc::clone(store.disk()),
        jobs,
        space,
        options,
    );
    Ok((handle, phases))
}

/// Returns a port that sends the hand-overs to `inputs`, and unparks the current thread.
fn link_port(inputs: Sender<Input>, waiting: WaitingBytes) -> LinkPort {
    let thread = thread::current();
    LinkPort::new(
        LinkOwner::Streams,
        waiting,
        move |events, interest_version| {
            // Sending fails only if the thread has ended, and then the process ends, too.
            let _ = inputs.send(Input::Links {
                events,
                interest_version,
            });
            thread.unpark();
        },
    )
}

/// The shard that owns the routes of a member. It is the last one.
struct RouteShard {
    shard: Handle<Control>,
    /// Frames that wait for the stream thread.
    received: WaitingFrames,
    /// Frames that wait for the shard.
    sent: WaitingFrames,
}

impl RouteShard {
    fn new(shard: &Handle<Control>) -> Self {
        RouteShard {
            shard: shard.clone(),
            received: WaitingFrames::default(),
            sent: WaitingFrames::default(),
        }
    }

    /// Lets the shard send its events to `inputs`, and unpark the current thread.
    fn connect(&self, inputs: Sender<Input>) {
        let thread = thread::current();
        // Sending fails only if the receiver has ended, and then the process ends, too.
        let port = MemberPort::new(self.received.clone(), move |events| {
            for event in events {
                let _ = inputs.send(Input::Route(Box::new(event)));
            }
            thread.unpark();
        });
        let _ = self.shard.send(Control::StartMember(port));
    }

    /// Records that the frames in the input of a step no longer wait, and returns their bytes.
    fn release(&self, inputs: &[Input]) -> usize {
        let mut bytes = 0;
        for input in inputs {
            if let Input::Route(event) = input
                && let RouteEvent::Frame(frame) = &**event
            {
                self.received.release(frame);
                bytes += frame.bytes.len();
            }
        }
        bytes
    }

    fn send(&self, commands: Vec<RouteCommand>) {
        if let Some(commands) = RouteCommands::admit(commands, &self.sent) {
            // Sending fails if the shard has stopped, and then the routes are gone.
            let _ = self.shard.send(Control::RouteCommands(commands));
        }
    }
}

fn handed_over_bytes(input: &Input) -> usize {
    match input {
        Input::Links { events, .. } => WaitingBytes::of(events),
        _ => 0,
    }
}

struct Worker {
    wanted_accounts: Sender<String>,
    /// Input from shard 0, whose bytes `waiting` limits, from `routes`, and from the main thread.
    inputs: Receiver<Input>,
    /// Requests for reports, whose number the handle limits.
    queries: Receiver<ReportQuery>,
    /// The notice that connections to other servers have started.
    connections: Receiver<()>,
    phases: Sender<Phase>,
    shard: Handle<Control>,
    waiting: WaitingBytes,
    /// `None` unless this server is a member.
    routes: Option<RouteShard>,
    pool: DiskPool,
}

impl Worker {
    fn run(mut self, streams: &mut Streams) {
        let (mut input, mut output) = (Vec::new(), Output::default());
        let (mut clock, mut phase) = (WallClock::new(), Phase::Loading);
        let mut query: Option<ReportQuery> = None;
        let mut may_import = true;
        let mut spare_blocks = SpareBlocks::default();
        loop {
            let bytes = input.iter().map(handed_over_bytes).sum();
            let now = clock.now();
            if let Some(lead) = clock.take_step() {
                input.insert(0, Input::ClockStep(lead));
            }
            let frame_bytes = self.routes.as_ref().map_or(0, |it| it.release(&input));
            spare_blocks.note_input(bytes + frame_bytes, now);
            streams.step(now, &mut input, &mut output);
            if self.waiting.release(bytes) | !output.links.is_empty() {
                send(&self.shard, mem::take(&mut output.links));
            }
            if let Some(routes) = &self.routes {
                routes.send(mem::take(&mut output.routes));
            }
            self.pool.run(&mut output.jobs);
            if mem::replace(&mut may_import, streams.may_be_importing()) {
                self.pool.times().forget_ended();
            }
            if mem::replace(&mut phase, streams.phase()) != phase {
                let _ = self.phases.send(phase);
            }
            while let Some(name) = output.wanted_accounts.pop() {
                if is_account_key(&name) {
                    let _ = self.wanted_accounts.try_send(name);
                }
            }
            if phase == Phase::Stopped {
                return;
            }
            if let Some((request, to)) = query {
                let _ = to.try_send(streams.report(&request));
            }
            let wake_at = output.wake_at.take().into_iter().chain(spare_blocks.due());
            query = self.wait(&mut clock, wake_at.min(), &mut input);
        }
    }

    /// Collects the input of the next step, and waits for some until `wake_at`. Returns a request
    /// for a report, which is answered after that step. It thus sees all earlier input.
    fn wait(
        &mut self,
        clock: &mut WallClock,
        wake_at: Option<Nanos>,
        input: &mut Vec<Input>,
    ) -> Option<ReportQuery> {
        let recall_at = self.pool.has_deputy().then(|| clock.last + DEPUTY_TIME);
        self.sleep(clock, wake_at.into_iter().chain(recall_at).min());
        self.pool.recall_deputy(input);
        if !input.is_empty() {
            // Other input may come from a client that knows of this commit.
            return None;
        }
        let query = self.queries.try_recv().ok();
        self.pool.take_results(input);
        input.extend(self.inputs.try_iter());
        input.extend(self.connections.try_recv().map(|()| Input::Connected));
        query
    }

    /// Parks until there is input, or until the time `end`.
    fn sleep(&self, clock: &mut WallClock, end: Option<Nanos>) {
        while self.inputs.is_empty()
            && self.queries.is_empty()
            && self.connections.is_empty()
            && !self.pool.has_results()
        {
            match end.map(|at| at.saturating_sub(clock.now())) {
                Some(..=0) => return,
                _ if clock.has_stepped => return,
                Some(nanos) => thread::park_timeout(Duration::from_nanos(nanos.unsigned_abs())),
                None => thread::park(),
            }
        }
    }
}

fn send(shard: &Handle<Control>, commands: Vec<LinkCommand>) {
    // Sending fails if the shard has stopped, and then the links are gone.
    let _ = shard.send(Control::Links(
        LinkOwner::Streams,
        LinkControl::Commands(commands),
    ));
}

/// Clock that never goes back, so that timeouts still expire when the system's clock is set back.
///
/// After a small correction, it runs at 15/16 of the speed until it meets the time of day again.
/// After a large one it stays ahead, and the streams learn by how much.
struct WallClock {
    last: Nanos,
    read_at: Instant,
    /// Duration by which this clock stays ahead of the system's.
    lead: Nanos,
    has_stepped: bool,
}

fn nanos(duration: Duration) -> Nanos {
    Nanos::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX)
}

impl WallClock {
    fn new() -> Self {
        WallClock {
            last: nanos(UNIX_EPOCH.elapsed().unwrap_or_default()),
            read_at: Instant::now(),
            lead: 0,
            has_stepped: false,
        }
    }

    fn now(&mut self) -> Nanos {
        let system = nanos(UNIX_EPOCH.elapsed().unwrap_or_default());
        self.advance(system, Instant::now())
    }

    /// Returns the new lead if the system's clock has been set since the last call.
    fn take_step(&mut self) -> Option<Nanos> {
        mem::take(&mut self.has_stepped).then_some(self.lead)
    }

    fn advance(&mut self, system: Nanos, now: Instant) -> Nanos {
        let passed = nanos(now - mem::replace(&mut self.read_at, now));
        let expected = self.last.saturating_add(passed);
        if system.saturating_add(self.lead).abs_diff(expected) > CLOCK_STEP_MIN.unsigned_abs() {
            self.lead = (expected - system).max(0);
            self.has_stepped = true;
        }
        self.last = system.saturating_add(self.lead).max(expected - passed / 16);
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_evens_out_a_small_step_and_reports_a_large_one() {
        const SECOND: Nanos = 1_000_000_000;
        let mut clock = WallClock::new();
        let start = clock.read_at;
        clock.last = 1000 * SECOND;
        // Each row has the system's time, the passed time, the result, and the reported lead.
        for (system, passed, expected, lead) in [
            (1014, 16, 1015, None),
            (1030, 32, 1030, None),
            (131, 33, 1031, Some(900)),
            (141, 43, 1041, None),
            (442, 44, 1042, Some(600)),
            (5000, 45, 5000, Some(0)),
        ] {
            let now = clock.advance(system * SECOND, start + Duration::from_secs(passed));
            assert_eq!(now, expected * SECOND);
            assert_eq!(clock.take_step(), lead.map(|lead| lead * SECOND));
        }
    }
}
