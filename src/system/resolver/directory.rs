//! The files of the resolver `full`, which nats-server can use, too: `<account>.jwt`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::mem::discriminant;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use gnatsd_access::auth::jwt::TOKEN_BYTES_MAX;
use gnatsd_host::text::error_text;
use gnatsd_logins::resolver::{self, DiskJob, DiskResult, Key, State, is_account_key};
use rustix::fs::OFlags;

/// Stands for all deletions. The time of a deletion is the modification time of its file.
const DELETED: State = State::Deleted(0);

/// A directory of JWTs. All errors are messages that name the path.
#[derive(Debug)]
pub(super) struct Directory(PathBuf);

fn failure(verb: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {verb} {path:?}: {}", error_text(error))
}

/// Turns the error for a missing file into `None`.
fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

impl Directory {
    /// Creates the directory if it is missing.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        let absolute = std::path::absolute(path).map_err(|it| failure("find", path, &it))?;
        let missing = absolute.ancestors().take_while(|it| !it.exists()).count();
        fs::create_dir_all(path).map_err(|it| failure("create", path, &it))?;
        absolute
            .ancestors()
            .skip(1)
            .take(missing)
            .try_for_each(sync)?;
        Ok(Directory(absolute))
    }

    /// Carries out a job. This can block for any time.
    pub(super) fn run(&self, job: DiskJob) -> DiskResult {
        let written = Vec::from_iter(
            job.writes
                .iter()
                .map(|(account, file)| (account, self.write(account, file.as_ref()))),
        );
        let synced = written.first().map_or(Ok(()), |_| sync(&self.0));
        let failures = written.into_iter().filter_map(|(account, result)| {
            Some((account.clone(), result.and(synced.clone()).err()?))
        });
        let (mut accounts, mut files) = (BTreeSet::from_iter(job.reads), Vec::new());
        match job.reads_all.then(|| self.list()) {
            Some(Ok(listed)) => accounts.extend(listed),
            Some(Err(reason)) => {
                // Without their directory, all files would look removed.
                files.extend(accounts.pop_first().map(|it| (it, Err(reason))));
                accounts.clear();
            }
            None => {}
        }
        files.extend(
            accounts
                .into_iter()
                .map(|it| (it.clone(), self.read_latest(&it))),
        );
        DiskResult {
            failures: failures.collect(),
            files,
        }
    }

    fn path(&self, account: &str, state: State) -> Result<PathBuf, String> {
        let ending = match state {
            _ if !is_account_key(account) => return Err("has a name that is no public key".into()),
            State::Current => "jwt",
            State::Expired => "jwt.expired",
            State::Deleted(_) => "jwt.deleted",
        };
        Ok(self.0.join(format!("{account}.{ending}")))
    }

    /// Returns the accounts that have a file.
    pub(super) fn list(&self) -> Result<Vec<Key>, String> {
        let entries = fs::read_dir(&self.0).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(|it| failure("list", &self.0, &it))?;
        let names = entries
            .iter()
            .filter_map(|it| Some(Key::from(it.file_name().to_str()?.split_once(".jwt")?.0)));
        Ok(names.filter(|name| is_account_key(name)).collect())
    }

    /// Returns the current JWT of an account, or else the youngest one that was set aside.
    fn read_latest(&self, account: &str) -> Result<Option<resolver::File>, String> {
        if let Some(current) = self.read(account, State::Current)? {
            return Ok(Some(current));
        }
        let others = [
            self.read(account, State::Expired)?,
            self.read(account, DELETED)?,
        ];
        Ok(others
            .into_iter()
            .flatten()
            .max_by_key(resolver::File::issued_at))
    }

    /// Reads a file, if it exists. It is cut if no JWT is that long.
    fn read(&self, account: &str, state: State) -> Result<Option<resolver::File>, String> {
        let path = self.path(account, state)?;
        // Opening a pipe would otherwise wait for a writer.
        let flags = OFlags::NONBLOCK.bits().cast_signed();
        let mut bytes = Vec::with_capacity(4096);
        let file = File::options().read(true).custom_flags(flags).open(&path);
        let read = file.and_then(|it| it.take(TOKEN_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        let read = if_present(read).map_err(|it| failure("read", &path, &it))?;
        let state = match state {
            State::Deleted(_) => State::Deleted(path.metadata().map_or(0, |it| it.mtime())),
            other => other,
        };
        Ok(read.map(|_| resolver::File {
            state,
            jwt: String::from_utf8_lossy(bytes.trim_ascii()).into(),
        }))
    }

    /// Makes `file` the only one of an account. Until the next sync, a crash can undo that.
    fn write(&self, account: &str, file: Option<&resolver::File>) -> Result<(), String> {
        if let Some(file) = file {
            let (current, path) = (
                self.path(account, State::Current)?,
                self.path(account, file.state)?,
            );
            let is_stored = || {
                self.read(account, State::Current)
                    .is_ok_and(|it| it.is_some_and(|it| it.jwt == file.jwt))
            };
            let result = match file.state != State::Current && is_stored() {
                // This also works on a full disk.
                true => fs::rename(&current, &path),
                false => replace(&path, &current.with_extension("jwt.new"), &file.jwt),
            };
            result.map_err(|it| failure("write", &path, &it))?;
            if let State::Deleted(at) = file.state {
                // Only its owner may set the time of a file. The deletion then still outranks its
                // JWT.
                let time = UNIX_EPOCH + Duration::from_secs(at.try_into().unwrap_or(0));
                let _ = File::open(&path).and_then(|it| it.set_modified(time).and(it.sync_all()));
            }
        }
        let kept = file.map(|it| discriminant(&it.state));
        for state in [State::Current, State::Expired, DELETED]
            .into_iter()
            .filter(|it| Some(discriminant(it)) != kept)
        {
            let path = self.path(account, state)?;
            if_present(fs::remove_file(&path)).map_err(|it| failure("remove", &path, &it))?;
        }
        Ok(())
    }
}

/// Replaces the content of `path` at once, by way of the file `new`.
fn replace(path: &Path, new: &Path, text: &str) -> io::Result<()> {
    let write = || {
        if_present(fs::remove_file(new))?;
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o640)
            .open(new)?;
        file.write_all(text.as_bytes())?;
        file.sync_data()?;
        fs::rename(new, path)
    };
    write().inspect_err(|_| drop(fs::remove_file(new)))
}

fn sync(directory: &Path) -> Result<(), String> {
    let synced = File::open(directory).and_then(|it| it.sync_all());
    synced.map_err(|it| failure("sync", directory, &it))
}
