//! The start of an encrypted store. A crash can interrupt each step, and the next start goes on.

use std::io::{self, ErrorKind};
use std::num::NonZeroU32;

use gnatsd_core::auth::StoreKeys;
use gnatsd_core::quote::Printable;
use gnatsd_streams::interface::{Disk, KEY_FILES, LACKS_KEY, STORE_DIRECTORY};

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

/// Number of failed reads after which a key file counts as damaged.
const READ_ATTEMPTS: usize = 3;

/// How a store is opened.
pub(crate) struct Terms {
    pub(crate) keys: StoreKeys,
    pub(crate) random: Randomness,
    pub(crate) rounds: NonZeroU32,
    /// Whether the store gets the present key. Otherwise nothing is written.
    pub(crate) may_change: bool,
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

/// Fails if [`encrypt_all`] would. After its first step, the store no longer opens without a key.
fn check_plain_store(disk: &dyn Disk) -> io::Result<()> {
    let (mut growth, mut largest) = (0, 0);
    let mut piece = Vec::new();
    for path in find_files(disk, STORE_DIRECTORY, &mut Vec::new())? {
        let length = disk.length(&path).map_err(about(&path))?;
        piece.resize(PIECE_BYTES.min(length as usize), 0);
        for offset in (0..length).step_by(PIECE_BYTES) {
            disk.read(&path, offset, &mut piece).map_err(about(&path))?;
        }
        growth += files::stored_length(length) - length;
        largest = largest.max(length);
    }
    // Each file exists twice for a moment.
    match (growth + largest).saturating_sub(disk.free_bytes()?) {
        0 => Ok(()),
        lack => Err(io::Error::other(format!("the disk lacks {lack} bytes"))),
    }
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

impl Terms {
    /// Opens a key file. Also returns whether it has the present key and cipher.
    fn read_key_file(
        &self,
        disk: &dyn Disk,
        path: &str,
    ) -> io::Result<Option<Result<(Secrets, bool), Refusal>>> {
        let read = |length: u64| {
            let mut file = vec![0; length.min(KEY_FILE_BYTES_MAX) as usize];
            disk.read(path, 0, &mut file).map(|_| file)
        };
        let mut file = disk.length(path).and_then(read);
        for _ in 1..READ_ATTEMPTS {
            if file
                .as_ref()
                .is_err_and(|it| it.kind() != ErrorKind::NotFound)
            {
                disk.pause_after_read_error();
                file = disk.length(path).and_then(read);
            }
        }
        let file = match file {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == ErrorKind::InvalidData => Vec::new(),
            file => file.map_err(about(path))?,
        };
        let StoreKeys {
            key,
            previous,
            cipher,
        } = &self.keys;
        Ok(Some(match (Secrets::open(&file, key, *cipher), previous) {
            (Err(Refusal::WrongKey), Some(key)) => {
                Secrets::open(&file, key, *cipher).map(|it| (it.0, false))
            }
            (result, _) => result,
        }))
    }

    /// Returns the secrets of the store if it has any, and whether both files are up to date.
    fn read_secrets(&self, disk: &dyn Disk) -> io::Result<Option<(Secrets, bool)>> {
        let [first, second] = key_paths().map(|it| self.read_key_file(disk, &it));
        let found = [first?, second?];
        let is_current = matches!(&found, [Some(Ok(a)), Some(Ok(b))] if a.1 && a == b);
        let (opened, refused): (Vec<_>, Vec<_>) =
            found.into_iter().flatten().partition(Result::is_ok);
        let secrets = opened
            .into_iter()
            .flatten()
            .map(|it| it.0)
            .max_by_key(|it| it.is_complete);
        let text = match (secrets, refused.into_iter().filter_map(Result::err).max()) {
            (_, Some(Refusal::LaterVersion)) => "the key file of the store is from a newer server",
            (Some(secrets), _) => return Ok(Some((secrets, is_current))),
            (None, None) => return Ok(None),
            (None, Some(Refusal::WrongKey)) => {
                let text = "the store is encrypted with another key than key and prev_key";
                return Err(io::Error::new(LACKS_KEY, text));
            }
            (None, Some(Refusal::Damaged)) => {
                "both key files of the store are damaged or unreadable"
            }
        };
        Err(io::Error::other(text))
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

    /// Returns the secrets for a store without a key file.
    fn new_secrets(&self, disk: &dyn Disk, go: &GoFiles) -> io::Result<Secrets> {
        for path in find_files(disk, STORE_DIRECTORY, &mut Vec::new())? {
            if files::has_head(disk, &path).map_err(about(&path))? {
                return Err(io::Error::other(
                    "the store is encrypted, but both key files are missing",
                ));
            }
        }
        Ok(Secrets::new(go.working_keys(disk)?, &self.random))
    }

    /// Gives the store the present key, and encrypts what is still plain.
    fn complete(
        &self,
        disk: &dyn Disk,
        own: &Files,
        secrets: &mut Secrets,
        is_current: bool,
    ) -> io::Result<()> {
        let written = match is_current {
            // A killed server may have renamed the files without this sync.
            true => (disk.sync_directory(STORE_DIRECTORY)).map_err(about(STORE_DIRECTORY)),
            false => self.write_secrets(disk, secrets),
        };
        match written {
            // Only a running server can make room.
            Err(error) if error.kind() == ErrorKind::StorageFull && secrets.is_complete => {
                log::error!("The key files are not up to date, so keep any prev_key: {error}");
                return Ok(());
            }
            written => written?,
        }
        if !secrets.is_complete {
            encrypt_all(disk, own).map_err(|error| {
                io::Error::other(format!("the store cannot be encrypted: {error}"))
            })?;
            secrets.is_complete = true;
            self.write_secrets(disk, secrets)?;
        }
        log::info!(
            "JetStream encrypts its store with {}",
            self.keys.cipher.name()
        );
        if self.keys.previous.is_some() {
            log::info!("The store has its new key, and no longer needs prev_key");
        }
        Ok(())
    }

    pub(crate) fn unlock(&self, disk: &dyn Disk) -> io::Result<Unlocked> {
        let mut go = GoFiles::new(&self.keys);
        let (mut secrets, is_current) = match self.read_secrets(disk)? {
            Some(found) => found,
            // A mistyped key must not become that of the store, so this comes before any write.
            None if self.may_change => {
                let secrets = self.new_secrets(disk, &go)?;
                check_plain_store(disk).map_err(|error| {
                    io::Error::other(format!(
                        "the store cannot be encrypted, and still opens without a key: {error}"
                    ))
                })?;
                (secrets, false)
            }
            None => {
                return self
                    .new_secrets(disk, &go)
                    .map(|_| Unlocked { own: None, go });
            }
        };
        go.add_keys(&secrets.go_keys);
        let own = Files::new(Sessions::new(
            &*secrets.data_key,
            self.keys.cipher,
            self.random.clone(),
        ));
        if !self.may_change && !secrets.is_complete {
            return Err(io::Error::other(
                "the encryption of the store is unfinished, so start the server first",
            ));
        } else if self.may_change {
            self.complete(disk, &own, &mut secrets, is_current)?;
        }
        Ok(Unlocked { own: Some(own), go })
    }
}
