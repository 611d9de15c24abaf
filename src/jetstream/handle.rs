//! What other threads can ask of the stream thread.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::Thread;
use std::time::Duration;

use crossbeam_channel::{Sender, bounded};
use gnatsd_streams::interface::{Input, Options, Report, ReportRequest};

use super::disk::{RealDisk, SyncStats};
use crate::published::Published;

/// Longest wait for a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pauses before a request is repeated.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(50)];

/// Request for a report, with the channel for the answer.
pub(super) type ReportQuery = (ReportRequest, Sender<Report>);

/// Handle to the stream thread.
pub struct StreamsHandle {
    inputs: Sender<Input>,
    queries: Sender<ReportQuery>,
    thread: Thread,
    disk: Arc<RealDisk>,
    options: Published<Options>,
    is_loading: AtomicBool,
}

impl StreamsHandle {
    pub(super) fn new(
        (inputs, queries): (Sender<Input>, Sender<ReportQuery>),
        thread: Thread,
        disk: Arc<RealDisk>,
        options: Options,
    ) -> Self {
        StreamsHandle {
            inputs,
            queries,
            thread,
            disk,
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

    /// Returns whether the client port still waits for the streams.
    pub fn is_loading(&self) -> bool {
        self.is_loading.load(Relaxed)
    }

    /// Records that the streams are loaded and the client port is open.
    pub fn end_loading(&self) {
        self.is_loading.store(false, Relaxed);
    }

    /// Returns the state of the streams, or `None` if their thread does not answer in time.
    ///
    /// A busy stream cannot list its consumers, so the request may be repeated a few times.
    pub fn report(&self, request: &ReportRequest) -> Option<Report> {
        let mut report = self.ask(request.clone())?;
        for pause in RETRY_PAUSES {
            let mut streams = report.accounts.iter().flat_map(|account| &account.streams);
            if request.with_consumers
                && streams.any(|it| it.consumers.is_none() && it.failure.is_none())
            {
                std::thread::sleep(pause);
                report = self.ask(request.clone())?;
            }
        }
        Some(report)
    }

    fn ask(&self, request: ReportRequest) -> Option<Report> {
        let (to, answer) = bounded(1);
        self.queries.try_send((request, to)).ok()?;
        self.thread.unpark();
        answer.recv_timeout(REPORT_TIMEOUT).ok()
    }
}
