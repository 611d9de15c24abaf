//! Sealed messages between two xkeys: `xkv1`, a nonce, and a NaCl box. Source: nkeys, `xkeys.go`.

use crypto_box::aead::Aead;
use crypto_box::{PublicKey, SalsaBox, SecretKey};

use super::nkey::{self, KeyKind};

/// Start of a sealed message.
const VERSION: &[u8] = b"xkv1";
/// Length of the nonce of a sealed message in bytes.
const NONCE_BYTES: usize = 24;

/// Seals messages for one peer, and opens those of that peer.
pub(super) struct Sealer {
    shared: SalsaBox,
    public: String,
}

impl Sealer {
    /// Computes the key that the own `secret` shares with the public key `peer`.
    pub(super) fn new(secret: [u8; 32], peer: [u8; 32]) -> Self {
        let secret = SecretKey::from(secret);
        Sealer {
            shared: SalsaBox::new(&PublicKey::from(peer), &secret),
            public: nkey::encode(KeyKind::Curve as u8, secret.public_key().as_bytes()),
        }
    }

    /// Returns the own public xkey.
    pub(super) fn public(&self) -> &str {
        &self.public
    }

    /// Encrypts `text`. No two messages may have the same `nonce`.
    pub(super) fn seal(&self, text: &[u8], nonce: [u8; NONCE_BYTES]) -> Vec<u8> {
        let sealed = self.shared.encrypt(&nonce.into(), text);
        [
            VERSION,
            &nonce,
            &sealed.expect("only associated data is refused"),
        ]
        .concat()
    }

    /// Decrypts a message. Returns `None` if it was changed, or sealed with other keys.
    pub(super) fn open(&self, message: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = message
            .strip_prefix(VERSION)?
            .split_first_chunk::<NONCE_BYTES>()?;
        self.shared.decrypt(nonce.into(), sealed).ok()
    }
}
