//! The *exercise*: a small synced write at intervals, so that a disk without work shows its faults.
//!
//! The [health](crate::services::MemberHealth) of a member follows from all jobs, also from these.
//! A single server reports the error of the last one.

use std::io;

use crate::api::SECOND;
use crate::consensus::TICK;
use crate::files;
use crate::interface::Nanos;
use crate::runtime::{Job, NEVER, is_disk_failure};
use crate::services::Services;

/// Time between two exercises of a member. It is shorter than the time for which an error counts,
/// and leaves 8 s to find that the disk is slow and to hand over.
const MEMBER_PERIOD: Nanos = 2 * SECOND;

/// Time between two exercises of a single server, which has nobody to hand over to.
const SINGLE_PERIOD: Nanos = 5 * SECOND;

/// The exercises of one server.
#[derive(Default)]
pub(super) struct Exercise {
    job: Option<Job<io::Result<()>>>,
    /// Start of the last exercise, or else time of the first call.
    started_at: Option<Nanos>,
    failure: Option<String>,
}

impl Exercise {
    /// Returns the error of the disk in the last exercise.
    pub(super) fn failure(&self) -> Option<&String> {
        self.failure.as_ref()
    }

    /// Ends and starts the job, and returns the time of the next call.
    #[inline]
    pub(super) fn run(&mut self, services: &Services, is_member: bool) -> Nanos {
        if let Some(job) = &self.job {
            let Some(result) = job.take() else {
                return NEVER;
            };
            self.job = None;
            let error = result.err().filter(is_disk_failure);
            self.failure = error.map(|it| it.to_string());
        }
        let period = match is_member {
            true if services.health().needs_exercise() => TICK,
            true => MEMBER_PERIOD,
            false => SINGLE_PERIOD,
        };
        let runtime = services.runtime();
        let due = *self.started_at.get_or_insert(runtime.now()) + period;
        if runtime.now() < due {
            return due;
        }
        self.started_at = Some(runtime.now());
        // The job belongs to no stream, so none waits for it.
        runtime.enter(0);
        self.job = Some(runtime.spawn(files::exercise_disk));
        NEVER
    }
}
