//! The client's side of the NATS protocol, which links speak.

use gnatsd_core::proto::{Malformed, ServerLine};
use memchr::memchr;

/// First line of a header block without a status.
const VERSION_LINE: &[u8] = b"NATS/1.0\r\n";

/// A message that a link sends or receives. Empty fields are absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Message<'a> {
    pub(crate) subject: &'a [u8],
    pub(crate) reply: &'a [u8],
    pub(crate) headers: &'a [u8],
    pub(crate) payload: &'a [u8],
}

/// Operation that the server sends to a link.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Operation<'a> {
    /// A message with the id of its subscription.
    Message(&'a [u8], Message<'a>),
    Pong,
}

/// Reason why no operation can be read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unread {
    /// The input must at least reach this length.
    Incomplete(usize),
    /// The server never writes this input. Nothing after it can be trusted.
    Malformed,
}

/// Parses a decimal number.
#[inline]
pub(crate) fn number(digits: &[u8]) -> Option<u64> {
    let add = |sum: u64, digit: &u8| {
        digit
            .is_ascii_digit()
            .then(|| sum * 10 + u64::from(digit - b'0'))
    };
    if matches!(digits.len(), 1..=19) {
        digits.iter().try_fold(0, add)
    } else {
        None
    }
}

/// Appends a decimal number.
#[inline]
pub(crate) fn put_number(out: &mut Vec<u8>, number: impl itoa::Integer) {
    // A copy of a few bytes is much faster if the compiler knows their number.
    match *itoa::Buffer::new().format(number).as_bytes() {
        [a] => out.push(a),
        [a, b] => out.extend_from_slice(&[a, b]),
        [a, b, c] => out.extend_from_slice(&[a, b, c]),
        ref digits => out.extend_from_slice(digits),
    }
}

/// Parses the operation at the start of `input`, and returns it with its length.
#[inline]
pub(crate) fn parse(input: &[u8]) -> Result<(Operation<'_>, usize), Unread> {
    let (line, start) = match ServerLine::parse(input) {
        Ok(Some((ServerLine::Message(line), start))) => (line, start),
        Ok(Some((ServerLine::Pong, end))) => return Ok((Operation::Pong, end)),
        Ok(None) => return Err(Unread::Incomplete(input.len() + 1)),
        // A link gets no errors.
        Ok(Some((ServerLine::Error, _))) | Err(Malformed) => return Err(Unread::Malformed),
    };
    let end = start + line.size + 2;
    let body = input.get(start..end).ok_or(Unread::Incomplete(end))?;
    let body = body.strip_suffix(b"\r\n").ok_or(Unread::Malformed)?;
    let (headers, payload) = body.split_at(line.header_size);
    let message = Message {
        subject: line.subject,
        reply: line.reply,
        headers,
        payload,
    };
    Ok((Operation::Message(line.sid, message), end))
}

/// Returns whether a reader of a protocol line would split `text` into several words.
#[inline]
pub(crate) fn has_separator(text: &[u8]) -> bool {
    // The test for small bytes takes sixteen at once, and usually settles the question.
    let is_suspect = |part: &[u8; 16]| part.iter().fold(false, |is, byte| is | (*byte <= b' '));
    let may_have = match text.last_chunk() {
        Some(last) => is_suspect(last) || text.as_chunks().0.iter().any(is_suspect),
        None => text.iter().any(|byte| *byte <= b' '),
    };
    may_have && text.iter().any(|byte| b" \t\r\n".contains(byte))
}

impl Message<'_> {
    /// Appends the PUB or HPUB of the message. A message without a subject is dropped, and so is
    /// one that the server would read as another message.
    #[inline]
    pub(crate) fn publish(&self, out: &mut Vec<u8>) {
        if self.subject.is_empty() || has_separator(self.subject) || has_separator(self.reply) {
            return;
        }
        out.reserve(
            self.subject.len() + self.reply.len() + self.headers.len() + self.payload.len() + 32,
        );
        if !self.headers.is_empty() {
            out.push(b'H');
        }
        out.extend_from_slice(b"PUB ");
        out.extend_from_slice(self.subject);
        out.push(b' ');
        if !self.reply.is_empty() {
            out.extend_from_slice(self.reply);
            out.push(b' ');
        }
        if !self.headers.is_empty() {
            put_number(out, self.headers.len());
            out.push(b' ');
        }
        put_number(out, self.headers.len() + self.payload.len());
        out.extend_from_slice(b"\r\n");
        if !self.headers.is_empty() {
            out.extend_from_slice(self.headers);
        }
        out.extend_from_slice(self.payload);
        out.extend_from_slice(b"\r\n");
    }
}

/// Appends a message with only a payload.
#[inline]
pub(crate) fn publish(out: &mut Vec<u8>, subject: &[u8], payload: &[u8]) {
    Message {
        subject,
        payload,
        ..Message::default()
    }
    .publish(out);
}

/// Appends a status such as `404 No Messages`, with header fields that are numbers.
pub(crate) fn status(out: &mut Vec<u8>, subject: &[u8], status: &str, fields: &[(&str, u64)]) {
    let mut buffer = Vec::new();
    let headers = fields
        .iter()
        .fold(
            Headers::status(&mut buffer, status),
            |headers, (name, value)| headers.number(name, *value),
        )
        .end();
    Message {
        subject,
        headers,
        ..Message::default()
    }
    .publish(out);
}

/// Returns the lines of a header block with their ends, without the empty last one.
pub(crate) fn lines(mut headers: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || headers.split_off(..=memchr(b'\n', headers)?))
        .take_while(|line| *line != b"\r\n")
}

/// Returns the fields of a header block whose names begin with `Nats-`, without that prefix.
pub(crate) fn nats_fields(headers: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    lines(headers).skip(1).filter_map(|line| {
        let line = line.strip_prefix(b"Nats-")?;
        let colon = memchr(b':', line)?;
        Some((&line[..colon], line[colon + 1..].trim_ascii()))
    })
}

/// Returns the first value of the field `Nats-<name>`.
pub(crate) fn nats_field<'a>(headers: &'a [u8], name: &str) -> Option<&'a [u8]> {
    nats_fields(headers)
        .find(|(other, _)| *other == name.as_bytes())
        .map(|(_, value)| value)
}

/// Writer of a header block.
pub(crate) struct Headers<'a>(&'a mut Vec<u8>);

impl<'a> Headers<'a> {
    /// Starts with the lines of `old`, except those that begin with one of the texts in `without`.
    pub(crate) fn copy(buffer: &'a mut Vec<u8>, old: &[u8], without: &[&str]) -> Self {
        buffer.clear();
        for line in lines(old) {
            // Readers skip the first line, so no field may take its place.
            if buffer.is_empty()
                || !without
                    .iter()
                    .any(|start| line.starts_with(start.as_bytes()))
            {
                buffer.extend_from_slice(line);
            }
        }
        if buffer.is_empty() {
            buffer.extend_from_slice(VERSION_LINE);
        }
        Self(buffer)
    }

    /// Starts with a status. Control characters in its text become blanks.
    pub(crate) fn status(buffer: &'a mut Vec<u8>, status: &str) -> Self {
        buffer.clear();
        buffer.extend_from_slice(b"NATS/1.0 ");
        buffer.extend(status.bytes().map(|byte| byte.max(b' ')));
        buffer.extend_from_slice(b"\r\n");
        Self(buffer)
    }

    /// Adds the field `Nats-<name>`, whose value `write` appends. Line ends in it become blanks.
    #[inline]
    pub(crate) fn with(self, name: &str, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        self.with_one_line(name, |out| {
            let start = out.len();
            write(out);
            if has_separator(&out[start..]) {
                let ends = out[start..].iter_mut().filter(|it| b"\r\n".contains(it));
                ends.for_each(|end| *end = b' ');
            }
        })
    }

    #[inline]
    fn with_one_line(self, name: &str, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        self.0.extend_from_slice(b"Nats-");
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b": ");
        write(self.0);
        self.0.extend_from_slice(b"\r\n");
        self
    }

    /// Adds the field `Nats-<name>`, unless the value is empty.
    #[inline]
    pub(crate) fn text(self, name: &str, value: impl AsRef<[u8]>) -> Self {
        if value.as_ref().is_empty() {
            self
        } else {
            self.with(name, |out| out.extend_from_slice(value.as_ref()))
        }
    }

    /// Adds the field `Nats-<name>`, unless the value is `None`.
    #[inline]
    pub(crate) fn number(self, name: &str, value: impl Into<Option<u64>>) -> Self {
        match value.into() {
            Some(value) => self.with_one_line(name, |out| put_number(out, value)),
            None => self,
        }
    }

    /// Returns the block. It is empty if it has neither a status nor a field.
    pub(crate) fn end(self) -> &'a [u8] {
        if self.0 == VERSION_LINE {
            return &[];
        }
        self.0.extend_from_slice(b"\r\n");
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_operation_asks_for_more() {
        let input = b"HMSG a.b 7 inbox 12 14\r\nNATS/1.0\r\n\r\nhi\r\n";
        for length in 0..input.len() {
            let Err(Unread::Incomplete(needed)) = parse(&input[..length]) else {
                panic!("{length} bytes are not incomplete");
            };
            assert!((length + 1..=input.len()).contains(&needed));
        }
        let message = Message {
            subject: b"a.b",
            reply: b"inbox",
            headers: b"NATS/1.0\r\n\r\n",
            payload: b"hi",
        };
        assert_eq!(
            parse(input),
            Ok((Operation::Message(b"7", message), input.len()))
        );
    }

    #[test]
    fn unreadable_input_is_not_skipped() {
        for input in [
            "MSG a 1 00000000000000000006\r\nPONG\r\n\r\n",
            "MSG a 1 9999999999999999999\r\n",
            "MSG a 1 1\r\nabPONG\r\n",
            "+OK\r\nPONG\r\n",
        ] {
            assert_eq!(parse(input.as_bytes()), Err(Unread::Malformed), "{input:?}");
        }
    }

    #[test]
    fn subjects_and_values_add_no_word_or_line() {
        let mut out = Vec::new();
        for text in ["a b", "a\tb", "a\rb", "a 0\n"].map(str::as_bytes) {
            publish(&mut out, text, b"");
            let message = Message {
                subject: b"a",
                reply: text,
                ..Message::default()
            };
            message.publish(&mut out);
        }
        publish(&mut out, b"a\0", b"");
        assert_eq!(out, b"PUB a\0 0\r\n\r\n");
        let headers = Headers::copy(&mut out, b"", &[]).text("A", "x\r\nB: c");
        assert_eq!(headers.end(), b"NATS/1.0\r\nNats-A: x  B: c\r\n\r\n");
    }

    #[test]
    fn separator_is_found_at_every_place() {
        for length in 0..50 {
            assert!(!has_separator(&vec![0; length]));
            for place in 0..length {
                let mut text = vec![b'a'; length];
                text[place] = b" \t\r\n"[place % 4];
                assert!(has_separator(&text), "{text:?}");
            }
        }
    }

    #[test]
    fn text_of_a_status_adds_no_field() {
        let mut out = Vec::new();
        status(&mut out, b"a", "400 x\r\nB: c", &[("N", 1)]);
        assert_eq!(
            out,
            b"HPUB a 35 35\r\nNATS/1.0 400 x  B: c\r\nNats-N: 1\r\n\r\n\r\n"
        );
    }

    #[test]
    fn block_without_fields_is_dropped() {
        assert!(
            Headers::copy(
                &mut Vec::new(),
                b"NATS/1.0\r\nNats-A: 1\r\n\r\n",
                &["Nats-A:"]
            )
            .end()
            .is_empty()
        );
    }
}
