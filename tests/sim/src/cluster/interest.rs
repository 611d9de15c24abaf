//! Checks that each server of a tree has exactly the interest that lies behind its connections.

use std::collections::BTreeSet;

use super::Cluster;
use super::network::End;
use super::promises::has_ended;
use super::regions::WRAPPING_TIME;
use super::rests::Rest;
use super::tree::DENIED;
use crate::history::{Fault, Finding};

/// Start of the subjects with which servers find loops.
const LOOP_PREFIX: &str = "$LDS.";

impl Cluster<'_> {
    /// Checks the interest at a rest at which all servers and all of their connections are settled.
    pub(super) fn check_interest(&mut self, rest: &Rest) {
        let mut findings = Vec::new();
        let mut loop_subjects = BTreeSet::new();
        for link in &self.network.links {
            for end in &link.ends {
                let server = &self.processes[end.process];
                let shared = server.shared.borrow();
                let Some(known) = shared.routes.interest.get(&end.socket) else {
                    continue;
                };
                if self.running[end.host] != Some(end.process) {
                    continue;
                }
                let known = known
                    .iter()
                    .map(|subject| str::from_utf8(subject).expect("ASCII"));
                let mut known: BTreeSet<&str> = known.collect();
                let for_loops = known.extract_if(.., |subject| subject.starts_with(LOOP_PREFIX));
                loop_subjects.extend(for_loops.map(str::to_owned));
                let wanted = self.subjects_behind(rest, link.id, end);
                let stale = known
                    .difference(&wanted)
                    .filter(|it| !self.may_be_wrapped(it))
                    .map(|it| (Fault::StaleInterest, "keeps", it));
                // Either end may apply a deny list.
                let missing = wanted.difference(&known).filter(|&&it| it != DENIED);
                for (fault, verb, subject) in
                    stale.chain(missing.map(|it| (Fault::Gap, "lacks", it)))
                {
                    let text = format!(
                        "connection {} {verb} {subject:.40} at {}",
                        end.socket, rest.tick
                    );
                    findings.push(server.finding(fault, &text));
                }
                self.tally.checked_interest += wanted.len() as u64;
            }
        }
        self.findings.append(&mut findings);
        if loop_subjects.len() > self.running.iter().flatten().count() {
            let text = format!("there are fewer servers than {loop_subjects:?}");
            let fault = Fault::StaleInterest;
            self.findings.push(Finding { fault, text });
        }
    }

    /// Returns whether `subject` is the reply subject of a request that may have just crossed a
    /// gateway. It then counts as interest of the requester's region.
    fn may_be_wrapped(&self, subject: &str) -> bool {
        let history = &self.history;
        let mut requests = history.msgs.iter();
        let request = requests.rfind(|msg| msg.reply.is_some_and(|it| history.name(it) == subject));
        request.is_some_and(|request| {
            let mut rests = self.rests.iter();
            let arrival = rests.find(|rest| rest.is_calm && rest.tick >= request.sent);
            self.plan.has_gateways() && arrival.is_none_or(|it| self.now < it.time + WRAPPING_TIME)
        })
    }

    /// Returns the subjects of the subscriptions that the server at `end` reaches through `link`.
    fn subjects_behind(&self, rest: &Rest, link: usize, end: &End) -> BTreeSet<&str> {
        let paths = (0..self.plan.hosts.len()).map(|host| self.plan.path(rest, end.host, host));
        let first_links = Vec::from_iter(paths.map(|path| path?.first().copied()));
        let subs = self.history.subs.iter().filter(|sub| {
            let host = self.processes[self.conn_processes[sub.conn]].host;
            first_links[host] == Some(link) && !has_ended(&self.history, sub, rest.tick)
        });
        subs.map(|sub| self.history.name(sub.pattern)).collect()
    }
}
