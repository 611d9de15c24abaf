//! One sector of an encrypted file. A device writes it completely or not at all.
//!
//! Each write of a sector takes a new nonce, so files can be overwritten in place. The nonce counts
//! within a *session*, which has a random id and a key of its own. No session outlasts its process,
//! so neither a crash nor an old copy of a volume makes a nonce repeat.
//!
//! The key of a new session is derived from the last data key. A sector does not name its data key,
//! so the first read of a session tries each one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aws_lc_rs::aead::{self, Aad, Algorithm, LessSafeKey, Nonce};
use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};
use gnatsd_core::auth::Cipher;
use zeroize::Zeroizing;

pub(crate) const SECTOR_BYTES: usize = gnatsd_streams::interface::SECTOR_BYTES;

/// The fields of a sector. The length and the data are encrypted.
const SESSION: Range<usize> = 0..12;
const COUNTER: Range<usize> = 12..16;
const LENGTH: Range<usize> = 16..18;
pub(crate) const DATA: Range<usize> = 18..496;

/// Bytes of a file that one sector holds.
pub(crate) const DATA_BYTES: usize = DATA.end - DATA.start;

/// Length of a [`DataKey`], and of the keys of both ciphers.
pub(crate) const KEY_BYTES: usize = 32;

/// Random key from which the keys of sessions are derived.
pub(crate) type DataKey = Zeroizing<[u8; KEY_BYTES]>;

type SessionId = [u8; SESSION.end];

/// Source of random bytes.
pub(crate) type Randomness = Arc<dyn Fn(&mut [u8]) + Send + Sync>;

/// Returns the algorithm with the number `cipher as u8`, of which only the lowest bit counts.
pub(crate) fn algorithm(number: u8) -> &'static Algorithm {
    match number & 1 == Cipher::Aes as u8 {
        true => &aead::AES_256_GCM,
        false => &aead::CHACHA20_POLY1305,
    }
}

/// Returns the head with which each of our files starts. Older servers see an unknown version.
pub(crate) fn file_head(magic: &[u8; 8], version: u32) -> Vec<u8> {
    let mut head = [magic.as_slice(), &version.to_le_bytes()].concat();
    head.extend(crc32fast::hash(&head).to_le_bytes());
    head
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Clone)]
struct Session {
    id: SessionId,
    key: Arc<LessSafeKey>,
}

impl Session {
    fn derive(data_key: &Prk, id: SessionId) -> Self {
        let info = [id.as_slice()];
        let key = data_key.expand(&info, algorithm(id[0]));
        let key = LessSafeKey::new(key.expect("a key is short enough").into());
        Self {
            id,
            key: Arc::new(key),
        }
    }

    /// Decrypts the sector with this index in its file. After a failure, its content is undefined.
    fn open(&self, sector: &mut [u8], index: u64) -> Option<()> {
        let (head, content) = sector.split_at_mut(LENGTH.start);
        let place = Aad::from(index.to_le_bytes());
        let opened = (self.key).open_in_place(nonce(&head[COUNTER]), place, content);
        opened.ok().map(drop)
    }
}

/// Counters of a session that nobody else uses.
pub(crate) struct Nonces {
    session: Session,
    counters: Range<u32>,
}

fn nonce(counter: &[u8]) -> Nonce {
    let mut bytes = [0; aead::NONCE_LEN];
    bytes[..COUNTER.len()].copy_from_slice(counter);
    Nonce::assume_unique_for_key(bytes)
}

impl Nonces {
    /// Encrypts the sector with this index in its file. Its first `length` bytes of [`DATA`] count.
    pub(crate) fn seal(&mut self, sector: &mut [u8], index: u64, length: usize) {
        let counter = self
            .counters
            .next()
            .expect("a nonce for each sector")
            .to_le_bytes();
        sector[SESSION].copy_from_slice(&self.session.id);
        sector[COUNTER].copy_from_slice(&counter);
        sector[LENGTH].copy_from_slice(&(length as u16).to_le_bytes());
        let (content, tag) = sector[LENGTH.start..].split_at_mut(DATA.end - LENGTH.start);
        let place = Aad::from(index.to_le_bytes());
        let sealed = self
            .session
            .key
            .seal_in_place_separate_tag(nonce(&counter), place, content);
        tag.copy_from_slice(sealed.expect("a sector is short enough").as_ref());
    }
}

/// The keys of a store.
pub(crate) struct Sessions {
    /// All data keys, oldest first. There is at least one.
    data_keys: Vec<Prk>,
    cipher: Cipher,
    random: Randomness,
    /// The unused counters of the session that this process writes with.
    current: Mutex<Option<Nonces>>,
    /// The sessions of all valid sectors that have been read. Each start adds one.
    known: Mutex<BTreeMap<SessionId, Arc<LessSafeKey>>>,
}

impl Sessions {
    pub(crate) fn new(data_keys: &[DataKey], cipher: Cipher, random: Randomness) -> Self {
        let salt = Salt::new(HKDF_SHA256, b"gnatsd sectors");
        Self {
            data_keys: data_keys.iter().map(|it| salt.extract(&**it)).collect(),
            cipher,
            random,
            current: Mutex::default(),
            known: Mutex::default(),
        }
    }

    /// Returns the session of a sector, or `None` if the session is unknown and no data key opens
    /// the sector.
    fn find(&self, id: SessionId, sector: &[u8], index: u64) -> Option<Session> {
        if let Some(key) = lock(&self.known).get(&id).cloned() {
            return Some(Session { id, key });
        }
        let data_keys = self.data_keys.iter().rev();
        let session = data_keys
            .map(|it| Session::derive(it, id))
            .find(|it| it.open(&mut sector.to_vec(), index).is_some())?;
        lock(&self.known).insert(id, session.key.clone());
        Some(session)
    }

    /// Returns nonces for so many sectors.
    pub(crate) fn reserve(&self, count: usize) -> Nonces {
        let mut current = lock(&self.current);
        current.take_if(|it| it.counters.len() < count);
        let unused = current.get_or_insert_with(|| {
            let mut id = SessionId::default();
            (self.random)(&mut id);
            id[0] = id[0] & !1 | self.cipher as u8;
            Nonces {
                session: Session::derive(self.data_keys.last().expect("a data key"), id),
                counters: 0..u32::MAX,
            }
        });
        let start = unused.counters.start;
        unused.counters.start += count as u32;
        Nonces {
            session: unused.session.clone(),
            counters: start..unused.counters.start,
        }
    }

    pub(crate) fn opener(&self) -> Opener<'_> {
        Opener {
            sessions: self,
            last: None,
        }
    }
}

/// Decrypts sectors. It remembers the last session, which neighbours usually share.
pub(crate) struct Opener<'a> {
    sessions: &'a Sessions,
    last: Option<Session>,
}

impl Opener<'_> {
    /// Decrypts the sector with this index in its file, and returns the length of its [`DATA`].
    /// Returns `None` if it is damaged. A sector that was never written is full of zeros.
    pub(crate) fn open(&mut self, sector: &mut [u8], index: u64) -> Option<usize> {
        let id: SessionId = sector[SESSION].try_into().ok()?;
        if id == SessionId::default() && sector.iter().all(|it| *it == 0) {
            return Some(DATA_BYTES);
        }
        if self.last.as_ref().is_none_or(|it| it.id != id) {
            self.last = self.sessions.find(id, sector, index);
        }
        self.last.as_ref()?.open(sector, index)?;
        let length = u16::from_le_bytes(sector[LENGTH].try_into().ok()?);
        Some(usize::from(length).min(DATA_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_ends_before_its_counter_repeats() {
        let random: Randomness = Arc::new(|it| aws_lc_rs::rand::fill(it).unwrap());
        let sessions = Sessions::new(&[[1; KEY_BYTES].into()], Cipher::Aes, random);
        let first = sessions.reserve(u32::MAX as usize - 3);
        let second = sessions.reserve(3);
        let third = sessions.reserve(1);
        assert!(first.session.id == second.session.id && second.session.id != third.session.id);
        assert_eq!(
            (second.counters, third.counters),
            (first.counters.end..u32::MAX, 0..1)
        );
    }
}
