//! One publisher and one subscriber, with payloads and subjects that vary as in real traffic:
//! `mixed`.
//!
//! The payload sizes are distributed evenly between 0 and twice the size in the scenario. If there
//! are several subjects, they are used in turn, with one to four consecutive messages on each. The
//! subscriber uses a wildcard. Some servers reuse the result of the previous message or subject. In
//! `1to1` this optimization always applies, but here only as often as in practice.
//!
//! The messages are a long batch that is generated with a fixed seed and sent repeatedly. Their
//! lengths are therefore known in advance, and they can be counted without parsing, as in `1to1`.

use super::Load;
use super::batch::Batch;
use super::flow::{self, Delivery, Flow, Publisher};
use super::sampler::Random;
use crate::Result;
use crate::report::Outcome;
use crate::scenario::Scenario;
use crate::wire::Connection;
use crate::wire::verify::{Checker, STAMP_BYTES};

/// Minimum size of the pre-encoded message batch, in bytes. It is large enough that repeating the
/// batch does not skew the results.
const BATCH_BYTES_MIN: usize = 4 * 1024 * 1024;

/// Approximate length of a message without its payload, in bytes.
const OVERHEAD_BYTES: usize = 16;

/// Minimum number of messages per batch, which ensures a variety of sizes even with large payloads.
const BATCH_MESSAGES_MIN: usize = 512;

/// Upper limit on the mean payload size, in bytes. It keeps the pre-encoded batch from growing too
/// large.
const MEAN_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of consecutive messages on one subject.
const RUN_MAX: usize = 4;

/// Subject index and payload size (in bytes) of a randomly generated message.
type DrawnMessage = (usize, usize);

/// Runs the `mixed` workload, which publishes payloads of varying sizes to `count` subjects.
pub(super) fn run(scenario: &Scenario, count: usize, load: &Load) -> Result<Outcome> {
    if scenario.payload_bytes > MEAN_BYTES_MAX {
        let shape = scenario.shape;
        return Err(format!("{shape} is of payloads of at most {MEAN_BYTES_MAX} bytes").into());
    }
    let subjects = subjects(&load.subject, count);
    let least = if load.is_verified { STAMP_BYTES } else { 0 };
    let drawn = draw(count, least, scenario.payload_bytes);
    let messages = || drawn.iter().map(|(on, size)| (&*subjects[*on], *size));

    let mut subscriber = Connection::connect(&load.server)?;
    // The batch for the floor peer contains the messages as a server would deliver them.
    let arriving = Batch::mixed(messages(), true).lengths;
    let pattern = match &subjects[..] {
        [subject] => subject.clone(),
        _ => format!("{}.*", load.subject),
    };
    subscriber.subscribe(&pattern, Some(arriving.clone()))?;
    if load.is_verified {
        subscriber.scanner.check_with(Checker::complete());
    }
    let placeholders = Flow::placeholders(load)?;
    let connection = Connection::connect(&load.server)?;
    let batch = Batch::mixed(messages(), connection.is_floor);
    let streams = vec![0; batch.len()];
    let mut publisher = Publisher::new(connection, batch);
    if load.is_verified {
        publisher.stamp_with(streams);
    }
    let message_bytes = usize::try_from(arriving.mean())?;
    let (publishers, subscribers) = (vec![publisher], vec![subscriber]);
    let mut flow = Flow::new(publishers, subscribers, Delivery::Each, message_bytes, load);
    flow.keep_open(placeholders);
    flow::measure(flow, scenario, load)
}

/// Generates `count` subjects with the prefix `first`. If `count` is 1, the subject is `first`
/// itself.
fn subjects(first: &str, count: usize) -> Vec<String> {
    match count {
        1 => vec![first.to_owned()],
        _ => (0..count).map(|index| format!("{first}.{index}")).collect(),
    }
}

/// Generates random messages for a batch. `least` and `mean` are the minimum and mean payload sizes
/// in bytes.
fn draw(subjects: usize, least: usize, mean: usize) -> Vec<DrawnMessage> {
    let mut random = Random::seeded();
    let mut drawn = Vec::new();
    let mut bytes = 0;
    // The batch ends with the last subject, because its repetition starts with the first one.
    while bytes < BATCH_BYTES_MIN || drawn.len() < BATCH_MESSAGES_MIN {
        for subject in 0..subjects {
            for _ in 0..1 + random.below(RUN_MAX) {
                let size = random.below(2 * mean + 1).max(least);
                drawn.push((subject, size));
                bytes += size + OVERHEAD_BYTES;
            }
        }
    }
    drawn
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn payloads_are_spread_around_the_size_of_the_scenario() {
        for (mean, different) in [(0, 1), (16, 33), (128, 257), (1024, 1700), (16384, 500)] {
            let sizes: Vec<usize> = draw(8, 0, mean).iter().map(|(_, size)| *size).collect();
            let sum: usize = sizes.iter().sum();
            assert!(sizes.iter().all(|size| *size <= 2 * mean));
            let found = sizes.iter().collect::<HashSet<_>>().len();
            assert!(found >= different, "{mean}: {found}");
            let share = sum as f64 / sizes.len() as f64 / (mean as f64).max(1.0);
            assert!(mean == 0 || (share - 1.0).abs() < 0.06, "{mean}: {share}");
        }
        assert_eq!(draw(8, 0, 128), draw(8, 0, 128));
        assert!(draw(8, 16, 16).iter().all(|(_, size)| *size >= 16));
    }

    #[test]
    fn subjects_are_used_in_turn() {
        let drawn = draw(8, 0, 128);
        let mut runs = [0; RUN_MAX + 1];
        for run in drawn.chunk_by(|one, next| one.0 == next.0) {
            runs[run.len()] += 1;
        }
        let all: usize = runs.iter().sum();
        let share = |count: usize| count as f64 / all as f64;
        assert_eq!(runs[0], 0);
        assert!(
            runs[1..]
                .iter()
                .all(|count| (0.2..0.3).contains(&share(*count)))
        );
        let turns = drawn.windows(2).filter(|pair| pair[0].0 != pair[1].0);
        assert!(
            turns
                .into_iter()
                .all(|pair| pair[1].0 == (pair[0].0 + 1) % 8)
        );
        assert_eq!((drawn[0].0, drawn.last().map(|last| last.0)), (0, Some(7)));
        assert!(draw(1, 0, 128).iter().all(|(subject, _)| *subject == 0));
        assert_eq!(subjects("foo", 1), ["foo"]);
        assert_eq!(subjects("foo", 2), ["foo.0", "foo.1"]);
    }
}
