//! Whether a copy may have *extras*: messages that nats-server had removed before a kill, and whose
//! removal [no file proves](crate::go_format::replaced).

use super::{CREATION_SPREAD, Candidate, Choice};
use crate::api::SECOND;
use crate::interface::Nanos;

/// Longest time from a change of a stream until nats-server writes its index.
const INDEX_DELAY: Nanos = 180 * SECOND;

impl Choice<'_> {
    /// Returns whether the first of the `copies` may have extras behind a valid message.
    pub(super) fn suspects_extras(&self, copies: &[Candidate]) -> bool {
        let config = &self.definition.config;
        let copy = copies[0].copy;
        let limit = config.max_msgs_per_subject;
        let changes = &copy.unindexed;
        if changes.has_gaps && (limit > 0 || config.allow_rollup_hdrs) {
            return true;
        }
        let Some(since) = changes.first_time.or(self.tail.map(|it| it.first_time)) else {
            return false;
        };
        // A file can have a time in whole seconds.
        let is_config_known = copy.configured_at < since.saturating_sub(SECOND);
        // A removed message may have replaced another one. Only a known limit of 1 proves that.
        let has_removals = changes.has_deletions || self.has_removals() || config.allow_msg_ttl;
        let is_proof = limit == 1 && copy.configured_at < since;
        (has_removals && limit > 0 && !is_proof)
            || (!is_config_known && self.may_have_raised_limit(copies, since))
    }

    /// Returns whether the limit for each subject may have been lower after the time `since`.
    fn may_have_raised_limit(&self, copies: &[Candidate], since: Nanos) -> bool {
        let config = &self.definition.config;
        let current = || {
            copies
                .iter()
                .filter(|it| it.copy.definition.config == *config)
        };
        let logged = current().map(|it| it.volume.assignment(self.key)?.is_subject_limit_raised);
        logged.max().flatten().unwrap_or_else(|| {
            // A restart writes the file, too. One that is too young has been copied.
            let updated_at = current().map(|it| it.copy.configured_at).min();
            let start = since.max(self.definition.created.saturating_add(CREATION_SPREAD));
            let times = start..self.last_time().saturating_add(INDEX_DELAY);
            config.max_msgs_per_subject != 1 && updated_at.is_some_and(|it| times.contains(&it))
        })
    }
}
