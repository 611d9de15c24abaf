//! Messages between servers: `MSG`, `RMSG` and `HMSG`.

use std::ops::Range;

use super::words::{Words, number};
use super::{ParsedRoute, RouteLimits, RouteOp};
use crate::proto::error::ParseError;
use crate::proto::line::is_canonical;
use crate::proto::parser::unknown_operation;

/// Message received from a cluster peer.
#[derive(Debug, PartialEq, Eq)]
pub struct RoutedMessage<'a> {
    /// Subject of the message. It has not been validated.
    pub subject: &'a [u8],
    /// The subscriptions that the sending peer addressed the message to.
    pub recipients: Recipients<'a>,
    /// Reply subject of the message.
    pub reply: Option<&'a [u8]>,
    /// Length of the header block at the start of `body`. `None` for a message without headers.
    pub headers_len: Option<usize>,
    /// Headers and payload.
    pub body: &'a [u8],
    /// Raw trailing bytes of the operation, if they have the same layout as in a client's PUB or
    /// HPUB: `[reply ][hdr ]size␍␊body␍␊`.
    pub tail: Option<&'a [u8]>,
}

/// Specifies which subscriptions receive a message from a cluster peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipients<'a> {
    /// Addressed by subscription ID. If the ID names a queue subscription, only that subscription
    /// receives the message; otherwise all matching non-queue subscriptions do.
    Sid(&'a [u8]),
    /// Addressed to all matching non-queue subscriptions, plus one member of each listed queue
    /// group.
    Interest {
        /// Account that the message belongs to.
        account: &'a [u8],
        /// Queue groups that should each receive one copy of the message.
        queues: Queues<'a>,
    },
}

/// Whitespace-separated list of queue group names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Queues<'a>(&'a [u8]);

impl<'a> Queues<'a> {
    /// Iterates over the queue group names.
    pub fn iter(self) -> impl Iterator<Item = &'a [u8]> {
        let mut words = Words::new(self.0);
        std::iter::from_fn(move || words.next())
    }

    /// Returns `true` if the list contains no queue groups.
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }
}

/// Wire format of a message sent between servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// `MSG <subject> <sid> [reply] <size>`
    Sid,
    /// `RMSG <account> <subject> [receivers] <size>`
    Plain,
    /// `HMSG <account> <subject> [receivers] <header size> <total size>`
    Headers,
}

impl Form {
    /// Returns the parse error text for this message format. `is_size` selects the text for a bad
    /// or missing size.
    fn error(self, is_size: bool) -> &'static str {
        match (self, is_size) {
            (Form::Sid, false) => "processMsgArgs Parse Error",
            (Form::Sid, true) => "processMsgArgs Bad or Missing Size",
            (_, false) => "processRoutedMsgArgs Parse Error",
            (_, true) => "processRoutedMsgArgs Bad or Missing Size",
        }
    }
}

/// Parses the routed message at the start of `buf`. `line` spans its control line from just after
/// the verb through the LF.
pub(super) fn parse<'a>(
    buf: &'a [u8],
    line: Range<usize>,
    form: Form,
    limits: &RouteLimits,
) -> Result<ParsedRoute<'a>, ParseError> {
    let arguments = &buf[line.start..line.end - 1];
    let error = |is_size| ParseError::Arguments {
        what: form.error(is_size),
        args: arguments.trim_ascii().into(),
    };
    let header = Header::read(arguments, form).ok_or_else(|| error(false))?;
    let (size, headers_len) = header.sizes().ok_or_else(|| error(true))?;
    if size > limits.message_bytes_max {
        return Err(ParseError::Payload {
            size: size as u64,
            max: i64::try_from(limits.message_bytes_max).unwrap_or(i64::MAX),
        });
    }
    let needed = line.end + size + 2;
    let end_at = needed - 2;
    // The first byte behind the body is enough to detect a wrong end.
    if buf.get(end_at).is_some_and(|&b| b != b'\r') {
        return Err(unknown_operation(buf, 0, end_at));
    }
    match buf.get(end_at + 1) {
        None => return Ok(ParsedRoute::Body(needed)),
        Some(b'\n') => {}
        Some(_) => return Err(unknown_operation(buf, 0, end_at + 1)),
    }
    let tail_at = line.start + header.tail_at;
    let is_canonical = header.queues.is_empty()
        && is_canonical(
            &buf[tail_at.min(line.end)..line.end],
            header.tail_line_len(),
        );
    let message = RoutedMessage {
        subject: header.subject,
        recipients: match form {
            Form::Sid => Recipients::Sid(header.target),
            _ => Recipients::Interest {
                account: header.target,
                queues: header.queues,
            },
        },
        reply: header.reply,
        headers_len,
        body: &buf[line.end..end_at],
        tail: is_canonical.then(|| &buf[tail_at..needed]),
    };
    Ok(ParsedRoute::Op(RouteOp::Message(message), needed))
}

/// Parsed control line of a routed message.
struct Header<'a> {
    subject: &'a [u8],
    /// The subscription ID for `MSG`, or the account name for `RMSG` and `HMSG`.
    target: &'a [u8],
    reply: Option<&'a [u8]>,
    queues: Queues<'a>,
    /// The unparsed header size field, or empty if there is none.
    headers_text: &'a [u8],
    size_text: &'a [u8],
    /// Offset of the arguments that follow the subject and the subscription ID or account.
    tail_at: usize,
}

impl<'a> Header<'a> {
    fn read(arguments: &'a [u8], form: Form) -> Option<Self> {
        let mut words = Words::new(arguments);
        let (first, second) = (words.next()?, words.next()?);
        let tail_at = words.start + 1;
        let size_text = words.next_back()?;
        let headers_text = match form {
            Form::Headers => words.next_back()?,
            _ => &[],
        };
        let (subject, target) = match form {
            Form::Sid => (first, second),
            _ => (second, first),
        };
        let (reply, queues) = receivers(words, form)?;
        Some(Header {
            subject,
            target,
            reply,
            queues,
            headers_text,
            size_text,
            tail_at,
        })
    }

    /// Returns the size of the body and the length of its header block.
    fn sizes(&self) -> Option<(usize, Option<usize>)> {
        let size = number(self.size_text)?;
        if self.headers_text.is_empty() {
            return Some((size, None));
        }
        let headers_len = number(self.headers_text).filter(|&len| len <= size)?;
        Some((size, Some(headers_len)))
    }

    /// Returns the length of `[reply ][hdr ]size` plus CRLF, assuming single spaces between fields.
    fn tail_line_len(&self) -> usize {
        let words = [self.reply.unwrap_or_default(), self.headers_text];
        let words = words.iter().filter(|word| !word.is_empty());
        words.map(|word| word.len() + 1).sum::<usize>() + self.size_text.len() + 2
    }
}

/// Reads the optional arguments before the size: `[reply]`, `+ <reply> <queue>…` or `| <queue>…`.
fn receivers(mut words: Words<'_>, form: Form) -> Option<(Option<&[u8]>, Queues<'_>)> {
    let Some(first) = words.next() else {
        return Some((None, Queues::default()));
    };
    if words.is_empty() {
        return Some((Some(first), Queues::default()));
    }
    let reply = match first {
        b"+" if form != Form::Sid => Some(words.next()?),
        b"|" if form != Form::Sid => None,
        _ => return None,
    };
    let queues = Queues(words.rest());
    (!queues.is_empty()).then_some((reply, queues))
}
