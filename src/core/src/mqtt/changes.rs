//! Plans the steps of SUBSCRIBE and UNSUBSCRIBE. The engine has already changed the direct
//! subscriptions, because it checks their permissions and limits.

use std::mem;

use super::api::Api;
use super::ask::{Read, Step};
use super::control::Control;
use super::filter::Filter;
use super::names::Stream;
use super::record::{Extras, Owner, Record, Subscription};
use super::retained::Retained;
use super::surroundings::{End, Surroundings};
use crate::proto::mqtt::{FilterOptions, Reason, RetainHandling, write};
use crate::time::Time;

/// A filter of a packet with its options, or why it is refused.
pub(crate) type Asked = Result<(Filter, FilterOptions), Reason>;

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

fn qos_max(control: &Control, around: &Surroundings<'_>, filter: &Filter) -> u8 {
    match control.has_streams() {
        true if filter.queue().is_some() && around.needs_queue_group(filter) => 0,
        // Another member would get a message with QoS 2 again.
        true if around.config.downgrades_qos2 || filter.queue().is_some() => 1,
        true => 2,
        false => 0,
    }
}

/// Plans a SUBSCRIBE, and lowers the QoS in `granted` to what the server gives.
pub(super) fn subscribe(
    control: &mut Control,
    (api, around): (&mut Api, &Surroundings<'_>),
    id: u16,
    granted: &mut [Asked],
) {
    let sizes = control
        .record
        .filters
        .iter()
        .map(|it| Record::bytes_for(it.0, it.1.qos, it.1.extras));
    let is_clean = control.record.is_clean;
    let mut bytes = if is_clean { 0 } else { sizes.sum() };
    let (mut added, mut has_changed) = (Vec::new(), false);
    for entry in granted {
        let Ok((filter, options)) = entry else {
            continue;
        };
        options.qos = options.qos.min(qos_max(control, around, filter));
        let extras = Extras {
            is_no_local: options.is_no_local,
            keeps_retain_flag: options.keeps_retain_flag,
            id: options.id,
        };
        let record = &mut control.record;
        let old = record.filters.get(filter).map(|it| (it.qos, it.extras));
        if old.is_some() && options.retain_handling == RetainHandling::IfNew {
            options.retain_handling = RetainHandling::Never;
        }
        if old == Some((options.qos, extras)) {
            continue;
        }
        bytes += Record::bytes_for(filter, options.qos, extras);
        // The record is a message, which other servers must accept.
        if !is_clean && old.is_none() && bytes > around.payload_bytes_max {
            refuse(api, record, filter);
            *entry = Err(Reason::QuotaExceeded);
            continue;
        }
        record.has_extras |= extras != Extras::default();
        record.has_no_local |= extras.is_no_local;
        let own = record.filters.entry(filter.clone()).or_default();
        // An older subscription gets its messages directly until its consumers exist.
        (own.qos, own.extras, has_changed) = (options.qos, extras, true);
        own.is_stored |= old.is_none();
        if own.qos == 0 {
            let steps = end_consumers(api, filter, own);
            control.plan(steps);
        }
        added.extend(control.complete(api, filter));
    }
    if has_changed {
        control.plan(save(&control.record));
    }
    control.refused = Some(Vec::new());
    // The consumer of a shared filter may exist, and have a longer life than this member needs.
    let create = |it: &Owner| match it.queue() {
        Some(_) => Step::Check(it.clone()),
        None => Step::Create(it.clone()),
    };
    control.plan(added.iter().map(create));
    control.plan([Step::Wait, Step::Undo, Step::StartFilters]);
    // A message that is retained after SUBACK arrives directly, so the first reads come before.
    control.plan([Step::Wait, Step::Subscribed(id)]);
    control.plan(added.into_iter().map(Step::Listen));
}

/// Makes [`Step::Undo`], and returns why the first filter was refused.
pub(super) fn undo(control: &mut Control, api: &mut Api, granted: &mut [Asked]) -> Option<End> {
    let mut refused = control.refused.take().filter(|it| !it.is_empty())?;
    let mut steps = Vec::new();
    for (owner, _) in &refused {
        match owner {
            Owner::Filter(filter, _) => steps.extend(refuse(api, &mut control.record, filter)),
            // QoS 2 then holds only within a connection.
            Owner::Markers => control.record.markers = None,
        }
    }
    if refused.iter().any(|it| it.0 != Owner::Markers) {
        control.deny_presence();
    }
    for entry in granted {
        if matches!(entry, Ok(it) if !control.record.filters.contains_key(&it.0)) {
            *entry = Err(Reason::QuotaExceeded);
        }
    }
    steps.extend(save(&control.record));
    control.plan_first(steps);
    Some(refused.swap_remove(0).1)
}

/// Makes [`Step::StartFilters`]. Each filter gets the retained messages again. [MQTT-3.8.4-3]
pub(super) fn start_filters(
    (control, retained): (&mut Control, &mut Retained),
    now: Time,
    granted: &[Asked],
) {
    for (filter, options) in granted.iter().flatten() {
        if let Some(own) = control.record.filters.get_mut(filter) {
            own.is_stored = own.qos > 0;
        }
        let is_wanted = options.retain_handling != RetainHandling::Never;
        if is_wanted && filter.queue().is_none() && control.has_streams() {
            for (place, _) in filter.subjects() {
                let (filter, qos, id) = (filter.clone(), options.qos, options.id);
                let read = Read {
                    filter,
                    place,
                    qos,
                    id,
                    walk_from: None,
                };
                retained.add(read, now);
            }
        }
    }
}

/// Makes [`Step::Subscribed`].
pub(super) fn confirm(
    retained: &mut Retained,
    around: &mut Surroundings<'_>,
    id: u16,
    granted: &[Asked],
) {
    let results = granted
        .iter()
        .map(|it| Ok(it.as_ref().map_err(|it| *it)?.1.qos));
    write::suback(&mut around.out.bytes, around.terms.version, id, results);
    retained.release();
}

/// Plans an UNSUBSCRIBE.
pub(super) fn unsubscribe(control: &mut Control, api: &mut Api, id: u16, filters: Vec<Asked>) {
    let mut remove = |entry: Asked| {
        let (filter, _) = entry?;
        let found = control.record.filters.remove(&filter);
        let mut own = found.ok_or(Reason::NoSubscription)?;
        control.plan(end_consumers(api, &filter, &mut own));
        Ok(Reason::Success)
    };
    let reasons = Box::from_iter(
        filters
            .into_iter()
            .map(|it| remove(it).unwrap_or_else(|it| it)),
    );
    if reasons.contains(&Reason::Success) {
        control.plan(save(&control.record));
    }
    control.plan([Step::Wait, Step::Unsubscribed(id, reasons)]);
}
