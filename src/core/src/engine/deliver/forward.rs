//! Forwards a message for queue groups in which no member on this shard can receive it.
//!
//! This happens if the chosen member has gone. The message then goes to another shard with a member
//! of one of its groups. That shard serves the groups that it can, and forwards the message for the
//! others. There is never more than one copy of the payload for all groups, and the last shard
//! knows whether anybody has received the message.
//!
//! # Which shards a message may visit
//!
//! Members can move between shards faster than a message, for example if two services replace each
//! other. The message must then return to a shard that it has visited. But the other shards can
//! believe that a shard has members although it has none, and two of them could send the message to
//! each other forever. Therefore:
//!
//! - A shard that forwards a message first tells the others that its members have gone. If it
//!   succeeds, the message may come back, and only does so for a new member.
//! - Otherwise the message does not come back. This happens if a lane for interest changes is full,
//!   or if the shard has a member that cannot receive the message. A shard with subscriptions from
//!   which permissions withhold some messages does not know this, so a message never returns to it.
//! - If the search for the members would take too long for one turn, the message goes to any shard
//!   that has not been tried, and does not come back.
//! - A message is forwarded at most [`FORWARDS_MAX`] times.

use super::Reach;
use super::copy::Ending;
use super::groups::{Among, Member, choose_member};
use crate::engine::Edge;
use crate::engine::parts::{Parts, apply_interest, send_batches};
use crate::engine::peers::{Envelope, FORWARDS_MAX, GroupList};
use crate::interest::{MatchRef, Receivers, Target};
use crate::meter::{CHOICE_WORK, Meter};
use crate::rng::Rng;
use crate::shard_set::ShardSet;

/// Most members that are visited to find those of connections that have ended.
const SEARCHED_MEMBERS_MAX: usize = 256;
/// Most work for finding the members to forward a message to.
const SEARCH_WORK_MAX: usize = 128 * 1024;

/// Forwards `message` for its groups. Returns `false` if no shard is left to try.
///
/// This shard itself gets the message again if it may have new members, or if the message is from
/// another server and may go to a third one.
#[cold]
pub(super) fn forward(
    parts: &mut Parts,
    edge: &mut impl Edge,
    rng: &mut Rng,
    message: Envelope<'_>,
    reach: Reach,
    ending: Ending,
) -> bool {
    let (own, mut way) = (parts.cx.shard, message.forwarded.unwrap_or_default());
    if way.forwards >= FORWARDS_MAX {
        return false;
    }
    way.forwards += u16::from(reach != Reach::Relayed);
    let mut groups = GroupList::default();
    let to = if reach == Reach::Relayed || ending == Ending::FinishedLate {
        Some(own)
    } else if parts.peers.others().is_empty() {
        None
    } else {
        // The publisher's shard may have known interest changes that this one has not applied yet.
        apply_interest(parts, edge);
        if !announce_absence(parts, edge, &message) {
            way.tried.insert(own);
        }
        match find_members(parts, &message) {
            Some(found) => choose_shard(parts, rng, found, &message, way.tried, &mut groups),
            None => parts
                .peers
                .others()
                .without(way.tried)
                .iter()
                .next()
                .inspect(|_| way.tried.insert(own)),
        }
    };
    let message = Envelope {
        groups: if groups.is_empty() {
            message.groups
        } else {
            groups.groups()
        },
        forwarded: Some(way),
        ..message
    };
    to.inspect(|&to| parts.peers.forward(&mut parts.cx, edge, to, &message))
        .is_some()
}

/// Finds the receivers of a message. Returns `None` if this takes too long.
fn find_members(parts: &mut Parts, message: &Envelope<'_>) -> Option<MatchRef> {
    let (interest, account, subject) = (&mut parts.interest, message.account, message.subject);
    let mut found = interest.try_match(account, subject, SEARCH_WORK_MAX);
    if let Some(found) = found.as_mut().filter(|_| message.is_imported) {
        let own = interest.without_importers(Receivers::Set(*found), account, subject);
        *found = interest.complete(own, account, subject);
    }
    parts.cx.charge_interest(&mut parts.interest);
    found
}

/// Tells the other shards that this one has no members in the groups of `message`. Returns `false`
/// if it may still have some, or if the other shards cannot be told now.
fn announce_absence(parts: &mut Parts, edge: &mut impl Edge, message: &Envelope<'_>) -> bool {
    let Some(found) = find_members(parts, message).filter(|_| !parts.interest.has_filters()) else {
        return false;
    };
    // The members of connections that have ended are removed now, and not by their job.
    let (set, mut meter) = (parts.interest.matched(found).0, Meter::default());
    let (mut members, mut count) = (Vec::<Target>::new(), 0);
    for group in message
        .groups
        .iter()
        .filter_map(|hash| set.group_with_hash(hash))
    {
        meter.charge(CHOICE_WORK);
        count += group.members.len();
        members.extend(group.members.walk_some(
            0,
            SEARCHED_MEMBERS_MAX - members.len(),
            &mut meter,
        ));
    }
    for member in members {
        let connection = &mut parts.connections[member.conn];
        if !connection.is_open() {
            parts.interest.remove(&mut connection.subs, member.sub);
            count -= 1;
        }
    }
    parts.cx.quota.charge(meter.work());
    parts.cx.charge_interest(&mut parts.interest);
    if count == 0 && parts.interest.pending_changes() > 0 {
        send_batches(parts, edge);
    }
    count == 0 && parts.interest.pending_changes() == 0
}

/// Chooses a shard that is not in `tried`, by its number of members in the first group that has
/// any. `groups` gets all groups that still have a member on such a shard.
fn choose_shard(
    parts: &mut Parts,
    rng: &mut Rng,
    found: MatchRef,
    message: &Envelope<'_>,
    tried: ShardSet,
    groups: &mut GroupList,
) -> Option<u16> {
    // A message of another server goes to a third one only if no member is left here.
    let from_route = parts
        .peers
        .route_shard(&parts.cx)
        .filter(|&shard| shard == message.origin.shard);
    let tried_first = from_route.map_or(tried, |shard| tried | ShardSet::one(shard));
    let (set, mut meter, mut chosen) = (parts.interest.matched(found).0, Meter::default(), None);
    for group in message
        .groups
        .iter()
        .filter_map(|hash| set.group_with_hash(hash))
    {
        meter.charge(CHOICE_WORK);
        let mut choose = |skipped| {
            let among = Among {
                is_here: false,
                excluded: None,
                skipped,
            };
            choose_member(group, among, rng, &mut meter)
        };
        if let Some(Member::OnShard(shard)) = choose(tried_first).or_else(|| choose(tried)) {
            chosen.get_or_insert(shard);
            groups.push(group.name_hash);
        }
    }
    parts.cx.quota.charge(meter.work());
    chosen
}
