//! Stores the interest of other servers as subscriptions of their connections.

use super::names::Names;
use super::pongs::note_tally;
use crate::accounts::AccountId;
use crate::engine::parts::Parts;
use crate::engine::peers::{FullLane, Needs};
use crate::engine::schedule::prices::{QUOTED_BYTE_WORK, SUBSCRIPTION_WORK};
use crate::engine::{Edge, Level};
use crate::interest::{ConnKey, Inserted, is_behind_leaf, origin_in, server_sid};
use crate::link::members::TALLY_GROUP;
use crate::proto::route::IMPORTERS_ORIGIN;
use crate::quote::Quoted;

/// Most members that are stored for one queue group on a route.
const GROUP_MEMBERS_MAX: u32 = 4096;
/// Most bytes of subjects and names for one queue group on a route. A group with very long texts
/// gets fewer members, so that a single line cannot use hundreds of megabytes.
const GROUP_TEXT_BYTES_MAX: u32 = 1024 * 1024;

/// Interest of another server in a subject.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted<'a> {
    /// Cluster of leaf nodes. Empty for the clients of the server itself.
    pub(crate) origin: &'a [u8],
    /// Name of the account. Empty on a leaf connection.
    pub(crate) account: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// Name of the queue group. Empty if there is none.
    pub(crate) queue: &'a [u8],
    /// Number of subscriptions. 0 ends the interest.
    pub(crate) weight: u32,
}

/// Adds a subscription of another server, if the permissions allow it.
pub(crate) fn add_interest(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    account: AccountId,
    subject: &[u8],
    queue: Option<&[u8]>,
    sid: &[u8],
) -> Result<(), FullLane> {
    let Parts {
        cx,
        connections,
        interest,
        peers,
    } = parts;
    let Some(filter) = connections.may_export(cx, key, subject, queue) else {
        return Ok(());
    };
    let connection = &mut connections[key];
    let account = match queue.is_some() && is_behind_leaf(sid) {
        true => account.for_leaf_members(),
        false => account,
    };
    let has_imports = !connection.streams().is_empty();
    let announcement = has_imports || interest.needs_announcement(account, subject, queue);
    peers.reserve(
        cx,
        interest,
        edge,
        Needs {
            announcement,
            ..Needs::default()
        },
    )?;
    cx.quota.charge(SUBSCRIPTION_WORK);
    connection.last_activity = cx.now;
    let subs = &mut connection.subs;
    match interest.subscribe_filtered(account, key, subs, subject, queue, sid, filter) {
        Ok(Inserted::New(id)) if has_imports => connection.update_shadows(interest, id, true),
        Ok(_) => {}
        Err(_) => {
            // A Go server closes a route on which it gets `-ERR`, and announces the subject again.
            let text = format_args!("Ignoring interest in invalid subject {}", Quoted(subject));
            cx.log.add(Level::Warn, &connection.peer, text);
            cx.quota.charge(subject.len() * QUOTED_BYTE_WORK);
        }
    }
    if queue == Some(TALLY_GROUP.as_bytes()) {
        note_tally(parts);
    }
    Ok(())
}

pub(crate) fn remove_interest(parts: &mut Parts, key: ConnKey, sid: &[u8]) {
    let Parts {
        cx,
        connections,
        interest,
        ..
    } = parts;
    if let Some(id) = interest.find(key, sid) {
        connections[key].last_activity = cx.now;
        cx.quota.charge(SUBSCRIPTION_WORK);
        interest.remove(&mut connections[key].subs, id);
    }
}

/// Sets how many subscriptions another server has for a subject and a queue group. `id` belongs to
/// the account in `wanted`.
///
/// Each member is stored as a subscription, so that the members on all servers have the same
/// chance.
///
/// # Cost
/// Adds or removes at most [`GROUP_MEMBERS_MAX`] subscriptions.
pub(crate) fn set_weight(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    id: AccountId,
    wanted: Wanted<'_>,
) -> Result<(), FullLane> {
    let Wanted {
        origin,
        account,
        subject,
        queue,
        weight,
    } = wanted;
    let id = match origin {
        IMPORTERS_ORIGIN => id.for_importers(),
        _ => id,
    };
    let group = (!queue.is_empty()).then_some(queue);
    if weight > 0
        && parts
            .connections
            .may_export(&mut parts.cx, key, subject, group)
            .is_none()
    {
        return Ok(());
    }
    let sid = |number: u32| server_sid([origin, account, subject, queue], number);
    // Without a queue group there is one subscription. A server may announce it repeatedly.
    let members_max = match queue {
        b"" => 1,
        _ => (GROUP_TEXT_BYTES_MAX
            / (origin.len() + account.len() + subject.len() + queue.len()) as u32)
            .clamp(1, GROUP_MEMBERS_MAX),
    };
    let weight = weight.min(members_max);
    let has = |parts: &Parts, number| parts.interest.find(key, &sid(number)).is_some();
    // The members have consecutive numbers, so their number is found by bisection.
    let (mut known, mut end) = (0, members_max);
    while known < end {
        let middle = known + (end - known) / 2;
        match has(parts, middle) {
            true => known = middle + 1,
            false => end = middle,
        }
    }
    for number in known..weight {
        add_interest(parts, edge, key, id, subject, group, &sid(number))?;
        if !has(parts, number) {
            // The subject is invalid.
            break;
        }
    }
    for number in weight..known {
        remove_interest(parts, key, &sid(number));
    }
    Ok(())
}

/// Removes the subscriptions of a route in the accounts that `selects` accepts, and passes each to
/// `removed`.
///
/// # Cost
/// Linear in the number of subscriptions of the route.
pub(crate) fn remove_account(
    parts: &mut Parts,
    key: ConnKey,
    names: &Names,
    selects: impl Fn(AccountId) -> bool,
    mut removed: impl FnMut(Wanted<'_>),
) {
    let (interest, subs) = (&mut parts.interest, &mut parts.connections[key].subs);
    let is_selected = |&id: &_| selects(interest.sub(id).account());
    for id in interest
        .of_conn(subs)
        .filter(is_selected)
        .collect::<Vec<_>>()
    {
        let sub = interest.sub(id);
        removed(Wanted {
            origin: origin_in(sub.sid()),
            account: names.name(sub.account()).unwrap_or_default().as_bytes(),
            subject: sub.subject(),
            queue: sub.queue().unwrap_or_default(),
            weight: 1,
        });
        interest.remove(subs, id);
    }
}

/// Returns the number of subscriptions that a route has in the system account.
///
/// # Cost
/// Linear in the number of subscriptions of the route.
pub(crate) fn count_system(parts: &Parts, key: ConnKey, names: &Names) -> usize {
    let subs = parts.interest.of_conn(&parts.connections[key].subs);
    subs.filter(|&id| names.is_system(parts.interest.sub(id).account()))
        .count()
}
