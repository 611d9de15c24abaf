//! The entry point of the fuzz target.

use std::num::NonZeroU32;
use std::sync::Arc;

use aes::Aes256;
use aes_gcm::AesGcm;
use aes_gcm::aead::consts::U16;
use aes_gcm::aead::{Aead, KeyInit};
use aws_lc_rs::hmac;
use gnatsd_core::auth::{Cipher, StoreKeys};
use gnatsd_streams::interface::{Disk, KEY_FILES, STORE_DIRECTORY};
use gnatsd_streams::simulated::SimulatedDisk;

use crate::key_file::seal_content;
use crate::sector::Randomness;
use crate::{EncryptedDisk, changes};

const STREAM: &str = "jetstream/A/streams/S";

/// The files of nats-server, each with the context of its key if it is a key file.
const GO_FILES: [(&str, &str); 10] = [
    ("meta.key", "AS"),
    ("msgs/1.key", "AS:1"),
    ("obs/C/meta.key", "AS.C"),
    ("meta.inf", ""),
    ("meta.sum", ""),
    ("msgs/index.db", ""),
    ("msgs/1.blk", ""),
    ("msgs/1.idx", ""),
    ("obs/C/meta.inf", ""),
    ("obs/C/o.dat", ""),
];

/// Seals bytes as nats-server does with AES.
fn seal(key: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
    let nonce = [7; 16];
    let sealed = AesGcm::<Aes256, U16>::new_from_slice(key)
        .ok()?
        .encrypt(&nonce.into(), plain);
    Some([&nonce[..], &sealed.ok()?].concat())
}

/// Returns a key file of nats-server with a `seed`.
pub(crate) fn go_key_file(key: &str, context: &str, seed: &[u8]) -> Option<Vec<u8>> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
    seal(hmac::sign(&key, context.as_bytes()).as_ref(), seed)
}

/// Returns one of our key files. If the first byte is odd, the rest is its content, and the next
/// two bits of that byte choose the version and the key.
fn key_file(part: &[u8]) -> Vec<u8> {
    match part.split_first() {
        Some((first, content)) if first % 2 == 1 => {
            let version = 6 - u32::from(first >> 1 & 1);
            let key = ["key", "former"][usize::from(first >> 2 & 1)].into();
            let random: Randomness = Arc::new(|bytes| bytes.fill(7));
            let (content, key) = (content.to_vec().into(), (&key, Cipher::Aes));
            seal_content(content, version, key, NonZeroU32::MIN, &random)
        }
        _ => [part, &crc32fast::hash(part).to_le_bytes()].concat(),
    }
}

/// Reads the files of nats-server, our two key files and the number of changes from `input`, in
/// which 0xfe separates them.
///
/// A file that starts with an odd byte is sealed first, because no fuzzer can guess a tag.
///
/// # Panics
/// If a file has another length than the disk tells, or if a store that has opened then needs its
/// former key.
pub fn encrypted_files(input: &[u8]) {
    let disk = SimulatedDisk::default();
    disk.put_directory(STORE_DIRECTORY);
    let mut parts = input.split(|it| *it == 0xfe);
    let mut seed = [0; 32].to_vec();
    for ((name, context), part) in GO_FILES.into_iter().zip(&mut parts) {
        let sealed = match part.split_first() {
            Some((first, rest)) if first % 2 == 1 && !context.is_empty() => {
                seed = if rest.is_empty() { seed } else { rest.to_vec() };
                go_key_file(
                    ["key", "former"][usize::from(first >> 1 & 1)],
                    context,
                    &seed,
                )
            }
            Some((first, rest)) if first % 2 == 1 => seal(&seed, rest),
            _ => None,
        };
        disk.put(
            &format!("{STREAM}/{name}"),
            sealed.as_deref().unwrap_or(part),
        );
    }
    for (name, part) in KEY_FILES.into_iter().zip(&mut parts) {
        disk.put(&format!("{STORE_DIRECTORY}/{name}"), &key_file(part));
    }
    if let Some([changes, ..]) = parts.next() {
        changes::write(&disk, usize::from(*changes)).expect("a sound disk");
    }
    let unlock = |previous: Option<&str>, seed| {
        let keys = StoreKeys {
            key: "key".into(),
            previous: previous.map(Into::into),
            cipher: Cipher::Aes,
        };
        let disk = EncryptedDisk::simulated(&disk, keys, seed);
        disk.unlock().map(|()| disk)
    };
    let Ok(first) = unlock(Some("former"), 1) else {
        return;
    };
    let own = format!("{STORE_DIRECTORY}/file");
    let written = first.create(&own).and(first.write(&own, 0, b"text"));
    written.expect("a sound disk");
    let disk = unlock(None, 2).expect("the store has the present key");
    let mut text = [0; 4];
    assert!(disk.read(&own, 0, &mut text).is_ok() && text == *b"text");
    disk.find_exposed_file().expect("a sound disk");
    for (name, _) in GO_FILES {
        let path = format!("{STREAM}/{name}");
        if let Ok(length) = disk.length(&path)
            && let Ok(count) = disk.read(&path, 0, &mut vec![0; length as usize + 1])
        {
            assert_eq!(count as u64, length, "{name}");
        }
    }
    let _ = gnatsd_streams::dry_run(&disk, None, &mut |_| {});
}
