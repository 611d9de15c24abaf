//! Answers the queries of monitoring about leaf connections.

use super::pages::SUBJECT_BYTES_MAX;
use super::snapshot;
use crate::engine::Engine;
use crate::engine::snapshot::{ConnQuery, LeafSnapshot, Page, RemoteSnapshot};
use crate::time::Time;

impl Engine {
    /// Returns a page of the established leaf connections. `query.closed` is ignored.
    ///
    /// # Cost
    /// Limited by the page size and by `SUBJECT_BYTES_MAX`.
    pub fn leaves_page(&self, query: &ConnQuery) -> Page<LeafSnapshot> {
        let mut page = Page {
            items: Vec::new(),
            next: None,
        };
        let Some(leaves) = &self.leaves else {
            return page;
        };
        let mut bytes = 0;
        for (count, connection) in (0..).zip(self.parts.connections.iter_from(query.from)) {
            let key = connection.id().key();
            if count == query.limit || bytes >= SUBJECT_BYTES_MAX {
                page.next = Some(key.0);
                break;
            }
            if connection.peer.is_leaf()
                && query.cid.is_none_or(|cid| cid == connection.peer.cid)
                && query.account.is_none_or(|id| id == connection.account())
            {
                let bytes_max = if query.subjects { SUBJECT_BYTES_MAX } else { 0 };
                let mut state = snapshot(connection, &self.parts.interest, bytes_max);
                bytes += state
                    .subjects
                    .iter()
                    .map(|it| it.len() + size_of_val(it))
                    .sum::<usize>();
                // Each member of a queue group is a subscription.
                state.subjects.dedup();
                page.items.extend(leaves.snapshot(key, state));
            }
        }
        page
    }

    /// Returns the state of the configured remotes.
    pub fn remotes(&self, now: Time) -> Vec<RemoteSnapshot> {
        self.leaves
            .as_ref()
            .map_or_else(Vec::new, |leaves| leaves.remotes(now))
    }
}
