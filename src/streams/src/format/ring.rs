//! The layout of the shared log: two seals, and a *ring* of pages that is written again and again.
//!
//! A *position* counts all bytes that the ring has taken, so it never repeats. Each write starts on
//! a page and names its position, which tells it from the content of an earlier lap.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::numbers::{Reader, put_all};
use super::record::{FILE_HEAD_BYTES, FileKind, HEAD_BYTES, PAGE_BYTES, Record, Salt, Version};
use super::unknown;

/// Largest write that its seal has a copy of, in bytes. A larger one needs two syncs.
pub(crate) const COPY_BYTES_MAX: usize = 32 << 10;

/// Most bytes of a seal without its copy.
pub(crate) const SEAL_HEAD_BYTES: usize = 128;

/// Most zeros by which a log grows ahead of small writes, whose syncs then change no length.
pub(crate) const LOG_ZEROS_MAX: usize = 128 << 10;

/// Most bytes of the owner, the lease and the length before a part.
const PART_HEAD_BYTES: usize = 24;

/// Salt of the seals. The writes have the random id of the file.
const SEAL_SALT: Salt = Salt(2);

/// Returns the room of one seal.
pub(crate) const fn seal_bytes(copy_bytes_max: usize) -> usize {
    (copy_bytes_max + SEAL_HEAD_BYTES).next_multiple_of(PAGE_BYTES)
}

/// What a stream or a replica writes at once. Only its owner knows the meaning.
pub(crate) trait Part: Send + Sync {
    /// Returns an upper bound for the length of the encoded part.
    fn bytes(&self) -> usize;

    fn encode(&self, out: &mut Vec<u8>);

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.bytes());
        self.encode(&mut bytes);
        bytes
    }
}

impl Part for Vec<u8> {
    fn bytes(&self) -> usize {
        self.len()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }
}

/// A part with the id of its stream, and the lease under which that has written it.
#[derive(Clone)]
pub(crate) struct Logged {
    pub(crate) owner: u64,
    pub(crate) lease: u64,
    pub(crate) part: Arc<dyn Part>,
}

impl Logged {
    /// Returns an upper bound for its bytes in a write.
    pub(crate) fn bytes(&self) -> usize {
        PART_HEAD_BYTES + self.part.bytes()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_all(out, &[self.owner, self.lease]);
        let start = out.len() + size_of::<u32>();
        out.resize(start, 0);
        self.part.encode(out);
        let length = (out.len() - start) as u32;
        out[start - size_of::<u32>()..start].copy_from_slice(&length.to_le_bytes());
    }

    fn decode(reader: &mut Reader) -> Option<Self> {
        let owner = reader.number()?;
        let lease = reader.number()?;
        let (length, rest) = reader.0.split_first_chunk()?;
        let (part, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        reader.0 = rest;
        Some(Self {
            owner,
            lease,
            part: Arc::new(part.to_vec()),
        })
    }
}

/// What recovery finds in the shared log.
#[derive(Default)]
pub(crate) struct SharedContent {
    /// Id of the file, or `None` if a write that was synced may be missing.
    pub(crate) id: Option<u64>,
    /// The intact parts in their order.
    pub(crate) parts: Vec<Logged>,
}

/// The state of a ring after a write, as its seal has it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ring {
    id: u64,
    seal_bytes: usize,
    capacity: usize,
    /// Number of the last write.
    number: u64,
    /// Position of the oldest write that recovery needs.
    start: u64,
    /// Positions of the last write, and behind it.
    last: u64,
    end: u64,
    /// Position up to which the file has grown.
    grown: u64,
}

/// The bytes of one write, in whole pages.
pub(crate) struct RingWrite {
    buffer: Vec<u8>,
    /// Ranges of the buffer with their offsets in the file. The second one is empty unless the
    /// write crosses the end of the ring.
    places: [(u64, Range<usize>); 2],
    pub(crate) seal: Vec<u8>,
    pub(crate) seal_offset: u64,
    /// Whether the seal has a copy.
    pub(crate) is_small: bool,
    /// Whether the seal must not reach the disk before the write.
    pub(crate) needs_two_syncs: bool,
}

impl RingWrite {
    /// Returns the pieces with their offsets. In memory, too, each starts on a page.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let places = self.places.iter().filter(|it| !it.1.is_empty());
        places.map(|(offset, range)| (*offset, &self.buffer[range.clone()]))
    }
}

impl Ring {
    /// Returns an empty ring for at least `capacity` bytes.
    pub(crate) fn new(id: u64, seal_bytes: usize, capacity: usize) -> Self {
        Self {
            id,
            seal_bytes,
            capacity: capacity.next_multiple_of(PAGE_BYTES),
            number: 0,
            start: 0,
            last: 0,
            end: 0,
            grown: 0,
        }
    }

    /// Returns an upper bound for the bytes of a write with these parts.
    pub(crate) fn bytes_for<'a>(parts: impl Iterator<Item = &'a Logged>) -> usize {
        (HEAD_BYTES + parts.map(Logged::bytes).sum::<usize>()).next_multiple_of(PAGE_BYTES)
    }

    pub(crate) fn capacity(&self) -> usize {
        self.capacity
    }

    /// Returns the position of the next write.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Returns whether a write leaves all that the last seal needs.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        (self.end - self.start) as usize + bytes <= self.capacity
    }

    fn salt(&self) -> Salt {
        Salt(self.id as u32)
    }

    fn offset(&self, position: u64) -> usize {
        (position % self.capacity as u64) as usize
    }

    /// Encodes a write, and moves behind it. Afterwards, recovery reads from `start` on.
    ///
    /// Without `needs_seal`, only the next seal confirms a large write. Until then, its damage
    /// looks like a torn write.
    pub(crate) fn write(&mut self, parts: &[Logged], start: u64, needs_seal: bool) -> RingWrite {
        let mut buffer = Vec::<u8>::with_capacity(PAGE_BYTES + Self::bytes_for(parts.iter()));
        let first = buffer.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
        buffer.resize(first, 0);
        let record = Record {
            sequence: self.end,
            ..Record::default()
        };
        record.encode_with(self.salt(), &mut buffer, |out| {
            parts.iter().for_each(|it| it.encode(out));
        });
        let length = buffer.len() - first;
        let is_small = length + SEAL_HEAD_BYTES <= self.seal_bytes;
        self.number += 1;
        self.start = start;
        self.last = self.end;
        self.end += length.next_multiple_of(PAGE_BYTES) as u64;
        let seal = match is_small || needs_seal {
            true => self.encode_seal(if is_small { &buffer[first..] } else { &[] }),
            false => Self {
                end: self.last,
                ..*self
            }
            .encode_seal(&[]),
        };
        let mut end = self.end;
        if is_small && self.grown < end && end < self.capacity as u64 {
            end = (end + self.last.min(LOG_ZEROS_MAX as u64)).min(self.capacity as u64);
        }
        self.grown = self.grown.max(end);
        buffer.resize(first + (end - self.last) as usize, 0);
        let offset = self.offset(self.last);
        let middle = buffer.len().min(first + self.capacity - offset);
        let body = 2 * self.seal_bytes;
        RingWrite {
            places: [
                ((body + offset) as u64, first..middle),
                (body as u64, middle..buffer.len()),
            ],
            buffer,
            seal,
            seal_offset: self.number % 2 * self.seal_bytes as u64,
            is_small,
            needs_two_syncs: needs_seal && !is_small,
        }
    }

    /// Returns the whole file of a new ring whose first write has these parts.
    pub(crate) fn first_file(&mut self, parts: &[Logged]) -> Vec<u8> {
        let write = self.write(parts, 0, true);
        let mut file = Vec::new();
        for end in [self.seal_bytes, 2 * self.seal_bytes] {
            file.extend_from_slice(&write.seal);
            file.resize(end, 0);
        }
        write.pieces().for_each(|it| file.extend_from_slice(it.1));
        file
    }

    fn encode_seal(&self, copy: &[u8]) -> Vec<u8> {
        let mut fields = Vec::new();
        let sizes = [self.seal_bytes, self.capacity].map(|it| (it / PAGE_BYTES) as u64);
        put_all(&mut fields, &[self.id, sizes[0], sizes[1]]);
        put_all(&mut fields, &[self.start, self.last, self.end]);
        let mut seal = FileKind::Log.head(Version::Two);
        seal.reserve(seal_bytes(copy.len()));
        let record = Record {
            sequence: self.number,
            subject: &fields,
            payload: copy,
            ..Record::default()
        };
        record.encode(SEAL_SALT, &mut seal);
        // The system would first read a page that is written only in part.
        seal.resize(seal.len().next_multiple_of(PAGE_BYTES), 0);
        seal
    }

    /// Returns the state in a seal, and its copy.
    fn decode_seal(seal: &[u8]) -> Option<(Self, &[u8])> {
        let record = Record::decode(&seal[FILE_HEAD_BYTES..], SEAL_SALT)?;
        let fields = &mut Reader(record.subject);
        let pages = |count: u16| Some(usize::from(count) * PAGE_BYTES).filter(|it| *it > 0);
        let ring = Self {
            number: record.sequence,
            id: fields.number().filter(|it| *it > 0)?,
            seal_bytes: pages(fields.number()?.try_into().ok()?)?,
            capacity: fields.small().filter(|it| *it > 0)? as usize * PAGE_BYTES,
            start: fields.count()?,
            last: fields.count()?,
            end: fields.count()?,
            grown: 0,
        };
        Some((ring, record.payload))
    }

    /// Reads a file. Returns `None` if it is no ring, and an error for a later format.
    ///
    /// Only a simulation sets `believes_old_laps`.
    pub(crate) fn recover(
        file: &[u8],
        believes_old_laps: bool,
    ) -> io::Result<Option<SharedContent>> {
        let head = FileKind::Log.head(Version::Two);
        let seal_at = |offset| {
            file.get(offset..)
                .filter(|it: &&[u8]| it.starts_with(&head))
        };
        // The search goes backwards, because the first seal may have a copy of any message.
        let mut offsets = (PAGE_BYTES..=seal_bytes(COPY_BYTES_MAX)).rev();
        let second = offsets.find_map(|it| seal_at(it).filter(|_| it % PAGE_BYTES == 0));
        let seals = seal_at(0).into_iter().chain(second);
        let valid = seals.clone().filter_map(Self::decode_seal);
        match valid.max_by_key(|it| it.0.number) {
            Some((ring, copy)) => ring.read_writes(file, copy, believes_old_laps).map(Some),
            None => Ok(seals.last().map(|_| SharedContent::default())),
        }
    }

    fn read_writes(
        &self,
        file: &[u8],
        copy: &[u8],
        believes_old_laps: bool,
    ) -> io::Result<SharedContent> {
        let Some(body) = file.get(2 * self.seal_bytes..) else {
            // The other seal may be the newer one.
            return Ok(SharedContent::default());
        };
        let (newer, older) =
            body[..body.len().min(self.capacity)].split_at(self.offset(self.start).min(body.len()));
        let is_whole = body.len() >= self.capacity;
        let body = [older, if is_whole { newer } else { &[] }].concat();
        let mut content = SharedContent {
            id: Some(self.id),
            parts: Vec::new(),
        };
        let mut position = self.start;
        loop {
            let decode = |bytes| {
                let record = Record::decode(bytes, self.salt());
                record.filter(|it| it.sequence == position || believes_old_laps)
            };
            let rest = body.get((position - self.start) as usize..);
            let copy = || decode(copy).filter(|_| position == self.last);
            let Some(write) = rest.and_then(decode).or_else(copy) else {
                if position >= self.end {
                    return Ok(content);
                }
                // Streams without replicas have no other copy of the writes behind the damage.
                content.id = None;
                if rest.is_none() {
                    return Ok(content);
                }
                position += PAGE_BYTES as u64;
                continue;
            };
            let reader = &mut Reader(write.payload);
            while !reader.0.is_empty() {
                let part = Logged::decode(reader).ok_or_else(|| unknown("write of the log"))?;
                content.parts.push(part);
            }
            position += write.length().next_multiple_of(PAGE_BYTES) as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::Random;

    fn part(owner: u64, bytes: usize) -> [Logged; 1] {
        let part = Arc::new(vec![7; bytes]);
        [Logged {
            owner,
            lease: 1,
            part,
        }]
    }

    fn put(file: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
        let end = offset as usize + bytes.len();
        file.resize(file.len().max(end), 0);
        file[offset as usize..end].copy_from_slice(bytes);
    }

    /// Returns a file after `count` writes, of which the last three are needed.
    fn file_after(count: u64, bytes_max: usize) -> Vec<u8> {
        let mut random = Random::new(count);
        let mut ring = Ring::new(9, PAGE_BYTES, 13 * PAGE_BYTES);
        let mut file = ring.first_file(&part(0, 1));
        let mut positions = vec![0];
        for owner in 1..count {
            let parts = part(owner, random.index(bytes_max));
            assert!(ring.has_room_for(Ring::bytes_for(parts.iter())));
            positions.push(ring.end());
            let write = ring.write(&parts, positions[positions.len().saturating_sub(3)], true);
            for (offset, piece) in write.pieces() {
                assert_eq!((offset as usize | piece.len()) % PAGE_BYTES, 0);
                put(&mut file, offset, piece);
            }
            put(&mut file, write.seal_offset, &write.seal);
        }
        assert!(file.len() <= 15 * PAGE_BYTES);
        file
    }

    fn owners(file: &[u8]) -> (Option<u64>, Vec<u64>) {
        let content = Ring::recover(file, false).unwrap().unwrap();
        let owners = content.parts.iter().map(|it| it.owner);
        (content.id, owners.collect())
    }

    #[test]
    fn recovery_finds_the_needed_writes_in_each_lap() {
        for count in 1..60 {
            let needed = Vec::from_iter(count.max(3) - 3..count);
            assert_eq!(owners(&file_after(count, 12_000)), (Some(9), needed));
        }
    }

    #[test]
    fn lost_page_is_harmless_or_noticed_and_costs_one_write() {
        for (count, bytes_max) in [(5, 100), (30, 100), (30, 12_000), (31, 12_000)] {
            let file = file_after(count, bytes_max);
            for page in 0..file.len() / PAGE_BYTES {
                let mut damaged = file.clone();
                damaged[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
                let (id, found) = owners(&damaged);
                let missing = (count - 3..count).filter(|it| !found.contains(it));
                assert_eq!(missing.count(), usize::from(id.is_none()), "page {page}");
            }
        }
    }

    #[test]
    fn write_without_a_seal_counts_if_it_is_whole() {
        let mut ring = Ring::new(9, PAGE_BYTES, 13 * PAGE_BYTES);
        let mut file = ring.first_file(&part(0, 1));
        let write = ring.write(&part(1, 9000), 0, false);
        put(&mut file, write.seal_offset, &write.seal);
        assert_eq!(owners(&file), (Some(9), vec![0]));
        write
            .pieces()
            .for_each(|(offset, piece)| put(&mut file, offset, piece));
        assert_eq!(owners(&file), (Some(9), vec![0, 1]));
    }

    #[test]
    fn cut_file_never_hides_a_loss() {
        let file = file_after(30, 12_000);
        for length in (FILE_HEAD_BYTES..file.len()).step_by(1000) {
            let (id, found) = owners(&file[..length]);
            assert!(id.is_none() || found == [27, 28, 29], "{length}");
        }
    }
}
