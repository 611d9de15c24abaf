//! Subject mappings with weighted destinations.

use std::collections::{BTreeMap, BTreeSet};

use super::pattern::is_clean;
use super::spec::MappingSpec;
use super::transform::Transform;

/// Sum of the weights that stands for all messages.
const ALL: usize = 100;

/// Destinations of a mapping that apply in the cluster of this server.
#[derive(Debug)]
pub(super) struct Mapping {
    /// Destinations with their weights in percent.
    destinations: Box<[(usize, Transform)]>,
    /// Whether the messages beyond the sum of the weights are dropped. Otherwise they keep their
    /// subject. As in nats-server, this applies if the source is one of the destinations.
    drops_rest: bool,
}

impl Mapping {
    /// Checks the destinations for all clusters, and keeps those for `cluster`.
    pub(super) fn new(spec: &MappingSpec, cluster: Option<&str>) -> Result<Self, String> {
        if !is_clean(spec.source.as_bytes()) {
            return Err("the source is not a valid subject".into());
        }
        let is_own = |name: Option<&str>| name.is_some() && name == cluster;
        let has_own = (spec.destinations.iter()).any(|d| is_own(d.cluster.as_deref()));
        let chosen = cluster.filter(|_| has_own);
        let (mut totals, mut seen) = (BTreeMap::new(), BTreeSet::new());
        let (mut destinations, mut drops_rest) = (Vec::new(), false);
        for destination in &spec.destinations {
            let (subject, scope) = (&destination.subject, destination.cluster.as_deref());
            if !seen.insert((scope, subject)) {
                return Err(format!("duplicate entry for {subject:?}"));
            }
            let weight = usize::from(destination.weight);
            let total = totals.entry(scope).or_insert(0);
            *total += weight;
            if *total > ALL {
                return Err("total weight needs to be <= 100".into());
            }
            let is_source = *subject == spec.source;
            let transform = match is_source {
                true => Transform::identity(),
                false => Transform::parse(&spec.source, subject)?,
            };
            if scope == chosen {
                destinations.push((weight, transform));
                drops_rest |= is_source;
            }
        }
        Ok(Mapping {
            destinations: destinations.into(),
            drops_rest,
        })
    }

    /// Implements [`Account::map`](super::Account::map) for a subject that matches the source.
    pub(super) fn apply(
        &self,
        subject: &[u8],
        mut random: impl FnMut(usize) -> usize,
        out: &mut Vec<u8>,
    ) {
        let mut drawn = match *self.destinations {
            [(ALL, _)] => 0,
            _ => random(ALL),
        };
        let chosen = self.destinations.iter().find(|(weight, _)| {
            let is_chosen = drawn < *weight;
            drawn = drawn.saturating_sub(*weight);
            is_chosen
        });
        let is_decided = match chosen {
            Some((_, transform)) => transform.apply(subject, random, out),
            None => self.drops_rest,
        };
        if !is_decided {
            out.extend_from_slice(subject);
        }
    }
}
