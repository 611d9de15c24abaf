//! A file as a head and a row of [sectors](crate::sector), read and written at any offset.
//!
//! A write replaces whole sectors, so it first reads those at its ends. The length of a file is in
//! its last sector. Any other one counts as full, with zeros behind its data.

use std::io::{self, ErrorKind};
use std::sync::{PoisonError, RwLock};

use gnatsd_streams::interface::Disk;

use crate::sector::{DATA, DATA_BYTES, Opener, SECTOR_BYTES, Sessions, file_head};

const MAGIC: &[u8; 8] = b"GNATSENC";
const VERSION: u32 = 5;

/// The starts of a plain segment and a plain journal.
const PLAIN_MAGICS: [&[u8; 8]; 2] = [b"GNATSSEG", b"GNATSJNL"];

/// Most sectors in one call of the disk.
const SECTORS_MAX: usize = 2048;

/// Content of a damaged sector. Zeros would pass for space that was never written.
const DAMAGE: u8 = 0xff;

/// Returns the offset of a sector in its file.
fn place(index: u64) -> u64 {
    (1 + index) * SECTOR_BYTES as u64
}

/// Returns the sector that has an offset, and the place in its data.
fn locate(offset: u64) -> (u64, usize) {
    (
        offset / DATA_BYTES as u64,
        (offset % DATA_BYTES as u64) as usize,
    )
}

/// Returns the bytes on the disk of a file with this length.
pub(crate) fn stored_length(length: u64) -> u64 {
    place(length.div_ceil(DATA_BYTES as u64))
}

/// Works like [`Disk::page_end`].
pub(crate) fn page_end(disk: &dyn Disk, offset: u64) -> u64 {
    let end = disk.page_end(place(locate(offset).0));
    (end / SECTOR_BYTES as u64 - 1) * DATA_BYTES as u64
}

/// Returns whether a file starts like an encrypted one.
pub(crate) fn has_head(disk: &dyn Disk, path: &str) -> io::Result<bool> {
    let head = file_head(MAGIC, VERSION);
    let mut found = vec![0; head.len()];
    disk.read(path, 0, &mut found)?;
    Ok(found == head)
}

/// Works like [`Disk::create`].
pub(crate) fn create(disk: &dyn Disk, path: &str) -> io::Result<()> {
    let mut head = file_head(MAGIC, VERSION);
    head.resize(SECTOR_BYTES, 0);
    disk.create(path)?;
    disk.write(path, 0, &head)
}

/// The encrypted files of a store. The methods work like those of [`Disk`].
pub(crate) struct Files {
    sessions: Sessions,
    /// Writers share this lock. A reader takes it alone, and only to tell damage from a sector that
    /// has changed during the read.
    writing: RwLock<()>,
}

impl Files {
    pub(crate) fn new(sessions: Sessions) -> Self {
        Self {
            sessions,
            writing: RwLock::default(),
        }
    }

    /// Decrypts a sector that has been read, and returns the length of its data.
    fn open(
        &self,
        disk: &dyn Disk,
        path: &str,
        opener: &mut Opener,
        sector: &mut [u8],
        index: u64,
    ) -> io::Result<usize> {
        if let Some(length) = opener.open(sector, index) {
            return Ok(length);
        }
        let alone = self.writing.write().unwrap_or_else(PoisonError::into_inner);
        disk.read(path, place(index), sector)?;
        drop(alone);
        if let Some(length) = opener.open(sector, index) {
            return Ok(length);
        }
        // A file that was restored from before the key is intact, and must not count as lost.
        let mut magic = [0; MAGIC.len()];
        if disk.read(path, 0, &mut magic).is_ok() && PLAIN_MAGICS.contains(&&magic) {
            return Err(io::Error::other(
                "the file is plain, but its store is encrypted",
            ));
        }
        sector.fill(DAMAGE);
        Ok(DATA_BYTES)
    }

    /// Reads and decrypts one sector, and returns the length of its data. That is 0 behind the end.
    fn load(
        &self,
        disk: &dyn Disk,
        path: &str,
        sector: &mut [u8],
        index: u64,
    ) -> io::Result<usize> {
        if disk.read(path, place(index), sector)? < SECTOR_BYTES {
            sector.fill(0);
            return Ok(0);
        }
        self.open(disk, path, &mut self.sessions.opener(), sector, index)
    }

    pub(crate) fn length(&self, disk: &dyn Disk, path: &str) -> io::Result<u64> {
        let Some(last) = (disk.length(path)? / SECTOR_BYTES as u64).checked_sub(2) else {
            return Ok(0);
        };
        let length = match self.load(disk, path, &mut [0; SECTOR_BYTES], last) {
            // The caller can still read around a bad block.
            Err(error) if error.kind() == ErrorKind::InvalidData => DATA_BYTES,
            length => length?,
        };
        Ok(last * DATA_BYTES as u64 + length as u64)
    }

    pub(crate) fn read(
        &self,
        disk: &dyn Disk,
        path: &str,
        offset: u64,
        buffer: &mut [u8],
    ) -> io::Result<usize> {
        let opener = &mut self.sessions.opener();
        let mut sectors = Vec::new();
        let mut filled = 0;
        while filled < buffer.len() {
            let (first, mut skipped) = locate(offset + filled as u64);
            let wanted = (skipped + buffer.len() - filled)
                .div_ceil(DATA_BYTES)
                .min(SECTORS_MAX);
            sectors.resize(wanted * SECTOR_BYTES, 0);
            let count = disk.read(path, place(first), &mut sectors)? / SECTOR_BYTES;
            let end = first + count as u64;
            for (sector, index) in sectors.chunks_mut(SECTOR_BYTES).zip(first..end) {
                let mut length = self.open(disk, path, opener, sector, index)?;
                let needed = DATA_BYTES.min(skipped + buffer.len() - filled);
                if length < needed && (index + 1 < end || disk.length(path)? >= place(end + 1)) {
                    length = DATA_BYTES;
                }
                let data = sector[DATA]
                    .get(skipped..length.min(needed))
                    .unwrap_or_default();
                buffer[filled..][..data.len()].copy_from_slice(data);
                filled += data.len();
                skipped = 0;
                if length < needed {
                    return Ok(filled);
                }
            }
            if count < wanted {
                break;
            }
        }
        Ok(filled)
    }

    pub(crate) fn read_if_cached(
        &self,
        disk: &dyn Disk,
        path: &str,
        offset: u64,
        buffer: &mut [u8],
    ) -> usize {
        let (first, mut skipped) = locate(offset);
        let mut sectors = vec![0; (skipped + buffer.len()).div_ceil(DATA_BYTES) * SECTOR_BYTES];
        let count = disk.read_if_cached(path, place(first), &mut sectors);
        let opener = &mut self.sessions.opener();
        let mut filled = 0;
        for (sector, index) in sectors[..count].chunks_exact_mut(SECTOR_BYTES).zip(first..) {
            // A read that may wait decides about damage, and about the end of the file.
            let length = opener.open(sector, index).unwrap_or(0);
            let end = length.min(skipped + buffer.len() - filled);
            let data = sector[DATA].get(skipped..end).unwrap_or_default();
            buffer[filled..][..data.len()].copy_from_slice(data);
            filled += data.len();
            skipped = 0;
            if length < DATA_BYTES {
                break;
            }
        }
        filled
    }

    pub(crate) fn read_uncached(
        &self,
        disk: &dyn Disk,
        path: &str,
        length: usize,
    ) -> io::Result<Vec<u8>> {
        let end = stored_length(length as u64);
        let mut file = disk.read_uncached(path, end as usize)?;
        let opener = &mut self.sessions.opener();
        let mut bytes = Vec::with_capacity(length);
        for (sector, index) in file.chunks_exact_mut(SECTOR_BYTES).skip(1).zip(0..) {
            bytes.resize(index as usize * DATA_BYTES, 0);
            match opener.open(sector, index) {
                Some(length) => bytes.extend_from_slice(&sector[DATA][..length]),
                None => bytes.extend([DAMAGE; DATA_BYTES]),
            }
        }
        bytes.truncate(length);
        Ok(bytes)
    }

    /// With `is_cached`, this works like [`Disk::write`], and else like [`Disk::write_uncached`].
    pub(crate) fn write(
        &self,
        disk: &dyn Disk,
        path: &str,
        mut offset: u64,
        mut data: &[u8],
        is_cached: bool,
    ) -> io::Result<()> {
        let mut sectors = Vec::new();
        while !data.is_empty() {
            let (first, mut skipped) = locate(offset);
            let count = (skipped + data.len()).div_ceil(DATA_BYTES).min(SECTORS_MAX);
            sectors.resize(count * SECTOR_BYTES, 0);
            let mut nonces = self.sessions.reserve(count);
            for (sector, index) in sectors.chunks_mut(SECTOR_BYTES).zip(first..) {
                let (new, rest) = data.split_at(data.len().min(DATA_BYTES - skipped));
                let old_length = match new.len() {
                    DATA_BYTES => 0,
                    _ => self.load(disk, path, sector, index)?,
                };
                sector[DATA][skipped..][..new.len()].copy_from_slice(new);
                nonces.seal(sector, index, old_length.max(skipped + new.len()));
                offset += new.len() as u64;
                data = rest;
                skipped = 0;
            }
            self.store(disk, path, first, &sectors, is_cached)?;
        }
        Ok(())
    }

    fn store(
        &self,
        disk: &dyn Disk,
        path: &str,
        first: u64,
        sectors: &[u8],
        is_cached: bool,
    ) -> io::Result<()> {
        let _shared = self.writing.read().unwrap_or_else(PoisonError::into_inner);
        match is_cached {
            true => disk.write(path, place(first), sectors),
            false => disk.write_uncached(path, place(first), sectors),
        }
    }

    pub(crate) fn truncate(&self, disk: &dyn Disk, path: &str, length: u64) -> io::Result<()> {
        let Some((index, last)) = length.checked_sub(1).map(locate) else {
            return disk.truncate(path, place(0));
        };
        disk.truncate(path, place(index + 1))?;
        let sector = &mut [0; SECTOR_BYTES];
        if self.load(disk, path, sector, index)? == last + 1 {
            return Ok(());
        }
        sector[DATA][last + 1..].fill(0);
        self.sessions.reserve(1).seal(sector, index, last + 1);
        self.store(disk, path, index, sector, true)
    }
}
