//! Briefly subscribes a hub to the [wrapped reply subjects](crate::leaf::WrappedReplies) of its
//! requests.

use crate::engine::Edge;
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::engine::servers::{add_interest, remove_interest};
use crate::interest::{ConnKey, server_sid};
use crate::subject::is_valid_literal;

/// Returns a sid that no interest of the hub has.
fn sid(plain: &[u8]) -> Vec<u8> {
    [&server_sid([b"", b"", plain, b""], 0)[..], b"wrapped"].concat()
}

/// Lets the replies to `plain` leave as `wrapped` for a short time.
///
/// # Errors
/// Returns a lane that the request must wait for.
pub(crate) fn remember_wrapping(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    plain: &[u8],
    wrapped: &[u8],
) -> Result<(), FullLane> {
    let connection = &parts.connections[key];
    // The interest in acknowledgements is older than their deliveries.
    let is_needed =
        connection.peer.is_dialled() && is_valid_literal(plain) && !plain.starts_with(b"$JS.");
    if !is_needed
        || !parts
            .connections
            .wires()
            .get(key)
            .is_some_and(|it| it.wrapped.takes(plain))
    {
        return Ok(());
    }
    add_interest(
        parts,
        edge,
        key,
        connection.account(),
        plain,
        None,
        &sid(plain),
    )?;
    if let Some(wire) = parts.connections.wires_mut().get_mut(key) {
        wire.is_plain = false;
        let end = wire.wrapped.add(plain, wrapped, parts.cx.now);
        parts.connections.schedule_timer(key, end);
    }
    Ok(())
}

/// Handles the timer of an established connection to a hub.
///
/// # Cost
/// Each removal is charged.
pub(super) fn forget_old_wrappings(parts: &mut Parts, key: ConnKey) {
    while let Some(wire) = parts.connections.wires_mut().get_mut(key) {
        let (ended, next) = (
            wire.wrapped.pop_ended(parts.cx.now),
            wire.wrapped.next_end(),
        );
        wire.is_plain = next.is_none();
        match (ended, next) {
            (Some(plain), _) => remove_interest(parts, key, &sid(&plain)),
            (None, Some(next)) => return parts.connections.schedule_timer(key, next),
            (None, None) => return,
        }
    }
}
