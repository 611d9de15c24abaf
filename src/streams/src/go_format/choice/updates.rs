//! Whether an update has changed the limit for each subject shortly before a kill.

use serde::Serialize;

use super::{CREATION_SPREAD, Candidate, Choice};
use crate::api::SECOND;
use crate::interface::Nanos;

/// Longest time from a change of a stream until nats-server writes its index.
const INDEX_DELAY: Nanos = 180 * SECOND;

/// What the volumes tell about the updates of a stream since its last index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(in crate::go_format) enum Updates {
    #[default]
    Harmless,
    /// There was one, but no log has the former configuration.
    Unknown,
    /// One has raised or removed `max_msgs_per_subject`.
    RaisedLimit,
}

impl Choice<'_> {
    /// Judges the updates for the first of the `copies`.
    pub(super) fn judge_updates(&self, copies: &[Candidate]) -> Updates {
        let config = &self.definition.config;
        let current = || {
            copies
                .iter()
                .filter(|it| it.copy.definition.config == *config)
        };
        let logged = || current().filter_map(|it| it.volume.assignment(self.key));
        // A restart of one server writes its file, too. A file that is too young has been copied.
        let updated_at = current().map(|it| it.copy.configured_at).min();
        let created = self.definition.created.saturating_add(CREATION_SPREAD);
        let start = self.unindexed_since().unwrap_or(Nanos::MAX).max(created);
        let times = start..self.last_time().saturating_add(INDEX_DELAY);
        if logged().any(|it| it.has_raised_subject_limit) {
            Updates::RaisedLimit
        } else if logged().all(|it| it.is_in_snapshot)
            && config.max_msgs_per_subject != 1
            && updated_at.is_some_and(|it| times.contains(&it))
        {
            Updates::Unknown
        } else {
            Updates::Harmless
        }
    }
}
