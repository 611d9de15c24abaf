//! Leaves the user root, if the environment names another one.
//!
//! The container image starts as root, because volumes belong to root. The server gives its own
//! files to the other user, and then becomes that user. It stays root if anything would stop
//! working, so that the operator has nothing to change.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use gnatsd_config::{ConfigSource, Options, Prepared};
use gnatsd_core::port::PortKind;
use gnatsd_host::files;
use gnatsd_host::text::error_text;
use gnatsd_logins::resolver::is_account_key;
use rustix::fs::{Access, Mode, OFlags, access};
use rustix::process::{
    DumpableBehavior, Gid, Uid, getegid, geteuid, getgroups, set_dumpable_behavior,
};
use rustix::thread::{
    CapabilitySet, capabilities, set_thread_groups, set_thread_res_gid, set_thread_res_uid,
};

use crate::jetstream;

/// Environment variable with the number of the user, which is also that of the group.
const USER_VARIABLE: &str = "GNATSD_USER";

/// File with the lowest port that every user may open.
const OPEN_PORTS_START: &str = "/proc/sys/net/ipv4/ip_unprivileged_port_start";

/// Becomes the user in [`USER_VARIABLE`]. Call this before the first thread starts, because the
/// change holds only for this thread and its descendants.
///
/// # Errors
/// Returns the reason why the process remains root.
pub(super) fn leave_root(prepared: &Prepared, source: &ConfigSource) -> Result<(), String> {
    let name = std::env::var(USER_VARIABLE).unwrap_or_default();
    if !geteuid().is_root() || matches!(&*name, "" | "0") {
        return Ok(());
    }
    let user = name.parse().ok().filter(|id| *id != u32::MAX).map(User);
    let user = user.ok_or_else(|| format!("{USER_VARIABLE} is not a number"))?;
    let options = &prepared.options;
    check_ports(options)?;
    // A reload and the renewal of certificates read the files again.
    if let Some(errors) = user.attempt(|| reading_errors(options, source))?
        && reading_errors(options, source).as_ref() != Some(&errors)
    {
        return Err(user.lacks(errors.join("; ")));
    }
    // Without this capability, root would lock itself out of the files that it gives away.
    if capabilities(None).is_ok_and(|it| it.effective.contains(CapabilitySet::DAC_OVERRIDE)) {
        user.take_files(options)?;
    }
    user.attempt(|| check_files(options))?
        .map_err(|reason| user.lacks(reason))?;
    user.enter(Uid::from_raw(user.0))?;
    // The change has closed /proc/self, which hides the secrets on the command line.
    let _ = set_dumpable_behavior(DumpableBehavior::Dumpable);
    Ok(())
}

fn check_ports(options: &Options) -> Result<(), String> {
    let start = fs::read_to_string(OPEN_PORTS_START).unwrap_or_default();
    let reserved = 1..start.trim().parse().unwrap_or(1024);
    let mut addresses = PortKind::ALL
        .into_iter()
        .filter_map(|kind| options.address(kind));
    match addresses.find(|address| reserved.contains(&address.port)) {
        Some(address) => Err(format!("only root may open the port {}", address.port)),
        None => Ok(()),
    }
}

/// Reads the configuration and its certificates again.
fn reading_errors(options: &Options, source: &ConfigSource) -> Option<Vec<String>> {
    match options.config_file {
        Some(_) => source.read(options, &|name| std::env::var(name).ok()).err(),
        None => Prepared::new(options.clone(), Vec::new()).err(),
    }
}

/// Returns the folder that contains a file.
fn folder(file: &Path) -> &Path {
    let parent = file.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Returns whether `name` is that of the `log`, perhaps with the number or date of a rotation.
fn is_log_name(name: &str, log: &str) -> bool {
    let suffix = name.strip_prefix(log).map(|it| it.trim_end_matches(".gz"));
    suffix.is_some_and(|it| {
        it.bytes()
            .all(|byte| byte.is_ascii_digit() || b".-_".contains(&byte))
    })
}

/// Returns whether this user owns `path`, a link on the way to it, or the directory that hides it.
fn is_own(path: &Path) -> bool {
    let mut parts = path.ancestors().flat_map(fs::symlink_metadata).enumerate();
    parts.any(|(depth, it)| it.uid() == geteuid().as_raw() && (depth == 0 || it.is_symlink()))
}

/// Checks that this user has the `rights`. Its own files pass, because it could otherwise keep the
/// next start root.
fn check(path: &Path, rights: Access) -> Result<(), String> {
    if is_own(path) {
        return Ok(());
    }
    access(path, rights).map_err(|error| format!("{path:?}: {}", error_text(&error.into())))
}

/// Checks that a file can be written, or else created.
fn check_writing(file: &Path) -> Result<(), String> {
    check(
        if file.exists() { file } else { folder(file) },
        Access::WRITE_OK,
    )
}

/// Checks that this user can use all files that the server writes. Creates a missing store.
fn check_files(options: &Options) -> Result<(), String> {
    for file in options.log_file.iter().chain(&options.pid_file) {
        check_writing(file)?;
    }
    // Another program can rotate the log, too.
    let rotated = options.log_file.as_deref().filter(|it| {
        fs::symlink_metadata(it).is_ok_and(|it| it.is_file()) || options.log_size_limit > 0
    });
    for folder in rotated
        .map(folder)
        .into_iter()
        .chain(options.ports_file_dir.as_deref())
    {
        check(folder, Access::WRITE_OK)?;
    }
    if let Some(jwts) = options
        .resolver
        .as_ref()
        .and_then(|it| it.directory.as_deref())
    {
        fs::create_dir_all(jwts).map_err(|error| format!("{jwts:?}: {}", error_text(&error)))?;
        check(jwts, Access::WRITE_OK)?;
        walk(jwts, &mut |path| check(path, Access::READ_OK))?;
    }
    let Some(root) = options.jetstream.as_ref().map(|it| it.directory()) else {
        return Ok(());
    };
    let describe = |error| format!("{root:?}: {}", error_text(&error));
    let store = match jetstream::Place::find(&root) {
        // The start reports it.
        Err(_) if is_own(&root) || is_own(&root.join("jetstream")) => return Ok(()),
        found => found.map_err(describe)?,
    };
    walk(&store.shared(), &mut |path| check(path, Access::READ_OK))?;
    store
        .create()
        .or_else(|error| is_own(&store.own()).then_some(()).ok_or(error))
        .map_err(describe)?;
    walk(&store.own(), &mut |path| {
        check(path, Access::READ_OK | Access::WRITE_OK)
    })
}

/// Visits a directory and all that is below it, without following links in it.
fn walk(path: &Path, visit: &mut dyn FnMut(&Path) -> Result<(), String>) -> Result<(), String> {
    if path.try_exists().is_ok_and(|exists| !exists) || path.ends_with("lost+found") {
        return Ok(());
    }
    visit(path)?;
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => walk(&entry.path(), visit)?,
            _ => visit(&entry.path())?,
        }
    }
    Ok(())
}

/// Number of the user who replaces root.
#[derive(Clone, Copy)]
struct User(u32);

impl User {
    fn lacks(self, reason: String) -> String {
        format!("user {} lacks a right: {reason}", self.0)
    }

    /// Becomes this user. With root as the `saved` user, the way back stays open.
    fn enter(self, saved: Uid) -> Result<(), String> {
        let uid = Uid::from_raw(self.0);
        // An orchestrator may have added groups for its volumes.
        let mut groups = getgroups().unwrap_or_default();
        groups.retain(|group| !group.is_root());
        let gid = Some(getegid()).filter(|gid| !gid.is_root());
        let gid = gid.unwrap_or(Gid::from_raw(self.0));
        set_thread_groups(&groups)
            .and_then(|()| set_thread_res_gid(gid, gid, gid))
            .and_then(|()| set_thread_res_uid(uid, uid, saved))
            .map_err(|error| {
                format!(
                    "it cannot become user {}: {}",
                    self.0,
                    error_text(&error.into())
                )
            })
    }

    /// Runs `work` with the rights of this user, and returns to root.
    fn attempt<T>(self, work: impl FnOnce() -> T) -> Result<T, String> {
        let gid = getegid();
        let groups = getgroups().unwrap_or_default();
        let result = self.enter(Uid::ROOT).map(|()| work());
        // These fail only if the opposite change has failed, too.
        let _ = set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT);
        let _ = set_thread_res_gid(gid, gid, gid);
        let _ = set_thread_groups(&groups);
        let _ = set_dumpable_behavior(DumpableBehavior::Dumpable);
        result
    }

    /// Makes this user the owner of the store, the JWTs, the log file and the PID file, where root
    /// owns them. Errors are left to the check that follows, and to the start.
    fn take_files(self, options: &Options) -> Result<(), String> {
        for (file, mode) in [(&options.log_file, 0o640), (&options.pid_file, 0o644)] {
            if let Some(file) = file
                && self.attempt(|| check_writing(file))?.is_err()
                && !Self::has_link_in(file)
                && !fs::symlink_metadata(file).is_ok_and(|it| !it.is_file())
            {
                let _ = files::append(file, mode).and_then(|file| self.take_open(&file));
            }
        }
        if let Some(jwts) = options
            .resolver
            .as_ref()
            .and_then(|it| it.directory.as_deref())
        {
            self.take_directory(jwts, |name| {
                name.split_once(".jwt")
                    .is_some_and(|it| is_account_key(it.0))
            });
        }
        if let Some(log) = options.log_file.as_deref().filter(|it| it.is_file())
            && let Some(own) = log.file_name()
            && self
                .attempt(|| check(folder(log), Access::WRITE_OK))?
                .is_err()
        {
            self.take_directory(folder(log), |name| {
                let path = Some(log.with_file_name(name));
                let is_own = is_log_name(name, &own.to_string_lossy()) || path == options.pid_file;
                is_own
                    && options.config_file.as_deref().and_then(Path::file_name)
                        != Some(name.as_ref())
            });
        }
        let Some(root) = options.jetstream.as_ref().map(|it| it.directory()) else {
            return Ok(());
        };
        let place = jetstream::Place::find(&root).ok();
        let is_direct = |it: &jetstream::Place| {
            !Self::has_link_in(&it.own()) && !Self::has_link_in(&it.shared())
        };
        let Some(place) = place.filter(is_direct) else {
            return Ok(());
        };
        let _ = fs::create_dir_all(&root);
        let _ = place.create();
        // The store directory may be one that others use, too.
        if self.attempt(|| check(&root, Access::EXEC_OK))?.is_err() {
            let _ = self.take(&root);
        }
        for top in [place.shared(), place.own()] {
            walk(&top, &mut |path| {
                let _ = self.take(path);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Takes a directory if each name in it `belongs` to the server. Its owner could replace other
    /// files, too.
    fn take_directory(self, directory: &Path, belongs: impl Fn(&str) -> bool) {
        if Self::has_link_in(directory) || fs::create_dir_all(directory).is_err() {
            return;
        }
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let entries = Vec::from_iter(entries.filter(|it| it.file_name() != "lost+found"));
        if entries
            .iter()
            .all(|it| belongs(&it.file_name().to_string_lossy()))
        {
            for path in entries
                .iter()
                .map(fs::DirEntry::path)
                .chain([directory.join(".")])
            {
                let _ = self.take(&path);
            }
        }
    }

    /// Returns whether a path passes a link whose owner is not root, and could have pointed it at
    /// any files of root.
    fn has_link_in(path: &Path) -> bool {
        let mut parts = path.ancestors().flat_map(fs::symlink_metadata);
        parts.any(|it| it.is_symlink() && it.uid() != 0)
    }

    fn take(self, path: &Path) -> io::Result<()> {
        let metadata = fs::symlink_metadata(path)?;
        if metadata.uid() != 0 || !(metadata.is_file() || metadata.is_dir()) {
            return Ok(());
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        self.take_open(&rustix::fs::open(path, flags, Mode::empty())?.into())
    }

    fn take_open(self, file: &File) -> io::Result<()> {
        let metadata = file.metadata()?;
        // A file with a second name may be one from elsewhere.
        if metadata.uid() == 0 && (metadata.is_dir() || metadata.nlink() == 1) {
            fchown(file, Some(self.0), None)?;
        }
        Ok(())
    }
}
