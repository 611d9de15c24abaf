//! The HTTP request with which this server opens a WebSocket connection to a hub.

use gnatsd_core::quote::Printable;

use super::upgrade::{LEAF_PATH, accept_value, new_key};

/// Number of bytes of a status line that an error shows.
const SHOWN_BYTES_MAX: usize = 80;

/// Request of a leaf node. It offers no extensions.
#[derive(Debug)]
pub struct LeafRequest {
    text: String,
    /// Value that `Sec-WebSocket-Accept` must have.
    accept: String,
}

impl LeafRequest {
    /// Creates the request for the `host` and the `path` of a hub's URL.
    pub fn new(host: &str, path: &str) -> Self {
        let key = new_key();
        let (path, query) = path.split_at(path.find('?').unwrap_or(path.len()));
        let path = path.trim_end_matches('/');
        LeafRequest {
            text: format!(
                "GET {path}{LEAF_PATH}{query} HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\n\
                 Connection: Upgrade\r\nSec-WebSocket-Key: {key}\r\nSec-WebSocket-Version: 13\r\n\r\n"
            ),
            accept: accept_value(key.as_bytes()),
        }
    }

    /// Returns the bytes to send.
    pub fn bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Checks the head of the response.
    ///
    /// # Errors
    /// Returns a printable message unless the hub has accepted exactly this request.
    pub fn check(&self, response: &[u8]) -> Result<(), String> {
        let response = String::from_utf8_lossy(response);
        let status = response.lines().next().unwrap_or_default();
        if !status.split(' ').take(2).eq(["HTTP/1.1", "101"]) {
            let shown = &status.as_bytes()[..status.len().min(SHOWN_BYTES_MAX)];
            return Err(format!("websocket request refused: {}", Printable(shown)));
        }
        let field = |name| {
            let mut fields = response.lines().filter_map(|line| line.split_once(':'));
            Some(fields.find(|it| it.0.eq_ignore_ascii_case(name))?.1.trim())
        };
        let is_valid = field("Sec-WebSocket-Accept") == Some(&self.accept)
            && field("Upgrade").is_some_and(|it| it.eq_ignore_ascii_case("websocket"))
            && field("Sec-WebSocket-Extensions").is_none();
        is_valid
            .then_some(())
            .ok_or_else(|| "invalid websocket response".to_owned())
    }
}
