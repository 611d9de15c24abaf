//! Counter for the messages and control lines that arrive on a connection.
//!
//! Messages are not parsed but counted by their lengths, which are known in advance. Each message
//! must start with `M` where the previous one ended. A wrong length or a lost byte therefore ends
//! the run with an error instead of a wrong count.
//!
//! Bytes can also be skipped without inspection. The next bytes must then match the expected
//! position in the stream. If the lengths are not known, the size is read from the line of each
//! message. With a [`Checker`], all input is parsed and verified instead. This
//! module does not depend on sockets.

use crate::Result;
use crate::wire::kept::{self, Message};
use crate::wire::lengths::MessageLengths;
use crate::wire::verify::Checker;

/// Maximum length of a control line from the server, in bytes. Sized for the INFO line of a large
/// cluster.
pub(crate) const LINE_BYTES_MAX: usize = 64 * 1024;

/// Number of bytes to read after the current message, so that the start of the next one can be
/// checked.
const INSPECT_BYTES: usize = 512;

const PING: &[u8] = b"PING\r\n";

/// Prefixes of the protocol operations that may follow a message.
const STARTS: [&[u8]; 5] = [b"MSG ", PING, b"PONG\r\n", b"INFO ", b"-ERR "];

/// Counts the messages and control lines that arrive on a connection.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    /// Expected message lengths. If `None`, receiving any message is an error.
    lengths: Option<MessageLengths>,
    /// Index into `lengths` of the message being received or expected next.
    cycle_index: usize,
    /// Length in bytes of the message being received or expected next, or 0 if no messages are
    /// expected.
    message_bytes: usize,
    /// Number of bytes still needed to complete the current message.
    ///
    /// Invariant: less than `message_bytes`, unless that is 0.
    missing_bytes: usize,
    /// Whether messages of any length are expected.
    reads_sizes: bool,
    /// Reply subjects that have arrived, each followed by a blank. `None` if they are not kept.
    reply_subjects: Option<Vec<u8>>,
    /// Messages that have arrived. The last may be incomplete. `None` if they are not kept.
    kept: Option<Vec<u8>>,
    /// Whether bytes were skipped since the scanner last saw the start of a message.
    needs_realignment: bool,
    /// Buffer for a partially received control line.
    line: Vec<u8>,
    /// Parser that verifies all input, if verification is enabled.
    checker: Option<Box<Checker>>,
    /// Number of complete messages received.
    pub(crate) messages: u64,
    /// Number of PONGs received.
    pub(crate) pongs: u64,
    /// Number of PINGs that have not been answered yet.
    pub(crate) pings: u64,
}

impl Scanner {
    /// Sets the expected message lengths. Must be called before the first message arrives.
    pub(crate) fn expect_messages(&mut self, lengths: MessageLengths) {
        self.message_bytes = lengths.of(0);
        self.lengths = Some(lengths);
    }

    /// Expects messages of any length, with or without headers.
    pub(crate) fn read_sizes(&mut self) {
        self.reads_sizes = true;
    }

    /// Expects messages of any length, and keeps their reply subjects.
    pub(crate) fn read_reply_subjects(&mut self) {
        self.read_sizes();
        self.reply_subjects = Some(Vec::new());
    }

    /// Calls `visit` for each reply subject that has arrived since the last call.
    pub(crate) fn take_reply_subjects(&mut self, visit: impl FnMut(&[u8])) {
        if let Some(subjects) = &mut self.reply_subjects {
            let each = subjects.split(|byte| *byte == b' ');
            each.filter(|subject| !subject.is_empty()).for_each(visit);
            subjects.clear();
        }
    }

    /// Expects messages of any length, and keeps them.
    pub(crate) fn keep_messages(&mut self) {
        self.read_sizes();
        self.kept = Some(Vec::new());
    }

    /// Calls `visit` for each kept message that has arrived since the last call.
    ///
    /// # Errors
    /// Returns an error if a message is malformed, or if `visit` fails.
    pub(crate) fn take_messages(
        &mut self,
        visit: impl FnMut(Message<'_>) -> Result<()>,
    ) -> Result<()> {
        self.kept
            .as_mut()
            .map_or(Ok(()), |bytes| kept::take_messages(bytes, visit))
    }

    /// Enables verification of all subsequent messages.
    pub(crate) fn check_with(&mut self, checker: Checker) {
        self.checker = Some(Box::new(checker));
    }

    /// Returns how many bytes to read in order to see the start of the next message. `None` means
    /// that all input must be read.
    pub(crate) fn bytes_to_inspect(&self) -> Option<usize> {
        self.can_skip()
            .then_some(self.missing_bytes + INSPECT_BYTES)
    }

    /// Returns whether the scanner is in sync with the message boundaries, so that input can safely
    /// be skipped.
    pub(crate) fn is_aligned(&self) -> bool {
        self.can_skip() && !self.needs_realignment
    }

    fn can_skip(&self) -> bool {
        self.lengths.is_some() && self.line.is_empty() && self.checker.is_none()
    }

    /// Returns how many bytes to skip to reach the last message boundary within `bytes_max`, or
    /// `None` if nothing can be skipped.
    pub(crate) fn bytes_to_skip(&self, bytes_max: usize) -> Option<usize> {
        let lengths = self.lengths.as_ref()?;
        let position = self.position(lengths);
        let end = lengths.boundary_at_or_before(position + bytes_max as u64);
        let bytes = usize::try_from(end.checked_sub(position)?).ok()?;
        (self.is_aligned() && bytes > 0).then_some(bytes)
    }

    /// Advances the stream position by `count` bytes without inspecting them. The next scan
    /// verifies the new position.
    pub(crate) fn skip(&mut self, count: usize) {
        if let Some(lengths) = self.lengths.clone() {
            self.move_to(self.position(&lengths) + count as u64, &lengths);
            self.needs_realignment = true;
        }
    }

    /// Returns the total number of message bytes received.
    fn position(&self, lengths: &MessageLengths) -> u64 {
        let begun = (self.message_bytes - self.missing_bytes) % self.message_bytes;
        lengths.position_after(self.messages) + begun as u64
    }

    /// Moves to byte offset `position` in the message stream and updates the message count.
    fn move_to(&mut self, position: u64, lengths: &MessageLengths) {
        self.messages = lengths.messages_until(position);
        self.cycle_index = usize::try_from(self.messages % lengths.len() as u64).unwrap_or(0);
        self.message_bytes = lengths.of(self.cycle_index);
        self.missing_bytes = missing_at(position, lengths);
    }

    /// Resynchronizes with the message boundaries after skipping input. Fails unless the skipped
    /// bytes were messages plus at most one PING.
    fn realign(&mut self, bytes: &[u8], lengths: &MessageLengths) -> Result<()> {
        // Position in the stream if the skipped bytes contained a PING.
        let shifted = self.position(lengths).checked_sub(PING.len() as u64);
        let with_ping = shifted.map_or(Some(false), |position| {
            starts_operation(bytes, missing_at(position, lengths))
        });
        match (
            starts_operation(bytes, self.missing_bytes),
            with_ping,
            shifted,
        ) {
            (Some(true), ..) => self.needs_realignment = false,
            (_, Some(true), Some(position)) => {
                self.move_to(position, lengths);
                self.pings += 1;
                self.needs_realignment = false;
            }
            (None, ..) => {}
            (Some(false), ..) => {
                return Err(
                    "what the server sent was not messages only; --verify shows what".into(),
                );
            }
        }
        Ok(())
    }

    /// Counts the messages and control lines in the next chunk of input.
    ///
    /// # Errors
    /// Returns an error if the server sent `-ERR`, a message of unexpected length or an unknown
    /// control line. Also fails if verification is enabled and detects a problem.
    pub(crate) fn scan(&mut self, mut bytes: &[u8]) -> Result<()> {
        if let Some(checker) = &mut self.checker {
            let taken = checker.take(bytes)?;
            self.messages += taken.messages;
            self.pings += taken.pings;
            self.pongs += taken.pongs;
            return Ok(());
        }
        if self.needs_realignment
            && let Some(lengths) = self.lengths.clone()
        {
            self.realign(bytes, &lengths)?;
        }
        bytes = self.take_missing(bytes);
        while let Some(first) = bytes.first() {
            if *first == b'M' && self.line.is_empty() && self.message_bytes > 0 {
                let Some(rest) = bytes.get(self.message_bytes..) else {
                    self.missing_bytes = self.message_bytes - bytes.len();
                    return Ok(());
                };
                bytes = rest;
                self.finish_message();
            } else {
                let end = bytes
                    .iter()
                    .position(|byte| *byte == b'\n')
                    .map(|at| at + 1);
                self.line
                    .extend_from_slice(&bytes[..end.unwrap_or(bytes.len())]);
                bytes = &bytes[end.unwrap_or(bytes.len())..];
                if end.is_some() || self.line.len() > LINE_BYTES_MAX {
                    self.take_line()?;
                    bytes = self.take_missing(bytes);
                }
            }
        }
        Ok(())
    }

    /// Passes over the rest of the current message, and returns the bytes after it.
    fn take_missing<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let count = self.missing_bytes.min(bytes.len());
        self.missing_bytes -= count;
        if let Some(kept) = &mut self.kept {
            kept.extend_from_slice(&bytes[..count]);
        }
        if count > 0 && self.missing_bytes == 0 {
            self.finish_message();
        }
        &bytes[count..]
    }

    /// Counts the current message as received and advances to the next.
    fn finish_message(&mut self) {
        self.messages += 1;
        if let Some(lengths) = &self.lengths
            && lengths.len() > 1
        {
            self.cycle_index = (self.cycle_index + 1) % lengths.len();
            self.message_bytes = lengths.of(self.cycle_index);
        }
    }

    fn take_line(&mut self) -> Result<()> {
        match self.line.trim_ascii_end() {
            b"PING" => self.pings += 1,
            b"PONG" => self.pongs += 1,
            line if line.starts_with(b"INFO ") => {}
            line if self.reads_sizes
                && (line.starts_with(b"MSG ") || line.starts_with(b"HMSG ")) =>
            {
                let size = line.rsplit(|byte| *byte == b' ').next().unwrap_or_default();
                self.missing_bytes = str::from_utf8(size)?.parse::<usize>()? + 2;
                if let Some(kept) = &mut self.kept {
                    kept.extend_from_slice(&self.line);
                }
                if let Some(subjects) = &mut self.reply_subjects {
                    let sizes = 1 + usize::from(line.starts_with(b"H"));
                    let mut words = line.split(|byte| *byte == b' ').skip(3);
                    let reply = words.next().filter(|_| words.count() == sizes);
                    subjects.extend_from_slice(reply.ok_or("a request has no reply subject")?);
                    subjects.push(b' ');
                }
            }
            line => {
                let line = line[..line.len().min(200)].escape_ascii();
                return Err(format!("the server sent \"{line}\"").into());
            }
        }
        self.line.clear();
        Ok(())
    }
}

/// Returns the number of bytes from `position` to the next message boundary, or 0 if it is on a
/// boundary.
fn missing_at(position: u64, lengths: &MessageLengths) -> usize {
    usize::try_from(lengths.boundary_at_or_after(position) - position).unwrap_or(usize::MAX)
}

/// Returns whether a message or control line starts at offset `missing_bytes`, or `None` if `bytes`
/// is too short to tell.
fn starts_operation(bytes: &[u8], missing_bytes: usize) -> Option<bool> {
    let rest = bytes.get(missing_bytes..).filter(|rest| !rest.is_empty())?;
    let is_start = STARTS
        .iter()
        .any(|start| rest.starts_with(start) || start.starts_with(rest));
    Some(is_start && (missing_bytes < 2 || bytes[..missing_bytes].ends_with(b"\r\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scanner(message_bytes: usize) -> Scanner {
        of(MessageLengths::uniform(message_bytes))
    }

    fn of(lengths: MessageLengths) -> Scanner {
        let mut scanner = Scanner::default();
        scanner.expect_messages(lengths);
        scanner
    }

    #[test]
    fn count_is_independent_of_read_sizes() {
        let text =
            b"MSG a 1 2\r\nxx\r\nPING\r\nMSG a 1 2\r\nMM\r\nINFO {}\r\nMSG a 1 2\r\nxx\r\nPONG\r\n";
        for piece in 1..text.len() {
            let mut scanner = scanner(15);
            for bytes in text.chunks(piece) {
                scanner.scan(bytes).unwrap();
            }
            assert_eq!(
                (scanner.messages, scanner.pings, scanner.pongs),
                (3, 1, 1),
                "pieces of {piece}"
            );
        }
    }

    #[test]
    fn unexpected_input_is_an_error() {
        assert!(
            scanner(15)
                .scan(b"-ERR 'Slow Consumer'\r\n")
                .unwrap_err()
                .to_string()
                .contains("Slow Consumer")
        );
        assert!(
            scanner(14)
                .scan(b"MSG a 1 2\r\nxx\r\nMSG a 1 2\r\nxx\r\n")
                .is_err()
        );
        assert!(Scanner::default().scan(b"MSG a 1 2\r\nxx\r\n").is_err());
    }
    /// Returns `count` messages of 32 bytes, followed by a PONG. A PING is inserted at byte
    /// `ping_at`.
    fn stream(count: usize, ping_at: Option<usize>) -> Vec<u8> {
        let mut bytes = b"MSG foo 1 16\r\nxxxxxxxxxxxxxxxx\r\n".repeat(count);
        if let Some(at) = ping_at {
            bytes.splice(at..at, PING.iter().copied());
        }
        bytes.extend(b"PONG\r\n");
        bytes
    }

    /// Skips the first `skipped` bytes and scans the rest in chunks of `piece` bytes.
    fn scan_after_skip(bytes: &[u8], skipped: usize, piece: usize) -> Result<Scanner> {
        let mut scanner = scanner(32);
        scanner.skip(skipped);
        for bytes in bytes[skipped..].chunks(piece) {
            scanner.scan(bytes)?;
        }
        Ok(scanner)
    }

    #[test]
    fn skipped_messages_are_counted() {
        let bytes = stream(5, None);
        for skipped in 1..=160 {
            for piece in [1, 7, 31, 32, 33, 500] {
                let scanner = scan_after_skip(&bytes, skipped, piece).unwrap();
                let counts = (scanner.messages, scanner.pings, scanner.pongs);
                assert_eq!(counts, (5, 0, 1), "{skipped} skipped, pieces of {piece}");
            }
        }
    }

    #[test]
    fn skipped_ping_is_detected() {
        for ping_at in [32, 96, 160] {
            let bytes = stream(5, Some(ping_at));
            for skipped in ping_at + 1..=166 {
                let scanner = scan_after_skip(&bytes, skipped, 500).unwrap();
                let counts = (scanner.messages, scanner.pings, scanner.pongs);
                assert_eq!(counts, (5, 1, 1), "{skipped} skipped, PING at {ping_at}");
            }
        }
    }

    #[test]
    fn other_skipped_input_is_an_error() {
        let mut bytes = stream(5, None);
        bytes.remove(20);
        assert!(scan_after_skip(&bytes, 64, 500).is_err());
        let mut bytes = stream(5, None);
        bytes.splice(32..32, *b"-ERR 'x'\r\n");
        assert!(scan_after_skip(&bytes, 64, 500).is_err());
    }

    #[test]
    fn skip_ends_at_a_message_boundary() {
        let mut scanner = scanner(32);
        assert_eq!(scanner.bytes_to_skip(100), Some(96));
        scanner.scan(b"MSG foo 1 16\r\n").unwrap();
        assert_eq!(scanner.bytes_to_skip(100), Some(18 + 64));
        assert_eq!(scanner.bytes_to_skip(17), None);
        scanner.skip(18);
        assert_eq!((scanner.messages, scanner.bytes_to_skip(100)), (1, None));
        assert_eq!(Scanner::default().bytes_to_skip(100), None);
    }

    /// Builds a test stream of eight messages followed by a PONG.
    ///
    /// Payload sizes cycle through 14, 5 and 0 bytes, and a PING is inserted after `ping_after`
    /// messages. Returns the stream, the message lengths and the message count.
    fn mixed(ping_after: Option<usize>) -> (Vec<u8>, MessageLengths, u64) {
        let cycle = [14, 5, 0].map(|size| {
            let payload = "x".repeat(size);
            format!("MSG foo.{size} 1 {size}\r\n{payload}\r\n")
        });
        let lengths = MessageLengths::repeating(cycle.iter().map(String::len));
        let messages = cycle.iter().cycle().take(8).enumerate();
        let mut text: String = messages
            .map(|(index, message)| {
                let ping = (ping_after == Some(index + 1)).then_some("PING\r\n");
                message.clone() + ping.unwrap_or_default()
            })
            .collect();
        text += "PONG\r\n";
        (text.into_bytes(), lengths, 8)
    }

    #[test]
    fn messages_of_different_lengths_are_counted() {
        for ping_after in [None, Some(1), Some(3), Some(5)] {
            let (bytes, lengths, count) = mixed(ping_after);
            let pings = u64::from(ping_after.is_some());
            for piece in 1..bytes.len() {
                let mut scanner = of(lengths.clone());
                for bytes in bytes.chunks(piece) {
                    scanner.scan(bytes).unwrap();
                }
                let counts = (scanner.messages, scanner.pings, scanner.pongs);
                assert_eq!(counts, (count, pings, 1), "pieces of {piece}");
            }
        }
    }

    #[test]
    fn skipped_messages_of_different_lengths_are_counted() {
        for ping_after in [None, Some(1), Some(3), Some(5)] {
            let (bytes, lengths, count) = mixed(ping_after);
            let pings = u64::from(ping_after.is_some());
            let ping_at = ping_after.map_or(0, |after| lengths.position_after(after as u64));
            let first = usize::try_from(ping_at).unwrap() + 1;
            for skipped in first..bytes.len() - PING.len() {
                let mut scanner = of(lengths.clone());
                scanner.skip(skipped);
                scanner.scan(&bytes[skipped..]).unwrap();
                let counts = (scanner.messages, scanner.pings, scanner.pongs);
                assert_eq!(counts, (count, pings, 1), "{skipped}, {ping_after:?}");
            }
        }
        let (mut bytes, lengths, _) = mixed(None);
        bytes.remove(20);
        let mut scanner = of(lengths);
        scanner.skip(60);
        assert!(scanner.scan(&bytes[60..]).is_err());
    }
}
