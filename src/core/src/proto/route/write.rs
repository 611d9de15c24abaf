//! Lines that this server sends to other servers.

use super::Via;
use crate::proto::encode::push_decimal;

/// Appends an `RS+` or `RS-` subscription update for a [`Dialect::Two`](super::Dialect::Two) peer.
///
/// `weight` is the queue group's member count, or 1 for non-queue subscriptions. A weight of 0
/// produces `RS-`, meaning that no subscribers remain. `account` is empty on a pinned connection.
pub fn interest(out: &mut Vec<u8>, account: &[u8], subject: &[u8], queue: &[u8], weight: u32) {
    out.extend_from_slice(if weight == 0 { b"RS-" } else { b"RS+" });
    push_account(out, account);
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

/// Appends `line`, which [`interest`] has written without an account, and names `account` in it.
pub fn interest_in(out: &mut Vec<u8>, account: &[u8], line: &[u8]) {
    let (verb, rest) = line.split_at(b"RS+".len());
    out.extend_from_slice(verb);
    push_account(out, account);
    out.extend_from_slice(rest);
}

/// Returns what precedes the subject in a message for a [`Dialect::Two`](super::Dialect::Two) peer.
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
    out.push(b' ');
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

fn push_account(out: &mut Vec<u8>, account: &[u8]) {
    if !account.is_empty() {
        push_word(out, account);
    }
}

fn push_word(out: &mut Vec<u8>, word: &[u8]) {
    out.push(b' ');
    out.extend_from_slice(word);
}
