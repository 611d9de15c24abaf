//! Comparison of passwords and tokens in constant time.
//!
//! Clear texts are never compared directly. Both are replaced by digests under a random key, and
//! the digests are compared in constant time. The time therefore depends neither on how much of a
//! text is correct nor on the length of the configured one. No clear text password is kept in
//! memory.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, LazyLock, OnceLock};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use data_encoding::BASE64;
use gnatsd_core::auth::Secret;
use gnatsd_host::random::random_bytes;

use super::bcrypt_hash::{Hash, is_hash};

/// Number of different wrong passwords after which the right one needs a hash again.
pub(super) const GUESSES_MAX: usize = 8;

/// Computes keyed digests (HMAC-SHA256) of passwords and tokens.
#[derive(Debug)]
pub(super) struct Digester {
    key: hmac::Key,
}

impl Digester {
    /// Creates a digester with a new random key.
    ///
    /// # Panics
    /// Panics if the system's random number generator fails.
    pub(super) fn new() -> Self {
        Digester {
            key: hmac::Key::new(hmac::HMAC_SHA256, &random_bytes::<32>()),
        }
    }

    /// Computes the digest of a password or token. Takes about 1 µs, or longer for large inputs.
    pub(super) fn digest(&self, text: &str) -> Digest {
        #[cfg(test)]
        DIGESTS.set(DIGESTS.get() + 1);
        Digest(hmac::sign(&self.key, text.as_bytes()))
    }
}

/// Keyed digest of a password or token. It can only be compared with other digests of the same
/// [`Digester`].
#[derive(Clone, Copy)]
pub(super) struct Digest(hmac::Tag);

impl Digest {
    /// Compares two digests in constant time.
    pub(super) fn equals(&self, other: &Digest) -> bool {
        verify_slices_are_equal(self.0.as_ref(), other.0.as_ref()).is_ok()
    }

    /// Returns the first 64 bits of the digest, which are unpredictable without the digest key.
    pub(super) fn number(&self) -> u64 {
        let bytes = self.0.as_ref().first_chunk();
        bytes.map_or(0, |bytes| u64::from_ne_bytes(*bytes))
    }

    /// Uses the digest to pick one of `choices`, or returns `None` if the slice is empty. The
    /// choice is deterministic, but unpredictable without the digest key.
    pub(super) fn pick<'a, T>(&self, choices: &'a [T]) -> Option<&'a T> {
        let at = (self.number() as usize).checked_rem(choices.len())?;
        choices.get(at)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[REDACTED]")
    }
}

/// bcrypt hash of a password or token, with the digest of the text that has matched it.
///
/// Further logins with this text need no bcrypt. A reload creates new instances, and so forgets the
/// digest.
///
/// The quick answer also tells a client that any other text is wrong. Such a text is a *guess*.
/// After [`GUESSES_MAX`] different ones, the digest is *suspended* until the next successful hash.
#[derive(Debug)]
pub(super) struct HashedSecret {
    hash: Hash,
    /// Digest of the first text that has matched the hash. Reading it takes no lock.
    accepted: OnceLock<Digest>,
    /// Number of hashes that have confirmed `accepted`.
    confirmations: AtomicU64,
    /// Numbers of the guesses since the last confirmation, followed by zeros. Clients that repeat
    /// an old password therefore take only one place.
    guesses: [AtomicU64; GUESSES_MAX],
}

impl HashedSecret {
    pub(super) fn new(hash: Hash) -> Arc<Self> {
        Arc::new(HashedSecret {
            hash,
            accepted: OnceLock::new(),
            confirmations: AtomicU64::new(0),
            guesses: Default::default(),
        })
    }

    pub(super) fn hash(&self) -> &Hash {
        &self.hash
    }

    /// Returns the digest of a text that is known to match the hash.
    pub(super) fn accepted(&self) -> Option<&Digest> {
        self.accepted.get()
    }

    /// Remembers the digest of a text that bcrypt has found to match the hash, and forgets the
    /// guesses.
    pub(super) fn accept(&self, digest: Digest) {
        let _ = self.accepted.set(digest);
        self.guesses.iter().for_each(|guess| guess.store(0, SeqCst));
        self.confirmations.fetch_add(1, SeqCst);
    }

    /// Returns a number that grows with each successful hash.
    pub(super) fn confirmations(&self) -> u64 {
        self.confirmations.load(SeqCst)
    }

    /// Returns whether the accepted text needs a hash again.
    pub(super) fn is_suspended(&self) -> bool {
        self.guesses[GUESSES_MAX - 1].load(SeqCst) != 0
    }

    /// Records a text if it is a guess, and returns whether it is.
    pub(super) fn record_guess(&self, digest: &Digest) -> bool {
        if self.accepted().is_none_or(|known| known.equals(digest)) {
            return false;
        }
        let number = digest.number() | 1;
        for place in &self.guesses {
            let taken = place.compare_exchange(0, number, SeqCst, SeqCst).err();
            if taken.is_none_or(|other| other == number) {
                break;
            }
        }
        true
    }
}

/// Stored form of a configured password or token, used to verify client credentials.
#[derive(Debug)]
pub(super) enum Verifier {
    /// The password or token must have this digest.
    Text(Digest),
    /// The password or token must match this bcrypt hash.
    Hash(Arc<HashedSecret>),
    /// No password or token is accepted, because the configured value looks like a hash but is
    /// invalid. Source: gnatsd 1.2.0.
    Unmatchable,
}

impl Verifier {
    /// Creates a verifier for a configured password or token.
    pub(super) fn new(secret: &Secret, digester: &Digester) -> Self {
        let text = secret.reveal();
        if !is_hash(text) {
            return Verifier::Text(digester.digest(text));
        }
        let secret = Hash::parse(text).map(HashedSecret::new);
        secret.map_or(Verifier::Unmatchable, Verifier::Hash)
    }
}

/// Returns a fingerprint of a plaintext password or token. Fingerprints are comparable only within
/// the same process.
///
/// bcrypt hashes and empty strings are returned unchanged.
pub(super) fn fingerprint(secret: &Secret) -> Secret {
    static DIGESTER: LazyLock<Digester> = LazyLock::new(Digester::new);
    match Verifier::new(secret, &DIGESTER) {
        Verifier::Text(Digest(tag)) if !secret.is_empty() => {
            Secret::new(BASE64.encode(tag.as_ref()))
        }
        _ => secret.clone(),
    }
}

#[cfg(test)]
thread_local! {
    /// Number of digests that the current thread has computed. Tests use it to compare the work of
    /// logins.
    pub(super) static DIGESTS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}
