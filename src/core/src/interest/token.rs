//! Token of a wildcard subject. Short tokens are stored inside their trie node.

use crate::subject::TOKEN_SEPARATOR;

/// Maximum length in bytes of a subject token that is stored inside its trie node. The random part
/// of an inbox name is usually a NUID of 22 bytes.
const TOKEN_INLINE_MAX: usize = 22;

/// Token of a wildcard subject, or a series of tokens in a deep part of the subject.
#[derive(Debug)]
pub(super) enum Token {
    Inline {
        len: u8,
        bytes: [u8; TOKEN_INLINE_MAX],
    },
    /// A long token, or several tokens with their separators.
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
            None => Self::series(text),
        }
    }

    /// Stores one or more tokens, which `text` contains with their separators.
    pub(super) fn series(text: &[u8]) -> Self {
        let first_len = memchr::memchr(TOKEN_SEPARATOR, text).unwrap_or(text.len());
        Self::Heap {
            first_len: first_len as u32,
            text: text.into(),
        }
    }

    /// Returns all tokens with their separators.
    pub(super) fn all(&self) -> &[u8] {
        match self {
            Self::Inline { .. } => self.text(),
            Self::Heap { text, .. } => text,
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
