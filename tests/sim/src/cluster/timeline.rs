//! Fills the plan of a cluster with the starts of its servers, rounds of faults and final checks.

use std::time::Duration;

use super::plan::{Damage, Event, HOSTS_MAX, HostId, Plan, Severity, Topology, pick_millis};
use super::traffic::Traffic;
use crate::rng::Rng;
use crate::scenario::Action;
use crate::world::Options;

/// Time for which the complete mesh is watched after the quiet time.
const WATCH_TIME: Duration = Duration::from_secs(35);

/// Returns the time without faults after which the mesh must be complete.
///
/// A dead route is closed within three PING intervals of at most 30 s. A member is reported again
/// after 30 s, and an address is dialled again after 30 s.
fn quiet_time(ping_interval: Duration) -> Duration {
    3 * ping_interval.min(Duration::from_secs(30)) + Duration::from_secs(60)
}

/// Plan of a cluster while its events are chosen.
struct Timeline {
    rng: Rng,
    plan: Plan,
    traffic: Traffic,
    /// Time of the last planned start of each host's server.
    started: [Duration; HOSTS_MAX],
    /// Time at which the last fault ends.
    faults_end: Duration,
}

/// Creates the plan of a cluster. Its events are sorted by time.
pub(super) fn create_plan(mut rng: Rng, options: &Options) -> Plan {
    let mut plan = match options.leaves {
        _ if options.gateways => Plan::with_gateways(&mut rng),
        true => Plan::with_leaves(&mut rng),
        false => Plan::new(&mut rng),
    };
    let mut timeline = Timeline {
        traffic: Traffic::new(rng.split(), &mut plan),
        rng,
        plan,
        started: [Duration::ZERO; HOSTS_MAX],
        faults_end: Duration::ZERO,
    };
    timeline.add_events();
    timeline.plan.events.sort_by_key(|(at, _)| *at);
    timeline.plan
}

impl Timeline {
    fn add_events(&mut self) {
        // Servers that start together dial each other at the same time.
        let delays = *self.rng.pick(&[&[0][..], &[0, 0, 1, 20, 300, 2_000]]);
        for host in 0..self.plan.hosts.len() {
            let at = pick_millis(&mut self.rng, delays);
            self.start(at, host, false);
        }
        let mut now = pick_millis(&mut self.rng, &[0, 100, 5_000, 5_000]);
        for _ in 0..self.rng.between(2, 4) {
            self.add_round(now);
            now += pick_millis(&mut self.rng, &[1, 30, 500, 3_000, 20_000]);
            if self.plan.severity == Severity::Mild {
                now = now.max(self.faults_end + Duration::from_secs(1));
            }
        }
        now = now.max(self.faults_end);
        if self.plan.severity == Severity::Severe && self.rng.once_in(4) {
            self.stop_for_good(now);
        }
        now = now.max(self.faults_end) + quiet_time(self.plan.ping_interval);
        self.plan.add(now, Event::CheckMesh);
        self.traffic.add_probes(&mut self.plan, now);
        if self.plan.has_several_sites() {
            for client in 0..self.plan.clients.len() {
                self.plan.add(
                    now + WATCH_TIME / 2,
                    Event::Act(client, vec![Action::Close]),
                );
            }
        }
        self.plan.add(now + WATCH_TIME, Event::CheckMesh);
    }

    /// Adds faults that begin in the middle of traffic, and more traffic while they last.
    fn add_round(&mut self, now: Duration) {
        if self.plan.has_gateways() && self.rng.once_in(2) {
            let (host, time) = (
                self.random_host(),
                pick_millis(&mut self.rng, &[5, 200, 1_500]),
            );
            self.plan.add(now, Event::DelayInterest(host, time));
            self.faults_end = self.faults_end.max(now + time);
        }
        self.traffic.add_round(&mut self.plan, now);
        let count = match self.plan.severity {
            Severity::Healthy => 0,
            Severity::Mild => 1,
            Severity::Severe => self.rng.between(1, 3),
        };
        for _ in 0..count {
            let at = now + Duration::from_micros(self.rng.below(400) as u64);
            let time = match self.plan.severity {
                Severity::Severe => self.add_severe_fault(at),
                _ => self.add_mild_fault(at),
            };
            self.faults_end = self.faults_end.max(at + time);
            if self.rng.once_in(2) {
                let later = *self.rng.pick(&[time / 2, time]);
                self.traffic.add_round(&mut self.plan, at + later);
            }
        }
    }

    fn random_host(&mut self) -> HostId {
        self.rng.below(self.plan.hosts.len())
    }

    /// Adds a fault that every route must survive. Returns how long it lasts.
    fn add_mild_fault(&mut self, at: Duration) -> Duration {
        let host = self.random_host();
        match self.rng.below(5) {
            0 => {
                let routes = self.plan.hosts[host].routes.clone();
                self.plan.add(at, Event::Reload(host, routes));
                Duration::ZERO
            }
            1 => self.partition(at, host, &[5, 200, 1_000]),
            _ => self.pause(at, host, &[5, 200, 2_500, 5_000]),
        }
    }

    /// Adds a fault of any kind. Returns how long it lasts.
    fn add_severe_fault(&mut self, at: Duration) -> Duration {
        const MILLIS: [u64; 6] = [5, 200, 2_500, 12_000, 40_000, 100_000];
        let host = self.random_host();
        match self.rng.below(10) {
            0..=1 => return self.partition(at, host, &MILLIS),
            2..=3 => return self.pause(at, host, &MILLIS),
            4..=5 => return self.restart(at, host),
            6 if !self.plan.has_several_sites() => {
                let routes = Topology::random(&mut self.rng).routes(self.plan.hosts.len());
                self.plan.add(at, Event::Reload(host, routes));
            }
            _ => self.break_link(at, host),
        }
        Duration::ZERO
    }

    fn break_link(&mut self, at: Duration, host: HostId) {
        let damage = *self.rng.pick(&[
            Damage::Reset,
            Damage::ResetOneEnd,
            Damage::HalfOpen,
            Damage::DeadOneWay,
            Damage::Dead,
        ]);
        self.plan.add(at, Event::Break(host, damage));
    }

    /// Separates `host` from one other host or from all, in one direction or in both.
    fn partition(&mut self, at: Duration, host: HostId, millis: &[u64]) -> Duration {
        let time = pick_millis(&mut self.rng, millis);
        let count = self.plan.hosts.len();
        let (one, is_isolated) = (self.rng.between(1, count - 1), self.rng.once_in(2));
        let directions = self.rng.pick(&[0..1, 1..2, 0..2, 0..2]).clone();
        for distance in (1..count).filter(|&distance| is_isolated || distance == one) {
            let other = (host + distance) % count;
            for &(from, to) in &[(host, other), (other, host)][directions.clone()] {
                self.plan.add(at, Event::Partition { from, to, time });
            }
        }
        time
    }

    fn pause(&mut self, at: Duration, host: HostId, millis: &[u64]) -> Duration {
        let time = pick_millis(&mut self.rng, millis);
        let shard = self.rng.between(0, self.plan.hosts[host].client_shards);
        let shard = self.rng.once_in(2).then_some(shard);
        self.plan.add(at, Event::Pause { host, shard, time });
        time
    }

    /// Kills a server and starts another one. Returns the time from `at` to that start.
    fn restart(&mut self, at: Duration, host: HostId) -> Duration {
        let crash = at.max(self.started[host]);
        self.crash(crash, host);
        let start = crash + pick_millis(&mut self.rng, &[0, 10, 700, 8_000, 60_000]);
        let moves = self.plan.has_host_names && self.rng.once_in(2);
        self.start(start, host, moves);
        start - at
    }

    /// Kills a server that never returns, often the seed. A route between two others then fails.
    fn stop_for_good(&mut self, at: Duration) {
        let host = self.rng.below(2) * self.random_host();
        self.crash(at, host);
        let later = at + pick_millis(&mut self.rng, &[0, 3_000]);
        let other = self.random_host();
        self.break_link(later, other);
        self.faults_end = self.faults_end.max(later);
    }

    fn crash(&mut self, at: Duration, host: HostId) {
        let is_silent = self.rng.once_in(2);
        self.plan.add(at, Event::Crash { host, is_silent });
        self.update_names(at, host);
    }

    fn start(&mut self, at: Duration, host: HostId, moves: bool) {
        self.started[host] = at;
        self.plan.add(at, Event::Start { host, moves });
        self.update_names(at, host);
        self.traffic.add_start(&mut self.plan, at, host);
    }

    /// Lets the names follow a change of `host`, which can take some time.
    fn update_names(&mut self, at: Duration, host: HostId) {
        let at = at + pick_millis(&mut self.rng, &[0, 0, 0, 400, 4_000]);
        self.plan.add(at, Event::UpdateNames(host));
        self.faults_end = self.faults_end.max(at);
    }
}
