//! Relations between patterns, which are subjects that may contain wildcards.

use crate::subject::{TOKEN_SEPARATOR, has_wildcard, is_valid_subscription, tokens};

/// Returns whether `text` is a valid pattern without blanks and control characters.
pub fn is_clean(text: &[u8]) -> bool {
    let is_visible = |&byte: &u8| byte > b' ' && byte != 0x7f;
    text.iter().all(is_visible) && is_valid_subscription(text)
}

/// Returns whether `text` [is clean](is_clean) and has no wildcards.
pub(super) fn is_clean_literal(text: &[u8]) -> bool {
    is_clean(text) && !has_wildcard(text)
}

/// Returns the pattern that matches exactly the subjects that both patterns match. Returns `None`
/// if there is no such subject.
pub fn intersection(a: &[u8], b: &[u8]) -> Option<Vec<u8>> {
    let (mut a, mut b) = (tokens(a), tokens(b));
    let mut common: Vec<&[u8]> = Vec::new();
    loop {
        match (a.next(), b.next()) {
            (None, None) => break,
            (Some(b">"), Some(token)) | (Some(token), Some(b">")) => {
                // Nothing follows `>`, so only one of the patterns has further tokens.
                common.push(token);
                common.extend(a.chain(b));
                break;
            }
            (Some(b"*"), Some(token)) | (Some(token), Some(b"*")) => common.push(token),
            (Some(one), Some(other)) if one == other => common.push(one),
            _ => return None,
        }
    }
    Some(common.join(&TOKEN_SEPARATOR))
}

/// Returns the text before the first wildcard, or all of a pattern without wildcards.
pub fn literal_prefix(pattern: &[u8]) -> &[u8] {
    let literals = tokens(pattern).take_while(|token| generality(token) == 0);
    let len: usize = literals.map(|token| token.len() + 1).sum();
    &pattern[..len.min(pattern.len())]
}

/// Ranks a token: 0 for a literal, 1 for `*` and 2 for `>`.
pub(super) fn generality(token: &[u8]) -> u8 {
    match token {
        b"*" => 1,
        b">" => 2,
        _ => 0,
    }
}
