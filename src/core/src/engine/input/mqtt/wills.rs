//! Publishes the wills of devices whose sessions could not do that. Nothing is left that could wait
//! for an answer, so the streams confirm none, and no service import applies.

use crate::client::CloseReason;
use crate::engine::Edge;
use crate::engine::deliver::server_message;
use crate::engine::parts::Parts;
use crate::engine::peers::Detour;
use crate::interest::ConnKey;
use crate::mqtt::Will;

/// Applies the mappings of its account to a will. Returns it if its device may publish it.
pub(super) fn admit(parts: &Parts, key: ConnKey, mut will: Will) -> Option<Will> {
    let connection = &parts.connections[key];
    let account = parts.cx.config.accounts.get(connection.account())?;
    let mut mapped = Vec::new();
    let random = |count: usize| connection.peer.cid as usize % count;
    if account.map(&will.subject, random, &mut mapped) {
        will.subject = mapped;
    }
    (will.has_ordinary_subject() && connection.may_always_publish(&will.subject)).then_some(will)
}

/// Publishes the will of a device that ends for `reason`, if it may still publish there.
#[cold]
pub(crate) fn publish_will(parts: &mut Parts, edge: &impl Edge, key: ConnKey, reason: CloseReason) {
    let connection = &mut parts.connections[key];
    let has_login = !matches!(
        reason,
        CloseReason::AuthenticationFailure | CloseReason::Revoked
    );
    let will = connection.device().session().and_then(|it| it.take_will());
    let is_allowed = |it: &Will| has_login && connection.may_publish(&it.subject, parts.cx.now);
    let Some(will) = will.map(|it| *it).filter(is_allowed) else {
        return;
    };
    let account = connection.account();
    will.for_each_copy(edge.unix_ms(), |subject, headers, payload| {
        let [mut plain, mut tail] = [Vec::new(), Vec::new()];
        let plain = server_message(&parts.cx, (account, subject), payload, &mut plain);
        let message = plain.with_headers(headers, &mut tail);
        parts
            .peers
            .postpone(&mut parts.cx, Detour::Report, &message);
    });
}

/// Publishes the wills of all devices, while their messages can still reach the streams.
///
/// # Cost
/// Visits all connections in one turn. This happens only while the server stops.
#[cold]
pub(crate) fn publish_all_wills(parts: &mut Parts, edge: &impl Edge) {
    for key in parts.connections.open_keys(|it| it.is_device()) {
        publish_will(parts, edge, key, CloseReason::ServerShutdown);
    }
}
