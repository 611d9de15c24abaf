//! Queue between the threads that log and the thread that writes the log.
//!
//! No thread waits for room in the queue. Lines that do not fit are counted, and a later line
//! reports their number.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;

use super::line::{Line, Severity};
use super::sink::Sink;

/// Capacity of the log queue in bytes, excluding [`RESERVE_BYTES`]. Lines that are being written
/// count towards it.
const QUEUE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Size in bytes to which a full log queue must drain before it accepts lines again. This confines
/// losses to a few gaps instead of scattering them throughout the log.
const RESUME_BYTES: usize = QUEUE_BYTES_MAX / 2;
/// Extra queue capacity reserved for lines above debug level, in bytes. It keeps trace output from
/// crowding out errors and reload results.
const RESERVE_BYTES: usize = 1024 * 1024;
/// How long a call to the log sink may take before the sink is considered stalled.
const CALL_MAX: Duration = Duration::from_millis(20);
/// Lower bound for the log sink's stall timeout, which shrinks when the sink stalls repeatedly.
const CALL_MIN: Duration = Duration::from_millis(1);
/// Timeout for [`Queue::wait_for_lines`], as a multiple of the per-call time limit. The margin is
/// needed on a busy machine, where the log thread may be starved of CPU even if the sink is fast.
const CALLS_PER_WAIT: u32 = 10;
/// Number of entries that stay allocated when the log queue is empty.
const ENTRIES_KEPT: usize = 1024;

/// Item in the log queue: a line or a command.
#[derive(Debug)]
pub(super) enum Entry {
    /// Log line to be written.
    Line(Line),
    /// Command that changes the log sink for all subsequent lines.
    Command(Command),
}

impl Entry {
    /// Returns `true` for a regular log line, as opposed to a command or one of the logger's own
    /// status lines.
    pub(super) fn is_queued_line(&self) -> bool {
        matches!(self, Entry::Line(line) if line.number > 0)
    }
}

/// Instruction for the log thread to reopen or reconfigure its sink.
#[derive(Debug)]
pub(super) enum Command {
    /// Reopens the log file, for example after log rotation has moved it.
    Reopen,
    /// Updates the timestamp settings and, if a new log sink is given, switches to it.
    Replace {
        sink: Option<Sink>,
        /// Whether each line starts with a timestamp.
        has_time: bool,
        /// Whether timestamps are in UTC.
        is_utc: bool,
    },
}

/// Bounded queue that passes log lines to the log thread. See the [module documentation](self).
#[derive(Debug)]
pub(super) struct Queue {
    state: Mutex<State>,
    /// Wakes the log thread when new entries arrive.
    filled: Condvar,
    /// Wakes waiting threads when the log thread makes progress.
    progressed: Condvar,
}

#[derive(Debug)]
struct State {
    entries: VecDeque<Entry>,
    /// Total size of the lines that are queued or being written, in bytes. Excludes the logger's
    /// own unnumbered status lines.
    bytes: usize,
    /// Set when the queue fills up, and cleared once it has drained to [`RESUME_BYTES`].
    is_full: bool,
    /// Number of dropped lines not yet reported in the log.
    lost: u64,
    /// Sequence number of the most recently queued line.
    last_queued: u64,
    /// Sequence number of the last line that was written or discarded.
    last_done: u64,
    /// Whether the log sink has stopped accepting data. While this is set, threads do not wait
    /// for their lines to be written.
    is_stalled: bool,
    /// Sequence number of the last line queued during a stall. Threads do not wait for the log
    /// until this backlog has been cleared.
    backlog_end: u64,
    /// When the ongoing call to the log sink started, if there is one.
    call_since: Option<Instant>,
    /// How long a call may take before the log sink is considered stalled. Ranges from
    /// [`CALL_MIN`] to [`CALL_MAX`].
    call_limit: Duration,
    /// Whether the log thread is waiting for new entries.
    is_writer_idle: bool,
    /// Lowest line number that any thread is waiting on, or `u64::MAX` if none is waiting.
    awaited: u64,
}

impl State {
    /// Returns whether the log sink is stalled, or has not yet caught up after a stall.
    fn is_behind(&self) -> bool {
        self.is_stalled || self.last_done < self.backlog_end
    }

    /// Queues a notice with the number of dropped lines, if any were dropped.
    fn report_losses(&mut self) {
        if self.lost > 0 {
            let line = Line::loss(mem::take(&mut self.lost), "the log could not keep up");
            self.entries.push_back(Entry::Line(line));
        }
    }
}

/// Returns the memory footprint of a log line, in bytes.
fn size(line: &Line) -> usize {
    size_of::<Entry>() + line.text.capacity()
}

impl Queue {
    pub(super) fn new() -> Self {
        let state = State {
            entries: VecDeque::new(),
            bytes: 0,
            is_full: false,
            lost: 0,
            last_queued: 0,
            last_done: 0,
            is_stalled: false,
            backlog_end: 0,
            call_since: None,
            call_limit: CALL_MAX,
            is_writer_idle: false,
            awaited: u64::MAX,
        };
        Queue {
            state: Mutex::new(state),
            filled: Condvar::new(),
            progressed: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a log line, or drops it if the queue is full.
    pub(super) fn push_line(&self, severity: Severity, text: String) {
        let mut state = self.lock();
        let line = Line {
            number: state.last_queued + 1,
            severity,
            // Lines of different threads are in the order of their times.
            time: Timestamp::now(),
            text,
            loss: 1,
        };
        let is_detail = matches!(severity, Severity::Debug | Severity::Trace);
        let limit = match (is_detail, state.is_full) {
            (true, true) => RESUME_BYTES,
            (true, false) => QUEUE_BYTES_MAX,
            (false, _) => QUEUE_BYTES_MAX + RESERVE_BYTES,
        };
        let has_room = state.bytes + size(&line) <= limit;
        if is_detail {
            state.is_full = !has_room;
        }
        if !has_room {
            state.lost += 1;
            return;
        }
        state.report_losses();
        state.last_queued = line.number;
        state.bytes += size(&line);
        self.push(state, Entry::Line(line));
    }

    /// Queues a command for the log thread, even if the queue is full.
    pub(super) fn push_command(&self, command: Command) {
        self.push(self.lock(), Entry::Command(command));
    }

    fn push(&self, mut state: MutexGuard<'_, State>, entry: Entry) {
        state.entries.push_back(entry);
        let is_writer_idle = mem::take(&mut state.is_writer_idle);
        drop(state);
        if is_writer_idle {
            self.filled.notify_one();
        }
    }

    /// Waits for entries and moves all of them to `into`, which must be empty. Only the log thread
    /// calls this.
    pub(super) fn take(&self, into: &mut VecDeque<Entry>) {
        let mut state = self.lock();
        loop {
            if state.entries.is_empty() {
                state.report_losses();
            }
            if !state.entries.is_empty() {
                // Return the memory of a long queue.
                into.shrink_to(ENTRIES_KEPT);
                mem::swap(into, &mut state.entries);
                return;
            }
            state.is_writer_idle = true;
            let woken = self.filled.wait(state);
            state = woken.unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Moves all entries to `into` without waiting.
    pub(super) fn take_available(&self, into: &mut VecDeque<Entry>) {
        into.append(&mut self.lock().entries);
    }

    /// Releases the queue space held by lines that have been written or discarded.
    pub(super) fn finish<'a>(&self, lines: impl Iterator<Item = &'a Line>) {
        let (mut bytes, mut last) = (0, 0);
        for line in lines.filter(|line| line.number > 0) {
            bytes += size(line);
            last = last.max(line.number);
        }
        let mut state = self.lock();
        state.bytes = state.bytes.saturating_sub(bytes);
        state.last_done = state.last_done.max(last);
        if mem::take(&mut state.is_stalled) {
            state.backlog_end = state.last_queued;
        }
        if state.awaited <= state.last_done {
            self.wake_waiting(state);
        }
    }

    /// Marks the log sink as stalled and releases all threads waiting on it.
    ///
    /// [`Queue::wait_for_lines`] returns immediately until the sink has caught up.
    pub(super) fn mark_stalled(&self) {
        let mut state = self.lock();
        if !state.is_stalled {
            state.is_stalled = true;
            self.wake_waiting(state);
        }
    }

    /// Wakes all threads waiting on the log. Any thread that keeps waiting sets `awaited` again.
    fn wake_waiting(&self, mut state: MutexGuard<'_, State>) {
        let awaited = mem::replace(&mut state.awaited, u64::MAX);
        drop(state);
        if awaited < u64::MAX {
            self.progressed.notify_all();
        }
    }

    /// Runs a call to the log sink and records when it started, so that waiting threads can
    /// detect a stall.
    pub(super) fn watch<T>(&self, call: impl FnOnce() -> T) -> T {
        self.lock().call_since = Some(Instant::now());
        let result = call();
        self.lock().call_since = None;
        result
    }

    /// Blocks until all currently queued lines have been written.
    ///
    /// Returns early if the log sink stops accepting data or a call to it exceeds [`CALL_MAX`].
    /// From then on, this method returns immediately until the sink has caught up. If the sink
    /// stays slow, the limit shrinks to [`CALL_MIN`] to keep delays negligible.
    pub(super) fn wait_for_lines(&self) {
        let mut state = self.lock();
        let (last, limit) = (state.last_queued, state.call_limit);
        for _ in 0..CALLS_PER_WAIT {
            state = self.wait(state, last, limit, State::is_behind);
            if state.last_done >= last {
                state.call_limit = CALL_MAX;
                return;
            }
            if state.is_behind() {
                return;
            }
            if state
                .call_since
                .is_some_and(|since| since.elapsed() >= limit)
            {
                break;
            }
        }
        state.call_limit = (limit / 2).max(CALL_MIN);
        state.is_stalled = true;
        self.wake_waiting(state);
    }

    /// Blocks until all currently queued lines have been written. Returns `false` if `limit`
    /// elapses first.
    pub(super) fn flush(&self, limit: Duration) -> bool {
        let state = self.lock();
        let last = state.last_queued;
        self.wait(state, last, limit, |_| false).last_done >= last
    }

    /// Blocks until line number `last` has been written, `gives_up` returns `true`, or `limit`
    /// elapses.
    fn wait<'a>(
        &self,
        state: MutexGuard<'a, State>,
        last: u64,
        limit: Duration,
        gives_up: impl Fn(&State) -> bool,
    ) -> MutexGuard<'a, State> {
        let must_wait = |state: &mut State| {
            let must_wait = state.last_done < last && !gives_up(state);
            if must_wait {
                state.awaited = state.awaited.min(last);
            }
            must_wait
        };
        let waited = self
            .progressed
            .wait_timeout_while(state, limit, must_wait)
            .unwrap_or_else(PoisonError::into_inner);
        waited.0
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn push(queue: &Queue, text: &str) {
        queue.push_line(Severity::Debug, text.to_owned());
    }

    /// Drains the queue and returns the log lines it contained.
    fn take(queue: &Queue) -> Vec<Line> {
        let mut entries = VecDeque::new();
        queue.take_available(&mut entries);
        let line = |entry| match entry {
            Entry::Line(line) => line,
            Entry::Command(command) => panic!("{command:?}"),
        };
        entries.into_iter().map(line).collect()
    }

    #[test]
    fn full_queue_counts_lines_until_it_is_half_empty() {
        let queue = Queue::new();
        let text = "x".repeat(10_000);
        for _ in 0..1000 {
            push(&queue, &text);
        }
        let lines = take(&queue);
        let kept = lines.len();
        assert!((800..QUEUE_BYTES_MAX / 10_000).contains(&kept), "{kept}");

        // Lines that the log thread has taken still count until they are written.
        push(&queue, "lost");
        queue.finish(lines[..kept / 3].iter());
        push(&queue, "lost, because the queue is more than half full");
        queue.finish(lines[kept / 3..].iter());
        push(&queue, "kept");
        let texts: Vec<_> = take(&queue).into_iter().map(|line| line.text).collect();
        let report = format!(
            "{} log lines were lost: the log could not keep up",
            1002 - kept
        );
        assert_eq!(texts, [report.as_str(), "kept"]);
    }

    #[test]
    fn errors_have_room_in_a_queue_full_of_debug_lines() {
        let queue = Queue::new();
        let text = "x".repeat(10_000);
        for _ in 0..1000 {
            push(&queue, &text);
        }
        for _ in 0..1000 {
            queue.push_line(Severity::Error, text.clone());
        }
        let lines = take(&queue);
        let errors = lines.iter().filter(|line| line.severity == Severity::Error);
        let errors = errors.count();
        assert!((100..200).contains(&errors), "{errors}");
        let bytes: usize = lines.iter().map(size).sum();
        assert!(bytes <= QUEUE_BYTES_MAX + RESERVE_BYTES + 1000, "{bytes}");
    }

    #[test]
    fn waits_for_lines_that_are_being_written() {
        let queue = Queue::new();
        push(&queue, "a");
        thread::scope(|scope| {
            scope.spawn(|| {
                while queue.lock().awaited == u64::MAX {
                    thread::yield_now();
                }
                queue.finish(take(&queue).iter());
            });
            assert!(queue.flush(Duration::from_secs(60)));
        });
        assert!(queue.flush(Duration::ZERO), "nothing is left");
    }

    #[test]
    fn nobody_waits_for_a_sink_that_accepts_nothing() {
        let queue = Queue::new();
        push(&queue, "a");
        thread::scope(|scope| {
            scope.spawn(|| {
                while queue.lock().awaited == u64::MAX {
                    thread::yield_now();
                }
                queue.mark_stalled();
            });
            // The limit is so long that it cannot end the wait.
            queue.lock().call_limit = Duration::from_secs(60);
            queue.wait_for_lines();
        });
        queue.wait_for_lines();
        assert!(!queue.flush(Duration::ZERO), "the line is not written");
    }

    #[test]
    fn nobody_waits_for_the_backlog_of_a_sink_that_has_stalled() {
        let queue = Queue::new();
        for text in ["a", "b"] {
            push(&queue, text);
        }
        queue.mark_stalled();
        let backlog = take(&queue);
        queue.finish(backlog[..1].iter());
        push(&queue, "c");
        assert!(queue.lock().is_behind(), "the second line is missing");
        queue.wait_for_lines();
        queue.finish(backlog[1..].iter());
        assert!(!queue.lock().is_behind(), "the backlog has been written");
        assert!(!queue.flush(Duration::ZERO), "the last line is missing");
    }

    #[test]
    fn waits_get_shorter_while_the_sink_is_slow() {
        let queue = Queue::new();
        for limit in [20, 10, 5] {
            push(&queue, "a");
            assert_eq!(queue.lock().call_limit, Duration::from_millis(limit));
            queue.watch(|| queue.wait_for_lines());
            assert!(queue.lock().is_stalled, "the call has taken too long");
            queue.finish(take(&queue).iter());
            assert!(!queue.lock().is_stalled, "the call has ended");
        }
        queue.wait_for_lines();
        assert_eq!(queue.lock().call_limit, CALL_MAX);
    }

    #[test]
    fn log_thread_without_a_cpu_gets_more_time_than_a_slow_sink() {
        let queue = Queue::new();
        push(&queue, "a");
        let begin = Instant::now();
        queue.wait_for_lines();
        assert!(begin.elapsed() >= CALL_MAX * CALLS_PER_WAIT);
        assert!(queue.lock().is_stalled, "the wait has a limit, too");
    }
}
