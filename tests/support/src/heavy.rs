//! Runs tests with a high load one at a time, so that they do not affect each other's measurements.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Lock that keeps load-heavy tests from running concurrently.
static HEAVY: Mutex<()> = Mutex::new(());

/// Blocks until no other load-heavy test is running.
///
/// Hold the returned guard until the test ends. The lock only covers tests in the same binary.
pub fn heavy() -> MutexGuard<'static, ()> {
    // The lock protects no data, so a failed test does not matter.
    HEAVY.lock().unwrap_or_else(PoisonError::into_inner)
}
