//! The end of a replica of the catalogue that never got an entry, and that nobody can fill.
//!
//! A member with an empty store can join a cluster just before all others lose their stores. It has
//! confirmed nothing, so it may forget that cluster, and become what it was: a member with an empty
//! store. A new founding still needs the agreement of all.

use std::io;

use crate::catalogue::Cluster;
use crate::consensus::Dismissal;
use crate::files::{CATALOGUE_ACCOUNT, Directory};
use crate::runtime::Job;
use crate::tasks::Local;

/// Ticks for which no connected member must have the catalogue.
const ABANDONED_TICKS: u32 = 30;

/// How far the member is with a replica that may be abandoned.
pub(super) enum Blank {
    /// The replica has been empty and without a source for so many ticks.
    Waiting(u32),
    Ending,
    Deleting(Job<io::Result<()>>),
}

impl Blank {
    pub(super) const NEW: Self = Self::Waiting(0);

    /// Returns whether the replica is given up.
    pub(super) fn is_ending(&self) -> bool {
        !matches!(self, Self::Waiting(_))
    }

    /// Returns `true` once the replica of the catalogue `id` is deleted.
    pub(super) fn tick(&mut self, cluster: &Cluster, id: u64, local: &mut Local) -> bool {
        match self {
            Self::Waiting(ticks) => {
                let position = local.groups.get(id).and_then(|it| it.position());
                let is_abandoned = position.is_some_and(|it| it.index == 0)
                    && cluster.catalogue().last() == 0
                    && !cluster.roster().fellows().any(|it| it.has_files);
                *ticks = if is_abandoned { *ticks + 1 } else { 0 };
                if *ticks >= ABANDONED_TICKS {
                    log::warn!(
                        "JetStream leaves the cluster {id:016x}, whose files no connected member has"
                    );
                    local
                        .groups
                        .change(id, |it| it.dismiss(Dismissal::Unassigned));
                    *self = Self::Ending;
                }
            }
            Self::Ending
                if local
                    .groups
                    .find(id)
                    .is_some_and(|it| local.tasks.contains(it.0)) => {}
            Self::Ending => {
                local.groups.remove(id);
                let directory = Directory::of_replica(CATALOGUE_ACCOUNT, cluster.own(), id);
                *self = Self::Deleting(cluster.runtime().spawn(move |disk| directory.delete(disk)));
            }
            Self::Deleting(job) => match job.take() {
                None => {}
                Some(Err(_)) => *self = Self::Ending,
                Some(Ok(())) => {
                    *self = Self::NEW;
                    return true;
                }
            },
        }
        false
    }
}
