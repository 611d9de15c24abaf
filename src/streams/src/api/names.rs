//! Checks of names and subjects. What passes them is safe in protocol lines and headers.

use gnatsd_core::subject;
pub use gnatsd_core::subject::{covers, overlaps};
use sha2::{Digest, Sha256};

use super::error::{ApiError, refuse};

pub(super) const NAME_BYTES_MAX: usize = 255;
pub(super) const DESCRIPTION_BYTES_MAX: usize = 4096;
const SUBJECT_BYTES_MAX: usize = 4096;
/// Limit for the work of one check of patterns, in compared bytes.
const COMPARED_BYTES_MAX: usize = 64 << 20;

/// Returns whether a text has neither blanks nor control characters.
pub(super) fn is_visible(text: &[u8]) -> bool {
    text.iter().all(|&byte| byte > b' ' && byte != 0x7f)
}

/// Returns whether a text has only the characters of a name of a stream or consumer.
///
/// `@` is among them: `$JS.ACK.…@subject` is split at the first `@` after the numbers.
pub fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && is_visible(name.as_bytes()) && !name.contains(['.', '*', '>', '/', '\\'])
}

pub(super) fn is_valid_group(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"/_=-".contains(&byte);
    (1..=16).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Returns whether a text is a subject, which may have wildcards.
pub fn is_valid_pattern(text: impl AsRef<[u8]>) -> bool {
    let text = text.as_ref();
    text.len() <= SUBJECT_BYTES_MAX && is_visible(text) && subject::is_valid_subscription(text)
}

/// Returns whether a text is a subject without wildcards.
pub fn is_valid_literal(text: impl AsRef<[u8]>) -> bool {
    is_valid_pattern(&text) && !subject::has_wildcard(text.as_ref())
}

/// Returns whether the server must not publish to a subject on behalf of a user.
///
/// The result of a transform depends on the message, so each result needs this check.
pub fn is_reserved_destination(text: impl AsRef<[u8]>) -> bool {
    let text = text.as_ref();
    subject::is_service_reply(text)
        || subject::is_reserved_subject(text, false)
        || subject::is_jetstream_command(text)
}

/// Returns whether one of two patterns covers the other.
pub(super) fn are_nested(a: &str, b: &str) -> bool {
    covers(a, b) || covers(b, a)
}

/// The work that a check of patterns has done, in compared bytes.
#[derive(Default)]
pub(super) struct Comparisons(usize);

impl Comparisons {
    /// Works like [`overlaps`]. It is an error if the check has compared too much.
    pub(super) fn overlap(&mut self, a: &str, b: &str) -> Result<bool, ApiError> {
        self.0 += a.len() + b.len() + 1;
        refuse! {
            self.0 > COMPARED_BYTES_MAX =>
                ApiError::invalid_config("too many subjects with wildcards"),
        }
        Ok(overlaps(a, b))
    }
}

/// Returns the positions of two overlapping patterns that `is_wanted` accepts, the lower one first.
///
/// Only patterns that agree up to a wildcard are compared. It is an error if these are too many.
pub(super) fn find_overlap(
    patterns: &[impl AsRef<str>],
    comparisons: &mut Comparisons,
    is_wanted: impl Fn(usize, usize) -> bool,
) -> Result<Option<(usize, usize)>, ApiError> {
    let text = |at: usize| patterns[at].as_ref();
    let prefix = |at| text(at).split(['*', '>']).next().unwrap_or_default();
    let mut sorted: Vec<_> = (0..patterns.len()).map(|at| (prefix(at), at)).collect();
    sorted.sort_unstable();
    for (rank, &(prefix, a)) in sorted.iter().enumerate() {
        let followers = sorted[rank + 1..].iter();
        let is_literal = prefix.len() == text(a).len();
        let may_overlap =
            |other: &str| other == prefix || (!is_literal && other.starts_with(prefix));
        for &(_, b) in followers.take_while(|other| may_overlap(other.0)) {
            if comparisons.overlap(text(a), text(b))? && is_wanted(a, b) {
                return Ok(Some((a.min(b), a.max(b))));
            }
        }
    }
    Ok(None)
}

/// Returns the eight characters by which nats-server abbreviates a text.
pub(crate) fn short_hash(text: &str) -> String {
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let digit = |byte: &u8| char::from(DIGITS[usize::from(byte % 62)]);
    Sha256::digest(text)[..8].iter().map(digit).collect()
}
