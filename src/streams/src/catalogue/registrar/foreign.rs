//! Keeps the foreign entries current.
//!
//! A registrar reports each change before it answers the request. Since that can fail, the others
//! also compare checksums with it each second, and fetch the parts of its list that differ.

use std::collections::BTreeMap;
use std::rc::Rc;

use gnatsd_core::link::members::Presence;
use gnatsd_core::quote::Printable;
use serde_json::{Value, json};

use super::desk::{COURTESY_TIME, Desk};
use super::questions::{Answer, Listing, Question};
use crate::api::{ApiError, SECOND};
use crate::catalogue::entry::{ClusterProfile, ForeignKey, Item, Key, Stage};
use crate::catalogue::shared::Cluster;
use crate::interface::Nanos;
use crate::runtime::until;
use crate::services::{Caller, ForeignEntry};

/// Number of the parts of a list, each with its checksum.
const PARTS: usize = 64;

/// Bytes from which a listing gets no further part.
const LISTING_BYTES: usize = 1 << 20;

/// Time between two comparisons with a cluster.
const COMPARISON_PERIOD: Nanos = SECOND;

/// Longest wait for a listing, which can be large.
const LISTING_TIME: Nanos = 10 * SECOND;

fn hash(entry: &ForeignEntry) -> u32 {
    let account = crc32c::crc32c(entry.account.as_bytes());
    crc32c::crc32c_append(account, entry.config.name.as_bytes())
}

fn part(entry: &ForeignEntry) -> usize {
    hash(entry) as usize % PARTS
}

fn checksums(entries: &[Rc<ForeignEntry>]) -> Vec<u64> {
    let mut sums = vec![0_u64; PARTS];
    for entry in entries {
        let sum = &mut sums[part(entry)];
        *sum = sum.wrapping_add(entry.stamp ^ u64::from(hash(entry)) << 32);
    }
    sums
}

/// Returns what the catalogue has of another cluster.
fn entries_of(cluster: &Cluster, name: &str) -> Vec<Rc<ForeignEntry>> {
    let catalogue = cluster.catalogue();
    let all = catalogue.foreign().values();
    all.filter(|it| it.cluster == name).cloned().collect()
}

/// Returns what other clusters should have for a name: its stream, or else its reservation.
fn own_entry(desk: &Desk, account: &str, name: &str) -> Option<Rc<ForeignEntry>> {
    let stream = desk.cluster().catalogue().find(account, name);
    match stream.filter(|it| it.stage <= Stage::Live) {
        Some(it) => Some(it.as_foreign(&desk.cluster().name()).into()),
        None => (desk.reservations().all().into_iter())
            .find(|it| it.account == account && it.config.name == name),
    }
}

/// Returns all [own entries](own_entry).
fn own_entries(desk: &Desk) -> Vec<Rc<ForeignEntry>> {
    let own = desk.cluster().name();
    let catalogue = desk.cluster().catalogue();
    let streams = catalogue.entries().filter(|it| it.stage <= Stage::Live);
    let mut entries = Vec::from_iter(streams.map(|it| Rc::new(it.as_foreign(&own))));
    let is_first = |it: &Rc<ForeignEntry>| {
        own_entry(desk, &it.account, &it.config.name).is_some_and(|own| Rc::ptr_eq(&own, it))
    };
    entries.extend(desk.reservations().all().into_iter().filter(is_first));
    entries
}

/// Returns the members, and the parts of the list whose checksums differ from the `known` ones.
pub(super) async fn listing(desk: &Desk, known: &[u64]) -> Listing {
    let mut entries = own_entries(desk);
    if checksums(&entries) != known {
        // A deposed leader would take back what its successor has reported.
        desk.round().await;
        entries = own_entries(desk);
    }
    let catalogue = desk.cluster().catalogue();
    let members = catalogue.remaining();
    let mut listing = Listing {
        members: members
            .map(|it| (it.name.clone(), it.tags.clone()))
            .collect(),
        parts: BTreeMap::new(),
        is_complete: true,
    };
    let mut bytes = 0;
    let sums = checksums(&entries);
    for number in (0..PARTS).filter(|it| known.get(*it) != sums.get(*it)) {
        if bytes >= LISTING_BYTES {
            listing.is_complete = false;
            break;
        }
        let entries = Vec::from_iter(entries.iter().filter(|it| part(it) == number).cloned());
        bytes += serde_json::to_vec(&entries).map_or(0, |it| it.len());
        listing.parts.insert(number, entries);
    }
    listing
}

/// Commits what the cluster `from` has reported about a name.
pub(super) async fn note(desk: &Desk, from: &str, name: &str, entry: Option<Rc<ForeignEntry>>) {
    let cluster = desk.cluster();
    let key = ForeignKey {
        cluster: from.to_owned(),
        account: desk.account().name().to_owned(),
        name: name.to_owned(),
    };
    desk.reported().add(key.clone());
    let profile = cluster.catalogue().clusters().get(from).cloned();
    propose_profile(cluster, profile.unwrap_or_default(), entry.as_slice());
    match entry {
        Some(entry) => cluster.proposals().put(Item::Foreign(entry)),
        None => cluster.proposals().remove(Key::Foreign(key)),
    }
    desk.round().await;
}

/// Proposes the profile of a cluster that has these `entries`, unless the catalogue has it.
fn propose_profile(cluster: &Cluster, mut profile: ClusterProfile, entries: &[Rc<ForeignEntry>]) {
    let numbers = entries.iter().map(|it| it.number);
    profile.horizon = numbers.fold(profile.horizon, u64::max);
    if cluster.catalogue().clusters().get(&profile.name) != Some(&profile) {
        cluster.proposals().put(Item::Cluster(profile));
    }
}

/// Tells the present clusters what a name stands for now. Their clients can then use the stream, or
/// the name, as soon as the request is answered.
pub(super) async fn report_change(desk: &Desk, name: String) {
    let entry = own_entry(desk, desk.account().name(), &name);
    let others = desk.cluster().storing_clusters();
    (desk.ask_all(&others, Question::Changed(name, entry), COURTESY_TIME)).await;
}

/// Compares the foreign entries of a cluster with its list, and then pauses.
pub(super) async fn compare(desk: Desk, name: String) {
    let cluster = desk.cluster();
    let mut end = cluster.now() + COMPARISON_PERIOD;
    desk.reported().forget(&name);
    let question = Question::Listing(checksums(&entries_of(cluster, &name)));
    let answers = desk.ask_all([&name], question, LISTING_TIME).await;
    if let Some(Answer::Listing(listing)) = answers.into_values().next() {
        if !listing.is_complete {
            end = cluster.now();
        }
        propose_listing(&desk, &name, listing);
        if cluster.proposals().is_due() {
            desk.round().await;
        }
    }
    until(|| (end <= cluster.now()).then_some(())).await;
}

fn propose_listing(desk: &Desk, name: &str, listing: Listing) {
    let cluster = desk.cluster();
    let reported = desk.reported();
    let mut old = entries_of(cluster, name);
    let kept = Vec::from_iter(old.extract_if(.., |it| !listing.parts.contains_key(&part(it))));
    let mut old = BTreeMap::from_iter(old.into_iter().map(|it| (ForeignKey::of(&it), it)));
    let new = Vec::from_iter(listing.parts.into_values().flatten());
    for entry in &new {
        let key = ForeignKey::of(entry);
        if old.remove(&key).as_ref() != Some(entry) && !reported.contains(&key) {
            cluster.proposals().put(Item::Foreign(entry.clone()));
        }
    }
    for key in old.into_keys().filter(|it| !reported.contains(it)) {
        cluster.proposals().remove(Key::Foreign(key));
    }
    if listing.is_complete {
        let known = cluster.catalogue().clusters().get(name).cloned();
        let profile = ClusterProfile {
            name: name.to_owned(),
            members: listing.members,
            horizon: known.map_or(0, |it| it.horizon),
        };
        propose_profile(cluster, profile, &[kept, new].concat());
    }
}

fn propose_without_streams(cluster: &Cluster, name: String) {
    let known = cluster.catalogue().clusters().get(&name).cloned();
    cluster.proposals().put(Item::Cluster(ClusterProfile {
        name,
        members: BTreeMap::new(),
        // With the horizon, streams here can tell that the copies in that cluster are gone.
        horizon: known.map_or(0, |it| it.horizon),
    }));
}

/// Lists the new clusters that store no streams, so that no creation waits for them. One that has
/// stored streams keeps its profile, because its members may only be down.
pub(super) fn enrol(cluster: &Cluster) {
    for name in cluster.others_with(Presence::WithoutStreams) {
        if !cluster.catalogue().clusters().contains_key(&name) {
            propose_without_streams(cluster, name);
        }
    }
}

/// Forgets the streams of a cluster that is gone, and lets no creation wait for it.
pub(super) async fn remove_cluster(desk: &Desk, name: &str) -> Result<Value, ApiError> {
    let cluster = desk.cluster();
    if cluster.is_present(name) {
        return Err(ApiError::bad_request(
            "that cluster is connected, and has JetStream",
        ));
    }
    let entries = entries_of(cluster, name);
    log::warn!(
        "JetStream forgets the cluster {} with {} stream(s)",
        Printable(name.as_bytes()),
        entries.len()
    );
    for entry in entries {
        (cluster.proposals()).remove(Key::Foreign(ForeignKey::of(&entry)));
    }
    propose_without_streams(cluster, name.to_owned());
    desk.round().await;
    Ok(json!({ "success": true }))
}

/// Passes a request to another cluster, which answers the client.
pub(super) fn pass_on(desk: &Desk, caller: &Caller, to: &str) {
    let services = desk.cluster().services();
    let mut out = Vec::new();
    caller.message(to, &mut Vec::new()).publish(&mut out);
    services.links().send(services.api_link(), out);
}
