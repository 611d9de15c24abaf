//! Parser for the lines that the engine sends to its internal clients.
//!
//! The parser accepts a line only in the exact form that the engine writes. After an error, the
//! caller must close its connection. Skipping the line would let its payload pass for operations.

use memchr::{memchr, memchr3};

use super::canonical::{Sizes, split_word};

/// Most digits of a size. The server can add headers to the largest message of a client.
const SIZE_DIGITS_MAX: usize = super::SIZE_DIGITS_MAX + 1;

/// Line that the engine sends to an internal client.
#[derive(Debug, PartialEq, Eq)]
pub enum ServerLine<'a> {
    /// `MSG` or `HMSG`. The headers, the payload and CR LF follow.
    Message(MessageLine<'a>),
    /// `PONG`.
    Pong,
    /// `-ERR`, which refuses one operation.
    Error,
}

/// Arguments of a `MSG` or `HMSG`.
#[derive(Debug, PartialEq, Eq)]
pub struct MessageLine<'a> {
    /// Subject of the message.
    pub subject: &'a [u8],
    /// Id of the subscription.
    pub sid: &'a [u8],
    /// Reply subject. It is empty if there is none.
    pub reply: &'a [u8],
    /// Size of the headers in bytes, at most `size`.
    pub header_size: usize,
    /// Size of the headers and the payload in bytes. It is below 2^31.
    pub size: usize,
}

/// Error for input that the engine never writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl<'a> ServerLine<'a> {
    /// Parses the line at the start of `input`, and returns it with its length in bytes. Returns
    /// `None` if it is incomplete.
    ///
    /// # Errors
    /// Returns an error for every other line, also if only its blanks or its end differ.
    #[inline]
    pub fn parse(input: &'a [u8]) -> Result<Option<(Self, usize)>, Malformed> {
        match MessageLine::parse_usual(input) {
            Some((line, length)) => Ok(Some((ServerLine::Message(line), length))),
            None => Self::parse_any(input),
        }
    }

    fn parse_any(input: &'a [u8]) -> Result<Option<(Self, usize)>, Malformed> {
        let Some(end) = memchr3(b'\r', b'\n', b'\t', input) else {
            return Ok(None);
        };
        let line = match input.split_at(end) {
            (line, [b'\r', b'\n', ..]) => line,
            (_, [b'\r']) => return Ok(None),
            _ => return Err(Malformed),
        };
        let parsed = match line {
            [b'M', b'S', b'G', b' ', rest @ ..] => MessageLine::parse(rest, false),
            [b'H', b'M', b'S', b'G', b' ', rest @ ..] => MessageLine::parse(rest, true),
            b"PONG" => Some(ServerLine::Pong),
            _ => line.starts_with(b"-ERR ").then_some(ServerLine::Error),
        };
        Ok(Some((parsed.ok_or(Malformed)?, end + 2)))
    }
}

impl<'a> MessageLine<'a> {
    /// Parses a complete line without control characters whose sizes have at most seven digits.
    #[inline]
    fn parse_usual(input: &'a [u8]) -> Option<(Self, usize)> {
        let (rest, has_headers) = match input.strip_prefix(b"MSG ") {
            Some(rest) => (rest, false),
            None => (input.strip_prefix(b"HMSG ")?, true),
        };
        let (subject, rest) = split_word(rest)?;
        let (sid, rest) = split_word(rest)?;
        let (reply, sizes) = match Sizes::parse(rest, has_headers) {
            Some(sizes) => (&[][..], sizes),
            None => {
                let (reply, rest) = split_word(rest)?;
                (reply, Sizes::parse(rest, has_headers)?)
            }
        };
        let line = Self {
            subject,
            sid,
            reply,
            header_size: sizes.headers.map_or(0, |headers| headers.len),
            size: sizes.size,
        };
        Some((line, input.len() - sizes.rest.len()))
    }

    fn parse(mut rest: &'a [u8], has_headers: bool) -> Option<ServerLine<'a>> {
        let size = take_size(&mut rest)?;
        let header_size = match has_headers {
            true => take_size(&mut rest).filter(|&header_size| header_size <= size)?,
            false => 0,
        };
        let (subject, rest) = split_first_word(rest)?;
        let (sid, reply) = split_first_word(rest?)?;
        let reply = match reply.map(split_first_word) {
            None => &[][..],
            Some(Some((reply, None))) => reply,
            Some(_) => return None,
        };
        Some(ServerLine::Message(MessageLine {
            subject,
            sid,
            reply,
            header_size,
            size,
        }))
    }
}

/// Returns the first word, which must not be empty, and the text after its blank if it has one.
#[inline]
fn split_first_word(text: &[u8]) -> Option<(&[u8], Option<&[u8]>)> {
    let len = memchr(b' ', text).unwrap_or(text.len());
    (len > 0).then(|| (&text[..len], text.get(len + 1..)))
}

/// Removes the last word of a line, and returns it as a size.
#[inline]
fn take_size(line: &mut &[u8]) -> Option<usize> {
    let blank = line.iter().rposition(|&byte| byte == b' ')?;
    let digits = &line[blank + 1..];
    *line = &line[..blank];
    let size = super::line::parse_size(digits).filter(|_| digits.len() <= SIZE_DIGITS_MAX)?;
    i32::try_from(size).ok().map(|size| size as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_line_is_complete_only_with_its_end() {
        let input = b"HMSG a.b 7 inbox 012 14\r\n";
        for len in 0..input.len() {
            assert_eq!(ServerLine::parse(&input[..len]), Ok(None));
        }
        let line = ServerLine::Message(MessageLine {
            subject: b"a.b",
            sid: b"7",
            reply: b"inbox",
            header_size: 12,
            size: 14,
        });
        assert_eq!(ServerLine::parse(input), Ok(Some((line, input.len()))));
    }

    #[test]
    fn fast_path_agrees_with_the_general_parser() {
        let words = ["", "a", "7", "007", "12345678", "a\0", "a\tb", "\r", "\n"];
        for verb in ["MSG", "HMSG"] {
            let mut lines = vec![verb.to_owned()];
            for _ in 0..5 {
                let longer = |line| words.map(|word| format!("{line} {word}"));
                lines = lines.into_iter().flat_map(longer).collect();
                for line in &lines {
                    let input = format!("{line}\r\n").into_bytes();
                    assert_eq!(ServerLine::parse(&input), ServerLine::parse_any(&input));
                }
            }
        }
    }

    #[test]
    fn lines_that_the_engine_never_writes_are_errors() {
        for line in [
            "\r\n",
            "PING\r\n",
            "PONG\n",
            "msg a 1 0\r\n",
            "MSG a 0\r\n",
            "MSG a 1 \r\n",
            "MSG a 1 +1\r\n",
            "MSG  a 1 0\r\n",
            "MSG a  1 0\r\n",
            "MSG a 1  0\r\n",
            "MSG a\tb 1 0\r\n",
            "MSG a\rb 1 0\r\n",
            "MSG a 1 r s 0\r\n",
            "MSG a 1 00000000000000000002\r\n",
            "MSG a 1 2147483648\r\n",
            "MSG a 1 9999999999999999999\r\n",
            "HMSG a 1 2\r\n",
            "HMSG a 1 3 2\r\n",
        ] {
            let parsed = ServerLine::parse(line.as_bytes());
            assert_eq!(parsed, Err(Malformed), "{line:?}");
        }
    }
}
