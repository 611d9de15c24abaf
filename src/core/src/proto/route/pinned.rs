//! Parser for a route that is pinned to one account. Its lines do not name the account.

use super::words::{self, Words};
use super::{ParsedRoute, RouteLimits, RouteOp, parse_route};
use crate::proto::error::ParseError;
use crate::proto::parser::find_line_end;

/// Parses the operation at the start of `buf` like [`parse_route`]. Interest and messages are
/// [`RouteOp::Ignored`], because this server has no clients in a pinned account.
///
/// # Errors
///
/// Returns an error if the input is invalid. The route must then be closed.
pub fn parse_pinned<'a>(
    buf: &'a [u8],
    limits: &RouteLimits,
) -> Result<ParsedRoute<'a>, ParseError> {
    if !matches!(
        buf.first().map(u8::to_ascii_uppercase),
        Some(b'R' | b'H' | b'L')
    ) {
        return parse_route(buf, limits);
    }
    let end = find_line_end(buf);
    if end.unwrap_or(buf.len()) > limits.line_bytes_max.saturating_add(b"RMSG \r".len()) {
        return Err(ParseError::ControlLine);
    }
    let Some(end) = end else {
        return Ok(ParsedRoute::More);
    };
    let mut words = Words::new(&buf[..end]);
    let verb = words.next().unwrap_or_default();
    let is_one_of = |verbs: &[&str]| {
        verbs
            .iter()
            .any(|v| verb.eq_ignore_ascii_case(v.as_bytes()))
    };
    if is_one_of(&["RS+", "RS-", "LS+", "LS-"]) {
        return Ok(ParsedRoute::Op(RouteOp::Ignored, end + 1));
    }
    let size = words.next_back().and_then(words::number);
    match size.filter(|&size| size <= limits.message_bytes_max) {
        Some(size) if is_one_of(&["RMSG", "HMSG", "LMSG"]) => Ok(match end + 1 + size + 2 {
            len if len <= buf.len() => ParsedRoute::Op(RouteOp::Ignored, len),
            len => ParsedRoute::Body(len),
        }),
        // The general parser has the texts of the errors.
        _ => parse_route(buf, limits),
    }
}
