//! A cluster of real engines, routes, links and streams, with a client on each member.

mod calls;
mod machine;

use std::time::Duration;

use gnatsd_core::accounts::{AccountSpec, AccountsSpec};
use gnatsd_sim::Hosts;
use gnatsd_streams::interface::{ClusterOptions, Nanos, Report, ReportRequest};
use gnatsd_streams::simulated::Random;

pub(crate) use self::calls::{Call, Connection};
pub(crate) use self::machine::Loss;
use self::machine::{HANDOVER_TIME, Machine};
use crate::message::Message;
use crate::router::SYSTEM_ACCOUNT;
use crate::server::Settings;

/// Number of turns without a rest after which the members count as never idle.
const TURNS_MAX: usize = 100_000;

pub(crate) fn duration(time: Nanos) -> Duration {
    Duration::from_nanos(time.max(0).cast_unsigned())
}

fn accounts(is_clustered: bool) -> AccountsSpec {
    AccountsSpec {
        system: Some(SYSTEM_ACCOUNT.into()),
        cluster: is_clustered.then(|| "bus".to_owned()),
        stores_streams: true,
        ..AccountsSpec::of([AccountSpec {
            uses_jetstream: true,
            ..AccountSpec::named("A")
        }])
    }
}

/// Returns the hosts of a cluster with the account `A`. A single host is in no cluster.
pub(crate) fn hosts(seed: u64, count: usize, stacks: &mut Vec<gnatsd_sim::Stack>) -> Hosts<'_> {
    Hosts::new(seed, count, accounts(count > 1), stacks)
}

/// Works like [`hosts`] for clusters of these `sizes`, which gateways join.
pub(crate) fn regions<'a>(
    seed: u64,
    sizes: &[usize],
    stacks: &'a mut Vec<gnatsd_sim::Stack>,
) -> Hosts<'a> {
    Hosts::with_regions(seed, sizes, accounts(true), stacks)
}

/// Simulated members. They work only during calls such as [`run_until`](Self::run_until).
pub(crate) struct Members<'a> {
    pub(crate) hosts: Hosts<'a>,
    pub(crate) machines: Vec<Machine>,
    /// All requests in their order.
    pub(crate) calls: Vec<Call>,
    connections: Vec<Connection>,
    random: Random,
    settings: Settings,
}

impl<'a> Members<'a> {
    /// Creates stopped members with empty disks.
    pub(crate) fn new(hosts: Hosts<'a>, count: usize, settings: Settings) -> Self {
        let mut random = Random::new(settings.seed.rotate_left(17));
        Self {
            hosts,
            machines: (0..count).map(|it| Machine::new(it, &mut random)).collect(),
            calls: Vec::new(),
            connections: Vec::new(),
            random,
            settings,
        }
    }

    /// Returns the time since the start.
    pub(crate) fn now(&self) -> Nanos {
        self.hosts.now().as_nanos() as Nanos
    }

    pub(crate) fn all(&self) -> std::ops::Range<usize> {
        0..self.machines.len()
    }

    /// Returns whether there is only one server, which is in no cluster.
    pub(crate) fn is_single(&self) -> bool {
        self.machines.len() == 1
    }

    /// Prints a line of the trace.
    pub(crate) fn note(&self, text: std::fmt::Arguments) {
        if self.settings.is_traced {
            println!("== {:.6} {text}", self.now() as f64 / 1e9);
        }
    }

    /// Starts a member unless it runs.
    pub(crate) fn start(&mut self, member: usize) {
        if self.machines[member].is_alive() {
            return;
        }
        self.note(format_args!("n{member} starts"));
        let mut settings = self.settings.clone();
        settings.name = format!("n{member}");
        settings.options.site.server_name = settings.name.clone();
        settings.options.site.run_id = format!("{:X}", self.random.number());
        settings.options.cluster = (!self.is_single()).then(|| ClusterOptions {
            name: self.hosts.cluster_name(member),
            has_routes: true,
            has_gateways: self.hosts.regions().len() > 1,
            tags: vec![settings.name.clone()],
            ..ClusterOptions::default()
        });
        settings.options.domain = self.machines[member].domain.to_owned();
        self.hosts.start(member, &settings.options.domain);
        self.machines[member].start(&settings, &mut self.random);
    }

    /// Ends the process of a member, and perhaps the power of its host.
    pub(crate) fn kill(&mut self, member: usize, loses_power: bool) {
        self.note(format_args!("n{member} ends, loses power: {loses_power}"));
        self.connections.retain(|it| it.member != member);
        self.hosts.kill(member, loses_power);
        self.machines[member].kill(&mut self.random);
        if loses_power {
            self.machines[member].disk().lose_power();
        }
    }

    /// Sends SIGTERM to members, which then hand over, drain and end.
    pub(crate) fn begin_stop(&mut self, members: &[usize]) {
        for &member in members {
            self.note(format_args!("n{member} gets SIGTERM"));
            self.machines[member].leave();
            self.machines[member].stop_at = Some(self.now() + HANDOVER_TIME);
        }
    }

    /// Works until no member is in the middle of its stop.
    pub(crate) fn await_stops(&mut self) {
        let have_ended = |it: &Self| it.machines.iter().all(|it| it.stop_at.is_none());
        assert!(self.run_until(HANDOVER_TIME * 8, have_ended), "a stop ends");
    }

    /// Lets no thread of a member run for some time. This replaces an earlier pause.
    pub(crate) fn pause(&mut self, member: usize, time: Nanos) {
        self.hosts.pause(member, duration(time));
        self.machines[member].paused_until = self.now() + time;
    }

    /// Holds back all data from and to a member for some time.
    pub(crate) fn isolate(&mut self, member: usize, time: Nanos) {
        self.note(format_args!(
            "n{member} is isolated for {:?}",
            duration(time)
        ));
        for other in self.all().filter(|it| *it != member) {
            self.cut(member, other, time);
        }
    }

    /// Holds back all data between two members for some time.
    pub(crate) fn cut(&mut self, member: usize, other: usize, time: Nanos) {
        self.hosts.block(member, other, duration(time));
        self.hosts.block(other, member, duration(time));
    }

    /// Returns the report of a running member, which lists one stream or none.
    pub(crate) fn report(&self, member: usize, stream: Option<&str>) -> Option<Report> {
        Some(self.machines[member].streams()?.report(&ReportRequest {
            with_streams: stream.is_some(),
            stream: stream.map(str::to_owned),
            ..ReportRequest::default()
        }))
    }

    /// Sends a request through a member, and returns its index in `calls`. The calls for operators
    /// come from the system account.
    pub(crate) fn ask(&mut self, member: usize, request: Message) -> usize {
        let number = self.calls.len();
        self.note(format_args!("#{number} to n{member}: {request:?}"));
        let is_for_operators = ["$JS.API.META.", "$JS.API.SERVER.", "$JS.API.ACCOUNT."]
            .iter()
            .any(|it| request.subject.starts_with(it));
        let account = if is_for_operators {
            SYSTEM_ACCOUNT
        } else {
            "A"
        };
        if self.machines[member].is_alive() {
            let all = &mut self.connections;
            let at = all
                .iter()
                .position(|it| (it.member, it.account) == (member, account));
            let at = at.unwrap_or_else(|| {
                all.push(Connection::open(&mut self.hosts, member, account));
                all.len() - 1
            });
            all[at].send(&mut self.hosts, number, &request);
        }
        self.calls.push(Call {
            sent_at: self.now(),
            answers: Vec::new(),
        });
        number
    }

    /// Lets some threads of each member work. Returns `false` if all are idle.
    pub(crate) fn turn(&mut self) -> bool {
        let mut is_busy = self.hosts.work();
        let now = self.now();
        for member in self.all() {
            let machine = &mut self.machines[member];
            if machine.work(&mut self.hosts, now, &self.settings, &mut self.random) {
                is_busy = true;
                if machine.disk().is_killed() {
                    let loses_power = self.random.chance(60);
                    self.kill(member, loses_power);
                }
            }
            if self.machines[member].advance_stop(now) {
                is_busy = true;
                self.kill(member, false);
            }
        }
        is_busy
    }

    fn receive(&mut self) {
        for at in 0..self.connections.len() {
            while let Some((number, mut answer)) = self.connections[at].receive(&mut self.hosts) {
                self.note(format_args!("#{number} gets {answer:?}"));
                answer.received_at = self.now();
                self.calls[number].answers.push(answer);
            }
        }
    }

    /// Moves the clock of idle members to their next work, but at most to `end`.
    pub(crate) fn sleep(&mut self, end: Nanos) {
        let timers = self
            .machines
            .iter()
            .filter_map(|it| it.wake_at(self.settings.start));
        self.hosts.sleep(duration(timers.fold(end, Nanos::min)));
    }

    /// Works for a number of turns, and so stops at any step of a procedure.
    pub(crate) fn run_turns(&mut self, count: u64, time_max: Nanos) {
        let end = self.now() + time_max;
        for _ in 0..count {
            if !self.turn() {
                self.sleep(end);
            }
            self.receive();
        }
    }

    /// Works until all members are idle and `is_done` holds. Returns `false` after `time`.
    pub(crate) fn run_until(&mut self, time: Nanos, is_done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now() + time;
        loop {
            assert!(
                (0..TURNS_MAX).any(|_| !self.turn()),
                "the members never get idle"
            );
            self.receive();
            if is_done(self) {
                return true;
            } else if self.now() >= end {
                return false;
            }
            self.sleep(end);
        }
    }

    pub(crate) fn advance(&mut self, time: Nanos) {
        self.run_until(time, |_| false);
    }
}
