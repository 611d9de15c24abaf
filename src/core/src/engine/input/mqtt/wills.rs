//! Publishes the wills of devices. Nothing is left that could wait for an answer, so the streams
//! confirm none, and no service import applies.

use crate::client::CloseReason;
use crate::engine::Edge;
use crate::engine::deliver::server_message;
use crate::engine::parts::Parts;
use crate::engine::peers::Detour;
use crate::interest::ConnKey;
use crate::mqtt::{DeviceMessage, RESERVED_PREFIX};
use crate::subject::{is_jetstream_command, is_reserved_subject};

/// Publishes the will of a device that ends for `reason`, if it may still publish there.
#[cold]
pub(crate) fn publish_will(parts: &mut Parts, edge: &impl Edge, key: ConnKey, reason: CloseReason) {
    let connection = &mut parts.connections[key];
    let has_login = !matches!(
        reason,
        CloseReason::AuthenticationFailure
            | CloseReason::AuthenticationExpired
            | CloseReason::Revoked
    );
    let will = connection.device().session().and_then(|it| it.take_will());
    let account = parts.cx.config.accounts.get(connection.account());
    let Some((will, account)) = will.filter(|_| has_login).zip(account) else {
        return;
    };
    let mut subject = Vec::new();
    let random = |count: usize| connection.peer.cid as usize % count;
    if !account.map(&will.subject, random, &mut subject) {
        subject = will.subject;
    }
    let is_protected = is_reserved_subject(&subject, false)
        || is_jetstream_command(&subject)
        || subject.starts_with(RESERVED_PREFIX);
    if subject.is_empty() || is_protected || !connection.may_publish(&subject, parts.cx.now) {
        return;
    }
    let (account, message) = (
        account.id(),
        DeviceMessage {
            subject: &subject,
            payload: &will.payload,
            qos: will.qos,
            is_retained: will.is_retained,
        },
    );
    let payload = &message.stamped_payload(|| edge.unix_ms());
    DeviceMessage { payload, ..message }.for_each_copy(|copy| {
        let [subject, mut plain, mut tail] = [copy.subject.concat(), Vec::new(), Vec::new()];
        let plain = server_message(&parts.cx, (account, &subject), copy.payload, &mut plain);
        let message = plain.with_headers(copy.headers, &mut tail);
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
