//! A simulated file, with its page cache and the sectors on the device.

use std::ops::Range;

use super::random::Random;

/// Size of the unit that the device writes completely or not at all.
pub(super) const SECTOR_BYTES: usize = 512;

/// Change that the device may not have yet.
#[derive(Clone)]
enum Change {
    /// Content of the sector at this offset after a write.
    Sector(usize, Box<[u8; SECTOR_BYTES]>),
    /// The file has grown to this length.
    Grow(usize),
    /// The file was cut to this length.
    Cut(usize),
}

/// What the device has of a file.
#[derive(Clone, Default)]
struct Image {
    /// Sectors, also beyond the length. Missing ones read as zeros.
    sectors: Vec<u8>,
    len: usize,
}

impl Image {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Sector(offset, bytes) => put(&mut self.sectors, *offset, &bytes[..]),
            Change::Grow(len) => self.len = *len,
            Change::Cut(len) => {
                self.sectors.truncate(*len);
                self.len = *len;
            }
        }
    }

    fn into_content(mut self) -> Vec<u8> {
        self.sectors.resize(self.len, 0);
        self.sectors
    }
}

/// Copies `data` to `offset`, and extends the target with zeros as needed.
fn put(target: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    target.resize(target.len().max(end), 0);
    target[offset..end].copy_from_slice(data);
}

/// Content of a file, as readers see it and as it survives a power failure.
#[derive(Clone, Default)]
pub(super) struct File {
    cache: Vec<u8>,
    image: Image,
    unsynced: Vec<Change>,
    /// Offsets that cannot be read.
    pub(super) unreadable: Range<u64>,
}

impl File {
    /// Creates a file whose content is durable.
    pub(super) fn durable(content: Vec<u8>) -> Self {
        let image = Image {
            sectors: content.clone(),
            len: content.len(),
        };
        Self {
            cache: content,
            image,
            ..Self::default()
        }
    }

    pub(super) fn content(&self) -> &[u8] {
        &self.cache
    }

    /// Returns how many bytes from `offset` on precede the unreadable ones.
    pub(super) fn readable_bytes(&self, offset: u64) -> usize {
        if offset < self.unreadable.end.min(self.cache.len() as u64) {
            self.unreadable.start.saturating_sub(offset) as usize
        } else {
            usize::MAX
        }
    }

    pub(super) fn read(&self, offset: u64, buffer: &mut [u8]) -> usize {
        let rest = self.cache.get(offset as usize..).unwrap_or_default();
        let len = rest.len().min(buffer.len());
        buffer[..len].copy_from_slice(&rest[..len]);
        len
    }

    pub(super) fn write(&mut self, offset: usize, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        let old_len = self.cache.len();
        let end = offset + data.len();
        put(&mut self.cache, offset, data);
        for start in (offset - offset % SECTOR_BYTES..end).step_by(SECTOR_BYTES) {
            let mut sector = Box::new([0; SECTOR_BYTES]);
            let sector_end = start + self.read(start as u64, &mut sector[..]);
            self.unsynced.push(Change::Sector(start, sector));
            if sector_end > old_len {
                self.unsynced.push(Change::Grow(sector_end));
            }
        }
    }

    pub(super) fn truncate(&mut self, len: usize) {
        if len as u64 <= self.unreadable.start {
            self.unreadable = 0..0;
        }
        self.cache.resize(len, 0);
        self.unsynced.push(Change::Cut(len));
    }

    pub(super) fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            self.image.apply(&change);
        }
    }

    /// Loses some unsynced sectors. As on Linux, they stay in the cache, and no later sync writes
    /// them.
    pub(super) fn fail_sync(&mut self, random: &mut Random) {
        let percent = random.pick(&[0, 0, 50, 100]);
        self.unsynced
            .retain(|change| !matches!(change, Change::Sector(..)) || random.chance(percent));
    }

    /// Inverts a synced byte on the device only.
    pub(super) fn damage_behind_cache(&mut self, offset: usize) {
        self.image.sectors[offset] ^= 0xff;
    }

    /// Replaces the clean sectors of the cache with those of the device.
    pub(super) fn drop_cache(&mut self) {
        let mut image = self.image.clone();
        for change in &self.unsynced {
            image.apply(change);
        }
        self.cache = image.into_content();
    }

    /// Keeps `percent` of the unsynced sectors, and one of the lengths since the last sync.
    pub(super) fn lose_power(&mut self, percent: u64, random: &mut Random) {
        let lengths_end = match percent {
            0 => 0,
            _ if random.chance(percent) => self.unsynced.len(),
            _ => random.index(self.unsynced.len() + 1),
        };
        for (index, change) in self.unsynced.iter().enumerate() {
            let is_kept = match change {
                Change::Sector(..) => random.chance(percent),
                Change::Grow(_) | Change::Cut(_) => index < lengths_end,
            };
            if is_kept {
                self.image.apply(change);
            }
        }
        *self = Self {
            unreadable: self.unreadable.clone(),
            ..Self::durable(std::mem::take(&mut self.image).into_content())
        };
    }
}
