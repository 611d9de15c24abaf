//! Parser for the messages that a test client receives.

/// Message that a client received in a `MSG` or `HMSG` operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Subject that the message was published to.
    pub subject: String,
    /// ID of the subscription (sid), as text.
    pub sid: String,
    /// Reply subject, if the message has one.
    pub reply: Option<String>,
    /// Headers of an `HMSG`, from `NATS/1.0` to the empty line. Empty for a `MSG`.
    pub headers: Vec<u8>,
    /// Payload of the message, without the headers.
    pub payload: Vec<u8>,
}

/// Result of parsing the next message or protocol line from the server.
#[derive(Debug, PartialEq, Eq)]
pub enum Piece {
    /// A published message, and its total length in bytes.
    Message(Message, usize),
    /// A protocol line other than a message: its text without the newline, and its total length in
    /// bytes.
    Line(String, usize),
    /// The data ends before the message or line is complete.
    Partial,
}

/// Parses the first message or line in received data.
///
/// # Panics
/// Panics if a message is malformed.
#[track_caller]
pub fn parse_piece(bytes: &[u8]) -> Piece {
    let Some(line_end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return Piece::Partial;
    };
    let line = String::from_utf8_lossy(&bytes[..line_end]);
    let line = line.strip_suffix('\r').unwrap_or(&line);
    let has_headers = line.starts_with("HMSG ");
    if !has_headers && !line.starts_with("MSG ") {
        return Piece::Line(line.to_owned(), line_end + 1);
    }
    let words: Vec<&str> = line.split(' ').skip(1).collect();
    let (names, sizes) =
        words.split_at(words.len().saturating_sub(if has_headers { 2 } else { 1 }));
    let sizes: Vec<usize> = sizes.iter().map_while(|word| word.parse().ok()).collect();
    let (header_bytes, total_bytes) = match sizes[..] {
        [total] if !has_headers => (0, total),
        [header, total] if header <= total => (header, total),
        _ => panic!("not a message: {line:?}"),
    };
    let (subject, sid, reply) = match *names {
        [subject, sid] => (subject, sid, None),
        [subject, sid, reply] => (subject, sid, Some(reply)),
        _ => panic!("not a message: {line:?}"),
    };
    let content = &bytes[line_end + 1..];
    if content.len() < total_bytes + 2 {
        return Piece::Partial;
    }
    let end = &content[total_bytes..total_bytes + 2];
    assert_eq!(end, b"\r\n", "end of payload of {line:?}");
    let message = Message {
        subject: subject.to_owned(),
        sid: sid.to_owned(),
        reply: reply.map(str::to_owned),
        headers: content[..header_bytes].to_vec(),
        payload: content[header_bytes..total_bytes].to_vec(),
    };
    Piece::Message(message, line_end + 1 + total_bytes + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_with_reply() {
        let Piece::Message(m, len) = parse_piece(b"MSG a.b 7 _INBOX.x 2\r\nhi\r\nPONG\r\n") else {
            panic!("no message");
        };
        assert_eq!((m.subject.as_str(), m.sid.as_str()), ("a.b", "7"));
        assert_eq!(m.reply.as_deref(), Some("_INBOX.x"));
        assert_eq!((m.payload.as_slice(), len), (&b"hi"[..], 26));
    }

    #[test]
    fn message_with_headers() {
        let Piece::Message(m, _) = parse_piece(b"HMSG a 1 12 14\r\nNATS/1.0\r\n\r\nhi\r\n") else {
            panic!("no message");
        };
        assert_eq!(m.headers, b"NATS/1.0\r\n\r\n");
        assert_eq!(m.payload, b"hi");
        assert_eq!(m.reply, None);
    }

    #[test]
    fn every_cut_of_a_message_is_partial() {
        let whole = b"MSG a 1 5\r\nhello\r\n";
        for at in 0..whole.len() {
            assert_eq!(parse_piece(&whole[..at]), Piece::Partial, "cut at {at}");
        }
    }

    #[test]
    fn other_lines() {
        assert_eq!(parse_piece(b"+OK\r\nMSG"), Piece::Line("+OK".to_owned(), 5));
    }
}
