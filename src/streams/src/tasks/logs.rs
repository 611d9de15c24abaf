//! The disk jobs for the logs of all groups, and for their shared log.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use gnatsd_core::quote::Printable;

use crate::api::SECOND;
use crate::consensus::{Lease, Log, LogFile, SharedLog};
use crate::files::{self, Directory};
use crate::interface::{Nanos, Rule};
use crate::runtime::{Job, Panic, Runtime};

/// Returns the result of a job that has ended. A panic counts as an error.
fn finish<T: 'static>(job: &mut Option<Job<io::Result<T>>>) -> Option<io::Result<T>> {
    Panic::catch(|| job.as_ref()?.take())
        .unwrap_or_else(|panic| Some(Err(io::Error::other(panic.to_string()))))
        .inspect(|_| *job = None)
}

/// The file of one log, with its running write.
pub(super) struct LogWriter {
    directory: Directory,
    job: Option<Job<io::Result<LogFile>>>,
    /// The lease that the running write names.
    lease: Option<Lease>,
    /// Whether the last job has failed.
    has_failed: bool,
}

impl LogWriter {
    pub(super) fn new(directory: Directory) -> Self {
        Self {
            directory,
            job: None,
            lease: None,
            has_failed: false,
        }
    }

    fn start(&mut self, mut file: LogFile, part: Log, runtime: &Runtime) {
        let directory = self.directory.clone();
        self.lease = part.lease();
        self.job = Some(runtime.spawn(move |disk| {
            files::log::write(disk, &directory, &file.write(&part)).map(|()| file)
        }));
    }

    /// Logs the first error of a series.
    fn check<T>(&mut self, verb: &str, result: io::Result<T>) -> Option<T> {
        if let (false, Err(error)) = (
            std::mem::replace(&mut self.has_failed, result.is_err()),
            &result,
        ) {
            log::error!(
                "JetStream cannot {verb} the log in {}: {error}",
                Printable(self.directory.path().as_bytes())
            );
        }
        result.ok()
    }

    /// Returns the result of a write that has ended. The inner `None` stands for a failure.
    fn poll(&mut self, runtime: &Runtime) -> Option<Option<LogFile>> {
        let result = finish(&mut self.job)?.inspect_err(|_| runtime.reach(Rule::FailedLogWrite));
        Some(self.check("write", result))
    }
}

/// Carries out each write of a group in its own log, or in the shared one.
pub(super) struct Logs {
    shared: Rc<RefCell<SharedLog>>,
    writer: LogWriter,
    /// The own files of the groups that wait for the shared log.
    waiting: BTreeMap<u64, LogFile>,
    own_writes: usize,
    reading: Option<Job<io::Result<Vec<u8>>>>,
    /// The search for the groups that have a lease, but no directory.
    search: Option<Job<io::Result<Vec<u64>>>>,
    /// Earliest time of the next read or search.
    repeat_at: Nanos,
}

impl Logs {
    pub(super) fn new(shared: Rc<RefCell<SharedLog>>) -> Self {
        Self {
            shared,
            writer: LogWriter::new(Directory::of_shared_log()),
            waiting: BTreeMap::new(),
            own_writes: 0,
            reading: None,
            search: None,
            repeat_at: 0,
        }
    }

    /// Starts or queues the write of a group.
    pub(super) fn write(
        &mut self,
        group: u64,
        own: &mut LogWriter,
        file: LogFile,
        part: Log,
        may_share: bool,
        runtime: &Runtime,
    ) {
        // A rescue changes the id of the catalogue, under which its writes would be listed.
        let own_writes = (may_share && !own.directory.is_catalogue()).then_some(self.own_writes);
        let part = self
            .shared
            .borrow_mut()
            .offer(group, &file, part, own_writes, runtime);
        if let Some(part) = part {
            self.own_writes += 1;
            own.start(file, part, runtime);
        } else {
            self.waiting.insert(group, file);
        }
    }

    /// Returns the result of a group's write to its own log, if that has ended.
    pub(super) fn poll_own(
        &mut self,
        group: u64,
        own: &mut LogWriter,
        runtime: &Runtime,
    ) -> Option<Option<LogFile>> {
        let file = own.poll(runtime)?;
        self.own_writes -= 1;
        if file.is_some() {
            self.shared
                .borrow_mut()
                .release(group, own.lease, runtime.now());
        }
        Some(file)
    }

    /// Returns the results of the groups that have waited for a write of the shared log, and the
    /// groups whose stale writes it has dropped.
    pub(super) fn poll_shared(
        &mut self,
        runtime: &Runtime,
    ) -> (Vec<(u64, Option<LogFile>)>, Vec<u64>) {
        let Some(file) = self.writer.poll(runtime) else {
            return Default::default();
        };
        let mut shared = self.shared.borrow_mut();
        let cleaned = file.map(|_| shared.being_cleaned()).unwrap_or_default();
        let groups = shared.end_write(file, runtime.now()).into_iter();
        (
            groups
                .map(|it| (it, file.and(self.waiting.remove(&it))))
                .collect(),
            cleaned,
        )
    }

    /// Starts the next write of the shared log, if one is due.
    pub(super) fn write_shared(&mut self, runtime: &Runtime) {
        let new = LogFile::new(self.writer.directory.salt(), runtime);
        if let Some((file, part)) = self.shared.borrow_mut().begin_write(new, runtime) {
            self.writer.start(file, part, runtime);
        }
    }

    /// Reads the shared log, for which all replicas wait at a start. Returns whether an attempt has
    /// ended.
    pub(super) fn read_shared(&mut self, runtime: &Runtime) -> bool {
        if self.shared.borrow().is_read() {
            return false;
        } else if let Some(content) = finish(&mut self.reading) {
            let file = LogFile::new(self.writer.directory.salt(), runtime);
            let result = content.and_then(|it| self.shared.borrow_mut().read(file, &it, runtime));
            if self.writer.check("read", result).is_none() {
                self.shared.borrow_mut().note_read_error();
            }
            return true;
        } else if self.reading.is_none() && self.repeat_at <= runtime.now() {
            self.repeat_at = runtime.now() + SECOND;
            self.reading =
                Some(runtime.spawn(|disk| files::log::read(disk, &Directory::of_shared_log())));
        }
        false
    }

    /// Returns the running groups that must end their leases. Ends those of deleted groups.
    pub(super) fn take_overdue(
        &mut self,
        is_running: impl Fn(&u64) -> bool,
        runtime: &Runtime,
    ) -> Vec<u64> {
        let mut shared = self.shared.borrow_mut();
        for group in finish(&mut self.search)
            .and_then(Result::ok)
            .unwrap_or_default()
        {
            if !is_running(&group) && !self.waiting.contains_key(&group) {
                shared.release(group, None, runtime.now());
            }
        }
        let (running, mut others): (Vec<_>, Vec<_>) = shared
            .overdue(runtime.now())
            .into_iter()
            .partition(is_running);
        if !others.is_empty() && self.search.is_none() && self.repeat_at <= runtime.now() {
            self.repeat_at = runtime.now() + 10 * SECOND;
            self.search = Some(runtime.spawn(move |disk| {
                let present = Vec::from_iter(files::replica::find(disk)?.iter().map(Directory::id));
                others.retain(|it| !present.contains(it));
                Ok(others)
            }));
        }
        running
    }
}
