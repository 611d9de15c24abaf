//! The *mark*: an empty file whose name counts the changes of the key.
//!
//! Key files from before a change lack the last data key. All later sectors would then pass for
//! damage, and a recovery would destroy them. The mark lets a start refuse such key files. It is
//! written after both of them, and before the first sector with the new data key.

use std::io;

use gnatsd_streams::interface::{Disk, STORE_DIRECTORY};

const PREFIX: &str = "key-changes-";

/// Returns the number of changes, if `name` is that of a mark.
pub(crate) fn parse(name: &str) -> Option<usize> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// Returns the number of changes that the store has had. A crash can leave two marks.
pub(crate) fn read(disk: &dyn Disk) -> io::Result<usize> {
    let names = disk.list(STORE_DIRECTORY)?;
    Ok(names.iter().filter_map(|it| parse(it)).max().unwrap_or(0))
}

/// Sets the number of changes durably. A store without any has no mark.
pub(crate) fn write(disk: &dyn Disk, changes: usize) -> io::Result<()> {
    if read(disk)? == changes {
        return Ok(());
    }
    if changes > 0 {
        disk.create(&format!("{STORE_DIRECTORY}/{PREFIX}{changes}"))?;
        disk.sync_directory(STORE_DIRECTORY)?;
    }
    for name in disk.list(STORE_DIRECTORY)? {
        if parse(&name).is_some_and(|it| it != changes) {
            disk.remove(&format!("{STORE_DIRECTORY}/{name}"))?;
        }
    }
    disk.sync_directory(STORE_DIRECTORY)
}
