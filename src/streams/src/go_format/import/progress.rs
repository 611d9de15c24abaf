//! The progress of an import, which a disk thread writes and the stream thread reads.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};

use crate::format::Record;

/// Bytes of messages between two lines in the log.
const LINE_BYTES: u64 = 1 << 30;

/// The present step of an import, and the bytes of messages that it has passed.
#[derive(Default)]
pub(crate) struct ImportProgress {
    step: Mutex<String>,
    bytes: AtomicU64,
}

impl ImportProgress {
    /// Starts a step. Its text begins with a verb, as in "reads A".
    pub(in crate::go_format) fn begin(&self, step: String) {
        log::info!("Import {step}");
        *self.step.lock().unwrap_or_else(PoisonError::into_inner) = step;
        self.bytes.store(0, Relaxed);
    }

    pub(in crate::go_format) fn add(&self, record: &Record) {
        let length = record.length() as u64;
        if self.bytes.fetch_add(length, Relaxed) % LINE_BYTES + length >= LINE_BYTES {
            log::info!("Import {}", self.text());
        }
    }

    pub(crate) fn has_begun(&self) -> bool {
        !self
            .step
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .is_empty()
    }

    /// Returns the step with its bytes.
    pub(crate) fn text(&self) -> String {
        match self
            .step
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .as_str()
        {
            "" => "starts".to_owned(),
            step => format!(
                "{step}, and has passed {} MiB",
                self.bytes.load(Relaxed) >> 20
            ),
        }
    }
}
