//! The client's side of the NATS protocol, which links speak.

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
    /// Any other line.
    Other,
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

/// Removes the last word of a line, and returns it as a number.
#[inline]
fn take_size(line: &mut &[u8]) -> Option<usize> {
    let blank = line.iter().rposition(|byte| *byte == b' ')?;
    let size = number(&line[blank + 1..])?;
    *line = &line[..blank];
    usize::try_from(size).ok()
}

/// Parses the operation at the start of `input`, and returns it with its length.
///
/// The error is a length that the input must at least reach.
#[inline]
pub(crate) fn parse(input: &[u8]) -> Result<(Operation<'_>, usize), usize> {
    let start = memchr(b'\n', input).ok_or(input.len() + 1)? + 1;
    let line = &input[..start.saturating_sub(2)];
    let fields = || {
        let has_headers = line.starts_with(b"H");
        let mut rest = line[usize::from(has_headers)..].strip_prefix(b"MSG ")?;
        let size = take_size(&mut rest)?;
        let header_size = if has_headers {
            take_size(&mut rest)?.min(size)
        } else {
            0
        };
        let (subject, rest) = rest.split_at(memchr(b' ', rest)?);
        let mut words = rest[1..].splitn(2, |byte| *byte == b' ');
        Some((
            subject,
            words.next()?,
            words.next().unwrap_or_default(),
            header_size,
            size,
        ))
    };
    let Some((subject, sid, reply, header_size, size)) = fields() else {
        return Ok((
            if line == b"PONG" {
                Operation::Pong
            } else {
                Operation::Other
            },
            start,
        ));
    };
    let end = start + size + 2;
    let (headers, payload) = input.get(start..end).ok_or(end)?[..size].split_at(header_size);
    Ok((
        Operation::Message(
            sid,
            Message {
                subject,
                reply,
                headers,
                payload,
            },
        ),
        end,
    ))
}

impl Message<'_> {
    /// Appends the PUB or HPUB of the message. A message without a subject is dropped.
    #[inline]
    pub(crate) fn publish(&self, out: &mut Vec<u8>) {
        if self.subject.is_empty() {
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
fn lines(mut headers: &[u8]) -> impl Iterator<Item = &[u8]> {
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
        for line in lines(old).filter(|line| {
            !without
                .iter()
                .any(|start| line.starts_with(start.as_bytes()))
        }) {
            buffer.extend_from_slice(line);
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

    /// Adds the field `Nats-<name>`, whose value `write` appends.
    #[inline]
    pub(crate) fn with(self, name: &str, write: impl FnOnce(&mut Vec<u8>)) -> Self {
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
            Some(value) => self.with(name, |out| put_number(out, value)),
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

/// Returns the first `N` numbers of the reply subject of a delivery: deliveries, stream sequence,
/// consumer sequence, time and pending messages.
#[inline]
pub(crate) fn delivery_numbers<const N: usize>(reply: &[u8]) -> Option<[u64; N]> {
    let (mut tokens, mut numbers) = (
        reply
            .strip_prefix(b"$JS.ACK.")?
            .split(|byte| *byte == b'.')
            .skip(2),
        [0; N],
    );
    for place in &mut numbers {
        *place = number(tokens.next()?)?;
    }
    Some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_operation_asks_for_more() {
        let input = b"HMSG a.b 7 inbox 12 14\r\nNATS/1.0\r\n\r\nhi\r\n";
        for length in 0..input.len() {
            assert!((length + 1..=input.len()).contains(&parse(&input[..length]).unwrap_err()));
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
