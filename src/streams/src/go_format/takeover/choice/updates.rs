//! Whether an update has changed the limit for each subject shortly before a kill.

use super::{CREATION_SPREAD, Candidate, Choice};
use crate::api::SECOND;
use crate::interface::Nanos;

/// Longest time from a change of a stream until nats-server writes its index.
const INDEX_DELAY: Nanos = 180 * SECOND;

impl Choice<'_> {
    /// Returns whether that limit may have been lower since the index of the first of the `copies`.
    pub(super) fn suspects_lower_limit(&self, copies: &[Candidate]) -> bool {
        let config = &self.definition.config;
        let current = || {
            copies
                .iter()
                .filter(|it| it.copy.definition.config == *config)
        };
        let logged = || current().filter_map(|it| it.volume.assignment(self.key));
        // Where the logs lack the start of the stream, only the time of its file shows an update.
        let updated_at = current().map(|it| it.copy.configured_at).min();
        let known_until = copies[0]
            .copy
            .unindexed
            .indexed_until
            .max(
                self.unindexed_since()
                    .unwrap_or(Nanos::MAX)
                    .saturating_sub(INDEX_DELAY),
            )
            .max(self.definition.created.saturating_add(CREATION_SPREAD));
        let has_unknown_update =
            logged().all(|it| it.snapshot.is_some()) && updated_at > Some(known_until);
        config.max_msgs_per_subject != 1
            && (has_unknown_update || logged().any(|it| it.has_raised_subject_limit))
    }
}
