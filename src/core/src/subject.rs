//! Validation and matching of subjects.
//!
//! A subject consists of tokens that are separated by `.`. It may contain all bytes except blank,
//! tab, CR and LF. The rules are those of gnatsd 1.2.0.
//!
//! A published subject may contain empty tokens. The wildcards `*` and `>` match them like other
//! tokens. gnatsd 1.2.0 does the same, except for results from its cache. In nats-server 2.x no
//! pattern matches such a subject.

use crate::bytes::for_each_position;

/// Separator between the tokens of a subject.
pub const TOKEN_SEPARATOR: u8 = b'.';

/// Returns the tokens of `subject` in order. An empty subject has one empty token.
pub fn tokens(subject: &[u8]) -> impl Iterator<Item = &[u8]> {
    subject.split(|&byte| byte == TOKEN_SEPARATOR)
}

/// Returns whether clients can subscribe to `subject`. It must not have empty tokens, and `>` is
/// only allowed as the last token.
///
/// `*` and `>` are wildcards only if they are complete tokens. `foo*`, `foo.**` and `foo.>x` are
/// therefore valid, but have no wildcards.
pub fn is_valid_subscription(subject: &[u8]) -> bool {
    let (mut start, mut is_valid) = (0, true);
    for_each_position(TOKEN_SEPARATOR, subject, |end| {
        is_valid &= !matches!(&subject[start..end], b"" | b">");
        start = end + 1;
    });
    is_valid && start < subject.len()
}

/// Returns whether `subject` has neither empty tokens nor wildcards.
///
/// Clients in pedantic mode get an error when a published subject fails this check, but the message
/// is still delivered.
pub fn is_valid_literal(subject: &[u8]) -> bool {
    tokens(subject).all(|token| !token.is_empty() && token != b"*" && token != b">")
}

/// Returns whether `subject` contains a wildcard token (`*` or `>`).
pub fn has_wildcard(subject: &[u8]) -> bool {
    // Most subjects contain neither character, so they need not be split into tokens.
    let is_boundary = |at: usize| subject.get(at).is_none_or(|&byte| byte == TOKEN_SEPARATOR);
    memchr::memchr2_iter(b'*', b'>', subject)
        .any(|at| is_boundary(at.wrapping_sub(1)) && is_boundary(at + 1))
}

/// Returns whether the published `subject` matches the subscription `pattern`.
///
/// Wildcards in `subject` are taken literally: `foo.*` matches the patterns `foo.*` and `foo.>`,
/// but not `foo.bar`. Returns `false` if `subject` is empty or `pattern` has a `>` before its last
/// token.
///
/// # Cost
///
/// Linear in the shorter input; does not allocate. Message delivery uses the subscription table
/// instead, which is tested against this function.
pub fn matches(pattern: &[u8], subject: &[u8]) -> bool {
    !subject.is_empty() && matches_tokens(pattern, tokens(subject))
}

/// Works like [`matches()`] for the tokens of a subject, which many patterns can share.
#[inline]
pub(crate) fn matches_tokens<'a>(
    pattern: &[u8],
    mut given: impl Iterator<Item = &'a [u8]>,
) -> bool {
    let mut wanted = tokens(pattern);
    loop {
        match (wanted.next(), given.next()) {
            (None, None) => return true,
            (Some(b">"), Some(_)) => return wanted.next().is_none(),
            (Some(b"*"), Some(_)) => {}
            (Some(want), Some(token)) if want == token => {}
            _ => return false,
        }
    }
}

/// Returns whether the pattern `wide` matches every subject that the pattern `narrow` matches.
pub fn covers(wide: impl AsRef<[u8]>, narrow: impl AsRef<[u8]>) -> bool {
    let mut wanted = tokens(wide.as_ref());
    let mut given = tokens(narrow.as_ref());
    loop {
        match (wanted.next(), given.next()) {
            (None, None) => return true,
            (Some(b">"), Some(_)) => return wanted.next().is_none(),
            (Some(b"*"), Some(token)) if token != b">" => {}
            (Some(want), Some(token)) if want == token => {}
            _ => return false,
        }
    }
}

/// Returns whether some subject matches both patterns.
pub fn overlaps(a: impl AsRef<[u8]>, b: impl AsRef<[u8]>) -> bool {
    overlaps_tokens(a.as_ref(), tokens(b.as_ref()))
}

/// Works like [`overlaps`] with the tokens of the second pattern.
#[inline]
pub(crate) fn overlaps_tokens<'a>(a: &[u8], mut b: impl Iterator<Item = &'a [u8]>) -> bool {
    let mut a = tokens(a);
    loop {
        match (a.next(), b.next()) {
            (None, None) | (Some(b">"), Some(_)) | (Some(_), Some(b">")) => return true,
            (Some(a), Some(b)) if a == b || a == b"*" || b == b"*" => {}
            _ => return false,
        }
    }
}

/// Returns whether a reply subject is one that only servers may use. Source: nats-server 2.15.
///
/// A nats-server trusts such subjects in messages from other servers. For example, it delivers a
/// message with the reply subject `$JS.ACK.a.b.1.1.1.1.0@x` under the subject `x`.
#[inline(always)]
pub fn is_reserved_reply(reply: &[u8]) -> bool {
    // An answer must not overwrite a session, a retained message, a key or an object.
    const PREFIXES: [&[u8]; 4] = [b"$JS.", b"$MQTT.", b"$KV.", b"$O."];
    reply.starts_with(b"$") && PREFIXES.iter().any(|it| reply.starts_with(it))
        || is_service_reply(reply)
        || is_gateway_reply(reply)
}

/// Returns whether a subject is one that a service import has made for the reply to a request.
#[inline]
pub fn is_service_reply(subject: &[u8]) -> bool {
    subject.starts_with(b"_R_.")
}

/// Returns whether a subject wraps a reply for another cluster. The gateways of a nats-server
/// unwrap it without a check of permissions, so no client may use it.
#[inline]
fn is_gateway_reply(subject: &[u8]) -> bool {
    matches!(
        subject,
        [b'_', b'G', b'R', b'_', b'.', _, ..] | [b'$', b'G', b'R', b'.', _, ..]
    )
}

/// Returns whether clients must not publish to a subject, because Go members would trust the
/// message. These are the replies of gateways, and outside of the system account the subjects on
/// which JetStream replicates its streams. Source: nats-server 2.15.
pub fn is_reserved_subject(subject: &[u8], is_system_account: bool) -> bool {
    is_gateway_reply(subject) || subject.starts_with(b"$NRG.") && !is_system_account
}

/// Returns whether a subject is a request to the JetStream API, with or without a domain.
pub fn is_jetstream_api(subject: &[u8]) -> bool {
    let rest = subject.strip_prefix(b"$JS.");
    rest.is_some_and(|rest| tokens(rest).take(2).any(|token| token == b"API"))
}

/// Returns whether no call of JetStream begins with these tokens after `$JS.API.`. Users can import
/// another API there.
pub fn is_beside_calls(rest: &[u8]) -> bool {
    let mut tokens = tokens(rest);
    match tokens.next().unwrap_or_default() {
        b"INFO" | b"STREAM" | b"CONSUMER" | b"DIRECT" | b"META" | b"SERVER" => false,
        // A domain maps these to its buckets.
        b"$KV" | b"$OBJ" => false,
        b"ACCOUNT" => !matches!(tokens.next(), None | Some(b"PURGE" | b"STREAM")),
        _ => true,
    }
}

/// Returns whether a message to a subject can change the state of JetStream.
pub fn is_jetstream_command(subject: &[u8]) -> bool {
    let kind = subject
        .strip_prefix(b"$JS.")
        .and_then(|rest| tokens(rest).next());
    matches!(kind, Some(b"ACK" | b"FC" | b"SNAPSHOT" | b"EVENT")) || is_jetstream_api(subject)
}

/// Start of the subjects with which servers find a loop of leaf connections.
pub(crate) const LOOP_PREFIX: &str = "$LDS.";

/// Returns whether a subscription is one with which a server finds a loop of leaf connections. It
/// is passed on in all directions, and gets no messages.
pub(crate) fn is_loop_subject(subject: &[u8]) -> bool {
    subject.starts_with(LOOP_PREFIX.as_bytes()) && !has_wildcard(subject)
}

/// Returns the subject inside a reply subject that a gateway of nats-server has wrapped as
/// `_GR_.<cluster>.<server>.<subject>`, or `None` if it is not wrapped.
#[inline]
pub(crate) fn unwrap_gateway_reply(reply: &[u8]) -> Option<&[u8]> {
    let mut parts = reply
        .strip_prefix(b"_GR_.")?
        .splitn(3, |&byte| byte == TOKEN_SEPARATOR);
    parts.nth(2).filter(|subject| !subject.is_empty())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    #[test]
    fn validity() {
        // Subject, validity for SUB, validity for a pedantic PUB, presence of a wildcard.
        let table: &[(&str, bool, bool, bool)] = &[
            ("foo", true, true, false),
            ("foo.bar", true, true, false),
            ("FOO.é.\0", true, true, false),
            ("$SYS.x", true, true, false),
            ("*", true, false, true),
            (">", true, false, true),
            ("foo.*", true, false, true),
            ("foo.>", true, false, true),
            ("*.*.>", true, false, true),
            ("foo*", true, true, false),
            ("foo.**", true, true, false),
            ("foo.>x", true, true, false),
            ("foo.x>", true, true, false),
            ("", false, false, false),
            (".", false, false, false),
            (".foo", false, false, false),
            ("foo.", false, false, false),
            ("a..b", false, false, false),
            (">.d", false, false, true),
            ("a.>.b", false, false, true),
            (">.", false, false, true),
            ("*.", false, false, true),
        ];
        for &(subject, subscription, literal, wildcard) in table {
            let bytes = subject.as_bytes();
            assert_eq!(
                is_valid_subscription(bytes),
                subscription,
                "SUB {subject:?}"
            );
            assert_eq!(is_valid_literal(bytes), literal, "PUB {subject:?}");
            assert_eq!(has_wildcard(bytes), wildcard, "wildcard {subject:?}");
        }
        assert!(is_valid_subscription(["a"; 120].join(".").as_bytes()));
    }

    #[test]
    fn matching() {
        for &(subject, pattern, expected) in MATCHING {
            assert_eq!(
                matches(pattern.as_bytes(), subject.as_bytes()),
                expected,
                "published {subject:?}, subscribed {pattern:?}"
            );
        }
    }

    /// Subject matching test cases: published subject, subscription pattern, and whether gnatsd
    /// 1.2.0 delivers the message. Shared with the subscription table's tests.
    pub(crate) const MATCHING: &[(&str, &str, bool)] = &[
        ("foo", "foo", true),
        ("foo", "*", true),
        ("foo", ">", true),
        ("foo.bar", "*", false),
        ("foo.bar", "foo.>", true),
        ("foo", "foo.>", false),
        ("foo", "foo.*", false),
        ("foo.bar.baz", "foo.*", false),
        ("foo.bar.baz", "foo.*.baz", true),
        ("foo.bar.baz", "*.bar.>", true),
        ("foo.bar", "*.bar.>", false),
        ("a.b.c.d", "a.*.c.*", true),
        ("a.b.c.d", "a.b.c.d.>", false),
        ("FOO", "foo", false),
        ("_INBOX.x.y", "_INBOX.*", false),
        ("foo.", "foo.*", true),
        ("foo.", "foo.>", true),
        ("foo.", ">", true),
        ("foo..bar", "foo.*.bar", true),
        ("foo..bar", "foo.>", true),
        (".foo", "*.foo", true),
        (".foo", ">", true),
        (".", ">", true),
        (".", "*.*", true),
        ("", ">", false),
        ("", "*", false),
        ("foo.*", "foo.*", true),
        ("foo.*", "foo.bar", false),
        ("foo.*", "foo.>", true),
        ("foo.*", "*.*", true),
        ("foo.*", ">", true),
        ("foo.>", "foo.*", true),
        ("foo.>", "foo.>", true),
        (">", "*", true),
        ("*", "foo", false),
        ("*.>", "*.*", true),
        ("foo.>.bar", "foo.>", true),
        ("foo.>.bar", "foo.*.bar", true),
        ("foo*", "foo*", true),
        ("foobar", "foo*", false),
        ("foo.bar", "foo.b*", false),
        ("**", "*", true),
        ("foo>", "foo*", false),
        ("$SYS.x", ">", true),
        ("_SYS.x", ">", true),
        ("foo.é", "foo.*", true),
    ];
}
