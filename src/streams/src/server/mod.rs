//! All streams of a server: their start, their input and their stop.

mod deferred;
mod dry_run;
mod exercise;
mod holds;
mod input;
mod old_files;
mod replicas;
mod report;
mod requests;
mod scanner;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use self::deferred::Deferred;
pub use self::dry_run::{DryRunMember, dry_run};
use self::exercise::Exercise;
use self::holds::Holds;
use self::input::Refusals;
use self::old_files::OldFilesWatch;
use self::scanner::Scanner;
use self::start::Start;
use crate::api::{ApiError, MILLISECOND, SECOND, Source, subjects};
use crate::consensus::Group;
use crate::files::{self, RESERVE_BYTES};
use crate::interface::{
    Input, LinkCommand, LinkId, Nanos, Narrowing, Options, Output, Pacing, Phase, Setup,
};
use crate::links::Address;
use crate::member::Agent;
use crate::runtime::{IdMap, Job, NEVER};
use crate::services::{Account, Accounts, Services};
use crate::stream::{Command, Item};
use crate::tasks::{Groups, Local, SharedWriter, Tasks};

/// Shortest time between two checks of all consumers for their subscribers.
const INTEREST_PERIOD: Nanos = 5 * MILLISECOND;

/// Time that each question adds to [`INTEREST_PERIOD`]. This bounds the CPU time that the checks
/// take.
const PERIOD_PER_QUESTION: Nanos = MILLISECOND / 20;

/// Time between two checks whether a full disk has space again.
const SPACE_PERIOD: Nanos = 200 * MILLISECOND;

/// All streams and consumers of a server. They stay on the thread that has created them.
pub struct Streams {
    services: Rc<Services>,
    phase: Phase,
    start: Start,
    old_files: OldFilesWatch,
    accounts: Accounts,
    tasks: Tasks,
    groups: Groups,
    shared_writer: SharedWriter,
    /// A member has an agent as soon as its store is listed.
    agent: Option<Box<Agent>>,
    /// The incomplete operation at the end of the bytes of each link.
    partial: IdMap<LinkId, Vec<u8>>,
    paused: BTreeSet<LinkId>,
    holds: Holds,
    refusals: Refusals,
    deferred: Deferred,
    /// The interest version of the last check of all consumers, and the time of the next one.
    interest_check: (u64, Nanos),
    awaited_version: Option<u64>,
    /// When links that the server has closed are opened again.
    reopen_at: Nanos,
    scanner: Scanner,
    exercise: Exercise,
    /// The earliest time at which `reopen_at` or the scanner can be due.
    rare_work_at: Nanos,
    space_job: Option<Job<bool>>,
    space_check_at: Nanos,
}

impl Streams {
    /// Creates the streams. The first step starts to load them.
    pub fn new(setup: Setup, options: Options) -> Self {
        let services = Rc::new(Services::new(setup, options));
        Self {
            start: Start::new(&services),
            services,
            phase: Phase::Loading,
            old_files: OldFilesWatch::default(),
            accounts: Accounts::default(),
            tasks: Tasks::default(),
            groups: Groups::new(),
            shared_writer: SharedWriter::new(),
            agent: None,
            partial: IdMap::default(),
            paused: BTreeSet::new(),
            holds: Holds::default(),
            refusals: Refusals::default(),
            deferred: Deferred::default(),
            interest_check: (0, 0),
            awaited_version: None,
            reopen_at: NEVER,
            scanner: Scanner::default(),
            exercise: Exercise::default(),
            rare_work_at: 0,
            space_job: None,
            space_check_at: 0,
        }
    }

    /// Returns the phase after the last step.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns whether a job may be importing streams of nats-server, which takes long on any disk.
    pub fn may_be_importing(&self) -> bool {
        self.phase == Phase::Loading
            || self.start.is_repeating()
            || self.agent.as_ref().is_some_and(|it| it.is_importing())
    }

    /// Handles and removes all of `input`, and gives each stream with work a few milliseconds at
    /// most. `now` must not go back.
    pub fn step(&mut self, now: Nanos, input: &mut Vec<Input>, output: &mut Output) {
        self.services.runtime().set_now(now);
        self.handle_deferred_requests();
        input.drain(..).for_each(|input| self.handle(input));
        if self.rare_work_at <= now {
            self.do_rare_work(now);
        }
        self.shared_writer
            .poll(&self.services, &mut self.tasks, &mut self.groups);
        self.run_groups(output);
        self.run_tasks();
        let next_tick = self.run_agent(output).min(self.run_groups(output));
        let phase = self.phase;
        match phase {
            Phase::Loading => self.continue_start(),
            Phase::Running if self.start.is_failing() => self.continue_start(),
            Phase::Draining if self.is_drained() => self.phase = Phase::Drained,
            Phase::Stopping if self.tasks.count() == 0 => self.phase = Phase::Stopped,
            _ => {}
        }
        let timer = self
            .check_interest(now)
            .min(self.check_space(now))
            .min(self.exercise_disk())
            .min(self.start.retry_at())
            .min(self.old_files.run(&self.services, phase))
            .min(self.shared_writer.run(&self.services, &self.groups))
            .min(self.refusals.log(&self.services));
        let links = self.services.links();
        if self.tasks.has_backlog() || !self.paused.is_empty() {
            let paused = match self.holds_publishers() {
                true => BTreeSet::new(),
                false => self.tasks.links_to_pause(),
            };
            for link in paused.symmetric_difference(&self.paused) {
                links.command(LinkCommand::Pause(*link, paused.contains(link)));
            }
            self.paused = paused;
        }
        links.take_commands(&mut output.links);
        self.services.runtime().take_jobs(&mut output.jobs);
        output.wake_at = Some(
            timer
                .min(self.rare_work_at)
                .min(next_tick)
                .min(self.tasks.next_timer())
                .min(if self.deferred.has_requests() {
                    now
                } else {
                    NEVER
                })
                .max(now),
        )
        .filter(|time| *time != NEVER);
    }

    /// Panics unless the invariants hold for each stream that is not in the middle of a turn.
    pub fn check_invariants(&self) {
        self.tasks
            .streams()
            .for_each(|stream| stream.check_invariants());
    }

    fn handle(&mut self, input: Input) {
        match input {
            Input::Links {
                events,
                interest_version,
            } => self.handle_events(events, interest_version),
            Input::Disk(result) => {
                if let Some(task) = self.services.runtime().finish_job(result) {
                    self.tasks.wake(task);
                    self.groups.touch(task);
                }
            }
            Input::Group(input) => self.handle_group_input(*input),
            Input::Route(event) => self.handle_route_event(*event),
            Input::Leave => self.leave(),
            Input::Options(options) => {
                if self.services.replace_options(*options).system_account
                    != self.services.options().system_account
                {
                    self.services.links().close(self.services.api_link());
                }
                self.with_agent(|agent, _| agent.note_reload());
                self.open_links();
            }
            Input::Quota(name, quota) => {
                if quota.is_none() {
                    self.delete_memory_streams(&name);
                }
                self.services.set_quota(&name, quota.map(|it| *it));
                if self.phase <= Phase::Running && self.start.has_loaded() {
                    self.apply_options(self.accounts.find(&name));
                }
            }
            Input::Narrowed(changes) => self.end_denied_pulls(changes),
            Input::ClockStep(lead) => {
                self.services.runtime().note_clock_step(lead);
                self.scanner.note_clock_step(self.services.runtime().now());
                self.groups.change_all(Group::note_clock_step);
                self.tasks.send_to_all(|| Command::FollowClock);
            }
            Input::Connected => self.retry_external_origins(),
            Input::Drain => {
                self.phase = Phase::Draining;
                self.leave();
                self.with_agent(|agent, _| agent.stop());
                self.tasks.send_to_all(|| Command::Drain);
            }
            Input::Stop => {
                self.phase = Phase::Stopping;
                self.start.give_up();
                self.services.links().end();
                self.groups.change_all(Group::close);
                self.tasks.send_to_all(|| Command::Stop);
            }
        }
    }

    fn end_denied_pulls(&mut self, changes: Vec<Narrowing>) {
        let mut by_account = BTreeMap::<_, Vec<_>>::new();
        for change in changes {
            by_account
                .entry(change.account().to_owned())
                .or_default()
                .push(change);
        }
        for (name, changes) in by_account {
            let Some(account) = self.accounts.find(&name) else {
                continue;
            };
            let changes = Rc::from(changes);
            for listed in account.streams().values() {
                self.tasks
                    .send(listed.task, Command::EndPulls(Rc::clone(&changes)));
            }
        }
    }

    fn retry_external_origins(&mut self) {
        self.services.note_connection();
        for account in self.accounts.all() {
            for listed in account.streams().values() {
                let is_remote = |it: &Source| {
                    it.external.is_some() || !account.foreign().named(&it.name).is_empty()
                };
                if listed.config.origins().any(is_remote) {
                    self.tasks.wake(listed.task);
                }
            }
        }
    }

    fn local(&mut self) -> Local<'_> {
        Local {
            services: &self.services,
            accounts: &self.accounts,
            tasks: &mut self.tasks,
            groups: &mut self.groups,
        }
    }

    /// Calls `work` with the agent, unless the server has none or has stopped serving.
    fn with_agent<T>(&mut self, work: impl FnOnce(&mut Agent, &mut Local) -> T) -> Option<T> {
        let mut agent = self.agent.take_if(|_| self.phase < Phase::Stopping)?;
        let result = work(&mut agent, &mut self.local());
        self.agent = Some(agent);
        Some(result)
    }

    fn leave(&mut self) {
        self.start.give_up();
        self.groups.drain(&self.services);
        self.with_agent(|agent, _| agent.leave());
    }

    fn is_drained(&self) -> bool {
        self.tasks.are_quiet() && self.agent.as_ref().is_none_or(|it| !it.delays_stop())
    }

    /// Lets the agent of a member work, and returns the time of its next turn.
    #[inline]
    fn run_agent(&mut self, output: &mut Output) -> Nanos {
        if self.agent.is_some() {
            self.run_member(output)
        } else {
            NEVER
        }
    }

    #[inline(never)]
    fn run_member(&mut self, output: &mut Output) -> Nanos {
        for (account, request) in self
            .with_agent(|agent, local| agent.take_due_requests(local.groups))
            .unwrap_or_default()
        {
            self.accept_request(&account, request);
        }
        let timer = self.with_agent(|agent, local| agent.run(local, output));
        self.pass_parcels();
        output.routes.extend(self.services.links().start_fence());
        timer.unwrap_or(NEVER)
    }

    /// Lets the groups and the holds of a member work, and returns the time of their next tick.
    #[inline]
    fn run_groups(&mut self, output: &mut Output) -> Nanos {
        if self.groups.is_empty() {
            NEVER
        } else {
            let next_tick = self
                .groups
                .run(&self.services, &mut self.tasks, &mut output.routes);
            self.run_holds(&mut output.routes);
            next_tick
        }
    }

    fn run_tasks(&mut self) {
        for (worker, mailbox) in self.tasks.run(self.services.runtime()) {
            let stream = worker.stream();
            self.services.links().forget_subscriber(stream.task());
            // A request behind the deletion of a stream may create it again. In a cluster, only
            // the catalogue knows whether the stream still exists.
            for item in mailbox.take().drain() {
                if let Item::Command(command) = item
                    && let Command::Api(caller, request) = *command
                {
                    match self.agent {
                        Some(_) => caller.answer(
                            stream.account(),
                            Err(ApiError::TEMPORARILY_UNAVAILABLE),
                            Vec::new(),
                        ),
                        None => self.dispatch(stream.account(), caller, request),
                    }
                }
            }
        }
        self.pass_parcels();
    }

    #[inline]
    fn pass_parcels(&mut self) {
        while let Some((task, parcel)) = self.services.post().next_event() {
            match (parcel, &mut self.agent) {
                (Some(parcel), Some(agent)) => agent.send_parcel(parcel),
                (Some(parcel), None) => self.tasks.send(task, Command::DeadLetters(parcel)),
                (None, _) => self.tasks.wake(task),
            }
        }
    }

    /// Runs the timers that share one comparison in each step.
    #[cold]
    fn do_rare_work(&mut self, now: Nanos) {
        if self.reopen_at <= now {
            self.open_links();
        }
        self.rare_work_at = self.reopen_at;
        if self.phase <= Phase::Running {
            self.scanner.run(self.services.runtime(), &mut self.tasks);
            self.rare_work_at = self.reopen_at.min(self.scanner.due());
        }
    }

    /// Opens and closes links so that they match the options.
    fn open_links(&mut self) {
        self.reopen_at = NEVER;
        self.rare_work_at = self.scanner.due();
        if self.phase > Phase::Running || !self.start.has_loaded() {
            return;
        }
        let links = self.services.links();
        if !links.is_open(self.services.api_link()) {
            let link = links.open(&self.services.options().system_account, Pacing::Never);
            // An agent decides by itself when it listens.
            if self.agent.is_none() {
                links.subscribe(link, subjects::ALL_OF_API, "", Address::API);
            }
            links.ping(link);
            self.services.set_api_link(link);
        }
        self.apply_options(self.accounts.all());
    }

    /// Gives these accounts the limits and the links that match the options.
    fn apply_options(&mut self, accounts: impl IntoIterator<Item = Rc<Account>>) {
        let links = self.services.links();
        for account in accounts
            .into_iter()
            .filter(|account| account.apply_options())
        {
            account
                .streams()
                .values()
                .for_each(|listed| self.tasks.send(listed.task, Command::Attach));
        }
        self.partial.retain(|link, _| links.is_open(*link));
    }

    /// Notes that the server has closed a link. New options usually follow.
    fn note_closed(&mut self, link: LinkId) {
        self.services.links().close(link);
        self.reopen_at = self.reopen_at.min(self.services.runtime().now() + SECOND);
        self.rare_work_at = self.rare_work_at.min(self.reopen_at);
    }

    /// Lets the consumers ask again if subscriptions have changed. Returns when to call again.
    fn check_interest(&mut self, now: Nanos) -> Nanos {
        let version = self.services.links().interest_version();
        let (checked, next_at) = self.interest_check;
        if !self.tasks.is_watching() || self.phase > Phase::Running {
            return NEVER;
        } else if version != checked {
            if now < next_at {
                return next_at;
            }
            let questions = Nanos::try_from(self.tasks.check_interest()).unwrap_or_default();
            self.interest_check = (
                version,
                now + INTEREST_PERIOD + questions * PERIOD_PER_QUESTION,
            );
        }
        if self.awaited_version.replace(version) != Some(version) {
            self.services
                .links()
                .command(LinkCommand::AwaitInterestChange(version));
        }
        NEVER
    }

    /// Exercises the disk while the store is open. Returns the time of the next call.
    #[inline]
    fn exercise_disk(&mut self) -> Nanos {
        match self.phase == Phase::Running && !self.start.is_failing() {
            true => self.exercise.run(&self.services, !self.groups.is_empty()),
            false => NEVER,
        }
    }

    /// Finds out whether a full disk has space again. Returns the time of the next call.
    fn check_space(&mut self, now: Nanos) -> Nanos {
        if let Some(has_space) = self.space_job.as_ref().and_then(Job::take) {
            self.space_job = None;
            self.space_check_at = now + SPACE_PERIOD;
            if has_space {
                self.services.set_disk_full(false, "");
            }
        }
        if self.services.is_disk_full() && self.space_job.is_none() && self.phase <= Phase::Running
        {
            if now < self.space_check_at {
                return self.space_check_at;
            }
            let bytes = self.services.runtime().scaled(RESERVE_BYTES);
            self.space_job = Some(
                self.services
                    .runtime()
                    .spawn(move |disk| files::restore_reserve(disk, bytes)),
            );
        }
        NEVER
    }
}
