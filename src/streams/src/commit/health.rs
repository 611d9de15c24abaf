//! Whether a stream can write its files, and what its clients are told if it cannot.

use std::io::ErrorKind;

use crate::api::{ApiError, MILLISECOND};
use crate::files::CommitError;
use crate::interface::Nanos;

/// Time after a failed write in which the stream writes only what a request demands.
const RETRY_DELAY: Nanos = 500 * MILLISECOND;

/// What a stream may do with its files. The variants are ordered from good to bad.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Health {
    #[default]
    Writable,
    /// Too many disks of its group lack room for further messages.
    Full,
    /// A write has failed and was undone.
    Retrying {
        /// Time at which the stream is writable again.
        at: Nanos,
        /// Whether new messages are refused until then. A full disk has its own refusal, which
        /// ends as soon as there is space.
        refuses_messages: bool,
    },
    /// A sync has failed, so the content of the disk is unknown until a restart.
    ReadOnly {
        reason: String,
        /// Number in the journal of the batch whose sync has failed. A restart may undo that
        /// batch, so it must have no effect.
        failed_batch: Option<u64>,
    },
    /// The stream has no contents, and refuses everything but its deletion.
    Offline { reason: String },
}

impl Health {
    /// Returns whether the stream may change its files.
    #[inline]
    pub(crate) fn is_writing(&self) -> bool {
        matches!(self, Self::Writable | Self::Full | Self::Retrying { .. })
    }

    #[inline]
    pub(crate) fn is_offline(&self) -> bool {
        matches!(self, Self::Offline { .. })
    }

    /// Returns why the stream is read-only or offline.
    pub(crate) fn failure(&self) -> Option<&str> {
        match self {
            Self::Writable | Self::Full | Self::Retrying { .. } => None,
            Self::ReadOnly { reason, .. } | Self::Offline { reason } => Some(reason),
        }
    }

    /// Returns the batch from which recovery must ignore the journal.
    pub(crate) fn failed_batch(&self) -> Option<u64> {
        match self {
            Self::ReadOnly { failed_batch, .. } => *failed_batch,
            _ => None,
        }
    }

    /// Returns the time before which only promises are written.
    pub(super) fn retry_at(&self) -> Nanos {
        match self {
            Self::Retrying { at, .. } => *at,
            _ => 0,
        }
    }

    /// Checks that a request may change the stream.
    #[inline]
    pub(crate) fn check_changeable(&self) -> Result<(), ApiError> {
        match self {
            Self::Writable | Self::Full | Self::Retrying { .. } => Ok(()),
            Self::ReadOnly { reason, .. } => {
                Err(ApiError::store_failed(format!("the stream is {reason}")))
            }
            Self::Offline { reason } => Err(ApiError::stream_offline(reason)),
        }
    }

    /// Checks that the stream takes a new message at the time `now`.
    #[inline]
    pub(crate) fn check_accepting(&self, now: Nanos) -> Result<(), ApiError> {
        match self {
            Self::Writable => Ok(()),
            Self::Retrying {
                at,
                refuses_messages: true,
            } if now < *at => Err(ApiError::write_failed()),
            Self::Full => Err(ApiError::store_failed("no space left on device")),
            _ => self.check_changeable(),
        }
    }

    /// Notes that a disk job has failed. `job` tells what the job has written.
    pub(super) fn note_failure(&mut self, failure: &CommitError, job: FailedJob, now: Nanos) {
        // Nothing that happens later makes the content of the disk known again.
        if !self.is_writing() {
            return;
        }
        *self = match failure {
            CommitError::Write(error) => Self::Retrying {
                at: now + RETRY_DELAY,
                refuses_messages: job != FailedJob::Background
                    && error.kind() != ErrorKind::StorageFull,
            },
            CommitError::Sync(error) => Self::ReadOnly {
                reason: format!("read-only until a restart, because a sync has failed: {error}"),
                failed_batch: match job {
                    // A snapshot has the number 1, and leaves no older batches to go back to.
                    FailedJob::Commit { batch } => batch.filter(|number| *number > 1),
                    FailedJob::Background => None,
                },
            },
        };
    }
}

/// The kind of a disk job that has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FailedJob {
    /// A commit, with the number of the batch that it could not complete.
    Commit { batch: Option<u64> },
    /// A rewrite of segments. No new message depends on it.
    Background,
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMIT: FailedJob = FailedJob::Commit { batch: Some(70) };

    fn after(failure: &CommitError, job: FailedJob) -> Health {
        let mut health = Health::Writable;
        health.note_failure(failure, job, 0);
        health
    }

    #[test]
    fn failed_write_refuses_messages_for_a_while() {
        let health = after(&CommitError::Write(ErrorKind::Other.into()), COMMIT);
        assert!(health.check_accepting(RETRY_DELAY - 1).is_err());
        assert_eq!(health.check_accepting(RETRY_DELAY), Ok(()));
        assert_eq!(health.check_changeable(), Ok(()));
        assert_eq!(health.failure(), None);
    }

    #[test]
    fn full_disk_and_background_work_refuse_no_message() {
        let failures = [
            (ErrorKind::StorageFull, COMMIT),
            (ErrorKind::Other, FailedJob::Background),
        ];
        for (kind, job) in failures {
            let health = after(&CommitError::Write(kind.into()), job);
            assert_eq!(health.check_accepting(0), Ok(()));
            assert_eq!(health.retry_at(), RETRY_DELAY);
        }
    }

    #[test]
    fn failed_sync_is_final() {
        let mut health = after(&CommitError::Sync(ErrorKind::Other.into()), COMMIT);
        for later in [CommitError::Write, CommitError::Sync] {
            health.note_failure(&later(ErrorKind::Other.into()), FailedJob::Background, 0);
            assert!(!health.is_writing());
            assert!(health.check_accepting(Nanos::MAX).is_err());
            assert_eq!(health.failed_batch(), Some(70));
        }
    }

    #[test]
    fn failed_snapshot_leaves_no_batch_to_ignore() {
        let snapshot = FailedJob::Commit { batch: Some(1) };
        let health = after(&CommitError::Sync(ErrorKind::Other.into()), snapshot);
        assert_eq!(health.failed_batch(), None);
    }
}
