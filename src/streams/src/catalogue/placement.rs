//! The choice of the members that hold a stream.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::entry::{Entry, Profile, Stage};
use super::messages::Progress;
use super::shared::Cluster;
use crate::api::{ApiError, Placement, StreamConfig};
use crate::interface::Member;
use crate::services::Handicap;
use crate::stream::refuse_if;

/// The tag of a member that gets no new streams.
const EXCLUDED: &str = "!jetstream";

fn has_tag(tags: &[String], tag: &str) -> bool {
    tags.iter().any(|it| it.eq_ignore_ascii_case(tag))
}

/// Returns a tag of a placement that speaks against a member with these `tags`.
pub(super) fn unmet_tag<'a>(tags: &[String], placement: &'a Placement) -> Option<&'a String> {
    placement.tags.iter().find(|tag| {
        tag.strip_prefix('!')
            .map_or(!has_tag(tags, tag), |it| has_tag(tags, it))
    })
}

/// Checks that a member is among those that a placement selects. The error is a cause for 10005.
pub(crate) fn check_match(
    cluster: &Cluster,
    profile: &Profile,
    placement: &Placement,
) -> Result<(), String> {
    match unmet_tag(&profile.tags, placement) {
        _ if !placement.cluster.is_empty()
            && !placement.cluster.eq_ignore_ascii_case(&cluster.name()) =>
        {
            Err("cluster not matched".to_owned())
        }
        Some(tag) => Err(format!("tags not matched ['{tag}']")),
        None => Ok(()),
    }
}

/// What a member holds. It has bytes for each kind of storage.
#[derive(Clone, Copy, Default)]
struct Load {
    streams: u64,
    groups: u64,
    leaderships: u64,
    reserved: [u64; 2],
    used: [u64; 2],
}

/// The loads of all members at one moment.
pub(super) struct Placer<'a> {
    cluster: &'a Cluster,
    loads: BTreeMap<Member, Load>,
}

impl<'a> Placer<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Self {
        let mut placer = Self {
            cluster,
            loads: BTreeMap::new(),
        };
        for entry in cluster
            .catalogue()
            .entries()
            .filter(|it| it.stage <= Stage::Live)
        {
            entry.holders.iter().for_each(|it| placer.count(entry, it));
        }
        placer
    }

    fn bytes(&self, entry: &Entry) -> u64 {
        self.cluster
            .roster()
            .holdings(entry)
            .map(|it| it.1.bytes)
            .max()
            .unwrap_or(0)
    }

    fn count(&mut self, entry: &Entry, holder: &Member) {
        let bytes = self.bytes(entry);
        let storage = entry.config.storage as usize;
        let load = self.loads.entry(holder.clone()).or_default();
        load.streams += 1;
        load.groups += u64::from(entry.has_group);
        load.leaderships += u64::from(
            self.cluster
                .roster()
                .server(entry)
                .map(|it| it.0)
                .or(entry.holders.first())
                == Some(holder),
        );
        load.reserved[storage] =
            load.reserved[storage].saturating_add(entry.config.max_bytes.max(0) as u64);
        load.used[storage] = load.used[storage].saturating_add(bytes);
    }

    fn load(&self, member: &str) -> Load {
        self.loads.get(member).copied().unwrap_or_default()
    }

    fn is_away(&self, member: &Member) -> bool {
        !self
            .cluster
            .roster()
            .fellows()
            .any(|it| it.profile.name == *member && !it.refuses_streams)
    }

    /// Returns how much speaks against a further stream on a member.
    fn drawback(&self, member: &Member) -> (bool, Option<Handicap>) {
        let roster = self.cluster.roster();
        (
            self.is_away(member),
            roster.pulse(member).map(|it| it.health.handicap()),
        )
    }

    fn put_leader_first(&self, holders: &mut [Member]) {
        holders.sort_by_key(|it| (self.drawback(it), self.load(it).leaderships));
    }

    /// Returns other holders for a stream that has never served, if the needed ones are healthier.
    pub(super) fn replace_holders(&self, entry: &Entry) -> Option<Vec<Member>> {
        // The reservation of the entry itself can stand in the way of a new placement.
        let mut holders = self
            .place(&entry.config, 0)
            .unwrap_or_else(|_| entry.holders.clone());
        self.put_leader_first(&mut holders);
        // A new stream needs its first holder and a majority.
        let worst_needed = |holders: &[Member]| {
            let mut drawbacks = Vec::from_iter(holders.iter().map(|it| self.drawback(it)));
            drawbacks.sort_unstable();
            drawbacks[holders.len() / 2].max(self.drawback(&holders[0]))
        };
        (worst_needed(&holders) < worst_needed(&entry.holders)).then_some(holders)
    }

    /// Returns the holders for a new stream of this size. The first one is present, and will lead
    /// it.
    pub(super) fn place(&self, config: &StreamConfig, bytes: u64) -> Result<Vec<Member>, ApiError> {
        let mut holders = self.fill(config, Vec::new(), config.replicas(), bytes, |_| true)?;
        refuse_if(
            2 * holders.iter().filter(|it| !self.is_away(it)).count() <= holders.len(),
            ApiError::no_peers("peer offline, stopping or full"),
        )?;
        self.put_leader_first(&mut holders);
        Ok(holders)
    }

    /// Moves a stream to the `kept` members, and to so many present ones that it has `count`.
    pub(super) fn extend(
        &mut self,
        entry: &mut Entry,
        kept: Vec<Member>,
        count: usize,
    ) -> Result<(), ApiError> {
        let old = entry.wanted();
        let is_allowed =
            |it: &Member| !old.contains(it) && !entry.dropped.contains(it) && !self.is_away(it);
        let wanted = self.fill(&entry.config, kept, count, self.bytes(entry), is_allowed)?;
        wanted
            .iter()
            .filter(|it| !entry.holders.contains(it))
            .for_each(|it| self.count(entry, it));
        entry.move_to(&wanted);
        Ok(())
    }

    /// Lets the holders of a stream follow the change from its `old` configuration.
    pub(super) fn update(&mut self, entry: &mut Entry, old: &StreamConfig) -> Result<(), ApiError> {
        let cluster = self.cluster;
        let config = entry.config.clone();
        let catalogue = cluster.catalogue();
        let mut kept = entry.wanted();
        let is_matched = |it: &Member| {
            catalogue
                .members()
                .get(it)
                .is_some_and(|it| check_match(cluster, it, &config.placement).is_ok())
        };
        let is_move = config.placement != old.placement && !kept.iter().all(is_matched);
        let is_scaling = config.replicas() != old.replicas();
        refuse_if(is_move && is_scaling, ApiError::MOVE_AND_SCALE)?;
        kept.retain(|it| !is_move || is_matched(it));
        // A move can be taken back, which adds no holder.
        refuse_if(
            is_move && !entry.leaving.iter().all(is_matched),
            ApiError::MOVE_IN_PROGRESS,
        )?;
        kept.extend(
            entry
                .leaving
                .iter()
                .filter(|it| is_move && !catalogue.is_removed(it))
                .cloned(),
        );
        kept.sort_by_key(|it| {
            match cluster
                .roster()
                .holding(it, entry.id)
                .map(|it| &it.progress)
            {
                Some(Progress::Serving(_)) => 0,
                Some(Progress::Following(_)) => 1,
                _ => 2,
            }
        });
        kept.truncate(config.replicas());
        let storage = config.storage as usize;
        let more = (config.max_bytes.max(0) - old.max_bytes.max(0)).max(0) as u64;
        let lacks_room = |it: &Profile| {
            kept.contains(&it.name)
                && more > it.limits[storage].saturating_sub(self.load(&it.name).reserved[storage])
        };
        refuse_if(
            catalogue.remaining().any(lacks_room),
            ApiError::exceeded(config.storage),
        )?;
        if is_move || is_scaling {
            self.extend(entry, kept, config.replicas())?;
        }
        Ok(())
    }

    /// Moves an imported stream to members with its tags, because nats-server may have stopped
    /// during that move. Without such members, it stays.
    pub(super) fn follow_placement(&mut self, entry: &mut Entry) {
        let mut unplaced = StreamConfig::clone(&entry.config);
        unplaced.placement = Placement::default();
        let _ = self.update(entry, &unplaced);
    }

    /// Returns the start of the tag in which the holders must differ, unless the placement names
    /// it.
    fn unique_prefix(&self, config: &StreamConfig) -> Option<String> {
        let prefix = self
            .cluster
            .services()
            .options()
            .cluster
            .as_ref()?
            .unique_tag
            .to_lowercase();
        let is_named = |tag: &String| tag.to_lowercase().starts_with(&prefix);
        (!prefix.is_empty() && !config.placement.tags.iter().any(is_named)).then_some(prefix)
    }

    /// Adds the best allowed members to `holders`, until they are `count`.
    fn fill(
        &self,
        config: &StreamConfig,
        mut holders: Vec<Member>,
        count: usize,
        bytes: u64,
        is_allowed: impl Fn(&Member) -> bool,
    ) -> Result<Vec<Member>, ApiError> {
        let catalogue = self.cluster.catalogue();
        let storage = config.storage as usize;
        let load = |it: &Profile| self.load(&it.name);
        let free = |it: &Profile| {
            it.limits[storage]
                .saturating_sub(load(it).reserved[storage].max(load(it).used[storage]))
        };
        let (kept, mut others): (Vec<_>, Vec<_>) = catalogue
            .remaining()
            .partition(|it| holders.contains(&it.name));
        // Default limits differ by a few bytes, which must not send all streams to one member.
        let most = others.iter().map(|it| free(it)).max().unwrap_or(0);
        others.sort_by_key(|it| {
            (
                self.drawback(&it.name),
                if count > 1 { load(it).groups } else { 0 },
                free(it) < most / 2,
                load(it).streams,
                Reverse(free(it)),
            )
        });

        let prefix = self.unique_prefix(config);
        let zone = |it: &Profile| {
            it.tags
                .iter()
                .map(|tag| tag.to_lowercase())
                .find(|tag| prefix.iter().any(|it| tag.starts_with(it)))
        };
        let mut zones = BTreeSet::from_iter(kept.into_iter().filter_map(zone));
        let needed = bytes.max(config.max_bytes.max(0) as u64);
        let mut causes = BTreeSet::new();
        for it in others.into_iter().filter(|it| is_allowed(&it.name)) {
            let is_full = load(it).used[storage] >= it.limits[storage];
            let is_reached = |max| max > 0 && load(it).groups >= max;
            causes.insert(match check_match(self.cluster, it, &config.placement) {
                Err(cause) => cause,
                _ if has_tag(&it.tags, EXCLUDED) => "exclude tag set".to_owned(),
                _ if is_full || needed > free(it) => "insufficient storage".to_owned(),
                _ if count > 1 && it.max_groups.is_some_and(is_reached) => {
                    "max_ha_assets reached".to_owned()
                }
                _ if prefix.is_some() && !zone(it).is_some_and(|it| zones.insert(it)) => {
                    "server tag not unique".to_owned()
                }
                Ok(()) => {
                    holders.push(it.name.clone());
                    continue;
                }
            });
        }
        holders.truncate(count);
        if causes.is_empty() {
            causes.insert("too few running members".to_owned());
        }
        refuse_if(
            holders.len() < count,
            ApiError::no_peers(Vec::from_iter(causes).join(", ")),
        )?;
        Ok(holders)
    }
}
