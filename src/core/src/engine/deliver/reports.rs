//! Messages that the server itself publishes while it delivers others.

use crate::accounts::AccountId;
use crate::engine::context::Context;
use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, Envelope};
use crate::engine::refs::Origin;

/// Returns a message of the server. Its tail is encoded in `buffer`.
pub(crate) fn server_message<'a>(
    cx: &Context,
    (account, subject): (AccountId, &'a [u8]),
    body: &[u8],
    buffer: &'a mut Vec<u8>,
) -> Envelope<'a> {
    let size = body.len().to_string();
    let tail = Envelope::write_tail(buffer, [None, None], size.as_bytes(), Some(body));
    Envelope::plain(
        account,
        Origin::without_publisher(cx.shard),
        subject,
        tail,
        body.len(),
    )
}

/// Publishes a message of the server in `account` later in the turn.
pub(crate) fn publish_report(parts: &mut Parts, account: AccountId, subject: &[u8], body: &[u8]) {
    let mut buffer = Vec::new();
    let message = server_message(&parts.cx, (account, subject), body, &mut buffer);
    parts
        .peers
        .postpone(&mut parts.cx, Detour::Report, &message);
}
