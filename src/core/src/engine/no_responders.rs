//! Sends the status 503 ("no responders") for a request that nobody has received.
//!
//! The status goes to a subscription of the publisher that matches the reply subject. Finding it
//! takes several turns if thousands of subscriptions match and the publisher has thousands of its
//! own. The publisher is paused meanwhile, so that the status precedes its next PONG.

use std::collections::{BTreeMap, VecDeque};

use super::Engine;
use super::connection::{Connection, Job};
use super::requests::RequestId;
use crate::interest::{ConnKey, MatchHint, SearchId, SubId};
use crate::proto::encode;

/// Status that waits for the search of its subscription.
#[derive(Debug)]
struct PendingStatus {
    publisher: ConnKey,
    /// Connection id of the publisher, because its key can be reused.
    cid: u64,
    subject: Box<[u8]>,
    reply: Box<[u8]>,
}

/// Statuses that wait for a search, oldest first.
///
/// A paused publisher has one of them, and one for each request that was still in a lane.
#[derive(Debug, Default)]
pub(super) struct PendingStatuses {
    queue: VecDeque<PendingStatus>,
    /// Suspended search for the first status in `queue`.
    search: Option<SearchId>,
    /// Number of statuses in `queue` for each connection id.
    counts: BTreeMap<u64, usize>,
}

impl PendingStatuses {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    fn push(&mut self, status: PendingStatus) {
        *self.counts.entry(status.cid).or_default() += 1;
        self.queue.push_back(status);
    }

    /// Counts a status that was taken from the queue as finished. Returns whether it was the last
    /// one of its publisher.
    fn finish(&mut self, status: &PendingStatus) -> bool {
        let left = self.counts.remove(&status.cid).map_or(0, |count| count - 1);
        if left > 0 {
            self.counts.insert(status.cid, left);
        }
        left == 0
    }
}

impl Engine {
    /// Handles the report that nobody has received a copy of a request. The publisher gets the
    /// status when all copies have been reported.
    #[cold]
    pub(super) fn handle_unanswered(
        &mut self,
        key: ConnKey,
        request: Option<RequestId>,
        subject: &[u8],
        reply: &[u8],
    ) {
        if request.is_none_or(|id| self.requests.is_unanswered_everywhere(id)) {
            self.send_no_responders(key, subject, reply);
        }
    }

    /// Sends a 503 status to the publisher of a request to `subject` that nobody received. Pauses
    /// the publisher if the status must follow in a later turn.
    ///
    /// Does nothing if the publisher has no subscription for the reply subject. The status does not
    /// count towards the maximum of that subscription, as in nats-server 2.9 to 2.15.
    #[cold]
    pub(super) fn send_no_responders(&mut self, key: ConnKey, subject: &[u8], reply: &[u8]) {
        let work_max = self.search_work_max();
        let Some(publisher) = self.connections.find_mut(key) else {
            return;
        };
        let own = if publisher.jobs.contains(Job::Status) {
            Err(())
        } else {
            Ok(self.interest.find_own(
                crate::interest::AccountId::DEFAULT,
                key,
                &publisher.subs,
                reply,
                work_max,
                usize::MAX,
            ))
        };
        match own {
            Ok(None) => {}
            Ok(Some(own)) => self.enqueue_status(key, own, subject, reply),
            Err(()) => {
                publisher.jobs.insert(Job::Status);
                self.pending_statuses.push(PendingStatus {
                    publisher: key,
                    cid: publisher.peer.cid,
                    subject: subject.into(),
                    reply: reply.into(),
                });
            }
        }
        self.charge_interest();
    }

    fn enqueue_status(&mut self, key: ConnKey, own: SubId, subject: &[u8], reply: &[u8]) {
        let mut line = [b"HMSG ", reply, b" ", self.interest.sub(own).sid(), b" "].concat();
        encode::push_no_responders(&mut line, subject);
        self.enqueue(key, &line);
    }

    /// Continues the search for the oldest pending status. When it is complete, sends the status
    /// and resumes the publisher.
    pub(super) fn continue_pending_statuses(&mut self) {
        let Some(status) = self.pending_statuses.queue.pop_front() else {
            return;
        };
        let (key, search) = (status.publisher, self.pending_statuses.search.take());
        let is_publisher = |c: &Connection| c.peer.cid == status.cid && c.is_open();
        if !self.connections.find(key).is_some_and(is_publisher) {
            if let Some(search) = search {
                self.interest.cancel_search(search);
            }
            self.pending_statuses.finish(&status);
            return;
        }
        let work_max = self.search_work_max().max(1);
        let hint = match search {
            Some(search) => self.interest.continue_search(search, work_max),
            None => Ok(MatchHint::default()),
        };
        let own = hint
            .and_then(|mut hint| {
                self.interest.match_within(
                    crate::interest::AccountId::DEFAULT,
                    &status.reply,
                    &mut hint,
                    work_max,
                )
            })
            .map(|found| self.interest.own_receiver(found, key));
        self.charge_interest();
        match own {
            Ok(None) => {}
            Ok(Some(own)) => self.enqueue_status(key, own, &status.subject, &status.reply),
            Err(search) => {
                self.pending_statuses.search = Some(search);
                self.pending_statuses.queue.push_front(status);
                return;
            }
        }
        if self.pending_statuses.finish(&status)
            && let Some(publisher) = self.connections.find_mut(key)
        {
            publisher.jobs.remove(Job::Status);
            self.mark_ready(key);
        }
    }
}
