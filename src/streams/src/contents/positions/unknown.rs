//! The *unknown position* of an imported source: nats-server may have copied messages beyond the
//! stored one, and then removed them. These are the *uncertain* messages. The source stores them
//! again, unless their origin has a durable consumer of nats-server that knows the position.

use crate::interface::Nanos;

/// What a source does with the uncertain messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnknownPosition {
    /// The messages after `position` that are older than `end` may have been copied. The first copy
    /// ends this.
    Open { position: u64, end: Nanos },
    /// Like [`Open`](Self::Open), but the stream still has an older message. The source goes on
    /// after `position` even with a consumer of nats-server.
    Waived { position: u64, end: Nanos },
    /// The source has skipped the uncertain messages, which end with `last`. Only a stored position
    /// has this state.
    Skipped { last: u64 },
    /// An operator has set a start, from which the source fetches the messages up to `last` after
    /// all. It has those after them up to `copied`.
    Decided { last: u64, copied: u64 },
}

impl UnknownPosition {
    /// Returns the stored numbers `doubt`, `uncopied` and `decided`.
    pub(super) fn numbers(unknown: Option<Self>) -> [u64; 3] {
        match unknown {
            None => [0; 3],
            Some(Self::Open { position, end }) => [position, end.cast_unsigned(), 0],
            Some(Self::Waived { position, end }) => [position, end.cast_unsigned(), 1],
            Some(Self::Skipped { last }) => [last, 0, 0],
            Some(Self::Decided { last, copied }) => [last, 0, copied + 1],
        }
    }

    pub(super) fn from_numbers(numbers: [u64; 3]) -> Option<Self> {
        Some(match numbers {
            [0, 0, 0] => return None,
            [last, 0, 0] => Self::Skipped { last },
            [last, 0, next] => Self::Decided {
                last,
                copied: next - 1,
            },
            [position, end, 0] => Self::Open {
                position,
                end: end.cast_signed(),
            },
            [position, end, _] => Self::Waived {
                position,
                end: end.cast_signed(),
            },
        })
    }

    /// Returns whether a source at this `sequence` is still [`Open`](Self::Open).
    pub(super) fn is_open_at(self, sequence: u64) -> bool {
        matches!(self, Self::Open { position, .. } if position == sequence)
    }

    pub(super) fn is_waived(self) -> bool {
        matches!(self, Self::Waived { .. })
    }

    /// Notes a new start of a source at this `sequence`. Returns whether it must go on from there.
    pub(super) fn decide(&mut self, sequence: u64) -> bool {
        let last = match *self {
            Self::Open { position, .. } if position == sequence => position,
            Self::Waived { position, .. } if position == sequence => 0,
            Self::Skipped { last } => last,
            // After the first copy, a further start could repeat it.
            Self::Open { .. } | Self::Waived { .. } | Self::Decided { .. } => return sequence == 0,
        };
        *self = Self::Decided {
            last,
            copied: sequence,
        };
        true
    }

    /// Returns the position after a delivery that the source has copied before its new start.
    pub(super) fn position_after(self, sequence: u64) -> Option<u64> {
        match self {
            Self::Decided { last, copied } if last < sequence && sequence <= copied => Some(copied),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_fetches_the_skipped_messages_and_no_later_one() {
        let mut unknown = UnknownPosition::Skipped { last: 3 };
        assert!(unknown.decide(7));
        assert_eq!(
            [3, 4, 8].map(|it| unknown.position_after(it)),
            [None, Some(7), None]
        );
        assert!(!unknown.decide(8));
    }

    #[test]
    fn start_ends_a_waived_position_and_repeats_no_copy() {
        let mut unknown = UnknownPosition::Waived {
            position: 3,
            end: 9,
        };
        assert!(!unknown.decide(4));
        assert!(unknown.decide(3));
        assert_eq!([1, 4].map(|it| unknown.position_after(it)), [Some(3), None]);
    }

    #[test]
    fn each_state_has_its_own_numbers() {
        for unknown in [
            None,
            Some(UnknownPosition::Open {
                position: 0,
                end: 9,
            }),
            Some(UnknownPosition::Waived {
                position: 0,
                end: 9,
            }),
            Some(UnknownPosition::Skipped { last: 3 }),
            Some(UnknownPosition::Decided { last: 0, copied: 0 }),
        ] {
            assert_eq!(
                UnknownPosition::from_numbers(UnknownPosition::numbers(unknown)),
                unknown
            );
        }
    }
}
