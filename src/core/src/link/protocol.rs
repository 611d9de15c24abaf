//! The client's side of the NATS protocol, which links speak.

use crate::proto::{Malformed, ServerLine};

/// A message that a link sends or receives. Empty fields are absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Message<'a> {
    /// Subject of the message.
    pub subject: &'a [u8],
    /// Reply subject.
    pub reply: &'a [u8],
    /// Header block, with its first line and its empty last one.
    pub headers: &'a [u8],
    /// Payload without the headers.
    pub payload: &'a [u8],
}

/// Operation that the server sends to a link.
#[derive(Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// A message with the id of its subscription.
    Message(&'a [u8], Message<'a>),
    /// The server has handled all operations before a PING.
    Pong,
}

/// Reason why no operation can be read.
#[derive(Debug, PartialEq, Eq)]
pub enum Unread {
    /// The input must at least reach this length.
    Incomplete(usize),
    /// The server never writes this input. Nothing after it can be trusted.
    Malformed,
}

/// Appends a decimal number.
#[inline]
pub fn put_number(out: &mut Vec<u8>, number: impl itoa::Integer) {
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
pub fn parse(input: &[u8]) -> Result<(Operation<'_>, usize), Unread> {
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
pub fn has_separator(text: &[u8]) -> bool {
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
    pub fn publish(&self, out: &mut Vec<u8>) {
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
pub fn publish(out: &mut Vec<u8>, subject: &[u8], payload: &[u8]) {
    Message {
        subject,
        payload,
        ..Message::default()
    }
    .publish(out);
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
}
