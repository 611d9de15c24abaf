//! Streams that only reserve their name.

use super::restore::Restore;
use crate::api::{ApiError, Request};
use crate::go_format::GoStream;
use crate::runtime::Runtime;

/// Reason for which a stream has no contents yet.
#[derive(Default)]
pub(super) enum Reservation {
    /// The stream is an ordinary one.
    #[default]
    None,
    /// A client is sending a backup.
    Restore(Box<Restore>),
    /// This stream of nats-server could not be imported.
    Go(GoStream),
}

impl Reservation {
    /// Refuses all requests of the API during a restore, in which the stream does not exist yet.
    pub(super) fn check(&self, request: &Request) -> Result<(), ApiError> {
        match (self, request) {
            (Self::Restore(_), Request::StreamCreate(_)) => Err(ApiError::STREAM_NAME_IN_USE),
            (Self::Restore(_), _) => Err(ApiError::STREAM_NOT_FOUND),
            _ => Ok(()),
        }
    }

    /// Records that a client has deleted the stream of nats-server, so that no start imports it.
    pub(super) async fn release(&self, runtime: &Runtime) -> Result<(), ApiError> {
        let Self::Go(stream) = self else {
            return Ok(());
        };
        let stream = stream.clone();
        let job = runtime.spawn(move |disk| stream.write_receipt(disk));
        let written = job.wait().await;
        written.map_err(|error| ApiError::stream_delete(error.kind()))
    }

    /// Ends the reservation if it is that of a restore, and returns the restore.
    pub(super) fn take_restore(&mut self) -> Option<Box<Restore>> {
        match std::mem::take(self) {
            Self::Restore(restore) => Some(restore),
            other => {
                *self = other;
                None
            }
        }
    }
}
