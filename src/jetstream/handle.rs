//! What other threads can ask of the stream thread.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::Thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};
use gnatsd_host::published::Published;
use gnatsd_streams::interface::{Input, Narrowing, Options, Quota, Report, ReportRequest};

use super::disk::{RealDisk, SyncStats};
use super::gauges::{FreeSpace, JobTimes};

/// Longest wait for a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Most requests for reports that wait.
const QUERIES_MAX: usize = 32;
/// Most streams and consumers that the stream thread lists at a time. It spends 1 to 2 µs on each.
const PART_ITEMS: usize = 2000;
/// The number in place of [`PART_ITEMS`] for items with their info, which takes about 15 µs.
const PART_INFOS: usize = 200;
/// Pauses before the request for a part is repeated.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(50)];
/// Time from the start of a report after which no request is repeated.
const RETRY_TIME: Duration = Duration::from_millis(500);

/// Request for a report, with the channel for the answer.
pub(super) type ReportQuery = (ReportRequest, Sender<Report>);

/// Handle to the stream thread.
pub struct StreamsHandle {
    inputs: Sender<Input>,
    queries: Sender<ReportQuery>,
    /// Holds one notice of new connections at most.
    connections: Sender<()>,
    thread: Thread,
    disk: Arc<RealDisk>,
    jobs: Arc<JobTimes>,
    space: FreeSpace,
    options: Published<Options>,
    is_loading: AtomicBool,
}

impl StreamsHandle {
    pub(super) fn new(
        (inputs, queries, connections): (Sender<Input>, Sender<ReportQuery>, Sender<()>),
        thread: Thread,
        disk: Arc<RealDisk>,
        jobs: Arc<JobTimes>,
        space: FreeSpace,
        options: Options,
    ) -> Self {
        StreamsHandle {
            inputs,
            queries,
            connections,
            thread,
            disk,
            jobs,
            space,
            options: Published::new(options),
            is_loading: AtomicBool::new(true),
        }
    }

    pub(super) fn send(&self, input: Input) {
        // Sending fails only if the thread has ended, and then the process ends, too.
        let _ = self.inputs.send(input);
        self.thread.unpark();
    }

    pub(super) fn set_options(&self, options: Options) {
        self.options.replace(options.clone());
        self.send(Input::Options(Box::new(options)));
    }

    /// Gives JetStream to an account from the resolver, or takes it away. The shards must have the
    /// account.
    pub fn set_quota(&self, account: &str, quota: Option<Quota>) {
        self.send(Input::Quota(account.to_owned(), quota.map(Box::new)));
    }

    /// Ends the pull requests that users could no longer make. The shards must have their new
    /// permissions.
    pub fn end_denied_pulls(&self, changes: Vec<Narrowing>) {
        if !changes.is_empty() {
            self.send(Input::Narrowed(changes));
        }
    }

    /// Lets the mirrors and sources that get nothing from their external origins try again. This
    /// never blocks, so a shard can call it when a connection to another server starts.
    pub fn retry_external_origins(&self) {
        if self.connections.try_send(()).is_ok() {
            self.thread.unpark();
        }
    }

    /// Returns the accounts that have streams, but no JetStream. This waits for the stream thread.
    pub fn unserved_accounts(&self) -> Vec<String> {
        let report = self.probe().recv().unwrap_or_default();
        report
            .unserved_accounts
            .into_iter()
            .map(|(name, _)| name)
            .collect()
    }

    /// Waits until all served streams receive their messages. Mirrors and sources can keep the
    /// streams busy, so the wait has a limit.
    pub fn await_subscriptions(&self, limit: Duration) {
        self.await_report(limit, |it| it.is_subscribed);
    }

    /// Waits until a report `is_wanted`, or for the time `limit`.
    pub(super) fn await_report(&self, limit: Duration, is_wanted: fn(&Report) -> bool) {
        let deadline = Instant::now() + limit;
        while self
            .probe()
            .recv_deadline(deadline)
            .is_ok_and(|it| !is_wanted(&it))
            && Instant::now() < deadline
        {
            std::thread::sleep(RETRY_PAUSES[0]);
        }
    }

    /// Returns the options in use.
    pub fn options(&self) -> Arc<Options> {
        self.options.read()
    }

    /// Returns the store directory.
    pub fn directory(&self) -> &Path {
        self.disk.root()
    }

    /// Returns the number and the time of the syncs so far.
    pub fn sync_stats(&self) -> SyncStats {
        self.disk.sync_stats()
    }

    /// Returns the age of the oldest running disk job, which is zero without one.
    pub fn oldest_job_age(&self) -> Duration {
        self.jobs.oldest_age()
    }

    /// Returns whether a disk job has been running for [`SLOW_JOB`](super::SLOW_JOB), or such a job
    /// has just ended.
    pub fn is_disk_slow(&self) -> bool {
        self.jobs.is_slow()
    }

    /// Returns the free space of the disk in bytes, or `None` if the disk does not tell it at once.
    pub fn free_bytes(&self) -> Option<u64> {
        self.space.measure()
    }

    /// Returns whether the client port still waits for the streams.
    pub fn is_loading(&self) -> bool {
        self.is_loading.load(Relaxed)
    }

    /// Records that the streams are loaded and the client port is open.
    pub fn end_loading(&self) {
        self.is_loading.store(false, Relaxed);
    }

    /// Returns the state of the streams, or `None` if their thread does not answer in time. The
    /// state includes the effects of all options that were set before.
    ///
    /// A list is read in parts, so that the streams do not wait for it.
    pub fn report(&self, request: &ReportRequest) -> Option<Report> {
        let retry_until = Instant::now() + RETRY_TIME;
        let mut request = ReportRequest {
            items_max: Some(if request.with_infos {
                PART_INFOS
            } else {
                PART_ITEMS
            }),
            ..request.clone()
        };
        let mut report = self.part(&request, retry_until)?;
        while let Some(rest) = report.rest.take() {
            request.from = Some(rest);
            report.append(self.part(&request, retry_until)?);
        }
        Some(report)
    }

    /// Asks for the totals without waiting, however many requests wait already.
    pub fn probe(&self) -> Receiver<Report> {
        self.ask(ReportRequest::default())
    }

    /// Returns one part of a list. A busy stream cannot list its consumers, so the request may be
    /// repeated a few times.
    fn part(&self, request: &ReportRequest, retry_until: Instant) -> Option<Report> {
        let mut pauses = RETRY_PAUSES.into_iter();
        while self.queries.len() < QUERIES_MAX {
            let report = self
                .ask(request.clone())
                .recv_timeout(REPORT_TIMEOUT)
                .ok()?;
            let mut streams = report.accounts.iter().flat_map(|account| &account.streams);
            let lacks_consumers = request.with_consumers
                && streams.any(|it| it.consumers.is_none() && it.failure.is_none());
            match pauses.next() {
                Some(pause) if lacks_consumers && Instant::now() < retry_until => {
                    std::thread::sleep(pause)
                }
                _ => return Some(report),
            }
        }
        None
    }

    fn ask(&self, request: ReportRequest) -> Receiver<Report> {
        let (to, answer) = bounded(1);
        // Sending fails only if the thread has ended, and then there is no answer.
        let _ = self.queries.send((request, to));
        self.thread.unpark();
        answer
    }
}
