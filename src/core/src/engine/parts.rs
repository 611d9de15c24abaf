//! The owners that a write or a delivery works with.

use super::Edge;
use super::connections::Connections;
use super::context::Context;
use super::peers::Peers;
use crate::interest::Interest;

/// Bundle that shortens the lists of parameters in `output`, `deliver` and `routes`. It has no
/// methods, and each owner keeps its fields private.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) cx: Context,
    pub(crate) connections: Connections,
    pub(crate) interest: Interest,
    pub(crate) peers: Peers,
}

/// Calls [`Peers::send`].
#[inline]
pub(crate) fn send_batches(parts: &mut Parts, edge: &mut impl Edge) {
    parts.peers.send(&parts.cx, &mut parts.interest, edge);
}

/// Calls [`Peers::apply_interest`].
#[inline]
pub(crate) fn apply_interest(parts: &mut Parts, edge: &mut impl Edge) {
    let Parts { cx, interest, .. } = parts;
    parts.peers.apply_interest(cx, interest, edge);
}
