//! `--check-store`: verifies our streams, and tries the import of those of nats-server.

use std::io::{self, ErrorKind};

use gnatsd_config::JetStreamOptions;
use gnatsd_host::text::error_text;
use gnatsd_streams::interface::Disk;
use gnatsd_streams::{Check, DryRunMember};

use super::dry_disk::DryDisk;
use super::place::Place;
use super::store::{default_max_storage, with_keys};

/// Writes to `out` what a start would do with the store, and changes nothing. Returns whether
/// nothing is damaged or would be refused.
///
/// # Errors
/// Returns a message if there is no store, or if a server of ours uses it.
pub fn check(
    options: &JetStreamOptions,
    system_account: &str,
    out: &mut impl io::Write,
) -> Result<bool, String> {
    let root = options.directory();
    let failure = |error| format!("Can't check {root:?}: {}", error_text(&error));
    let mut print = |line: &str| {
        // An error means that the reader has closed the pipe.
        let _ = writeln!(out, "{}", line.replace(char::is_control, "?"));
    };
    let place = Place::find(&root).map_err(failure)?;
    // A link to a missing volume is an error.
    let is_absent = place.own().symlink_metadata().is_err();
    let own = match place.lock() {
        Err(error) if error.kind() == ErrorKind::NotFound && is_absent => None,
        disk => Some(disk.map_err(failure)?),
    };
    if own.is_none() && !place.shared().is_dir() {
        return Err(failure(io::Error::other("there is no store")));
    }
    let is_importable = match try_import(&place, options, system_account, &mut print) {
        Ok(None) if own.is_none() => {
            let shared = place.shared();
            print(&format!(
                "{shared:?} has no streams in files. Those in memory will be lost"
            ));
            true
        }
        Ok(result) => result.unwrap_or(true),
        Err(error) => {
            print(&format!("The import would fail: {}", error_text(&error)));
            false
        }
    };
    let verified =
        own.map(|disk| with_keys(&disk, options, |it| Ok(verify(it, &place, &mut print))));
    Ok(verified.unwrap_or(Ok(true)).map_err(failure)? && is_importable)
}

/// Runs [`gnatsd_streams::dry_run`] with the options of a start.
fn try_import(
    place: &Place,
    options: &JetStreamOptions,
    system_account: &str,
    print: &mut dyn FnMut(&str),
) -> io::Result<Option<bool>> {
    let disk = DryDisk::new(place);
    let free_bytes = disk.free_bytes()?;
    let default = || default_max_storage(place, free_bytes);
    let member = options.member.as_deref().map(|name| DryRunMember {
        name,
        system_account,
        max_storage: options.max_storage.unwrap_or_else(default),
    });
    with_keys(&disk, options, |disk| {
        gnatsd_streams::dry_run(disk, member, print)
    })
}

/// Verifies all records of our streams. Returns whether there are no findings.
fn verify(disk: &dyn Disk, place: &Place, print: &mut dyn FnMut(&str)) -> bool {
    let Check {
        streams,
        messages,
        findings,
        notes,
    } = gnatsd_streams::check(disk);
    findings.iter().chain(&notes).for_each(|line| print(line));
    print(&format!(
        "Checked {:?}. Streams: {streams}, messages: {messages}, findings: {}",
        place.own(),
        findings.len()
    ));
    findings.is_empty()
}
