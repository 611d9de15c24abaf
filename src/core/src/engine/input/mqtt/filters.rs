//! The direct subscriptions for SUBSCRIBE and UNSUBSCRIBE. Such a packet stays in the input until
//! all of its filters are done, and then goes to the session.

use std::sync::Arc;

use crate::engine::Edge;
use crate::engine::input::operations;
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::interest::ConnKey;
use crate::mqtt::Filter;
use crate::permissions::Permissions;
use crate::proto::mqtt::{Filters, Reason};

fn remove(
    filter: &Filter,
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
) -> Result<(), FullLane> {
    filter.subjects().try_for_each(|(place, _)| {
        operations::unsubscribe(parts, edge, key, &filter.direct_sid(place), 0)
    })
}

/// Adds all subscriptions of a filter or none, and returns whether it has them.
///
/// # Cost
/// A filter has at most two subscriptions.
fn add(
    filter: &Filter,
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
) -> Result<bool, FullLane> {
    for (place, subject) in filter.subjects() {
        let sid = filter.direct_sid(place);
        if parts.interest.find(key, &sid).is_none() {
            operations::subscribe(parts, edge, key, subject, filter.queue(), &sid)?;
        }
        if parts.interest.find(key, &sid).is_none() {
            return remove(filter, parts, edge, key).map(|()| false);
        }
    }
    Ok(true)
}

/// Calls `apply` for the valid filters that are not done, until the share ends. Returns whether all
/// are done.
fn for_each<E: Edge>(
    parts: &mut Parts,
    edge: &mut E,
    key: ConnKey,
    filters: Filters<'_>,
    apply: impl Fn(&Filter, &mut Parts, &mut E) -> Result<bool, FullLane>,
) -> Result<bool, FullLane> {
    let done = parts.connections[key].device().filters_done();
    for (text, options) in filters.skip(done) {
        let granted = match Filter::new(text, parts.cx.config.limits.control_line_bytes_max) {
            Some(filter) if apply(&filter, parts, edge)? => Ok((filter, options)),
            Some(filter) => {
                let is_denied = |it: &Arc<Permissions>| {
                    filter
                        .subjects()
                        .any(|own| !it.may_subscribe(own.1, filter.queue()))
                };
                match parts.connections[key].permissions().is_some_and(is_denied) {
                    true => Err(Reason::NotAuthorized),
                    false => Err(Reason::QuotaExceeded),
                }
            }
            None => Err(Reason::InvalidFilter),
        };
        parts.connections[key].device().end_filter(granted);
        parts.cx.charge_interest(&mut parts.interest);
        if parts.cx.quota.is_spent(edge) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Goes on with a SUBSCRIBE. Returns whether it is finished.
///
/// # Errors
/// Returns a lane that the next filter must wait for.
pub(super) fn subscribe(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    id: u16,
    filters: Filters<'_>,
) -> Result<bool, FullLane> {
    let add = |it: &Filter, parts: &mut Parts, edge: &mut _| add(it, parts, edge, key);
    let is_done = for_each(parts, edge, key, filters, add)?;
    if is_done {
        let filters = parts.connections[key].device().take_filters();
        (parts.connections).change_session(&mut parts.cx, key, |it, around| {
            it.subscribe(around, id, filters);
        });
    }
    Ok(is_done)
}

/// Works like [`subscribe`] for UNSUBSCRIBE.
///
/// # Errors
/// Returns a lane that the next filter must wait for.
pub(super) fn unsubscribe(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    id: u16,
    filters: Filters<'_>,
) -> Result<bool, FullLane> {
    let remove =
        |it: &Filter, parts: &mut Parts, edge: &mut _| remove(it, parts, edge, key).map(|()| true);
    let is_done = for_each(parts, edge, key, filters, remove)?;
    if is_done {
        let filters = parts.connections[key].device().take_filters();
        (parts.connections).change_session(&mut parts.cx, key, |it, around| {
            it.unsubscribe(around, id, filters)
        });
    }
    Ok(is_done)
}
