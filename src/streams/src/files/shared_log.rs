//! The file of the shared log, and the records that streams without replicas have in it.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use super::directory::{Directory, SegmentName};
use super::log::NEW;
use super::read::{Trust, about, find_streams};
use super::replica::{self, create_directory, replace_via};
use super::reserve::{Claim, with_reserve};
use crate::format::{Logged, PAGE_BYTES, Reader, Ring, put_all, unknown};
use crate::interface::Disk;

/// Divisor of the spare space of the disk that gives the most bytes of a new ring.
const SPACE_DIVISOR: u64 = 16;

/// Fewest bytes of a ring.
pub(crate) const RING_BYTES_MIN: usize = 8 * PAGE_BYTES;

/// What a new ring is made from.
#[derive(Clone, Copy)]
pub(crate) struct RingPlan {
    pub(crate) id: u64,
    pub(crate) seal_bytes: usize,
    pub(crate) capacity_max: usize,
    /// Bytes of the disk that are not spare.
    pub(crate) headroom: u64,
}

/// Returns what the disk has of the file, and removes the rest of an interrupted replacement.
pub(crate) fn read(disk: &dyn Disk) -> io::Result<Vec<u8>> {
    let directory = Directory::of_shared_log();
    let new = format!("{}{NEW}", directory.log());
    if disk.length(&new).is_ok() {
        disk.remove(&new)?;
    }
    // A killed server may have replaced the file without this sync.
    match disk.sync_directory(directory.path()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        result => result.and_then(|()| super::log::read(disk, &directory)),
    }
}

/// Replaces the file by a ring with one write.
pub(crate) fn create_ring(disk: &dyn Disk, plan: RingPlan, parts: &[Logged]) -> io::Result<Ring> {
    let free = disk.free_bytes().unwrap_or(u64::MAX);
    let room = free.saturating_sub(plan.headroom) / SPACE_DIVISOR;
    let capacity = (room.min(plan.capacity_max as u64) as usize)
        .max(2 * Ring::bytes_for(parts.iter()))
        .max(RING_BYTES_MIN);
    let mut ring = Ring::new(plan.id, plan.seal_bytes, capacity);
    replace(disk, &ring.first_file(parts))?;
    Ok(ring)
}

/// Replaces the file by one without writes. That gives space back, so it may use the reserve.
pub(crate) fn empty(disk: &dyn Disk, file: &[u8]) -> io::Result<()> {
    with_reserve(disk, Claim::Half, || replace(disk, file))
}

fn replace(disk: &dyn Disk, file: &[u8]) -> io::Result<()> {
    let directory = Directory::of_shared_log();
    create_directory(disk, &directory)?;
    replace_via(disk, &directory, &directory.log(), NEW, file)
}

/// Adds a write to the ring, and syncs it. After an error, the file must be replaced.
pub(crate) fn append(
    disk: &dyn Disk,
    mut ring: Ring,
    parts: &[Logged],
    start: u64,
    needs_seal: bool,
) -> io::Result<Ring> {
    let path = Directory::of_shared_log().log();
    let write = ring.write(parts, start, needs_seal);
    for (offset, bytes) in write.pieces() {
        match write.is_small {
            // The sync then sends the write and its seal to the device together.
            true => disk.write(&path, offset, bytes)?,
            false => disk.write_uncached(&path, offset, bytes)?,
        }
    }
    if write.needs_two_syncs {
        disk.sync(&path)?;
    }
    disk.write(&path, write.seal_offset, &write.seal)?;
    disk.sync(&path)?;
    Ok(ring)
}

/// Returns those of the streams with these ids that have no directory.
pub(crate) fn find_deleted(disk: &dyn Disk, mut ids: Vec<u64>) -> io::Result<Vec<u64>> {
    // A directory can become that of a replica meanwhile, but not the other way round.
    let mut present = find_streams(disk, Trust::AsTheyAre)?;
    present.extend(replica::find(disk)?);
    let present = BTreeSet::from_iter(present.iter().map(Directory::id));
    ids.retain(|it| !present.contains(it));
    // A power failure must not bring a directory back whose writes are gone.
    disk.sync_directory(super::ROOT)?;
    Ok(ids)
}

/// Records that a stream has appended to a segment.
pub(super) struct Append<'a> {
    pub(super) segment: SegmentName,
    pub(super) offset: u32,
    pub(super) data: &'a [u8],
}

impl<'a> Append<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut part = Vec::with_capacity(32 + self.data.len());
        put_all(
            &mut part,
            &[self.segment.first, self.segment.number, self.offset.into()],
        );
        part.extend_from_slice(self.data);
        part
    }

    pub(super) fn decode(part: &'a [u8]) -> io::Result<Self> {
        let reader = &mut Reader(part);
        let append = (|| {
            let segment = SegmentName {
                first: reader.number()?,
                number: reader.number()?,
            };
            Some(Self {
                segment,
                offset: reader.small()?,
                data: reader.0,
            })
        })();
        append.ok_or_else(|| unknown("write of the shared log"))
    }
}

/// Writes the `parts` of a stream to its segments again, and syncs these.
pub(crate) fn repeat(disk: &dyn Disk, directory: &Directory, parts: &[Vec<u8>]) -> io::Result<()> {
    let appends = parts.iter().map(|it| Append::decode(it));
    let appends = appends.collect::<io::Result<Vec<_>>>()?;
    for appends in appends.chunk_by(|a, b| a.segment == b.segment) {
        let path = directory.segment(appends[0].segment);
        let write = |it: &Append| disk.write(&path, it.offset.into(), it.data);
        let written = with_reserve(disk, Claim::Half, || appends.iter().try_for_each(write));
        match written.and_then(|()| disk.sync(&path)) {
            // The segment has been freed since.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            result => result.map_err(about(&path))?,
        }
    }
    Ok(())
}
