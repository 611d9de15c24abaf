//! The *origin headers*: fields that a source adds to a copy, so that [repeats](super::inputs) are
//! known.
//!
//! No name may contain `Stream-Source`, for which nats-server 2.9 would take it.

use data_encoding::BASE64URL_NOPAD;

use crate::interface::Nanos;
use crate::links::protocol::{Headers, nats_field, number};

/// The place of a message in an input of its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InputSequence {
    /// Hash of the input's key and epoch.
    pub(super) id: u64,
    /// Time of the message in the origin.
    pub(super) time: Nanos,
    /// Sequence of the message in the input.
    pub(super) sequence: u64,
}

impl InputSequence {
    /// Appends the three numbers in base 64, without the high zeros of the last one.
    fn encode(self, out: &mut Vec<u8>) {
        let numbers = [self.id, self.time.cast_unsigned(), self.sequence].map(u64::to_le_bytes);
        let bytes = &numbers.as_flattened()[..24 - self.sequence.leading_zeros() as usize / 8];
        let start = out.len();
        out.resize(start + BASE64URL_NOPAD.encode_len(bytes.len()), 0);
        BASE64URL_NOPAD.encode_mut(bytes, &mut out[start..]);
    }

    /// Returns the place that the origin headers of a stored copy have.
    pub(super) fn named_in(headers: &[u8]) -> Option<Self> {
        let text = nats_field(headers, "Input")?;
        let mut numbers = [[0; 8]; 3];
        let length = BASE64URL_NOPAD.decode_len(text.len()).ok()?;
        let bytes = numbers.as_flattened_mut().get_mut(..length)?;
        BASE64URL_NOPAD.decode_mut(text, bytes).ok()?;
        let [id, time, sequence] = numbers.map(u64::from_le_bytes);
        Some(Self {
            id,
            time: time.cast_signed(),
            sequence,
        })
    }
}

/// The origin headers of one copy. Most copies have none.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct OriginHeaders {
    /// The epoch in which the origin has stored the message, unless it is [plain](super::roots).
    pub(super) epoch: Option<Nanos>,
    /// For an old message that is fetched after a rollback: a time since which no other message
    /// with its sequence has been copied without an epoch.
    pub(super) since: Option<Nanos>,
    /// What recovery needs of the field `Nats-Stream-Source` that the copy replaces.
    pub(super) place: Option<InputSequence>,
}

impl OriginHeaders {
    /// The starts of the lines of all origin headers.
    pub(crate) const LINES: [&str; 3] = ["Nats-Origin-Epoch:", "Nats-Origin-Since:", "Nats-Input:"];

    pub(super) fn epoch_in(headers: &[u8]) -> Option<u64> {
        nats_field(headers, "Origin-Epoch").and_then(number)
    }

    pub(crate) fn since_in(headers: &[u8]) -> Option<u64> {
        nats_field(headers, "Origin-Since").and_then(number)
    }

    #[inline]
    pub(crate) fn add_to(self, headers: Headers) -> Headers {
        let headers = headers
            .number("Origin-Epoch", self.epoch.map(i64::cast_unsigned))
            .number("Origin-Since", self.since.map(i64::cast_unsigned));
        match self.place {
            Some(place) => headers.with("Input", |out| place.encode(out)),
            None => headers,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_headers_are_read_back_and_leave_the_next_copy() {
        for sequence in [0, 1, 256, u64::MAX] {
            let place = Some(InputSequence {
                id: 7,
                time: 8,
                sequence,
            });
            let origin_headers = OriginHeaders {
                epoch: Some(5),
                since: Some(6),
                place,
            };
            let buffer = &mut Vec::new();
            let headers = origin_headers.add_to(Headers::copy(buffer, b"", &[])).end();
            assert_eq!(InputSequence::named_in(headers), place);
            assert_eq!(
                OriginHeaders::epoch_in(headers).zip(OriginHeaders::since_in(headers)),
                Some((5, 6))
            );
            assert_eq!(
                Headers::copy(&mut Vec::new(), headers, &OriginHeaders::LINES).end(),
                b""
            );
        }
    }
}
