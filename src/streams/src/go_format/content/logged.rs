//! The progress that only the Raft log of a consumer has.
//!
//! nats-server confirms an acknowledgement before it writes `o.dat`, and repeats the log at its
//! start. The log overlaps that file, so each operation must tolerate a state that includes it.

use std::cmp::Reverse;
use std::io;
use std::ops::Range;

use super::{Pending, Sequences, State};
use crate::api::{AckPolicy, ConsumerConfig};
use crate::go_format::input::{Input, signed};
use crate::go_format::raft::{Extent, GoGroup};

/// Kinds of the operations in the log of a consumer.
mod kind {
    pub(super) const DELIVERY: u8 = 7;
    pub(super) const ACKNOWLEDGEMENT: u8 = 8;
    pub(super) const SKIP: u8 = 10;
    pub(super) const RESET: u8 = 18;
}

/// Returns the extent of a consumer's log, and adds the sequences that it acknowledges to `all`.
pub(in crate::go_format) fn read_acknowledged(
    group: &GoGroup,
    all: &mut Vec<Range<u64>>,
) -> io::Result<Extent> {
    group.replay(group.snapshot()?.0, |kind, mut data| {
        if kind == kind::ACKNOWLEDGEMENT {
            let [_, sequence] = data.numbers()?;
            all.push(sequence..sequence.saturating_add(1));
        }
        Ok(())
    })
}

/// A state to which the operations of a log are applied.
struct Replay<'a> {
    state: State,
    config: &'a ConsumerConfig,
    /// Whether deliveries are missing. Later ones would make them look acknowledged.
    has_gap: bool,
}

impl State {
    /// Returns this state with the snapshot and the log of its `group`.
    pub(in crate::go_format) fn with_log(
        &self,
        group: &GoGroup,
        config: &ConsumerConfig,
    ) -> io::Result<Self> {
        let (place, snapshot) = group.snapshot()?;
        let progress = |it: &Self| {
            let open = Reverse(it.pending.len());
            (it.delivered.consumer_seq, it.ack_floor.stream_seq, open)
        };
        let mut replay = Replay {
            state: std::cmp::max_by_key(Self::decode(&snapshot)?, self.clone(), progress),
            config,
            has_gap: false,
        };
        group.replay(place, |kind, data| replay.apply(kind, data))?;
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
    fn apply(&mut self, kind: u8, mut data: &[u8]) -> io::Result<()> {
        match kind {
            kind::DELIVERY => self.deliver(data.numbers()?),
            kind::ACKNOWLEDGEMENT => self.acknowledge(data.numbers::<2>()?[1]),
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

    fn deliver(&mut self, [sequence, stream, count, time]: [u64; 4]) {
        let state = &mut self.state;
        self.has_gap |= sequence.saturating_sub(1) > state.delivered.consumer_seq;
        if self.has_gap {
            return;
        }
        let timestamp = signed(time);
        state.delivered.consumer_seq = state.delivered.consumer_seq.max(sequence);
        if stream > state.delivered.stream_seq {
            state.delivered.stream_seq = stream;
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
        if self.config.ack_policy == AckPolicy::None {
            self.acknowledge(stream);
        } else if (1..count.cast_signed()).contains(&self.config.max_deliver) {
            state.pending.remove(&stream);
        }
    }

    fn acknowledge(&mut self, stream: u64) {
        let state = &mut self.state;
        let oldest = state.pending.keys().next().copied();
        let first = match self.config.ack_policy {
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
        let config = ConsumerConfig {
            ack_policy,
            ..ConsumerConfig::default()
        };
        let mut replay = Replay {
            state: State::default(),
            config: &config,
            has_gap: false,
        };
        for operation in log {
            replay.apply(operation[0], &operation[1..]).unwrap();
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
            assert_eq!(after(AckPolicy::None, &log), (30, 30, vec![]));
        }
    }

    #[test]
    fn missing_delivery_ends_the_log_until_a_reset() {
        assert_eq!(after(AckPolicy::All, &LOG[1..]), (0, 0, vec![]));
        let log = [LOG[1], &[18, 5, 0, 0, 0, 0, 0, 0, 0], LOG[0]];
        assert_eq!(after(AckPolicy::All, &log), (4, 10, vec![10]));
    }
}
