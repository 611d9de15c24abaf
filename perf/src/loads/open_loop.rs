//! Requests at a fixed rate: `open`.
//!
//! Each request has a due time. It is sent at that time, even if earlier requests have not been
//! answered, and its latency is counted from then. If the server pauses for 10 ms, the delay is
//! therefore part of the latency of every request that was due in this time. A closed loop would
//! only have one slow request. This avoids the error known as coordinated omission.
//!
//! The load generator does not sleep if the next request is due soon, because a timer would wake it
//! about 50 µs late.

use std::time::{Duration, Instant};

use rustix::event::Timespec;

use super::conversation::Conversation;
use super::latency::LatencyHistogram;
use super::meter::Meter;
use super::schedule::Schedule;
use super::{Load, Stop};
use crate::Result;
use crate::progress::Progress;
use crate::report::Outcome;
use crate::scenario::Scenario;
use crate::wire;

/// How long before a scheduled send the load generator switches from sleeping to busy-waiting.
pub(super) const SPIN_BEFORE_DUE: Duration = Duration::from_micros(200);

/// How long to wait for a reply before failing the load test.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum backlog of unsent requests, in bytes. Exceeding it fails the run, because the server is
/// not keeping up.
const BACKLOG_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Sends requests at a fixed rate and records their round-trip latencies.
pub(super) struct OpenLoop {
    conversation: Conversation,
    schedule: Schedule,
    /// Number of requests completed in earlier phases of the load test.
    before: u64,
    times: LatencyHistogram,
    last_reply: Instant,
}

/// Runs the `open` workload, which sends requests at a fixed rate without waiting for replies.
pub(super) fn run(scenario: &Scenario, per_second: f64, load: &Load) -> Result<Outcome> {
    let conversation = Conversation::connect(
        &load.server,
        &load.subject,
        scenario.payload_bytes,
        load.is_verified,
    )?;
    let mut open_loop = OpenLoop::begin(conversation, per_second, load.warm_up())?;
    open_loop.run(&mut None)?;
    let meter = Meter::begin(load)?;
    let mut open_loop = OpenLoop::begin(open_loop.conversation, per_second, load.stop)?;
    let mut progress = load.progress.clone();
    open_loop.run(&mut progress)?;
    let counted = open_loop.times.count();
    let mut outcome = meter.end(scenario, counted, 2 * counted)?;
    if let Some(progress) = &mut progress {
        progress.finish();
    }
    open_loop.conversation.finish()?;
    outcome.latency = open_loop.times.latency();
    Ok(outcome)
}

impl OpenLoop {
    /// Starts a load test phase that sends `per_second` requests per second until `stop`.
    ///
    /// # Errors
    /// Returns an error if the rate is not a finite number above 0.
    pub(super) fn begin(conversation: Conversation, per_second: f64, stop: Stop) -> Result<Self> {
        if !(per_second.is_finite() && per_second > 0.0) {
            return Err(format!("{per_second} per second is no rate").into());
        }
        let count = match stop {
            Stop::After(time) => (time.as_secs_f64() * per_second).ceil() as u64,
            Stop::Messages(count) => count,
        };
        let now = Instant::now();
        Ok(Self {
            before: conversation.requests(),
            conversation,
            schedule: Schedule::new(now, per_second, count),
            times: LatencyHistogram::new()?,
            last_reply: now,
        })
    }

    /// Sends requests on schedule until every request has been answered.
    fn run(&mut self, progress: &mut Option<Progress>) -> Result<()> {
        loop {
            self.step(Instant::now())?;
            if self.is_done() {
                return Ok(());
            }
            if let Some(progress) = progress {
                progress.tick(self.times.count());
            }
            self.wait(self.next_due())?;
        }
    }

    /// Sends any requests that are due, answers incoming requests and records reply latencies.
    /// Never blocks.
    ///
    /// # Errors
    /// Returns an error if a connection ends, verification fails, no reply arrives for 20 s, or the
    /// server cannot handle the rate.
    pub(super) fn step(&mut self, now: Instant) -> Result<()> {
        let sent = self.conversation.requests() - self.before;
        let due = self.schedule.due(now) - sent;
        if sent == self.times.count() {
            self.last_reply = now;
        }
        if due > 0 || self.conversation.backlog_bytes() > 0 {
            self.conversation.request(due)?;
        }
        if self.conversation.backlog_bytes() > BACKLOG_BYTES_MAX {
            return Err("the server takes requests more slowly than they are due".into());
        }
        self.conversation.respond()?;
        let replies = self.conversation.receive_replies()? - self.before;
        if replies > self.times.count() {
            let now = Instant::now();
            for index in self.times.count()..replies {
                self.times
                    .add(now.saturating_duration_since(self.schedule.due_time(index)))?;
            }
            self.last_reply = now;
        } else if now.saturating_duration_since(self.last_reply) > STALL_TIMEOUT {
            let missing = self.conversation.requests() - self.conversation.replies();
            return Err(format!("no reply for 20 s, {missing} missing").into());
        }
        Ok(())
    }

    /// Waits until a connection is ready, or until shortly before `next_due`.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    pub(super) fn wait(&self, next_due: Option<Instant>) -> Result<()> {
        let left = next_due.map_or(Duration::from_secs(1), |due| {
            due.saturating_duration_since(Instant::now())
        });
        let Some(left) = left.checked_sub(SPIN_BEFORE_DUE) else {
            return Ok(());
        };
        let limit = Timespec::try_from(left)?;
        wire::wait_until(&self.conversation.poll_entries(), &limit).map(drop)
    }

    /// Returns when the next request is due, or `None` if all requests have been sent.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let sent = self.conversation.requests() - self.before;
        (sent < self.schedule.count()).then(|| self.schedule.due_time(sent))
    }

    /// Returns whether every request has been answered.
    pub(super) fn is_done(&self) -> bool {
        self.times.count() == self.schedule.count()
    }

    /// Returns the recorded latencies, along with the connections for reuse in the next phase.
    pub(super) fn into_parts(self) -> (LatencyHistogram, Conversation) {
        (self.times, self.conversation)
    }
}

#[cfg(test)]
mod tests;
