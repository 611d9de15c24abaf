//! This member's replica of the catalogue, with the founding of the cluster and the pulse.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use gnatsd_core::link::members::ClusterId;
use gnatsd_core::quote::Printable;

use gnatsd_core::link::members::cluster_subject;

use super::advisories;
use super::blank::Blank;
use super::rescue::{Rescue, era_of};
use super::stop::Stop;
use super::takeover::Takeover;
use crate::api::{ClusterInfo, PeerInfo, short_hash, subjects};
use crate::catalogue::{Cluster, Entry, Founding, Inventory, Keeper, Message, Profile, Pulse};
use crate::consensus::Assignment;
use crate::files::{CATALOGUE_ACCOUNT, Directory};
use crate::go_format::GoStore;
use crate::interface::{LinkId, Member, Mutant, RouteCommand, Standing};
use crate::links::Address;
use crate::services::{Account, StreamName};
use crate::tasks::{Driver, Groups, Local};

/// Most streams that one pulse offers.
const OFFERS_MAX: usize = 64;

/// Most members of a cluster. Their group has a few more seats.
const MEMBERS_MAX: usize = 60;

/// Ticks after which an absent member no longer counts for the majority of the catalogue.
const ABSENT_TICKS: u32 = 3000;

/// This member's replica of the catalogue, which makes it a member of its cluster.
pub(super) struct CatalogueReplica {
    cluster: Rc<Cluster>,
    /// Id of the catalogue's group, or 0.
    id: u64,
    /// See [`Profile::run`].
    run: u64,
    /// Why the store cannot be used.
    fault: Option<String>,
    founding: Founding,
    rescue: Rescue,
    takeover: Takeover,
    /// It is `None` if the store had streams at the start.
    blank: Option<Blank>,
    stop: Stop,
    /// See [`Inventory::take_offers`].
    offers: Vec<(bool, Entry)>,
    /// Ticks since each member was present.
    absences: BTreeMap<Member, u32>,
    /// Whether the cluster has been rescued without this member.
    is_superseded: bool,
    is_fresh: bool,
    is_leaving: bool,
    /// The link that has the subscription to the API.
    listening_on: Option<LinkId>,
    /// The link with the subscription for the questions of other clusters.
    answering_on: Option<LinkId>,
    standing: Standing,
}

impl CatalogueReplica {
    pub(super) fn new(
        cluster: Rc<Cluster>,
        mut inventory: io::Result<Inventory>,
        local: &mut Local,
    ) -> Self {
        let is_empty = |it: &Inventory| it.directories.is_empty() && !it.go_store.is_used;
        let mut replica = Self {
            id: 0,
            blank: inventory.as_ref().is_ok_and(is_empty).then_some(Blank::NEW),
            stop: Stop::new(
                cluster.clone(),
                inventory.as_ref().is_ok_and(|it| it.has_stop_mark),
            ),
            run: cluster.runtime().random(),
            fault: inventory.as_ref().err().map(io::Error::to_string),
            founding: Founding::default(),
            rescue: Rescue::new(
                cluster.clone(),
                inventory.as_mut().ok().and_then(|it| it.consent.take()),
            ),
            takeover: Takeover::new(
                cluster.clone(),
                inventory
                    .as_ref()
                    .map(|it| it.go_store.clone())
                    .unwrap_or_default(),
            ),
            absences: BTreeMap::new(),
            is_superseded: false,
            offers: inventory
                .as_mut()
                .map(|it| it.take_offers(cluster.own()))
                .unwrap_or_default(),
            is_fresh: false,
            is_leaving: false,
            listening_on: None,
            answering_on: None,
            standing: Standing::default(),
            cluster,
        };
        match inventory {
            Ok(Inventory { cluster: 0, .. }) | Err(_) => {}
            Ok(inventory) => replica.open(inventory.cluster, &[], local),
        }
        replica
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

    pub(super) fn run(&self) -> u64 {
        self.run
    }

    pub(super) fn stop(&self) -> &Stop {
        &self.stop
    }

    pub(super) fn stop_mut(&mut self) -> &mut Stop {
        &mut self.stop
    }

    pub(super) fn rescue(&self) -> &Rescue {
        &self.rescue
    }

    pub(super) fn takeover(&self) -> &Takeover {
        &self.takeover
    }

    pub(super) fn takeover_mut(&mut self) -> &mut Takeover {
        &mut self.takeover
    }

    /// Advances a takeover. Returns all directories of the store after an import.
    pub(super) fn take_over(&mut self) -> Option<Vec<Directory>> {
        if self.id != 0 || self.fault.is_some() {
            return None;
        }
        let mut inventory = self.takeover.tick(self.run)?;
        self.offers = inventory.take_offers(self.cluster.own());
        Some(inventory.directories)
    }

    pub(super) fn note_reload(&mut self) {
        self.rescue.note_reload();
    }

    pub(super) fn is_superseded(&self) -> bool {
        self.is_superseded
    }

    /// Returns whether an operator has removed this member since its start.
    pub(super) fn is_removed(&self) -> bool {
        self.is_fresh && self.cluster.catalogue().is_removed(self.cluster.own())
    }

    /// Returns whether a stream may run here. A removed member keeps its replicas until they have
    /// moved.
    pub(super) fn may_hold(&self, entry: &Entry) -> bool {
        !self.is_superseded && (entry.has_group || !self.is_removed())
    }

    /// Returns whether the frame of a member for a group counts. In a rescue, the old catalogue and
    /// the lost members get no say.
    pub(super) fn admits(&self, member: &Member, group: u64) -> bool {
        self.rescue
            .leaving(self.id)
            .is_none_or(|it| group != self.id && it.survivors.contains(member))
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
            && !self.is_superseded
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
        self.takeover = Takeover::new(self.cluster.clone(), GoStore::default());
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
        // A process that only members in lame duck mode have met would outlive them as the only one
        // with their catalogue, and could then neither serve nor found a new cluster.
        let existing = self
            .cluster
            .roster()
            .pulses()
            .filter(|it| it.has_files && !it.is_leaving)
            .map(|it| it.cluster)
            .max();
        if self.id != 0 {
            self.tick_as_member(local);
        } else if let Some(id) = existing.filter(|_| self.takes_part() && self.takeover.may_join())
        {
            log::info!("JetStream joins the cluster {id:016x}");
            self.open(id, &[], local);
        } else if let Some(founders) = self
            .founding
            .tick(&self.cluster)
            .filter(|_| self.takeover.may_found())
        {
            self.open(
                ClusterId::draw(self.cluster.runtime().random()),
                &founders,
                local,
            );
            log::info!(
                "JetStream founds the cluster {:016x} with {}",
                self.id,
                Printable(founders.join(", ").as_bytes())
            );
        }
    }

    fn tick_as_member(&mut self, local: &mut Local) {
        if let Some(blank) = self.blank.as_mut().filter(|_| self.rescue.is_idle()) {
            if blank.tick(&self.cluster, self.id, local) {
                self.id = 0;
            }
            if self.id == 0 || blank.is_ending() {
                return;
            }
        }
        for name in self.cluster.catalogue().members().keys() {
            let ticks = self.absences.entry(name.clone()).or_default();
            *ticks = if self.cluster.roster().is_present(name) {
                0
            } else {
                ticks.saturating_add(1)
            };
        }
        if let Some(id) = self.rescue.tick(self.id, local) {
            // The new catalogue may pass earlier states.
            self.run = self.cluster.runtime().random();
            self.is_fresh = false;
            self.open(id, &[], local);
        }
        local.groups.change(self.id, |it| {
            if it.other_members().len() >= it.voters().len() {
                it.hurry()
            }
        });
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
            let is_ample = self
                .cluster
                .roster()
                .fellows()
                .filter(|it| it.has_vote)
                .count()
                >= 3;
            wanted.retain(|it| {
                !(catalogue.is_removed(it)
                    || is_ample && self.absences.get(it) >= Some(&ABSENT_TICKS))
            });
            // A removed member that runs stays until it has given up its streams.
            for pulse in self.cluster.roster().fellows() {
                if wanted.len() < MEMBERS_MAX && !pulse.profile.is_removed {
                    wanted.insert(pulse.profile.name.clone());
                }
            }
            let founders = catalogue.founders();
            let lacks_founder =
                founders.is_empty() || founders.iter().any(|it| !voters.contains(it));
            group.assign(Assignment {
                members: Vec::from_iter(wanted),
                era: self.rescue.own_era().unwrap_or(era_of(self.id)),
                is_rescuer: self.rescue.own_era().is_some(),
                // Two catalogues with a common founder could otherwise both serve.
                is_held: era_of(self.id) == 0 && lacks_founder,
                announces_commits: true,
                ..Assignment::default()
            });
        });
    }

    /// Follows the catalogue and the routes. Sends the pulse if it has changed or `is_due`.
    /// `strays` are the directories that belong to no stream of this member.
    pub(super) fn advance(
        &mut self,
        is_due: bool,
        strays: &BTreeMap<u64, Directory>,
        local: &mut Local,
    ) -> Option<RouteCommand> {
        let cluster = self.cluster.clone();
        let catalogue = cluster.catalogue();
        let profile = catalogue.members().get(cluster.own());
        if !self.is_fresh && profile.is_some_and(|it| it.run == self.run) {
            self.is_fresh = true;
            for (_, it) in self
                .offers
                .iter()
                .filter(|it| it.0 && catalogue.get(it.1.id).is_none())
            {
                log::error!(
                    "{} from the time as a single server is not served. A cluster takes \
                     such a stream only from a new member, and if its name and subjects are free",
                    StreamName::new(&it.account, &it.config.name)
                );
            }
        }
        self.is_superseded |= cluster.roster().view().is_some_and(|it| it.is_superseded);
        self.offers.retain(|it| strays.contains_key(&it.1.id));
        let is_rescue = self.is_fresh && self.rescue.consent().is_some();
        let offers = self.offers.iter().filter(|(is_new, it)| {
            (is_rescue || (*is_new && profile.is_none()))
                && catalogue.can_adopt(it, &local.account(&it.account))
        });
        let offers = offers.take(OFFERS_MAX).map(|it| it.1.clone()).collect();
        // While the survivors change their id, they must accept both.
        let hides_id = self.rescue.leaving(self.id).is_some()
            || (era_of(self.id) > 0 && cluster.runtime().has_mutant(Mutant::RescueKeepsId));
        let standing = Standing {
            cluster: if hides_id { 0 } else { self.id },
            has_streams: self.id != 0
                && (!strays.is_empty() || catalogue.entries().next().is_some()),
        };
        let command = (std::mem::replace(&mut self.standing, standing) != standing)
            .then_some(RouteCommand::Stand(standing));
        self.steer(local.groups);
        self.listen();

        let health = cluster.services().health().own();
        if health.is_ill() && local.groups.get(self.id).is_some_and(|it| it.reign() == 0) {
            // The keeper may wait for the disk, and cannot say that its reign has ended.
            cluster.proposals().set_reign(0);
        }
        let mut pulse = self.pulse(offers, local.groups);
        let last = cluster.roster().pulse(cluster.own()).cloned();
        pulse.time_of_day = last.as_ref().map_or(0, |it| it.time_of_day);
        if cluster.is_leader() && last.as_ref().is_none_or(|it| it.leader != pulse.leader) {
            log::info!("JetStream leads the catalogue of its cluster");
            advisories::advise_of_catalogue(&cluster, &self.describe(local.groups));
        }
        if is_due || last.as_ref() != Some(&pulse) {
            pulse.time_of_day = cluster.runtime().time_of_day();
            cluster.broadcast(&Message::Pulse(pulse.into()));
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

    /// Subscribes to the API while this member takes part. Other clusters rely on the subscription
    /// for their questions, so that exists only while this one can answer them.
    fn listen(&mut self) {
        let services = self.cluster.services();
        let link = self.takes_part().then(|| services.api_link());
        let for_clusters =
            link.filter(|_| services.has_gateways() && self.cluster.can_answer_clusters());
        let follow = |current, link, address, subject: &dyn Fn() -> String| {
            match (std::mem::replace(current, link), link) {
                (old, new) if old == new => {}
                (_, Some(new)) => services.links().subscribe(new, &subject(), "", address),
                (Some(old), None) => services.links().unsubscribe(old, address),
                (None, None) => {}
            };
        };
        let api = || subjects::ALL_OF_API.to_owned();
        follow(&mut self.listening_on, link, Address::API, &api);
        let own = || cluster_subject(&self.cluster.name());
        follow(
            &mut self.answering_on,
            for_clusters,
            Address::CLUSTERS,
            &own,
        );
    }

    fn pulse(&self, offers: Vec<Entry>, groups: &Groups) -> Pulse {
        let cluster = &self.cluster;
        let options = cluster.services().options();
        let own = options.cluster.clone().unwrap_or_default();
        let health = cluster.services().health().own();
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
                knows_deposits: true,
                knows_clusters: true,
                stop: self.stop.record(),
                is_removed: self.is_removed()
                    && !cluster
                        .catalogue()
                        .entries()
                        .any(|it| it.concerns(cluster.own())),
            },
            cluster: self.id,
            accounts: options
                .accounts
                .keys()
                .take_while(|_| !own.has_resolver)
                .fold(0, |sum, name| {
                    crc32fast::hash(name.as_bytes()).wrapping_add(sum)
                }),
            founders: Founding::proposal(cluster)
                .ok()
                .filter(|_| {
                    self.id == 0
                        && self.takes_part()
                        && !self.is_leaving
                        && self.takeover.may_found()
                })
                .unwrap_or_default(),
            leader: cluster.is_leader().then(|| cluster.own().clone()).or(heard),
            is_listening: self.listening_on.is_some() && !self.is_removed(),
            refuses_streams: self.is_leaving
                || self.is_removed()
                || cluster.services().is_disk_full()
                || !health.can_write(),
            health,
            time_of_day: 0,
            offers,
            is_fresh: self.is_fresh,
            has_files: groups.get(self.id).is_some_and(|it| it.last() > 0),
            has_vote: groups
                .get(self.id)
                .is_some_and(|it| it.voters().contains(cluster.own())),
            is_current: groups.get(self.id).is_some_and(|it| it.lag().is_none()),
            rescue: self.rescue.consent().cloned(),
            awaited_volumes: self.takeover.awaited(),
            is_importing: !self.takeover.may_found(),
            is_leaving: self.is_leaving,
            domain: options.domain.clone(),
        }
    }

    /// Describes the group of the catalogue. It names a leader only once that answers.
    pub(super) fn describe(&self, groups: &Groups) -> ClusterInfo {
        let mut info = groups
            .get(self.id)
            .map(|it| it.describe())
            .unwrap_or_default();
        for name in self
            .cluster
            .catalogue()
            .remaining()
            .map(|it| it.name.to_string())
        {
            if name != info.leader && info.replicas.iter().all(|it| it.name != name) {
                info.replicas.push(PeerInfo {
                    peer: short_hash(&name),
                    name,
                    offline: true,
                    ..PeerInfo::default()
                });
            }
        }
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
