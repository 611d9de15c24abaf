//! Briefly subscribes a hub or another cluster to the [wrapped reply
//! subjects](crate::gateway::WrappedReplies) of its requests.

use super::{add_interest, remove_interest};
use crate::accounts::AccountId;
use crate::engine::Edge;
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::interest::{ConnKey, GATEWAY_ORIGIN, server_sid};
use crate::subject::is_valid_literal;

/// Returns a sid that no interest of the other server has.
fn sid(parts: &Parts, (key, account): (ConnKey, AccountId), plain: &[u8]) -> Vec<u8> {
    let is_gateway = parts.connections[key].peer.is_gateway();
    let origin = if is_gateway { GATEWAY_ORIGIN } else { b"" };
    let mark = format!("wrapped{}", account.index());
    [&server_sid([origin, b"", plain, b""], 0), mark.as_bytes()].concat()
}

/// Returns whether the connection `key` can [remember](remember_wrapping) a reply subject.
pub(crate) fn takes_wrapping(
    parts: &Parts,
    (key, account): (ConnKey, AccountId),
    plain: &[u8],
) -> bool {
    let wire = parts.connections.wires().get(key);
    wire.is_some_and(|it| it.wrapped.takes(account, plain)) && is_valid_literal(plain)
}

/// Lets the replies to `plain` leave on `key` as `wrapped` for a short time.
///
/// # Errors
/// Returns a lane that the request must wait for.
pub(crate) fn remember_wrapping(
    parts: &mut Parts,
    edge: &mut impl Edge,
    (key, account): (ConnKey, AccountId),
    [plain, wrapped]: [&[u8]; 2],
) -> Result<(), FullLane> {
    let sid = sid(parts, (key, account), plain);
    add_interest(parts, edge, key, account, plain, None, &sid)?;
    if let Some(wire) = parts.connections.wires_mut().get_mut(key) {
        let end = wire.wrapped.add(account, [plain, wrapped], parts.cx.now);
        wire.choose_path();
        parts.connections.schedule_timer(key, end);
    }
    Ok(())
}

/// Handles the timer of a connection that this server has dialled.
///
/// # Cost
/// Each removal is charged.
pub(crate) fn forget_old_wrappings(parts: &mut Parts, key: ConnKey) {
    while let Some(wire) = parts.connections.wires_mut().get_mut(key) {
        let ended = wire.wrapped.pop_ended(parts.cx.now);
        wire.choose_path();
        match (ended, wire.wrapped.next_end()) {
            (Some((account, plain)), _) => {
                remove_interest(parts, key, &sid(parts, (key, account), &plain))
            }
            (None, Some(next)) => return parts.connections.schedule_timer(key, next),
            (None, None) => return,
        }
    }
}
