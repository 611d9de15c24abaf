//! The entry point of the fuzz target.

use aes::Aes256;
use aes_gcm::AesGcm;
use aes_gcm::aead::consts::U16;
use aes_gcm::aead::{Aead, KeyInit};
use aws_lc_rs::hmac;
use gnatsd_core::auth::{Cipher, StoreKeys};
use gnatsd_streams::interface::{Disk, KEY_FILES, STORE_DIRECTORY};
use gnatsd_streams::simulated::SimulatedDisk;

use crate::EncryptedDisk;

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

/// Reads the files of nats-server and our key file from `input`, in which 0xfe separates them.
///
/// A file that starts with an odd byte is sealed first, because no fuzzer can guess a tag.
///
/// # Panics
/// If a file has another length than the disk tells.
pub fn encrypted_files(input: &[u8]) {
    let disk = SimulatedDisk::default();
    disk.put_directory(STORE_DIRECTORY);
    let mut parts = input.split(|it| *it == 0xfe);
    let mut seed = [0; 32].to_vec();
    for ((name, context), part) in GO_FILES.into_iter().zip(&mut parts) {
        let sealed = match part.split_first() {
            Some((first, rest)) if first % 2 == 1 && !context.is_empty() => {
                seed = if rest.is_empty() { seed } else { rest.to_vec() };
                let key = hmac::Key::new(hmac::HMAC_SHA256, b"key");
                seal(hmac::sign(&key, context.as_bytes()).as_ref(), &seed)
            }
            Some((first, rest)) if first % 2 == 1 => seal(&seed, rest),
            _ => None,
        };
        disk.put(
            &format!("{STREAM}/{name}"),
            sealed.as_deref().unwrap_or(part),
        );
    }
    if let Some(part) = parts.next() {
        let file = [part, &crc32fast::hash(part).to_le_bytes()].concat();
        disk.put(&format!("{STORE_DIRECTORY}/{}", KEY_FILES[0]), &file);
    }
    let keys = StoreKeys {
        key: "key".into(),
        previous: None,
        cipher: Cipher::Aes,
    };
    let disk = EncryptedDisk::simulated(&disk, keys, 1);
    if disk.unlock().is_err() {
        return;
    }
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
