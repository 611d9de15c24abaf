//! Tests with malformed and oversized input. Each module covers one of the test cases P1 to P6.
//!
//! The output of the tests shows these codes. The module `protocol` tests the error message for
//! each kind of invalid line.

mod json;
mod malformed;
mod sizes;
mod splits;
mod subjects;
pub(crate) mod transcripts;
mod unread;
mod unterminated_lines;

use gnatsd_support::{Server, TIMEOUT, wait_until};

/// Waits until the server has read all data that was sent to its port.
///
/// The server processes each read before starting the next, so data sent after this call is
/// guaranteed to arrive in a separate read.
#[track_caller]
fn wait_until_all_read(server: &Server) {
    wait_until(TIMEOUT, "the server has read all", || {
        unread::is_all_read(server.port())
    });
}
