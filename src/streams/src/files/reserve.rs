//! The *reserve*: files of zeros whose space lets journals be written on a full disk.
//!
//! It has several pieces, so that a write gives up only what it needs. Other programs can take
//! whatever is free. Jobs of all streams use it at the same time, and each step is a whole file.

use std::io::{self, ErrorKind};

use super::directory::ROOT;
use crate::format::PAGE_BYTES;
use crate::interface::Disk;

/// Size of the reserve in bytes.
pub(crate) const RESERVE_BYTES: usize = 1 << 20;

/// Number of pieces.
const PIECES: usize = 8;

/// Number of further pieces that must fit before a disk counts as having space.
const SPARE_PIECES: usize = 2;

/// Smallest piece in bytes. A batch of a journal must fit into one, also in a simulation.
const PIECE_BYTES_MIN: usize = 6 << 10;

/// Share of the reserve that a write may use.
#[derive(Clone, Copy)]
pub(super) enum Claim {
    /// Half of the pieces. Busy consumers must not use up the way out of a full disk.
    Half,
    /// All but two pieces, for a snapshot. It gives most of its space back, but not always all.
    Most,
    /// All pieces, for a purge or a deletion.
    Whole,
}

fn path(piece: usize) -> String {
    match piece {
        0 => format!("{ROOT}/reserve"),
        _ => format!("{ROOT}/reserve-{piece}"),
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    error.kind() == ErrorKind::StorageFull
}

/// Runs `write`, and repeats it with one more piece removed while the disk is full.
pub(super) fn with_reserve(
    disk: &dyn Disk,
    claim: Claim,
    mut write: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let lowest = match claim {
        Claim::Half => PIECES / 2,
        Claim::Most => 2,
        Claim::Whole => 0,
    };
    let mut result = write();
    // Another job can put a piece back at once, so this needs more rounds than there are pieces.
    for _ in 0..2 * PIECES {
        let mut pieces = (lowest..PIECES).rev();
        if !result.as_ref().is_err_and(is_full) || !pieces.any(|it| disk.remove(&path(it)).is_ok())
        {
            break;
        }
        result = write();
    }
    result
}

/// Runs a `write` that replaces small files, and lets it use most of the reserve on a full disk.
///
/// # Errors
/// Returns the last error of `write`.
pub fn with_spare_room(disk: &dyn Disk, write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    with_reserve(disk, Claim::Most, write)
}

/// Completes the first `count` pieces of a reserve of `bytes`.
fn write_pieces(disk: &dyn Disk, bytes: usize, count: usize) -> io::Result<()> {
    let length = (bytes / PIECES).max(PIECE_BYTES_MIN);
    for path in (0..count).map(path) {
        let mut written = disk.length(&path).map_or(0, |it| it as usize);
        if written == 0 || written > length {
            disk.create(&path)?;
            written = 0;
        }
        // A part of a piece stays, or another program would get its space.
        if written < length {
            disk.write(&path, written as u64, &vec![0; length - written])?;
        }
    }
    Ok(())
}

/// Takes back the pieces that [`Claim::Half`] may not use, before another program gets the space.
pub(super) fn refill(disk: &dyn Disk, bytes: usize) {
    let _ = write_pieces(disk, bytes, PIECES / 2);
}

/// Completes a reserve of `bytes`. Returns `false` if the disk lacks room for it and a little more.
pub(crate) fn restore_reserve(disk: &dyn Disk, bytes: usize) -> bool {
    let result = write_pieces(disk, bytes, PIECES + SPARE_PIECES);
    for piece in PIECES..PIECES + SPARE_PIECES {
        let _ = disk.remove(&path(piece));
    }
    !result.is_err_and(|error| is_full(&error))
}

/// Overwrites a page of the reserve and syncs it, so that an idle disk shows its speed and errors.
pub(crate) fn exercise_disk(disk: &dyn Disk) -> io::Result<()> {
    let path = path(0);
    disk.write(&path, 0, &[0; PAGE_BYTES])?;
    disk.sync(&path)
}
