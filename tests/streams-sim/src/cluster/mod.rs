//! Several servers with the replicas of one stream `S`, and the network between them.
//!
//! The servers have no routes, so a client must choose the member that it talks to.

mod network;
mod watch;

use gnatsd_streams::interface::{
    Assignment, Frame, GroupInput, Input, Member, Nanos, ReplicaStatus, RouteEvent, Rule,
};
use gnatsd_streams::simulated::{Fault, Random};
use serde_json::Value;

use self::network::Network;
pub(crate) use self::watch::GROUP;
use self::watch::Watch;
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND, Server, Settings, Turn};

/// Number of turns at one time after which the servers count as never idle.
const TURNS_MAX: usize = 100_000;

/// A moment at which a member loses its power.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ambush {
    /// A vote has just left.
    Vote,
    /// The confirmation of an entry has just left.
    Confirmation,
    /// The member has had this event, and then a few operations on its files.
    After(Rule),
}

/// A member with its faults.
pub(crate) struct Machine {
    pub(crate) server: Server,
    /// The state of the replica after its last step.
    pub(crate) status: ReplicaStatus,
    pub(crate) is_paused: bool,
    /// Longest time for a disk job.
    pub(crate) disk_latency: Nanos,
    /// Time until which no disk job runs.
    pub(crate) disk_busy_until: Nanos,
    is_idle: bool,
    /// The last index at which the whole state was checked.
    checked: Option<u64>,
    /// How often the process has reached each rule.
    reached: [u64; Rule::ALL.len()],
}

/// Simulated members. They work only during calls such as [`advance`](Self::advance).
pub(crate) struct Cluster {
    pub(crate) machines: Vec<Machine>,
    pub(crate) network: Network,
    pub(crate) watch: Watch,
    pub(crate) ambush: Option<Ambush>,
    pub(crate) random: Random,
    settings: Settings,
    assignment: Assignment,
    /// Time since the start.
    now: Nanos,
    reached: [u64; Rule::ALL.len()],
}

fn name(member: usize) -> Member {
    format!("m{member}").into()
}

fn number(name: &str) -> usize {
    name[1..].parse().expect("the name of a member")
}

impl Cluster {
    /// Starts `count` members. The first one founds the stream, and is its only voter.
    pub(crate) fn found(count: usize, config: Value, settings: Settings) -> Self {
        let mut random = Random::new(settings.seed.rotate_left(17));
        let quiet = Settings {
            size_divisor: 4096,
            ..Settings::default()
        };
        let config = Server::new(quiet).add_stream("S", config)["config"].take();
        let machines = Vec::from_iter((0..count).map(|member| Machine {
            server: Server::new(Settings {
                seed: random.number(),
                name: name(member).to_string(),
                checks_invariants: false,
                ..settings.clone()
            }),
            status: ReplicaStatus::default(),
            is_paused: false,
            disk_latency: 0,
            disk_busy_until: 0,
            is_idle: false,
            checked: None,
            reached: [0; _],
        }));
        let assignment = Assignment {
            group: GROUP,
            account: "A".to_owned(),
            config,
            members: vec![name(0)],
            is_founder: true,
        };
        let mut cluster = Self {
            machines,
            network: Network::default(),
            watch: Watch::default(),
            ambush: None,
            random,
            settings,
            assignment,
            now: 0,
            reached: [0; _],
        };
        cluster.send_assignment(0);
        cluster.await_health();
        cluster.assignment.is_founder = false;
        cluster
    }

    /// Starts `count` members, and waits until each has a voter.
    pub(crate) fn new(count: usize, config: Value, settings: Settings) -> Self {
        let mut cluster = Self::found(count, config, settings);
        cluster.assign(0..count);
        cluster.await_health();
        cluster
    }

    pub(crate) fn now(&self) -> Nanos {
        self.now
    }

    pub(crate) fn size_divisor(&self) -> usize {
        self.settings.size_divisor
    }

    pub(crate) fn members(&self) -> std::ops::Range<usize> {
        0..self.machines.len()
    }

    /// Returns the members that should have replicas.
    pub(crate) fn assigned(&self) -> Vec<usize> {
        self.assignment
            .members
            .iter()
            .map(|it| number(it))
            .collect()
    }

    pub(crate) fn server(&mut self, member: usize) -> &mut Server {
        self.machines[member].is_idle = false;
        &mut self.machines[member].server
    }

    /// Returns how often any member has had an event.
    pub(crate) fn reached(&self, rule: Rule) -> u64 {
        self.reached[rule as usize]
    }

    fn push(&mut self, member: usize, input: GroupInput) {
        self.server(member).push(Input::Group(input.into()));
    }

    fn send_assignment(&mut self, member: usize) {
        self.push(member, GroupInput::Assign(self.assignment.clone()));
    }

    /// Tells all members which of them should have replicas.
    pub(crate) fn assign(&mut self, members: impl IntoIterator<Item = usize>) {
        self.assignment.members = members.into_iter().map(name).collect();
        self.members().for_each(|it| self.send_assignment(it));
    }

    /// Asks each leader to step down, if possible for this member.
    pub(crate) fn step_down(&mut self, preferred: usize) {
        for member in self.members().filter(|it| *it != preferred) {
            self.push(member, GroupInput::StepDown(GROUP, Some(name(preferred))));
        }
    }

    pub(crate) fn kill(&mut self, member: usize) {
        let machine = &mut self.machines[member];
        machine.server.kill();
        machine.status = ReplicaStatus::default();
    }

    pub(crate) fn cut_power(&mut self, member: usize) {
        self.kill(member);
        self.server(member).disk().lose_power();
    }

    /// Starts a member unless it runs.
    pub(crate) fn start(&mut self, member: usize) {
        let machine = &mut self.machines[member];
        if !machine.server.is_alive() {
            machine.reached = [0; _];
            machine.checked = None;
            machine.server.disk().revive();
            machine.server.set_disk_hanging(false);
            machine.server.start();
            self.send_assignment(member);
        }
    }

    /// Cuts all connections of a member.
    pub(crate) fn isolate(&mut self, member: usize) {
        for other in self.members() {
            self.network.cuts.extend([(member, other), (other, member)]);
        }
    }

    /// Returns the members that serve. All but one of them are deposed without knowing it.
    pub(crate) fn leaders(&self) -> Vec<usize> {
        self.members()
            .filter(|it| self.machines[*it].status.is_serving)
            .collect()
    }

    /// Returns the serving member with the highest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        self.leaders()
            .into_iter()
            .max_by_key(|it| self.machines[*it].status.log.map(|log| log.term))
    }

    /// Returns whether a leader serves, and exactly the assigned members vote and have applied its
    /// log.
    fn is_healthy(&self) -> bool {
        let Some(leader) = self.leader().map(|it| &self.machines[it].status) else {
            return false;
        };
        let wanted = &self.assignment.members;
        leader.seats.len() == wanted.len()
            && leader.seats.iter().all(|seat| {
                let own = &self.machines[number(&seat.member)].status;
                seat.is_voter
                    && wanted.contains(&seat.member)
                    && own.log.is_some_and(|it| it.replica == seat.replica)
                    && own.applied == leader.log.map(|it| it.index)
            })
    }

    /// Waits until all replicas are current, and returns the leader.
    #[track_caller]
    pub(crate) fn await_health(&mut self) -> usize {
        let is_healthy = self.run_until(60 * SECOND, |it| it.is_healthy());
        let all = Vec::from_iter(self.machines.iter().map(|it| &it.status));
        assert!(is_healthy, "the replicas do not become current: {all:?}");
        self.leader().expect("a leader")
    }

    /// Makes a member the leader.
    #[track_caller]
    pub(crate) fn elect(&mut self, member: usize) {
        for _ in 0..60 {
            self.step_down(member);
            if self.run_until(600 * MILLISECOND, |it| it.leaders() == [member]) {
                return;
            }
        }
        panic!("m{member} does not take the leadership");
    }

    /// Returns the answers of a member, as soon as one `is_last`, or after two seconds.
    pub(crate) fn ask(
        &mut self,
        member: usize,
        request: Message,
        is_last: impl Fn(&Message) -> bool,
    ) -> Vec<Message> {
        let inbox = self.server(member).ask(request);
        let mut answers = Vec::new();
        self.run_until(2 * SECOND, |it| {
            answers.extend(it.machines[member].server.take(inbox));
            answers.last().is_some_and(&is_last)
        });
        self.server(member).unsubscribe(inbox);
        answers
    }

    /// Returns the first answer of the leader to a request.
    #[track_caller]
    pub(crate) fn request(&mut self, request: Message) -> Message {
        self.run_until(10 * SECOND, |it| it.leader().is_some());
        let answers = self.ask(self.leader().expect("a leader"), request, |_| true);
        answers.into_iter().next().expect("an answer")
    }

    pub(crate) fn advance(&mut self, duration: Nanos) {
        self.run_until(duration, |_| false);
    }

    /// Works until all members are idle and `is_done` holds. Returns `false` after `duration`.
    pub(crate) fn run_until(
        &mut self,
        duration: Nanos,
        mut is_done: impl FnMut(&mut Self) -> bool,
    ) -> bool {
        let end = self.now + duration;
        loop {
            assert!(
                (0..TURNS_MAX).any(|_| !self.turn()),
                "the members never get idle"
            );
            if is_done(self) {
                return true;
            } else if self.now >= end {
                return false;
            }
            let now = self.now;
            let wake_at = |it: &Machine| {
                let timer = it.server.sleep_time().map(|time| now + time);
                timer
                    .into_iter()
                    .chain(Some(it.disk_busy_until).filter(|time| *time > now))
                    .min()
                    .filter(|_| !it.is_paused)
            };
            self.now = self
                .machines
                .iter()
                .filter_map(wake_at)
                .chain(self.network.next_arrival())
                .fold(end, Nanos::min)
                .max(now);
            for machine in &mut self.machines {
                machine.is_idle &= wake_at(machine).is_none_or(|time| time > self.now);
                machine.server.skip(self.now - now);
            }
        }
    }

    /// Lets one thread of one member work. Returns `false` if all are idle.
    pub(crate) fn turn(&mut self) -> bool {
        while let Some((member, frame)) = self.network.receive(self.now) {
            self.server(member)
                .push(Input::Route(RouteEvent::Frame(frame).into()));
        }
        let start = self.random.index(self.machines.len());
        let mut order = (start..self.machines.len()).chain(0..start);
        let Some(member) =
            order.find(|it| !self.machines[*it].is_idle && !self.machines[*it].is_paused)
        else {
            return false;
        };
        let machine = &mut self.machines[member];
        machine
            .server
            .set_disk_hanging(machine.disk_busy_until > self.now);
        match machine.server.take_turn() {
            None => machine.is_idle = true,
            Some(Turn::Step) => {
                if machine.server.has_new_job() && machine.disk_busy_until < self.now {
                    machine.disk_busy_until = self.now
                        + self
                            .random
                            .below(machine.disk_latency.cast_unsigned())
                            .cast_signed();
                }
                self.check(member);
                self.send_frames(member);
            }
            Some(_) if machine.server.is_alive() => {}
            Some(_) if self.random.chance(75) => self.cut_power(member),
            Some(_) => self.kill(member),
        }
        true
    }

    fn send_frames(&mut self, member: usize) {
        for frame in self.server(member).take_frames() {
            let moment = self.watch.note_frame(&frame).map(|it| {
                if it.vote > 0 {
                    Ambush::Vote
                } else {
                    Ambush::Confirmation
                }
            });
            let way = (member, number(&frame.member));
            self.network.send(
                way,
                Frame {
                    member: name(member),
                    ..frame
                },
                self.now,
                &mut self.random,
            );
            if moment.is_some() && moment == self.ambush && self.random.chance(30) {
                self.ambush = None;
                return self.cut_power(member);
            }
        }
    }

    /// Checks a member after its step.
    fn check(&mut self, member: usize) {
        let machine = &mut self.machines[member];
        let streams = machine.server.streams().expect("a running server");
        for (rule, _) in Rule::ALL {
            let count = streams.reached(*rule);
            let new = count - std::mem::replace(&mut machine.reached[*rule as usize], count);
            if new > 0 {
                self.reached[*rule as usize] += new;
                self.watch.check_rule(member, *rule);
                if self
                    .ambush
                    .take_if(|it| *it == Ambush::After(*rule))
                    .is_some()
                {
                    machine
                        .server
                        .disk()
                        .plan(Fault::Kill, self.random.below(16));
                }
            }
        }
        let status = streams.replica(GROUP).unwrap_or_default();
        if status != machine.status {
            machine.server.note(format_args!("{status:?}"));
            self.watch
                .check_status(&machine.status, &status, self.settings.size_divisor);
            if let Some(index) = status
                .applied
                .filter(|it| machine.checked.replace(*it) != Some(*it))
            {
                self.watch.check_state(index, streams);
            }
            machine.status = status;
        }
    }
}
