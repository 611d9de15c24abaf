//! Keeps lines apart if a write fails in the middle of one, for example because the disk is full.

use std::io;

use super::Written;

/// Tracks whether a log file ends in a partially written line.
#[derive(Debug, Default)]
pub(super) struct LineEnd {
    /// Whether the last write stopped mid-line, to be continued by the next write.
    is_open: bool,
    /// Whether the last line was cut short and will never be completed.
    is_torn: bool,
}

impl LineEnd {
    /// Returns `true` if a partially written line is waiting to be completed.
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Abandons the rest of a partially written line.
    pub(super) fn tear(&mut self) {
        self.is_torn |= self.is_open;
        self.is_open = false;
    }

    /// Writes lines using `write`, starting with a newline if the previous line was cut short.
    pub(super) fn write(
        &mut self,
        lines: &[u8],
        mut write: impl FnMut(&[u8]) -> io::Result<usize>,
    ) -> Written {
        let result = if self.is_torn { write(b"\n") } else { Ok(0) };
        let result = result.and_then(|_| {
            self.is_torn = false;
            write(lines)
        });
        match result {
            Ok(count) => {
                if let Some(last) = lines[..count].last() {
                    self.is_open = *last != b'\n';
                }
                Written::Bytes(count)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Written::Bytes(0),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Written::Blocked,
            Err(error) => {
                self.tear();
                Written::Failed(error)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_line_is_ended_before_the_next_one() {
        let mut end = LineEnd::default();
        let mut file = Vec::new();
        let mut write = |lines: &[u8], room: usize| {
            end.write(lines, |bytes| {
                let count = bytes.len().min(room);
                file.extend_from_slice(&bytes[..count]);
                if count == 0 {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                Ok(count)
            })
        };
        assert!(matches!(write(b"first\n", 3), Written::Bytes(3)));
        assert!(matches!(write(b"st\n", 9), Written::Bytes(3)));
        assert!(matches!(write(b"torn\n", 2), Written::Bytes(2)));
        for _ in 0..2 {
            assert!(matches!(write(b"rn\n", 0), Written::Failed(_)));
        }
        assert!(matches!(write(b"last\n", 9), Written::Bytes(5)));
        assert_eq!(file, b"first\nto\nlast\n");
    }
}
