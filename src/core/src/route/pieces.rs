//! Divides the frames of a channel into *pieces*, and joins them again.
//!
//! ```text
//! kind u8 | length u16 | flow u64 | checksum u32 | content
//! ```
//!
//! Numbers are little-endian. The checksum is the CRC-32 of all other bytes. No line starts with a
//! kind, so protocol lines can stand between pieces. Only the last piece of a frame can be short.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

/// Kind of a piece after which its frame continues.
const MORE: u8 = 0xFE;
/// Kind of the last piece of a frame.
const LAST: u8 = 0xFF;
const CHECKSUM_AT: usize = 11;
const HEAD_BYTES: usize = CHECKSUM_AT + 4;
/// Size of a full piece. A flow sends about as much before the next one has its turn.
const PIECE_BYTES: usize = 64 * 1024;
const CONTENT_BYTES: usize = PIECE_BYTES - HEAD_BYTES;
/// Most bytes in a queue, apart from one *large* frame. Such a frame has over half of this size.
const QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory of a queued frame besides its content, if it has a flow of its own.
const ENTRY_BYTES: usize = 256;
/// Most bytes of the unfinished frames of a channel.
const UNFINISHED_BYTES_MAX: usize = u32::MAX as usize;

/// Returns whether `input` starts with a piece, and not with a protocol line.
pub(crate) fn is_piece(input: &[u8]) -> bool {
    matches!(input, [MORE | LAST, ..])
}

fn checksum(head: &[u8], content: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&head[..CHECKSUM_AT]);
    hasher.update(content);
    hasher.finalize().to_le_bytes()
}

fn head(kind: u8, flow: u64, content: &[u8]) -> [u8; HEAD_BYTES] {
    let mut head = [kind; HEAD_BYTES];
    head[1..3].copy_from_slice(&(content.len() as u16).to_le_bytes());
    head[3..CHECKSUM_AT].copy_from_slice(&flow.to_le_bytes());
    let sum = checksum(&head, content);
    head[CHECKSUM_AT..].copy_from_slice(&sum);
    head
}

fn is_large(frame: &Bytes) -> bool {
    frame.len() > QUEUE_BYTES_MAX / 2
}

/// Frames that wait for a channel.
#[derive(Debug, Default)]
pub(crate) struct FrameQueue {
    /// The frames of each flow, and how many bytes of the first one are written.
    flows: BTreeMap<u64, (VecDeque<Bytes>, usize)>,
    /// The keys of `flows` in the order of their turns.
    turns: VecDeque<u64>,
    /// Memory of the frames that are not large.
    bytes: usize,
    has_large: bool,
}

impl FrameQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Adds a frame, or drops it if the queue is full.
    pub(crate) fn push(&mut self, flow: u64, frame: Bytes) {
        let bytes = self.bytes + frame.len() + ENTRY_BYTES;
        match is_large(&frame) {
            true if !self.has_large => self.has_large = true,
            false if bytes <= QUEUE_BYTES_MAX => self.bytes = bytes,
            _ => return,
        }
        let (frames, _) = self.flows.entry(flow).or_default();
        if frames.is_empty() {
            self.turns.push_back(flow);
        }
        frames.push_back(frame);
    }

    /// Sends queued frames of the next flow. `write` gets the head and the content of each piece.
    pub(crate) fn write_turn(&mut self, mut write: impl FnMut(&[u8], &[u8])) {
        let Some(flow) = self.turns.pop_front() else {
            return;
        };
        let ((frames, at), mut written) = (self.flows.entry(flow).or_default(), 0);
        while let Some(frame) = frames.front() {
            if written >= PIECE_BYTES {
                return self.turns.push_back(flow);
            }
            let content = &frame[*at..frame.len().min(*at + CONTENT_BYTES)];
            *at += content.len();
            written += HEAD_BYTES + content.len();
            let kind = if *at == frame.len() { LAST } else { MORE };
            write(&head(kind, flow, content), content);
            if kind == LAST {
                match is_large(frame) {
                    true => self.has_large = false,
                    false => self.bytes -= frame.len() + ENTRY_BYTES,
                }
                *at = 0;
                frames.pop_front();
            }
        }
        self.flows.remove(&flow);
    }
}

/// Frames of which some pieces have arrived.
#[derive(Debug, Default)]
pub(crate) struct Unfinished {
    flows: BTreeMap<u64, Vec<u8>>,
    bytes: usize,
}

impl Unfinished {
    /// Reads the [piece](is_piece) at the start of `input`, and passes the frame that it ends to
    /// `deliver`. Returns its length, which exceeds that of `input` if it is incomplete.
    ///
    /// # Errors
    /// Returns why the channel must be closed.
    pub(crate) fn read(
        &mut self,
        input: &[u8],
        deliver: impl FnOnce(u64, Bytes),
    ) -> Result<usize, &'static str> {
        let Some(head) = input.first_chunk::<HEAD_BYTES>() else {
            return Ok(HEAD_BYTES);
        };
        let [kind, low, high, flow @ .., _, _, _, _] = *head;
        let len = HEAD_BYTES + usize::from(u16::from_le_bytes([low, high]));
        if len > PIECE_BYTES || kind == MORE && len < PIECE_BYTES {
            return Err("Frame of a member has a wrong length");
        }
        let Some(content) = input.get(HEAD_BYTES..len) else {
            return Ok(len);
        };
        if head[CHECKSUM_AT..] != checksum(head, content) {
            return Err("Frame of a member has a wrong checksum");
        }
        if content.len() > UNFINISHED_BYTES_MAX - self.bytes {
            return Err("Frames of a member are too large");
        }
        let flow = u64::from_le_bytes(flow);
        let mut frame = self.flows.remove(&flow).unwrap_or_default();
        frame.extend_from_slice(content);
        self.bytes += content.len();
        if kind == MORE {
            self.flows.insert(flow, frame);
        } else {
            self.bytes -= frame.len();
            deliver(flow, frame.into());
        }
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_whole_frames_and_has_room_for_a_large_one() {
        let large = Bytes::from(vec![0; QUEUE_BYTES_MAX + 1]);
        let medium = large.slice(..QUEUE_BYTES_MAX / 2);
        let (mut queue, mut unfinished) = (FrameQueue::default(), Unfinished::default());
        for (flow, frame) in (0..).zip([&large, &large, &medium, &medium, &Bytes::new()]) {
            queue.push(flow, frame.clone());
        }
        let mut got = Vec::new();
        while !queue.is_empty() {
            queue.write_turn(|head, content| {
                let piece = [head, content].concat();
                let len = unfinished.read(&piece, |flow, frame| got.push((flow, frame.len())));
                assert_eq!(len, Ok(piece.len()));
            });
        }
        assert_eq!(got, [(4, 0), (2, medium.len()), (0, large.len())]);
        assert!(queue.bytes == 0 && !queue.has_large && unfinished.bytes == 0);
    }

    #[test]
    fn no_changed_bit_gives_a_frame() {
        let piece = [&head(LAST, 7, b"abc")[..], b"abc"].concat();
        for bit in 0..piece.len() * 8 {
            let mut changed = piece.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            let _ = Unfinished::default().read(&changed, |_, _| panic!("bit {bit}"));
        }
    }
}
