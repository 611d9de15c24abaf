//! A step of a takeover in which each member sends one result to the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::SECOND;
use crate::interface::{Member, Nanos};

/// Time before a failed job is repeated, and before a result is sent again.
pub(super) const RETRY_DELAY: Nanos = 2 * SECOND;

/// A member with the id of its process. Its volume can change between two processes.
pub(super) type Process = (Member, u64);

/// The results of one step.
#[derive(Default)]
pub(super) struct Exchange<T> {
    /// The last result of each member, with the processes whose volumes it follows from.
    results: BTreeMap<Member, (Vec<Process>, Arc<T>)>,
    send_at: Nanos,
}

impl<T> Exchange<T> {
    /// Returns the result of a `member` if it follows from the volumes of `all` processes.
    pub(super) fn get(&self, member: &Member, all: &[Process]) -> Option<Arc<T>> {
        let known = self.results.get(member).filter(|it| it.0 == all);
        known.map(|it| it.1.clone())
    }

    pub(super) fn note(&mut self, member: Member, processes: Vec<Process>, result: Arc<T>) {
        self.results.insert(member, (processes, result));
    }

    /// Notes the result of the `own` member, which is then due.
    pub(super) fn note_own(&mut self, own: Member, processes: Vec<Process>, result: T) {
        self.note(own, processes, result.into());
        self.send_at = 0;
    }

    /// Returns the result of the `own` member whenever it should be sent.
    pub(super) fn due(&mut self, own: &Member, now: Nanos) -> Option<(Vec<Process>, Arc<T>)> {
        let result = self.results.get(own).filter(|_| self.send_at <= now)?;
        self.send_at = now + RETRY_DELAY;
        Some(result.clone())
    }
}
