//! An encrypted disk behaves like a plain one, and its keys survive crashes.

use std::collections::BTreeSet;

use gnatsd_core::auth::{Cipher, StoreKeys};
use gnatsd_streams::interface::Disk;
use gnatsd_streams::simulated::{Fault, Random, SimulatedDisk};

use crate::EncryptedDisk;
use crate::sector::{DATA_BYTES, SECTOR_BYTES};

const FILE: &str = "streams-gnatsd/A.S.1/journal";
const KEY: &str = "streams-gnatsd/key";
const KEY_COPY: &str = "streams-gnatsd/key-copy";

type Encrypted<'a> = EncryptedDisk<&'a SimulatedDisk>;

/// Unlocks a disk. `keys` has the key, and after a blank the previous one.
fn unlock<'a>(disk: &'a SimulatedDisk, keys: &str, seed: u64) -> Result<Encrypted<'a>, String> {
    let mut texts = keys.split(' ');
    let keys = StoreKeys {
        key: texts.next().unwrap().into(),
        previous: texts.next().map(Into::into),
        cipher: [Cipher::Aes, Cipher::ChaCha][seed as usize % 2],
    };
    let encrypted = EncryptedDisk::simulated(disk, keys, seed);
    encrypted
        .unlock()
        .map(|()| encrypted)
        .map_err(|it| it.to_string())
}

fn plain_store(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    disk.put(FILE, &b"secret ".repeat(300));
    disk.put("streams-gnatsd/A.S.1/empty", b"");
    disk.put("streams-gnatsd/takeover", b"secret");
    disk
}

fn content(disk: &dyn Disk, path: &str) -> Vec<u8> {
    let mut bytes = vec![0; disk.length(path).unwrap() as usize + 1];
    let count = disk.read(path, 0, &mut bytes).unwrap();
    bytes.truncate(count);
    bytes
}

#[track_caller]
fn assert_encrypted(disk: &SimulatedDisk, keys: &str) {
    let encrypted = unlock(disk, keys, 999).unwrap();
    for (path, expected) in plain_store(0).files() {
        assert_eq!(content(&encrypted, &path), expected, "{path}");
    }
    assert_eq!(disk.files().len(), 5, "{:?}", disk.files().keys());
    assert!(
        disk.files()
            .values()
            .all(|it| !String::from_utf8_lossy(it).contains("secret"))
    );
}

#[test]
fn random_calls_have_the_results_of_a_plain_disk_and_repeat_no_nonce() {
    for seed in 0..gnatsd_tiers::seeds(20, 400) {
        let random = &mut Random::new(seed);
        let [plain, disk] = [0, 1].map(|_| plain_store(seed));
        disk.set_cache_miss_percent(30);
        let mut encrypted = unlock(&disk, "a", 0).unwrap();
        let mut sectors = BTreeSet::new();
        for step in 1..100 {
            let mut size = |max| match random.chance(30) {
                true => random.index(max) * DATA_BYTES,
                false => random.index(max * DATA_BYTES),
            };
            let offset = size(9) as u64;
            let data = vec![step as u8; size(4)];
            match random.below(10) {
                0 => encrypted = unlock(&disk, "a", step).unwrap(),
                1 if offset < plain.length(FILE).unwrap() => {
                    plain
                        .truncate(FILE, offset)
                        .and(encrypted.truncate(FILE, offset))
                        .unwrap();
                }
                2..6 => plain
                    .write(FILE, offset, &data)
                    .and(encrypted.write(FILE, offset, &data))
                    .unwrap(),
                _ => {}
            }
            assert_eq!(encrypted.length(FILE).unwrap(), plain.length(FILE).unwrap());
            let [mut expected, mut found] = [data.clone(), data];
            let count = plain.read(FILE, offset, &mut expected).unwrap();
            assert_eq!(encrypted.read(FILE, offset, &mut found).unwrap(), count);
            assert_eq!(found, expected);
            found.fill(9);
            let cached = encrypted.read_if_cached(FILE, offset, &mut found);
            assert!(expected[..count].starts_with(&found[..cached]));
            let length = offset as usize;
            let uncached = encrypted.read_uncached(FILE, length).unwrap();
            // Zeros at the end may be missing if a later sector follows.
            assert!(
                plain
                    .read_uncached(FILE, length)
                    .unwrap()
                    .starts_with(&uncached)
            );
            let file = disk.files().remove(FILE).unwrap();
            sectors.extend(file.chunks(SECTOR_BYTES).map(<[u8]>::to_vec));
        }
        let nonces = BTreeSet::from_iter(sectors.iter().map(|it| &it[..16]));
        assert_eq!(nonces.len(), sectors.len());
    }
}

#[test]
fn changed_or_moved_sector_reads_as_damage_and_spares_the_others() {
    let disk = plain_store(1);
    let encrypted = unlock(&disk, "a", 1).unwrap();
    let sound = disk.files().remove(FILE).unwrap();
    let mut expected = content(&encrypted, FILE);
    expected[DATA_BYTES..2 * DATA_BYTES].fill(0xff);
    for place in 0..=SECTOR_BYTES {
        let mut file = sound.clone();
        match place {
            SECTOR_BYTES => file.copy_within(SECTOR_BYTES..2 * SECTOR_BYTES, 2 * SECTOR_BYTES),
            _ => file[2 * SECTOR_BYTES + place] ^= 1,
        }
        disk.put(FILE, &file);
        assert_eq!(content(&encrypted, FILE), expected, "{place}");
    }
}

#[test]
fn encryption_and_a_change_of_the_key_go_on_after_a_crash_at_any_step() {
    for seed in 0..gnatsd_tiers::seeds(4, 40) {
        for operations in 0..45 {
            let disk = plain_store(seed);
            for keys in ["a", "b a"] {
                disk.plan(Fault::Kill, operations);
                let _ = unlock(&disk, keys, seed);
                disk.revive();
                if seed % 2 == 0 {
                    disk.lose_power();
                }
                unlock(&disk, keys, seed + 100).unwrap();
                disk.lose_unsynced();
                assert_encrypted(&disk, &keys[..1]);
            }
            assert!(unlock(&disk, "a", 1).is_err());
        }
    }
}

#[test]
fn store_that_does_not_open_is_not_changed() {
    let damage = |disk: &SimulatedDisk| {
        [KEY, KEY_COPY]
            .into_iter()
            .for_each(|it| disk.put(it, b"12345"))
    };
    let remove = |disk: &SimulatedDisk| {
        [KEY, KEY_COPY]
            .into_iter()
            .for_each(|it| disk.remove(it).unwrap())
    };
    let keep: &dyn Fn(&SimulatedDisk) = &|_| {};
    let cases = [
        (keep, "b c", "another key"),
        (&damage, "a", "both key files of the store are damaged"),
        (&remove, "a", "both key files are missing"),
    ];
    for (change, keys, expected) in cases {
        let disk = plain_store(1);
        unlock(&disk, "a", 1).unwrap();
        change(&disk);
        let before = disk.files();
        assert!(
            unlock(&disk, keys, 2).is_err_and(|it| it.contains(expected)),
            "{expected}"
        );
        assert!(disk.files() == before);
    }
}

#[test]
fn store_that_cannot_be_encrypted_stays_as_it_is() {
    for reason in ["the disk lacks", "journal"] {
        let disk = plain_store(1);
        match reason {
            "journal" => assert!(disk.set_unreadable(FILE, 1000..1001)),
            _ => disk.set_capacity(Some(disk.used_bytes() + 1000)),
        }
        assert!(unlock(&disk, "a", 1).is_err_and(|it| it.contains(reason)));
        assert!(disk.files() == plain_store(1).files());
    }
}

#[test]
fn full_disk_postpones_a_change_of_the_key() {
    let disk = plain_store(1);
    unlock(&disk, "a", 1).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    assert_encrypted(&disk, "b a");
    assert!(unlock(&disk, "b", 1).is_err());
}

#[test]
fn restored_plain_file_is_an_error_and_no_damage() {
    let disk = plain_store(1);
    let encrypted = unlock(&disk, "a", 1).unwrap();
    disk.put(FILE, &b"GNATSJNL".repeat(300));
    let error = encrypted.length(FILE).unwrap_err();
    assert!(error.to_string().contains("is plain"), "{error}");
}

#[test]
fn one_key_file_restores_the_other() {
    let disk = plain_store(1);
    unlock(&disk, "a", 1).unwrap();
    disk.put(KEY, b"damage");
    assert_encrypted(&disk, "a");
    disk.remove(KEY_COPY).unwrap();
    assert_encrypted(&disk, "a");
}

#[test]
fn wrong_key_for_the_files_of_nats_server_becomes_no_key_of_the_store() {
    let disk = SimulatedDisk::default();
    disk.put_directory("streams-gnatsd");
    disk.put("jetstream/A/streams/S/meta.key", &[1; 72]);
    assert!(unlock(&disk, "a", 1).is_err_and(|it| it.contains("nats-server")));
    assert_eq!(disk.files().len(), 1);
}

#[test]
fn fuzz_target_takes_random_input() {
    for seed in 0..gnatsd_tiers::seeds(200, 5000) {
        let random = &mut Random::new(seed);
        let input = (0..random.index(200)).map(|_| random.pick(&[1, 1, 2, 0xfe, 0xfe]));
        crate::fuzzing::encrypted_files(&Vec::from_iter(input));
    }
}
