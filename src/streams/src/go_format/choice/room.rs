//! Keeping messages that have returned after a kill from displacing acknowledged ones.
//!
//! Where [the files do not prove](crate::go_format::replaced) what the limit of a subject has
//! removed, a stream can have too many messages, and nobody knows which. Its oldest ones may be
//! valid, so it gets room for all, and an operator decides.

use super::{CREATION_SPREAD, Candidate, Choice};
use crate::api::Discard;
use crate::go_format::volume::GoCopy;
use crate::interface::Nanos;

impl Choice<'_> {
    /// Raises the limits and sets a doubt if that is needed. The first of the `copies` is imported.
    pub(super) fn make_room(&mut self, copies: &[Candidate]) {
        let copy = copies[0].copy;
        let size = self.tail.map_or(copy.end.size, |it| it.size);
        let mut assignments = copies
            .iter()
            .filter_map(|it| it.volume.assignment(self.key));
        let is_raised = assignments.any(|it| it.has_raised_subject_limit);
        if self.definition.config.discard == Discard::New || !self.may_have_extras(copy, is_raised)
        {
            return;
        }
        let config = &mut self.definition.config;
        let mut changes = Vec::new();
        for (name, limit, needed) in [
            ("max_msgs", &mut config.max_msgs, size.messages),
            ("max_bytes", &mut config.max_bytes, size.bytes),
        ] {
            if (1..needed).contains(&limit.cast_unsigned()) {
                changes.push(format!("{name} from {limit} to {needed}"));
                *limit = needed.cast_signed();
            }
        }
        if !changes.is_empty() {
            let other = self.doubt.take().map(|it| it + ". Also, ");
            self.doubt = Some(format!(
                "{}removed messages may have returned, so the import has raised {}",
                other.unwrap_or_default(),
                changes.join(" and ")
            ));
        }
    }

    /// Returns whether the import may have messages that the limit of their subject had removed.
    /// With `is_raised`, a recent update has raised that limit.
    fn may_have_extras(&self, copy: &GoCopy, is_raised: bool) -> bool {
        let limit = self.definition.config.max_msgs_per_subject;
        let changes = &copy.unindexed;
        let first_time = changes.first_time.or(self.tail.map(|it| it.first_time));
        let last_time = self.tail.map_or(copy.end.last_time, |it| it.time);
        // This is also true of files that have lost their times.
        let configured_at = copy.configured_at.unwrap_or(Nanos::MAX);
        let is_rewritten = first_time.is_some_and(|it| it < configured_at);
        let is_updated =
            is_rewritten && configured_at > self.definition.created.saturating_add(CREATION_SPREAD);
        let has_removals = changes.has_deletions || self.has_removals();
        (is_rewritten && is_raised)
            || (limit > 1 && is_updated && configured_at < last_time)
            || (limit > 0 && (changes.has_erasures || (is_updated && has_removals)))
    }
}
