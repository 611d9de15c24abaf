//! The disk jobs for the own logs of groups.

use std::io;

use gnatsd_core::quote::Printable;

use crate::consensus::{Lease, Log, LogFile, shared_log};
use crate::files::{self, Directory};
use crate::interface::Rule;
use crate::runtime::{Job, Panic, Share};
use crate::services::Services;

/// Returns the result of a job that has ended. A panic counts as an error.
pub(super) fn finish<T: 'static>(job: &mut Option<Job<io::Result<T>>>) -> Option<io::Result<T>> {
    Panic::catch(|| job.as_ref()?.take())
        .unwrap_or_else(|panic| Some(Err(io::Error::other(panic.to_string()))))
        .inspect(|_| *job = None)
}

/// Whether the last job on a log has failed.
#[derive(Default)]
pub(super) struct Failures(bool);

impl Failures {
    /// Logs the first error of a series.
    pub(super) fn check<T>(
        &mut self,
        verb: &str,
        directory: &Directory,
        result: io::Result<T>,
    ) -> Option<T> {
        if let (false, Err(error)) = (std::mem::replace(&mut self.0, result.is_err()), &result) {
            let path = Printable(directory.path().as_bytes());
            log::error!("JetStream cannot {verb} the log in {path}: {error}");
        }
        result.ok()
    }
}

/// Carries out each write of a group in its own log, or in the shared one.
pub(super) struct LogWriter {
    group: u64,
    directory: Directory,
    job: Option<Job<io::Result<LogFile>>>,
    /// The lease that the running write names.
    lease: Option<Lease>,
    is_writing: Share,
    /// The own file, while a write waits for the shared log.
    waiting: Option<LogFile>,
    failures: Failures,
}

impl LogWriter {
    pub(super) fn new(group: u64, directory: Directory, services: &Services) -> Self {
        let mut shared = services.shared_log();
        shared.need();
        Self {
            group,
            directory,
            job: None,
            lease: None,
            is_writing: shared.own_write_share(),
            waiting: None,
            failures: Failures::default(),
        }
    }

    /// Starts or queues a write.
    pub(super) fn write(
        &mut self,
        mut file: LogFile,
        part: Log,
        may_share: bool,
        services: &Services,
    ) {
        let runtime = services.runtime();
        // A rescue changes the id of the catalogue, under which its writes would be listed.
        let may_share = may_share && !self.directory.is_catalogue() && !services.lacks_space();
        let shared = &mut services.shared_log();
        let Some(part) = shared_log::offer(shared, self.group, &file, part, may_share, runtime)
        else {
            self.waiting = Some(file);
            return;
        };
        let directory = self.directory.clone();
        self.lease = part.lease();
        self.is_writing.set(1);
        self.job = Some(runtime.spawn(move |disk| {
            files::log::write(disk, &directory, &file.write(&part)).map(|()| file)
        }));
    }

    /// Returns the result of a write to the own log, if that has ended. The inner `None` stands for
    /// a failure.
    pub(super) fn poll(&mut self, services: &Services) -> Option<Option<LogFile>> {
        let runtime = services.runtime();
        let result = finish(&mut self.job)?.inspect_err(|_| runtime.reach(Rule::FailedLogWrite));
        self.is_writing.set(0);
        if result.is_ok() {
            shared_log::end_own_write(&mut services.shared_log(), self.group, self.lease, runtime);
        }
        Some(self.failures.check("write", &self.directory, result))
    }

    /// Returns the own file, if a write has waited for the shared log.
    pub(super) fn end_shared_write(&mut self) -> Option<LogFile> {
        self.waiting.take()
    }
}
