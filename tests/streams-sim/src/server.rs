//! The streams with a broker, a disk and a clock, and the order in which these take turns.

use std::collections::VecDeque;
use std::sync::Arc;

use gnatsd_streams::Streams;
use gnatsd_streams::interface::{
    AccountLimits, Disk, DiskJob, DiskResult, Durability, Frame, Input, LinkCommand, Mutant, Nanos,
    Options, Output, Phase, Report, ReportRequest, RouteCommand, ServerLimits, Setup,
};
use gnatsd_streams::simulated::{Fault, Random, SimulatedDisk};

use crate::broker::Broker;
use crate::message::Message;
use crate::router::{Inbox, SYSTEM_ACCOUNT};

/// One millisecond.
pub const MILLISECOND: Nanos = 1_000_000;

/// One second.
pub const SECOND: Nanos = 1000 * MILLISECOND;

/// Default time at the start, which the simulated shards have, too.
const START: Nanos = gnatsd_sim::START_UNIX_MS.cast_signed() * MILLISECOND;

/// Time that one step of the streams takes.
const STEP_TIME: Nanos = 1000;

/// Number of turns after which a wait counts as endless.
const TURNS_MAX: usize = 300_000;

/// Settings of a simulated server.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Decides the order of all events.
    pub seed: u64,
    /// See [`Setup::server_name`].
    pub name: String,
    /// The time at the start.
    pub start: Nanos,
    /// See [`Setup::size_divisor`].
    pub size_divisor: usize,
    /// See [`Setup::mutant`].
    pub mutant: Option<Mutant>,
    /// The default options have the accounts `A` and `B`, and sync before each answer.
    pub options: Options,
    /// Whether messages and file operations are printed.
    pub is_traced: bool,
    /// Whether the invariants of all streams are checked after each step, which visits all
    /// messages.
    pub checks_invariants: bool,
}

impl Default for Settings {
    fn default() -> Self {
        let accounts = ["A", "B"].map(|name| (name.to_owned(), AccountLimits::default()));
        Self {
            seed: 0,
            name: "simulated".to_owned(),
            start: START,
            size_divisor: 1,
            mutant: None,
            options: Options {
                system_account: SYSTEM_ACCOUNT.to_owned(),
                accounts: accounts.into(),
                max_memory: 1 << 30,
                max_storage: 1 << 30,
                durability: Durability::Always,
                is_strict: true,
                max_payload: 1 << 20,
                domain: String::new(),
                cluster: None,
                site: Default::default(),
                limits: ServerLimits::default(),
            },
            is_traced: false,
            checks_invariants: true,
        }
    }
}

/// What a kill destroys.
pub(crate) struct Process {
    pub(crate) streams: Streams,
    disk: Arc<SimulatedDisk>,
    /// The disk as the streams see it.
    view: Arc<dyn Disk>,
    pub(crate) input: Vec<Input>,
    pub(crate) commands: VecDeque<LinkCommand>,
    pub(crate) jobs: Vec<DiskJob>,
    /// Jobs that a test holds back.
    held_jobs: Vec<DiskJob>,
    pub(crate) results: Vec<DiskResult>,
    /// Whether the last step has started the last of the `jobs`.
    is_last_job_new: bool,
    /// Result whose output has been sent. It is the whole input of the next step.
    answered: Option<DiskResult>,
    pub(crate) wake_at: Option<Nanos>,
}

impl Process {
    pub(crate) fn new(
        disk: &Arc<SimulatedDisk>,
        settings: &Settings,
        random: &mut Random,
        now: Nanos,
    ) -> Self {
        let seed = [(); 4].map(|()| random.number());
        let view = crate::keys::view(disk, seed[0]);
        let setup = Setup {
            disk: view.clone(),
            seed,
            server_name: settings.name.clone(),
            size_divisor: settings.size_divisor,
            mutant: settings.mutant,
        };
        Self {
            streams: Streams::new(setup, settings.options.clone()),
            disk: disk.clone(),
            view,
            input: Vec::new(),
            commands: VecDeque::new(),
            jobs: Vec::new(),
            held_jobs: Vec::new(),
            results: Vec::new(),
            is_last_job_new: false,
            answered: None,
            wake_at: Some(now),
        }
    }

    pub(crate) fn has_input(&self) -> bool {
        self.answered.is_some() || !self.input.is_empty()
    }

    /// Runs a step of the streams, and returns its commands for the routes.
    pub(crate) fn step(&mut self, now: Nanos) -> Vec<RouteCommand> {
        let mut output = Output::default();
        let input = match self.answered.take() {
            Some(result) => &mut vec![Input::Disk(result)],
            None => &mut self.input,
        };
        self.streams.step(now, input, &mut output);
        crate::digest::add(format_args!(
            "{now} {:?} {:?} {:?} {}",
            output.links,
            output.routes,
            output.wake_at,
            self.disk.written_checksum()
        ));
        self.commands.extend(output.links);
        self.is_last_job_new = !output.jobs.is_empty();
        self.jobs.extend(output.jobs);
        self.wake_at = output.wake_at;
        output.routes
    }

    /// Lets each waiting job do a random number of its operations.
    pub(crate) fn kill(self, disk: &SimulatedDisk, random: &mut Random) {
        for job in self.jobs {
            disk.revive();
            disk.plan(Fault::Kill, random.below(6));
            job.run(&*self.view);
        }
        disk.revive();
        crate::keys::check_nothing_is_plain(disk);
    }

    /// Runs the job at `index`, and sends its output if the rules allow that.
    pub(crate) fn run_job(&mut self, index: usize) {
        let is_new = std::mem::take(&mut self.is_last_job_new) && index + 1 == self.jobs.len();
        let mut result = self.jobs.swap_remove(index).run(&*self.view);
        match is_new.then(|| result.take_output()).flatten() {
            Some(commands) => {
                crate::digest::add(format_args!("{commands:?}"));
                self.commands.extend(commands);
                self.answered = Some(result);
            }
            None => self.results.push(result),
        }
    }
}

/// Work of one of the server's threads.
#[derive(Clone, Copy)]
pub(crate) enum Turn {
    Step,
    Commands,
    ServeLink,
    HandOver,
    RunJob,
    ReturnResult,
}

/// Simulated server with one client. It works only during calls such as [`settle`](Self::settle).
pub struct Server {
    settings: Settings,
    disk: Arc<SimulatedDisk>,
    broker: Broker,
    process: Option<Process>,
    random: Random,
    now: Nanos,
    /// Duration by which `now` is ahead of the time of day.
    clock_lead: Nanos,
    /// Relative frequency of each [`Turn`].
    weights: [u64; 6],
    is_disk_hanging: bool,
    /// Frames that the process has sent.
    frames: Vec<Frame>,
    /// Account of the client.
    account: String,
}

impl Default for Server {
    fn default() -> Self {
        Self::new(Settings::default())
    }
}

impl Server {
    /// Starts a server on an empty disk.
    pub fn new(settings: Settings) -> Self {
        Self::on_disk(SimulatedDisk::new(settings.seed), settings)
    }

    /// Starts a server on a disk, and waits until it has loaded the streams.
    pub fn on_disk(disk: SimulatedDisk, settings: Settings) -> Self {
        disk.put_directory("streams-gnatsd");
        if settings.is_traced {
            disk.trace();
        }
        let mut server = Self {
            disk: Arc::new(disk),
            broker: Broker::new(settings.is_traced),
            process: None,
            random: Random::new(!settings.seed),
            now: settings.start,
            clock_lead: 0,
            weights: [1; 6],
            is_disk_hanging: false,
            frames: Vec::new(),
            account: "A".to_owned(),
            settings,
        };
        server.start();
        server
    }

    /// Starts another server on a copy of the disk, after `change` has worked on that copy.
    pub(crate) fn fork(
        &self,
        seed: u64,
        start: Nanos,
        change: impl FnOnce(&SimulatedDisk),
    ) -> Self {
        let disk = SimulatedDisk::clone(&self.disk);
        change(&disk);
        let settings = Settings {
            seed,
            start,
            ..self.settings.clone()
        };
        Self::on_disk(disk, settings)
    }

    /// Returns the disk.
    pub fn disk(&self) -> &SimulatedDisk {
        &self.disk
    }

    /// Gives a stopped server another disk.
    pub(crate) fn replace_disk(&mut self, disk: SimulatedDisk) {
        disk.put_directory("streams-gnatsd");
        self.disk = Arc::new(disk);
    }

    /// Returns the streams, if the process runs.
    pub(crate) fn streams(&self) -> Option<&Streams> {
        self.process.as_ref().map(|it| &it.streams)
    }

    pub(crate) fn take_frames(&mut self) -> Vec<Frame> {
        std::mem::take(&mut self.frames)
    }

    /// Returns whether the last step has started a disk job that has not run yet.
    pub(crate) fn has_new_job(&self) -> bool {
        self.process.as_ref().is_some_and(|it| it.is_last_job_new)
    }

    /// Returns the time until the next timer of the streams.
    pub(crate) fn sleep_time(&self) -> Option<Nanos> {
        Some(self.process.as_ref()?.wake_at? - self.now)
    }

    /// Returns the simulated time.
    pub fn now(&self) -> Nanos {
        self.now
    }

    /// Returns the time that the streams give to messages.
    pub fn time_of_day(&self) -> Nanos {
        self.now - self.clock_lead
    }

    /// Sets the system's clock forward or back by a duration, and lets the streams notice it.
    pub fn step_clock(&mut self, step: Nanos) {
        self.set_clock(step);
        self.settle();
    }

    /// Works like [`step_clock`](Self::step_clock), but lets no thread work.
    pub(crate) fn set_clock(&mut self, step: Nanos) {
        let time_of_day = self.time_of_day() + step;
        self.now = self.now.max(time_of_day);
        self.clock_lead = self.now - time_of_day;
        self.push(Input::ClockStep(self.clock_lead));
    }

    /// Returns whether the process runs. A [`Fault::Kill`] of the disk ends it, too.
    pub fn is_alive(&self) -> bool {
        self.process.is_some()
    }

    /// Prints a line of the trace.
    pub fn note(&self, text: std::fmt::Arguments) {
        if self.settings.is_traced {
            println!(
                "== {:.6} {}: {text}",
                (self.now - START) as f64 / 1e9,
                self.settings.name
            );
        }
    }

    /// Starts the process, and waits until it has loaded the streams or is killed.
    pub fn start(&mut self) {
        assert!(!self.is_alive(), "the server runs already");
        self.note(format_args!("start"));
        self.now -= std::mem::take(&mut self.clock_lead);
        self.process = Some(Process::new(
            &self.disk,
            &self.settings,
            &mut self.random,
            self.now,
        ));
        self.await_phase(Phase::Running);
    }

    fn await_phase(&mut self, phase: Phase) {
        let is_reached = self.run_until(10 * SECOND, |server| {
            server
                .process
                .as_ref()
                .is_none_or(|it| it.streams.phase() >= phase)
        });
        assert!(is_reached, "the streams do not reach the phase {phase:?}");
    }

    pub(crate) fn push(&mut self, input: Input) {
        if let Some(process) = &mut self.process {
            process.input.push(input);
        }
    }

    /// Ends the process at once. Each waiting job has done a random number of its operations.
    pub fn kill(&mut self) {
        let Some(process) = self.process.take() else {
            return;
        };
        self.note(format_args!("the process ends"));
        process.kill(&self.disk, &mut self.random);
        self.broker.drop_links();
    }

    /// Stops the process in order. Returns `false` if it was killed before the end.
    pub fn stop(&mut self) -> bool {
        self.note(format_args!("stop"));
        self.push(Input::Drain);
        self.await_phase(Phase::Drained);
        self.run_until(0, |server| {
            let has_commands = server
                .process
                .as_ref()
                .is_some_and(|it| !it.commands.is_empty());
            !has_commands && server.broker.ready_links().next().is_none()
        });
        self.broker.drop_links();
        self.push(Input::Stop);
        self.await_phase(Phase::Stopped);
        let is_clean = self.is_alive();
        self.kill();
        is_clean
    }

    /// Stops and starts the process. All that is not synced then is lost.
    pub fn restart(&mut self) {
        self.stop();
        self.crash();
    }

    /// Kills the process, loses all that is not synced, and starts again.
    pub fn crash(&mut self) {
        self.kill();
        self.disk.lose_unsynced();
        self.start();
    }

    /// Tells the streams that a connection to another server has started.
    pub fn note_connection(&mut self) {
        self.push(Input::Connected);
    }

    /// Changes the options.
    pub fn reload(&mut self, change: impl FnOnce(&mut Options)) {
        change(&mut self.settings.options);
        self.push(Input::Options(Box::new(self.settings.options.clone())));
        self.settle();
    }

    /// Returns all details for monitoring. Panics if the process does not run.
    pub fn report(&self) -> Report {
        let process = self.process.as_ref().expect("a running server");
        process.streams.report(&ReportRequest {
            with_streams: true,
            with_consumers: true,
            ..ReportRequest::default()
        })
    }

    /// Stops or resumes all disk jobs.
    pub fn set_disk_hanging(&mut self, is_hanging: bool) {
        self.is_disk_hanging = is_hanging;
    }

    /// Holds back the disk jobs that have not run yet. Later jobs run as usual.
    pub fn hold_back_jobs(&mut self) {
        if let Some(process) = &mut self.process {
            process.held_jobs.append(&mut process.jobs);
        }
    }

    /// Lets the jobs run that were held back, and returns their number.
    pub fn release_jobs(&mut self) -> usize {
        let process = self.process.as_mut().expect("a running server");
        let count = process.held_jobs.len();
        process.jobs.append(&mut process.held_jobs);
        process.is_last_job_new = false;
        count
    }

    /// Stops or resumes the throttled links, as a lagging subscriber does.
    pub fn set_lagging(&mut self, is_lagging: bool) {
        self.broker.set_lagging(is_lagging);
    }

    /// Returns the number of published bytes that the streams have not handled or queued yet.
    pub fn backlog_bytes(&self) -> usize {
        self.broker.backlog_bytes()
    }

    /// Returns whether a step has taken all published messages.
    pub(crate) fn is_input_taken(&self) -> bool {
        self.backlog_bytes() == 0 && self.process.as_ref().is_none_or(|it| it.input.is_empty())
    }

    /// Makes some threads much slower than others.
    pub(crate) fn shuffle_speeds(&mut self) {
        self.weights = [(); 6].map(|()| self.random.pick(&[1, 8, 8, 40]));
    }

    fn choose_turn(&mut self) -> Option<Turn> {
        let process = self.process.as_ref()?;
        let is_due = process.wake_at.is_some_and(|time| time <= self.now);
        let has_links = process.streams.phase() < Phase::Stopping;
        let turns = [
            (Turn::Step, is_due || process.has_input()),
            (Turn::Commands, has_links && !process.commands.is_empty()),
            (Turn::ServeLink, self.broker.ready_links().next().is_some()),
            (Turn::HandOver, has_links && self.broker.is_hand_over_due()),
            (
                Turn::RunJob,
                !self.is_disk_hanging && !process.jobs.is_empty(),
            ),
            (Turn::ReturnResult, !process.results.is_empty()),
        ];
        let (mut chosen, mut total) = (None, 0);
        for ((turn, is_possible), weight) in turns.into_iter().zip(self.weights) {
            if is_possible {
                total += weight;
                if self.random.below(total) < weight {
                    chosen = Some(turn);
                }
            }
        }
        chosen
    }

    /// Lets one thread work. Returns `false` if all are idle.
    pub(crate) fn turn(&mut self) -> bool {
        self.take_turn().is_some()
    }

    /// Lets one thread work, and returns which.
    pub(crate) fn take_turn(&mut self) -> Option<Turn> {
        let turn = self.choose_turn()?;
        let process = self.process.as_mut()?;
        let random = &mut self.random;
        match turn {
            Turn::Step => {
                self.now += STEP_TIME;
                let routes = process.step(self.now);
                if self.settings.checks_invariants {
                    process.streams.check_invariants();
                }
                self.frames
                    .extend(routes.into_iter().filter_map(|it| match it {
                        RouteCommand::Send(frame) => Some(frame),
                        _ => None,
                    }));
            }
            Turn::Commands => process
                .commands
                .drain(..)
                .for_each(|it| self.broker.command(it)),
            Turn::ServeLink => {
                let link = random.pick(&Vec::from_iter(self.broker.ready_links()));
                self.broker
                    .serve(self.now, link, random.pick(&[1, 100, usize::MAX]));
            }
            Turn::HandOver => {
                let bytes_max = if random.chance(15) {
                    random.index(300)
                } else {
                    256 << 10
                };
                process.input.push(self.broker.hand_over(bytes_max, random));
            }
            Turn::RunJob => {
                process.run_job(random.index(process.jobs.len()));
                if self.disk.is_killed() {
                    self.kill();
                }
            }
            Turn::ReturnResult => {
                let result = process
                    .results
                    .swap_remove(random.index(process.results.len()));
                process.input.push(Input::Disk(result));
            }
        }
        Some(turn)
    }

    /// Works until `is_done` holds, and returns `true`. Returns `false` if the server is idle after
    /// `duration`. Panics if it never gets idle.
    pub fn run_until(
        &mut self,
        duration: Nanos,
        mut is_done: impl FnMut(&mut Self) -> bool,
    ) -> bool {
        let end = self.now + duration;
        for _ in 0..TURNS_MAX {
            if is_done(self) {
                return true;
            }
            if !self.turn() {
                if self.now >= end || !self.is_alive() {
                    return false;
                }
                let wake_at = self.process.as_ref().and_then(|it| it.wake_at);
                self.now = wake_at.map_or(end, |time| time.min(end));
            }
        }
        panic!("the streams never get idle");
    }

    /// Works until only timers are left.
    pub fn settle(&mut self) {
        self.advance(0);
    }

    /// Works for a duration.
    pub fn advance(&mut self, duration: Nanos) {
        self.run_until(duration, |_| false);
    }

    /// Moves the clock while no thread works.
    pub fn skip(&mut self, duration: Nanos) {
        self.now += duration;
    }

    /// Selects the account for the next operations of the client. It is `A` at first.
    pub fn use_account(&mut self, account: &str) {
        account.clone_into(&mut self.account);
    }

    /// Subscribes to a subject. A queue group may follow after a space.
    pub fn subscribe(&mut self, subject: &str) -> Inbox {
        let (subject, queue) = subject.split_once(' ').unwrap_or((subject, ""));
        self.broker.subscribe(&self.account, subject, queue)
    }

    /// Ends a subscription.
    pub fn unsubscribe(&mut self, inbox: Inbox) {
        self.broker.unsubscribe(inbox);
    }

    /// Returns the messages that a subscription has received since the last call.
    pub fn take(&mut self, inbox: Inbox) -> Vec<Message> {
        self.broker.take(inbox)
    }

    pub(crate) fn has_received(&self, inbox: Inbox) -> bool {
        self.broker.has_received(inbox)
    }

    /// Publishes a message.
    pub fn send(&mut self, message: &Message) {
        self.broker.publish(self.now, &self.account, None, message);
    }

    /// Publishes a message with a new reply subject, and returns the subscription for that.
    pub fn ask(&mut self, mut message: Message) -> Inbox {
        message.reply = format!("_INBOX.{:010x}", self.random.number() >> 24);
        let inbox = self.subscribe(&message.reply);
        self.send(&message);
        inbox
    }
}
