//! A cluster with its clients, and the checks at the end of their history.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::interface::Nanos;
use serde_json::json;

use super::clients::Clients;
use crate::cluster::{Cluster, GROUP};
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND};

/// `ack_wait` of the consumer `C`.
pub(super) const ACK_WAIT: Nanos = 2 * SECOND;

/// Time after which a healthy group without requests sleeps.
pub(super) const IDLE_TIME: Nanos = 4 * SECOND;

/// The state of one history.
pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) clients: Clients,
    /// The minority whose files may be damaged.
    pub(super) fragile: Vec<usize>,
    /// For each member, the duration by which its clock is ahead.
    pub(super) clock_errors: Vec<Nanos>,
}

/// Returns the place of a text in a file.
pub(super) fn find(file: &[u8], text: &str) -> Option<usize> {
    file.windows(text.len())
        .position(|it| it[0] == b'#' && it == text.as_bytes())
}

impl World {
    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        self.cluster.random.pick(items)
    }

    pub(super) fn any_member(&mut self) -> usize {
        self.cluster.random.index(self.cluster.machines.len())
    }

    /// Returns the leader in half of all cases, and else any member.
    pub(super) fn victim(&mut self) -> usize {
        let any = self.any_member();
        self.cluster
            .leader()
            .filter(|_| self.cluster.random.chance(50))
            .unwrap_or(any)
    }

    pub(super) fn pass(&mut self, duration: Nanos) {
        self.cluster.advance(duration);
        self.clients.collect(&mut self.cluster);
    }

    /// Sends a few requests to each member that believes that it leads, and stops in the middle of
    /// them.
    pub(super) fn burst(&mut self) {
        for _ in 0..self.pick(&[1, 2, 4, 8]) {
            for member in self.cluster.leaders() {
                self.clients.request(&mut self.cluster, member);
            }
            for _ in 0..self.pick(&[0, 5, 30]) {
                self.cluster.turn();
            }
        }
    }

    /// Lets the clients work for about a duration.
    pub(super) fn traffic(&mut self, duration: Nanos) {
        let end = self.cluster.now() + duration;
        while self.cluster.now() < end {
            self.burst();
            let pause = self.pick(&[1, 20, 400, 1500]) * MILLISECOND;
            self.pass(pause.min(end - self.cluster.now()));
        }
    }

    /// Publishes a message at each leader, `count` times with a pause.
    pub(super) fn flood(&mut self, count: usize, pause: Nanos) {
        for _ in 0..count {
            for member in self.cluster.leaders() {
                self.clients.publish(&mut self.cluster, member, 1);
            }
            self.pass(pause);
        }
    }

    /// Ends all faults.
    pub(super) fn mend(&mut self) {
        let cluster = &mut self.cluster;
        cluster.server(0).note(format_args!("all faults end"));
        cluster.ambush = None;
        cluster.network.cuts.clear();
        cluster.network.fault_percent = 0;
        for member in cluster.members() {
            cluster.machines[member].is_paused = false;
            cluster.machines[member].disk_busy_until = 0;
            let server = cluster.server(member);
            server.disk().revive();
            server.disk().set_capacity(None);
            server.disk().set_away(false);
            if self.clock_errors[member] != 0 {
                server.set_clock(-std::mem::take(&mut self.clock_errors[member]));
            }
            cluster.start(member);
        }
        // These members have no catalogue that would repeat an assignment until they can take it.
        let are_open = |all: &mut Cluster| {
            (all.machines.iter()).all(|it| !it.server.report().is_store_unreadable)
        };
        let has_healed = are_open(cluster) || cluster.run_until(60 * SECOND, are_open);
        assert!(has_healed, "a store stays unreadable");
    }

    /// Checks that the cluster recovers, that all replicas are equal, and that they have all that
    /// they must.
    pub(super) fn finish(&mut self) {
        self.mend();
        self.cluster.assign(self.cluster.members());
        self.cluster.await_health();
        self.flood(1, ACK_WAIT + SECOND);
        let copies = Vec::from_iter(self.cluster.members().map(|it| self.read_all(it)));
        let pull = Message::api(
            "CONSUMER.MSG.NEXT.S.C",
            &json!({"batch": 10_000, "no_wait": true}),
        );
        let delivered = self.ask_until_done(copies.len() - 1, &pull);
        let delivers = BTreeSet::from_iter(
            delivered
                .iter()
                .filter_map(|it| Some(it.delivery()?.sequence)),
        );
        let content = |copy: &BTreeMap<u64, Message>| {
            Vec::from_iter(
                copy.values()
                    .map(|it| (it.headers.clone(), it.payload.clone())),
            )
        };
        assert!(
            copies.iter().all(|it| content(it) == content(&copies[0])),
            "the replicas have different messages"
        );
        self.cluster.await_health();
        let digests = BTreeSet::from_iter(
            self.cluster
                .machines
                .iter()
                .map(|it| it.server.streams()?.replica_digest(GROUP)),
        );
        assert_eq!(digests.len(), 1, "the replicas have different states");
        if !self.cluster.watch.may_diverge {
            self.clients.audit(&copies[0], &delivers);
            self.check_erasures();
        }
    }

    /// Lets a member lead, and returns its answers to a request whose last answer is a status. A
    /// replica that meets damage resigns, so this can take several attempts.
    fn ask_until_done(&mut self, member: usize, request: &Message) -> Vec<Message> {
        for _ in 0..20 {
            self.cluster.elect(member);
            let mut answers = self
                .cluster
                .ask(member, request.clone(), |it| !it.status().is_empty());
            if answers.pop().is_some_and(|it| {
                ["204", "404"]
                    .iter()
                    .any(|code| it.status().starts_with(code))
            }) {
                return answers;
            }
            self.pass(ACK_WAIT);
        }
        panic!("m{member} does not answer {request:?}");
    }

    fn read_all(&mut self, member: usize) -> BTreeMap<u64, Message> {
        let get = Message::api(
            "DIRECT.GET.S",
            &json!({"seq": 1, "batch": 10_000, "next_by_subj": ">"}),
        );
        self.ask_until_done(member, &get)
            .into_iter()
            .map(|it| (it.number("Nats-Sequence").expect("a message"), it))
            .collect()
    }

    fn check_erasures(&mut self) {
        let tags = self.clients.erased_tags();
        for member in self
            .cluster
            .members()
            .filter(|it| !self.cluster.watch.harmed.contains(it))
        {
            for (path, file) in
                crate::keys::plain_files(self.cluster.machines[member].server.disk())
            {
                let kept = tags.iter().find(|tag| {
                    (path.contains(".replica") || path.ends_with("shared/log"))
                        && find(&file, tag).is_some()
                });
                assert_eq!(kept, None, "{path} of m{member} has an erased message");
            }
        }
    }
}
