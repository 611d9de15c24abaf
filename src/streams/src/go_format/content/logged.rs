//! The progress that only the Raft log of a consumer has.
//!
//! nats-server confirms an acknowledgement before it writes `o.dat`, and repeats the log at its
//! start. The log overlaps that file, so each operation must tolerate a state that includes it.

use std::cmp::Reverse;
use std::io;

use serde::{Deserialize, Serialize};

use super::{Pending, Sequences, State};
use crate::api::{AckPolicy, ConsumerConfig, DeliverPolicy};
use crate::format::LogPosition;
use crate::go_format::input::{Input, signed};
use crate::go_format::raft::{Extent, GoGroup};

/// Kinds of the operations in the log of a consumer.
mod kind {
    pub(super) const DELIVERY: u8 = 7;
    pub(super) const ACKNOWLEDGEMENT: u8 = 8;
    pub(super) const SKIP: u8 = 10;
    pub(super) const RESET: u8 = 18;
}

/// A summary of the log of a consumer on one server.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::go_format) struct ConsumerLog {
    extent: Extent,
    /// The place of the last reset.
    reset: LogPosition,
    /// The highest consumer sequence that is acknowledged after it.
    acknowledged: u64,
}

impl ConsumerLog {
    /// Reads the log, and passes each acknowledged sequence of the stream to `visit`.
    pub(in crate::go_format) fn read(
        group: &GoGroup,
        mut visit: impl FnMut(u64),
    ) -> io::Result<Self> {
        let mut log = Self::default();
        log.extent = group.replay(group.snapshot()?.0, |place, kind, mut data| {
            if kind == kind::ACKNOWLEDGEMENT {
                let [sequence, stream] = data.numbers()?;
                log.acknowledged = log.acknowledged.max(sequence);
                visit(stream);
            } else if kind == kind::RESET {
                log.reset = place;
                log.acknowledged = 0;
            }
            Ok(())
        })?;
        Ok(log)
    }

    /// Returns whether this one of `all` logs lacks entries that may be committed. The group had
    /// so many `lost` logs besides, which may have had any entry.
    pub(in crate::go_format) fn is_behind(&self, all: &[&Self], lost: usize) -> bool {
        let newer = all
            .iter()
            .filter(|it| self.extent.is_older(&it.extent))
            .count();
        (newer > 0 && 2 * newer + lost > all.len())
            || all.iter().any(|it| self.extent.is_behind(&it.extent))
    }

    /// Returns whether this one of `all` logs has a reset that only a minority can have had.
    pub(in crate::go_format) fn has_lone_reset(&self, all: &[&Self], lost: usize) -> bool {
        let agreeing = all.iter().filter(|it| it.extent.has(self.reset));
        self.reset.index > self.extent.committed && 2 * agreeing.count() + lost <= all.len()
    }
}

/// Returns the policy that nats-server has applied. The consumer of a mirror or source has the
/// configuration of its request here, which asks for no acknowledgements.
fn policy(config: &ConsumerConfig) -> AckPolicy {
    if config.sourcing {
        AckPolicy::All
    } else {
        config.ack_policy
    }
}

/// A state to which the operations of a log are applied.
struct Replay<'a> {
    state: State,
    config: &'a ConsumerConfig,
    /// Whether deliveries are missing. Later ones would make them look acknowledged.
    has_gap: bool,
    /// The consumer sequence up to which the deliveries were sent, whatever the log has committed.
    sent: u64,
}

impl State {
    /// Returns this state with the snapshot and the log of its `group`.
    pub(in crate::go_format) fn with_log(
        &self,
        group: &GoGroup,
        config: &ConsumerConfig,
    ) -> io::Result<Self> {
        let (place, snapshot) = group.snapshot()?;
        let log = ConsumerLog::read(group, drop)?;
        let progress = |it: &Self| {
            let open = Reverse(it.pending.len());
            (it.delivered.consumer_seq, it.ack_floor.stream_seq, open)
        };
        let mut replay = Replay {
            state: std::cmp::max_by_key(Self::decode(&snapshot)?, self.clone(), progress),
            config,
            has_gap: false,
            sent: match policy(config) {
                AckPolicy::None => u64::MAX,
                _ => self.delivered.consumer_seq.max(log.acknowledged),
            },
        };
        group.replay(place, |at, kind, data| {
            replay.apply(kind, data, at.index <= log.extent.committed)
        })?;
        Ok(replay.state)
    }

    /// Moves the floor up to the oldest open delivery.
    fn raise_floor(&mut self) {
        self.ack_floor = match self.pending.first_key_value() {
            Some((stream, open)) => Sequences {
                consumer_seq: open.sequence.saturating_sub(1),
                stream_seq: stream.saturating_sub(1),
            },
            None => self.delivered,
        };
    }
}

impl Replay<'_> {
    fn apply(&mut self, kind: u8, mut data: &[u8], is_committed: bool) -> io::Result<()> {
        match kind {
            kind::DELIVERY => self.deliver(data.numbers()?, is_committed),
            kind::ACKNOWLEDGEMENT => self.acknowledge(data.numbers::<2>()?[1]),
            // Such a skip precedes the last delivery that it passes.
            kind::SKIP if self.config.deliver_policy == DeliverPolicy::LastPerSubject => {}
            kind::SKIP if !self.has_gap => {
                let passed = u64::from_le_bytes(data.array()?).saturating_sub(1);
                let delivered = &mut self.state.delivered;
                delivered.stream_seq = delivered.stream_seq.max(passed);
            }
            kind::RESET => {
                self.state = State::behind(u64::from_le_bytes(data.array()?).saturating_sub(1));
                self.has_gap = false;
            }
            _ => {}
        }
        Ok(())
    }

    fn deliver(&mut self, [sequence, stream, count, time]: [u64; 4], is_committed: bool) {
        let state = &mut self.state;
        self.has_gap |= sequence.saturating_sub(1) > state.delivered.consumer_seq;
        // A leader without a majority logs deliveries that it never sends.
        self.has_gap |= !is_committed && sequence > self.sent;
        if self.has_gap {
            return;
        }
        let timestamp = signed(time);
        let end = &mut state.delivered;
        let is_first = stream > end.stream_seq || (sequence > end.consumer_seq && count == 1);
        end.consumer_seq = end.consumer_seq.max(sequence);
        end.stream_seq = end.stream_seq.max(stream);
        if is_first {
            state.pending.insert(
                stream,
                Pending {
                    sequence,
                    timestamp,
                },
            );
        }
        let Some(open) = state.pending.get_mut(&stream) else {
            return;
        };
        open.timestamp = timestamp;
        if count > 1 {
            let repeats = state.redelivered.entry(stream).or_default();
            *repeats = (count - 1).max(*repeats);
        }
        if policy(self.config) == AckPolicy::None {
            self.acknowledge(stream);
        } else if (1..count.cast_signed()).contains(&self.config.max_deliver) {
            state.pending.remove(&stream);
        }
    }

    fn acknowledge(&mut self, stream: u64) {
        let state = &mut self.state;
        let oldest = state.pending.keys().next().copied();
        let first = match policy(self.config) {
            AckPolicy::Explicit => stream,
            _ => 0,
        };
        state.redelivered.remove(&stream);
        while let Some((&done, _)) = state.pending.range(first..=stream).next() {
            state.pending.remove(&done);
            state.redelivered.remove(&done);
        }
        if oldest.is_some_and(|it| !state.pending.contains_key(&it)) {
            state.raise_floor();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the floor, the last delivery and the open ones after operations, which each have
    /// their kind in the first byte.
    fn after(ack_policy: AckPolicy, log: &[&[u8]]) -> (u64, u64, Vec<u64>) {
        let sourcing = ack_policy == AckPolicy::FlowControl;
        let config = ConsumerConfig {
            ack_policy: if sourcing {
                AckPolicy::None
            } else {
                ack_policy
            },
            sourcing,
            ..ConsumerConfig::default()
        };
        let mut replay = Replay {
            state: State::default(),
            config: &config,
            sent: 3,
            has_gap: false,
        };
        for operation in log {
            replay.apply(operation[0], &operation[1..], false).unwrap();
        }
        let state = replay.state;
        (
            state.ack_floor.stream_seq,
            state.delivered.stream_seq,
            state.pending.into_keys().collect(),
        )
    }

    const LOG: [&[u8]; 4] = [
        &[7, 1, 10, 1, 0],
        &[7, 2, 20, 1, 0],
        &[7, 3, 30, 1, 0],
        &[8, 2, 20],
    ];

    #[test]
    fn log_gives_the_same_state_whichever_part_the_file_has() {
        for stored in 0..=LOG.len() {
            let log = [&LOG[..stored], &LOG].concat();
            assert_eq!(after(AckPolicy::Explicit, &log), (0, 30, vec![10, 30]));
            assert_eq!(after(AckPolicy::All, &log), (29, 30, vec![30]));
            assert_eq!(after(AckPolicy::FlowControl, &log), (29, 30, vec![30]));
            assert_eq!(after(AckPolicy::None, &log), (30, 30, vec![]));
        }
    }

    #[test]
    fn missing_delivery_ends_the_log_until_a_reset() {
        assert_eq!(after(AckPolicy::All, &LOG[1..]), (0, 0, vec![]));
        let log = [LOG[1], &[18, 5, 0, 0, 0, 0, 0, 0, 0], LOG[0]];
        assert_eq!(after(AckPolicy::All, &log), (4, 10, vec![10]));
    }

    #[test]
    fn only_sent_deliveries_are_open_even_behind_a_skip() {
        let log = [
            LOG[0],
            LOG[1],
            &[10, 31, 0, 0, 0, 0, 0, 0, 0],
            LOG[2],
            &[7, 4, 40, 1, 0],
        ];
        assert_eq!(after(AckPolicy::All, &log), (0, 30, vec![10, 20, 30]));
    }

    #[test]
    fn reset_counts_if_a_majority_has_it() {
        let log = |last, reset| {
            let mut log = ConsumerLog {
                reset,
                ..ConsumerLog::default()
            };
            log.extent.last = last;
            log
        };
        let [before, reset, later] = [
            log((1, 4).into(), (0, 0).into()),
            log((1, 5).into(), (1, 5).into()),
            log((2, 5).into(), (0, 0).into()),
        ];
        assert!(reset.has_lone_reset(&[&reset, &before, &before], 0));
        assert!(reset.is_behind(&[&reset, &later], 1));
        for lost in [0, 1] {
            let all = &[&reset, &reset, &before][lost..];
            assert!(before.is_behind(all, lost) && !reset.is_behind(all, lost));
            assert!(!reset.has_lone_reset(all, lost));
        }
    }
}
