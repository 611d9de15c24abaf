//! The file that keeps the *data keys* of a store under the configured key.
//!
//! Only data keys encrypt files, so a change of the configured key rewrites nothing else. Each
//! change adds a data key for all later writes, which no earlier key file has.

use std::num::NonZeroU32;

use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2;
use gnatsd_core::auth::{Cipher, Secret};
use zeroize::Zeroizing;

use crate::sector::{DataKey, KEY_BYTES, Randomness, algorithm, file_head};

const MAGIC: &[u8; 8] = b"GNATSKEY";
const VERSION: u32 = 6;

/// The version whose content has one data key, and no count before it.
const VERSION_WITH_ONE_KEY: u32 = 5;

const SALT_BYTES: usize = 16;

/// Rounds of PBKDF2. They slow down the guessing of a key that is only a password.
pub(crate) const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();

/// Most rounds in a key file that is read. A later server may write more than this one.
const ROUNDS_MAX: u32 = 2_000_000;

/// What a key file protects.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secrets {
    /// The data keys, oldest first. There is at least one.
    pub(crate) data_keys: Vec<DataKey>,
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

/// Returns a key file of a `version` with this `content`.
pub(crate) fn seal_content(
    mut content: Zeroizing<Vec<u8>>,
    version: u32,
    (key, cipher): (&Secret, Cipher),
    rounds: NonZeroU32,
    random: &Randomness,
) -> Vec<u8> {
    let mut salt = [0; SALT_BYTES];
    random(&mut salt);
    let mut file = file_head(MAGIC, version);
    file.push(cipher as u8);
    file.extend(rounds.get().to_le_bytes());
    file.extend(salt);
    let (key, nonce) = wrapping_key(key, cipher as u8, rounds, &salt);
    let tag = key.seal_in_place_separate_tag(nonce, Aad::from(&file), &mut content);
    file.extend_from_slice(&content);
    file.extend_from_slice(tag.expect("keys are short enough").as_ref());
    // This tells damage from a wrong key.
    file.extend(crc32fast::hash(&file).to_le_bytes());
    file
}

impl Secrets {
    pub(crate) fn new(random: &Randomness) -> Self {
        let mut secrets = Self {
            data_keys: Vec::new(),
            is_complete: false,
            go_keys: Vec::new(),
        };
        secrets.add_data_key(random);
        secrets
    }

    pub(crate) fn add_data_key(&mut self, random: &Randomness) {
        let mut data_key = DataKey::default();
        random(&mut *data_key);
        // A vector that grows would leave the keys in freed memory.
        self.data_keys = [&self.data_keys[..], &[data_key]].concat();
    }

    /// Returns how often the configured key has changed.
    pub(crate) fn changes(&self) -> usize {
        self.data_keys.len() - 1
    }

    /// Returns the content of a key file.
    pub(crate) fn seal(
        &self,
        key: &Secret,
        cipher: Cipher,
        rounds: NonZeroU32,
        random: &Randomness,
    ) -> Vec<u8> {
        let texts = self.go_keys.iter().map(Secret::reveal);
        let text_bytes: usize = texts.clone().map(|it| 4 + it.len()).sum();
        let bytes = 4 + self.data_keys.len() * KEY_BYTES + 1 + text_bytes;
        let mut content = Zeroizing::new(Vec::with_capacity(bytes));
        content.extend((self.data_keys.len() as u32).to_le_bytes());
        content.extend(self.data_keys.iter().flat_map(|it| it.iter()));
        content.push(self.is_complete.into());
        for text in texts {
            content.extend((text.len() as u32).to_le_bytes());
            content.extend(text.bytes());
        }
        seal_content(content, VERSION, (key, cipher), rounds, random)
    }

    /// Decrypts a key file, and also returns whether it has this `cipher`.
    pub(crate) fn open(file: &[u8], key: &Secret, cipher: Cipher) -> Result<(Self, bool), Refusal> {
        let is_intact = |it: &(&[u8], &[u8; 4])| crc32fast::hash(it.0).to_le_bytes() == *it.1;
        let checked = file
            .split_last_chunk()
            .filter(|it| !it.0.is_empty() && is_intact(it));
        let (file, _) = checked.ok_or(Refusal::Damaged)?;
        let (version, rest) = [VERSION, VERSION_WITH_ONE_KEY]
            .into_iter()
            .find_map(|it| Some((it, file.strip_prefix(&*file_head(MAGIC, it))?)))
            .ok_or(Refusal::LaterVersion)?;
        let fields = || {
            let ([used], rest) = rest.split_first_chunk()?;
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
        let secrets = Self::decode(content, version).ok_or(Refusal::LaterVersion)?;
        Ok((secrets, used == cipher as u8))
    }

    fn decode(content: &[u8], version: u32) -> Option<Self> {
        let (count, rest) = match version {
            VERSION_WITH_ONE_KEY => (1, content),
            _ => (content.split_first_chunk()).map(|it| (u32::from_le_bytes(*it.0), it.1))?,
        };
        let bytes = (NonZeroU32::new(count)?.get() as usize).checked_mul(KEY_BYTES)?;
        let (data_keys, rest) = rest.split_at_checked(bytes)?;
        let (is_complete, mut rest) = rest.split_first()?;
        let mut go_keys = Vec::new();
        while let Some((length, after)) = rest.split_first_chunk() {
            let text;
            (text, rest) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            go_keys.push(Secret::new(str::from_utf8(text).ok()?));
        }
        Some(Self {
            data_keys: Vec::from_iter(data_keys.as_chunks().0.iter().map(|it| DataKey::new(*it))),
            is_complete: *is_complete == 1,
            go_keys,
        })
    }
}
