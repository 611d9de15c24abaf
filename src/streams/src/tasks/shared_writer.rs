//! The disk jobs of the shared log. One runs at a time, with the writes of all streams.

use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::groups::Groups;
use super::logs::{Failures, finish};
use super::table::Tasks;
use crate::commit::Gathering;
use crate::consensus::{LogFile, shared_log};
use crate::files::shared_log::{self as file, RingPlan};
use crate::files::{Directory, Outcome};
use crate::format::{Logged, Ring, Salt, SharedContent};
use crate::interface::{Disk, DiskResult, Mutant, Nanos, Rule};
use crate::runtime::{Job, NEVER, Panic, Runtime};
use crate::services::{LEASE_TIME, Services, SharedLog, SharedWrite};

/// A commit that has run, or its panic.
type Ended = Result<Outcome, Box<dyn Any + Send>>;

/// The result of a [`SharedWrite`].
struct Written {
    /// The ring, unless the file is now empty.
    ring: io::Result<Option<Ring>>,
    /// The new writes, and whether each was passed to the file.
    new: Vec<(Logged, bool)>,
    /// The commits, each with the id of the job that its stream waits for.
    commits: Vec<(u64, Ended)>,
    /// The groups that wait.
    groups: Vec<u64>,
}

/// Writes the commits to their segments, and then all that is due to the log. This blocks.
fn write(disk: &dyn Disk, work: SharedWrite, plan: RingPlan, empty: Option<Vec<u8>>) -> Written {
    // A replica must not forget what it has confirmed, and old writes lose their first place.
    let needs_seal = !work.kept.is_empty() || work.new.iter().any(|it| it.commit.is_none());
    let mut parts = work.kept;
    let mut new = Vec::with_capacity(work.new.len());
    let mut commits = Vec::new();
    let mut groups = Vec::new();
    for queued in work.new {
        let mut is_written = true;
        if let Some((job, commit)) = queued.commit {
            // A panic stays in its stream.
            let ended = catch_unwind(AssertUnwindSafe(|| commit.run_for_log(disk)));
            is_written = ended.as_ref().is_ok_and(|it| it.is_logged);
            commits.push((job, ended));
        } else {
            groups.push(queued.write.owner);
        }
        parts.extend(is_written.then(|| queued.write.clone()));
        new.push((queued.write, is_written));
    }
    let ring = Panic::catch(|| match (work.place, empty) {
        (Some((ring, start)), _) => file::append(disk, ring, &parts, start, needs_seal).map(Some),
        (None, Some(empty)) => file::empty(disk, &empty).map(|()| None),
        (None, None) => file::create_ring(disk, plan, &parts).map(Some),
    });
    let ring = ring.unwrap_or_else(|panic| Err(io::Error::other(panic.to_string())));
    if ring.is_err() {
        let outcomes = commits.iter_mut().filter_map(|it| it.1.as_mut().ok());
        outcomes
            .filter(|it| it.is_logged)
            .for_each(|it| it.sync_instead(disk));
    }
    Written {
        ring,
        new,
        commits,
        groups,
    }
}

/// Returns the content of the file, or `None` if there is none. An error stands for a later format.
fn decode(bytes: &[u8], runtime: &Runtime) -> io::Result<Option<SharedContent>> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let content = match Ring::recover(bytes, runtime.has_mutant(Mutant::OldGenerationBelieved))? {
        Some(content) => content,
        None => shared_log::read_plain(bytes, runtime)?,
    };
    if content.id.is_none() {
        log::error!("JetStream replaces its damaged file shared/log");
    }
    Ok(Some(content))
}

/// Ends a job that a task has left to the shared log.
fn finish_delegated<T: Any + Send>(
    job: u64,
    value: Result<T, Box<dyn Any + Send>>,
    runtime: &Runtime,
    tasks: &mut Tasks,
) {
    let result = DiskResult::delegated(job, value.map(|it| Box::new(it) as _));
    if let Some(task) = runtime.finish_job(result) {
        tasks.wake(task);
    }
}

/// The running jobs of the shared log.
pub(crate) struct SharedWriter {
    directory: Directory,
    /// Whether any job runs.
    is_busy: bool,
    reading: Option<Job<io::Result<Vec<u8>>>>,
    writing: Option<Job<Written>>,
    gathering: Gathering,
    /// The search for the streams that have a lease, but no directory.
    search: Option<Job<io::Result<Vec<u64>>>>,
    search_at: Nanos,
    failures: Failures,
}

impl SharedWriter {
    pub(crate) fn new() -> Self {
        Self {
            directory: Directory::of_shared_log(),
            is_busy: false,
            reading: None,
            writing: None,
            gathering: Gathering::default(),
            search: None,
            search_at: 0,
            failures: Failures::default(),
        }
    }

    /// Passes the results of the jobs that have ended to the streams and groups.
    #[inline]
    pub(crate) fn poll(&mut self, services: &Services, tasks: &mut Tasks, groups: &mut Groups) {
        if self.is_busy {
            self.poll_jobs(services, tasks, groups);
        }
    }

    #[inline(never)]
    fn poll_jobs(&mut self, services: &Services, tasks: &mut Tasks, groups: &mut Groups) {
        let runtime = services.runtime();
        let mut is_success = None;
        if let Some(bytes) = finish(&mut self.reading) {
            let content = bytes.and_then(|it| decode(&it, runtime));
            is_success = Some(content.is_ok());
            match self.failures.check("read", &self.directory, content) {
                Some(content) => services.shared_log().end_read(content, runtime),
                None => services.shared_log().fail_read(runtime.now()),
            }
            groups.wake_replicas(tasks);
        }
        if let Some(written) = self.writing.as_ref().and_then(Job::take) {
            self.writing = None;
            is_success = Some(written.ring.is_ok());
            self.end_write(written, services, tasks, groups);
        }
        let mut shared = services.shared_log();
        if let Some(is_success) = is_success {
            for job in shared.take_waiters() {
                finish_delegated(job, Ok(is_success), runtime, tasks);
            }
        }
        let deleted = finish(&mut self.search).and_then(Result::ok);
        let overdue = deleted
            .as_ref()
            .map(|_| self.find_overdue(&shared, groups, runtime));
        for owner in deleted.unwrap_or_default() {
            if overdue.as_ref().is_some_and(|it| it.contains(&owner)) {
                shared.release(owner);
                shared.forget(owner, runtime.now());
            }
        }
        self.is_busy = self.reading.is_some() || self.writing.is_some() || self.search.is_some();
    }

    fn end_write(
        &mut self,
        written: Written,
        services: &Services,
        tasks: &mut Tasks,
        groups: &mut Groups,
    ) {
        let runtime = services.runtime();
        let ring = written
            .ring
            .inspect_err(|_| runtime.reach(Rule::FailedLogWrite));
        let ring = self.failures.check("write", &self.directory, ring);

        let cleaned = services
            .shared_log()
            .end_write(ring.ok_or(()), written.new, runtime.now());
        self.gathering
            .end(services.shared_log().waiting(), runtime.now());
        cleaned.into_iter().for_each(|id| groups.change(id, |_| {}));
        for id in written.groups {
            groups.end_shared_write(id, ring.is_some());
        }
        for (job, ended) in written.commits {
            finish_delegated(job, ended, runtime, tasks);
        }
    }

    /// Returns the streams whose leases have ended, and that no group will release.
    fn find_overdue(&self, shared: &SharedLog, groups: &Groups, runtime: &Runtime) -> Vec<u64> {
        let mut overdue = shared.overdue(runtime.now());
        overdue.retain(|id| groups.find(*id).is_none());
        overdue
    }

    /// Starts the jobs that are due, and returns the time of the next call.
    #[inline]
    pub(crate) fn run(&mut self, services: &Services, groups: &Groups) -> Nanos {
        if services.shared_log().is_at_rest() {
            NEVER
        } else {
            self.start_jobs(services, groups)
        }
    }

    #[inline(never)]
    fn start_jobs(&mut self, services: &Services, groups: &Groups) -> Nanos {
        let runtime = services.runtime();
        let now = runtime.now();
        let mut shared = services.shared_log();
        let mut timer = NEVER;
        if self.search.is_none() && shared.has_leases() {
            if self.search_at <= now {
                self.search_at = now + LEASE_TIME;
                let overdue = self.find_overdue(&shared, groups, runtime);
                self.search = (!overdue.is_empty())
                    .then(|| runtime.spawn(|disk| file::find_deleted(disk, overdue)));
                self.is_busy |= self.search.is_some();
            }
            timer = self.search_at;
        }
        if self.reading.is_some() || self.writing.is_some() {
            return timer;
        }
        let read_due = shared.read_due();
        let write_due = shared
            .write_due(services.lacks_space())
            .max(self.gathering.due(shared.waiting()));
        if read_due <= now {
            self.reading = Some(runtime.spawn(file::read));
        } else if write_due <= now {
            let plan = RingPlan {
                id: shared.id().expect("the file is read before it is written"),
                seal_bytes: LogFile::new(Salt(0), runtime).seal_bytes(),
                capacity_max: SharedLog::capacity_max(runtime),
                headroom: services.headroom_bytes(),
            };
            let work = shared.begin_write(runtime);
            let bytes = work.new.iter().map(|it| it.write.bytes()).sum();
            self.gathering.begin(work.new.len(), bytes, now);
            let is_empty = work.kept.is_empty() && work.new.is_empty();
            let empty = is_empty.then(|| shared_log::empty_file(plan.id, runtime));
            self.writing = Some(runtime.spawn(move |disk| write(disk, work, plan, empty)));
        } else {
            return timer.min(read_due).min(write_due);
        }
        self.is_busy = true;
        timer
    }
}
