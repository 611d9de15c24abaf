//! Stream imports. A subscription that can receive imported messages has a *shadow* for each
//! import: a subscription of the same connection in the exporter's account.
//!
//! Other shards and our other servers know a shadow as the subscription of an importer, because
//! messages that have passed a service import must not reach it. Go servers cannot tell it from an
//! ordinary subscription. Its
//! [filter](super::filters) gives each message the subject that the importer expects. It is not in
//! the list of its connection, has no sid of its own, and ends with its parent.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Interest;
use super::filters::Filter;
use super::match_set::Receiver;
use super::subs::{ConnSubs, Owner, SubId};
use crate::accounts::StreamImport;
use crate::meter::{REMOVAL_WORK, comparison_work, count_steps};

/// Shadows of all connections of a shard.
#[derive(Debug, Default)]
pub(super) struct Shadows {
    by_parent: BTreeMap<SubId, Vec<SubId>>,
    /// List that holds their records.
    records: ConnSubs,
}

impl Shadows {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    #[inline]
    pub(super) fn of(&self, parent: SubId) -> &[SubId] {
        self.by_parent.get(&parent).map_or(&[], Vec::as_slice)
    }
}

/// Returns a sid that distinguishes a shadow on the shard for routes. No client can send it.
pub(super) fn route_sid(id: SubId) -> [u8; 5] {
    let [a, b, c, d] = id.0.to_le_bytes();
    [b' ', a, b, c, d]
}

impl Interest {
    /// Returns the import of the subscription `id`, if it is a shadow.
    pub(crate) fn import_of(&self, id: SubId) -> Option<&StreamImport> {
        self.filters.get(id, &self.subs[id])?.import.as_deref()
    }

    /// Gives the subscription `parent` exactly the shadows for `imports`. With `is_urgent`, new
    /// ones are announced at once, for which the caller must have reserved room.
    ///
    /// Shadows that stay keep their ids, so that deliveries that are under way still reach them.
    pub fn set_imports(
        &mut self,
        conn_subs: &mut ConnSubs,
        parent: SubId,
        imports: &[Arc<StreamImport>],
        is_urgent: bool,
    ) {
        let mut old = self.shadows.by_parent.remove(&parent).unwrap_or_default();
        let mut shadows = Vec::new();
        for import in imports {
            count_steps(1);
            let subject = self.subs[parent].subject();
            self.meter.charge(comparison_work(subject, subject));
            let Some(pattern) = import.shadow(subject) else {
                continue;
            };
            let import_of = |id: SubId| self.filters.get(id, &self.subs[id])?.import.as_ref();
            // Both lists usually have the same order.
            shadows.push(
                match old.iter().position(|&id| import_of(id) == Some(import)) {
                    Some(at) => old.remove(at),
                    None => self.add_shadow(conn_subs, parent, import, &pattern, is_urgent),
                },
            );
        }
        for id in old {
            self.remove_shadow(conn_subs, id, false);
        }
        if !shadows.is_empty() {
            self.shadows.by_parent.insert(parent, shadows);
        }
    }

    fn add_shadow(
        &mut self,
        conn_subs: &mut ConnSubs,
        parent: SubId,
        import: &Arc<StreamImport>,
        pattern: &[u8],
        is_urgent: bool,
    ) -> SubId {
        let (sub, account) = (&self.subs[parent], import.exporter);
        let (owner, sid, queue) = (
            Owner::Conn(sub.conn()),
            sub.sid().to_vec(),
            sub.queue_name().to_vec(),
        );
        let filter = Filter {
            denied: self
                .filters
                .get(parent, sub)
                .and_then(|it| it.denied.clone()),
            import: Some(Arc::clone(import)),
        };
        self.meter
            .charge(REMOVAL_WORK + pattern.len() + sid.len() + queue.len());
        let id = self.subs.insert(
            account.for_importers(),
            owner,
            &mut self.shadows.records,
            pattern,
            &sid,
            &queue,
        );
        self.subs[id].set_parent(parent);
        let announced_account = self.subs[id].announced_account();
        let receiver = Receiver {
            sub: id,
            owner,
            sid: &sid,
            queue: &queue,
            account,
            filter: Some(&filter),
            is_importer: true,
        };
        self.add_to_indexes(id, pattern, &receiver);
        self.charge(conn_subs, id);
        self.filters.set(id, &mut self.subs[id], Some(filter));
        match &mut self.announced {
            Some(announced) if is_urgent => {
                announced.add(&self.hashes, announced_account, pattern, &queue)
            }
            Some(announced) => {
                announced.add_later(&self.hashes, announced_account, pattern, &queue)
            }
            None => {}
        }
        if let Some(changes) = &mut self.client_changes {
            changes.start(
                announced_account,
                conn_subs.cid(),
                &route_sid(id),
                pattern,
                &queue,
            );
        }
        if self.leaves.is_some() {
            self.pass_on(conn_subs.cid(), id, None);
        }
        self.counts.count_insert(account, conn_subs);
        id
    }

    /// Removes the shadows of a subscription.
    ///
    /// # Cost
    /// Each removal is charged.
    #[cold]
    pub(super) fn remove_shadows(
        &mut self,
        conn_subs: &mut ConnSubs,
        parent: SubId,
        is_urgent: bool,
    ) {
        for id in self.shadows.by_parent.remove(&parent).unwrap_or_default() {
            self.remove_shadow(conn_subs, id, is_urgent);
        }
    }

    fn remove_shadow(&mut self, conn_subs: &mut ConnSubs, id: SubId, is_urgent: bool) {
        let sub = self.subs.remove(&mut self.shadows.records, id);
        self.forget(conn_subs, id, &sub, is_urgent);
        if let Some(changes) = &mut self.client_changes {
            changes.end(conn_subs.cid(), &route_sid(id), sub.subject());
        }
    }
}
