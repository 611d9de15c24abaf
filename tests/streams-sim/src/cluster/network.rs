//! The frames on their way between members.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::interface::{Frame, Nanos};
use gnatsd_streams::simulated::Random;

use crate::server::SECOND;

/// Longest frame that overtakes others on a slow line, as votes and heartbeats do.
const URGENT_BYTES_MAX: usize = 90;

/// A network that loses, delays and doubles frames. The default one has no faults and no delay.
#[derive(Default)]
pub(crate) struct Network {
    /// Longest delay of an ordinary frame.
    pub(crate) latency: Nanos,
    /// Percent of the frames that are lost. As many are doubled, and the copy can be seconds late.
    pub(crate) fault_percent: u64,
    /// A member that gets its frames one after the other, each byte in this time.
    pub(crate) slow_line: Option<(usize, Nanos)>,
    /// Time at which that line has delivered all frames so far.
    line_free_at: Nanos,
    /// Bytes that were sent on that line.
    pub(crate) line_bytes: usize,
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
        mut now: Nanos,
        random: &mut Random,
    ) {
        if self.cuts.contains(&(from, to)) || random.chance(self.fault_percent) {
            return;
        }
        if let Some((_, byte_time)) = self
            .slow_line
            .filter(|it| it.0 == to && frame.bytes.len() > URGENT_BYTES_MAX)
        {
            self.line_bytes += frame.bytes.len();
            self.line_free_at =
                self.line_free_at.max(now) + byte_time * (frame.bytes.len() as u64).cast_signed();
            now = self.line_free_at;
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

    /// Drops the frames that would arrive after a time.
    pub(crate) fn drop_after(&mut self, time: Nanos) {
        self.frames.retain(|(arrival, _), _| *arrival <= time);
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
