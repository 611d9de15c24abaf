//! What each connected member has said last. This includes the own member.
//!
//! Silence is counted in ticks, so that a process that was paused blames nobody.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::entry::Entry;
use super::messages::{Holding, Progress, Pulse};
use crate::interface::{Member, RouteView};
use crate::services::Handicap;

/// Ticks for which a pulse holds. They span two further ones.
const PULSE_TICKS: u32 = 25;

struct Word {
    pulse: Pulse,
    holdings: BTreeMap<u64, Holding>,
    /// The message that has exactly these holdings.
    report: Option<Bytes>,
    /// The holdings whose replicas are stranded, or ahead of their catalogue.
    astray: BTreeSet<u64>,
    ticks: u32,
}

/// The routes, and the members that are *present*: connected and recently heard.
pub(crate) struct Roster {
    own: Member,
    /// The state of the routes, once they have started.
    view: Option<RouteView>,
    words: BTreeMap<Member, Word>,
}

impl Roster {
    pub(super) fn new(own: Member) -> Self {
        Self {
            own,
            view: None,
            words: BTreeMap::new(),
        }
    }

    pub(crate) fn view(&self) -> Option<&RouteView> {
        self.view.as_ref()
    }

    pub(crate) fn set_view(&mut self, view: RouteView) {
        self.words
            .retain(|member, _| *member == self.own || view.members.contains(member));
        self.view = Some(view);
    }

    /// Returns the sorted names of this member and of those with channels.
    pub(crate) fn connected(&self) -> Vec<Member> {
        let mut all = Vec::from_iter(
            self.view
                .iter()
                .flat_map(|it| &it.members)
                .chain([&self.own])
                .cloned(),
        );
        all.sort();
        all
    }

    pub(super) fn tick(&mut self) {
        self.words.retain(|_, word| {
            word.ticks += 1;
            word.ticks < PULSE_TICKS
        });
    }

    pub(super) fn note_pulse(&mut self, member: Member, pulse: Pulse) {
        let old = self.words.remove(&member);
        if pulse.profile.name != member {
            return;
        }
        let word = match old.filter(|it| it.pulse.profile.run == pulse.profile.run) {
            Some(old) => Word {
                pulse,
                ticks: 0,
                ..old
            },
            None => Word {
                pulse,
                holdings: BTreeMap::new(),
                report: None,
                astray: BTreeSet::new(),
                ticks: 0,
            },
        };
        self.words.insert(member, word);
    }

    /// Returns whether a message only repeats all holdings of a member, as idle ones do.
    pub(crate) fn has_report(&self, member: &str, message: &Bytes) -> bool {
        self.words
            .get(member)
            .is_some_and(|it| it.report.as_ref() == Some(message))
    }

    /// Notes changed holdings, or all of them with the message that is their `report`.
    pub(crate) fn note_holdings(
        &mut self,
        member: &str,
        holdings: Vec<Holding>,
        report: Option<Bytes>,
    ) {
        if let Some(word) = self.words.get_mut(member) {
            if report.is_some() {
                word.holdings.clear();
                word.astray.clear();
            }
            word.report = report;
            for it in holdings {
                match it.config.is_some() || matches!(it.progress, Progress::Stranded(_)) {
                    true => word.astray.insert(it.id),
                    false => word.astray.remove(&it.id),
                };
                word.holdings.insert(it.id, it);
            }
        }
    }

    pub(crate) fn is_present(&self, member: &str) -> bool {
        self.words.contains_key(member)
    }

    /// Returns whether a member is present, and its disk will probably not make others wait.
    pub(super) fn is_prompt(&self, member: &str) -> bool {
        self.pulse(member)
            .is_some_and(|it| it.health.handicap() < Handicap::Stalled)
    }

    /// Returns the pulses in the order of the names.
    pub(crate) fn pulses(&self) -> impl Iterator<Item = &Pulse> {
        self.words.values().map(|it| &it.pulse)
    }

    /// Returns the pulses of the members that have the catalogue of this one.
    pub(crate) fn fellows(&self) -> impl Iterator<Item = &Pulse> {
        let own = self
            .pulse(&self.own)
            .map(|it| it.cluster)
            .filter(|it| *it != 0);
        self.pulses().filter(move |it| Some(it.cluster) == own)
    }

    /// Returns a member whose accounts with JetStream differ from those of this one.
    pub(crate) fn with_other_accounts(&self) -> Option<&Member> {
        let own = self.pulse(&self.own)?.accounts;
        Some(&self.fellows().find(|it| it.accounts != own)?.profile.name)
    }

    /// Returns a member whose JetStream domain differs from that of this one, and that domain.
    pub(crate) fn with_other_domain(&self) -> Option<(&Member, &str)> {
        let own = &self.pulse(&self.own)?.domain;
        let other = self.fellows().find(|it| it.domain != *own)?;
        Some((&other.profile.name, &other.domain))
    }

    pub(crate) fn pulse(&self, member: &str) -> Option<&Pulse> {
        Some(&self.words.get(member)?.pulse)
    }

    pub(crate) fn holding(&self, member: &str, id: u64) -> Option<&Holding> {
        self.words.get(member)?.holdings.get(&id)
    }

    /// Returns what the present holders have said about a stream.
    pub(crate) fn holdings<'a>(
        &'a self,
        entry: &'a Entry,
    ) -> impl Iterator<Item = (&'a Member, &'a Holding)> {
        entry
            .holders
            .iter()
            .filter_map(|it| Some((it, self.holding(it, entry.id)?)))
    }

    /// Returns the member that serves a stream. Of two, it is the one with more followers.
    pub(crate) fn server<'a>(&'a self, entry: &'a Entry) -> Option<(&'a Member, &'a Holding)> {
        let followers = |member: &Member| {
            self.holdings(entry)
                .filter(
                    |it| matches!(&it.1.progress, Progress::Following(leader) if leader == member),
                )
                .count()
        };
        self.holdings(entry)
            .filter(|it| matches!(it.1.progress, Progress::Serving(_)))
            .max_by_key(|it| followers(it.0))
    }

    /// Returns whether a present member serves a stream, or hears an absent one that may.
    pub(crate) fn is_led(&self, entry: &Entry) -> bool {
        self.holdings(entry).any(|(_, it)| self.shows_leader(it))
    }

    /// Returns whether a stream [is led](Self::is_led), and is not offline for a fault.
    pub(crate) fn answers_gets(&self, entry: &Entry) -> bool {
        self.holdings(entry)
            .any(|(_, it)| self.shows_leader(it) && !it.is_offline)
    }

    fn shows_leader(&self, holding: &Holding) -> bool {
        match &holding.progress {
            Progress::Serving(_) => true,
            Progress::Following(leader) => !self.is_present(leader),
            _ => false,
        }
    }

    /// Works like [`is_led`](Self::is_led) for the catalogue.
    pub(crate) fn is_catalogue_led(&self) -> bool {
        self.pulses().any(|it| {
            it.leader
                .as_ref()
                .is_some_and(|leader| *leader == it.profile.name || !self.is_present(leader))
        })
    }

    /// Returns the streams with a replica that is stranded, or ahead of its catalogue.
    pub(super) fn astray(&self) -> BTreeSet<u64> {
        self.words
            .values()
            .flat_map(|it| &it.astray)
            .copied()
            .collect()
    }

    /// Returns the holders of a stream that are not present.
    pub(crate) fn absent(&self, entry: &Entry) -> Vec<Member> {
        entry
            .holders
            .iter()
            .filter(|it| !self.is_present(it))
            .cloned()
            .collect()
    }
}
