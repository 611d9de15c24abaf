//! The queues that take the place of a socket for one link.

use std::collections::VecDeque;
use std::io::IoSlice;

use crate::link::{LinkEvent, LinkId};

/// Most bytes in one event. The allocator maps much larger blocks anew each time.
const CHUNK_BYTES_MAX: usize = 128 * 1024;

/// State of a link on its shard.
#[derive(Debug)]
pub(super) struct Link<Token> {
    pub(super) id: LinkId,
    pub(super) token: Token,
    /// Whether the link receives the requests to the API of JetStream, in the system account.
    pub(super) is_system: bool,
    pub(super) is_paused: bool,
    /// Whether the owner has been told that the link [lags](LinkEvent::Lags).
    pub(super) lags: bool,
    /// Whether the link ends after its input.
    pub(super) is_closing: bool,
    /// Number of bytes that are read although the link is paused.
    pub(super) overflow_bytes: usize,
    /// Number of bytes of input that the engine has taken since the last hand-over.
    pub(super) taken_bytes: usize,
    /// Number of bytes that the engine has written so far.
    written_bytes: u64,
    input: VecDeque<Vec<u8>>,
    /// Number of taken bytes in the first buffer of `input`.
    offset: usize,
}

impl<Token> Link<Token> {
    pub(super) fn new(id: LinkId, token: Token, is_system: bool) -> Self {
        Link {
            id,
            token,
            is_system,
            is_paused: false,
            lags: false,
            is_closing: false,
            overflow_bytes: 0,
            taken_bytes: 0,
            written_bytes: 0,
            input: VecDeque::new(),
            offset: 0,
        }
    }

    pub(super) fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    pub(super) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    pub(super) fn push_input(&mut self, bytes: Vec<u8>) {
        self.input.push_back(bytes);
    }

    /// Moves input to `into`, and returns the number of bytes.
    pub(super) fn read(&mut self, into: &mut [u8]) -> usize {
        let mut filled = 0;
        while let Some(first) = self.input.front().filter(|_| filled < into.len()) {
            let len = (first.len() - self.offset).min(into.len() - filled);
            into[filled..][..len].copy_from_slice(&first[self.offset..][..len]);
            (filled, self.offset) = (filled + len, self.offset + len);
            if self.offset == first.len() {
                self.input.pop_front();
                self.offset = 0;
            }
        }
        self.taken_bytes += filled;
        filled
    }

    /// Appends the first `len` bytes of `slices` to `events`.
    pub(super) fn write(
        &mut self,
        slices: &[IoSlice<'_>],
        mut len: usize,
        events: &mut Vec<LinkEvent>,
    ) {
        self.written_bytes += len as u64;
        let (link, is_overflow) = (self.id, self.is_paused);
        let (mut slices, mut rest) = (slices.iter(), &[][..]);
        while let size @ 1.. = len.min(CHUNK_BYTES_MAX) {
            let mut bytes = Vec::with_capacity(size);
            while bytes.len() < size {
                if rest.is_empty() {
                    rest = slices.next().expect("slices of at least `len` bytes");
                }
                let (part, after) = rest.split_at(rest.len().min(size - bytes.len()));
                bytes.extend_from_slice(part);
                rest = after;
            }
            len -= size;
            events.push(LinkEvent::Received {
                link,
                bytes,
                is_overflow,
            });
        }
    }
}
