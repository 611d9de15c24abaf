//! Many subscriptions, with messages on few or many of their subjects: `hot`, `uniform` and `zipf`.
//!
//! There are as many subjects as subscriptions, and each subject has exactly one receiver. A
//! message therefore causes one delivery in all shapes, and their results can be compared with each
//! other and with a single subscription (`hot1`). The subjects have the form
//! `bench.<area>.<group>.<number>`.
//!
//! Nine of ten subscriptions are literal. Every tenth one has a wildcard in one of three places:
//!
//! ```text
//! bench.*.<group>.<number>     bench.<area>.*.<number>     bench.<area>.<group>.<number>.>
//! ```
//!
//! A wildcard also matches only one subject, because the number in each subject is unique. For the
//! last pattern, the subject has one more token. All subjects have the same length, and so have all
//! sids. The messages therefore have equal lengths and can be counted without parsing.

use super::batch::Batch;
use super::flow::{self, Delivery, Flow, Publisher};
use super::sampler::{Random, Zipf};
use super::{Load, OTHER_DESCRIPTORS};
use crate::Result;
use crate::cpu;
use crate::report::Outcome;
use crate::scenario::{Scenario, Shape};
use crate::wire::Connection;
use crate::wire::lengths::MessageLengths;
use crate::wire::verify::Checker;

/// Number of connections that the test subscriptions are spread across.
const CONNECTIONS: usize = 10;

/// Number of subjects that the `hot` workload publishes to.
const HOT_SUBJECTS: usize = 8;

/// Spacing of wildcard subscriptions: every Nth subscription uses a wildcard.
const WILDCARD_EVERY: usize = 10;

/// Number of pre-encoded messages for the `uniform` and `zipf` workloads.
const BATCH_MESSAGES: usize = 256 * 1024;

/// Number of pre-encoded messages for the `hot` workload: enough to keep the sockets busy, yet few
/// enough to fit in the CPU cache.
const HOT_BATCH_MESSAGES: usize = 4096;

/// First subscription ID on each connection, chosen so that all IDs have eight digits.
const SID_FIRST: usize = 10_000_000;

/// Runs the `hot`, `uniform` or `zipf` workload with `count` subscriptions.
pub(super) fn run(scenario: &Scenario, count: usize, load: &Load) -> Result<Outcome> {
    cpu::raise_descriptor_limit(CONNECTIONS as u64 + OTHER_DESCRIPTORS)?;
    let bytes = scenario.payload_bytes;
    let message_bytes = delivered_bytes(bytes);
    let mut subscribers = Vec::new();
    for index in 0..CONNECTIONS {
        let mut connection = Connection::connect(&load.server)?;
        if connection.is_floor {
            return Err("the floor peer knows no subjects".into());
        }
        let held = (index..count).step_by(CONNECTIONS);
        let lines = held.enumerate().map(|(place, index)| {
            let sid = SID_FIRST + place;
            format!("SUB {} {sid}\r\n", pattern(index))
        });
        connection.send(lines.collect::<String>().as_bytes())?;
        connection.ping()?;
        connection
            .scanner
            .expect_messages(MessageLengths::uniform(message_bytes));
        if load.is_verified {
            connection.scanner.check_with(Checker::complete());
        }
        subscribers.push(connection);
    }
    let drawn = draw(scenario.shape, count);
    let batch = Batch::on_subjects(drawn.iter().map(|index| subject(*index)), bytes);
    let mut publisher = Publisher::new(Connection::connect(&load.server)?, batch);
    if load.is_verified {
        let streams: std::result::Result<Vec<u32>, _> =
            drawn.iter().map(|index| u32::try_from(*index)).collect();
        publisher.stamp_with(streams?);
    }
    let publishers = vec![publisher];
    let flow = Flow::new(
        publishers,
        subscribers,
        Delivery::Shared(1),
        message_bytes,
        load,
    );
    flow::measure(flow, scenario, load)
}

/// Picks a subject index for each message in a batch, in publishing order.
fn draw(shape: Shape, count: usize) -> Vec<usize> {
    let mut random = Random::seeded();
    match shape {
        Shape::Uniform(_) => (0..BATCH_MESSAGES).map(|_| random.below(count)).collect(),
        Shape::Zipf(_) => {
            let zipf = Zipf::new(count);
            // Shuffle the ranks, so that the frequent subjects are of all kinds and spread over
            // memory.
            let mut order: Vec<usize> = (0..count).collect();
            (1..count).for_each(|last| order.swap(last, random.below(last + 1)));
            (0..BATCH_MESSAGES)
                .map(|_| order[zipf.draw(&mut random)])
                .collect()
        }
        // Use the subjects in turn, so that consecutive messages have different subjects.
        _ => hot(count)
            .into_iter()
            .cycle()
            .take(HOT_BATCH_MESSAGES)
            .collect(),
    }
}

/// Picks evenly spaced subject indices for the `hot` workload. If `count` is large enough, one of
/// them belongs to a wildcard subscription.
fn hot(count: usize) -> Vec<usize> {
    let mut subjects: Vec<usize> = (0..HOT_SUBJECTS.min(count))
        .map(|place| place * count / HOT_SUBJECTS.min(count))
        .map(|index| if is_wildcard(index) { index - 1 } else { index })
        .collect();
    if count >= 2 * WILDCARD_EVERY {
        subjects[HOT_SUBJECTS - 1] =
            (count / WILDCARD_EVERY - 1) * WILDCARD_EVERY + WILDCARD_EVERY - 1;
    }
    subjects
}

fn is_wildcard(index: usize) -> bool {
    index % WILDCARD_EVERY == WILDCARD_EVERY - 1
}

/// Returns which wildcard pattern (0, 1 or 2) the subscription at `index` uses.
fn wildcard_kind(index: usize) -> usize {
    index / WILDCARD_EVERY % 3
}

/// Returns the area, group and unique number that appear in the test subject for `index`.
fn tokens(index: usize) -> (usize, usize, usize) {
    (index / 1000 % 100, index / 10 % 100, index)
}

/// Returns the subject to publish to in order to reach the subscription at `index`. All such
/// subjects have the same length.
fn subject(index: usize) -> String {
    let (area, group, number) = tokens(index);
    if is_wildcard(index) && wildcard_kind(index) == 2 {
        format!("bench.{area:02}.{group:02}.{number:07}.x")
    } else {
        format!("bench.{area:02}.{group:02}.n{number:07}x")
    }
}

/// Returns the literal subject or wildcard pattern of a subscription.
fn pattern(index: usize) -> String {
    let (area, group, number) = tokens(index);
    match wildcard_kind(index) {
        _ if !is_wildcard(index) => subject(index),
        0 => format!("bench.*.{group:02}.n{number:07}x"),
        1 => format!("bench.{area:02}.*.n{number:07}x"),
        _ => format!("bench.{area:02}.{group:02}.{number:07}.>"),
    }
}

/// Returns the length of a delivered message, in bytes.
fn delivered_bytes(payload_bytes: usize) -> usize {
    let head = format!("MSG {} {SID_FIRST} {payload_bytes}\r\n", subject(0));
    head.len() + payload_bytes + 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    /// Returns whether `subject` matches `pattern`, by comparing their tokens.
    fn matches(pattern: &str, subject: &str) -> bool {
        let mut tokens = subject.split('.');
        for wanted in pattern.split('.') {
            match (wanted, tokens.next()) {
                (">", token) => return token.is_some(),
                ("*", Some(_)) => {}
                (wanted, token) if token == Some(wanted) => {}
                _ => return false,
            }
        }
        tokens.next().is_none()
    }

    #[test]
    fn subjects_have_one_receiver_and_equal_length() {
        const COUNT: usize = 600;
        let patterns: Vec<String> = (0..COUNT).map(pattern).collect();
        let wild = patterns
            .iter()
            .filter(|pattern| pattern.contains(['*', '>']));
        assert_eq!(wild.count(), COUNT / WILDCARD_EVERY);
        for index in 0..COUNT {
            let subject = subject(index);
            assert_eq!(subject.len(), super::subject(3_999_999).len());
            let receivers: Vec<usize> = (0..COUNT)
                .filter(|other| matches(&patterns[*other], &subject))
                .collect();
            assert_eq!(receivers, [index], "{subject}");
        }
    }

    #[test]
    fn drawn_subjects_are_in_range() {
        for shape in ["hot7", "hot100", "uniform100", "zipf100", "hot1", "zipf1"] {
            let shape: Shape = shape.parse().unwrap();
            let count = match shape {
                Shape::Hot(count) | Shape::Uniform(count) | Shape::Zipf(count) => count,
                _ => unreachable!(),
            };
            let drawn = draw(shape, count);
            assert!(drawn.len() >= HOT_BATCH_MESSAGES);
            assert!(drawn.iter().all(|index| *index < count), "{shape}");
        }
    }

    #[test]
    fn consecutive_hot_messages_differ_in_subject() {
        let hot = hot(100_000);
        assert_eq!(hot.iter().collect::<HashSet<_>>().len(), HOT_SUBJECTS);
        assert_eq!(hot.iter().filter(|index| is_wildcard(**index)).count(), 1);
        let drawn = draw(Shape::Hot(100_000), 100_000);
        assert!(drawn.windows(2).all(|pair| pair[0] != pair[1]));
    }
}
