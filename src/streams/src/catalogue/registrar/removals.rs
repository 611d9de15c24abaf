//! The requests that remove a replica, a member, or all streams of an account.

use gnatsd_core::quote::Printable;
use serde_json::{Value, json};

use super::changes::await_live;
use super::desk::Desk;
use crate::api::{Advisory, ApiError, short_hash};
use crate::catalogue::entry::{Entry, Item, Profile, Stage};
use crate::catalogue::placement::Placer;
use crate::catalogue::shared::Cluster;
use crate::interface::Member;
use crate::services::StreamName;
use crate::stream::refuse_if;

fn is_named(member: &str, name_or_id: &str) -> bool {
    member == name_or_id || short_hash(member) == name_or_id
}

pub(super) async fn remove_replica(
    desk: &Desk,
    stream: &str,
    peer: &str,
) -> Result<Value, ApiError> {
    let mut entry = Entry::clone(&*await_live(desk, stream).await?);
    super::changes::refuse_doubt(desk, stream)?;
    let (removed, kept): (Vec<_>, Vec<_>) = entry
        .wanted()
        .into_iter()
        .partition(|it| is_named(it, peer));
    refuse_if(removed.is_empty(), ApiError::NOT_A_HOLDER)?;
    refuse_if(
        desk.cluster().roster().absent(&entry).len() == entry.holders.len(),
        ApiError::STREAM_DOWN,
    )?;
    let count = kept.len() + 1;
    Placer::new(desk.cluster())
        .extend(&mut entry, kept, count)
        .map_err(|_| ApiError::NO_REPLACEMENT)?;
    desk.commit(entry).await;
    Ok(json!({ "success": true }))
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
    for entry in catalogue
        .entries()
        .filter(|it| it.stage == Stage::Live && it.holders == [member.clone()])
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

pub(super) async fn remove_member(desk: &Desk, peer: &str) -> Result<Value, ApiError> {
    let cluster = desk.cluster();
    desk.await_quiet().await?;
    let (mut named, others): (Vec<_>, Vec<_>) = cluster
        .catalogue()
        .remaining()
        .map(|it| it.name.clone())
        .partition(|it| is_named(it, peer));
    let member = named.pop().ok_or(ApiError::NOT_A_MEMBER)?;
    let running = others
        .iter()
        .filter(|it| cluster.roster().is_present(it))
        .count();
    refuse_if(
        cluster.roster().is_present(&member) && 2 * running <= others.len(),
        ApiError::bad_request("the other members would have no running majority"),
    )?;
    propose_removal(cluster, &member);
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
    Ok(json!({ "initiated": true }))
}
