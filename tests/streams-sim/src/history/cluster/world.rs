//! The state of a history, and the steps that its parts share.

use gnatsd_streams::interface::{ClusterReport, Nanos};
use gnatsd_streams::simulated::Random;

use super::record::{Intent, Name, Record, Verdict};
use crate::history::world::Tally;
use crate::members::{Loss, Members};
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND};

/// Time for which `S` must be away before its mirror answers its gets.
const MIRROR_WAIT: Nanos = 5 * SECOND;

/// What the clients of a history do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Theme {
    /// They use the stream `S` with the consumer `C`, and perhaps the mirror `M`.
    Log,
    /// They create, update and delete `X` and `Y`, which compete for the subjects `a` and `b`.
    Names,
    /// `C` sends each message of `S` as a dead letter to `a`, which moves between `X` and `Y`.
    Letters,
    /// They are MQTT devices. The faults aim at this one of their streams.
    Devices(Name),
}

pub(super) struct World<'a> {
    pub(super) members: Members<'a>,
    pub(super) theme: Theme,
    pub(super) random: Random,
    pub(super) tally: &'a mut Tally,
    /// What each call means, and whether it was made without faults.
    pub(super) intents: Vec<(Intent, bool)>,
    pub(super) is_calm: bool,
    /// The number of replicas of `S`, `X`, `Y` and `M`.
    pub(super) replicas: [usize; 4],
    /// The lowest of these numbers so far.
    pub(super) fewest_replicas: usize,
    /// The member that updates of the first stream exclude in their placement.
    pub(super) avoided: Option<usize>,
    /// The members that stay down when the faults end.
    pub(super) lost: Vec<usize>,
    /// The members that an operator has removed. They keep the directories that the catalogue has
    /// dropped in their absence.
    pub(super) removed: Vec<usize>,
    /// The publishes whose deliveries a rescue may have undone.
    pub(super) consumed: Vec<usize>,
    pub(super) has_mirror: bool,
    /// The times at which all members were found healthy.
    healthy_at: Vec<Nanos>,
    /// Whether a rescue may have lost acknowledged messages.
    pub(super) has_lost_messages: bool,
    /// The pulls that may get further messages, each with the number of its handled answers.
    pub(super) pulls: Vec<(usize, usize)>,
    /// Id of the catalogue that has served.
    pub(super) catalogue: Option<u64>,
}

impl<'a> World<'a> {
    pub(super) fn new(
        members: Members<'a>,
        theme: Theme,
        mut random: Random,
        tally: &'a mut Tally,
    ) -> Self {
        let count = members.all().len();
        let choices: &[usize] = if random.chance(35) {
            &[3, 3, 4, 5]
        } else {
            &[1, 1, 2, 3, 5]
        };
        let replicas = [(); 4].map(|()| random.pick(choices).min(count));
        members.note(format_args!(
            "{theme:?}, {count} members, replicas {replicas:?}"
        ));
        Self {
            has_mirror: theme == Theme::Log && random.chance(25),
            healthy_at: Vec::new(),
            has_lost_messages: false,
            members,
            theme,
            random,
            tally,
            replicas,
            fewest_replicas: replicas.into_iter().fold(count, usize::min),
            avoided: None,
            lost: Vec::new(),
            removed: Vec::new(),
            consumed: Vec::new(),
            intents: Vec::new(),
            is_calm: false,
            pulls: Vec::new(),
            catalogue: None,
        }
    }

    pub(super) fn count(&mut self, event: &'static str) {
        self.members.note(format_args!("EVENT: {event}"));
        *self.tally.entry(event).or_default() += 1;
    }

    pub(super) fn any(&mut self) -> usize {
        self.random.index(self.members.all().len())
    }

    pub(super) fn any_but(&mut self, member: usize) -> usize {
        let count = self.members.all().len();
        (member + 1 + self.random.index(count - 1)) % count
    }

    /// Returns the members that are not lost.
    pub(super) fn remaining(&self) -> Vec<usize> {
        self.members
            .all()
            .filter(|it| !self.lost.contains(it))
            .collect()
    }

    pub(super) fn any_remaining(&mut self) -> usize {
        self.random.pick(&self.remaining())
    }

    pub(super) fn lose(&mut self, member: usize) {
        self.members.kill(member, self.random.chance(50));
        self.lost.push(member);
    }

    pub(super) fn first_replicas(&self) -> usize {
        self.replicas[usize::from(self.theme == Theme::Names)]
    }

    pub(super) fn set_first_replicas(&mut self, count: usize) {
        self.replicas[usize::from(self.theme == Theme::Names)] = count;
        self.fewest_replicas = self.fewest_replicas.min(count);
    }

    /// Returns whether `S` exists with several replicas.
    pub(super) fn has_replicated_log(&self) -> bool {
        self.theme != Theme::Names && self.replicas[0] > 1
    }

    pub(super) fn cluster_report(&self, member: usize) -> ClusterReport {
        let report = self.members.report(member, None);
        report.and_then(|it| it.cluster).unwrap_or_default()
    }

    pub(super) fn millis(&mut self, choices: &[Nanos]) -> Nanos {
        self.random.pick(choices) * MILLISECOND
    }

    /// Returns a member that believes that it leads a stream, or else any.
    pub(super) fn leader(&mut self, stream: &str) -> usize {
        self.holder(stream, false)
    }

    /// Returns a member that follows a stream, or else any.
    pub(super) fn follower(&mut self, stream: &str) -> usize {
        self.holder(stream, true)
    }

    fn holder(&mut self, stream: &str, is_follower: bool) -> usize {
        self.members
            .all()
            .find(|it| self.has_role(*it, stream, is_follower))
            .unwrap_or_else(|| self.any())
    }

    pub(super) fn serves(&self, member: usize, stream: &str) -> bool {
        self.has_role(member, stream, false)
    }

    fn has_role(&self, member: usize, stream: &str, is_follower: bool) -> bool {
        let report = self
            .members
            .report(member, Some(stream))
            .unwrap_or_default();
        report
            .accounts
            .iter()
            .flat_map(|it| &it.streams)
            .any(|it| it.is_follower == is_follower)
    }

    /// Returns a member that leads the catalogue. Panics if another catalogue has served before.
    pub(super) fn registrar(&mut self) -> Option<usize> {
        let mut found = None;
        for member in self.members.all() {
            if self.cluster_report(member).is_leader {
                let id = self.members.machines[member].cluster;
                let is_rescue = 2 * self.lost.len() >= self.members.all().len();
                assert!(
                    is_rescue || *self.catalogue.get_or_insert(id) == id,
                    "a second catalogue serves"
                );
                found = Some(member);
            }
        }
        found
    }

    pub(super) fn message(&self, intent: &Intent) -> Message {
        let avoided = self.avoided.map(|it| (self.first_stream().0, it));
        intent.message(self.intents.len(), self.replicas, avoided)
    }

    /// Sends a request through a member, and returns its number.
    pub(super) fn ask(&mut self, member: usize, intent: Intent) -> usize {
        let number = self.members.ask(member, self.message(&intent));
        self.pulls
            .extend((intent == Intent::Pull).then_some((number, 0)));
        self.intents.push((intent, self.is_calm));
        number
    }

    pub(super) fn record(&self, number: usize) -> Record<'_> {
        let mut record = Record::new(number, &self.intents[number], &self.members.calls[number]);
        let is_recent = |it: &Nanos| *it <= record.start && record.end - it < MIRROR_WAIT;
        record.may_reach_mirror =
            self.has_mirror && !record.is_calm && !self.healthy_at.iter().any(is_recent);
        record
    }

    /// Waits for the first answer to a request. Returns whether that is a success.
    pub(super) fn await_answer(&mut self, number: usize) -> bool {
        let time = if self.is_calm { 12 * SECOND } else { SECOND };
        self.members
            .run_until(time, |it| !it.calls[number].answers.is_empty());
        self.record(number).verdict == Verdict::Done
    }

    pub(super) fn request(&mut self, member: usize, intent: Intent) -> bool {
        let number = self.ask(member, intent);
        self.await_answer(number)
    }

    /// Sends a request through any member. Panics unless it succeeds.
    pub(super) fn demand(&mut self, intent: Intent) {
        let member = self.any();
        assert!(
            self.request(member, intent),
            "a request fails without a fault: {}",
            self.record(self.intents.len() - 1)
        );
    }

    /// Ends the faults.
    pub(super) fn mend(&mut self) {
        self.members.note(format_args!("the faults end"));
        self.registrar();
        self.members.hosts.unblock();
        for member in self.remaining() {
            let machine = &mut self.members.machines[member];
            machine.loss = Loss::None;
            machine.disk_busy_until = 0;
            machine.disk_delay = 0;
            machine.disk().revive();
            machine.disk().set_failing(false);
            machine.disk().set_capacity(None);
            if machine.is_leaving {
                self.members.kill(member, false);
            }
            self.members.pause(member, 0);
            self.members.start(member);
        }
    }

    fn is_healthy(&self, member: usize) -> bool {
        let report = self.members.report(member, None).unwrap_or_default();
        // A stream without a group may count a torn message as lost. The judge finds real losses.
        (report.lost_messages == 0 || self.fewest_replicas == 1)
            && report.failed_streams == 0
            && report.is_subscribed
            && report.cluster.map_or(self.members.is_single(), |it| {
                it.founding.or(it.catalogue).or(it.rescue).is_none()
                    && it.handovers == 0
                    && it.conflicts.is_empty()
                    && it.outsiders.is_empty()
                    && it.ill_members.is_empty()
                    && !it.is_removed
                    && !it.is_superseded
                    && (it.strays.is_empty() || self.removed.contains(&member))
                    && it.leaderless.count + it.behind.count + it.degraded.count == 0
            })
    }

    /// Ends the faults, and waits until all members have reported no fault twice.
    pub(super) fn recover(&mut self) {
        self.mend();
        let mut was_well = false;
        for _ in 0..200 {
            for member in self.removed.clone() {
                if self.cluster_report(member).is_removed {
                    self.members.kill(member, false);
                    self.members.start(member);
                }
            }
            self.members.advance(300 * MILLISECOND);
            let is_well = self.members.hosts.is_whole()
                && self.members.all().all(|it| self.is_healthy(it))
                && (self.members.is_single() || self.registrar().is_some());
            if std::mem::replace(&mut was_well, is_well) && is_well {
                self.healthy_at.push(self.members.now());
                return self.members.note(format_args!("all are healthy"));
            }
        }
        panic!("the members do not recover: {}", self.faults());
    }

    /// Describes the remaining members that are not healthy.
    fn faults(&self) -> String {
        let ill = self
            .remaining()
            .into_iter()
            .filter(|it| !self.is_healthy(*it));
        let reports = ill.map(|member| {
            let failures = self.members.report(member, None).map(|it| it.failures);
            let mut report = self.cluster_report(member);
            report.meta.take();
            (member, failures, report)
        });
        format!("{:?}", Vec::from_iter(reports))
    }

    /// Waits until something holds. Panics after a minute.
    pub(super) fn await_that(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let end = self.members.now() + 60 * SECOND;
        while !holds(self) {
            assert!(
                self.members.now() < end,
                "a minute passes before {what}: {}",
                self.faults()
            );
            self.members.advance(300 * MILLISECOND);
        }
    }

    /// Repeats a request until it succeeds or gets the verdict `other`. Returns its last number.
    pub(super) fn insist(&mut self, intent: &Intent, other: Option<Verdict>) -> usize {
        self.await_that(&format!("{intent:?} succeeds"), |it| {
            let member = it.any_remaining();
            let number = it.ask(member, intent.clone());
            it.await_answer(number) || Some(it.record(number).verdict) == other
        });
        self.intents.len() - 1
    }
}
