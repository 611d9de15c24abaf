//! Reader for the output of the server that accepts only what all parsers read in the same way. It
//! shares no code with the server.

/// Most digits of a size that nats-server accepts.
const SIZE_DIGITS_MAX: usize = 9;

/// Message as a receiver reads it. Empty fields are absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Subject of the message.
    pub subject: Vec<u8>,
    /// Reply subject of the message.
    pub reply: Vec<u8>,
    /// Header block of the message.
    pub headers: Vec<u8>,
    /// Payload of the message.
    pub payload: Vec<u8>,
}

/// Returns the messages in the output for a client or a link.
///
/// # Panics
/// Panics if the output is malformed, ambiguous or incomplete.
pub fn read_client(output: &[u8]) -> Vec<Seen> {
    read(output, |verb, words| match (verb, words) {
        (b"MSG" | b"HMSG", [subject, _]) => Some([subject, b""]),
        (b"MSG" | b"HMSG", [subject, _, reply]) => Some([subject, reply]),
        (b"PING" | b"PONG" | b"+OK", []) | (b"-ERR" | b"INFO", _) => None,
        _ => panic!("a client cannot read {}", output.escape_ascii()),
    })
}

/// Returns the messages in the output for a route, which must all belong to `account`.
///
/// # Panics
/// As for [`read_client`].
pub fn read_route(output: &[u8], account: &[u8]) -> Vec<Seen> {
    read(output, |verb, words| match (verb, words) {
        (b"RMSG" | b"HMSG", [name, subject, rest @ ..]) if *name == account => match *rest {
            [] | [b"|", _, ..] => Some([subject, b""]),
            [reply] | [b"+", reply, _, ..] => Some([subject, reply]),
            _ => panic!(
                "a route cannot read the receivers in {}",
                output.escape_ascii()
            ),
        },
        (b"RS+", [_, _] | [_, _, _, _]) | (b"RS-", [_, _] | [_, _, _]) => None,
        (b"PING" | b"PONG", []) | (b"INFO", _) => None,
        _ => panic!("a route cannot read {}", output.escape_ascii()),
    })
}

/// Returns the messages in the output for a leaf connection.
///
/// # Panics
/// As for [`read_client`].
pub fn read_leaf(output: &[u8]) -> Vec<Seen> {
    read(output, |verb, words| match (verb, words) {
        (b"LMSG" | b"HMSG", [subject] | [subject, b"|", _, ..]) => Some([subject, b""]),
        (b"LMSG" | b"HMSG", [subject, reply] | [subject, b"+", reply, _, ..]) => {
            Some([subject, reply])
        }
        (b"LS+", [_] | [_, _, _]) | (b"LS-", [_] | [_, _]) => None,
        (b"PING" | b"PONG", []) | (b"INFO" | b"-ERR", _) => None,
        _ => panic!("a leaf cannot read {}", output.escape_ascii()),
    })
}

/// Splits `output` into operations. `subjects` gets the verb and the words before the sizes, and
/// returns the subject and the reply subject of a message.
fn read<'a>(
    mut output: &'a [u8],
    subjects: impl Fn(&[u8], &[&'a [u8]]) -> Option<[&'a [u8]; 2]>,
) -> Vec<Seen> {
    let mut messages = Vec::new();
    while !output.is_empty() {
        let end = output.iter().position(|byte| b"\r\n\t".contains(byte));
        let (line, rest) = output.split_at(end.expect("the end of a line"));
        output = rest.strip_prefix(b"\r\n").expect("only CR LF ends a line");
        let mut words = Vec::from_iter(line.split(|byte| *byte == b' '));
        let verb = words.remove(0);
        let is_text = matches!(verb, b"INFO" | b"-ERR");
        assert!(is_text || !words.contains(&&b""[..]), "an empty word");
        let size = verb.ends_with(b"MSG").then(|| take_size(&mut words));
        let header_size = (verb == b"HMSG").then(|| take_size(&mut words));
        if let Some(([subject, reply], size)) = subjects(verb, &words).zip(size) {
            let (body, rest) = output.split_at(size);
            output = rest.strip_prefix(b"\r\n").expect("the end of a payload");
            let (headers, payload) = body.split_at(header_size.unwrap_or(0));
            messages.push(Seen {
                subject: subject.into(),
                reply: reply.into(),
                headers: headers.into(),
                payload: payload.into(),
            });
        }
    }
    messages
}

fn take_size(words: &mut Vec<&[u8]>) -> usize {
    let digits = words.pop().expect("a size");
    assert!(
        digits.len() <= SIZE_DIGITS_MAX && digits.iter().all(u8::is_ascii_digit),
        "not every receiver can read the size {}",
        digits.escape_ascii()
    );
    (digits.iter()).fold(0, |sum, digit| 10 * sum + usize::from(digit - b'0'))
}
