//! Header of a frame, and the masking of its payload (RFC 6455, section 5).

/// Bit of the first byte that marks the last frame of a message.
pub(super) const FIN: u8 = 0x80;
/// Bit of the first byte that marks a compressed message (RSV1).
pub(super) const COMPRESSED: u8 = 0x40;
/// Bits of the first byte that no extension of this server uses (RSV2 and RSV3).
pub(super) const RESERVED: u8 = 0x30;

/// Bit of the second byte that marks a masked frame.
pub(super) const MASKED: u8 = 0x80;

/// Opcode of a frame that continues a message.
pub(super) const CONTINUATION: u8 = 0;
/// Opcode of the first frame of a text message.
pub(super) const TEXT: u8 = 1;
/// Opcode of the first frame of a binary message.
pub(super) const BINARY: u8 = 2;
/// Opcode of a close frame. This and all higher opcodes are those of control frames.
pub(super) const CLOSE: u8 = 8;
/// Opcode of a ping frame.
pub(super) const PING: u8 = 9;
/// Opcode of a pong frame.
pub(super) const PONG: u8 = 10;

/// Maximum length of the header of a client's frame, in bytes.
pub(super) const HEADER_BYTES_MAX: usize = 14;
/// Maximum length of the payload of a control frame, in bytes.
pub(super) const CONTROL_BYTES_MAX: usize = 125;

/// Header of a frame that a client has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// First byte, with the flags and the opcode.
    pub(super) first: u8,
    pub(super) has_mask_bit: bool,
    /// Length of the payload in bytes.
    pub(super) len: u64,
    pub(super) mask: Mask,
}

impl Header {
    /// Parses the header at the start of `bytes`, and returns it with its length. Returns `None` if
    /// it is incomplete.
    ///
    /// A masking key is read only if the client `masks` and the frame has the bit for it.
    #[inline]
    pub(super) fn parse(bytes: &[u8], masks: bool) -> Option<(Header, usize)> {
        let (&[first, second], rest) = bytes.split_first_chunk()?;
        let (len, mut end) = match second & 0x7f {
            126 => (u16::from_be_bytes(*rest.first_chunk()?).into(), 4),
            127 => (u64::from_be_bytes(*rest.first_chunk()?), 10),
            len => (len.into(), 2),
        };
        let has_mask_bit = second & MASKED != 0;
        let mut mask = Mask::default();
        if masks && has_mask_bit {
            mask = Mask(u32::from_le_bytes(*bytes.get(end..)?.first_chunk()?));
            end += 4;
        }
        Some((
            Header {
                first,
                has_mask_bit,
                len,
                mask,
            },
            end,
        ))
    }

    #[inline]
    pub(super) fn opcode(self) -> u8 {
        self.first & 0x0f
    }
}

/// Masking key of a frame. Its lowest byte belongs to the next byte of the payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Mask(u32);

impl Mask {
    pub(super) fn new(key: [u8; 4]) -> Self {
        Mask(u32::from_le_bytes(key))
    }

    /// Masks or unmasks `from` into `to`, which has the same length.
    #[inline]
    pub(super) fn copy(self, from: &[u8], to: &mut [u8]) {
        let key = u64::from(self.0) << 32 | u64::from(self.0);
        let (from_words, from_rest) = from.as_chunks::<8>();
        let (to_words, to_rest) = to.as_chunks_mut::<8>();
        // The compiler turns this loop into vector instructions.
        for (to, from) in to_words.iter_mut().zip(from_words) {
            *to = (u64::from_le_bytes(*from) ^ key).to_le_bytes();
        }
        for ((to, from), key) in to_rest.iter_mut().zip(from_rest).zip(key.to_le_bytes()) {
            *to = from ^ key;
        }
    }

    /// Moves the key past `len` bytes of the payload.
    #[inline]
    pub(super) fn advance(&mut self, len: usize) {
        self.0 = self.0.rotate_right(8 * (len % 4) as u32);
    }
}

/// Encoded header of a frame that the server sends. It is a whole message without a mask.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prefix([u8; 4]);

impl Prefix {
    /// Creates the header for `len` bytes. `kind` is the opcode, perhaps with [`COMPRESSED`].
    #[inline]
    pub(super) fn new(kind: u8, len: u16) -> Self {
        match len.to_be_bytes() {
            [0, short @ ..126] => Prefix([FIN | kind, short, 0, 0]),
            [high, low] => Prefix([FIN | kind, 126, high, low]),
        }
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.0[..if self.0[1] == 126 { 4 } else { 2 }]
    }
}
