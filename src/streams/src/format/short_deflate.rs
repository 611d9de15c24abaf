//! Raw DEFLATE (RFC 1951) for many short inputs with the same dictionary.
//!
//! zlib cannot keep a prepared dictionary. It hashes it again for each input, which takes far
//! longer than compressing a log line. This compressor hashes it once, and writes one block with
//! the fixed codes. Codes of their own rarely pay for short inputs.

/// Longest input in bytes.
pub(super) const INPUT_BYTES_MAX: usize = 2 << 10;

/// Longest distance of a match, by the format.
const WINDOW_BYTES: usize = 32 << 10;

/// Shortest match that is sought. A shorter one takes about as many bits as its bytes.
const MATCH_BYTES_MIN: usize = 4;

/// Longest match, by the format.
const MATCH_BYTES_MAX: usize = 258;

/// Number of earlier places that a search compares.
const CANDIDATES_MAX: usize = 16;

/// Number of bits in a hash.
const HASH_BITS: u32 = 13;

/// End of a chain of places.
const NOWHERE: u16 = u16::MAX;

/// Writer of the symbols of a block.
#[derive(Default)]
struct Bits {
    bytes: Vec<u8>,
    pending: u64,
    pending_count: u32,
}

impl Bits {
    fn put(&mut self, value: u32, count: u32) {
        self.pending |= u64::from(value) << self.pending_count;
        self.pending_count += count;
        while self.pending_count >= 8 {
            self.bytes.push(self.pending as u8);
            self.pending >>= 8;
            self.pending_count -= 8;
        }
    }

    /// Appends a Huffman code, which starts with its highest bit.
    fn put_code(&mut self, code: u32, count: u32) {
        self.put(code.reverse_bits() >> (32 - count), count);
    }

    /// Appends a literal, the end of the block or a length, as section 3.2.6 numbers them.
    fn put_symbol(&mut self, symbol: u32) {
        match symbol {
            ..144 => self.put_code(0x30 + symbol, 8),
            144..256 => self.put_code(0x190 + symbol - 144, 9),
            256..280 => self.put_code(symbol - 256, 7),
            280.. => self.put_code(0xc0 + symbol - 280, 8),
        }
    }

    /// Appends a match. Each power of two has four symbols for lengths, and two for distances.
    fn put_match(&mut self, length: usize, distance: usize) {
        if length == MATCH_BYTES_MAX {
            self.put_symbol(285);
        } else {
            let value = length as u32 - 3;
            let extra = (value | 4).ilog2() - 2;
            self.put_symbol(257 + 4 * extra + (value >> extra));
            self.put(value & ((1 << extra) - 1), extra);
        }
        let value = distance as u32 - 1;
        let extra = (value | 2).ilog2() - 1;
        self.put_code(2 * extra + (value >> extra), 5);
        self.put(value & ((1 << extra) - 1), extra);
    }
}

/// Compressor with a prepared dictionary.
pub(super) struct ShortDeflater {
    /// The dictionary, and during a run the input.
    text: Vec<u8>,
    /// The last place in `text` for each hash.
    heads: Vec<u16>,
    /// For each hashed place, the previous one with the same hash.
    chains: Vec<u16>,
    bits: Bits,
}

impl ShortDeflater {
    pub(super) fn new(dictionary: &[u8]) -> Self {
        assert!(dictionary.len() + INPUT_BYTES_MAX <= WINDOW_BYTES);
        let mut deflater = Self {
            text: dictionary.to_vec(),
            heads: vec![NOWHERE; 1 << HASH_BITS],
            chains: Vec::new(),
            bits: Bits::default(),
        };
        deflater.hash_below(dictionary.len());
        deflater
    }

    /// Returns the hash of the bytes at a place, unless too few follow it.
    fn hash(&self, place: usize) -> Option<usize> {
        let word = u32::from_le_bytes(*self.text[place..].first_chunk::<MATCH_BYTES_MIN>()?);
        Some((word.wrapping_mul(0x9e37_79b1) >> (32 - HASH_BITS)) as usize)
    }

    /// Adds the places before `end` to the chains.
    fn hash_below(&mut self, end: usize) {
        for place in self.chains.len()..end {
            let Some(hash) = self.hash(place) else { break };
            self.chains
                .push(std::mem::replace(&mut self.heads[hash], place as u16));
        }
    }

    /// Returns the length and the distance of the longest match for a place.
    fn find(&self, place: usize) -> Option<(usize, usize)> {
        let wanted = &self.text[place..self.text.len().min(place + MATCH_BYTES_MAX)];
        let mut candidate = self.heads[self.hash(place)?];
        let mut best = None;
        let mut best_length = MATCH_BYTES_MIN - 1;
        for _ in 0..CANDIDATES_MAX {
            if candidate == NOWHERE || best_length == wanted.len() {
                break;
            }
            let start = usize::from(candidate);
            if self.text[start + best_length] == wanted[best_length] {
                let pairs = wanted.iter().zip(&self.text[start..]);
                let length = pairs.take_while(|(a, b)| a == b).count();
                if length > best_length {
                    best_length = length;
                    best = Some((length, place - start));
                }
            }
            candidate = self.chains[start];
        }
        best
    }

    /// Returns the compressed form of `parts`, which have at most [`INPUT_BYTES_MAX`] together.
    pub(super) fn run(&mut self, parts: [&[u8]; 2]) -> &[u8] {
        let start = self.text.len();
        let prepared = self.chains.len();
        parts.iter().for_each(|it| self.text.extend_from_slice(it));
        assert!(self.text.len() <= start + INPUT_BYTES_MAX);
        self.bits.bytes.clear();
        // The last block, with the fixed codes.
        self.bits.put(0b011, 3);
        let mut place = start;
        while place < self.text.len() {
            self.hash_below(place);
            if let Some((length, distance)) = self.find(place) {
                self.bits.put_match(length, distance);
                place += length;
            } else {
                self.bits.put_symbol(self.text[place].into());
                place += 1;
            }
        }
        self.bits.put_symbol(256);
        self.bits.put(0, (8 - self.bits.pending_count) % 8);
        for place in (prepared..self.chains.len()).rev() {
            let hash = self.hash(place).expect("the place has been hashed");
            self.heads[hash] = self.chains[place];
        }
        self.chains.truncate(prepared);
        self.text.truncate(start);
        &self.bits.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::super::deflate::Inflater;
    use super::*;
    use crate::simulated::Random;

    /// Checks that zlib reads the output, and returns its length.
    fn round_trip(deflater: &mut ShortDeflater, dictionary: &[u8], input: &[u8]) -> usize {
        let packed = deflater.run(input.split_at(input.len() / 3).into());
        let mut plain = Vec::new();
        Inflater::default()
            .run(dictionary, packed, input.len(), &mut plain)
            .unwrap();
        assert_eq!(plain, input);
        packed.len()
    }

    #[test]
    fn zlib_reads_matches_of_each_length_and_distance() {
        let mut random = Random::new(1);
        let dictionary = Vec::from_iter((0..10 << 10).map(|_| random.number() as u8));
        let mut deflater = ShortDeflater::new(&dictionary);
        for start in 0..dictionary.len() {
            let input = Vec::from_iter(
                dictionary[start..]
                    .iter()
                    .copied()
                    .cycle()
                    .take(start % 263),
            );
            assert!(round_trip(&mut deflater, &dictionary, &input) <= 10);
        }
    }

    #[test]
    fn zlib_reads_random_texts() {
        for seed in 0..gnatsd_tiers::by_tier(100, 2000) {
            let mut random = Random::new(seed);
            let letters = random.pick(&[1, 2, 5, 256]);
            let mut text = |most: usize| {
                let length = random.index(most + 1) >> random.index(12);
                Vec::from_iter((0..length).map(|_| random.below(letters) as u8))
            };
            let dictionary = text(8 << 10);
            let mut deflater = ShortDeflater::new(&dictionary);
            for _ in 0..10 {
                round_trip(&mut deflater, &dictionary, &text(INPUT_BYTES_MAX));
            }
        }
    }
}
