//! Errors of starting shards and failures of running ones, with their texts for the operator.

use std::error::Error;
use std::fmt;
use std::io;

use crate::ShardId;

/// Error returned by [`start`](crate::start). No shards are left running.
#[derive(Debug)]
pub enum StartError {
    /// The configured number of shards is 0 or greater than `u16::MAX`.
    ShardCount(usize),
    /// io_uring is required but unavailable, for the given reason.
    Uring(String),
    /// The epoll driver could not be created.
    Epoll {
        /// Shard whose driver failed.
        shard: ShardId,
        /// Error message from the operating system.
        message: String,
    },
    /// A thread or an eventfd could not be created.
    Resources(io::Error),
    /// A shard did not complete a startup step within the time limit.
    TimedOut {
        /// First shard that did not complete the startup step.
        shard: ShardId,
        /// Time limit for the startup step, in seconds.
        seconds: u64,
    },
    /// A shard failed while it was building its service.
    Service(ShardFailure),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ShardCount(count) => {
                write!(f, "cannot start {count} shards: want 1 to {}", u16::MAX)
            }
            Self::Uring(text) => f.write_str(text),
            Self::Epoll { shard, message } => {
                write!(f, "shard {shard}: cannot set up epoll: {message}")
            }
            Self::Resources(error) => write!(f, "cannot start a shard: {error}"),
            Self::TimedOut { shard, seconds } => {
                write!(f, "shard {shard} did not start within {seconds} s")
            }
            Self::Service(failure) => write!(f, "{failure}"),
        }
    }
}

impl Error for StartError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Resources(error) => Some(error),
            Self::Service(failure) => Some(failure),
            _ => None,
        }
    }
}

/// Failure of a shard: its service panicked or its driver returned an error.
///
/// The other shards keep running. The caller should end the process, because the connections of the
/// failed shard are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardFailure {
    /// ID of the shard that failed.
    pub shard: ShardId,
    /// Panic message or driver error message.
    pub message: String,
}

impl fmt::Display for ShardFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard {} failed: {}", self.shard, self.message)
    }
}

impl Error for ShardFailure {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_text_names_the_culprit() {
        let failure = ShardFailure {
            shard: ShardId(2),
            message: "index out of bounds".to_owned(),
        };
        let table = [
            (
                StartError::ShardCount(0),
                "cannot start 0 shards: want 1 to 65535",
            ),
            (StartError::Uring("no io_uring".to_owned()), "no io_uring"),
            (
                StartError::Epoll {
                    shard: ShardId(1),
                    message: "Too many open files".to_owned(),
                },
                "shard 1: cannot set up epoll: Too many open files",
            ),
            (
                StartError::Resources(io::Error::other("no threads")),
                "cannot start a shard: no threads",
            ),
            (
                StartError::TimedOut {
                    shard: ShardId(3),
                    seconds: 10,
                },
                "shard 3 did not start within 10 s",
            ),
            (
                StartError::Service(failure),
                "shard 2 failed: index out of bounds",
            ),
        ];
        for (error, text) in table {
            assert_eq!(error.to_string(), text);
        }
    }
}
