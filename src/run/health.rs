//! The thread that checks the health of the server, and the status for the service manager.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::Duration;

use crossbeam_channel::{Receiver, bounded};
use gnatsd_host::text::error_text;

use super::Server;
use crate::monitor::Health;

/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Handle to the thread, which runs until the process exits.
pub(super) struct HealthThread {
    thread: Thread,
    /// Gets a message after each check.
    pub(super) checked: Receiver<()>,
    /// The status that the service manager has.
    sent_status: String,
}

impl HealthThread {
    /// Starts the regular checks.
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    pub(super) fn start(health: &Arc<Health>) -> Result<Self, String> {
        let health = Arc::clone(health);
        let (to_main, checked) = bounded(1);
        let run = move || {
            loop {
                thread::park_timeout(CHECK_INTERVAL);
                // If this thread ended, the server would look healthy for ever.
                let _ = catch_unwind(AssertUnwindSafe(|| health.check()));
                let _ = to_main.try_send(());
            }
        };
        let started = thread::Builder::new().name("health".to_owned()).spawn(run);
        let started =
            started.map_err(|e| format!("cannot watch the health: {}", error_text(&e)))?;
        Ok(HealthThread {
            thread: started.thread().clone(),
            checked,
            sent_status: String::new(),
        })
    }

    /// Starts the next check now.
    pub(super) fn check_soon(&self) {
        self.thread.unpark();
    }
}

impl Server {
    /// Sends a notification such as `READY=1` to the service manager, with the current status.
    pub(super) fn notify_with_status(&mut self, notification: &str) {
        let status = self.monitor.health().status();
        self.service_manager
            .notify(&format!("{notification}\nSTATUS={status}"));
        self.health_thread.sent_status = status;
    }

    /// Sends the status if it has changed. The end of a reload sends it anyway.
    pub(super) fn notify_new_status(&mut self) {
        let status = self.monitor.health().status();
        if status != self.health_thread.sent_status && !self.reloads.is_running {
            self.service_manager.notify(&format!("STATUS={status}"));
            self.health_thread.sent_status = status;
        }
    }
}
