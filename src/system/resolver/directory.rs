//! The files of the resolver `full`, which nats-server can use, too: `<account>.jwt`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use gnatsd_access::auth::jwt::TOKEN_BYTES_MAX;
use gnatsd_access::auth::nkey::{self, KeyKind};
use gnatsd_host::text::error_text;
use rustix::fs::OFlags;

/// State of a JWT, which the end of its file name shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Current,
    /// The file is being written.
    New,
    Expired,
    Deleted,
}

/// A directory of JWTs. All errors are messages that name the path.
#[derive(Debug)]
pub(super) struct Directory(PathBuf);

pub(super) fn is_account_key(text: &str) -> bool {
    nkey::decode(KeyKind::Account, text).is_ok()
}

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

    fn path(&self, account: &str, state: State) -> Result<PathBuf, String> {
        let ending = match state {
            _ if !is_account_key(account) => return Err("its name is no public key".into()),
            State::Current => "jwt",
            State::New => "jwt.new",
            State::Expired => "jwt.expired",
            State::Deleted => "jwt.deleted",
        };
        Ok(self.0.join(format!("{account}.{ending}")))
    }

    /// Returns the accounts that have a current JWT.
    pub(super) fn list(&self) -> Result<Vec<String>, String> {
        let entries = fs::read_dir(&self.0).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(|it| failure("list", &self.0, &it))?;
        let names = entries
            .iter()
            .filter_map(|it| Some(it.file_name().to_str()?.strip_suffix(".jwt")?.to_owned()));
        Ok(names.filter(|name| is_account_key(name)).collect())
    }

    /// Returns the text of a file, or `None` if there is none. It is cut if no JWT is that long.
    pub(super) fn read(&self, account: &str, state: State) -> Result<Option<String>, String> {
        let path = self.path(account, state)?;
        // Opening a pipe would otherwise wait for a writer.
        let flags = OFlags::NONBLOCK.bits().cast_signed();
        let mut bytes = Vec::with_capacity(4096);
        let file = File::options().read(true).custom_flags(flags).open(&path);
        let read = file.and_then(|it| it.take(TOKEN_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        let read = if_present(read).map_err(|it| failure("read", &path, &it))?;
        Ok(read.map(|_| String::from_utf8_lossy(bytes.trim_ascii()).into_owned()))
    }

    /// Replaces the JWT of an account. Until [`sync`](Self::sync), a crash can undo that.
    pub(super) fn write(&self, account: &str, jwt: &str) -> Result<(), String> {
        let (new, path) = (
            self.path(account, State::New)?,
            self.path(account, State::Current)?,
        );
        let write = || {
            if_present(fs::remove_file(&new))?;
            let mut file = File::options()
                .write(true)
                .create_new(true)
                .mode(0o640)
                .open(&new)?;
            file.write_all(jwt.as_bytes())?;
            file.sync_data()?;
            fs::rename(&new, &path)
        };
        write().map_err(|error| {
            let _ = fs::remove_file(&new);
            failure("write", &path, &error)
        })
    }

    /// Gives the current JWT of an account another state, or removes its file.
    pub(super) fn retire(&self, account: &str, state: Option<State>) -> Result<(), String> {
        let path = self.path(account, State::Current)?;
        let result = match state {
            Some(state) => fs::rename(&path, self.path(account, state)?),
            None => fs::remove_file(&path),
        };
        if_present(result)
            .map(drop)
            .map_err(|it| failure("remove", &path, &it))
    }

    /// Makes all changes so far durable.
    pub(super) fn sync(&self) -> Result<(), String> {
        sync(&self.0)
    }
}

fn sync(directory: &Path) -> Result<(), String> {
    let synced = File::open(directory).and_then(|it| it.sync_all());
    synced.map_err(|it| failure("sync", directory, &it))
}
