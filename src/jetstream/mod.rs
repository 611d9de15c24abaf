//! The threads and files of JetStream. Its logic is in the package `gnatsd-streams`.
//!
//! ```text
//!   shard 0 ── links ──> stream thread ── jobs ──> disk threads ──> store directory
//!                          ^        ^
//!          main: options, stop    monitoring: reports
//! ```
//!
//! - `worker` is the stream thread. It never waits for the disk, and no shard waits for it.
//! - `pool` has the disk threads. `disk` makes their calls, on the files in `open_files`.
//! - `place` finds, creates and locks the directory, and `store` opens it.
//! - `check` is `--check-store`, which tries an import on a `dry_disk`.
//! - `removal` is `--remove-imported`.
//! - `handle` is what other threads can ask.
//! - `gauges` measures the disk for monitoring.
//!
//! All these threads descend from the main thread, so they may use every CPU of the process.

mod check;
mod disk;
mod dry_disk;
mod gauges;
mod handle;
mod open_files;
mod place;
mod pool;
mod removal;
mod spare_blocks;
mod store;
mod worker;

use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, bounded};
use gnatsd_config::Prepared;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::links::{LinkControl, LinkOwner};
use gnatsd_host::text::{duration_text, error_text};
use gnatsd_shards::Handle;
use gnatsd_streams::interface::{Durability, Input, Options, Phase};
use log::{error, info};

pub use check::check;
pub use disk::{SYNC_LIMITS, SyncStats};
pub use gauges::SLOW_JOB;
pub use handle::StreamsHandle;
pub use place::Place;
pub use removal::remove_imported;
pub use store::{Store, rename_account, request_rescue};

/// Longest wait of a stopping member for others to lead its groups.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(8);
/// Most keys of accounts that wait for the main thread. The streams repeat those that are dropped.
const WANTED_ACCOUNTS_MAX: usize = 1024;
/// Longest wait of a stopping server for the last answers of the streams.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest wait of a stopping server for the last writes and syncs.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Free memory in bytes that a thread keeps for the buffers of the next hand-overs.
const KEPT_HEAP_BYTES: usize = 4 * 1024 * 1024;

/// Handle of the main thread to the running streams.
pub struct JetStream {
    store: Store,
    handle: Arc<StreamsHandle>,
    shard: Handle<Control>,
    phases: Receiver<Phase>,
    wanted_accounts: Receiver<String>,
}

impl JetStream {
    /// Starts to load the streams. Their links are on the first of the `shards`.
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    pub fn start(
        store: Store,
        prepared: &Prepared,
        server_name: &str,
        shards: &[Handle<Control>],
    ) -> Result<Self, String> {
        gnatsd_shards::set_trim_threshold(KEPT_HEAP_BYTES);
        let options = store.options(prepared);
        log_options(&options);
        let (wanted, wanted_accounts) = bounded(WANTED_ACCOUNTS_MAX);
        let (handle, phases) = worker::spawn(&store, wanted, options, server_name, shards)
            .map_err(|e| format!("Can't start JetStream: {}", error_text(&e)))?;
        Ok(JetStream {
            store,
            handle: Arc::new(handle),
            shard: shards[0].clone(),
            phases,
            wanted_accounts,
        })
    }

    /// Returns the handle for monitoring.
    pub fn handle(&self) -> &Arc<StreamsHandle> {
        &self.handle
    }

    /// Returns the channel that gets each new phase. It disconnects when the stream thread ends,
    /// which is a panic unless the streams were stopped.
    pub fn phases(&self) -> &Receiver<Phase> {
        &self.phases
    }

    /// Returns the channel with the keys of the accounts that the resolver should load.
    pub fn wanted_accounts(&self) -> &Receiver<String> {
        &self.wanted_accounts
    }

    /// Returns the options that the streams have with a configuration.
    pub fn options(&self, prepared: &Prepared) -> Options {
        self.store.options(prepared)
    }

    /// Applies new options. The shards must have the new accounts.
    pub fn reconfigure(&self, options: Options) {
        self.handle.set_options(options);
    }

    /// Lets a member pass on its leaderships, and take no new ones.
    pub fn leave(&self) {
        self.handle.send(Input::Leave);
    }

    /// Lets a member [leave](Self::leave), and waits briefly until others lead its groups.
    pub fn hand_over(&self) {
        if self.handle.options().cluster.is_some() {
            self.leave();
            self.handle.await_report(HANDOVER_TIMEOUT, |report| {
                report.cluster.as_ref().is_none_or(|it| it.handovers == 0)
            });
        }
    }

    /// Ends the pulls, and waits briefly until the last answers are on their way. Call this before
    /// the shards stop.
    pub fn drain(&self) {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        self.handle.send(Input::Drain);
        if self.wait_for(Phase::Drained, deadline) {
            let (to, flushed) = bounded(1);
            let _ = self
                .shard
                .send(Control::Links(LinkOwner::Streams, LinkControl::Flush(to)));
            let _ = flushed.recv_deadline(deadline);
        }
    }

    /// Writes and syncs everything. Call this after the shards have stopped. Returns `false` if
    /// that has not ended in time.
    pub fn stop(self) -> bool {
        self.handle.send(Input::Stop);
        let has_stopped = self.wait_for(Phase::Stopped, Instant::now() + STOP_TIMEOUT);
        if !has_stopped {
            error!(
                "JetStream has not finished its writes. The next start recovers as after a crash"
            );
        }
        has_stopped
    }

    fn wait_for(&self, wanted: Phase, deadline: Instant) -> bool {
        std::iter::from_fn(|| self.phases.recv_deadline(deadline).ok()).any(|it| it >= wanted)
    }
}

fn log_options(options: &Options) {
    let [memory, files] =
        [options.max_memory, options.max_storage].map(|it| it as f64 / f64::from(1 << 20));
    info!("JetStream may use {memory:.1} MiB of memory and {files:.1} MiB in files");
    match options.durability {
        Durability::Always => info!(
            "JetStream acknowledges a message after its sync (sync_interval: always), so a \
             publisher that waits for each answer also waits for the disk"
        ),
        Durability::Interval(nanos) => info!(
            "JetStream acknowledges a message before its sync, so a power failure can lose those \
             of the last {} (sync_interval). This holds only for streams without replicas",
            duration_text(Duration::from_nanos(nanos.unsigned_abs()))
        ),
    }
}
