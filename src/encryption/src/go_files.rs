//! The encrypted files of nats-server, shown as it would have written them without a key.
//!
//! Each stream, consumer and block has a file with a *seed*, which is sealed under a key that is
//! derived from the configured one. The seed decrypts the other files.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

use aes::Aes256;
use aes_gcm::AesGcm;
use aes_gcm::aead::consts::U16;
use aes_gcm::aead::{Aead, KeyInit};
use aws_lc_rs::hmac;
use chacha20::XChaCha20;
use chacha20poly1305::XChaCha20Poly1305;
use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit, StreamCipher, StreamCipherSeek};
use data_encoding::HEXLOWER;
use gnatsd_core::auth::{Cipher, Secret, StoreKeys};
use gnatsd_streams::go_checksum;
use gnatsd_streams::interface::{Disk, LACKS_KEY};
use zeroize::Zeroizing;

use crate::go_tree::{GO_ROOT, find_file, has_key_file, owner_paths};
use crate::sector::lock;

/// Most bytes of a file that is sealed as a whole.
const SEALED_BYTES_MAX: u64 = 1 << 30;

/// Length of the checksum behind the sealed content of `index.db`.
const CHECKSUM_BYTES: usize = 8;

fn nonce_bytes(cipher: Cipher) -> usize {
    match cipher {
        Cipher::ChaCha => 24,
        Cipher::Aes => 16,
    }
}

fn open_with<A: Aead + KeyInit>(key: &[u8], nonce: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    A::new_from_slice(key)
        .ok()?
        .decrypt(nonce.try_into().ok()?, sealed)
        .ok()
}

fn open_sealed(cipher: Cipher, key: &[u8], nonce: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    match cipher {
        Cipher::ChaCha => open_with::<XChaCha20Poly1305>(key, nonce, sealed),
        Cipher::Aes => open_with::<AesGcm<Aes256, U16>>(key, nonce, sealed),
    }
}

fn apply_stream<C: KeyIvInit + StreamCipher + StreamCipherSeek>(
    seed: &Seed,
    offset: u64,
    data: &mut [u8],
) -> Option<()> {
    let mut stream = C::new_from_slices(&seed.key, &seed.nonce).ok()?;
    stream.try_seek(offset).ok()?;
    stream.try_apply_keystream(data).ok()
}

/// The content of a key file.
struct Seed {
    cipher: Cipher,
    key: Zeroizing<Vec<u8>>,
    /// The nonce of the key file, which a block and its old index use again.
    nonce: Vec<u8>,
}

impl Seed {
    /// Tries a configured key with both ciphers. `context` names what the file belongs to.
    fn open(file: &[u8], key: &Secret, context: &str) -> Option<Self> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key.reveal().as_bytes());
        let key = hmac::sign(&key, context.as_bytes());
        [Cipher::ChaCha, Cipher::Aes]
            .into_iter()
            .find_map(|cipher| {
                let (nonce, sealed) = file.split_at_checked(nonce_bytes(cipher))?;
                let key = open_sealed(cipher, key.as_ref(), nonce, sealed)?.into();
                Some(Self {
                    cipher,
                    key,
                    nonce: nonce.to_vec(),
                })
            })
    }

    /// Decrypts a file that starts with its nonce.
    fn open_file(&self, file: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = file.split_at_checked(nonce_bytes(self.cipher))?;
        open_sealed(self.cipher, &self.key, nonce, sealed)
    }

    /// Decrypts bytes at an offset of a block.
    fn open_block(&self, offset: u64, data: &mut [u8]) -> Option<()> {
        match self.cipher {
            Cipher::ChaCha => apply_stream::<XChaCha20>(self, offset, data),
            Cipher::Aes => apply_stream::<Ctr128BE<Aes256>>(self, offset, data),
        }
    }
}

/// The directory of a stream, or of the log of a Raft group.
struct Owner<'a> {
    path: &'a str,
    name: &'a str,
    /// The account, or again the name of a group.
    scope: &'a str,
}

impl<'a> Owner<'a> {
    /// Divides a path into such a directory and the rest.
    fn of(path: &'a str) -> Option<(Self, &'a str)> {
        let mut parts = path
            .strip_prefix(GO_ROOT)?
            .strip_prefix('/')?
            .splitn(4, '/');
        let [account, kind, name] = [parts.next()?, parts.next()?, parts.next()?];
        let rest = parts.next().unwrap_or_default();
        let scope = match kind {
            "streams" => account,
            "_js_" => name,
            _ => return None,
        };
        let path = path[..path.len() - rest.len()].trim_end_matches('/');
        Some((Self { path, name, scope }, rest))
    }

    /// Returns the key file that a file needs, and its context.
    fn key_file(&self, file: &str) -> Option<(String, String)> {
        let Self { path, name, scope } = self;
        let (folder, last) = file.rsplit_once('/').unwrap_or(("", file));
        Some(
            match (folder.strip_prefix("obs/"), last.rsplit_once('.')?) {
                (Some(consumer), ("meta" | "o", _)) => (
                    format!("{path}/{folder}/meta.key"),
                    format!("{scope}{name}.{consumer}"),
                ),
                (None, (number, "blk" | "idx")) if !folder.is_empty() => (
                    format!("{path}/{folder}/{number}.key"),
                    format!("{scope}{name}:{number}"),
                ),
                (None, ("meta", _) | ("index", "db")) => {
                    (format!("{path}/meta.key"), format!("{scope}{name}"))
                }
                _ => return None,
            },
        )
    }
}

/// How a file is read.
enum Content {
    Plain,
    Block(Seed),
    Whole(Vec<u8>),
}

fn read_whole(disk: &dyn Disk, path: &str) -> io::Result<Vec<u8>> {
    let mut file = vec![0; disk.length(path)?.min(SEALED_BYTES_MAX) as usize];
    let count = disk.read(path, 0, &mut file)?;
    file.truncate(count);
    Ok(file)
}

/// Returns a key file, unless there is none.
fn read_key_file(disk: &dyn Disk, path: &str) -> io::Result<Option<Vec<u8>>> {
    match read_whole(disk, path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        // In a dry run, a missing file is empty.
        file => Ok(Some(file?).filter(|it| !it.is_empty())),
    }
}

/// The files of nats-server. The methods work like those of [`Disk`].
pub(crate) struct GoFiles {
    keys: Vec<Secret>,
    /// The file that is being read, from the question for its length until its end.
    current: Mutex<Option<(String, Arc<Content>)>>,
}

impl GoFiles {
    pub(crate) fn new(keys: &StoreKeys) -> Self {
        let keys = std::iter::once(&keys.key)
            .chain(&keys.previous)
            .cloned()
            .collect();
        Self {
            keys,
            current: Mutex::default(),
        }
    }

    pub(crate) fn add_keys(&mut self, keys: &[Secret]) {
        self.keys.extend_from_slice(keys);
    }

    /// Fails if nats-server has encrypted its streams, and only with other keys.
    pub(crate) fn check_keys(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut result = Ok(());
        for path in owner_paths(disk) {
            let key_file = Owner::of(&path).and_then(|(owner, _)| owner.key_file("meta.inf"));
            let Some((path, context)) = key_file else {
                continue;
            };
            match read_key_file(disk, &path) {
                Ok(None) => {}
                Ok(Some(file)) if self.open_seed(&file, &context).is_some() => return Ok(()),
                Ok(Some(_)) => {
                    let text = "nats-server has encrypted this store with another key than key and prev_key";
                    result = result.and(Err(io::Error::new(LACKS_KEY, text)));
                }
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    result = Err(io::Error::new(error.kind(), format!("{path:?}: {error}")));
                }
                // The import names the remedy for missing rights.
                Err(_) => {}
            }
        }
        result
    }

    /// Returns the keys that a file of nats-server needs, except the `known` ones. If a file is
    /// unreadable, it may need each key.
    pub(crate) fn used_keys(&self, disk: &dyn Disk, known: &[Secret]) -> Vec<Secret> {
        let is_used = |key: &Secret| {
            let opens = |path: &str, _: &[String]| {
                let Some((owner, file)) = Owner::of(path).filter(|_| has_key_file(path)) else {
                    return Ok(false);
                };
                let Some((path, context)) = owner.key_file(file) else {
                    return Ok(false);
                };
                let file = read_key_file(disk, &path)?;
                Ok(file.is_some_and(|it| Seed::open(&it, key, &context).is_some()))
            };
            !matches!(find_file(disk, GO_ROOT, &opens), Ok(None))
        };
        let new = self.keys.iter().filter(|it| !known.contains(it));
        new.filter(|it| is_used(it)).cloned().collect()
    }

    fn open_seed(&self, file: &[u8], context: &str) -> Option<Seed> {
        let mut keys = self.keys.iter();
        keys.find_map(|key| Seed::open(file, key, context))
    }

    /// Returns the seed for a file, or `None` if the file is plain.
    fn seed(&self, disk: &dyn Disk, owner: &Owner, file: &str) -> io::Result<Option<Seed>> {
        let Some((path, context)) = owner.key_file(file) else {
            return Ok(None);
        };
        let Some(file) = read_key_file(disk, &path)? else {
            return Ok(None);
        };
        let seed = self.open_seed(&file, &context);
        let refusal = || {
            io::Error::new(
                ErrorKind::InvalidData,
                format!("{path:?} is damaged, or has another key"),
            )
        };
        seed.map(Some).ok_or_else(refusal)
    }

    fn content(&self, disk: &dyn Disk, path: &str) -> io::Result<Content> {
        let Some((owner, file)) = Owner::of(path) else {
            return Ok(Content::Plain);
        };
        let seed = match self.seed(disk, &owner, file) {
            Ok(Some(seed)) => seed,
            // nats-server leaves consumers under a former key. They then count as damaged.
            Err(error) if error.kind() != ErrorKind::InvalidData || !file.starts_with("obs/") => {
                return Err(error);
            }
            _ => return Ok(Content::Plain),
        };
        let (stem, ending) = path.rsplit_once('.').unwrap_or_default();
        let plain = match ending {
            "blk" => return Ok(Content::Block(seed)),
            "idx" => open_sealed(
                seed.cipher,
                &seed.key,
                &seed.nonce,
                &read_whole(disk, path)?,
            ),
            // The checksums are those of the encrypted bytes, which the cipher has verified.
            "sum" => seed
                .open_file(&read_whole(disk, &format!("{stem}.inf"))?)
                .map(|it| {
                    let name = match file.split('/').nth(1) {
                        Some(consumer) => format!("{}/{consumer}", owner.name),
                        None => owner.name.to_owned(),
                    };
                    HEXLOWER.encode(&go_checksum(&name, &it)).into_bytes()
                }),
            "db" => {
                let file = read_whole(disk, path)?;
                let plain = seed.open_file(&file[..file.len().saturating_sub(CHECKSUM_BYTES)]);
                plain.map(|mut it| {
                    it.extend(go_checksum(owner.name, &it));
                    it
                })
            }
            "inf" | "dat" => seed.open_file(&read_whole(disk, path)?),
            _ => None,
        };
        // The import knows what the damage of each file means.
        Ok(plain.map_or(Content::Plain, Content::Whole))
    }

    fn load(&self, disk: &dyn Disk, path: &str) -> io::Result<Arc<Content>> {
        let content = Arc::new(self.content(disk, path)?);
        *lock(&self.current) = Some((path.to_owned(), content.clone()));
        Ok(content)
    }

    /// Leaves out the key files, except that of a stream which no key opens.
    pub(crate) fn list(&self, disk: &dyn Disk, directory: &str) -> io::Result<Vec<String>> {
        let mut names = disk.list(directory)?;
        if let Some((owner, rest)) = Owner::of(directory)
            && rest != "obs"
            && (!rest.is_empty() || self.seed(disk, &owner, "meta.inf").is_ok())
        {
            names.retain(|it| !it.ends_with(".key"));
        }
        Ok(names)
    }

    pub(crate) fn length(&self, disk: &dyn Disk, path: &str) -> io::Result<u64> {
        match &*self.load(disk, path)? {
            Content::Whole(bytes) => Ok(bytes.len() as u64),
            _ => disk.length(path),
        }
    }

    pub(crate) fn read(
        &self,
        disk: &dyn Disk,
        path: &str,
        offset: u64,
        buffer: &mut [u8],
    ) -> io::Result<usize> {
        let current = lock(&self.current).clone().filter(|it| it.0 == path);
        match &*current.map_or_else(|| self.load(disk, path), |it| Ok(it.1))? {
            Content::Plain => disk.read(path, offset, buffer),
            Content::Block(seed) => {
                let count = disk.read(path, offset, buffer)?;
                let opened = seed.open_block(offset, &mut buffer[..count]);
                opened
                    .map(|()| count)
                    .ok_or_else(|| ErrorKind::InvalidData.into())
            }
            Content::Whole(bytes) => {
                let rest = bytes.get(offset as usize..).unwrap_or_default();
                if rest.len() <= buffer.len() {
                    *lock(&self.current) = None;
                }
                let count = rest.len().min(buffer.len());
                buffer[..count].copy_from_slice(&rest[..count]);
                Ok(count)
            }
        }
    }
}
