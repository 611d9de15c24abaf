//! The ways in which devices differ.

use gnatsd_streams::interface::Nanos;
use gnatsd_streams::simulated::Random;

use super::packet::Terms;

/// Expiry of a session that never ends.
pub(super) const NEVER: u32 = u32::MAX;

/// A breach of the standard by all devices. The checks must take it for a fault of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(test), expect(dead_code, reason = "only tests plant flaws"))]
pub(crate) enum Flaw {
    /// A new connection forgets the identifiers of the open deliveries with QoS 2.
    ForgetsIdentifiers,
    /// Each CONNECT asks for a clean session, although the device expects its old one.
    AsksForCleanSessions,
    /// CONNECT asks for a session that never expires, although the device expects it to.
    AsksForNoExpiry,
    /// CONNECT asks for a will without the delay that the device expects.
    AsksForNoDelay,
    /// CONNECT allows more open deliveries than the device takes.
    AsksForNoLimit,
}

impl Flaw {
    /// Returns what a device with this flaw writes into CONNECT.
    pub(super) fn distort(self, mut terms: Terms) -> Terms {
        match self {
            Flaw::AsksForNoExpiry => terms.expiry_s = NEVER,
            Flaw::AsksForNoDelay => terms.will_delay_s = 0,
            Flaw::AsksForNoLimit => terms.receive_max = u16::MAX,
            Flaw::ForgetsIdentifiers | Flaw::AsksForCleanSessions => {}
        }
        terms
    }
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
    /// Share of the connections with MQTT 5 in percent. The next three fields only apply to these.
    pub(super) v5_percent: u64,
    /// Expiry of a session that is not clean.
    pub(super) expiry_s: u32,
    pub(super) receive_max: u16,
    pub(super) will_delay_s: u32,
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
            will_qos: random.chance(30).then(|| random.pick(&[1, 2, 2])),
            reuses_ids: random.chance(40),
            delays: random.pick(&delays),
            v5_percent: random.pick(&[0, 50, 100, 100]),
            expiry_s: random.pick(&[0, 3, 3, 6, NEVER, NEVER, NEVER, NEVER]),
            receive_max: random.pick(&[1, 2, 5, u16::MAX]),
            will_delay_s: random.pick(&[0, 2, 2, 5]),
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
            v5_percent: 50,
            expiry_s: NEVER,
            receive_max: u16::MAX,
            will_delay_s: 0,
            flaw: None,
        }
    }

    /// Returns the habits of a device that only receives the topic of the wills.
    pub(super) fn of_witness() -> Self {
        Self {
            is_clean: false,
            filters: &["t/a"],
            qos: 2,
            ..Self::of_newcomer()
        }
    }

    /// Returns whether a persistent session of the device can expire.
    pub(super) fn can_expire(&self) -> bool {
        self.v5_percent > 0 && self.expiry_s != NEVER
    }

    pub(super) fn has_delayed_will(&self) -> bool {
        self.v5_percent > 0 && self.will_qos.is_some() && self.will_delay_s > 0
    }
}
