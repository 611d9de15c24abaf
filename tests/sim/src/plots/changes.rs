//! Plot with options that change while messages are on their way.

use super::PlotBuilder;
use crate::history::ConnKind;
use crate::scenario::{Action, ClientId, Trigger, publish, random_kind, sub};

impl PlotBuilder<'_> {
    /// Adds subscribers whose permissions are revoked one subject at a time.
    ///
    /// Each revocation follows a publisher's PONG, so earlier messages must still arrive. Once a
    /// subscriber notices the revocation, other clients publish again. Those messages must not be
    /// delivered, and new connections must get the updated INFO.
    pub(super) fn revocations(&mut self) -> &'static str {
        self.scenario.has_permissions = true;
        if self.rng.once_in(3) {
            return self.refusals();
        }
        let mut add_clients = |most| -> Vec<ClientId> {
            let kinds = (0..self.rng.between(1, most)).map(|_| random_kind(self.rng));
            let kinds: Vec<_> = kinds.collect();
            kinds.into_iter().map(|kind| self.client(kind)).collect()
        };
        let (readers, writers) = (add_clients(4), add_clients(3));
        let kind = random_kind(self.rng);
        let newcomer = self.client(kind);
        let rounds = self.rng.between(2, 6);
        let subject = |plot: &Self, round: usize| plot.name(&format!("round{round}"));
        for round in 0..rounds {
            let subject = subject(self, round);
            for &reader in &readers {
                self.push_action(reader, sub(subject.as_str()));
            }
        }
        let all_clients = [&readers[..], &writers, &[newcomer]].concat();
        self.wait_until_idle(&all_clients);
        for round in 0..rounds {
            let subject = subject(self, round);
            for &writer in &writers {
                for _ in 0..self.rng.between(0, 5) {
                    self.publish(writer, &subject);
                }
            }
            let tag = u32::try_from(round).unwrap_or(0) + 1;
            self.publish(writers[0], &subject);
            self.push_action(writers[0], Action::Ping(tag));
            let revoke = vec![(writers[0], Action::Revoke(subject.clone()))];
            self.scenario.react(writers[0], Trigger::Pong(tag), revoke);
            for &reader in &readers {
                let mut acts = vec![(newcomer, Action::Close), (newcomer, Action::Connect)];
                for &client in writers.iter().chain([&reader]) {
                    acts.push((client, publish(self.rng, subject.as_str())));
                }
                let trigger = Trigger::Refused(subject.clone());
                self.scenario.react(reader, trigger, acts);
            }
            if self.rng.once_in(2) {
                self.push_action(writers[0], Action::AwaitPongs);
            }
        }
        "revocations"
    }

    /// Adds publishers whose permissions are revoked one subject at a time.
    ///
    /// Once one publisher notices a revocation, the others publish. Their messages must not be
    /// delivered, even though the subscriptions still exist.
    fn refusals(&mut self) -> &'static str {
        let mut add_clients = |most| -> Vec<ClientId> {
            let count = self.rng.between(2, most);
            let kinds = (0..count).map(|_| ConnKind {
                // There is no +OK for a refused message.
                verbose: false,
                ..random_kind(self.rng)
            });
            let kinds: Vec<_> = kinds.collect();
            kinds.into_iter().map(|kind| self.client(kind)).collect()
        };
        let (readers, writers) = (add_clients(3), add_clients(5));
        let rounds = self.rng.between(2, 6);
        let subject = |plot: &Self, round: usize| plot.name(&format!("refused{round}"));
        for round in 0..rounds {
            let subject = subject(self, round);
            for &reader in &readers {
                self.push_action(reader, sub(subject.as_str()));
            }
        }
        self.wait_until_idle(&[&readers[..], &writers].concat());
        for round in 0..rounds {
            let subject = subject(self, round);
            let tag = u32::try_from(round).unwrap_or(0) + 1;
            let first = writers[0];
            self.publish(first, &subject);
            self.push_action(first, Action::Ping(tag));
            let mut acts = vec![(first, Action::Forbid(subject.clone()))];
            for _ in 0..self.rng.between(1, 6) {
                acts.push((first, publish(self.rng, subject.as_str())));
                acts.push((first, Action::Ping(0)));
            }
            self.scenario.react(first, Trigger::Pong(tag), acts);
            for &writer in &writers {
                let others = writers.iter().filter(|other| **other != writer);
                let acts = others.map(|&other| (other, publish(self.rng, subject.as_str())));
                let (acts, trigger) = (acts.collect(), Trigger::Refused(subject.clone()));
                self.scenario.react(writer, trigger, acts);
            }
            self.push_action(first, Action::AwaitPongs);
        }
        "refusals"
    }
}
