//! The file that keeps the *data key* of a store under the configured key.
//!
//! Only the data key encrypts files, so a change of the configured key rewrites nothing else.

use std::num::NonZeroU32;

use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2;
use gnatsd_core::auth::{Cipher, Secret};
use zeroize::Zeroizing;

use crate::sector::{Randomness, algorithm, file_head};

const MAGIC: &[u8; 8] = b"GNATSKEY";
const KEY_BYTES: usize = 32;
const SALT_BYTES: usize = 16;

/// Rounds of PBKDF2. They slow down the guessing of a key that is only a password.
pub(crate) const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();

/// Most rounds in a key file that is read. A later server may write more than this one.
const ROUNDS_MAX: u32 = 2_000_000;

/// What a key file protects.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secrets {
    pub(crate) data_key: Zeroizing<[u8; KEY_BYTES]>,
    /// Whether all files are encrypted.
    pub(crate) is_complete: bool,
    /// The keys of nats-server's files in this store. Each start compares these files with what was
    /// imported, also after a change of the key.
    pub(crate) go_keys: Vec<Secret>,
}

/// Why a key file does not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refusal {
    Damaged,
    WrongKey,
    LaterVersion,
}

/// Returns the key for one file. Its salt is new for each write, so a fixed nonce never repeats.
fn wrapping_key(key: &Secret, cipher: u8, rounds: NonZeroU32, salt: &[u8]) -> (LessSafeKey, Nonce) {
    let mut bytes = Zeroizing::new([0; KEY_BYTES]);
    let text = key.reveal().as_bytes();
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, salt, text, &mut *bytes);
    let key = UnboundKey::new(algorithm(cipher), &*bytes).expect("both ciphers take 32 bytes");
    (
        LessSafeKey::new(key),
        Nonce::assume_unique_for_key([0; NONCE_LEN]),
    )
}

impl Secrets {
    pub(crate) fn new(go_keys: Vec<Secret>, random: &Randomness) -> Self {
        let mut data_key = Zeroizing::new([0; KEY_BYTES]);
        random(&mut *data_key);
        Self {
            data_key,
            is_complete: false,
            go_keys,
        }
    }

    /// Returns the content of a key file.
    pub(crate) fn seal(
        &self,
        key: &Secret,
        cipher: Cipher,
        rounds: NonZeroU32,
        random: &Randomness,
    ) -> Vec<u8> {
        let mut salt = [0; SALT_BYTES];
        random(&mut salt);
        let mut file = file_head(MAGIC);
        file.push(cipher as u8);
        file.extend(rounds.get().to_le_bytes());
        file.extend(salt);
        let texts = self.go_keys.iter().map(Secret::reveal);
        let bytes = KEY_BYTES + 1 + texts.clone().map(|it| 4 + it.len()).sum::<usize>();
        let mut content = Zeroizing::new(Vec::with_capacity(bytes));
        content.extend(*self.data_key);
        content.push(self.is_complete.into());
        for text in texts {
            content.extend((text.len() as u32).to_le_bytes());
            content.extend(text.bytes());
        }
        let (key, nonce) = wrapping_key(key, cipher as u8, rounds, &salt);
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(&file), &mut content);
        file.extend_from_slice(&content);
        file.extend_from_slice(tag.expect("keys are short enough").as_ref());
        // This tells damage from a wrong key.
        file.extend(crc32fast::hash(&file).to_le_bytes());
        file
    }

    /// Decrypts a key file, and also returns whether it has this `cipher`.
    pub(crate) fn open(file: &[u8], key: &Secret, cipher: Cipher) -> Result<(Self, bool), Refusal> {
        let is_intact = |it: &(&[u8], &[u8; 4])| crc32fast::hash(it.0).to_le_bytes() == *it.1;
        let checked = file
            .split_last_chunk()
            .filter(|it| !it.0.is_empty() && is_intact(it));
        let (file, _) = checked.ok_or(Refusal::Damaged)?;
        let fields = || {
            let ([used], rest) = file.strip_prefix(&*file_head(MAGIC))?.split_first_chunk()?;
            let (rounds, rest) = rest.split_first_chunk()?;
            let rounds =
                NonZeroU32::new(u32::from_le_bytes(*rounds)).filter(|it| it.get() <= ROUNDS_MAX)?;
            Some((*used, rounds, rest.split_at_checked(SALT_BYTES)?))
        };
        let (used, rounds, (salt, sealed)) = fields().ok_or(Refusal::LaterVersion)?;
        let (key, nonce) = wrapping_key(key, used, rounds, salt);
        let mut content = Zeroizing::new(sealed.to_vec());
        let head = Aad::from(&file[..file.len() - sealed.len()]);
        let content = key
            .open_in_place(nonce, head, &mut content)
            .or(Err(Refusal::WrongKey))?;
        let secrets = Self::decode(content).ok_or(Refusal::LaterVersion)?;
        Ok((secrets, used == cipher as u8))
    }

    fn decode(content: &[u8]) -> Option<Self> {
        let (data_key, rest) = content.split_first_chunk()?;
        let (is_complete, mut rest) = rest.split_first()?;
        let mut go_keys = Vec::new();
        while let Some((length, after)) = rest.split_first_chunk() {
            let text;
            (text, rest) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            go_keys.push(Secret::new(str::from_utf8(text).ok()?));
        }
        Some(Self {
            data_key: Zeroizing::new(*data_key),
            is_complete: *is_complete == 1,
            go_keys,
        })
    }
}
