//! Plans the steps of SUBSCRIBE and UNSUBSCRIBE. The engine has already changed the direct
//! subscriptions, because it checks their permissions and limits.

use std::mem;

use super::api::Api;
use super::ask::{Read, Step};
use super::control::Control;
use super::filter::Filter;
use super::names::Stream;
use super::record::{Record, Subscription};
use super::retained::Retained;
use super::surroundings::{End, Surroundings};
use crate::proto::mqtt::write;

/// The filters of a SUBSCRIBE with their QoS. `None` is one that is refused.
pub(super) type Granted = Vec<Option<(Filter, u8)>>;

/// Ends the consumers of a filter, and returns the steps that delete them.
fn end_consumers(api: &mut Api, filter: &Filter, own: &mut Subscription) -> Vec<Step> {
    let mut steps = Vec::new();
    own.is_stored = false;
    for (place, consumer) in mem::take(&mut own.consumers).into_iter().enumerate() {
        api.unsubscribe(&filter.stored_sid(place));
        if filter.queue().is_none() {
            steps.push(Step::Delete(Stream::Messages, consumer.name));
        }
    }
    steps
}

/// Removes a filter with its direct subscriptions, and returns the steps that delete its consumers.
fn refuse(api: &mut Api, record: &mut Record, filter: &Filter) -> Vec<Step> {
    for (place, _) in filter.subjects() {
        api.unsubscribe(&filter.direct_sid(place));
    }
    let mut own = record.filters.remove(filter).unwrap_or_default();
    end_consumers(api, filter, &mut own)
}

/// Returns the steps that store the record after the earlier ones.
fn save(record: &Record) -> Vec<Step> {
    match record.is_clean {
        true => Vec::new(),
        false => vec![Step::Wait, Step::Save, Step::Wait],
    }
}

/// Plans a SUBSCRIBE, and lowers the QoS in `granted` to what the server gives.
pub(super) fn subscribe(
    control: &mut Control,
    (api, around): (&mut Api, &Surroundings<'_>),
    id: u16,
    granted: &mut Granted,
) {
    let sizes = control
        .record
        .filters
        .iter()
        .map(|it| Record::bytes_for(it.0, it.1.qos));
    let is_clean = control.record.is_clean;
    let mut bytes = if is_clean { 0 } else { sizes.sum() };
    let (mut added, mut has_changed) = (Vec::new(), false);
    for entry in granted {
        let Some((filter, qos)) = entry else { continue };
        *qos = (*qos).min(match control.has_streams() {
            // Another member would get a message with QoS 2 again.
            true if around.config.downgrades_qos2 || filter.queue().is_some() => 1,
            true => 2,
            false => 0,
        });
        let old = control.record.filters.get(filter).map(|it| it.qos);
        if old == Some(*qos) {
            continue;
        }
        bytes += Record::bytes_for(filter, *qos);
        // The record is a message, which other servers must accept.
        if !is_clean && old.is_none() && bytes > around.payload_bytes_max {
            refuse(api, &mut control.record, filter);
            *entry = None;
            continue;
        }
        let own = control.record.filters.entry(filter.clone()).or_default();
        // An older subscription gets its messages directly until its consumers exist.
        (own.qos, has_changed) = (*qos, true);
        own.is_stored |= old.is_none();
        if *qos == 0 {
            let steps = end_consumers(api, filter, own);
            control.plan(steps);
        }
        added.extend(control.complete(api, filter));
    }
    if has_changed {
        control.plan(save(&control.record));
    }
    control.refused = Some(Vec::new());
    control.plan(added.iter().cloned().map(Step::Create));
    control.plan([Step::Wait, Step::Undo, Step::Subscribed(id)]);
    control.plan(added.into_iter().map(Step::Listen));
}

/// Makes [`Step::Undo`], and returns why the first filter was refused.
pub(super) fn undo(control: &mut Control, api: &mut Api, granted: &mut Granted) -> Option<End> {
    let mut refused = control.refused.take().filter(|it| !it.is_empty())?;
    let mut steps = Vec::new();
    for (filter, _) in &refused {
        steps.extend(refuse(api, &mut control.record, filter));
    }
    for entry in granted {
        entry.take_if(|it| !control.record.filters.contains_key(&it.0));
    }
    steps.extend(save(&control.record));
    control.plan_first(steps);
    Some(refused.swap_remove(0).1)
}

/// Makes [`Step::Subscribed`]. Each filter gets the retained messages again. [MQTT-3.8.4-3]
pub(super) fn confirm(
    (control, retained): (&mut Control, &mut Retained),
    around: &mut Surroundings<'_>,
    id: u16,
    granted: Granted,
) {
    let code = |it: &Option<(Filter, u8)>| it.as_ref().map_or(write::REFUSED, |it| it.1);
    around.out.push(&write::suback(
        id,
        &Vec::from_iter(granted.iter().map(code)),
    ));
    for (filter, qos) in granted.into_iter().flatten() {
        if let Some(own) = control.record.filters.get_mut(&filter) {
            own.is_stored = own.qos > 0;
        }
        if filter.queue().is_none() && control.has_streams() {
            for (place, _) in filter.subjects() {
                let filter = filter.clone();
                retained.add(Read { filter, place, qos });
            }
        }
    }
}

/// Plans an UNSUBSCRIBE.
pub(super) fn unsubscribe(control: &mut Control, api: &mut Api, id: u16, filters: Granted) {
    let count = control.record.filters.len();
    for (filter, _) in filters.into_iter().flatten() {
        if let Some(mut own) = control.record.filters.remove(&filter) {
            control.plan(end_consumers(api, &filter, &mut own));
        }
    }
    if control.record.filters.len() < count {
        control.plan(save(&control.record));
    }
    control.plan([Step::Wait, Step::Unsubscribed(id)]);
}
