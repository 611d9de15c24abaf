//! The decision to found a cluster.
//!
//! All must agree, because members with emptied disks cannot know what an absent one has. A member
//! joins only one catalogue, and a catalogue serves only when all its founders vote in it. Two
//! catalogues with a common founder therefore never both serve.

use super::shared::Cluster;
use crate::interface::{Member, Mutant};

/// Ticks for which all must agree, so that members that start together found together.
const AGREEMENT_TICKS: u32 = 20;

/// The agreement of a member without a catalogue.
#[derive(Default)]
pub(crate) struct Founding {
    founders: Vec<Member>,
    ticks: u32,
}

impl Founding {
    /// Returns the members with which this one would found a cluster, or what it waits for.
    pub(crate) fn proposal(cluster: &Cluster) -> Result<Vec<Member>, String> {
        let roster = cluster.roster();
        let view = roster.view().ok_or("the start of the routes")?;
        let is_majority_enough = cluster.runtime().has_mutant(Mutant::FoundingByMajority)
            && view.down_routes.len() <= view.members.len();
        // A server without routes may only be the first of several.
        let options = cluster.services().options();
        let may_be_alone = (options.cluster.iter()).any(|it| it.has_gateways && it.has_routes);
        Err(if !view.foreign.is_empty() {
            format!(
                "the end of JetStream on the nats-server {}",
                view.foreign.join(", ")
            )
        } else if !view.conflicts.is_empty() {
            "the end of a conflict between servers".to_owned()
        } else if !view.down_routes.is_empty() && !is_majority_enough {
            format!("a server at {}", view.down_routes.join(", "))
        } else if !view.connecting.is_empty() {
            format!("further connections to {}", view.connecting.join(", "))
        } else if view.members.is_empty() && !may_be_alone {
            "a second server with JetStream".to_owned()
        } else {
            return Ok(roster.connected());
        })
    }

    /// Returns the founders if they all agree, or else what is missing.
    pub(crate) fn agreement(cluster: &Cluster) -> Result<Vec<Member>, String> {
        let founders = Self::proposal(cluster)?;
        let roster = cluster.roster();
        match founders
            .iter()
            .find(|it| roster.pulse(it).is_none_or(|it| it.founders != founders))
        {
            Some(member) => Err(format!(
                "{member}, which is not ready or sees other members"
            )),
            None => Ok(founders),
        }
    }

    /// Returns the founders if this member must now create the catalogue.
    pub(crate) fn tick(&mut self, cluster: &Cluster) -> Option<Vec<Member>> {
        let founders = Self::agreement(cluster).unwrap_or_default();
        self.ticks = if founders == self.founders {
            self.ticks.saturating_add(1)
        } else {
            0
        };
        self.founders = founders;
        (self.ticks >= AGREEMENT_TICKS && self.founders.first() == Some(cluster.own()))
            .then(|| self.founders.clone())
    }
}
