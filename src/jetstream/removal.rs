//! `--remove-imported`: removes the files of nats-server that an import has made unnecessary.
//!
//! The command takes no lock and changes no file of gnatsd, so it can run beside the server.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use gnatsd_config::JetStreamOptions;
use gnatsd_host::text::error_text;
use gnatsd_streams::{Clearance, judge_old_files};

use super::dry_disk::DryDisk;
use super::place::Place;
use super::store::with_keys;

/// Removes each directory of nats-server that was imported whole, and writes a line about each to
/// `out`. Returns whether none is left.
///
/// # Errors
/// Returns a message if there is no store, or if it cannot be judged. Nothing is removed then.
pub fn remove_imported(
    options: &JetStreamOptions,
    out: &mut impl io::Write,
) -> Result<bool, String> {
    let root = options.directory();
    let failure = |error| {
        let error = error_text(&error);
        format!("Can't remove the files of nats-server in {root:?}: {error}")
    };
    let mut print = |line: String| {
        // An error means that the reader has closed the pipe.
        let _ = writeln!(out, "{}", line.replace(char::is_control, "?"));
    };
    let place = Place::find(&root).map_err(failure)?;
    if !place.own().is_dir() {
        let text = "gnatsd has no store there, so nothing has been imported";
        return Err(failure(io::Error::other(text)));
    }
    let is_member = options.member.is_some();
    let all = with_keys(&DryDisk::new(&place), options, |disk| {
        judge_old_files(disk, is_member)
    });
    let (mut removed, mut kept) = (0, 0);
    for Clearance { path, obstacle } in all.map_err(failure)? {
        let path = place.resolve(&path);
        match obstacle.or_else(|| remove(&path).err().map(|it| error_text(&it))) {
            None => {
                removed += 1;
                print(format!("Removed {path:?}"));
            }
            Some(reason) => {
                kept += 1;
                print(format!("Kept {path:?}: {reason}"));
            }
        }
    }
    print(format!(
        "Directories of nats-server removed: {removed}, kept: {kept}"
    ));
    if kept > 0 {
        print("Delete a kept directory yourself once you no longer need what it has".into());
    }
    Ok(kept == 0)
}

/// Removes a directory. A start would take half of a stream for a changed one, so it first gets a
/// dot before its name. No start reads such a directory, and the next removal finishes it.
fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        // Already removed, to free its name for the renaming of another directory.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Ok(it) if it.is_symlink() => {
            return Err(io::Error::other("it is a link, whose target would stay"));
        }
        Err(error) => return Err(error),
        Ok(_) => {}
    }
    let parent = File::open(path.parent().unwrap_or(path))?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut doomed = path.to_owned();
    if !name.starts_with('.') {
        // The name of a stream can be as long as a file name may be.
        doomed.set_file_name(format!(".{}", &name[..name.floor_char_boundary(200)]));
        if doomed.exists() {
            fs::remove_dir_all(&doomed)?;
        }
        fs::rename(path, &doomed)?;
        parent.sync_all()?;
    }
    fs::remove_dir_all(&doomed)?;
    parent.sync_all()
}
