//! The [stop record](crate::catalogue::Profile::stop) that a member leaves in the catalogue.
//!
//! 1. The member closes the replicas that a smaller cluster could depend on. It waits briefly for
//!    those that still lead, hand over or read their files.
//! 2. If there are any, or the cluster has five members, it syncs a *mark*. With that, its next
//!    process starts no replica before its catalogue is fresh. Streams without a group always wait
//!    for that.
//! 3. Its pulse has the record, which the registrar commits like any other profile.

use std::io;
use std::rc::Rc;

use crate::api::MILLISECOND;
use crate::catalogue::{Cluster, Entry, LogEnd};
use crate::files::rescue::{self, STOP_MARK};
use crate::interface::Nanos;
use crate::runtime::Job;

/// Longest wait for the replicas that cannot be closed at once.
const CLOSING_TIME: Nanos = 100 * MILLISECOND;

/// Longest time by which the complete record delays a stop.
const RECORD_TIME: Nanos = 400 * MILLISECOND;

/// Fewest members whose catalogue keeps its majority when a stream loses two voters.
const MEMBERS_MIN: usize = 5;

enum Phase {
    Running,
    /// The record waits for further replicas, at most until this time.
    Closing(Vec<LogEnd>, Nanos),
    /// The record waits for the mark, at most until this time.
    Marking(Rc<[LogEnd]>, Nanos),
    /// The record waits for its commit, at most until this time.
    Announced(Rc<[LogEnd]>, Nanos),
}

/// The last and the next stop of this member.
pub(super) struct Stop {
    cluster: Rc<Cluster>,
    phase: Phase,
    has_mark: bool,
    /// A job that writes or removes the mark, and returns whether that exists.
    job: Option<Job<io::Result<bool>>>,
}

/// Returns whether the record of a stop can spare a stream its rescue.
pub(super) fn needs_log_end(cluster: &Cluster, entry: &Entry) -> bool {
    let catalogue = cluster.catalogue();
    let removed = entry.holders.iter().filter(|it| catalogue.is_removed(it));
    entry.holders.len() > 2 && catalogue.remaining().count() + removed.count() >= MEMBERS_MIN
}

impl Stop {
    pub(super) fn new(cluster: Rc<Cluster>, has_mark: bool) -> Self {
        Self {
            cluster,
            phase: Phase::Running,
            has_mark,
            job: None,
        }
    }

    /// Returns whether the catalogue may count on replicas here that do not run.
    pub(super) fn has_mark(&self) -> bool {
        self.has_mark
    }

    /// Returns the record for the pulse.
    pub(super) fn record(&self) -> Option<Rc<[LogEnd]>> {
        match &self.phase {
            Phase::Announced(ends, _) => Some(ends.clone()),
            _ => None,
        }
    }

    /// Begins the stop of a member with a fresh catalogue.
    pub(super) fn begin(&mut self) {
        self.phase = Phase::Closing(Vec::new(), self.cluster.now() + CLOSING_TIME);
    }

    /// Lets `close` add replicas to the record, which must stay closed. It learns whether this is
    /// its last turn, and returns whether it has closed all.
    pub(super) fn collect(&mut self, close: impl FnOnce(&mut Vec<LogEnd>, bool) -> bool) {
        if let Phase::Closing(ends, until) = &mut self.phase
            && let now = self.cluster.now()
            && (close(ends, *until <= now) || *until <= now)
        {
            // The catalogue searches the ends by their stream.
            ends.sort_by_key(|it| it.stream);
            self.phase = Phase::Marking(ends.as_slice().into(), now + RECORD_TIME);
        }
    }

    /// Takes the next step. Returns whether the pulse has changed.
    pub(super) fn advance(&mut self, is_fresh: bool) -> bool {
        if let Some(job) = &self.job {
            let Some(result) = job.take() else {
                return false;
            };
            self.job = None;
            // A mark that stays only delays a start. Without one, the stop leaves no record.
            self.has_mark = *result.as_ref().unwrap_or(&false);
            if result.is_err() {
                self.phase = Phase::Running;
            }
        }
        match &self.phase {
            Phase::Running if self.has_mark && is_fresh => self.set_mark(false),
            Phase::Marking(ends, _) if !self.has_mark && (!ends.is_empty() || self.is_large()) => {
                self.set_mark(true)
            }
            Phase::Marking(ends, until) => {
                self.phase = Phase::Announced(ends.clone(), *until);
                return true;
            }
            _ => {}
        }
        false
    }

    /// Returns whether the others could remove this member and a second one. Both must not return
    /// with a stream of two replicas that has been deleted meanwhile.
    fn is_large(&self) -> bool {
        self.cluster.catalogue().remaining().count() >= MEMBERS_MIN
    }

    fn set_mark(&mut self, exists: bool) {
        self.job = Some(self.cluster.runtime().spawn(move |disk| {
            rescue::write(disk, STOP_MARK, exists.then_some(&true)).map(|()| exists)
        }));
    }

    /// Returns whether the process should not end yet.
    pub(super) fn is_pending(&self) -> bool {
        let has_time = match self.phase {
            Phase::Running => return false,
            Phase::Closing(..) => true,
            Phase::Marking(_, until) | Phase::Announced(_, until) => self.cluster.now() < until,
        };
        let catalogue = self.cluster.catalogue();
        let profile = catalogue.members().get(self.cluster.own());
        has_time
            && profile.is_some_and(|it| it.stop.is_none())
            && self.cluster.missing_majority().is_none()
    }
}
