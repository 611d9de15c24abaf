//! Reading the summary of a segment in place of its list of messages.

use std::io;

use super::directory::{Directory, SegmentName};
use super::read::{FoundSegment, Trust, about, fits_segment, list_segment};
use crate::format::{IndexHead, Runs, SegmentSummary};
use crate::interface::Disk;

/// What recovery has read about a segment.
pub(crate) enum Described {
    Summary(SegmentSummary),
    List(FoundSegment),
}

/// Returns the head of an index file and all behind its list, or `None` if they cannot be read.
fn read_ends(disk: &dyn Disk, directory: &Directory, path: &str) -> Option<(IndexHead, Vec<u8>)> {
    let length = u32::try_from(disk.length(path).ok()?).ok()?;
    let mut start = [0; IndexHead::BYTES];
    disk.read(path, 0, &mut start).ok()?;
    let head = IndexHead::decode(&start, directory.salt())?;
    let mut rest = vec![0; (length as usize).checked_sub(head.end)?];
    disk.read(path, head.end as u64, &mut rest).ok()?;
    Some((head, rest))
}

/// Returns the summary of a segment if it has exactly the `expected` messages, and else its list.
///
/// An index file without an intact summary gets one for the next start.
pub(crate) fn describe_segment(
    disk: &dyn Disk,
    directory: &Directory,
    name: SegmentName,
    trust: Trust,
    expected: &Runs,
) -> io::Result<Described> {
    let list = || list_segment(disk, directory, name, trust);
    let index = directory.index(name);
    let is_wanted = trust == Trust::AfterSync && !expected.is_empty();
    let Some((head, rest)) = is_wanted
        .then(|| read_ends(disk, directory, &index))
        .flatten()
    else {
        return list().map(Described::List);
    };
    let Some(mut summary) = SegmentSummary::decode(&rest, &head, directory.salt()) else {
        let found = list()?;
        if found.is_indexed
            && let Some(record) = SegmentSummary::encode(&found.listing, &head, directory.salt())
        {
            // The list stays as it is, so a failed or torn write does no harm.
            let _ = disk.write(&index, head.end as u64, &record);
        }
        return Ok(Described::List(found));
    };
    if summary.sequences == *expected {
        let path = directory.segment(name);
        disk.sync(&path).map_err(about(&path))?;
        if fits_segment(disk, directory, &path, &mut summary.outline, trust)
            .map_err(about(&path))?
        {
            return Ok(Described::Summary(summary));
        }
    }
    list().map(Described::List)
}
