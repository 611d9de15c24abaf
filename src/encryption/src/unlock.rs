//! The start of an encrypted store. A crash can interrupt each step, and the next start goes on.

use std::io::{self, ErrorKind};
use std::num::NonZeroU32;

use gnatsd_core::auth::StoreKeys;
use gnatsd_core::quote::Printable;
use gnatsd_streams::interface::{Disk, KEY_FILES, LACKS_KEY, STORE_DIRECTORY};

use crate::changes;
use crate::files::{self, Files};
use crate::go_files::GoFiles;
use crate::key_file::{Refusal, Secrets};
use crate::sector::{DATA_BYTES, Randomness, Sessions};

/// Ending of a file that is about to replace another one.
const NEW: &str = ".encrypting";

/// Bytes of a plain file that are encrypted at once.
const PIECE_BYTES: usize = 2048 * DATA_BYTES;

/// Most bytes of a key file.
const KEY_FILE_BYTES_MAX: u64 = 16 << 20;

/// Number of failed reads after which a start goes on without a key file.
const READ_ATTEMPTS: usize = 3;

/// How a store is opened.
pub(crate) struct Terms {
    pub(crate) keys: StoreKeys,
    pub(crate) random: Randomness,
    pub(crate) rounds: NonZeroU32,
    /// Whether the store gets the present key. Otherwise nothing is written.
    pub(crate) may_change: bool,
}

/// The content of one key file, or of both.
#[derive(PartialEq)]
struct Opened {
    secrets: Secrets,
    /// Whether only `prev_key` opens the secrets.
    has_former_key: bool,
    /// Whether a start can leave the files as they are.
    is_current: bool,
}

/// The files of a store that is unlocked.
pub(crate) struct Unlocked {
    /// `None` if our files are plain, and may not be changed.
    pub(crate) own: Option<Files>,
    pub(crate) go: GoFiles,
}

/// Returns whether a path below our directory is one of an encrypted file.
///
/// The others have no data of clients. A server writes the reserve even without its key, and an
/// operator the request for a rescue.
pub(crate) fn is_encrypted(path: &str) -> bool {
    let name = path
        .strip_prefix(STORE_DIRECTORY)
        .and_then(|it| it.strip_prefix('/'));
    let is_plain = |name: &str| {
        ["reserve", "rescue-request", "key"]
            .iter()
            .any(|it| name.starts_with(it))
    };
    name.is_some_and(|it| it.contains('/') || !is_plain(it))
}

fn about(path: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        io::Error::new(
            error.kind(),
            format!("{}: {error}", Printable(path.as_bytes())),
        )
    }
}

/// Returns the files below a directory that belong encrypted, and adds the `directories`.
fn find_files(
    disk: &dyn Disk,
    directory: &str,
    directories: &mut Vec<String>,
) -> io::Result<Vec<String>> {
    let mut names = disk.list(directory).map_err(about(directory))?;
    names.sort();
    directories.push(directory.to_owned());
    let mut files = Vec::new();
    for name in names.iter().filter(|it| *it != "lost+found") {
        let path = format!("{directory}/{name}");
        if disk.length(&path).is_err() {
            files.extend(find_files(disk, &path, directories)?);
        } else if is_encrypted(&path) {
            files.push(path);
        }
    }
    Ok(files)
}

/// Lets `write` fill a new file, which then replaces the one at `path`.
fn replace(
    disk: &dyn Disk,
    path: &str,
    write: impl FnOnce(&str) -> io::Result<()>,
) -> io::Result<()> {
    let new = format!("{path}{NEW}");
    let result = write(&new)
        .and_then(|()| disk.sync(&new))
        .and_then(|()| disk.rename(&new, path));
    result
        .inspect_err(|_| drop(disk.remove(&new)))
        .map_err(about(path))
}

/// Checks a store without key files.
fn check_no_file_is_encrypted(disk: &dyn Disk) -> io::Result<()> {
    for path in find_files(disk, STORE_DIRECTORY, &mut Vec::new())? {
        if files::has_head(disk, &path).map_err(about(&path))? {
            return Err(io::Error::other(
                "the store is encrypted, but both key files are missing",
            ));
        }
    }
    Ok(())
}

/// Fails if [`encrypt_all`] would. After its first step, the store no longer opens without a key.
fn check_plain_store(disk: &dyn Disk) -> io::Result<()> {
    let (mut growth, mut largest) = (0, 0);
    let mut lengths = Vec::new();
    for path in find_files(disk, STORE_DIRECTORY, &mut Vec::new())? {
        let length = disk.length(&path).map_err(about(&path))?;
        growth += files::stored_length(length) - length;
        largest = largest.max(length);
        lengths.push((path, length));
    }
    // Each file exists twice for a moment.
    if let lack @ 1.. = (growth + largest).saturating_sub(disk.free_bytes()?) {
        return Err(io::Error::other(format!("the disk lacks {lack} bytes")));
    }
    let mut piece = Vec::new();
    for (path, length) in lengths {
        piece.resize(PIECE_BYTES.min(length as usize), 0);
        for offset in (0..length).step_by(PIECE_BYTES) {
            disk.read(&path, offset, &mut piece).map_err(about(&path))?;
        }
    }
    Ok(())
}

/// Encrypts all files that are still plain.
fn encrypt_all(disk: &dyn Disk, own: &Files) -> io::Result<()> {
    let mut directories = Vec::new();
    let (rests, paths): (Vec<_>, Vec<_>) = find_files(disk, STORE_DIRECTORY, &mut directories)?
        .into_iter()
        .partition(|it| it.ends_with(NEW));
    rests
        .iter()
        .try_for_each(|it| disk.remove(it).map_err(about(it)))?;
    if !paths.is_empty() {
        log::info!(
            "JetStream encrypts the {} file(s) of its store",
            paths.len()
        );
    }
    for path in &paths {
        if files::has_head(disk, path).map_err(about(path))? {
            continue;
        }
        replace(disk, path, |new| {
            files::create(disk, new)?;
            let length = disk.length(path)?;
            let mut piece = vec![0; PIECE_BYTES.min(length as usize)];
            for offset in (0..length).step_by(PIECE_BYTES) {
                let count = disk.read(path, offset, &mut piece)?;
                own.write(disk, new, offset, &piece[..count], false)?;
            }
            Ok(())
        })?;
    }
    // A power failure must not bring a plain file back.
    directories
        .iter()
        .try_for_each(|it| disk.sync_directory(it).map_err(about(it)))
}

fn key_paths() -> [String; 2] {
    KEY_FILES.map(|it| format!("{STORE_DIRECTORY}/{it}"))
}

/// Returns the bytes of a key file, if that exists.
fn read_key_file(disk: &dyn Disk, path: &str) -> io::Result<Option<Vec<u8>>> {
    let read = || match disk.length(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        length => {
            let mut file = vec![0; length?.min(KEY_FILE_BYTES_MAX) as usize];
            disk.read(path, 0, &mut file).map(|_| Some(file))
        }
    };
    let mut file = read();
    for _ in 1..READ_ATTEMPTS {
        if file.is_err() {
            disk.pause_after_read_error();
            file = read();
        }
    }
    file.map_err(about(path))
}

impl Terms {
    fn open_key_file(&self, file: &[u8]) -> Result<Opened, Refusal> {
        let open = |key, has_former_key: bool| {
            let (secrets, has_cipher) = Secrets::open(file, key, self.keys.cipher)?;
            Ok(Opened {
                secrets,
                has_former_key,
                is_current: has_cipher && !has_former_key,
            })
        };
        match (open(&self.keys.key, false), &self.keys.previous) {
            (Err(Refusal::WrongKey), Some(key)) => open(key, true),
            (result, _) => result,
        }
    }

    /// Returns the secrets of the store, if it has key files. One of the two is enough, because a
    /// data key is used only after both have it.
    fn read_secrets(&self, disk: &dyn Disk) -> io::Result<Option<Opened>> {
        let (mut opened, mut refusal, mut bad_block) = (Vec::new(), None, None);
        for path in key_paths() {
            match read_key_file(disk, &path).map(|it| Some(self.open_key_file(&it?))) {
                Ok(None) => {}
                Ok(Some(Ok(file))) => opened.push(file),
                Ok(Some(Err(reason))) => refusal = refusal.max(Some(reason)),
                Err(error) if error.kind() == ErrorKind::InvalidData => bad_block = Some(error),
                Err(error) => return Err(error),
            }
        }
        let are_equal = matches!(&opened[..], [first, second] if first == second);
        let progress = |it: &Opened| (it.secrets.changes(), it.secrets.is_complete);
        // Of two files with the same progress, the first one was written last.
        let newest = opened.into_iter().rev().max_by_key(progress);
        let lacks_key = |text| io::Error::new(LACKS_KEY, text);
        let changes = changes::read(disk).map_err(about(STORE_DIRECTORY))?;
        Err(match (newest, bad_block, refusal) {
            (.., Some(Refusal::LaterVersion)) => {
                io::Error::other("the key file of the store is from a newer server")
            }
            (Some(mut newest), ..) if newest.secrets.changes() >= changes => {
                newest.is_current &= are_equal;
                return Ok(Some(newest));
            }
            (_, Some(error), _) => error,
            (.., Some(Refusal::WrongKey)) => {
                lacks_key("the store is encrypted with another key than key and prev_key")
            }
            (Some(_), ..) => lacks_key(
                "the key files are from before the last change of the key, so put the newest ones \
                 back",
            ),
            (.., Some(Refusal::Damaged)) => {
                io::Error::other("both key files of the store are damaged")
            }
            (None, None, None) => return Ok(None),
        })
    }

    /// Writes both key files, one after the other.
    fn write_secrets(&self, disk: &dyn Disk, secrets: &Secrets) -> io::Result<()> {
        let file = secrets.seal(&self.keys.key, self.keys.cipher, self.rounds, &self.random);
        for path in key_paths() {
            replace(disk, &path, |new| {
                disk.create(new).and_then(|()| disk.write(new, 0, &file))
            })?;
            disk.sync_directory(STORE_DIRECTORY)
                .map_err(about(STORE_DIRECTORY))?;
        }
        Ok(())
    }

    /// Makes both key files and the mark durable. On a full disk, this uses the reserve.
    fn commit(&self, disk: &dyn Disk, secrets: &Secrets, is_current: bool) -> io::Result<()> {
        gnatsd_streams::with_spare_room(disk, || {
            match is_current {
                // A killed server may have renamed the files without this sync.
                true => (disk.sync_directory(STORE_DIRECTORY)).map_err(about(STORE_DIRECTORY))?,
                false => self.write_secrets(disk, secrets)?,
            }
            changes::write(disk, secrets.changes()).map_err(about(STORE_DIRECTORY))
        })
    }

    fn files(&self, secrets: &Secrets) -> Files {
        let random = self.random.clone();
        Files::new(Sessions::new(&secrets.data_keys, self.keys.cipher, random))
    }

    /// Gives the store the present key, and encrypts what is still plain.
    fn complete(&self, disk: &dyn Disk, opened: Opened) -> io::Result<Files> {
        let mut secrets = opened.secrets;
        if opened.has_former_key {
            secrets.add_data_key(&self.random);
        }
        match self.commit(disk, &secrets, opened.is_current) {
            // Only a running server can make room.
            Err(error) if error.kind() == ErrorKind::StorageFull && secrets.is_complete => {
                log::error!(
                    "The key files are not up to date, so a change of the key is not in effect. \
                     Keep any prev_key, make room, and restart: {error}"
                );
                // A key file may lack the data keys that the mark does not count. The last one
                // that it counts moves to the end, and is thus used for writing.
                let counted = changes::read(disk)?.min(secrets.changes());
                secrets.data_keys[counted..].rotate_left(1);
                return Ok(self.files(&secrets));
            }
            written => written?,
        }
        let own = self.files(&secrets);
        if !secrets.is_complete {
            encrypt_all(disk, &own).map_err(|error| {
                io::Error::other(format!("the store cannot be encrypted: {error}"))
            })?;
            secrets.is_complete = true;
            self.write_secrets(disk, &secrets)?;
        }
        log::info!(
            "JetStream encrypts its store with {}",
            self.keys.cipher.name()
        );
        if self.keys.previous.is_some() {
            log::info!("The store has its new key, and no longer needs prev_key");
        }
        Ok(own)
    }

    /// Creates the first secrets of a store that has no key files. They are not yet on disk.
    fn begin(&self, disk: &dyn Disk) -> io::Result<Opened> {
        check_plain_store(disk).map_err(|error| {
            io::Error::other(format!(
                "the store cannot be encrypted, and still opens without a key: {error}"
            ))
        })?;
        // An emptied store can have kept its mark.
        changes::write(disk, 0).map_err(about(STORE_DIRECTORY))?;
        Ok(Opened {
            secrets: Secrets::new(&self.random),
            has_former_key: false,
            is_current: false,
        })
    }

    pub(crate) fn unlock(&self, disk: &dyn Disk) -> io::Result<Unlocked> {
        let mut go = GoFiles::new(&self.keys);
        let mut opened = match self.read_secrets(disk)? {
            Some(opened) => opened,
            None => {
                check_no_file_is_encrypted(disk)?;
                // A mistyped key must not become that of the store, so this comes before any write.
                go.check_keys(disk)?;
                if !self.may_change {
                    return Ok(Unlocked { own: None, go });
                }
                self.begin(disk)?
            }
        };
        let go_keys = &mut opened.secrets.go_keys;
        for key in go.used_keys(disk, go_keys) {
            go_keys.push(key);
            opened.is_current = false;
        }
        go.add_keys(go_keys);
        let own = match (self.may_change, opened.secrets.is_complete) {
            (true, _) => self.complete(disk, opened)?,
            (false, true) => self.files(&opened.secrets),
            (false, false) => {
                return Err(io::Error::other(
                    "the encryption of the store is unfinished, so start the server first",
                ));
            }
        };
        Ok(Unlocked { own: Some(own), go })
    }
}
