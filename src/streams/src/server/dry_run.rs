//! What a start would do with the streams of a nats-server, without a running server.

use std::io;

use crate::catalogue::Inventory;
use crate::files::{self, Trust};
use crate::go_format::{self, DryRun};
use crate::interface::Disk;
use crate::services::headroom_bytes;

/// The options of a member of a cluster that decide about an import.
#[derive(Clone, Copy, Debug)]
pub struct DryRunMember<'a> {
    /// The `server_name`.
    pub name: &'a str,
    /// Name of the system account.
    pub system_account: &'a str,
    /// Limit for all streams in files, in bytes.
    pub max_storage: u64,
}

/// Runs the import of a single server or a `member`, and passes lines about each stream to `out`.
/// **The `disk` must discard all changes.** Returns whether the import would succeed, or `None` if
/// there is nothing to import.
///
/// # Errors
/// A start would fail, too. The message names the remedy.
pub fn dry_run(
    disk: &dyn Disk,
    member: Option<DryRunMember>,
    out: &mut dyn FnMut(&str),
) -> io::Result<Option<bool>> {
    // The store of one of our members can be checked without its configuration.
    let lacks_options = member.is_none() && files::replica::check_single(disk).is_err();
    if lacks_options || !go_format::has_streams(disk, member.is_some())? {
        return Ok(None);
    }
    let directories = files::find_streams(disk, Trust::AsTheyAre)?;
    let run = DryRun::new(disk, out);
    let Some(member) = member else {
        return run.of_single_server(&directories).map(Some);
    };
    let system = member.system_account;
    let store = Inventory::take(disk, member.name, system, directories)?.go_store;
    let spare_bytes = headroom_bytes(member.max_storage);
    run.of_member(&store, system, spare_bytes, member.max_storage)
        .map(Some)
}
