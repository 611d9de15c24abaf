//! Thread of one shard: creates the driver and the service, runs the loop and reports the result.
//!
//! All shards take these steps together. A panic in any of them is caught and reported as a
//! failure.
//!
//! ```text
//!   pin, create the driver   --DriverBuilt-->   all created? else stop
//!   build the service        --Ready-------->   all built? else stop
//!   run the loop             --Ended-------->
//! ```

use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender};

use crate::driver::Driver;
use crate::driver::epoll::EpollDriver;
use crate::driver::executor::Executor;
use crate::placement;
use crate::run_loop::{Inbox, run_loop};
use crate::spin::Spinning;
use crate::{DriverKind, Lanes, Service, ShardFailure, ShardId};

/// Progress report from a shard to the thread that started it.
#[derive(Debug)]
pub(crate) enum Report {
    /// Reports whether the shard succeeded in pinning its thread and creating its I/O driver.
    DriverBuilt {
        driver: Result<(), String>,
        pin: io::Result<()>,
    },
    /// The shard has built its service.
    Ready,
    /// The shard has stopped. This is its last report.
    Ended(Result<(), ShardFailure>),
}

/// Everything a new shard thread needs to start.
pub(crate) struct ShardThread<S: Service, F> {
    pub(crate) id: ShardId,
    pub(crate) kind: DriverKind,
    pub(crate) cpu: Option<usize>,
    pub(crate) spinning: Spinning,
    pub(crate) inbox: Inbox<S::Control>,
    pub(crate) lanes: Lanes<S::Batch>,
    pub(crate) make: Arc<F>,
    pub(crate) reports: Sender<(ShardId, Report)>,
    /// Channel that tells the shard when to build its service and when to start its event loop.
    /// Closing it aborts startup.
    pub(crate) permits: Receiver<()>,
    pub(crate) failures: Sender<ShardFailure>,
}

impl<S, F> ShardThread<S, F>
where
    S: Service,
    F: Fn(ShardId, Lanes<S::Batch>) -> S,
{
    /// Entry point of the shard's thread. Runs until the shard stops.
    pub(crate) fn run(self) {
        let id = self.id;
        let reports = self.reports.clone();
        let failures = self.failures.clone();
        // This catches panics of the driver. Panics of the service are caught in `run_service`, so
        // that the service is dropped inside its executor.
        let end = catch_unwind(AssertUnwindSafe(|| self.build_and_run()))
            .unwrap_or_else(|panic| Err(panic_message(&*panic)))
            .map_err(|message| ShardFailure { shard: id, message });
        if let Err(failure) = &end {
            // The receiver is gone if the `Runtime` has been dropped.
            let _ = failures.send(failure.clone());
        }
        let _ = reports.send((id, Report::Ended(end)));
    }

    fn build_and_run(self) -> Result<(), String> {
        let pin = self.cpu.map_or(Ok(()), placement::pin_this_thread);
        let wake = Arc::clone(&self.inbox.wake);
        match self.kind {
            DriverKind::Uring => {
                let Some(executor) = self.report_built(pin, Executor::new()) else {
                    return Ok(());
                };
                executor.run(wake, |driver| self.run_service(driver))
            }
            DriverKind::Epoll => {
                let driver = EpollDriver::new(wake).map_err(|error| error.to_string());
                let Some(driver) = self.report_built(pin, driver) else {
                    return Ok(());
                };
                self.run_service(driver)
            }
        }
    }

    /// Reports the result of creating the I/O driver, then waits for permission to continue
    /// startup.
    ///
    /// Returns `None` if the driver failed or startup was aborted.
    fn report_built<D>(&self, pin: io::Result<()>, built: Result<D, String>) -> Option<D> {
        let (driver, built) = match built {
            Ok(driver) => (Some(driver), Ok(())),
            Err(message) => (None, Err(message)),
        };
        let report = Report::DriverBuilt { driver: built, pin };
        self.reports.send((self.id, report)).ok()?;
        self.permits.recv().ok()?;
        driver
    }

    /// Builds the service and runs the shard's event loop. Panics are caught and returned as
    /// errors.
    fn run_service<D: Driver>(self, driver: D) -> Result<(), String> {
        let run = || {
            let service = (self.make)(self.id, self.lanes);
            let is_wanted =
                self.reports.send((self.id, Report::Ready)).is_ok() && self.permits.recv().is_ok();
            if is_wanted {
                run_loop(service, driver, self.inbox, self.spinning)
            } else {
                Ok(())
            }
        };
        match catch_unwind(AssertUnwindSafe(run)) {
            Ok(end) => end.map_err(|error| format!("driver: {error}")),
            Err(panic) => Err(panic_message(&*panic)),
        }
    }
}

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("panic: {}", text.unwrap_or("no message"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_its_message() {
        let panic = catch_unwind(|| panic!("no {}", 7)).unwrap_err();
        assert_eq!(panic_message(&*panic), "panic: no 7");
        assert_eq!(panic_message(&"static"), "panic: static");
        assert_eq!(panic_message(&7_u8), "panic: no message");
    }
}
