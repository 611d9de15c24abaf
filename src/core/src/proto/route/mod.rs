//! Protocol between the servers of a cluster. A connection between two servers is called a *route*.
//!
//! There are two dialects. Both use the same `CONNECT`, `INFO`, `PING` and `PONG`.
//!
//! | | servers | interest | messages |
//! | --- | --- | --- | --- |
//! | [`Dialect::One`] | gnatsd 1.x | `SUB`, `UNSUB`: every subscription | `MSG` |
//! | [`Dialect::Two`] | nats-server 2.x, and this server | `RS+`, `RS-`: every subject | `RMSG`,
//! `HMSG` |
//!
//! A nats-server uses `LS+`, `LS-` and `LMSG` for the clients of its leaf nodes. Two servers of
//! this implementation can put a [`Via`] in front of a message.
//!
//! A connection that is *pinned* to an account leaves the account out of its lines. The parser
//! then returns an empty name.
//!
//! Like the parser for clients, [`parse_route`] keeps no state between calls, and its results
//! borrow from the receive buffer.

mod info;
mod message;
#[cfg(test)]
mod tests;
mod words;
pub mod write;

pub use info::{ChannelOffer, ChannelRequest, Dialect, RouteConnect, RouteInfo, SubjectLists};
pub use message::{Queues, Recipients, RoutedMessage, Via, parse_routed, split_stream_reply};

use super::error::ParseError;
use super::parser::{find_line_end, unknown_operation};
use message::Form;
pub(super) use message::parse_canonical;
use words::{Words, is_blank};

/// Name of the default account, which is the only one in [`Dialect::One`].
pub const GLOBAL_ACCOUNT: &[u8] = b"$G";

/// Origin in the `LS+` and `LS-` for subscribers that import a stream from the named account. Only
/// a server with `imports` in its INFO gets such lines.
pub const IMPORTERS_ORIGIN: &[u8] = b"$IMPORT";

/// Limits that the parser enforces for a route.
#[derive(Clone, Copy, Debug)]
pub struct RouteLimits {
    /// Maximum length of the arguments in a protocol line, in bytes.
    pub line_bytes_max: usize,
    /// Maximum size of the headers and payload of a message, in bytes.
    pub message_bytes_max: usize,
}

/// Result of parsing the start of a route's receive buffer.
#[derive(Debug, PartialEq, Eq)]
pub enum ParsedRoute<'a> {
    /// Complete operation and its length in bytes.
    Op(RouteOp<'a>, usize),
    /// The protocol line is incomplete.
    More,
    /// The control line is complete, but more payload bytes are needed. Holds the total length of
    /// the operation in bytes.
    Body(usize),
}

/// Complete protocol operation received from a cluster peer.
#[derive(Debug, PartialEq, Eq)]
pub enum RouteOp<'a> {
    /// `CONNECT` with its unparsed JSON argument. See [`RouteConnect`].
    Connect(&'a [u8]),
    /// `INFO` with its unparsed JSON argument. See [`RouteInfo`].
    Info(&'a [u8]),
    /// `PING`, which is answered with `PONG`.
    Ping,
    /// `PONG`, the response to a `PING`.
    Pong,
    /// `-ERR` with the peer's error message.
    Error(&'a [u8]),
    /// One of the peer's clients subscribed: `SUB <subject> [queue] <sid>`.
    Subscribe {
        /// Subject or wildcard pattern. It has not been validated.
        subject: &'a [u8],
        /// Name of the queue group, if there is one.
        queue: Option<&'a [u8]>,
        /// Identifier of the subscription on this route, such as `RSID:2:1`.
        sid: &'a [u8],
    },
    /// One of the peer's clients unsubscribed: `UNSUB <sid>`.
    Unsubscribe {
        /// Identifier of the subscription on this route.
        sid: &'a [u8],
    },
    /// The peer has subscribers for a subject: `RS+ <account> <subject> [queue weight]`. With
    /// `LS+ <origin> …`, they are clients of its leaf nodes.
    AddInterest {
        /// Cluster of the leaf nodes, or `_` if they have none. Empty for the peer's own clients.
        origin: &'a [u8],
        /// Account that the subscriptions belong to.
        account: &'a [u8],
        /// Subject or wildcard pattern. It has not been validated.
        subject: &'a [u8],
        /// Queue group name and member count, if this is a queue subscription.
        queue: Option<(&'a [u8], u32)>,
    },
    /// The peer no longer has subscribers for a subject: `RS- <account> <subject> [queue]`.
    RemoveInterest {
        /// Account that the subscriptions belonged to.
        account: &'a [u8],
        /// Subject or wildcard pattern.
        subject: &'a [u8],
        /// Name of the queue group, if there is one.
        queue: Option<&'a [u8]>,
    },
    /// Leaf nodes of the peer no longer have subscribers for a subject: `LS- [origin] <account>
    /// <subject> [queue]`. The INFO of the peer tells whether the origin is there. A pinned
    /// connection has no word for the account.
    RemoveLeafInterest([Option<&'a [u8]>; 4]),
    /// A message to deliver to local clients.
    Message(RoutedMessage<'a>),
    /// `+OK`, which shows that the peer reads.
    Okay,
    /// `+OK <account> <subject> <receiver> <1 or 0>`: the peer has a slow stream or leaf connection
    /// for a subject, or no longer has.
    SlowSubject {
        /// Account of the subject. It is also named on a pinned connection.
        account: &'a [u8],
        /// Subject or wildcard pattern.
        subject: &'a [u8],
        /// Text that tells the stream or leaf connection from others.
        receiver: &'a [u8],
        /// Whether its publishers should wait.
        is_slow: bool,
    },
    /// Operation that has no effect, such as `A+`.
    Ignored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Connect,
    Info,
    Ping,
    Pong,
    Okay,
    Error,
    Sub,
    Unsub,
    Msg,
    RouteSub,
    RouteUnsub,
    RouteMsg,
    HeaderMsg,
    LeafSub,
    LeafUnsub,
    LeafMsg,
    Via,
    Account,
}

const VERBS: [(Verb, &[u8]); 19] = [
    (Verb::RouteMsg, b"RMSG"),
    (Verb::HeaderMsg, b"HMSG"),
    (Verb::Msg, b"MSG"),
    (Verb::RouteSub, b"RS+"),
    (Verb::RouteUnsub, b"RS-"),
    (Verb::Sub, b"SUB"),
    (Verb::Unsub, b"UNSUB"),
    (Verb::Ping, b"PING"),
    (Verb::Pong, b"PONG"),
    (Verb::Info, b"INFO"),
    (Verb::Connect, b"CONNECT"),
    (Verb::Okay, b"+OK"),
    (Verb::Error, b"-ERR"),
    (Verb::Via, b"VIA"),
    (Verb::LeafMsg, b"LMSG"),
    (Verb::LeafSub, b"LS+"),
    (Verb::LeafUnsub, b"LS-"),
    (Verb::Account, b"A+"),
    (Verb::Account, b"A-"),
];

/// Parses the route protocol operation at the start of `buf`. Verbs are case-insensitive, and extra
/// whitespace between arguments is allowed.
///
/// # Errors
///
/// Returns an error if the input is invalid. The route must then be closed.
///
/// # Cost
///
/// One pass over the protocol line. Allocates only on error.
pub fn parse_route<'a>(buf: &'a [u8], limits: &RouteLimits) -> Result<ParsedRoute<'a>, ParseError> {
    parse(buf, &VERBS, false, limits)
}

/// Parses an operation of a pinned connection like [`parse_route`].
///
/// # Errors
///
/// Returns an error if the input is invalid. The route must then be closed.
pub fn parse_pinned<'a>(
    buf: &'a [u8],
    limits: &RouteLimits,
) -> Result<ParsedRoute<'a>, ParseError> {
    parse(buf, &VERBS, true, limits)
}

/// Parses an operation with one of the `verbs`.
pub(super) fn parse<'a>(
    buf: &'a [u8],
    verbs: &[(Verb, &[u8])],
    is_pinned: bool,
    limits: &RouteLimits,
) -> Result<ParsedRoute<'a>, ParseError> {
    let Some((verb, verb_len)) = match_verb(buf, verbs)? else {
        return Ok(ParsedRoute::More);
    };
    let end = find_line_end(&buf[verb_len..]);
    let line_len = verb_len + end.unwrap_or(buf.len() - verb_len);
    if line_len - verb_len > limits.line_bytes_max.saturating_add(2) {
        return Err(ParseError::ControlLine);
    }
    if end.is_none() {
        return Ok(ParsedRoute::More);
    }
    let line = &buf[verb_len..line_len];
    let has_arguments = !matches!(verb, Verb::Ping | Verb::Pong | Verb::Okay);
    if has_arguments && !line.first().is_some_and(|&b| is_blank(b) || b == b'\r') {
        return Err(unknown_operation(buf, 0, verb_len));
    }
    let line_len = line_len + 1;
    let mut words = Words::new(line);
    let message = |form| message::parse(buf, verb_len..line_len, form, is_pinned, limits);
    let op = match verb {
        Verb::Ping => RouteOp::Ping,
        Verb::Pong => RouteOp::Pong,
        Verb::Okay => match [(); 4].map(|()| words.next()) {
            [Some(account), Some(subject), Some(receiver), Some(state)] => RouteOp::SlowSubject {
                account,
                subject,
                receiver,
                is_slow: state == b"1",
            },
            _ => RouteOp::Okay,
        },
        Verb::Account => RouteOp::Ignored,
        Verb::Connect => RouteOp::Connect(words.rest()),
        Verb::Info => RouteOp::Info(words.rest()),
        Verb::Error => RouteOp::Error(words.rest()),
        Verb::Sub => subscribe(&mut words).ok_or_else(|| invalid("processSub", line))?,
        Verb::Unsub => unsubscribe(&mut words).ok_or_else(|| invalid("processUnsub", line))?,
        Verb::RouteSub | Verb::LeafSub => {
            add_interest(&mut words, verb == Verb::LeafSub, is_pinned)
                .ok_or_else(|| invalid("processRS+", line))?
        }
        Verb::RouteUnsub => {
            remove_interest(&mut words, is_pinned).ok_or_else(|| invalid("processRS-", line))?
        }
        Verb::LeafUnsub => remove_leaf_interest(&mut words, is_pinned)
            .ok_or_else(|| invalid("processRS-", line))?,
        Verb::Msg => return message(Form::Sid),
        Verb::RouteMsg => return message(Form::Plain),
        Verb::HeaderMsg => return message(Form::Headers),
        Verb::LeafMsg => return message(Form::Leaf),
        Verb::Via => return message(Form::Via),
    };
    Ok(ParsedRoute::Op(op, line_len))
}

/// Returns the verb at the start of `buf` and its length. Returns `None` if more bytes are needed
/// to identify it.
fn match_verb(buf: &[u8], verbs: &[(Verb, &[u8])]) -> Result<Option<(Verb, usize)>, ParseError> {
    let mut longest = 0;
    for &(verb, name) in verbs {
        let pairs = name.iter().zip(buf);
        let matched = pairs.take_while(|(n, b)| n.eq_ignore_ascii_case(b)).count();
        if matched == name.len() {
            return Ok(Some((verb, matched)));
        }
        if matched == buf.len() {
            return Ok(None);
        }
        longest = longest.max(matched);
    }
    Err(unknown_operation(buf, 0, longest))
}

/// Creates the error for a protocol line with invalid arguments.
#[cold]
fn invalid(operation: &'static str, line: &[u8]) -> ParseError {
    let what = match operation {
        "processSub" => "processSub Parse Error",
        "processUnsub" => "processUnsub Parse Error",
        "processRS+" => "processRemoteSub Parse Error",
        _ => "processRemoteUnsub Parse Error",
    };
    ParseError::Arguments {
        what,
        args: line.trim_ascii().into(),
    }
}

fn subscribe<'a>(words: &mut Words<'a>) -> Option<RouteOp<'a>> {
    let (subject, second) = (words.next()?, words.next()?);
    let (queue, sid) = match words.next() {
        None => (None, second),
        Some(third) => (Some(second), third),
    };
    words.is_empty().then_some(RouteOp::Subscribe {
        subject,
        queue,
        sid,
    })
}

fn unsubscribe<'a>(words: &mut Words<'a>) -> Option<RouteOp<'a>> {
    let sid = words.next()?;
    words.is_empty().then_some(RouteOp::Unsubscribe { sid })
}

fn add_interest<'a>(words: &mut Words<'a>, is_leaf: bool, is_pinned: bool) -> Option<RouteOp<'a>> {
    let origin = if is_leaf { words.next()? } else { &[] };
    let (account, subject) = (words.account(is_pinned)?, words.next()?);
    let queue = match words.next() {
        None => None,
        // As in nats-server 2.15, an invalid weight counts as 1.
        Some(queue) => {
            let weight = words::number(words.next()?).unwrap_or(1).max(1);
            Some((queue, u32::try_from(weight).unwrap_or(u32::MAX)))
        }
    };
    words.is_empty().then_some(RouteOp::AddInterest {
        origin,
        account,
        subject,
        queue,
    })
}

fn remove_interest<'a>(words: &mut Words<'a>, is_pinned: bool) -> Option<RouteOp<'a>> {
    let (account, subject, queue) = (words.account(is_pinned)?, words.next()?, words.next());
    words.is_empty().then_some(RouteOp::RemoveInterest {
        account,
        subject,
        queue,
    })
}

fn remove_leaf_interest<'a>(words: &mut Words<'a>, is_pinned: bool) -> Option<RouteOp<'a>> {
    let arguments = [words.next(), words.next(), words.next(), words.next()];
    let has_subject = arguments[usize::from(!is_pinned)].is_some();
    (has_subject && words.is_empty()).then_some(RouteOp::RemoveLeafInterest(arguments))
}
