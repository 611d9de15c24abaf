//! What becomes of the jobs of a work queue that its mirrors and sources may have taken.

use super::divergence::listed;
use super::{Candidate, Choice};
use crate::api::Retention;
use crate::format::Runs;

impl Candidate<'_> {
    /// Returns the jobs that another replica has removed after a mirror or source had got them.
    pub(super) fn copied(&self, key: &str) -> Runs {
        let lasting = self.comparison.lasting.get(key);
        lasting.map(|it| it.copied.clone()).unwrap_or_default()
    }
}

impl Choice<'_> {
    /// Leaves the [copied](Candidate::copied) jobs of the first of the `copies` out, and doubts
    /// those that may be copied.
    pub(super) fn judge_copied(&mut self, copies: &[Candidate]) {
        let own = copies[0];
        let Some(lasting) = own.comparison.lasting.get(self.key) else {
            return;
        };
        let intact = copies.iter().filter(|it| it.copy.first_lost.is_none());
        let gaps = intact.fold(Runs::default(), |all, it| {
            all.union(&it.copy.gaps_among(&own.copy.held))
        });
        let unsure = lasting
            .possibly_copied
            .intersection(&gaps)
            .without(&self.disputed);
        if !unsure.is_empty() {
            self.add_doubt(format!(
                "a replica has removed {}, which a mirror or source may have taken",
                listed(&unsure)
            ));
        }
        let copied = lasting.copied.intersection(&gaps);
        self.removed.extend(copied.iter());
        self.warnings.extend((!copied.is_empty()).then(|| {
            format!(
                "it leaves out {}, which a mirror or source has passed",
                listed(&copied)
            )
        }));
    }

    /// Notes that a work queue may have finished each imported job that one of its `copies` lacks.
    pub(super) fn doubt_removed_jobs(&mut self, copies: &[Candidate]) {
        let left_out = Runs::from_unordered([&self.removed[..], &self.finished].concat());
        let imported = copies[0].copy.held.without(&left_out);
        let ends = copies.iter().map(|it| it.copy.gaps_among(&imported).end());
        self.doubt_jobs(ends.max().unwrap_or(0).saturating_sub(1));
    }

    /// Notes that a work queue may have finished any of its imported jobs.
    pub(in crate::go_format) fn doubt_all_jobs(&mut self) {
        self.doubt_jobs(self.copy.map_or(0, |it| it.sequence_max()));
    }

    fn doubt_jobs(&mut self, last: u64) {
        let is_queue = self.definition.config.retention == Retention::WorkQueue;
        self.definition.last_doubted_job = (is_queue && last > 0).then_some(last);
    }
}
