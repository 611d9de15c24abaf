//! The keys of an encrypted store, as the configuration file sets them.

use super::secret::Secret;

/// Cipher of an encrypted store. Its files name it by this number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cipher {
    /// ChaCha20-Poly1305.
    #[default]
    ChaCha = 0,
    /// AES-256-GCM.
    Aes = 1,
}

impl Cipher {
    /// Returns the name for the log.
    pub fn name(self) -> &'static str {
        match self {
            Self::ChaCha => "ChaCha20-Poly1305",
            Self::Aes => "AES-256-GCM",
        }
    }
}

/// What an encrypted store is opened with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreKeys {
    /// The key, of any length.
    pub key: Secret,
    /// The key before a change.
    pub previous: Option<Secret>,
    /// The cipher for new writes.
    pub cipher: Cipher,
}
