//! Collects the head of the HTTP request with which a WebSocket connection starts.

use crate::http::{HEAD_BYTES_MAX, HeadError, find_head_end};

/// Bytes of a request that have arrived so far.
#[derive(Default)]
pub struct RequestHead {
    bytes: Vec<u8>,
    /// Whether the request line is complete and has been checked.
    has_line: bool,
}

impl RequestHead {
    /// Returns the bytes that have arrived.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Appends `new`. Returns the length of the head in bytes if it is complete now.
    ///
    /// # Errors
    /// Returns an error if the head is too large. A client with another protocol gets it as soon as
    /// its first byte or its first line shows that, because it may never send an empty line.
    pub fn push(&mut self, new: &[u8]) -> Result<Option<usize>, HeadError> {
        let searched = self.bytes.len();
        self.bytes.extend_from_slice(new);
        if self
            .bytes
            .first()
            .is_some_and(|first| !first.is_ascii_alphabetic())
        {
            return Err(HeadError::Malformed);
        }
        if !self.has_line
            && let Some(end) = new.iter().position(|&byte| byte == b'\n')
        {
            self.has_line = true;
            let last_word = self.bytes[..searched + end]
                .rsplit(|&byte| byte == b' ')
                .next();
            if !last_word.is_some_and(|word| word.starts_with(b"HTTP/")) {
                return Err(HeadError::Malformed);
            }
        }
        match find_head_end(&self.bytes, searched) {
            None if self.bytes.len() >= HEAD_BYTES_MAX => Err(HeadError::TooLarge),
            end => Ok(end),
        }
    }
}

/// Leaves out the bytes, which may contain credentials.
impl std::fmt::Debug for RequestHead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RequestHead({} bytes)", self.bytes.len())
    }
}
