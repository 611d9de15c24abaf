//! The ways in which devices differ.

use gnatsd_streams::interface::Nanos;
use gnatsd_streams::simulated::Random;

/// A breach of the standard by all devices. The checks must take it for a fault of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// A new connection forgets the identifiers of the open deliveries with QoS 2.
    ForgetsIdentifiers,
    /// Each CONNECT asks for a clean session, although the device expects its old one.
    AsksForCleanSessions,
}

#[derive(Debug)]
pub(super) struct Habits {
    /// Whether the device asks for clean sessions.
    pub(super) is_clean: bool,
    /// The filters. They do not overlap, so a message has one delivery for a device.
    pub(super) filters: &'static [&'static str],
    /// The QoS of all filters.
    pub(super) qos: u8,
    /// The QoS of the will, if the device has one.
    pub(super) will_qos: Option<u8>,
    /// Whether an identifier is used again as soon as it is free.
    pub(super) reuses_ids: bool,
    /// The times in milliseconds from which the delay of each acknowledgement is chosen.
    pub(super) delays: &'static [Nanos],
    pub(super) flaw: Option<Flaw>,
}

impl Habits {
    pub(super) fn random(random: &mut Random, flaw: Option<Flaw>) -> Self {
        let filters: [&[&str]; 6] = [&[], &["t/a"], &["t/+"], &["t/+"], &["t/#"], &["t/a", "t/b"]];
        let delays: [&[Nanos]; 4] = [&[0], &[0], &[0, 0, 3, 40], &[0, 0, 0, 0, 0, 40, 1300]];
        Self {
            is_clean: random.chance(15),
            filters: random.pick(&filters),
            qos: random.pick(&[0, 1, 1, 1, 2, 2, 2, 2, 2, 2]),
            will_qos: random.chance(20).then(|| random.pick(&[1, 2])),
            reuses_ids: random.chance(40),
            delays: random.pick(&delays),
            flaw,
        }
    }

    /// Returns the habits of a device that only asks for all retained messages.
    pub(super) fn of_newcomer() -> Self {
        Self {
            is_clean: true,
            filters: &["t/#"],
            qos: 0,
            will_qos: None,
            reuses_ids: false,
            delays: &[0],
            flaw: None,
        }
    }
}
