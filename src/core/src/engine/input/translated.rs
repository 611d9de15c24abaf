//! Admits a PUB that is mapped, goes to another account, or answers a request from there.

use super::Handled;
use super::publish::{Operation, deliver_special, inspect, refuse};
use crate::engine::Edge;
use crate::engine::deliver::{Blocked, Deliveries};
use crate::engine::imports::{Imports, Journey, has_receivers};
use crate::engine::output::flush_large;
use crate::engine::parts::Parts;
use crate::engine::refs::Source;
use crate::interest::ConnKey;
use crate::proto::Publish;
use crate::subject::is_reserved_reply;

/// Handles a publish, or goes on with it. Returns `None` if it is an ordinary one.
#[inline(never)]
pub(super) fn handle_translated(
    (imports, deliveries): (&mut Imports, &mut Deliveries),
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    op: Operation<'_>,
) -> Option<Handled> {
    let mut journey = match imports.resume(parts, key) {
        Some(journey) => journey,
        None => {
            let journey = imports.begin(parts, key, &op.publish)?;
            if !admit(parts, key, &op.publish, journey.subject()) {
                imports.finish(journey);
                return Some(Handled::Done(op.len));
            }
            journey
        }
    };
    let result = travel((imports, deliveries), parts, edge, key, op, &mut journey);
    match result {
        Ok(true) => imports.finish(journey),
        _ => imports.interrupt(parts, key, journey),
    }
    Some(match result {
        Ok(is_finished) => Handled::Done(if is_finished { op.len } else { 0 }),
        Err(blocked) => Handled::Blocked(blocked),
    })
}

/// Checks the permissions, which apply to the mapped `subject`. Returns whether the message is
/// allowed.
fn admit(parts: &mut Parts, key: ConnKey, publish: &Publish<'_>, subject: &[u8]) -> bool {
    let subject = if subject.is_empty() {
        publish.subject
    } else {
        subject
    };
    let is_allowed = !publish.reply.is_some_and(is_reserved_reply)
        && parts.connections[key].may_publish(subject, parts.cx.now);
    match is_allowed {
        true => inspect(parts, key, publish),
        false => refuse(
            parts,
            key,
            &Publish {
                subject,
                ..*publish
            },
        ),
    }
    is_allowed
}

/// Makes the legs of a journey, and then delivers the message in its own account. Returns `false`
/// if the connection or its share cannot go on before that.
fn travel(
    (imports, deliveries): (&mut Imports, &mut Deliveries),
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    op: Operation<'_>,
    journey: &mut Journey,
) -> Result<bool, Blocked> {
    while parts.connections[key].is_active()
        && imports.make_leg(deliveries, parts, edge, (key, &op.publish), journey)?
    {
        flush_large(parts, edge);
        if parts.cx.quota.is_spent(edge) {
            return Ok(false);
        }
    }
    let (publisher, subject) = (&parts.connections[key], journey.subject());
    if !publisher.is_active() {
        return Ok(false);
    }
    let source = Source::Conn(publisher.id());
    let found = deliveries.find_receivers(parts, source, publisher.account(), subject)?;
    deliveries.reserve(parts, edge, source, found)?;
    if subject.is_empty() || journey.is_received() && !has_receivers(parts, found) {
        let bytes = op.publish.body.len() as u64;
        parts.connections[key].count_received(&mut parts.cx, op.publish.subject, 1, bytes);
        parts.connections.confirm(&mut parts.cx, key);
    } else {
        let publish = Publish {
            subject,
            ..op.publish
        };
        deliver_special(
            deliveries,
            parts,
            edge,
            key,
            found,
            (Operation { publish, ..op }, !journey.is_received()),
        );
    }
    Ok(true)
}
