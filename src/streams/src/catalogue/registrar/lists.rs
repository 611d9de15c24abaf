//! The requests about all streams of an account.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::desk::Desk;
use crate::api::{LIST_PAGE, ListRequest, Page, Storage, StreamInfo};
use crate::catalogue::entry::Entry;
use crate::catalogue::messages::{Holding, Survey};
use crate::interface::Usage;

pub(super) fn names(desk: &Desk, request: &ListRequest) -> Value {
    request.names(
        desk.cluster()
            .catalogue()
            .live(desk.account().name())
            .iter()
            .map(|it| &*it.config),
    )
}

/// Returns a page of infos. The configurations are those of the catalogue, so they are committed.
pub(super) async fn infos(desk: &Desk, request: &ListRequest) -> Value {
    let all = desk.cluster().catalogue().live(desk.account().name());
    let mut offline = BTreeMap::new();
    let mut served = Vec::new();
    for entry in all.iter().filter(|it| request.selects(&it.config)) {
        match desk.cluster().roster().server(entry) {
            Some((
                _,
                Holding {
                    failure: Some(reason),
                    ..
                },
            )) => drop(offline.insert(&entry.config.name, reason.clone())),
            Some((member, _)) => served.push((entry, member.clone())),
            None if entry.doubt.is_some() => {
                offline.extend(entry.doubt_with_remedy().map(|it| (&entry.config.name, it)))
            }
            None if entry.holders.len() == 1 => {
                offline.insert(
                    &entry.config.name,
                    format!(
                        "its only replica is on {}: start that member, or delete it",
                        entry.holders[0]
                    ),
                );
            }
            None => drop(offline.insert(&entry.config.name, "it has no leader".to_owned())),
        }
    }
    let page = Page::new(served.len(), request.offset, LIST_PAGE);
    let served = &served[page.range()];
    let members = BTreeSet::from_iter(served.iter().map(|it| it.1.clone()));
    let survey = Survey {
        streams: served.iter().map(|it| it.0.id).collect(),
        ..Survey::default()
    };
    let findings = desk.survey(Vec::from_iter(members), survey).await;
    let mut found = BTreeMap::from_iter(findings.into_iter().flat_map(|it| it.infos));
    offline.extend(
        served
            .iter()
            .filter(|it| !found.contains_key(&it.0.id))
            .map(|it| (&it.0.config.name, "its leader does not answer".to_owned())),
    );
    let infos = served.iter().filter_map(|(entry, _)| {
        found.remove(&entry.id).map(|info| StreamInfo {
            config: entry.config.for_response(),
            ..info
        })
    });
    page.with_streams(infos, &offline)
}

/// Returns the answer to `INFO`.
pub(super) async fn usage(desk: &Desk) -> Value {
    let members = desk
        .cluster()
        .roster()
        .fellows()
        .map(|it| it.profile.name.clone())
        .collect();
    let mut total = Usage::default();
    let mut holdings = BTreeMap::new();
    for findings in desk.survey(members, Survey::default()).await {
        total.api_requests = total.api_requests.saturating_add(findings.api_requests);
        total.api_errors = total.api_errors.saturating_add(findings.api_errors);
        holdings.extend(findings.holdings.into_iter().map(|it| (it.id, it)));
    }
    let mut tiers = [Usage::default(); 5];
    let roster = desk.cluster().roster();
    for entry in desk.cluster().catalogue().live(desk.account().name()) {
        let holding = holdings
            .get(&entry.id)
            .or(roster.holdings(&entry).next().map(|it| it.1))
            .cloned()
            .unwrap_or_default();
        add(&mut total, &entry, &holding);
        add(&mut tiers[entry.config.replicas() - 1], &entry, &holding);
    }
    desk.account().info(&total, &tiers)
}

fn add(usage: &mut Usage, entry: &Entry, holding: &Holding) {
    let (used, reserved) = match entry.config.storage {
        Storage::File => (&mut usage.storage, &mut usage.reserved_storage),
        Storage::Memory => (&mut usage.memory, &mut usage.reserved_memory),
    };
    *used = used.saturating_add(holding.bytes.saturating_mul(entry.config.replicas() as u64));
    *reserved = reserved.saturating_add(entry.config.max_bytes.max(0) as u64);
    usage.streams += 1;
    usage.consumers = usage.consumers.saturating_add(holding.consumers);
}
