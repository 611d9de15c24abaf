//! The requests about all streams of an account.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::Value;

use super::desk::{COURTESY_TIME, Desk};
use super::questions::{Answer, Infos, Question, Usages};
use crate::api::{LIST_PAGE, ListRequest, Page, Storage, StreamConfig, StreamInfo};
use crate::catalogue::entry::Entry;
use crate::catalogue::messages::{Holding, Survey};
use crate::interface::{Member, Usage};
use crate::services::ForeignEntry;

/// A stream in the list of an account.
enum Listed {
    Own(Rc<Entry>),
    Foreign(Rc<ForeignEntry>),
}

impl Listed {
    fn config(&self) -> &StreamConfig {
        match self {
            Self::Own(it) => &it.config,
            Self::Foreign(it) => &it.config,
        }
    }
}

/// Returns the streams of all clusters in the order of their names.
fn all_streams(desk: &Desk) -> Vec<Listed> {
    let cluster = desk.cluster();
    let account = desk.account();
    let own = cluster.catalogue().live(account.name());
    let mut all = Vec::from_iter(own.into_iter().map(Listed::Own));
    let foreign = account.foreign();
    let names = foreign.names().filter(|it| desk.find(it).is_none());
    all.extend(names.filter_map(|it| cluster.find_foreign(account, it).map(Listed::Foreign)));
    all.sort_by(|a, b| a.config().name.cmp(&b.config().name));
    all
}

pub(super) fn names(desk: &Desk, request: &ListRequest) -> Value {
    request.names(all_streams(desk).iter().map(Listed::config))
}

/// Returns the member that serves a stream, or why it is offline.
fn find_server(desk: &Desk, entry: &Entry) -> Result<Member, String> {
    match (desk.cluster().roster().server(entry), &entry.holders[..]) {
        (Some((member, holding)), _) => holding.failure.clone().map_or(Ok(member.clone()), Err),
        (None, _) if entry.doubt.is_some() => Err(entry.doubt_with_remedy().unwrap_or_default()),
        (None, [only]) => Err(format!(
            "its only replica is on {only}: start that member, or delete it"
        )),
        (None, _) => Err("it has no leader".to_owned()),
    }
}

/// Asks the holders for the infos of streams in this cluster. The configurations are those of the
/// catalogue, so they are committed.
pub(super) async fn own_infos(desk: &Desk, names: &[String]) -> Infos {
    let mut infos = Infos::default();
    let mut served = Vec::new();
    let mut members = BTreeSet::new();
    for entry in names.iter().filter_map(|it| desk.find(it)) {
        match find_server(desk, &entry) {
            Ok(member) => {
                members.insert(member);
                served.push(entry);
            }
            Err(reason) => drop(infos.offline.insert(entry.config.name.clone(), reason)),
        }
    }
    let survey = Survey {
        streams: served.iter().map(|it| it.id).collect(),
        ..Survey::default()
    };
    let findings = desk.survey(Vec::from_iter(members), survey).await;
    let mut found = BTreeMap::from_iter(findings.into_iter().flat_map(|it| it.infos));
    infos.found.extend(served.iter().filter_map(|entry| {
        let config = entry.config.for_response();
        let info = found.remove(&entry.id)?;
        Some((config.name.clone(), StreamInfo { config, ..info }))
    }));
    infos
}

/// Returns a page of infos.
pub(super) async fn infos(desk: &Desk, request: &ListRequest) -> Value {
    let mut offline = BTreeMap::new();
    let mut served = all_streams(desk);
    served.retain(|it| {
        let fault = match it {
            _ if !request.selects(it.config()) => return false,
            Listed::Own(entry) => find_server(desk, entry).err(),
            Listed::Foreign(it) if desk.cluster().is_present(&it.cluster) => None,
            Listed::Foreign(it) => Some(format!("its cluster {} is away", it.cluster)),
        };
        let fault = fault.map(|reason| offline.insert(it.config().name.clone(), reason));
        fault.is_none()
    });
    let page = Page::new(served.len(), request.offset, LIST_PAGE);
    let served = &served[page.range()];
    let mut own = Vec::new();
    let mut foreign = BTreeMap::<_, Vec<_>>::new();
    for stream in served {
        let names = match stream {
            Listed::Own(_) => &mut own,
            Listed::Foreign(it) => foreign.entry(it.cluster.clone()).or_default(),
        };
        names.push(stream.config().name.clone());
    }
    let mut all = own_infos(desk, &own).await;
    let questions = foreign.into_iter().map(|it| (it.0, Question::Infos(it.1)));
    for answer in desk
        .ask(questions.collect(), COURTESY_TIME)
        .await
        .into_values()
    {
        if let Answer::Infos(infos) = answer {
            all.found.extend(infos.found);
            all.offline.extend(infos.offline);
        }
    }
    offline.append(&mut all.offline);
    for name in served.iter().map(|it| &it.config().name) {
        if !all.found.contains_key(name) && !offline.contains_key(name) {
            offline.insert(name.clone(), "its leader does not answer".to_owned());
        }
    }
    let offline = BTreeMap::from_iter(offline.iter().map(|it| (it.0, it.1.clone())));
    page.with_streams(all.found.into_values(), &offline)
}

/// Returns the answer to `INFO`. It lacks the clusters that are away.
pub(super) async fn usage(desk: &Desk) -> Value {
    let mut all = own_usage(desk).await;
    let others = desk.cluster().storing_clusters();
    for answer in desk
        .ask_all(&others, Question::Usage, COURTESY_TIME)
        .await
        .into_values()
    {
        if let Answer::Usage(more) = answer {
            all.total.add(&more.total);
            (all.tiers.iter_mut().zip(&more.tiers)).for_each(|(sum, it)| sum.add(it));
        }
    }
    desk.account().info(&all.total, &all.tiers)
}

pub(super) async fn own_usage(desk: &Desk) -> Usages {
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
    Usages { total, tiers }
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
