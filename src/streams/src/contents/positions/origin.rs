//! What a copy knows of the identity of its origin.

use crate::api::StoredPosition;
use crate::api::source_keys::identity_number;
use crate::interface::Nanos;

/// What tells an origin from other streams that have had its name.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    #[default]
    Unknown,
    /// A time at which it existed. This relies on the clock, and serves until the origin answers.
    SeenAt(Nanos),
    /// The start of its present [epoch](crate::api::Epochs), as it has told it.
    CreatedAt(Nanos),
    /// The `Nats-Stream-Identity` of a nats-server, with 7 bits for each of its 8 characters.
    Identity(u64),
}

impl Origin {
    /// Notes a time at which the origin existed.
    #[inline]
    pub(crate) fn note_seen(&mut self, time: Nanos) {
        match self {
            Self::Unknown if time > 0 => *self = Self::SeenAt(time),
            Self::SeenAt(seen) => *seen = time.max(*seen),
            _ => {}
        }
    }

    /// Returns the start of the present epoch, if the origin has told it.
    #[inline]
    pub(crate) fn epoch(self) -> Option<Nanos> {
        match self {
            Self::CreatedAt(start) => Some(start),
            _ => None,
        }
    }

    /// Returns the origin with this `Nats-Stream-Identity`, if that has the usual form.
    pub(crate) fn named(identity: &[u8]) -> Option<Self> {
        identity_number(identity).map(Self::Identity)
    }

    /// Returns the argument of [`named`](Self::named).
    pub(crate) fn identity(self) -> Option<String> {
        let Self::Identity(bits) = self else {
            return None;
        };
        Some(
            (0..8)
                .rev()
                .map(|place| char::from((bits >> (7 * place)) as u8 & 0x7f))
                .collect(),
        )
    }

    /// An older server changes only the first stored number, which makes the second one void.
    pub(super) fn store(self, stored: &mut StoredPosition) {
        let [created, exact] = match self {
            Self::Unknown => [0, 0],
            Self::Identity(bits) => [0, bits],
            Self::SeenAt(time) => [time.cast_unsigned(), 0],
            Self::CreatedAt(time) => [time.cast_unsigned(); 2],
        };
        stored.created = Some(created);
        stored.exact = Some(exact);
    }

    pub(super) fn load(stored: &StoredPosition) -> Self {
        match [stored.created, stored.exact].map(|it| it.unwrap_or(0).cast_signed()) {
            [0, bits @ (1..)] => Self::Identity(bits.cast_unsigned()),
            [..=0, _] => Self::Unknown,
            [time, exact] if time == exact => Self::CreatedAt(time),
            [time, _] => Self::SeenAt(time),
        }
    }
}
