//! Fetches a small document over HTTP or HTTPS. This blocks.

use std::time::Duration;

use gnatsd_access::http::{Answer, HttpUrl};
use gnatsd_access::tls::TlsOptions;

use super::blocking::BlockingSocket;

/// Sends a GET for `url` with `suffix` after it. The connection, and then the answer, may each take
/// `timeout`. A redirect is not followed.
///
/// # Errors
/// Returns a printable message if no complete answer of at most `bytes_max` bytes arrives.
pub fn get(
    (url, suffix): (&HttpUrl, &str),
    tls: &TlsOptions,
    timeout: Duration,
    bytes_max: usize,
) -> Result<Answer, String> {
    let mut socket = BlockingSocket::connect(&url.address, timeout)?;
    if url.has_tls {
        socket.start_tls(tls, &url.address.host, timeout)?;
    }
    socket.send(url.request(suffix).as_bytes())?;
    let mut input = Vec::new();
    let mut buffer = [0; 16 * 1024];
    loop {
        let len = socket.read(&mut buffer)?;
        input.extend_from_slice(&buffer[..len]);
        if let Some(answer) = Answer::parse(&input, len == 0, bytes_max)? {
            return Ok(answer);
        }
    }
}
