//! The place of this member in its cluster: its replica of the catalogue, and its pulse.

use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;

use gnatsd_core::quote::Printable;

use super::answers;
use crate::api::{ClusterInfo, subjects};
use crate::cluster::{Cluster, Entry, Founding, Inventory, Keeper, Message, Profile, Pulse};
use crate::files::{CATALOGUE_ACCOUNT, Directory};
use crate::interface::{LinkId, Member, RouteCommand, Standing};
use crate::links::Address;
use crate::server::groups::Groups;
use crate::server::local::Local;
use crate::server::worker::Driver;
use crate::services::Account;

/// Most streams that one pulse offers.
const OFFERS_MAX: usize = 64;

/// Most members of a cluster. Their group has a few more seats.
const MEMBERS_MAX: usize = 60;

/// What this member is to its cluster.
pub(super) struct Seat {
    cluster: Rc<Cluster>,
    /// Id of the catalogue's group, or 0.
    id: u64,
    /// See [`Profile::run`].
    run: u64,
    /// Why the store cannot be used.
    fault: Option<String>,
    founding: Founding,
    offers: Vec<Entry>,
    is_fresh: bool,
    is_leaving: bool,
    /// The link that has the subscription to the API.
    listening_on: Option<LinkId>,
    standing: Standing,
}

impl Seat {
    pub(super) fn new(
        cluster: Rc<Cluster>,
        mut inventory: io::Result<Inventory>,
        local: &mut Local,
    ) -> Self {
        let mut seat = Self {
            id: 0,
            run: cluster.runtime().random(),
            fault: inventory.as_ref().err().map(io::Error::to_string),
            founding: Founding::default(),
            offers: inventory
                .as_mut()
                .map(|it| it.take_offers(cluster.own()))
                .unwrap_or_default(),
            is_fresh: false,
            is_leaving: false,
            listening_on: None,
            standing: Standing::default(),
            cluster,
        };
        match inventory {
            Ok(Inventory { cluster: 0, .. }) => {}
            Ok(inventory) => seat.open(inventory.cluster, &[], local),
            Err(error) => log::error!(
                "JetStream is unavailable until a restart: {}",
                Printable(error.to_string().as_bytes())
            ),
        }
        seat
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn fault(&self) -> Option<&String> {
        self.fault.as_ref()
    }

    /// Returns whether the catalogue is *fresh*: it has all that was committed before the start.
    pub(super) fn is_fresh(&self) -> bool {
        self.is_fresh
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    pub(super) fn leave(&mut self) {
        self.is_leaving = true;
    }

    /// Returns whether connected nats-servers answer in place of this member.
    pub(super) fn is_guest(&self) -> bool {
        !self.standing.has_streams
            && self
                .cluster
                .roster()
                .view()
                .is_some_and(|it| !it.foreign.is_empty())
    }

    /// Returns whether this member may answer requests, and join a catalogue.
    fn takes_part(&self) -> bool {
        self.fault.is_none()
            && !self.is_guest()
            && (self.is_fresh
                || self.standing.has_streams
                || self
                    .cluster
                    .roster()
                    .view()
                    .is_none_or(|it| it.conflicts.is_empty()))
    }

    /// Starts the replica of a catalogue. With `founders`, it is the first voter.
    fn open(&mut self, id: u64, founders: &[Member], local: &mut Local) {
        self.id = id;
        let account = Rc::new(Account::new(CATALOGUE_ACCOUNT, local.services.clone()));
        let definition = Keeper::definition(founders, self.cluster.runtime().time_of_day());
        let directory = Directory::of_replica(CATALOGUE_ACCOUNT, self.cluster.own(), id);
        local.spawn_replica(
            account,
            definition,
            directory,
            !founders.is_empty(),
            |replica, group| {
                Driver::Catalogue(Keeper::new(self.cluster.clone(), group, replica).into())
            },
        );
        self.steer(local.groups);
    }

    /// Joins or founds a catalogue if that is due.
    pub(super) fn tick(&mut self, local: &mut Local) {
        let existing = self
            .cluster
            .roster()
            .pulses()
            .map(|it| it.cluster)
            .find(|it| *it != 0);
        if self.id != 0 {
            local.groups.change(self.id, |it| {
                if it.other_members().len() >= it.voters().len() {
                    it.hurry()
                }
            });
        } else if let Some(id) = existing.filter(|_| self.takes_part()) {
            log::info!("JetStream joins the cluster {id:016x}");
            self.open(id, &[], local);
        } else if let Some(founders) = self.founding.tick(&self.cluster) {
            self.open(self.cluster.runtime().random().max(1), &founders, local);
            log::info!(
                "JetStream founds the cluster {:016x} with {}",
                self.id,
                Printable(founders.join(", ").as_bytes())
            );
        }
    }

    /// Tells the group of the catalogue which members it should have.
    fn steer(&self, groups: &mut Groups) {
        let catalogue = self.cluster.catalogue();
        groups.change(self.id, |group| {
            let voters = group.voters();
            // A catalogue that is still loading must not cost a voter its seat.
            let mut wanted = BTreeSet::from_iter(
                catalogue
                    .members()
                    .keys()
                    .chain(catalogue.founders())
                    .chain(&voters)
                    .cloned(),
            );
            for pulse in self.cluster.roster().fellows() {
                if wanted.len() < MEMBERS_MAX {
                    wanted.insert(pulse.profile.name.clone());
                }
            }
            group.assign(Vec::from_iter(wanted));
            let founders = catalogue.founders();
            group.condition().is_held =
                founders.is_empty() || founders.iter().any(|it| !voters.contains(it));
            group.condition().announces_commits = true;
        });
    }

    /// Follows the catalogue and the routes. Sends the pulse if it has changed or `is_due`.
    pub(super) fn run(
        &mut self,
        is_due: bool,
        has_holdings: bool,
        local: &mut Local,
    ) -> Option<RouteCommand> {
        let cluster = self.cluster.clone();
        let catalogue = cluster.catalogue();
        let profile = catalogue.members().get(cluster.own());
        self.is_fresh |= profile.is_some_and(|it| it.run == self.run);
        self.offers
            .retain(|it| profile.is_none() && catalogue.can_adopt(it, &local.account(&it.account)));
        let standing = Standing {
            cluster: self.id,
            has_streams: self.id != 0 && (has_holdings || catalogue.entries().next().is_some()),
        };
        let command = (std::mem::replace(&mut self.standing, standing) != standing)
            .then_some(RouteCommand::Stand(standing));
        self.steer(local.groups);
        self.listen();

        let pulse = self.pulse(local.groups);
        let last = cluster.roster().pulse(cluster.own()).cloned();
        if cluster.is_leader() && last.as_ref().is_none_or(|it| it.leader != pulse.leader) {
            log::info!("JetStream leads the catalogue of its cluster");
            answers::advise_of_catalogue(&cluster, &self.describe(local.groups));
        }
        if is_due || last.as_ref() != Some(&pulse) {
            cluster.broadcast(&Message::Pulse(pulse));
        }
        command
    }

    /// Wakes the keeper if the registrar has proposals.
    pub(super) fn start_round(&self, local: &mut Local) {
        if let Some((task, _)) = local
            .groups
            .find(self.id)
            .filter(|_| self.cluster.proposals().is_due())
        {
            local.tasks.wake(task);
        }
    }

    /// Subscribes to the API while this member takes part.
    fn listen(&mut self) {
        let services = self.cluster.services();
        let link = self.takes_part().then(|| services.api_link());
        match (std::mem::replace(&mut self.listening_on, link), link) {
            (old, Some(new)) if old != link => {
                services
                    .links()
                    .subscribe(new, subjects::ALL_OF_API, "", Address::API)
            }
            (Some(old), None) => services.links().unsubscribe(old, Address::API),
            _ => {}
        }
    }

    fn pulse(&self, groups: &Groups) -> Pulse {
        let cluster = &self.cluster;
        let options = cluster.services().options();
        let own = options.cluster.clone().unwrap_or_default();
        let heard = groups
            .get(self.id)
            .and_then(|it| it.heard_leader().cloned())
            .filter(|it| it != cluster.own());
        Pulse {
            profile: Profile {
                name: cluster.own().clone(),
                run: self.run,
                tags: own.tags,
                limits: [options.max_storage, options.max_memory],
                max_groups: own.max_ha_assets,
            },
            cluster: self.id,
            founders: Founding::proposal(cluster)
                .ok()
                .filter(|_| self.id == 0 && self.takes_part() && !self.is_leaving)
                .unwrap_or_default(),
            leader: cluster.is_leader().then(|| cluster.own().clone()).or(heard),
            is_listening: self.listening_on.is_some(),
            refuses_streams: self.is_leaving || cluster.services().is_disk_full(),
            offers: self.offers.iter().take(OFFERS_MAX).cloned().collect(),
        }
    }

    /// Describes the group of the catalogue. It names a leader only once that answers.
    pub(super) fn describe(&self, groups: &Groups) -> ClusterInfo {
        let mut info = groups
            .get(self.id)
            .map(|it| it.describe())
            .unwrap_or_default();
        let has_said_so = self
            .cluster
            .roster()
            .pulse(&info.leader)
            .is_some_and(|it| it.leader.as_ref() == Some(&it.profile.name));
        if !has_said_so && !self.cluster.is_leader() {
            info.leader.clear();
        }
        ClusterInfo {
            name: self.cluster.name(),
            ..info
        }
    }
}
