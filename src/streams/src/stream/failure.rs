//! The ways in which an operation on a stream can fail.

use crate::api::ApiError;
use crate::store::Fault;

/// Reason for which an operation has not succeeded.
pub(crate) enum Failure {
    /// The client gets this error, and nothing has changed.
    Refused(ApiError),
    /// The client gets an error, and the turn must deal with the fault.
    Fault(Fault),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Refused(error)
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl Failure {
    /// Returns the error for the client, and the result for the turn.
    pub(crate) fn split(self) -> (ApiError, Result<(), Fault>) {
        match self {
            Self::Refused(error) => (error, Ok(())),
            Self::Fault(fault) => (ApiError::read_failed(), Err(fault)),
        }
    }
}

/// Refuses an operation if a condition holds.
#[inline]
pub(crate) fn refuse_if(condition: bool, error: ApiError) -> Result<(), ApiError> {
    if condition { Err(error) } else { Ok(()) }
}
