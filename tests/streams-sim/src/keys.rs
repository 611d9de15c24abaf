//! The keys of the servers in a history.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use gnatsd_core::auth::{Cipher, StoreKeys};
use gnatsd_encryption::EncryptedDisk;
use gnatsd_streams::interface::{Disk, KEY_FILES, STORE_DIRECTORY};
use gnatsd_streams::simulated::{Random, SimulatedDisk};

/// The first seed whose history has encrypted stores.
pub const FIRST_SEED_WITH_KEY: u64 = 1_000_000_000;

/// Start of an encrypted file.
const HEAD: &[u8] = b"GNATSENC";

/// Bytes of a file in one encrypted sector.
const DATA_BYTES: usize = 478;

thread_local! {
    /// How many of 100 starts on a plain store get a key, in the history of this thread.
    static PERCENT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Lets the servers of this thread follow the history of a seed. Half of the histories with keys
/// begin with plain stores.
pub(crate) fn begin(seed: u64) {
    PERCENT.set(match seed {
        ..FIRST_SEED_WITH_KEY => None,
        _ if seed.is_multiple_of(2) => Some(100),
        _ => Some(30),
    });
}

/// Returns whether the servers of this thread may have keys.
pub(crate) fn are_used() -> bool {
    PERCENT.get().is_some()
}

/// Runs `work` without encrypting a further plain store, so that its files can be put back.
pub(crate) fn without_new_keys(work: impl FnOnce()) {
    let before = PERCENT.replace(PERCENT.get().map(|_| 0));
    work();
    PERCENT.set(before);
}

/// Returns the disk that a new process sees. Each start picks one of two keys, and a cipher.
pub(crate) fn view(disk: &Arc<SimulatedDisk>, seed: u64) -> Arc<dyn Disk> {
    let mut random = Random::new(seed);
    let has_key = || {
        KEY_FILES
            .iter()
            .any(|it| disk.length(&format!("{STORE_DIRECTORY}/{it}")).is_ok())
    };
    // A bad block stops the encryption of a plain store until the operator removes its file.
    let is_readable = || {
        let copy = SimulatedDisk::clone(disk);
        copy.files()
            .iter_mut()
            .all(|(path, file)| copy.read(path, 0, file).is_ok())
    };
    if !are_used() || !(has_key() || (random.chance(PERCENT.get().unwrap_or(0)) && is_readable())) {
        return disk.clone();
    }
    let [key, previous] = random.pick(&[["a", "b"], ["b", "a"]]);
    let keys = StoreKeys {
        key: key.into(),
        previous: Some(previous.into()),
        cipher: random.pick(&[Cipher::Aes, Cipher::ChaCha]),
    };
    Arc::new(EncryptedDisk::simulated(
        disk.clone(),
        keys,
        random.number(),
    ))
}

/// Panics if a store that has always had a key shows a text that each stream and request contains.
pub(crate) fn check_nothing_is_plain(disk: &SimulatedDisk) {
    for (path, file) in disk
        .files()
        .into_iter()
        .filter(|_| PERCENT.get() == Some(100))
    {
        let is_ours = path.starts_with(STORE_DIRECTORY);
        let texts = ["GNATSSEG", "GNATSIDX", "GNATSJNL", "GNATSLOG", "subjects"];
        let is_plain = texts
            .iter()
            .any(|it| file.windows(it.len()).any(|part| part == it.as_bytes()));
        assert!(!(is_ours && is_plain), "{path} is plain");
    }
}

/// Returns the most messages that one changed byte can cost.
pub(crate) fn messages_per_byte() -> usize {
    // The shortest record has 30 bytes, and two more can reach into a sector.
    if are_used() { DATA_BYTES / 30 + 2 } else { 1 }
}

/// Returns all files as the streams see them.
pub(crate) fn plain_files(disk: &SimulatedDisk) -> BTreeMap<String, Vec<u8>> {
    let mut files = disk.files();
    if files.values().any(|it| it.starts_with(HEAD)) {
        let copy = SimulatedDisk::default();
        files.iter().for_each(|(path, file)| copy.put(path, file));
        let view = view(&Arc::new(copy), 0);
        view.unlock().expect("one of both keys");
        for (path, file) in &mut files {
            // The start has removed what an interrupted one has left.
            let length = view.read(path, 0, file).unwrap_or(0);
            file.truncate(length);
        }
    }
    files
}

/// Returns the bytes of a file that are lost with a `range` of the disk's `file`.
pub(crate) fn plain_range(file: &[u8], range: &Range<usize>) -> Range<usize> {
    if !file.starts_with(HEAD) {
        return range.clone();
    }
    let [start, end] = [range.start / 512, range.end.div_ceil(512)];
    start.saturating_sub(1) * DATA_BYTES..end.saturating_sub(1) * DATA_BYTES
}
