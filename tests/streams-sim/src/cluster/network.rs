//! The frames on their way between members.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::interface::{Frame, Nanos};
use gnatsd_streams::simulated::Random;

use crate::server::SECOND;

/// A network that loses, delays and doubles frames. The default one has no faults and no delay.
#[derive(Default)]
pub(crate) struct Network {
    /// Longest delay of an ordinary frame.
    pub(crate) latency: Nanos,
    /// Percent of the frames that are lost. As many are doubled, and the copy can be seconds late.
    pub(crate) fault_percent: u64,
    /// Senders and receivers between which no frame passes.
    pub(crate) cuts: BTreeSet<(usize, usize)>,
    /// The frames with their receivers, by their times of arrival and their numbers.
    frames: BTreeMap<(Nanos, u64), (usize, Frame)>,
    count: u64,
    /// The member whose frames wait for [`release`](Self::release).
    pub(crate) held: Option<usize>,
}

impl Network {
    /// Sends a frame that names its sender.
    pub(super) fn send(
        &mut self,
        (from, to): (usize, usize),
        frame: Frame,
        now: Nanos,
        random: &mut Random,
    ) {
        if self.cuts.contains(&(from, to)) || random.chance(self.fault_percent) {
            return;
        }
        let copy = random
            .chance(self.fault_percent)
            .then(|| random.pick(&[self.latency, SECOND, 8 * SECOND]));
        for delay_max in [self.latency].into_iter().chain(copy) {
            self.count += 1;
            let delay = random.below(delay_max.cast_unsigned()).cast_signed();
            let arrival = if self.held == Some(to) {
                Nanos::MAX
            } else {
                now + delay
            };
            self.frames
                .insert((arrival, self.count), (to, frame.clone()));
        }
    }

    /// Lets the held frames arrive at once.
    pub(crate) fn release(&mut self) {
        self.held = None;
        let held = self.frames.split_off(&(Nanos::MAX, 0));
        self.frames
            .extend(held.into_iter().map(|((_, number), it)| ((0, number), it)));
    }

    /// Returns the number of frames so far.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn next_arrival(&self) -> Option<Nanos> {
        self.frames.first_key_value().map(|(key, _)| key.0)
    }

    pub(super) fn receive(&mut self, now: Nanos) -> Option<(usize, Frame)> {
        Some(
            self.frames
                .first_entry()
                .filter(|it| it.key().0 <= now)?
                .remove(),
        )
    }
}
