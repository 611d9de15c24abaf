//! The rescue of the catalogue, which an operator requests on one member.
//!
//! 1. That member proposes a [`Plan`], once all members but the lost ones are present.
//! 2. Each survivor stops working in the old catalogue, and syncs its [`Consent`].
//! 3. The one with the greatest position becomes the first voter, and renames its directory to the
//!    new id of the cluster. The others then do the same, and return as learners.
//! 4. The leader of the new catalogue rescues the streams.

use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;

use gnatsd_core::link::members::ClusterId;
use gnatsd_core::quote::Printable;

use crate::catalogue::{Cluster, Consent, Plan};
use crate::consensus::Dismissal;
use crate::files::rescue::{self, CONSENT, REQUEST};
use crate::files::{self, CATALOGUE_ACCOUNT, Directory};
use crate::interface::{Disk, Member};
use crate::runtime::Job;
use crate::tasks::{Groups, Local};

/// Ticks before a request is followed, in which a lost member may still connect.
const REQUEST_TICKS: u32 = 30;

/// What a job has done.
enum Done {
    Request(Option<Vec<Member>>),
    Consent(Option<Consent>),
    Renamed(u64),
}

/// Returns the first term of the catalogue with this id.
pub(super) fn era_of(cluster: u64) -> u64 {
    cluster >> 32 << 20
}

/// The part of this member in a rescue.
pub(super) struct Rescue {
    cluster: Rc<Cluster>,
    must_read_request: bool,
    /// The lost members in the operator's request.
    request: Option<Vec<Member>>,
    request_ticks: u32,
    /// The plan that this member follows.
    plan: Option<Plan>,
    consent: Option<Consent>,
    /// The era that the own replica of the old catalogue must begin as its first voter.
    own_era: Option<u64>,
    job: Option<Job<io::Result<Done>>>,
    /// The error of the last job.
    error: Option<String>,
}

impl Rescue {
    pub(super) fn new(cluster: Rc<Cluster>, consent: Option<Consent>) -> Self {
        Self {
            cluster,
            must_read_request: true,
            request: None,
            request_ticks: 0,
            plan: consent.as_ref().map(|it| it.plan.clone()),
            consent,
            own_era: None,
            job: None,
            error: None,
        }
    }

    pub(super) fn note_reload(&mut self) {
        self.must_read_request = true;
    }

    pub(super) fn consent(&self) -> Option<&Consent> {
        self.consent.as_ref()
    }

    /// Returns whether this member follows no plan, and no job can bring one.
    pub(super) fn is_idle(&self) -> bool {
        self.plan.is_none() && self.job.is_none()
    }

    pub(super) fn own_era(&self) -> Option<u64> {
        self.own_era
    }

    /// Returns the plan if this member is leaving the catalogue with this id.
    pub(super) fn leaving(&self, id: u64) -> Option<&Plan> {
        self.plan.as_ref().filter(|it| it.cluster > id)
    }

    /// Returns what a rescue waits for, if one is requested or runs.
    pub(super) fn wait(&self, id: u64, groups: &Groups) -> Option<String> {
        let mut needed = match (&self.request, &self.plan) {
            _ if self.error.is_some() => return self.error.clone(),
            (Some(lost), _) => Vec::from_iter(
                self.members(id, groups)
                    .into_iter()
                    .filter(|it| !lost.contains(it)),
            ),
            (None, plan) => plan.as_ref()?.survivors.clone(),
        };
        needed.retain(|it| !self.cluster.roster().is_present(it));
        Some(match needed.is_empty() {
            true => "it compares the replicas".to_owned(),
            false => format!(
                "it waits for {}, which must run or be named as lost",
                needed.join(", ")
            ),
        })
    }

    /// Returns all members that this one knows of.
    fn members(&self, id: u64, groups: &Groups) -> BTreeSet<Member> {
        let catalogue = self.cluster.catalogue();
        let mut all = BTreeSet::from_iter(
            groups
                .get(id)
                .map(|it| it.other_members())
                .unwrap_or_default(),
        );
        all.extend(catalogue.members().keys().cloned());
        all.retain(|it| !catalogue.is_removed(it));
        all.extend(
            self.cluster
                .roster()
                .pulses()
                .filter(|it| ClusterId(id).is_kin(it.cluster))
                .map(|it| it.profile.name.clone()),
        );
        all
    }

    fn spawn(&mut self, work: impl FnOnce(&dyn Disk) -> io::Result<Done> + Send + 'static) {
        self.job = Some(self.cluster.runtime().spawn(work));
    }

    /// Advances the rescue of the catalogue `id`. Returns the new id once the directory is renamed.
    pub(super) fn tick(&mut self, id: u64, local: &mut Local) -> Option<u64> {
        if let Some(job) = &self.job {
            let result = job.take()?;
            self.job = None;
            self.error = result.as_ref().err().map(io::Error::to_string);
            match result.ok()? {
                Done::Request(request) => {
                    self.request = request;
                    self.request_ticks = 0;
                }
                Done::Consent(consent) => {
                    self.plan = consent.as_ref().map(|it| it.plan.clone());
                    self.consent = consent;
                }
                Done::Renamed(id) => return Some(id),
            }
        }
        let plan = self
            .choose_plan(id, local.groups)
            .filter(|_| self.job.is_none())?;
        let Some(consent) = self.consent.as_ref().filter(|it| it.plan == plan) else {
            let consent = Consent {
                plan,
                position: local.groups.get(id)?.position()?,
            };
            self.request = None;
            self.spawn(|disk| {
                rescue::write(disk, CONSENT, Some(&consent))?;
                rescue::write(disk, REQUEST, None::<&()>).map(|()| Done::Consent(Some(consent)))
            });
            return None;
        };
        if plan.cluster > id {
            if self.may_switch(&consent.clone(), id, local.groups) {
                self.switch(id, plan.cluster, local);
            }
        } else if self.cluster.catalogue().rescued() >= plan.cluster {
            log::warn!("JetStream has completed the rescue of its cluster");
            self.spawn(|disk| {
                rescue::write(disk, CONSENT, None::<&()>).map(|()| Done::Consent(None))
            });
        }
        None
    }

    /// Follows the operator's request, or the plan of another member. The highest id wins.
    fn choose_plan(&mut self, id: u64, groups: &Groups) -> Option<Plan> {
        let highest = self.plan.as_ref().map_or(id, |it| it.cluster);
        let is_new = |it: &Plan| {
            it.cluster > highest
                && ClusterId(id).is_kin(it.cluster)
                && it.survivors.contains(self.cluster.own())
        };
        let heard = self
            .cluster
            .roster()
            .pulses()
            .filter_map(|it| Some(it.rescue.as_ref()?.plan.clone()))
            .find(is_new);
        self.request_ticks = self.request_ticks.saturating_add(1);
        // A replica that has stopped for its new name must start before a further plan.
        let is_loaded = groups.get(id).is_some_and(|it| it.position().is_some());
        if std::mem::take(&mut self.must_read_request) {
            self.spawn(|disk| rescue::read(disk, REQUEST).map(Done::Request));
        } else if is_loaded && let Some(plan) = heard.or_else(|| self.propose(id, highest, groups))
        {
            log::warn!(
                "JetStream rescues its cluster with {}. Messages and changes that only others had are lost",
                Printable(plan.survivors.join(", ").as_bytes())
            );
            self.plan = Some(plan);
        }
        self.plan.clone()
    }

    /// Turns the request into a plan if that is due. Drops a request that must not be followed.
    fn propose(&mut self, id: u64, highest: u64, groups: &Groups) -> Option<Plan> {
        let named = self
            .request
            .clone()
            .filter(|_| self.request_ticks >= REQUEST_TICKS)?;
        let cluster = self.cluster.clone();
        let roster = cluster.roster();
        let members = self.members(id, groups);
        let objection = named.iter().find_map(|name| match roster.pulse(name) {
            Some(pulse) if pulse.has_vote => {
                Some(format!("{name} is connected, and has its files"))
            }
            None if !members.contains(name) && !cluster.catalogue().is_removed(name) => {
                Some(format!("this member knows no {name}"))
            }
            _ => None,
        });
        let objection = objection.or(groups
            .get(id)?
            .position()?
            .index
            .eq(&0)
            .then(|| "this member has no catalogue. Ask one that has its files".to_owned()));
        // A further id could supersede the members that serve.
        let objection = objection.or(roster
            .view()
            .filter(|it| it.is_superseded)
            .map(|_| "the cluster was rescued without this member".to_owned()));
        if let Some(reason) = objection {
            log::error!(
                "JetStream drops the request for a rescue, because {}",
                Printable(reason.as_bytes())
            );
            self.spawn(|disk| {
                rescue::write(disk, REQUEST, None::<&()>).map(|()| Done::Request(None))
            });
            return None;
        }
        let (survivors, lost): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|it| roster.is_present(it));
        self.request
            .take_if(|_| lost.iter().all(|it| named.contains(it)))?;
        Some(Plan {
            cluster: ClusterId(highest).after_rescue(cluster.runtime().random()),
            survivors,
            lost,
        })
    }

    /// Returns whether the new catalogue has its first voter, and lets this replica become that if
    /// it must.
    fn may_switch(&mut self, own: &Consent, id: u64, groups: &Groups) -> bool {
        let roster = self.cluster.roster();
        let era = era_of(own.plan.cluster);
        let is_behind = |member: &Member| {
            roster
                .pulse(member)
                .and_then(|it| it.rescue.as_ref())
                .is_some_and(|it| it.plan == own.plan && it.position <= own.position)
        };
        let is_first = own.plan.survivors.iter().all(is_behind);
        if is_first {
            self.own_era = Some(era);
        }
        let has_begun = groups.get(id).is_none_or(|group| {
            group.view().dismissal.is_some() || (is_first && group.has_reached(era))
        });
        has_begun || roster.pulses().any(|it| it.cluster == own.plan.cluster)
    }

    /// Stops the replica of the catalogue, and then renames its directory.
    fn switch(&mut self, old: u64, new: u64, local: &mut Local) {
        if local
            .groups
            .find(old)
            .is_some_and(|it| local.tasks.contains(it.0))
        {
            return local
                .groups
                .change(old, |it| it.dismiss(Dismissal::Unassigned));
        }
        local.groups.remove(old);
        self.own_era = None;
        let [from, to] =
            [old, new].map(|id| Directory::of_replica(CATALOGUE_ACCOUNT, self.cluster.own(), id));
        self.spawn(move |disk| {
            files::replica::rename(disk, &from, &to).map(|()| Done::Renamed(new))
        });
    }
}
