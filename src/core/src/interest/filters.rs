//! Permission filters of wildcard subscriptions.
//!
//! A filter withholds messages that match a subscription, but that its user may not receive. Few
//! subscriptions have one. A subscription record therefore has only one bit for it, and the filters
//! are stored here. They are applied when a match result is built or updated, so they cost nothing
//! when a message is delivered.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::subs::{Sub, SubId};
use crate::permissions::DeliveryFilter;

/// Per-subscription filters that block messages the subscriber is not permitted to receive.
#[derive(Debug, Default)]
pub(super) struct Filters {
    filters: BTreeMap<SubId, Arc<DeliveryFilter>>,
}

impl Filters {
    /// Returns the permission filter of a subscription.
    #[inline]
    pub(super) fn get(&self, id: SubId, sub: &Sub) -> Option<&Arc<DeliveryFilter>> {
        if sub.is_filtered() {
            self.filters.get(&id)
        } else {
            None
        }
    }

    /// Sets the permission filter of a subscription. `None` removes it.
    pub(super) fn set(&mut self, id: SubId, sub: &mut Sub, filter: Option<Arc<DeliveryFilter>>) {
        sub.set_filtered(filter.is_some());
        match filter {
            Some(filter) => {
                self.filters.insert(id, filter);
            }
            None => self.remove(id),
        }
    }

    /// Removes the permission filter of a subscription, but does not update the subscription
    /// record.
    pub(super) fn remove(&mut self, id: SubId) {
        self.filters.remove(&id);
    }

    /// Returns the number of permission filters.
    pub(super) fn len(&self) -> usize {
        self.filters.len()
    }
}
