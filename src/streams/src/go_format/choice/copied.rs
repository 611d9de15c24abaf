//! What becomes of the jobs of a work queue that its mirrors and sources may have taken.

use std::io;

use super::divergence::listed;
use super::{Candidate, Choice};
use crate::format::Runs;
use crate::go_format::content::{Content, Sink};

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

    /// Doubts a work queue with jobs that a source could copy a second time. `read` produces the
    /// jobs.
    pub(in crate::go_format) fn doubt_repeats(
        &mut self,
        read: impl FnOnce(&Choice, Sink) -> io::Result<Content>,
    ) -> io::Result<()> {
        let mut consumers = self.consumers.values().map(|it| &it.definition.config);
        // The durable consumer of a source has its position.
        if self.repeaters.is_empty() || consumers.any(|it| it.feeds_copy()) {
            return Ok(());
        }
        let mut last = None;
        read(self, &mut |job| {
            if self.repeaters.may_repeat(&job) {
                last = Some(job.sequence);
            }
            Ok(())
        })?;
        if let Some(last) = last {
            self.add_doubt(format!(
                "it has jobs up to the sequence {last} that a drained source may have copied already"
            ));
        }
        Ok(())
    }
}
