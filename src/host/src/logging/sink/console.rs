//! Standard error as sink of the log.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::time::Duration;

use super::line_end::LineEnd;
use super::{Written, wait_writable};

/// Number of bytes that a writable pipe accepts without blocking (`PIPE_BUF` on Linux).
const PIPE_BYTES: usize = 4096;

/// Log sink that writes to standard error.
///
/// Other processes may share the underlying pipe or terminal, so it is left in blocking mode and
/// only written to when it has room.
#[derive(Debug)]
pub(in super::super) struct Console {
    has_colours: bool,
    /// Whether standard error is a pipe, socket or terminal, and can therefore fill up.
    can_be_full: bool,
    end: LineEnd,
}

impl Console {
    pub(super) fn open() -> Self {
        let stderr = io::stderr();
        let kind = stderr
            .as_fd()
            .try_clone_to_owned()
            .and_then(|descriptor| File::from(descriptor).metadata())
            .map(|metadata| metadata.file_type());
        Console {
            has_colours: stderr.is_terminal(),
            can_be_full: kind.is_ok_and(|kind| {
                kind.is_fifo()
                    || kind.is_socket()
                    || (kind.is_char_device() && stderr.is_terminal())
            }),
            end: LineEnd::default(),
        }
    }

    pub(super) fn has_colours(&self) -> bool {
        self.has_colours
    }

    pub(super) fn write(&mut self, lines: &[u8]) -> Written {
        let mut part = lines;
        if self.can_be_full {
            if !wait_writable(io::stderr(), Duration::ZERO) {
                return Written::Blocked;
            }
            part = &lines[..lines.len().min(PIPE_BYTES)];
        }
        self.end.write(part, |bytes| io::stderr().write(bytes))
    }

    pub(super) fn wait(&self, limit: Duration) {
        wait_writable(io::stderr(), limit);
    }
}
