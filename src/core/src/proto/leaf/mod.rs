//! Protocol between a leaf node and its hub.
//!
//! ```text
//! LS+ <subject> [queue weight]       LMSG <subject> [receivers] <size>
//! LS- <subject> [queue]              HMSG <subject> [receivers] <header size> <total size>
//! ```
//!
//! Apart from the verbs, these are the lines of a [route] that is pinned to an
//! account, so both have one parser. Between two servers of this implementation, a
//! [`Via`](route::Via) marks a message that is only for its queue groups.

mod info;

pub use info::{HubInfo, LeafConnect, LoginInfo};

use super::ParseError;
use super::route::{self, ParsedRoute, RouteLimits, RoutedMessage, Verb, write};

/// Longest protocol line that is sent, in bytes. With its default options, nats-server 2.14 closes
/// the connection after a longer one.
pub const LINE_BYTES_MAX: usize = 64 * 1024;

const VERBS: [(Verb, &[u8]); 11] = [
    (Verb::RouteMsg, b"LMSG"),
    (Verb::HeaderMsg, b"HMSG"),
    (Verb::RouteSub, b"LS+"),
    (Verb::RouteUnsub, b"LS-"),
    (Verb::Ping, b"PING"),
    (Verb::Pong, b"PONG"),
    (Verb::Info, b"INFO"),
    (Verb::Connect, b"CONNECT"),
    (Verb::Okay, b"+OK"),
    (Verb::Error, b"-ERR"),
    (Verb::Via, b"VIA"),
];

/// Parses the operation of a leaf or a hub at the start of `buf`. It names no account and no
/// origin.
///
/// # Errors
/// Returns an error if the input is invalid. The connection must then be closed.
pub fn parse_leaf<'a>(buf: &'a [u8], limits: &RouteLimits) -> Result<ParsedRoute<'a>, ParseError> {
    route::parse(buf, &VERBS, true, limits)
}

/// Fast path like [`parse_routed`](route::parse_routed), for `LMSG` and `HMSG`.
#[inline(always)]
pub fn parse_leaf_message<'a>(
    buf: &'a [u8],
    limits: &RouteLimits,
) -> Option<(RoutedMessage<'a>, usize)> {
    route::parse_canonical(buf, b"LMSG ", true, limits)
}

/// Appends `LS+`, or `LS-` for the weight 0. `queue` may be empty. A line that would exceed
/// [`LINE_BYTES_MAX`] is left out.
pub fn write_interest(out: &mut Vec<u8>, subject: &[u8], queue: &[u8], weight: u32) {
    if subject.len() + queue.len() + "LS+   4294967295\r\n".len() <= LINE_BYTES_MAX {
        let start = out.len();
        write::interest(out, b"", subject, queue, weight);
        out[start] = b'L';
    }
}
