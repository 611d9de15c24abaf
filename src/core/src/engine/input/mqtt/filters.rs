//! SUBSCRIBE and UNSUBSCRIBE. Such a packet stays in the input until all of its filters are done.

use crate::client::device::RESERVED_PREFIX;
use crate::engine::Edge;
use crate::engine::input::operations;
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::interest::{ConnKey, DEVICE_MARK};
use crate::proto::mqtt::write::{self, GRANTED, REFUSED};
use crate::proto::mqtt::{Filters, topic};

/// Start of a filter whose messages a group of devices shares.
const SHARED: &str = "$share/";

/// The subscriptions for one filter.
struct Wanted {
    pattern: Vec<u8>,
    /// Queue group of a shared filter, or empty.
    queue: Vec<u8>,
}

impl Wanted {
    /// Returns `None` if the filter is invalid, or would need more than `bytes_max` bytes.
    fn new(filter: &str, bytes_max: usize) -> Option<Self> {
        let mut queue = Vec::new();
        let mut rest = filter;
        if let Some(shared) = filter.strip_prefix(SHARED) {
            let group;
            (group, rest) = shared
                .split_once('/')
                .filter(|it| !it.0.is_empty() && !it.0.contains(['+', '#']))?;
            topic::push_subject(&mut queue, group)?;
        }
        let pattern = topic::pattern(rest).filter(|it| !it.starts_with(RESERVED_PREFIX))?;
        (pattern.len() + queue.len() <= bytes_max).then_some(Wanted { pattern, queue })
    }

    /// Iterates over the subjects with their sids. `a/#` also matches `a`.
    fn subscriptions(&self) -> impl Iterator<Item = (&[u8], Vec<u8>)> {
        let subjects = [Some(&self.pattern[..]), self.pattern.strip_suffix(b".>")];
        // A queue group has no dot, so different filters have different sids.
        let sid = |place: &[u8]| [DEVICE_MARK, place, &self.queue, b".", &self.pattern].concat();
        subjects
            .into_iter()
            .flatten()
            .zip([b"0", b"1"])
            .map(move |(subject, place)| (subject, sid(place)))
    }

    fn remove(
        &self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
    ) -> Result<(), FullLane> {
        self.subscriptions()
            .try_for_each(|(_, sid)| operations::unsubscribe(parts, edge, key, &sid, 0))
    }

    /// Adds all subscriptions or none, and returns the code for SUBACK.
    ///
    /// # Cost
    /// A filter has at most two subscriptions.
    fn add(&self, parts: &mut Parts, edge: &mut impl Edge, key: ConnKey) -> Result<u8, FullLane> {
        let queue = Some(&self.queue[..]).filter(|it| !it.is_empty());
        for (subject, sid) in self.subscriptions() {
            if parts.interest.find(key, &sid).is_none() {
                operations::subscribe(parts, edge, key, subject, queue, &sid)?;
            }
            if parts.interest.find(key, &sid).is_none() {
                return self.remove(parts, edge, key).map(|()| REFUSED);
            }
        }
        Ok(GRANTED)
    }
}

/// Calls `apply` for the valid filters that are not done, until the share ends. Returns the codes
/// of all filters after the last one.
fn for_each<E: Edge>(
    parts: &mut Parts,
    edge: &mut E,
    key: ConnKey,
    filters: Filters<'_>,
    apply: impl Fn(&Wanted, &mut Parts, &mut E) -> Result<u8, FullLane>,
) -> Result<Option<Vec<u8>>, FullLane> {
    let done = parts.connections[key].device().filters_done();
    for (filter, _) in filters.skip(done) {
        let wanted = Wanted::new(filter, parts.cx.config.limits.control_line_bytes_max);
        let code = wanted.map_or(Ok(REFUSED), |it| apply(&it, parts, edge))?;
        parts.connections[key].device().end_filter(code);
        parts.cx.charge_interest(&mut parts.interest);
        if parts.cx.quota.is_spent(edge) {
            return Ok(None);
        }
    }
    Ok(Some(parts.connections[key].device().take_codes()))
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
    let codes = for_each(parts, edge, key, filters, |it, parts, edge| {
        it.add(parts, edge, key)
    })?;
    let answer = codes.map(|it| write::suback(id, &it));
    Ok(answer
        .inspect(|it| parts.connections.send_bytes(&mut parts.cx, key, it))
        .is_some())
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
    let remove = |it: &Wanted, parts: &mut Parts, edge: &mut _| {
        it.remove(parts, edge, key).map(|()| GRANTED)
    };
    let answer = for_each(parts, edge, key, filters, remove)?.map(|_| write::unsuback(id));
    Ok(answer
        .inspect(|it| parts.connections.send_bytes(&mut parts.cx, key, it))
        .is_some())
}
