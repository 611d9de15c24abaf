//! Subscriptions of a connection that moves to another shard.
//!
//! The other shards learn the new place like any change of interest. The shard for routes is not
//! told of an end and a start, because other servers must not see a gap.

use std::sync::Arc;

use super::{AccountId, ConnKey, ConnSubs, Inserted, Interest, SubId};
use crate::accounts::StreamImport;
use crate::permissions::DeliveryFilter;

/// Subscription on its way to another shard.
#[derive(Debug)]
pub(crate) struct MovedSub {
    subject: Box<[u8]>,
    queue: Box<[u8]>,
    sid: Box<[u8]>,
    denied: Option<Arc<DeliveryFilter>>,
    delivered: u64,
    max: u64,
}

impl Interest {
    /// Returns whether a subscription can receive imported messages.
    pub(crate) fn has_shadows(&self, id: SubId) -> bool {
        !self.shadows.of(id).is_empty()
    }

    /// Removes all subscriptions of a connection, oldest first. The statistics count them as if
    /// they had never been on this shard.
    ///
    /// # Cost
    /// Each removal is charged.
    pub(crate) fn take_subscriptions(&mut self, conn_subs: &mut ConnSubs) -> Vec<MovedSub> {
        let client_changes = self.client_changes.take();
        let mut moved = Vec::with_capacity(conn_subs.len());
        while let Some(id) = conn_subs.first() {
            let sub = &self.subs[id];
            let filter = self.filters.get(id, sub);
            moved.push(MovedSub {
                subject: sub.subject().into(),
                queue: sub.queue_name().into(),
                sid: sub.sid().into(),
                denied: filter.and_then(|filter| filter.denied.clone()),
                delivered: sub.delivered,
                max: sub.max,
            });
            let all = self.shadows.of(id).iter().chain([&id]);
            let accounts: Vec<AccountId> = all.map(|&id| self.subs[id].account()).collect();
            self.remove(conn_subs, id);
            for account in accounts {
                self.counts.forget(account);
            }
        }
        self.client_changes = client_changes;
        moved
    }

    /// Adds subscriptions that another shard has taken out. They are announced when the lanes have
    /// room.
    ///
    /// # Cost
    /// Linear in their size, like their removal.
    pub(crate) fn put_subscriptions(
        &mut self,
        (account, conn): (AccountId, ConnKey),
        conn_subs: &mut ConnSubs,
        moved: Vec<MovedSub>,
        imports: &[Arc<StreamImport>],
    ) {
        let client_changes = self.client_changes.take();
        for it in moved {
            let (subject, queue, announced) = (&it.subject, &*it.queue, self.announced.take());
            let (sid, group) = (&it.sid, Some(queue));
            let added =
                self.subscribe_filtered(account, conn, conn_subs, subject, group, sid, it.denied);
            self.announced = announced;
            let Ok(Inserted::New(id)) = added else {
                debug_assert!(false, "a subscription was valid on another shard");
                continue;
            };
            (self.subs[id].delivered, self.subs[id].max) = (it.delivered, it.max);
            if let Some(announced) = &mut self.announced {
                announced.add_later(&self.hashes, account, subject, queue);
            }
            self.set_imports(conn_subs, id, imports, false);
        }
        self.client_changes = client_changes;
    }

    /// Tells the shard for routes that subscriptions have ended on their way to this shard.
    ///
    /// # Cost
    /// Linear in their size.
    pub(crate) fn abandon_subscriptions(&mut self, cid: u64, moved: &[MovedSub]) {
        if let Some(changes) = &mut self.client_changes {
            for sub in moved {
                changes.end(cid, &sub.sid, &sub.subject);
            }
        }
    }
}
