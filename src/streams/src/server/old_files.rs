//! Watches the files that nats-server has left, which an operator can remove at any time.
//!
//! This costs nothing unless such files are plain beside a key, or a message has been erased.

use crate::api::SECOND;
use crate::go_format::OldFiles;
use crate::interface::{Nanos, Phase};
use crate::runtime::{Job, NEVER};
use crate::services::Services;

/// Shortest time between two looks at the files. It also limits the warnings about erasures.
const PERIOD: Nanos = SECOND;

#[derive(Default)]
pub(super) struct OldFilesWatch {
    files: OldFiles,
    job: Option<Job<OldFiles>>,
    /// The earliest time of the next look.
    due: Nanos,
}

impl OldFilesWatch {
    pub(super) fn set(&mut self, files: OldFiles, services: &Services) {
        services.erasures().set_wanted(files.exist);
        self.files = files;
    }

    pub(super) fn exposed_file(&self) -> Option<String> {
        self.files.exposed_file.clone()
    }

    /// Looks at the files again if that is due. Returns when to call again.
    #[inline]
    pub(super) fn run(&mut self, services: &Services, phase: Phase) -> Nanos {
        match self.files.exist && phase == Phase::Running {
            true => self.look(services),
            false => NEVER,
        }
    }

    #[inline(never)]
    fn look(&mut self, services: &Services) -> Nanos {
        let now = services.runtime().now();
        if let Some(files) = self.job.as_ref().and_then(Job::take) {
            self.job = None;
            self.set(files, services);
        }
        let has_reason = self.files.exposed_file.is_some() || !services.erasures().is_empty();
        if self.job.is_some() || !has_reason {
            return NEVER;
        } else if now < self.due {
            return self.due;
        }
        self.due = now + PERIOD;
        let erasures = services.erasures().take();
        self.job = Some(services.runtime().spawn(move |disk| {
            OldFiles::warn_of_copies(disk, &erasures);
            OldFiles::find(disk)
        }));
        NEVER
    }
}
