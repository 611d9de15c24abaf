//! The requests that take replicas from a member, or remove a member or the streams of an account.

use gnatsd_core::quote::Printable;
use serde_json::{Value, json};

use super::changes::{await_movable, refuse_doubt};
use super::desk::Desk;
use super::{absence, foreign};
use crate::api::{Advisory, ApiError, short_hash};
use crate::catalogue::entry::{Entry, Item, Profile, Stage};
use crate::catalogue::placement::Placer;
use crate::catalogue::remedy;
use crate::catalogue::shared::Cluster;
use crate::interface::Member;
use crate::services::{Ailment, StreamName};
use crate::stream::refuse_if;

pub(super) fn is_named(member: &str, name_or_id: &str) -> bool {
    member == name_or_id || short_hash(member) == name_or_id
}

/// Returns the member with a name or id, unless it is removed.
fn find_member(cluster: &Cluster, peer: &str) -> Result<Member, ApiError> {
    let catalogue = cluster.catalogue();
    let found = catalogue.remaining().find(|it| is_named(&it.name, peer));
    Ok(found.ok_or(ApiError::NOT_A_MEMBER)?.name.clone())
}

fn title(entry: &Entry) -> String {
    format!(
        "the stream {} of the account {}",
        entry.config.name, entry.account
    )
}

/// Fails if the only replica of a stream cannot begin a move, which writes to its disk.
fn check_only_replica(cluster: &Cluster, holder: &Member, entry: &Entry) -> Result<(), ApiError> {
    let roster = cluster.roster();
    let holding = roster.holding(holder, entry.id);
    if let Some(reason) = holding.and_then(|it| it.failure.as_ref()) {
        return Err(ApiError::stream_offline(reason));
    }
    match roster.pulse(holder).and_then(|it| it.health.ailment()) {
        Some(ailment @ (Ailment::Full | Ailment::Failing | Ailment::Hanging)) => {
            Err(ApiError::no_replacement(format!(
                "its only replica is on {holder}, and {}. Mend that first",
                ailment.describe()
            )))
        }
        Some(Ailment::Slow | Ailment::Clock) | None => Ok(()),
    }
}

/// Returns the entry that moves the replica on a member to another one.
fn replace(
    cluster: &Cluster,
    placer: &mut Placer,
    old: &Entry,
    member: &Member,
) -> Result<Entry, ApiError> {
    // The last voter of two goes on once the other one is no longer wanted.
    if old.holders.len() != 2 || cluster.roster().absent(old) != [member.clone()] {
        absence::check_majority(cluster, old)?;
    }
    if let [only] = &old.holders[..] {
        check_only_replica(cluster, only, old)?;
    }
    let mut kept = old.wanted();
    kept.retain(|it| it != member);
    let count = kept.len() + 1;
    let mut new = old.clone();
    placer
        .extend(&mut new, kept, count)
        .map_err(ApiError::no_replacement)?;
    Ok(new)
}

/// Handles `STREAM.PEER.REMOVE` and `STREAM.PEER.EVACUATE`. Both add the new replica first.
pub(super) async fn remove_replica(
    desk: &Desk,
    stream: &str,
    peer: &str,
) -> Result<Value, ApiError> {
    let cluster = desk.cluster();
    let old = await_movable(desk, stream).await?;
    refuse_doubt(desk, stream)?;
    let member = old.wanted().into_iter().find(|it| is_named(it, peer));
    let member = member.ok_or(ApiError::NOT_A_HOLDER)?;
    let new = replace(cluster, &mut Placer::new(cluster), &old, &member)?;
    desk.commit(new).await;
    Ok(json!({ "success": true }))
}

/// The outcome of an attempt to move streams away from a member.
#[derive(Default)]
struct Evacuation {
    moves: Vec<Entry>,
    /// Why each of the other streams stays.
    obstacles: Vec<String>,
}

impl Evacuation {
    /// Plans the moves of the selected streams, once a quiet catalogue creates none on the member.
    async fn plan(
        desk: &Desk,
        member: &Member,
        is_selected: impl Fn(&Entry) -> bool,
    ) -> Result<Self, ApiError> {
        let cluster = desk.cluster();
        let is_affected = |it: &Entry| it.wanted().contains(member) && is_selected(it);
        desk.wait(|| {
            let unsettled = cluster.catalogue().unsettled();
            let is_starting = unsettled
                .iter()
                .any(|it| it.stage < Stage::Live && is_affected(it));
            (!is_starting && cluster.proposals().is_quiet()).then_some(Ok(()))
        })
        .await?;
        let mut placer = Placer::new(cluster);
        let mut plan = Self::default();
        let catalogue = cluster.catalogue();
        for old in catalogue
            .entries()
            .filter(|it| it.stage == Stage::Live && is_affected(it))
        {
            let result = match old.doubt_with_remedy() {
                Some(doubt) => Err(ApiError::stream_offline(doubt)),
                None => replace(cluster, &mut placer, old, member),
            };
            match result {
                Ok(new) => plan.moves.push(new),
                Err(error) => plan.obstacles.push(format!("{} ({error})", title(old))),
            }
        }
        Ok(plan)
    }

    /// Fails if a stream stays.
    fn check(&self, member: &Member, consequence: &str) -> Result<(), ApiError> {
        self.obstacles.first().map_or(Ok(()), |first| {
            Err(ApiError::no_replacement(format!(
                "{} stream(s) cannot leave {member}, such as {first}. {consequence}",
                self.obstacles.len()
            )))
        })
    }

    fn propose(self, cluster: &Cluster) {
        for entry in self.moves {
            cluster.proposals().put(Item::Stream(entry));
        }
    }
}

/// Moves all replicas away from a member, which stays in the cluster.
pub(super) async fn evacuate_member(desk: &Desk, peer: &str) -> Result<Value, ApiError> {
    let member = find_member(desk.cluster(), peer)?;
    let plan = Evacuation::plan(desk, &member, |_| true).await?;
    let count = plan.moves.len();
    let result = plan.check(&member, &format!("{count} other(s) move"));
    log::info!(
        "JetStream moves {count} stream(s) away from {}",
        Printable(member.as_bytes())
    );
    plan.propose(desk.cluster());
    desk.round().await;
    result.map(|()| json!({ "success": true }))
}

/// Proposes that a member is removed, and that its groups move. The catalogue must be quiet.
pub(super) fn propose_removal(cluster: &Cluster, member: &Member) {
    let catalogue = cluster.catalogue();
    let known = catalogue.members().get(member).cloned().unwrap_or_default();
    cluster.proposals().put(Item::Member(Profile {
        name: member.clone(),
        is_removed: true,
        ..known
    }));
    let name = Printable(member.as_bytes());
    log::warn!("JetStream removes the member {name}");
    let is_absent = !cluster.roster().is_present(member);
    for entry in catalogue
        .entries()
        .filter(|it| is_absent && it.stage == Stage::Live && it.holders == [member.clone()])
    {
        log::warn!(
            "{} has its only replica on {name}, and is offline without it",
            StreamName::new(&entry.account, &entry.config.name)
        );
    }
    for entry in catalogue
        .entries()
        .filter(|it| it.has_group && it.holders.contains(member))
    {
        cluster.proposals().put(Item::Stream(Entry {
            is_moving: true,
            ..Entry::clone(entry)
        }));
    }
}

/// Fails if the catalogue or a stream would have no majority after the removal of a member.
fn check_removal(cluster: &Cluster, member: &Member) -> Result<(), ApiError> {
    let catalogue = cluster.catalogue();
    let roster = cluster.roster();
    if roster.is_present(member) {
        let others = catalogue.remaining().filter(|it| it.name != *member);
        let running = others.map(|it| roster.is_present(&it.name));
        let (running, down): (Vec<_>, Vec<_>) = running.partition(|it| *it);
        return refuse_if(
            running.len() <= down.len(),
            ApiError::bad_request("the other members would have no running majority"),
        );
    }
    let is_affected = |it: &Entry| it.stage == Stage::Live && it.holders.contains(member);
    for entry in catalogue.entries().filter(|it| is_affected(it)) {
        let mut gone = roster.absent(entry);
        gone.retain(|it| it == member || catalogue.is_removed(it));
        if absence::needs_rescue(cluster, entry, &gone) {
            return Err(ApiError::bad_request(format!(
                "{} would have no majority: {}",
                title(entry),
                remedy::rescue(&gone)
            )));
        }
    }
    Ok(())
}

pub(super) async fn remove_member(desk: &Desk, peer: &str) -> Result<Value, ApiError> {
    let cluster = desk.cluster();
    if cluster.storing_clusters().contains(peer) && find_member(cluster, peer).is_err() {
        return foreign::remove_cluster(desk, peer).await;
    }
    let member = find_member(cluster, peer)?;
    // Groups with further replicas follow by themselves, and go on with fewer if they must.
    let is_only_copy = |entry: &Entry| {
        let mut wanted = entry.wanted();
        wanted.retain(|it| !cluster.catalogue().is_removed(it));
        wanted.len() == 1 && cluster.roster().is_present(&member)
    };
    let plan = Evacuation::plan(desk, &member, is_only_copy).await?;
    find_member(cluster, peer)?;
    check_removal(cluster, &member)?;
    plan.check(
        &member,
        "They have no other replica. Repair them, make room for them, or delete them",
    )?;
    propose_removal(cluster, &member);
    plan.propose(cluster);
    desk.round().await;
    cluster.services().advise(
        cluster.services().api_link(),
        Advisory::ServerRemoved {
            server: &member,
            cluster: &cluster.name(),
        },
    );
    Ok(json!({ "success": true }))
}

pub(super) async fn purge_account(desk: &Desk, account: &str) -> Result<Value, ApiError> {
    desk.await_quiet().await?;
    for entry in desk
        .cluster()
        .catalogue()
        .entries()
        .filter(|it| it.account == account && it.stage <= Stage::Live)
    {
        desk.cluster()
            .proposals()
            .put(Item::Stream(entry.deleted()));
    }
    desk.round().await;
    // Each cluster purges its own streams.
    match desk.cluster().absent_cluster() {
        Some(absent) => Err(ApiError::unavailable(remedy::cluster(&absent))),
        None => Ok(json!({ "initiated": true })),
    }
}
