//! What becomes of the jobs of a work queue that its mirrors and sources may have taken.

use super::divergence::listed;
use super::{Candidate, Choice};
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
}
