//! The stream thread and the disk of one member.

use std::sync::Arc;

use gnatsd_sim::{Hosts, MemberEvent};
use gnatsd_streams::Streams;
use gnatsd_streams::interface::{
    Frame, Input, Nanos, Options, Phase, ReportRequest, RouteCommand, RouteEvent,
};
use gnatsd_streams::simulated::{Random, SimulatedDisk};

use crate::server::{MILLISECOND, Process, Settings};

/// Longest waits of a stopping server for its successors, and then for its last answers.
pub(super) const HANDOVER_TIME: Nanos = 8000 * MILLISECOND;
const DRAIN_TIME: Nanos = 500 * MILLISECOND;

/// The frames that a member loses, as if its queue were full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    None,
    /// The entries of the catalogue.
    Catalogue,
    /// The entries of the groups with odd ids.
    SomeGroups,
    /// All from this member.
    From(usize),
}

pub(crate) struct Machine {
    number: usize,
    disk: Arc<SimulatedDisk>,
    process: Option<Process>,
    /// The options of the last start.
    options: Option<Box<Options>>,
    /// The last view of the routes. A real server has none until its streams have loaded.
    view: Option<Input>,
    /// Id of the catalogue, or 0.
    pub(crate) cluster: u64,
    pub(crate) loss: Loss,
    pub(crate) is_leaving: bool,
    /// Time at which a running stop takes its next step at the latest.
    pub(super) stop_at: Option<Nanos>,
    /// The JetStream domain of the next start.
    pub(crate) domain: &'static str,
    /// Time until which the stream thread does not run.
    pub(crate) paused_until: Nanos,
    /// Time until which no disk job runs.
    pub(crate) disk_busy_until: Nanos,
    disk_latency: Nanos,
    /// Time that a slow disk adds to its latency.
    pub(crate) disk_delay: Nanos,
}

impl Machine {
    pub(super) fn new(number: usize, random: &mut Random) -> Self {
        Self {
            number,
            disk: Arc::new(SimulatedDisk::new(random.number())),
            process: None,
            options: None,
            view: None,
            cluster: 0,
            loss: Loss::None,
            is_leaving: false,
            stop_at: None,
            domain: "",
            paused_until: 0,
            disk_busy_until: 0,
            disk_delay: 0,
            disk_latency: random.pick(&[0, 0, 0, 1, 4]) * MILLISECOND,
        }
    }

    pub(crate) fn disk(&self) -> &SimulatedDisk {
        &self.disk
    }

    /// Gives a stopped member another disk.
    pub(crate) fn replace_disk(&mut self, disk: SimulatedDisk) {
        self.disk = Arc::new(disk);
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn streams(&self) -> Option<&Streams> {
        self.process.as_ref().map(|it| &it.streams)
    }

    pub(super) fn start(&mut self, settings: &Settings, random: &mut Random) {
        self.options = Some(settings.options.clone().into());
        self.disk.revive();
        self.disk.put_directory("streams-gnatsd");
        self.process = Some(Process::new(&self.disk, settings, random, settings.start));
    }

    pub(super) fn kill(&mut self, random: &mut Random) {
        if let Some(process) = self.process.take() {
            process.kill(&self.disk, random);
        }
        self.view = None;
        self.cluster = 0;
        self.is_leaving = false;
        self.stop_at = None;
        self.paused_until = 0;
    }

    /// Gives the streams the same options again.
    pub(crate) fn reload(&mut self) {
        if let Some(process) = &mut self.process {
            process
                .input
                .extend(self.options.clone().map(Input::Options));
        }
    }

    /// Gives the streams an input, if the member runs.
    #[cfg(test)]
    pub(crate) fn push(&mut self, input: Input) {
        if let Some(process) = &mut self.process {
            process.input.extend([input]);
        }
    }

    /// Tells the streams that the member will stop.
    pub(crate) fn leave(&mut self) {
        if let Some(process) = &mut self.process {
            process.input.push(Input::Leave);
            self.is_leaving = true;
        }
    }

    /// Does what the main thread does in a stop. Returns whether the process ends now.
    pub(super) fn advance_stop(&mut self, now: Nanos) -> bool {
        let (Some(stop_at), Some(process)) = (self.stop_at, &mut self.process) else {
            return false;
        };
        if process.has_input() || now < self.paused_until {
            return false;
        }
        match process.streams.phase() {
            Phase::Running => {
                let report = process.streams.report(&ReportRequest::default());
                if stop_at <= now || report.cluster.is_none_or(|it| it.handovers == 0) {
                    process.input.push(Input::Drain);
                    self.stop_at = Some(now + DRAIN_TIME);
                }
                false
            }
            Phase::Draining => stop_at <= now,
            _ => true,
        }
    }

    /// Returns when an idle member has work, as a time since `start`.
    pub(super) fn wake_at(&self, start: Nanos) -> Option<Nanos> {
        let process = self.process.as_ref()?;
        let timer = if process.has_input() {
            0
        } else {
            process.wake_at.unwrap_or(Nanos::MAX) - start
        };
        let disk = if process.jobs.is_empty() {
            Nanos::MAX
        } else {
            self.disk_busy_until
        };
        Some(timer.min(disk).max(self.paused_until))
    }

    fn loses(&self, frame: &Frame) -> bool {
        match self.loss {
            Loss::None => false,
            Loss::SomeGroups => frame.flow.is_some_and(|it| it % 2 == 1),
            Loss::Catalogue => frame.flow == Some(self.cluster),
            Loss::From(member) => *frame.member == format!("n{member}"),
        }
    }

    fn is_loading(&self) -> bool {
        self.streams()
            .is_some_and(|it| it.phase() == Phase::Loading)
    }

    fn input(&mut self, event: MemberEvent) -> Option<Input> {
        match event {
            MemberEvent::Links(events, interest_version) => Some(Input::Links {
                events,
                interest_version,
            }),
            MemberEvent::Route(RouteEvent::Frame(frame))
                if self.is_loading() || self.loses(&frame) =>
            {
                None
            }
            MemberEvent::Route(view @ RouteEvent::View(_)) if self.is_loading() => {
                self.view = Some(Input::Route(view.into()));
                None
            }
            MemberEvent::Route(event) => Some(Input::Route(event.into())),
            MemberEvent::Log(text) => {
                log::info!("n{}: {text}", self.number);
                None
            }
        }
    }

    /// Perhaps runs a step and a disk job. Returns `false` if neither is due.
    pub(super) fn work(
        &mut self,
        hosts: &mut Hosts,
        now: Nanos,
        settings: &Settings,
        random: &mut Random,
    ) -> bool {
        if !self.is_alive() {
            return false;
        }
        for event in hosts.take_events(self.number) {
            if let (Some(input), Some(process)) = (self.input(event), &mut self.process) {
                process.input.push(input);
            }
        }
        let is_due = self.wake_at(settings.start).is_some_and(|it| it <= now);
        let Some(process) = self
            .process
            .as_mut()
            .filter(|_| is_due && random.chance(85))
        else {
            return is_due;
        };
        let mut routes = Vec::new();
        if process.has_input() || process.wake_at.is_some_and(|it| it <= settings.start + now) {
            let had_jobs = !process.jobs.is_empty();
            routes = process.step(settings.start + now);
            if process.streams.phase() != Phase::Loading {
                process.input.extend(self.view.take());
            }
            if !had_jobs {
                self.disk_busy_until = self
                    .disk_busy_until
                    .max(now + self.disk_latency + self.disk_delay);
            }
        }
        if self.disk_busy_until <= now && !process.jobs.is_empty() && random.chance(75) {
            process.run_job(random.index(process.jobs.len()));
            process
                .input
                .extend(process.results.drain(..).map(Input::Disk));
        }
        for command in &routes {
            if let RouteCommand::Stand(standing) = command {
                self.cluster = standing.cluster;
            }
        }
        hosts.command(self.number, process.commands.drain(..).collect(), routes);
        true
    }
}
