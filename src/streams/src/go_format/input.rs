//! Reading files, numbers and checksums of nats-server.

use std::fmt::Display;
use std::io::{self, BufReader, ErrorKind, Read};

use highway::{HighwayHasher, Key};
use sha2::{Digest, Sha256};

use crate::interface::Disk;

/// Returns the error for input that breaks its format.
pub(super) fn invalid(reason: impl Display) -> io::Error {
    let reason = format!("{:.500}", reason.to_string());
    io::Error::new(
        ErrorKind::InvalidData,
        reason.replace(char::is_control, " "),
    )
}

/// Returns an error with `reason` unless the condition holds.
pub(super) fn ensure(condition: bool, reason: &str) -> io::Result<()> {
    if condition {
        Ok(())
    } else {
        Err(invalid(reason))
    }
}

/// Returns the hasher whose key nats-server derives from `name`.
pub(super) fn hasher(name: &str) -> HighwayHasher {
    let digest = Sha256::digest(name);
    let (words, _) = digest.as_chunks();
    HighwayHasher::new(Key(std::array::from_fn(|at| u64::from_le_bytes(words[at]))))
}

/// Returns the checksum that nats-server gives to a small file of the stream or consumer with this
/// name.
pub fn go_checksum(name: &str, bytes: &[u8]) -> [u8; 8] {
    highway::HighwayHash::hash64(hasher(name), bytes).to_le_bytes()
}

/// Returns a reader for a file.
pub(super) fn open(disk: &dyn Disk, path: &str) -> impl Read {
    BufReader::with_capacity(
        64 << 10,
        File {
            disk,
            path,
            offset: 0,
        },
    )
}

struct File<'a, 'b> {
    disk: &'a dyn Disk,
    path: &'b str,
    offset: u64,
}

impl Read for File<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.disk.read(self.path, self.offset, buffer)?;
        self.offset += count as u64;
        Ok(count)
    }
}

fn early_end() -> io::Error {
    invalid("the data ends too early")
}

/// Values in the encodings of Go.
pub(super) trait Input: Read {
    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        match self.read_exact(&mut bytes) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(early_end()),
            result => result.map(|()| bytes),
        }
    }

    fn unsigned(&mut self) -> io::Result<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(invalid("a number is too long"))
    }

    fn numbers<const N: usize>(&mut self) -> io::Result<[u64; N]> {
        let mut numbers = [0; N];
        for number in &mut numbers {
            *number = self.unsigned()?;
        }
        Ok(numbers)
    }

    /// Replaces the content of `buffer` by `length` bytes. It grows only as these arrive.
    fn load(&mut self, length: u64, limit: u64, buffer: &mut Vec<u8>) -> io::Result<()> {
        ensure(length <= limit, "an entry is too large")?;
        buffer.clear();
        let count = self.take(length).read_to_end(buffer)?;
        if count as u64 == length {
            Ok(())
        } else {
            Err(early_end())
        }
    }

    fn pass(&mut self, length: u64) -> io::Result<()> {
        let count = io::copy(&mut self.take(length), &mut io::sink())?;
        if count == length {
            Ok(())
        } else {
            Err(early_end())
        }
    }
}

impl<R: Read + ?Sized> Input for R {}

/// Decodes a signed number, whose lowest bit is the sign.
pub(super) fn signed(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}
