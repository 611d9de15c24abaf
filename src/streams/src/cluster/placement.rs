//! The choice of the members that hold a stream.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::entry::{Entry, Profile, Stage};
use super::shared::Cluster;
use crate::api::{ApiError, Placement, StreamConfig};
use crate::interface::Member;

/// The tag of a member that gets no new streams.
const EXCLUDED: &str = "!jetstream";

/// What a member holds. The bytes are those of one kind of storage.
#[derive(Clone, Copy, Default)]
struct Load {
    streams: u64,
    groups: u64,
    leaderships: u64,
    reserved: u64,
    used: u64,
}

fn loads(cluster: &Cluster, config: &StreamConfig) -> BTreeMap<Member, Load> {
    let roster = cluster.roster();
    let mut loads = BTreeMap::<_, Load>::new();
    for entry in cluster
        .catalogue()
        .entries()
        .filter(|it| it.stage <= Stage::Live)
    {
        let leader = roster
            .server(entry)
            .map(|it| it.0)
            .or(entry.holders.first());
        for holder in &entry.holders {
            let load = loads.entry(holder.clone()).or_default();
            load.streams += 1;
            load.groups += u64::from(entry.has_group);
            load.leaderships += u64::from(leader == Some(holder));
            if entry.config.storage == config.storage {
                load.reserved = load
                    .reserved
                    .saturating_add(entry.config.max_bytes.max(0) as u64);
                load.used = load
                    .used
                    .saturating_add(roster.holding(holder, entry.id).map_or(0, |it| it.bytes));
            }
        }
    }
    loads
}

fn has_tag(profile: &Profile, tag: &str) -> bool {
    profile.tags.iter().any(|it| it.eq_ignore_ascii_case(tag))
}

/// Checks that a member is among those that a placement selects. The error is a cause for 10005.
pub(crate) fn check_match(
    cluster: &Cluster,
    profile: &Profile,
    placement: &Placement,
) -> Result<(), String> {
    let is_unmet = |tag: &&String| {
        tag.strip_prefix('!')
            .map_or(!has_tag(profile, tag), |it| has_tag(profile, it))
    };
    match placement.tags.iter().find(is_unmet) {
        _ if !placement.cluster.is_empty()
            && !placement.cluster.eq_ignore_ascii_case(&cluster.name()) =>
        {
            Err("cluster not matched".to_owned())
        }
        Some(tag) => Err(format!("tags not matched ['{tag}']")),
        None => Ok(()),
    }
}

/// Checks that the holders of a stream can keep it with a new configuration.
pub(super) fn check_update(
    cluster: &Cluster,
    entry: &Entry,
    config: &StreamConfig,
) -> Result<(), ApiError> {
    let more = (config.max_bytes.max(0) - entry.config.max_bytes.max(0)).max(0) as u64;
    let loads = loads(cluster, config);
    for profile in cluster
        .catalogue()
        .members()
        .values()
        .filter(|it| entry.holders.contains(&it.name))
    {
        let must_move = config.placement != entry.config.placement
            && check_match(cluster, profile, &config.placement).is_err();
        if must_move || config.replicas() != entry.config.replicas() {
            return Err(ApiError::UNSUPPORTED_IN_CLUSTER);
        } else if more
            > profile.limits[config.storage as usize].saturating_sub(loads[&profile.name].reserved)
        {
            return Err(ApiError::exceeded(config.storage));
        }
    }
    Ok(())
}

/// Returns the holders for a new stream. The first one is present, and will lead it.
pub(super) fn choose(cluster: &Cluster, config: &StreamConfig) -> Result<Vec<Member>, ApiError> {
    let catalogue = cluster.catalogue();
    let roster = cluster.roster();
    let loads = loads(cluster, config);
    let load = |it: &Profile| loads.get(&it.name).copied().unwrap_or_default();
    let free = |it: &Profile| {
        it.limits[config.storage as usize].saturating_sub(load(it).reserved.max(load(it).used))
    };
    let is_away = |it: &Profile| {
        !roster
            .fellows()
            .any(|pulse| pulse.profile.name == it.name && !pulse.refuses_streams)
    };
    let count = config.replicas();
    let mut candidates = Vec::from_iter(catalogue.members().values());
    // Default limits differ by a few bytes, which must not send all streams to one member.
    let most = candidates.iter().map(|it| free(it)).max().unwrap_or(0);
    candidates.sort_by_key(|it| {
        (
            is_away(it),
            if count > 1 { load(it).groups } else { 0 },
            free(it) < most / 2,
            load(it).streams,
            Reverse(free(it)),
        )
    });

    let prefix = cluster
        .services()
        .options()
        .cluster
        .as_ref()
        .map(|it| it.unique_tag.to_lowercase());
    let prefix = prefix.filter(|it| {
        !it.is_empty()
            && !config
                .placement
                .tags
                .iter()
                .any(|tag| tag.to_lowercase().starts_with(it))
    });
    let mut zones = BTreeSet::new();
    let mut causes = BTreeSet::new();
    candidates.retain(|it| {
        let zone = |prefix| {
            it.tags
                .iter()
                .map(|tag| tag.to_lowercase())
                .find(|tag| tag.starts_with(prefix))
        };
        let cause = match check_match(cluster, it, &config.placement) {
            Err(cause) => cause,
            _ if has_tag(it, EXCLUDED) => "exclude tag set".to_owned(),
            _ if config.max_bytes.max(1) as u64 > free(it) => "insufficient storage".to_owned(),
            _ if count > 1
                && it
                    .max_groups
                    .is_some_and(|max| max > 0 && load(it).groups >= max) =>
            {
                "max_ha_assets reached".to_owned()
            }
            _ if prefix
                .as_ref()
                .is_some_and(|prefix| !zone(prefix).is_some_and(|it| zones.insert(it))) =>
            {
                "server tag not unique".to_owned()
            }
            Ok(()) => return true,
        };
        causes.insert(cause);
        false
    });
    candidates.truncate(count);
    if candidates.len() < count {
        causes.extend(causes.is_empty().then(|| "too few members".to_owned()));
        return Err(ApiError::no_peers(Vec::from_iter(causes).join(", ")));
    } else if 2 * candidates.iter().filter(|it| !is_away(it)).count() <= count {
        return Err(ApiError::no_peers("peer offline, stopping or full"));
    }
    candidates.sort_by_key(|it| (is_away(it), load(it).leaderships));
    Ok(candidates.iter().map(|it| it.name.clone()).collect())
}
