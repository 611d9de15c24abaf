//! Stores the interest of other servers as subscriptions of their routes.

use crate::engine::connections::may_export;
use crate::engine::parts::Parts;
use crate::engine::peers::{FullLane, Needs};
use crate::engine::schedule::prices::{QUOTED_BYTE_WORK, SUBSCRIPTION_WORK};
use crate::engine::{Edge, Level};
use crate::interest::ConnKey;
use crate::proto::route::{GLOBAL_ACCOUNT, write};
use crate::quote::Quoted;

/// Most members that are stored for one queue group on a route.
const GROUP_MEMBERS_MAX: u32 = 4096;
/// Most bytes of subjects and names for one queue group on a route. A group with very long texts
/// gets fewer members, so that a single line cannot use hundreds of megabytes.
const GROUP_TEXT_BYTES_MAX: u32 = 1024 * 1024;

/// Adds a subscription of another server, if the permissions of routes allow it.
pub(super) fn add_interest(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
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
    let Some(filter) = may_export(cx, subject, queue) else {
        return Ok(());
    };
    let connection = &mut connections[key];
    let account = connection.account();
    let announcement = interest.needs_announcement(account, subject, queue);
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
    if interest
        .subscribe_filtered(
            account,
            key,
            &mut connection.subs,
            subject,
            queue,
            sid,
            filter,
        )
        .is_err()
    {
        // A Go server closes a route on which it gets `-ERR`, and announces the subject again.
        let text = format_args!("Ignoring interest in invalid subject {}", Quoted(subject));
        cx.log.add(Level::Warn, &connection.peer, text);
        cx.quota.charge(subject.len() * QUOTED_BYTE_WORK);
    }
    Ok(())
}

pub(super) fn remove_interest(parts: &mut Parts, key: ConnKey, sid: &[u8]) {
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

/// Handles `RS+` and `LS+`. `queue` is the name of a group and the number of its members.
pub(super) fn announce_interest(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    names: [&[u8]; 3],
    queue: Option<(&[u8], u32)>,
) -> Result<(), FullLane> {
    match may_export(&parts.cx, names[2], queue.map(|(name, _)| name)) {
        Some(_) => set_weight(parts, edge, key, names, queue.unwrap_or((b"", 1))),
        None => Ok(()),
    }
}

/// Sets how many subscriptions another server has for a subject and a queue group. An empty `queue`
/// means no group. `origin` is empty, or names a cluster of leaf nodes.
///
/// Each member is stored as a subscription, so that the members on all servers have the same
/// chance.
///
/// # Cost
/// Adds or removes at most [`GROUP_MEMBERS_MAX`] subscriptions.
pub(super) fn set_weight(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    [origin, account, subject]: [&[u8]; 3],
    (queue, weight): (&[u8], u32),
) -> Result<(), FullLane> {
    // Clients of other accounts do not exchange messages with those of this server.
    if account != GLOBAL_ACCOUNT {
        return Ok(());
    }
    let sid = |number: u32| {
        let mut sid = origin.to_vec();
        write::interest(&mut sid, account, subject, queue, number + 1);
        sid
    };
    // Without a queue group there is one subscription. A server may announce it repeatedly.
    let members_max = match queue {
        b"" => 1,
        _ => (GROUP_TEXT_BYTES_MAX / (origin.len() + subject.len() + queue.len()) as u32)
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
    let group = (!queue.is_empty()).then_some(queue);
    for number in known..weight {
        add_interest(parts, edge, key, subject, group, &sid(number))?;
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
