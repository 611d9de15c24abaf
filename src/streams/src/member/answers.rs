//! What a member says about the groups that it leads, outside of their tasks.

use super::holdings::Holdings;
use crate::api::{ApiError, StepDown, StreamConfig, StreamInfo};
use crate::catalogue::{Cluster, Findings, Survey, placement};
use crate::interface::Usage;
use crate::links::Ping;
use crate::services::Account;
use crate::stream::refuse_if;
use crate::tasks::{Local, consumer_infos};

/// Returns the answer to a survey, and the PINGs that it must wait for.
pub(super) fn survey(
    cluster: &Cluster,
    holdings: &Holdings,
    survey: &Survey,
    local: &Local,
) -> (Findings, Vec<Ping>) {
    let mut findings = Findings::default();
    let Some(account) = local.accounts.find(&survey.account) else {
        return (findings, Vec::new());
    };
    let is_served = |id: &u64| holdings.serving_task(*id, local.groups).is_some();
    if survey.streams.is_empty() {
        let mut usage = Usage::default();
        account.add_resources(&mut usage);
        findings.api_requests = usage.api_requests;
        findings.api_errors = usage.api_errors;
        findings.holdings = cluster
            .catalogue()
            .live(account.name())
            .iter()
            .map(|it| it.id)
            .filter(is_served)
            .filter_map(|id| holdings.observe(id, local.groups))
            .collect();
    }
    let streams = account.streams();
    for entry in survey
        .streams
        .iter()
        .copied()
        .filter(is_served)
        .filter_map(|id| cluster.catalogue().get(id))
    {
        let Some(listed) = streams.get(&entry.config.name) else {
            continue;
        };
        let info = listed
            .summary
            .borrow()
            .clone()
            .into_info(&listed.config, &account);
        findings.infos.push((
            entry.id,
            StreamInfo {
                config: StreamConfig::default(),
                ..info
            },
        ));
        if let Some(update) = survey
            .update
            .as_ref()
            .filter(|it| it.consumer_limits != listed.config.consumer_limits)
        {
            let consumers =
                consumer_infos(local.tasks, &account, listed, "", usize::MAX).unwrap_or_default();
            findings.refusal = update
                .check_consumers(consumers.iter().map(|it| &it.config))
                .err();
        }
    }
    let links = account
        .links()
        .filter(|_| survey.confirms_subscriptions)
        .into_iter()
        .flat_map(|it| [it.files, it.control]);
    (
        findings,
        links.map(|it| local.services.links().ping(it)).collect(),
    )
}

/// Starts the stepdown of a stream, or of the catalogue, whose group has the id `catalogue`.
pub(super) fn step_down(
    cluster: &Cluster,
    catalogue: u64,
    account: &Account,
    request: &StepDown,
    local: &mut Local,
) -> Result<(), ApiError> {
    let mut id = catalogue;
    if let Some(name) = &request.stream {
        id = cluster
            .catalogue()
            .find(account.name(), name)
            .ok_or(ApiError::TEMPORARILY_UNAVAILABLE)?
            .id;
        if let Some(consumer) = &request.consumer {
            let first = account
                .streams()
                .get(name)
                .and_then(|it| consumer_infos(local.tasks, account, it, consumer, 1))
                .ok_or(ApiError::TEMPORARILY_UNAVAILABLE)?;
            refuse_if(
                first.iter().all(|it| it.name != *consumer),
                ApiError::CONSUMER_NOT_FOUND,
            )?;
        }
    }
    let Some(others) = local
        .groups
        .get(id)
        .map(|it| it.describe().replicas)
        .filter(|it| !it.is_empty())
    else {
        return Ok(());
    };
    let wish = &request.placement;
    let is_wanted = |name: &str| {
        (wish.preferred.is_empty() || wish.preferred == name)
            && cluster
                .catalogue()
                .members()
                .get(name)
                .is_some_and(|it| placement::check_match(cluster, it, wish).is_ok())
    };
    let mut candidates =
        Vec::from_iter(others.iter().map(|it| &it.name).filter(|it| is_wanted(it)));
    refuse_if(
        candidates.is_empty(),
        ApiError::no_peers("no other replica matches"),
    )?;
    candidates.sort_by_cached_key(|_| cluster.runtime().random());
    let mut has_begun = false;
    local.groups.change(id, |group| {
        has_begun = candidates.iter().any(|it| group.step_down(Some(it)));
    });
    refuse_if(
        !has_begun,
        ApiError::no_peers("no matching replica is current and healthy"),
    )
}
