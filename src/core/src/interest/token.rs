//! Token of a wildcard subject. Short tokens are stored inside their trie node.

use crate::subject::TOKEN_SEPARATOR;

/// Maximum length in bytes of a token stored inline in a trie node. Sized to fit the 22-byte NUID
/// found in most inbox names.
const TOKEN_INLINE_MAX: usize = 22;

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
            None => Self::series(text),
        }
    }

    /// Creates a trie node label from one or more dot-separated tokens.
    pub(super) fn series(text: &[u8]) -> Self {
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

    /// Returns the first token.
    #[inline]
    pub(super) fn text(&self) -> &[u8] {
        match self {
            Self::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Self::Heap { first_len, text } => &text[..*first_len as usize],
        }
    }
}
