//! Tokens in the trie of wildcard subjects, and the keys by which they are found.
//!
//! Short tokens are stored inside their trie node. Most tokens have at most eight bytes. They are
//! scanned, hashed and compared as one word.

use crate::bytes::bytes_equal;
use crate::subject::TOKEN_SEPARATOR;

/// Maximum length in bytes of a token stored inline in a trie node. Sized to fit the 22-byte NUID
/// found in most inbox names.
const TOKEN_INLINE_MAX: usize = 22;

/// Length in bytes of [`TokenKey::head`].
pub(super) const HEAD_BYTES: usize = 8;

/// Token of a subject, prepared for the search among the children of a trie node.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenKey<'a> {
    pub(super) text: &'a [u8],
    /// First bytes of the token in little-endian order, padded with zeros.
    pub(super) head: u64,
}

impl<'a> TokenKey<'a> {
    /// Returns the token of `subject` that begins at index `start`.
    ///
    /// # Cost
    /// Linear in the length of the token.
    #[inline(always)]
    pub(super) fn at(subject: &'a [u8], start: usize) -> Self {
        const LOW_BITS: u64 = u64::from_ne_bytes([1; HEAD_BYTES]);
        let rest = &subject[start..];
        let mut head = match (rest.first_chunk(), subject.last_chunk()) {
            (Some(word), _) => u64::from_le_bytes(*word),
            (None, Some(word)) => {
                u64::from_le_bytes(*word).unbounded_shr(8 * (HEAD_BYTES - rest.len()) as u32)
            }
            (None, None) => rest
                .iter()
                .rfold(0, |word, &byte| word << 8 | u64::from(byte)),
        };
        let other = head ^ u64::from_ne_bytes([TOKEN_SEPARATOR; HEAD_BYTES]);
        // The lowest bit that is set is the lowest bit of the first separator.
        let separators = (other.wrapping_sub(LOW_BITS) & !other) >> 7 & LOW_BITS;
        let mut len = rest.len();
        if separators != 0 {
            len = separators.trailing_zeros() as usize / 8;
            head &= (separators - 1) & !separators;
        } else if len > HEAD_BYTES {
            len = memchr::memchr(TOKEN_SEPARATOR, rest).unwrap_or(len);
        }
        Self {
            text: &rest[..len],
            head,
        }
    }

    /// Returns the first token of `text`.
    pub(super) fn first(text: &'a [u8]) -> Self {
        Self::at(text, 0)
    }
}

/// Label of a trie node: one subject token or, deep in the trie, several consecutive tokens.
#[derive(Debug)]
pub(super) enum Token {
    Inline {
        len: u8,
        bytes: [u8; TOKEN_INLINE_MAX],
    },
    /// Heap storage for one long token or several dot-separated tokens.
    Heap { first_len: u32, text: Box<[u8]> },
}

impl Token {
    pub(super) fn new(text: &[u8]) -> Self {
        let mut bytes = [0; TOKEN_INLINE_MAX];
        match bytes.get_mut(..text.len()) {
            Some(start) => {
                start.copy_from_slice(text);
                Self::Inline {
                    len: text.len() as u8,
                    bytes,
                }
            }
            None => Self::sequence(text),
        }
    }

    /// Creates a trie node label from one or more dot-separated tokens.
    pub(super) fn sequence(text: &[u8]) -> Self {
        let first_len = memchr::memchr(TOKEN_SEPARATOR, text).unwrap_or(text.len());
        Self::Heap {
            first_len: first_len as u32,
            text: text.into(),
        }
    }

    /// Returns all stored tokens as one dot-separated string.
    pub(super) fn all(&self) -> &[u8] {
        match self {
            Self::Inline { .. } => self.text(),
            Self::Heap { text, .. } => text,
        }
    }

    /// Returns whether the first token is `key`.
    #[inline(always)]
    pub(super) fn is(&self, key: TokenKey<'_>) -> bool {
        match self {
            Self::Inline { len, bytes } => {
                usize::from(*len) == key.text.len()
                    && bytes.first_chunk() == Some(&key.head.to_le_bytes())
                    && (key.text.len() <= HEAD_BYTES || bytes_equal(key.text, self.text()))
            }
            Self::Heap { .. } => self.text() == key.text,
        }
    }

    /// Returns the first token.
    #[inline]
    pub(super) fn text(&self) -> &[u8] {
        match self {
            Self::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Self::Heap { first_len, text } => &text[..*first_len as usize],
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::subject;

    proptest! {
        /// The bytes next to the separator and zeros are the hard cases for a scan of words.
        #[test]
        fn keys_are_equal_if_their_tokens_are(
            text in vec(prop_oneof![8 => Just(0), 3 => 45..48_u8, 1 => Just(0xae)], 0..80),
        ) {
            let mut start = 0;
            for token in subject::tokens(&text) {
                let key = TokenKey::at(&text, start);
                prop_assert_eq!((key.text, key.head), (token, TokenKey::first(token).head));
                for other in subject::tokens(&text) {
                    prop_assert_eq!(Token::new(other).is(key), other == token);
                }
                start += token.len() + 1;
            }
        }
    }
}
