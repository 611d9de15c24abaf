//! Names of the loads for JetStream, such as `js-publish-always` or `js-pull-2m`.

use std::fmt;

use crate::demands::SyncInterval;

/// Load that uses a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) job: Job,
    pub(crate) sync: SyncInterval,
    /// Whether three servers each have a replica. The name then begins with `js3`.
    pub(crate) is_replicated: bool,
}

/// What the clients do with the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Job {
    /// Two publishers with 500 messages in flight each.
    Publish,
    /// Two publishers with 500 messages in flight each, to a stream in memory.
    Memory,
    /// Two publishers with 500 log lines in flight each, to a stream with compression.
    Compressed,
    /// Like [`Publish`](Self::Publish), to a server with a key.
    Encrypted,
    /// One publisher with 100 large messages in flight, as in the upload of an object.
    Chunks,
    /// Like [`Publish`](Self::Publish), while another client sends single requests outside of the
    /// stream.
    Flooded,
    /// This number of publishers, which wait for each acknowledgement.
    Waiting(usize),
    /// Each of 100 streams has a publisher with four messages in flight.
    Many,
    /// Four publishers send atomic batches of 100 messages, and wait for the answer to each.
    Atomic,
    /// Two publishers send fast batches of 1000 messages, and wait for the last answer to each.
    Fast,
    /// A durable consumer reads and acknowledges all messages.
    Pull,
    /// An ordered consumer reads all messages.
    Replay,
    /// Jobs are published, pulled, and acknowledged out of order, behind a backlog.
    Queue,
    /// Four clients overwrite random keys, with 16 requests in flight each.
    Put,
    /// Four clients read random keys, with 16 requests in flight each.
    Get,
    /// The server starts with a million subjects, after an orderly stop.
    Start,
    /// The server starts with a million subjects, after a kill.
    Recover,
}

const JOBS: [(&str, Job); 19] = [
    ("publish", Job::Publish),
    ("memory", Job::Memory),
    ("compressed", Job::Compressed),
    ("encrypted", Job::Encrypted),
    ("chunks", Job::Chunks),
    ("flooded", Job::Flooded),
    ("sync1", Job::Waiting(1)),
    ("sync16", Job::Waiting(16)),
    ("sync64", Job::Waiting(64)),
    ("many", Job::Many),
    ("atomic", Job::Atomic),
    ("fast", Job::Fast),
    ("pull", Job::Pull),
    ("replay", Job::Replay),
    ("queue", Job::Queue),
    ("put", Job::Put),
    ("get", Job::Get),
    ("start", Job::Start),
    ("recover", Job::Recover),
];

impl Stored {
    /// Returns `None` if `text` names another kind of load.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let replicated = text.strip_prefix("js3-");
        let (job, sync) = replicated.or(text.strip_prefix("js-"))?.split_once('-')?;
        let mut intervals = [SyncInterval::Always, SyncInterval::TwoMinutes].into_iter();
        Some(Stored {
            job: JOBS.iter().find(|(name, _)| *name == job)?.1,
            sync: intervals.find(|it| it.name() == sync)?,
            is_replicated: replicated.is_some(),
        })
        .filter(|it| !(it.is_replicated && it.is_start()))
    }

    /// Returns whether the load measures the start of the server.
    pub(crate) fn is_start(self) -> bool {
        matches!(self.job, Job::Start | Job::Recover)
    }
}

impl fmt::Display for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (job, _) = JOBS.iter().find(|it| it.1 == self.job).ok_or(fmt::Error)?;
        let replicas = if self.is_replicated { "3" } else { "" };
        write!(f, "js{replicas}-{job}-{}", self.sync.name())
    }
}
