//! An encrypted disk behaves like a plain one, and its keys survive crashes.

use std::collections::BTreeSet;

use gnatsd_core::auth::{Cipher, StoreKeys};
use gnatsd_streams::interface::Disk;
use gnatsd_streams::simulated::{Fault, Random, SimulatedDisk};

use crate::EncryptedDisk;
use crate::fuzzing::go_key_file;
use crate::sector::{DATA_BYTES, SECTOR_BYTES};

const FILE: &str = "streams-gnatsd/A.S.1/journal";
const KEY: &str = "streams-gnatsd/key";
const KEY_COPY: &str = "streams-gnatsd/key-copy";
const MARK: &str = "streams-gnatsd/key-changes-";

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
    let names = Vec::from_iter(disk.files().into_keys().filter(|it| !it.contains(MARK)));
    assert_eq!(names.len(), 5, "{names:?}");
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

/// Appends a text to [`FILE`] durably, and returns its offset.
fn append(disk: &Encrypted, text: &[u8]) -> usize {
    let end = disk.length(FILE).unwrap();
    disk.write(FILE, end, text).and(disk.sync(FILE)).unwrap();
    end as usize
}

/// Returns whether a `key` and the key files of an `old` copy show a text in the present files.
fn shows(old: &SimulatedDisk, key: &str, present: &SimulatedDisk, text: &[u8]) -> bool {
    let stolen = old.clone();
    stolen.put(FILE, &present.files()[FILE]);
    let file = unlock(&stolen, key, 77).map(|it| content(&it, FILE));
    file.is_ok_and(|it| it.windows(text.len()).any(|it| it == text))
}

#[test]
fn former_keys_open_nothing_that_is_written_later_and_no_file_is_rewritten() {
    let disk = plain_store(1);
    let mut expected = disk.files().remove(FILE).unwrap();
    let mut copies: Vec<(SimulatedDisk, &str)> = Vec::new();
    for (seed, keys) in (1..).zip(["a", "b a", "c b", "d c"]) {
        let before = disk.files().remove(FILE).unwrap();
        let encrypted = unlock(&disk, keys, seed).unwrap();
        assert!(seed == 1 || disk.files()[FILE] == before);
        let text = format!("written with {keys}").into_bytes();
        append(&encrypted, &text);
        assert!(shows(&disk, &keys[..1], &disk, &text));
        assert!(
            !copies
                .iter()
                .any(|(old, key)| shows(old, key, &disk, &text))
        );
        copies.push((disk.clone(), &keys[..1]));
        expected.extend(text);
    }
    let before = disk.files();
    assert_eq!(content(&unlock(&disk, "d c", 6).unwrap(), FILE), expected);
    assert!(disk.files() == before, "prev_key alone changes nothing");
}

/// After the fault, the operator goes on, goes back, or takes a third key.
#[test]
fn interrupted_change_leaves_a_store_that_opens_and_still_shuts_the_former_key_out() {
    let faults = [Fault::Kill, Fault::Write, Fault::Sync];
    for seed in 0..gnatsd_tiers::seeds(6, 60) {
        for (operations, next) in (0..20).flat_map(|it| ["b a", "a b", "c a"].map(|to| (it, to))) {
            let disk = plain_store(seed);
            unlock(&disk, "a", seed).unwrap();
            let old = disk.clone();
            disk.plan(faults[seed as usize % 3], operations);
            let first = unlock(&disk, "b a", seed + 100);
            disk.revive();
            let end = first.map(|it| append(&it, b"first"));
            if seed % 2 == 0 {
                disk.lose_power();
            }
            let second = unlock(&disk, next, seed + 200)
                .or_else(|error| unlock(&disk, "c b", seed + 300).or(Err(error)));
            append(&second.unwrap(), b"second");
            disk.lose_unsynced();
            // Either key file is enough.
            disk.remove([KEY, KEY_COPY][operations as usize % 2])
                .unwrap();
            let file = content(&unlock(&disk, &next[..1], seed + 400).unwrap(), FILE);
            assert!(file.starts_with(b"secret") && file.ends_with(b"second"));
            assert!(end.is_err() || file[end.unwrap()..].starts_with(b"first"));
            assert!(!shows(&old, "a", &disk, b"first"));
            assert!(next == "a b" || !shows(&old, "a", &disk, b"second"));
        }
    }
}

#[test]
fn key_files_from_before_a_change_are_refused_and_change_nothing() {
    for restored in [&[KEY][..], &[KEY_COPY], &[KEY, KEY_COPY]] {
        let disk = plain_store(1);
        unlock(&disk, "a", 1).unwrap();
        let old = disk.files();
        append(&unlock(&disk, "b a", 2).unwrap(), b"later");
        restored.iter().for_each(|it| disk.put(it, &old[*it]));
        let before = disk.files();
        assert!(unlock(&disk, "a", 3).is_err() && disk.files() == before);
        match unlock(&disk, "b a", 4) {
            Ok(encrypted) => assert!(content(&encrypted, FILE).ends_with(b"later")),
            Err(text) => assert!(restored.len() == 2 && text.contains("from before")),
        }
    }
}

#[test]
fn emptied_store_forgets_its_changes() {
    let disk = SimulatedDisk::default();
    disk.put(&format!("{MARK}3"), b"");
    assert!(unlock(&disk, "a", 1).is_ok() && unlock(&disk, "a", 2).is_ok());
}

#[test]
fn unreadable_key_files_are_no_damage_and_open_at_the_next_attempt() {
    let disk = plain_store(1);
    unlock(&disk, "a", 1).unwrap();
    let keys = StoreKeys {
        key: "a".into(),
        ..StoreKeys::default()
    };
    let encrypted = EncryptedDisk::simulated(&disk, keys, 2);
    disk.set_away(true);
    let error = encrypted.unlock().unwrap_err().to_string();
    assert!(error.contains("input/output error"), "{error}");
    disk.set_away(false);
    encrypted.unlock().and(encrypted.unlock()).unwrap();
    assert!(content(&encrypted, FILE).starts_with(b"secret"));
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
fn full_disk_changes_the_key_with_the_reserve_or_postpones_that() {
    for has_reserve in [false, true] {
        let disk = plain_store(1);
        unlock(&disk, "a", 1).unwrap();
        if has_reserve {
            disk.put("streams-gnatsd/reserve-7", &[0; 16 << 10]);
        }
        let old = disk.clone();
        disk.set_capacity(Some(disk.used_bytes()));
        let encrypted = unlock(&disk, "b a", 2).unwrap();
        disk.set_capacity(None);
        append(&encrypted, b"later");
        assert_eq!(shows(&old, "a", &disk, b"later"), !has_reserve);
        assert_eq!(unlock(&disk, "b", 3).is_ok(), has_reserve);
        assert!(content(&unlock(&disk, "b a", 4).unwrap(), FILE).ends_with(b"later"));
    }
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
fn each_key_that_has_opened_files_of_nats_server_can_be_dropped() {
    let disk = plain_store(1);
    for (name, key) in [("OLD", "x"), ("NEW", "a")] {
        let file = go_key_file(key, &format!("A{name}"), &[1; 32]).unwrap();
        disk.put(&format!("jetstream/A/streams/{name}/meta.key"), &file);
        disk.put(&format!("jetstream/A/streams/{name}/meta.inf"), b"sealed");
    }
    let opens = |keys, name| {
        let path = format!("jetstream/A/streams/{name}/meta.inf");
        unlock(&disk, keys, 1).unwrap().length(&path).is_ok()
    };
    assert!(opens("a", "NEW") && !opens("a", "OLD"));
    for keys in ["a x", "a", "b a", "b"] {
        assert!(opens(keys, "NEW") && opens(keys, "OLD"), "{keys}");
    }
}

#[test]
fn each_plain_block_or_configuration_of_nats_server_is_exposed() {
    for (path, is_exposed) in [
        ("A/streams/T/meta.inf", true),
        ("A/streams/S/msgs/2.blk", true),
        ("A/streams/S/obs/C/meta.inf", true),
        ("A/streams/.T/msgs/1.blk", true),
        ("$SYS/_js_/S-R3F-1/msgs/1.blk", true),
        ("A/streams/S/msgs/1.blk", false),
        ("$G/streams-gnatsd/A.S.1/1.blk", false),
    ] {
        let disk = plain_store(1);
        let encrypted = unlock(&disk, "a", 1).unwrap();
        let path = format!("jetstream/{path}");
        disk.put(&path, b"content");
        for name in ["meta.inf", "meta.key", "msgs/1.key"] {
            disk.put(&format!("jetstream/A/streams/S/{name}"), b"content");
        }
        let found = encrypted.find_exposed_file().unwrap();
        assert_eq!(found, is_exposed.then_some(path));
    }
}

#[test]
fn fuzz_target_takes_its_seeds() {
    let seeds = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fuzz/seeds");
    for entry in std::fs::read_dir(format!("{seeds}/encrypted_files")).unwrap() {
        crate::fuzzing::encrypted_files(&std::fs::read(entry.unwrap().path()).unwrap());
    }
}

#[test]
fn fuzz_target_takes_random_input() {
    for seed in 0..gnatsd_tiers::seeds(200, 5000) {
        let random = &mut Random::new(seed);
        let input = (0..random.index(200)).map(|_| random.pick(&[1, 1, 2, 0xfe, 0xfe]));
        crate::fuzzing::encrypted_files(&Vec::from_iter(input));
    }
}
