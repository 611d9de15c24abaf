//! Numbers that identify requests to io_uring. The kernel returns them with the completions.
//!
//! ```text
//!   bits 63..32                 bits 31..1                 bit 0
//!   generation of the slot      index of the slot          direction: 0 read, 1 write
//!   position in the batch       0x7fff_ffff                1          (write)
//!   0 to 2                      0x7fff_ffff                0          (wake-up, cancel, alarm)
//! ```

use super::Direction;
use crate::Token;

/// Reserved slot index for io_uring requests that are not tied to a registered socket.
const NO_SLOT: u32 = u32::MAX >> 1;

/// Identifies an io_uring request and its purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestId {
    /// Poll request that waits for a registered socket to become readable or writable.
    Poll {
        token: Token,
        generation: u32,
        direction: Direction,
    },
    /// Poll request that waits for a wake-up from another thread.
    WakeUp,
    /// Cancellation of another request. Its result is ignored.
    Cancel,
    /// Poll request that waits for the timer of the shard.
    Alarm,
    /// Socket write, identified by its index in the batch of writes.
    Write(u32),
}

impl RequestId {
    /// Encodes the request ID as an io_uring `user_data` value.
    pub(super) fn encode(self) -> u64 {
        let (high, index, is_write) = match self {
            Self::Poll {
                token,
                generation,
                direction,
            } => {
                debug_assert!(token.0 < NO_SLOT, "no socket has this index");
                (generation, token.0, direction == Direction::Write)
            }
            Self::WakeUp => (0, NO_SLOT, false),
            Self::Cancel => (1, NO_SLOT, false),
            Self::Alarm => (2, NO_SLOT, false),
            Self::Write(position) => (position, NO_SLOT, true),
        };
        u64::from(high) << 32 | u64::from(index) << 1 | u64::from(is_write)
    }

    /// Decodes a request ID from an io_uring `user_data` value.
    pub(super) fn decode(id: u64) -> Self {
        // The shifts and the mask leave at most 32 bits.
        let (high, low) = ((id >> 32) as u32, (id & u64::from(u32::MAX)) as u32);
        let (index, is_write) = (low >> 1, low & 1 == 1);
        match (index, is_write) {
            (NO_SLOT, true) => Self::Write(high),
            (NO_SLOT, false) if high == 0 => Self::WakeUp,
            (NO_SLOT, false) if high == 1 => Self::Cancel,
            (NO_SLOT, false) => Self::Alarm,
            _ => Self::Poll {
                token: Token(index),
                generation: high,
                direction: if is_write {
                    Direction::Write
                } else {
                    Direction::Read
                },
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_has_its_own_number() {
        let poll = |index, generation, direction| RequestId::Poll {
            token: Token(index),
            generation,
            direction,
        };
        let requests = [
            poll(0, 0, Direction::Read),
            poll(0, 0, Direction::Write),
            poll(0, u32::MAX, Direction::Read),
            poll(NO_SLOT - 1, u32::MAX, Direction::Write),
            poll(NO_SLOT - 1, 0, Direction::Read),
            RequestId::WakeUp,
            RequestId::Cancel,
            RequestId::Alarm,
            RequestId::Write(0),
            RequestId::Write(u32::MAX),
        ];
        for (at, request) in requests.iter().enumerate() {
            assert_eq!(RequestId::decode(request.encode()), *request);
            let others = &requests[at + 1..];
            assert!(
                others
                    .iter()
                    .all(|other| other.encode() != request.encode())
            );
        }
    }
}
