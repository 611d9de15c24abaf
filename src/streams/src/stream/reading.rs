//! The disk jobs that open the files of a stream, and the wait after one has failed. Only the turn
//! calls this file.

use std::io;

use crate::api::{ApiError, SECOND};
use crate::commit::Health;
use crate::consumer::Consumers;
use crate::contents::Contents;
use crate::files::{self, Directory, Found, Trust};
use crate::go_format::RecordFile;
use crate::interface::Nanos;
use crate::services::{Account, Services, StreamName};

/// Time after which a stream that cannot read its files first tries again. It doubles each time.
const DELAY_MIN: Nanos = SECOND;

/// Longest time between two attempts to read the files of a stream.
const DELAY_MAX: Nanos = 30 * SECOND;

/// What a stream keeps while it is offline because it cannot read its files.
pub(super) struct Outage {
    /// The consumers from before. Those in memory have no other state.
    consumers: Consumers,
    /// Number of attempts that have failed.
    attempts: u32,
    retry_at: Nanos,
}

impl Outage {
    pub(super) fn new(consumers: Consumers, attempts: u32, now: Nanos) -> Box<Self> {
        let delay = DELAY_MIN.saturating_mul(2_i64.saturating_pow(attempts - 1));
        Box::new(Self {
            consumers,
            attempts,
            retry_at: now + delay.min(DELAY_MAX),
        })
    }

    /// Returns the time of the next attempt.
    pub(super) fn retry_at(&self) -> Nanos {
        self.retry_at
    }

    /// Returns the consumers, and the number of failed attempts.
    pub(super) fn end(self) -> (Consumers, u32) {
        (self.consumers, self.attempts)
    }
}

/// Works like [`files::open_until`], and completes the segments from the shared log.
async fn open_files(
    services: &Services,
    directory: Directory,
    trust: Trust,
    end: Option<u64>,
) -> io::Result<Found> {
    let runtime = services.runtime();
    services.shared_log().need();
    while !services.shared_log().is_tried() {
        let attempt = services.shared_log().next_attempt(runtime);
        attempt.wait().await;
    }
    let id = directory.id();
    let is_read = services.shared_log().id().is_some();
    let logged = services.shared_log().writes_of(id);
    let job = runtime.spawn(move |disk| {
        let found = files::open_until(disk, &directory, trust, end)?;
        // After a failed sync, the page cache still has the records, and a restart repeats them.
        if let Some(lease) = found
            .journal
            .notes
            .lease
            .filter(|_| trust == Trust::AfterSync)
        {
            if !is_read {
                return Err(io::Error::other("it needs the unreadable file shared/log"));
            } else if let Some((_, parts)) = logged.filter(|it| it.0 == lease) {
                files::shared_log::repeat(disk, &directory, &parts)?;
            }
        }
        Ok(found)
    });
    let found = job.wait().await?;
    if trust == Trust::AfterSync {
        services.shared_log().release(id);
    }
    Ok(found)
}

/// Logs an error if a stream that has just been opened for the first time needs a lost shared log.
fn check_lease(services: &Services, found: &Found) {
    if found.journal.notes.lease.is_some() && services.shared_log().was_lost() {
        let name = StreamName::new(&found.definition.account, &found.definition.config.name);
        log::error!(
            "{name} has used the file shared/log, which is damaged or missing. If the power has \
             failed, it may lack messages after the sequence {}",
            found.journal.mark
        );
    }
}

/// Opens the files of a stored stream at the start.
pub(crate) async fn open_first(services: &Services, directory: Directory) -> io::Result<Found> {
    let found = open_files(services, directory, Trust::AfterSync, None).await;
    found.inspect(|it| check_lease(services, it))
}

/// Opens the files of a running stream. Also returns how far recovery may believe them.
pub(super) async fn open_again(
    account: &Account,
    contents: &Contents,
    health: &Health,
    directory: &Directory,
) -> (io::Result<Found>, Trust) {
    // A failed sync is never repeated: Linux would report a success for pages that it has dropped.
    // The files are then read as they are, without what that commit has added.
    let trust = match health.is_writing() {
        true => Trust::AfterSync,
        false => Trust::AsTheyAre,
    };
    let end = health.failed_batch();
    let found = open_files(account.services(), directory.clone(), trust, end).await;
    let found = found.and_then(|found| {
        // A stream whose journal was unreadable at the start is listed by its directory's name.
        let definition = &found.definition;
        if definition.account != account.name() || definition.config.name != contents.config().name
        {
            return Err(io::Error::other(
                "its journal has other names than its directory, and needs a restart",
            ));
        }
        if !contents.has_read_segments() {
            check_lease(account.services(), &found);
        }
        Ok(found)
    });
    (found, trust)
}

/// Records that a client has deleted a stream of nats-server, so that no start imports it.
pub(super) async fn release(contents: &Contents, record: RecordFile) -> Result<(), ApiError> {
    let job = contents
        .runtime()
        .spawn(move |disk| record.write_final(disk));
    job.wait()
        .await
        .map_err(|error| ApiError::stream_delete(error.kind()))
}
