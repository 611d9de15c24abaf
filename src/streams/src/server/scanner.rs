//! The slow scan for damage that no reader has met.
//!
//! A *pass* reads each segment of each stream once. It runs beside appends, rewrites and erasures,
//! so the messages that it misses are only *suspects*. Their stream reads them as it would for a
//! client, and only that read can find damage.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::api::{MILLISECOND, SECOND};
use crate::files::Probe;
use crate::format::Runs;
use crate::interface::Nanos;
use crate::runtime::{Job, Runtime, TaskId};
use crate::store::Store;
use crate::stream::{Command, Stream};
use crate::tasks::Tasks;

/// Time from the start of the server to the first pass.
const FIRST_PAUSE: Nanos = 600 * SECOND;

/// Time from the end of a pass to the next one.
const PASS_PAUSE: Nanos = 86_400 * SECOND;

/// Shortest time between two segments, and between two looks at a stream or a job.
const PAUSE_MIN: Nanos = 100 * MILLISECOND;

/// Highest average rate of a pass.
const BYTES_PER_SECOND: Nanos = 4 << 20;

/// Number of looks after which a pass leaves a stream that is always in the middle of a turn.
const LOOKS_MAX: u32 = 600;

/// The part of a pass that belongs to one stream.
#[derive(Default)]
struct Visit {
    /// A sequence in each remaining segment. Unlike a name, it outlasts a rewrite.
    remaining: Option<Vec<u64>>,
    /// The result of the last job, until the stream has it.
    result: Option<(Probe, Runs)>,
    failed_looks: u32,
}

/// The one scanner of a server.
#[derive(Default)]
pub(super) struct Scanner {
    /// The time of the next work, or 0 before the first step.
    due: Nanos,
    /// The remaining streams of this pass. The last one has the visit.
    streams: Vec<TaskId>,
    visit: Visit,
    job: Option<Job<(Probe, io::Result<Runs>)>>,
}

/// Lets a list start at a place that differs from one process to the next.
fn rotated<T>(mut list: Vec<T>, runtime: &Runtime) -> Vec<T> {
    let start = runtime.digest((runtime.now(), list.len())) as usize % list.len().max(1);
    list.rotate_left(start);
    list
}

impl Scanner {
    pub(super) fn due(&self) -> Nanos {
        self.due
    }

    /// Keeps a clock that is set forward from ending a pause at once.
    pub(super) fn note_clock_step(&mut self, now: Nanos) {
        if self.due <= now {
            self.due = now + FIRST_PAUSE;
        }
    }

    /// Does the work that is due.
    pub(super) fn run(&mut self, runtime: &Runtime, tasks: &mut Tasks) {
        if self.due == 0 {
            self.due = runtime.now() + FIRST_PAUSE;
        } else if self.due <= runtime.now() {
            self.due = runtime.now() + self.advance(runtime, tasks);
        }
    }

    /// Ends one job and starts the next. Returns the pause that follows.
    fn advance(&mut self, runtime: &Runtime, tasks: &mut Tasks) -> Nanos {
        match self.job.as_ref().map(Job::take) {
            Some(None) => return PAUSE_MIN,
            Some(Some((probe, Ok(suspects)))) => self.visit.result = Some((probe, suspects)),
            Some(Some((probe, Err(error)))) => {
                log::warn!("JetStream cannot scan {}: {error}", probe.path());
            }
            None => {}
        }
        self.job = None;
        if self.streams.is_empty() {
            self.streams = rotated(tasks.ids(), runtime);
        }
        while let Some(&task) = self.streams.last() {
            if let Some(store) = tasks.stream(task).map(Stream::store) {
                self.visit.failed_looks = 0;
                if let Some((probe, suspects)) = self.visit.result.take()
                    && store.suspect(probe.name, &suspects)
                {
                    tasks.send(task, Command::ReadSuspects);
                    // A replica may now load its files again, and has no segments meanwhile.
                    return 10 * SECOND;
                } else if let Some(probe) = self.visit.next_probe(store, runtime) {
                    return self.start(probe, runtime);
                }
            } else if tasks.contains(task) && self.visit.failed_looks < LOOKS_MAX {
                self.visit.failed_looks += 1;
                return PAUSE_MIN;
            }
            self.streams.pop();
            self.visit = Visit::default();
        }
        PASS_PAUSE
    }

    /// Starts a job, and returns the time that the rate allows for it.
    fn start(&mut self, probe: Probe, runtime: &Runtime) -> Nanos {
        let pause = (probe.bytes as u64).cast_signed() * SECOND / BYTES_PER_SECOND;
        // The job belongs to no stream, so none waits for it, and none would contain its panic.
        runtime.enter(0);
        self.job = Some(runtime.spawn(move |disk| {
            let result = catch_unwind(AssertUnwindSafe(|| probe.find_suspects(disk)))
                .unwrap_or_else(|_| Err(io::Error::other("internal error")));
            (probe, result)
        }));
        pause.max(PAUSE_MIN)
    }
}

impl Visit {
    fn next_probe(&mut self, store: &Store, runtime: &Runtime) -> Option<Probe> {
        let remaining = self.remaining.get_or_insert_with(|| {
            rotated(store.layout().iter().map(|it| it.1).collect(), runtime)
        });
        std::iter::from_fn(|| remaining.pop()).find_map(|it| store.probe(it))
    }
}
