//! Plots with chains of events over two or three shards, in which clients react to what they read.
//!
//! The chains come from a separate model of the lanes that explores all possible states. Here they
//! run many times on real engines, together with other traffic.

use super::PlotBuilder;
use crate::history::ConnKind;
use crate::scenario::{Action, ClientId, Trigger, publish, random_kind, sub, unsub};

/// Operation of a client in a [`Chain`] of reactions.
#[derive(Clone, Copy, Debug)]
enum Op {
    Sub(&'static str),
    Pub(&'static str),
    Unsub(&'static str),
    Ping,
}

use Op::{Ping, Pub, Sub, Unsub};

/// Kind of subscription used in a [`Chain`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Literal,
    Pattern,
    Group,
}

/// Pseudo-subject that represents a PONG.
const PONG: &str = "PONG";

/// Receive event: a client and the subject it received, or [`PONG`].
type Read = (char, &'static str);

/// Sequence of operations in which clients react to each other. Each client is identified by a
/// letter.
struct Chain {
    name: &'static str,
    /// Each client's shard, as an offset from a randomly chosen base shard.
    client_shards: &'static [(char, usize)],
    /// Subscriptions that exist when the chain starts.
    subs: &'static [(char, &'static str)],
    start: &'static [(char, &'static [Op])],
    /// Operations triggered when a client receives a given message or a PONG.
    react: &'static [(Read, &'static [(char, Op)])],
}

const CHAINS: &[Chain] = &[
    Chain {
        name: "sub-then-pub-two",
        client_shards: &[('x', 0), ('y', 1)],
        subs: &[('y', "bar")],
        start: &[('x', &[Sub("foo"), Pub("bar")])],
        react: &[(('y', "bar"), &[('y', Pub("foo"))])],
    },
    Chain {
        name: "sub-then-pub-three",
        client_shards: &[('x', 0), ('y', 1), ('z', 2)],
        subs: &[('y', "bar"), ('z', "tell")],
        start: &[('x', &[Sub("foo"), Pub("bar")])],
        react: &[
            (('y', "bar"), &[('y', Pub("tell"))]),
            (('z', "tell"), &[('z', Pub("foo"))]),
        ],
    },
    Chain {
        name: "sub-pong-other-publishes",
        client_shards: &[('x', 0), ('z', 1)],
        subs: &[],
        start: &[('x', &[Sub("foo"), Ping])],
        react: &[(('x', PONG), &[('z', Pub("foo"))])],
    },
    Chain {
        name: "pub-pong-then-unsub",
        client_shards: &[('p', 0), ('s', 1)],
        subs: &[('s', "foo")],
        start: &[('p', &[Pub("foo"), Ping])],
        react: &[(('p', PONG), &[('s', Unsub("foo")), ('s', Ping)])],
    },
    Chain {
        name: "pub-pong-then-sub",
        client_shards: &[('p', 0), ('s', 1), ('o', 1)],
        subs: &[('o', "foo")],
        start: &[('p', &[Pub("foo"), Ping])],
        react: &[(('p', PONG), &[('s', Sub("foo")), ('s', Ping)])],
    },
    Chain {
        name: "pub-pong-then-ping",
        client_shards: &[('p', 0), ('s', 1)],
        subs: &[('s', "foo")],
        start: &[('p', &[Pub("foo"), Ping])],
        react: &[(('p', PONG), &[('s', Ping)])],
    },
    Chain {
        name: "unsub-pong-then-pub",
        client_shards: &[('s', 0), ('p', 1)],
        subs: &[('s', "foo")],
        start: &[('s', &[Unsub("foo"), Ping])],
        react: &[(('s', PONG), &[('p', Pub("foo"))])],
    },
    Chain {
        name: "order-and-once",
        client_shards: &[('p', 0), ('a', 1), ('b', 2), ('l', 0)],
        subs: &[
            ('a', "m1"),
            ('a', "m2"),
            ('a', "m3"),
            ('b', "m1"),
            ('b', "m2"),
            ('b', "m3"),
            ('l', "m1"),
            ('l', "m2"),
            ('l', "m3"),
        ],
        start: &[('p', &[Pub("m1"), Pub("m2"), Pub("m3")])],
        react: &[],
    },
    Chain {
        name: "both-ways",
        client_shards: &[('a', 0), ('b', 1)],
        subs: &[('a', "a"), ('b', "b")],
        start: &[
            ('a', &[Pub("b"), Pub("b"), Pub("b"), Ping]),
            ('b', &[Pub("a"), Pub("a"), Pub("a"), Ping]),
        ],
        react: &[],
    },
    Chain {
        name: "churn-full-interest",
        client_shards: &[('x', 0), ('y', 1)],
        subs: &[('y', "go")],
        start: &[('x', &[Sub("a"), Unsub("a"), Sub("b"), Sub("a"), Pub("go")])],
        react: &[(('y', "go"), &[('y', Pub("a")), ('y', Pub("b"))])],
    },
    Chain {
        name: "three-with-noise",
        client_shards: &[('x', 0), ('n', 0), ('y', 1), ('f', 1), ('z', 2), ('g', 2)],
        subs: &[('y', "bar"), ('z', "tell"), ('g', "noise")],
        start: &[
            ('x', &[Sub("foo"), Pub("bar")]),
            ('n', &[Sub("q"), Unsub("q")]),
            ('f', &[Pub("noise"), Pub("noise")]),
        ],
        react: &[
            (('y', "bar"), &[('y', Pub("tell"))]),
            (('z', "tell"), &[('z', Pub("foo"))]),
        ],
    },
    Chain {
        name: "confirmed-then-unsub-noise",
        client_shards: &[('p', 0), ('n', 0), ('s', 1), ('f', 2), ('t', 1)],
        subs: &[('s', "foo"), ('t', "noise"), ('t', "foo")],
        start: &[
            ('p', &[Pub("foo"), Ping]),
            ('n', &[Pub("noise"), Sub("q")]),
            ('f', &[Pub("noise"), Pub("foo")]),
        ],
        react: &[(('p', PONG), &[('s', Unsub("foo")), ('s', Ping)])],
    },
    Chain {
        name: "message-then-unsub",
        client_shards: &[('p', 0), ('s', 1), ('t', 2)],
        subs: &[('s', "foo"), ('t', "foo")],
        start: &[('p', &[Pub("foo")])],
        react: &[(('t', "foo"), &[('s', Unsub("foo")), ('s', Ping)])],
    },
    Chain {
        name: "unsub-then-pub-three",
        client_shards: &[('x', 0), ('y', 1), ('z', 2)],
        subs: &[('x', "foo"), ('y', "bar"), ('z', "tell")],
        start: &[('x', &[Unsub("foo"), Pub("bar")])],
        react: &[
            (('y', "bar"), &[('y', Pub("tell"))]),
            (('z', "tell"), &[('z', Pub("foo"))]),
        ],
    },
];

impl PlotBuilder<'_> {
    /// Adds clients that publish as soon as a new subscription is confirmed. They share a shard, so
    /// their messages arrive while that shard is busy.
    pub(super) fn eager(&mut self) -> &'static str {
        let first = self.rng.below(self.shards);
        let kind = random_kind(self.rng);
        let x = self.scenario.add_client(
            first,
            ConnKind {
                no_echo: false,
                ..kind
            },
        );
        let mut all_clients = vec![x];
        for _ in 0..self.rng.between(2, 4) {
            let kind = random_kind(self.rng);
            all_clients.push(self.scenario.add_client((first + 1) % self.shards, kind));
        }
        self.wait_until_idle(&all_clients);
        for round in 1..self.rng.between(10, 40) {
            let wanted = self.name(&format!("foo.{round}"));
            let tag = u32::try_from(round).unwrap_or(0);
            self.push_action(x, sub(wanted.as_str()));
            self.push_action(x, Action::Ping(tag));
            let mut acts = Vec::new();
            for &z in &all_clients[1..] {
                acts.push((z, publish(self.rng, wanted.as_str())));
            }
            self.scenario.react(x, Trigger::Pong(tag), acts);
            self.push_action(x, Action::AwaitPongs);
            if round > 4 && self.rng.once_in(2) {
                self.push_action(x, unsub(self.name(&format!("foo.{}", round - 4))));
            }
            for &z in &all_clients[1..] {
                if self.rng.once_in(2) {
                    self.publish(z, "noise");
                }
            }
        }
        "eager"
    }

    /// Adds clients that repeat a random [`Chain`] of reactions.
    pub(super) fn chain(&mut self) -> &'static str {
        let chain = self.rng.pick(CHAINS);
        let first = self.rng.below(self.shards);
        let mut clients = Clients(Vec::new());
        for &(name, shard) in chain.client_shards {
            let mut kind = random_kind(self.rng);
            kind.no_echo = false;
            let shard = (first + shard) % self.shards;
            clients
                .0
                .push((name, self.scenario.add_client(shard, kind)));
        }
        let rounds = self.rng.between(4, 24);
        let is_same = self.rng.once_in(3);
        let forms = [Form::Literal, Form::Literal, Form::Pattern, Form::Group];
        let subjects = Subjects {
            prefix: self.prefix.clone(),
            is_same,
            form: *self.rng.pick(&forms),
        };
        for round in 0..if is_same { 1 } else { rounds } {
            for &(name, what) in chain.subs {
                self.push_action(clients.find(name), subjects.listen(name, what, round));
            }
        }
        let all_clients: Vec<ClientId> = clients.0.iter().map(|(_, client)| *client).collect();
        self.wait_until_idle(&all_clients);
        let pause = self.rng.below(3);
        // Additional messages keep the shards busy while the chain runs.
        let noise = *self.rng.pick(&[0, 0, 1, 3]);
        for round in 0..rounds {
            for &client in &all_clients {
                for _ in 0..self.rng.between(0, noise) {
                    let subject = self.name("n");
                    self.publish(client, &subject);
                }
            }
            self.add_round(chain, &clients, &subjects, round, pause);
        }
        chain.name
    }

    /// Adds one round of a [`Chain`]. `pause` selects what the clients wait for after starting the
    /// round: an idle simulation (0), a PONG (1) or nothing (2).
    fn add_round(
        &mut self,
        chain: &Chain,
        clients: &Clients,
        subjects: &Subjects,
        round: usize,
        pause: usize,
    ) {
        let tag = u32::try_from(round).unwrap_or(0) + 1;
        let act = |plot: &mut Self, who: char, op: Op| match op {
            Sub(name) => subjects.listen(who, name, round),
            Pub(name) => publish(plot.rng, subjects.subject(name, round)),
            Unsub(name) => unsub(subjects.stem(name, round)),
            Ping => Action::Ping(tag),
        };
        for &((name, what), then) in chain.react {
            let trigger = match what {
                PONG => Trigger::Pong(tag),
                _ => Trigger::Message(subjects.subject(what, round)),
            };
            let acts = then
                .iter()
                .map(|&(who, op)| (clients.find(who), act(self, who, op)))
                .collect();
            self.scenario.react(clients.find(name), trigger, acts);
        }
        for &(name, ops) in chain.start {
            let client = clients.find(name);
            for &op in ops {
                let act = act(self, name, op);
                self.push_action(client, act);
            }
            match pause {
                0 => self.push_action(client, Action::AwaitIdle),
                1 => {
                    self.push_action(client, Action::Ping(0));
                    self.push_action(client, Action::AwaitPongs);
                }
                _ => {}
            }
        }
        // If the rounds share their subjects, restore the subscriptions that this round has ended.
        if subjects.is_same && pause == 0 {
            for &(name, what) in chain.subs {
                if let Some(Unsub(_)) = unsubs(chain, name, what) {
                    let client = clients.find(name);
                    self.push_action(client, subjects.listen(name, what, round));
                    self.push_action(client, Action::Ping(0));
                    self.push_action(client, Action::AwaitPongs);
                }
            }
        }
    }
}

/// Maps the letters used in a [`Chain`] to client IDs.
struct Clients(Vec<(char, ClientId)>);

impl Clients {
    fn find(&self, name: char) -> ClientId {
        let found = self.0.iter().find(|(n, _)| *n == name);
        found.map_or(0, |(_, client)| *client)
    }
}

/// Subjects of the messages and subscriptions in a [`Chain`].
struct Subjects {
    prefix: String,
    /// Whether all rounds reuse the same subjects, which exercises repeated subscribing and
    /// unsubscribing.
    is_same: bool,
    /// Kind of subscription to create. Each kind is propagated between shards differently.
    form: Form,
}

impl Subjects {
    fn stem(&self, name: &str, round: usize) -> String {
        let prefix = &self.prefix;
        if self.is_same {
            format!("{prefix}.{name}")
        } else {
            format!("{prefix}.{name}.{round}")
        }
    }

    /// Returns the full subject for `name` in the given round.
    fn subject(&self, name: &str, round: usize) -> String {
        match self.form {
            Form::Pattern => self.stem(name, round) + ".x",
            _ => self.stem(name, round),
        }
    }

    /// Returns the action that subscribes client `who` to a subject.
    fn listen(&self, who: char, name: &str, round: usize) -> Action {
        Action::Sub {
            slot: self.stem(name, round),
            pattern: match self.form {
                Form::Pattern => self.stem(name, round) + ".*",
                _ => self.stem(name, round),
            },
            queue: (self.form == Form::Group).then(|| format!("{}.{who}.{name}", self.prefix)),
        }
    }
}

/// Returns the UNSUB that ends an initial subscription of the chain, or `None` if it never ends.
fn unsubs(chain: &Chain, client: char, subject: &str) -> Option<Op> {
    let is_it = |op: &Op| matches!(op, Unsub(s) if *s == subject);
    let started = chain
        .start
        .iter()
        .filter(|(who, _)| *who == client)
        .flat_map(|(_, ops)| ops.iter());
    let reacted = chain.react.iter().flat_map(|(_, acts)| acts.iter());
    let reacted = reacted.filter(|(who, _)| *who == client).map(|(_, op)| op);
    started.chain(reacted).copied().find(is_it)
}
