//! The two files of a rescue: the request of the operator, and what a survivor has agreed to.
//! A takeover and a stop store their JSON in the same way.

use std::io::{self, ErrorKind};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::directory::ROOT;
use super::read::about;
use super::replica::{check_single, remove_if_present, replace_unsynced};
use crate::interface::Disk;

pub(crate) const REQUEST: &str = "rescue-request";
pub(crate) const CONSENT: &str = "rescue-consent";
pub(crate) const STOP_MARK: &str = "stopped";

/// Most bytes of such a file. That of a takeover lists all streams.
const BYTES_MAX: u64 = 64 << 20;

/// Asks the member with this store for a rescue without the `lost` members. It may be running.
///
/// # Errors
/// Fails if the store is not that of a member, or cannot be written.
pub fn request_rescue(disk: &dyn Disk, lost: &[String]) -> io::Result<()> {
    if check_single(disk).is_ok() {
        return Err(io::Error::other("the store belongs to no cluster"));
    }
    write(disk, REQUEST, Some(&lost))
}

/// Returns the content of a file, if that exists.
pub(crate) fn read<T: DeserializeOwned>(disk: &dyn Disk, name: &str) -> io::Result<Option<T>> {
    let path = format!("{ROOT}/{name}");
    let read = |length: u64| {
        let mut json = vec![0; length.min(BYTES_MAX) as usize];
        disk.read(&path, 0, &mut json)?;
        Ok(serde_json::from_slice(&json)?)
    };
    match disk.length(&path).and_then(read) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map_err(about(&path)),
    }
}

/// Replaces or removes a file durably.
pub(crate) fn write(
    disk: &dyn Disk,
    name: &str,
    content: Option<&impl Serialize>,
) -> io::Result<()> {
    let path = format!("{ROOT}/{name}");
    match content {
        Some(it) => replace_unsynced(disk, &path, ".new", &serde_json::to_vec(it)?),
        None => remove_if_present(disk, &path),
    }
    .map_err(about(&path))?;
    disk.sync_directory(ROOT)
}
