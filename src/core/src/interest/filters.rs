//! What happens between a published subject and a subscription: permissions may withhold the
//! message, and a stream import may show it under another subject.
//!
//! Few subscriptions have such a filter. A subscription record therefore has only one bit for it,
//! and the filters are stored here. They are applied when a match result is built or updated, so
//! they cost nothing when a message is delivered.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::subs::{Sub, SubId};
use crate::accounts::StreamImport;
use crate::permissions::DeliveryFilter;

#[derive(Clone, Debug, Default)]
pub(super) struct Filter {
    /// Subjects that the subscriber may not receive, as it would see them.
    pub(super) denied: Option<Arc<DeliveryFilter>>,
    /// Import of a [shadow](super::shadows).
    pub(super) import: Option<Arc<StreamImport>>,
}

impl Filter {
    /// Returns `None` if such a filter would have no effect.
    pub(super) fn new(
        denied: Option<Arc<DeliveryFilter>>,
        import: Option<Arc<StreamImport>>,
    ) -> Option<Self> {
        (denied.is_some() || import.is_some()).then_some(Filter { denied, import })
    }

    /// Returns the subject under which the subscriber sees a message, or `None` if it is withheld.
    pub(super) fn apply<'a>(&self, published: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let mut subject = Cow::Borrowed(published);
        if let Some(import) = &self.import {
            let mut local = Vec::with_capacity(2 * published.len());
            let is_valid = import.translate(published, &mut local);
            subject = Cow::Owned(is_valid.then_some(local)?);
        }
        let is_denied = self
            .denied
            .as_ref()
            .is_some_and(|denied| denied.denies(&subject));
        (!is_denied).then_some(subject)
    }
}

/// Filters of all subscriptions that have one.
#[derive(Debug, Default)]
pub(super) struct Filters {
    filters: BTreeMap<SubId, Filter>,
}

impl Filters {
    /// Returns the filter of a subscription.
    #[inline]
    pub(super) fn get(&self, id: SubId, sub: &Sub) -> Option<&Filter> {
        if sub.is_filtered() {
            self.filters.get(&id)
        } else {
            None
        }
    }

    /// Sets the filter of a subscription. `None` removes it.
    pub(super) fn set(&mut self, id: SubId, sub: &mut Sub, filter: Option<Filter>) {
        sub.set_filtered(filter.is_some());
        match filter {
            Some(filter) => {
                self.filters.insert(id, filter);
            }
            None => self.remove(id),
        }
    }

    /// Removes the filter of a subscription, but does not update the subscription record.
    pub(super) fn remove(&mut self, id: SubId) {
        self.filters.remove(&id);
    }

    /// Returns the number of filters.
    pub(super) fn len(&self) -> usize {
        self.filters.len()
    }
}
