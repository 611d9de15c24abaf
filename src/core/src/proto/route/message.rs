//! Messages between servers: `MSG`, `RMSG`, `HMSG`, `LMSG` and `VIA`.

use std::ops::Range;

use super::words::{Words, is_blank, number};
use super::{GLOBAL_ACCOUNT, ParsedRoute, RouteLimits, RouteOp};
use crate::bytes::for_each_position;
use crate::proto::canonical::{Sizes, split_word};
use crate::proto::error::ParseError;
use crate::proto::line::{is_canonical, without_padding};
use crate::proto::parser::unknown_operation;
use crate::proto::{Headers, Publish};

/// Message received from another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// Identity and history of the message, if its sender has passed them on.
    pub via: Option<Via>,
    /// Cluster of the leaf that has sent the message to another member, or empty.
    pub origin: &'a [u8],
}

impl<'a> RoutedMessage<'a> {
    /// Returns the message with other `headers`. Its body is built in `buffer`.
    pub fn with_headers(&self, headers: &[u8], buffer: &'a mut Vec<u8>) -> Self {
        *buffer = [headers, &self.body[self.headers_len.unwrap_or(0)..]].concat();
        RoutedMessage {
            headers_len: Some(headers.len()),
            body: buffer,
            tail: None,
            ..*self
        }
    }

    /// Returns the name of the account. It is empty on a pinned connection.
    #[inline(always)]
    pub fn account(&self) -> &'a [u8] {
        match self.recipients {
            Recipients::Interest { account, .. } => account,
            Recipients::Sid(_) => GLOBAL_ACCOUNT,
        }
    }
}

/// Start of the operation `VIA <request> <forwards> [I] RMSG …` or `… HMSG …`, which only a server
/// with `via` in its INFO or CONNECT receives. A leaf connection has `LMSG` in place of `RMSG`.
///
/// A server uses `VIA` to pass a message on if its members of a queue group have left. With `RMSG`
/// alone, the next server would deliver it a second time to subscriptions outside of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Via {
    /// Number that is the same in all copies of the message, or 0.
    pub request: u64,
    /// Measure of how often the message was passed on. If it is not 0, the message is only for the
    /// queue groups that it names.
    pub forwards: u16,
    /// Whether the message has passed a service import, which the word `I` marks. Only a server
    /// with `imports` in its INFO gets that word.
    pub is_imported: bool,
}

/// Start of the reply subject of a message that a JetStream consumer delivers.
const STREAM_REPLY_PREFIX: &[u8] = b"$JS.ACK.";
/// Minimum number of dots in such a reply subject.
const STREAM_REPLY_DOTS_MIN: usize = 8;

/// Splits `$JS.ACK.…@<subject>` into the reply subject and the subject that receivers must see.
/// Returns `None` for other reply subjects.
///
/// A JetStream consumer sends its messages over a route in this form. The names of the stream and
/// the consumer can contain `@`, too.
#[inline]
pub fn split_stream_reply(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    if !reply.starts_with(STREAM_REPLY_PREFIX) {
        return None;
    }
    let (mut dots, mut counted) = (0, 0);
    let at = memchr::memchr_iter(b'@', reply).find(|&at| {
        for_each_position(b'.', &reply[counted..at], |_| dots += 1);
        counted = at;
        dots >= STREAM_REPLY_DOTS_MIN
    })?;
    Some((&reply[..at], &reply[at + 1..])).filter(|(_, subject)| !subject.is_empty())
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
        let names = self.0.split(|&byte| is_blank(byte));
        names.filter(|name| !name.is_empty())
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
    /// `LMSG <origin> <account> <subject> [receivers] <header size or 0> <total size>`
    Leaf,
    /// `VIA <request> <forwards> [I]`, followed by `RMSG` or `HMSG` with its arguments.
    Via,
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

/// Fast path for a complete `RMSG` or `HMSG` with a canonical line. Returns the message and the
/// length of the operation in bytes, or `None` if the input needs the general parser.
///
/// Its words contain no control characters.
#[inline(always)]
pub fn parse_routed<'a>(
    buf: &'a [u8],
    is_pinned: bool,
    limits: &RouteLimits,
) -> Option<(RoutedMessage<'a>, usize)> {
    parse_canonical(buf, b"RMSG ", is_pinned, limits)
}

/// Implements [`parse_routed`]. `verb` begins a message without headers.
#[inline(always)]
pub(in crate::proto) fn parse_canonical<'a>(
    buf: &'a [u8],
    verb: &[u8; 5],
    is_pinned: bool,
    limits: &RouteLimits,
) -> Option<(RoutedMessage<'a>, usize)> {
    let (arguments, has_headers) = match buf.strip_prefix(verb) {
        Some(arguments) => (arguments, false),
        None => (buf.strip_prefix(b"HMSG ")?, true),
    };
    let (account, rest) = match is_pinned {
        true => (&[][..], arguments),
        false => split_word(arguments)?,
    };
    let (subject, tail) = split_word(rest)?;
    let (reply, queues, sizes) = match Sizes::parse(tail, has_headers) {
        Some(sizes) => (None, Queues::default(), sizes),
        None => split_receivers(tail, has_headers)?,
    };
    let line_len = buf.len() - sizes.rest.len();
    let is_within = line_len <= limits.line_bytes_max && sizes.size <= limits.message_bytes_max;
    let body = sizes.body().filter(|_| is_within)?;
    let len = line_len + body.len() + 2;
    let message = RoutedMessage {
        subject,
        recipients: Recipients::Interest { account, queues },
        reply,
        headers_len: sizes.headers.map(|headers| headers.len),
        body,
        tail: buf
            .get(buf.len() - tail.len()..len)
            .filter(|_| queues.is_empty()),
        via: None,
        origin: &[],
    };
    Some((message, len))
}

/// Parses `<reply>`, `+ <reply> <queue>` or `| <queue>`, and the sizes after them.
#[inline(always)]
fn split_receivers(
    input: &[u8],
    has_headers: bool,
) -> Option<(Option<&[u8]>, Queues<'_>, Sizes<'_>)> {
    let (reply, rest) = match split_word(input)? {
        (b"+", rest) => split_word(rest).map(|(reply, rest)| (Some(reply), rest))?,
        (b"|", rest) => (None, rest),
        (reply, rest) => {
            return Some((
                Some(reply),
                Queues::default(),
                Sizes::parse(rest, has_headers)?,
            ));
        }
    };
    let (queue, rest) = split_word(rest)?;
    Some((reply, Queues(queue), Sizes::parse(rest, has_headers)?))
}

/// Parses the routed message at the start of `buf`. `line` spans its control line from just after
/// the verb through the LF.
pub(super) fn parse<'a>(
    buf: &'a [u8],
    line: Range<usize>,
    form: Form,
    is_pinned: bool,
    limits: &RouteLimits,
) -> Result<ParsedRoute<'a>, ParseError> {
    let arguments = &buf[line.start..line.end - 1];
    let error = |is_size| ParseError::Arguments {
        what: form.error(is_size),
        args: arguments.trim_ascii().into(),
    };
    let header = Header::read(arguments, form, is_pinned).ok_or_else(|| error(false))?;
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
    // A message of a leaf node always has a header size.
    let is_without_headers = form == Form::Leaf && headers_len == Some(0);
    let is_canonical = header.queues.is_empty()
        && !is_without_headers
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
        via: header.via,
        origin: header.origin,
        headers_len: headers_len.filter(|_| !is_without_headers),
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
    via: Option<Via>,
    origin: &'a [u8],
}

impl<'a> Header<'a> {
    fn read(arguments: &'a [u8], mut form: Form, is_pinned: bool) -> Option<Self> {
        let mut words = Words::new(arguments);
        let mut via = None;
        let mut origin = &[][..];
        if form == Form::Via {
            let (request, forwards) = (number(words.next()?)?, number(words.next()?)?);
            let word = words.next()?;
            let is_imported = word == b"I";
            via = Some(Via {
                request: request as u64,
                forwards: u16::try_from(forwards).ok()?,
                is_imported,
            });
            form = match if is_imported { words.next()? } else { word } {
                b"RMSG" => Form::Plain,
                b"LMSG" if is_pinned => Form::Plain,
                b"HMSG" => Form::Headers,
                _ => return None,
            };
        } else if form == Form::Leaf {
            origin = words.next()?;
            form = Form::Headers;
        }
        let (first, second) = (
            words.account(is_pinned && form != Form::Sid)?,
            words.next()?,
        );
        let tail_at = words.start + 1;
        let size_text = without_padding(words.next_back()?);
        let headers_text = match form {
            Form::Headers => without_padding(words.next_back()?),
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
            via,
            origin,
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

impl<'a> RoutedMessage<'a> {
    /// Returns the message in the form of a client's. It lacks the texts of its sizes.
    pub(crate) fn as_publish(&self) -> Publish<'a> {
        Publish {
            subject: self.subject,
            reply: self.reply,
            headers: self.headers_len.map(|len| Headers {
                size_text: b"",
                len,
            }),
            size_text: b"",
            body: self.body,
            tail: self.tail,
        }
    }
}
