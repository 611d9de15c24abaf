//! Encodes the tail of a message, which is the part after the subject, if the bytes of the
//! publisher cannot be used.

use crate::proto::route::split_stream_reply;
use crate::proto::{Publish, encode};

/// Returns the reply subject that the receivers of a message see.
#[inline]
pub(super) fn shown_reply(reply: &[u8]) -> &[u8] {
    split_stream_reply(reply).map_or(reply, |(reply, _)| reply)
}

/// Returns the subject that the receivers of a message see, if it is not the one that they match.
#[inline]
pub(super) fn shown_subject<'a>(publish: &Publish<'a>) -> Option<&'a [u8]> {
    publish
        .reply
        .and_then(split_stream_reply)
        .map(|(_, subject)| subject)
}

/// Encodes the part of a message after the subject. The header block is left out if `with_headers`
/// is `false`.
///
/// The format is `[reply ][header size ]size␍␊body␍␊`.
#[cold]
pub(super) fn write_tail(out: &mut Vec<u8>, publish: &Publish<'_>, with_headers: bool) {
    let body = write_tail_line(out, publish, with_headers);
    out.extend_from_slice(body);
    out.extend_from_slice(b"\r\n");
}

/// Like [`write_tail`], but ends after the first CR LF. Returns the body that must follow.
pub(super) fn write_tail_line<'a>(
    out: &mut Vec<u8>,
    publish: &Publish<'a>,
    with_headers: bool,
) -> &'a [u8] {
    out.clear();
    if let Some(reply) = publish.reply {
        out.extend_from_slice(shown_reply(reply));
        out.push(b' ');
    }
    let body = match publish.headers {
        Some(headers) if with_headers => {
            out.extend_from_slice(headers.size_text);
            out.push(b' ');
            out.extend_from_slice(publish.size_text);
            publish.body
        }
        Some(headers) if headers.len > 0 => {
            let payload = &publish.body[headers.len..];
            encode::push_decimal(out, payload.len());
            payload
        }
        _ => {
            out.extend_from_slice(publish.size_text);
            publish.body
        }
    };
    out.extend_from_slice(b"\r\n");
    body
}
