//! Adds the clients of a cluster and their actions to its plan.

use std::time::Duration;

use super::plan::{Event, HostId, Plan};
use crate::history::{ConnKind, INBOX_PREFIX};
use crate::rng::Rng;
use crate::scenario::{self, Action, ClientId, publish, queue_sub, random_kind, sub, unsub};

/// Subjects of plain messages and requests.
const SUBJECTS: [&str; 4] = ["a.x", "a.y", "b.x", "b.y.z"];
/// Subjects of plain subscriptions.
const PATTERNS: [&str; 7] = ["a.x", "a.x", "a.y", "b.x", "b.y.z", "a.*", "b.>"];
/// Subject of the messages for the workers.
const WORK: &str = "work";
/// Queue groups of the workers.
const GROUPS: [&str; 2] = ["q", "r"];
/// Subject to which nobody subscribes.
const NOBODY: &str = "nobody";
/// Maximum number of subscriptions in a burst.
const BURST_MAX: usize = 12;

/// Chooses the actions of the clients of a cluster.
pub(super) struct Traffic {
    rng: Rng,
    /// For each host, its clients with random actions. The first one can receive a status 503.
    clients: Vec<Vec<ClientId>>,
    /// For each queue group in use, the worker that never leaves it.
    lasting_workers: Vec<ClientId>,
    /// Client that subscribes to all replies, which only some regions have.
    observer: Option<ClientId>,
    /// Length of the subjects in a burst of subscriptions, in bytes.
    burst_subject_len: usize,
}

fn add_client(plan: &mut Plan, host: HostId, shard: usize, kind: ConnKind) -> ClientId {
    let client = scenario::Plan {
        shard,
        kind: ConnKind {
            // Many shards have a small work budget.
            has_long_deliveries: true,
            ..kind
        },
        responds: true,
        ..scenario::Plan::default()
    };
    plan.clients.push((host, client));
    plan.clients.len() - 1
}

/// Lets a client connect if necessary and perform `actions`.
fn act(plan: &mut Plan, at: Duration, client: ClientId, actions: impl IntoIterator<Item = Action>) {
    let actions = [Action::Connect].into_iter().chain(actions);
    plan.add(at, Event::Act(client, actions.collect()));
}

fn request(rng: &mut Rng, subject: &str) -> Action {
    Action::Request {
        subject: subject.to_owned(),
        is_inbox_new: rng.once_in(2),
    }
}

impl Traffic {
    /// Adds a client for each shard to `plan`, another one for each host, and the lasting workers.
    pub(super) fn new(mut rng: Rng, plan: &mut Plan) -> Self {
        let mut clients = vec![Vec::new(); plan.hosts.len()];
        for (host, of_host) in clients.iter_mut().enumerate() {
            let shards = plan.hosts[host].client_shards;
            for at in 0..=shards {
                let mut kind = random_kind(&mut rng);
                kind.headers |= at == 0;
                of_host.push(add_client(plan, host, at % shards, kind));
            }
        }
        let mut lasting_workers = Vec::new();
        for _ in 0..rng.between(1, GROUPS.len()) {
            let host = rng.below(plan.hosts.len());
            let shard = rng.below(plan.hosts[host].client_shards);
            lasting_workers.push(add_client(plan, host, shard, random_kind(&mut rng)));
        }
        let has_observer = plan.has_gateways() && rng.once_in(4);
        Traffic {
            observer: has_observer.then(|| rng.pick(&clients)[0]),
            burst_subject_len: *rng.pick(&[10, 300, 1_500]),
            rng,
            clients,
            lasting_workers,
        }
    }

    fn random_client(&mut self) -> ClientId {
        let of_host = self.rng.pick(&self.clients);
        *self.rng.pick(of_host)
    }

    fn burst_subject(&self, number: usize) -> String {
        format!("{}.{number}", "c".repeat(self.burst_subject_len))
    }

    /// Adds the first subscriptions of the clients of a server that starts.
    pub(super) fn add_start(&mut self, plan: &mut Plan, at: Duration, host: HostId) {
        for (&worker, group) in self.lasting_workers.iter().zip(GROUPS) {
            if plan.clients[worker].0 == host {
                act(plan, at, worker, [queue_sub(group, WORK, group)]);
            }
        }
        if let Some(observer) = self.observer.filter(|&it| plan.clients[it].0 == host) {
            act(plan, at, observer, [sub(format!("{INBOX_PREFIX}>"))]);
        }
        let client = *self.rng.pick(&self.clients[host]);
        act(plan, at, client, [sub(*self.rng.pick(&PATTERNS))]);
    }

    /// Adds actions of several clients that run at the same time.
    pub(super) fn add_round(&mut self, plan: &mut Plan, at: Duration) {
        for _ in 0..self.rng.between(1, 2) {
            match self.rng.below(8) {
                0..=2 => self.add_mix(plan, at),
                3..=5 => self.add_workers(plan, at),
                6 => self.add_handover(plan, at),
                _ => self.add_burst(plan, at),
            }
        }
    }

    /// Adds random operations on a few subjects.
    fn add_mix(&mut self, plan: &mut Plan, at: Duration) {
        for _ in 0..self.rng.between(2, 4) {
            let client = self.random_client();
            let count = self.rng.between(2, 8);
            let actions: Vec<Action> = (0..count).map(|_| self.random_action()).collect();
            act(plan, at, client, actions);
        }
    }

    fn random_action(&mut self) -> Action {
        let rng = &mut self.rng;
        let (subject, pattern) = (*rng.pick(&SUBJECTS), *rng.pick(&PATTERNS));
        match rng.below(24) {
            0..=2 => sub(pattern),
            3..=6 => unsub(pattern),
            7 => Action::Unsub {
                slot: pattern.to_owned(),
                max: rng.between(1, 4),
            },
            8..=11 => request(rng, subject),
            12 => Action::Ping(0),
            13 => rng.pick(&[Action::Close, Action::Kill]).clone(),
            _ => publish(rng, subject),
        }
    }

    /// Adds workers that come and go while others publish to their queue groups.
    fn add_workers(&mut self, plan: &mut Plan, at: Duration) {
        for _ in 0..self.rng.between(1, 3) {
            let client = self.random_client();
            let group = *self.rng.pick(&GROUPS[..self.lasting_workers.len()]);
            let join = queue_sub(group, WORK, group);
            let slot = group.to_owned();
            let actions = match self.rng.below(8) {
                // A plain subscriber must not get a second copy of a message that is passed on.
                0 => vec![unsub(WORK), sub(WORK)],
                1..=2 => vec![unsub(group), join, Action::Unsub { slot, max: 2 }],
                3..=4 => vec![unsub(group), join],
                _ => vec![join, Action::Ping(0), Action::AwaitPongs, unsub(group)],
            };
            act(plan, at, client, actions);
        }
        for _ in 0..self.rng.between(1, 2) {
            let (client, mut actions) = (self.random_client(), Vec::new());
            for _ in 0..self.rng.between(3, 12) {
                match self.rng.below(6) {
                    0 => actions.push(request(&mut self.rng, WORK)),
                    1 => actions.extend([Action::Ping(0), Action::AwaitPongs]),
                    _ => actions.push(publish(&mut self.rng, WORK)),
                }
            }
            let delay = Duration::from_micros(*self.rng.pick(&[0, 100, 300]));
            act(plan, at + delay, client, actions);
        }
    }

    /// Moves a subscription between the clients of one server.
    fn add_handover(&mut self, plan: &mut Plan, at: Duration) {
        let pattern = *self.rng.pick(&PATTERNS);
        let of_host = self.rng.pick(&self.clients);
        let receiver = *self.rng.pick(of_host);
        for &client in of_host {
            let mut actions = vec![unsub(pattern), sub(pattern)];
            actions.extend((client != receiver).then(|| unsub(pattern)));
            act(plan, at, client, actions);
        }
    }

    /// Replaces many subscriptions at once, which fills lanes and sockets.
    fn add_burst(&mut self, plan: &mut Plan, at: Duration) {
        let client = self.random_client();
        let subjects = (0..self.rng.between(4, BURST_MAX)).map(|n| self.burst_subject(n));
        let actions = subjects.flat_map(|subject| [unsub(&*subject), sub(subject)]);
        act(plan, at, client, actions);
    }

    /// Adds requests from every server, which show whether it knows the interest of the others.
    pub(super) fn add_probes(&mut self, plan: &mut Plan, at: Duration) {
        for host in 0..self.clients.len() {
            let burst = [0; 2].map(|_| self.rng.below(BURST_MAX));
            let burst = burst.map(|number| self.burst_subject(number));
            let subjects = SUBJECTS.into_iter().chain([WORK, NOBODY]);
            let subjects = subjects.chain(burst.iter().map(String::as_str));
            let requests = subjects.map(|subject| request(&mut self.rng, subject));
            let actions: Vec<Action> = requests.chain([Action::Ping(0)]).collect();
            act(plan, at, self.clients[host][0], actions);
        }
    }
}
