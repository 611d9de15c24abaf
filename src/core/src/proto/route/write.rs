//! Lines that this server sends to other servers.

use super::Via;
use crate::proto::encode::push_decimal;

/// Appends an `RS+` or `RS-` subscription update for a [`Dialect::Two`](super::Dialect::Two) peer.
///
/// `weight` is the queue group's member count, or 1 for non-queue subscriptions. A weight of 0
/// produces `RS-`, meaning that no subscribers remain. `account` is empty on a pinned connection.
pub fn interest(out: &mut Vec<u8>, account: &[u8], subject: &[u8], queue: &[u8], weight: u32) {
    interest_from(out, [b"", account], subject, queue, weight);
}

/// Like [`interest`], with an origin and an account. If the origin is not empty, the line is an
/// `LS+` or `LS-`.
pub fn interest_from(
    out: &mut Vec<u8>,
    place: [&[u8]; 2],
    subject: &[u8],
    queue: &[u8],
    weight: u32,
) {
    push_interest_start(out, if weight == 0 { b'-' } else { b'+' }, place);
    push_word(out, subject);
    if !queue.is_empty() {
        push_word(out, queue);
        if weight > 0 {
            out.push(b' ');
            push_decimal(out, weight as usize);
        }
    }
    out.extend_from_slice(b"\r\n");
}

/// Appends `line`, which [`interest`] has written without an account, and names an origin and an
/// account in it.
pub fn interest_in(out: &mut Vec<u8>, place: [&[u8]; 2], line: &[u8]) {
    let (verb, rest) = line.split_at(b"RS+".len());
    push_interest_start(out, verb[2], place);
    out.extend_from_slice(rest);
}

fn push_interest_start(out: &mut Vec<u8>, sign: u8, [origin, account]: [&[u8]; 2]) {
    out.extend_from_slice(&[if origin.is_empty() { b'R' } else { b'L' }, b'S', sign]);
    for word in [origin, account]
        .into_iter()
        .filter(|word| !word.is_empty())
    {
        push_word(out, word);
    }
}

/// Size in bytes of the text in a [`LineStart`]. It has room for an nkey as the name of an account.
const LINE_START_BYTES: usize = 63;

/// What precedes the subject in a message of an account. Copying it needs no call of `memcpy`.
#[derive(Clone, Copy, Debug)]
pub struct LineStart {
    text: [u8; LINE_START_BYTES],
    len: u8,
}

impl LineStart {
    /// Returns `None` if the name of the account is too long.
    pub fn new(account: &[u8]) -> Option<Self> {
        let start = [message_verb(false), account, b" "].concat();
        let mut text = [0; LINE_START_BYTES];
        text.get_mut(..start.len())?.copy_from_slice(&start);
        let len = start.len() as u8;
        Some(LineStart { text, len })
    }

    /// Returns the text for a message with or without headers.
    #[inline]
    pub fn text(&mut self, has_headers: bool) -> &[u8] {
        self.text[0] = message_verb(has_headers)[0];
        &self.text[..usize::from(self.len)]
    }
}

/// Returns what precedes the account in a message, or the subject on a pinned connection.
#[inline]
pub fn message_verb(has_headers: bool) -> &'static [u8] {
    if has_headers { b"HMSG " } else { b"RMSG " }
}

/// Returns what precedes the subject in a message of the default account.
#[inline]
pub fn message_start(has_headers: bool) -> &'static [u8] {
    if has_headers {
        b"HMSG $G "
    } else {
        b"RMSG $G "
    }
}

/// Appends the start of a `VIA` operation, which `RMSG` or `HMSG` must follow.
pub fn via(out: &mut Vec<u8>, via: Via) {
    out.extend_from_slice(b"VIA ");
    push_decimal(out, via.request as usize);
    out.push(b' ');
    push_decimal(out, usize::from(via.forwards));
    out.extend_from_slice(if via.is_imported { b" I " } else { b" " });
}

/// Appends a `SUB` line announcing client `cid`'s subscription to a
/// [`Dialect::One`](super::Dialect::One) peer. An empty `queue` means no queue group.
pub fn subscription(out: &mut Vec<u8>, subject: &[u8], queue: &[u8], cid: u64, sid: &[u8]) {
    out.extend_from_slice(b"SUB");
    push_word(out, subject);
    // gnatsd 1.x also writes two blanks if there is no queue group.
    push_word(out, queue);
    push_identifier(out, !queue.is_empty(), cid, sid);
}

/// Appends an `UNSUB` line telling a [`Dialect::One`](super::Dialect::One) peer that client `cid`
/// has unsubscribed.
pub fn subscription_end(out: &mut Vec<u8>, is_queue: bool, cid: u64, sid: &[u8]) {
    out.extend_from_slice(b"UNSUB");
    push_identifier(out, is_queue, cid, sid);
}

/// Appends a route subscription ID such as `QRSID:2:1`, followed by CRLF.
fn push_identifier(out: &mut Vec<u8>, is_queue: bool, cid: u64, sid: &[u8]) {
    out.extend_from_slice(if is_queue { b" QRSID:" } else { b" RSID:" });
    push_decimal(out, cid as usize);
    out.push(b':');
    out.extend_from_slice(sid);
    out.extend_from_slice(b"\r\n");
}

fn push_word(out: &mut Vec<u8>, word: &[u8]) {
    out.push(b' ');
    out.extend_from_slice(word);
}
