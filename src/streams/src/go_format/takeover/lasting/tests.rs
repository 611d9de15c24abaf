//! Compares the estimate of displaced messages with a model of the limits of nats-server.

use proptest::prelude::*;
use serde_json::json;

use super::start::Supplement;
use super::*;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The subject and the length of the payload.
    Publish(usize, usize),
    RollUp(usize),
    /// The place of the message among those that the stream has.
    Delete(usize),
}

/// A stream, with the log since its last snapshot.
#[derive(Clone, Default)]
struct Model {
    last: u64,
    held: Vec<Record<'static>>,
    logged: Vec<Record<'static>>,
    deleted: Vec<u64>,
}

impl Model {
    fn bytes(&self) -> usize {
        self.held.iter().map(Record::length).sum()
    }

    fn sequences(&self) -> Runs {
        self.held
            .iter()
            .map(|it| it.sequence..it.sequence + 1)
            .collect()
    }

    fn after(mut self, steps: &[Step], config: &StreamConfig) -> Self {
        steps.iter().for_each(|it| self.apply(*it, config));
        self
    }

    fn apply(&mut self, step: Step, config: &StreamConfig) {
        let (key, length, headers): (_, _, &[u8]) = match step {
            Step::Publish(key, length) => (key, length, b""),
            Step::RollUp(key) => (key, 0, b"NATS/1.0\r\nNats-Rollup: sub\r\n\r\n"),
            Step::Delete(at) if at >= self.held.len() => return,
            Step::Delete(at) => return self.deleted.push(self.held.remove(at).sequence),
        };
        self.last += 1;
        let record = Record {
            sequence: self.last,
            time: self.last.cast_signed(),
            subject: &b"abcd"[key..=key],
            headers,
            payload: &[0; 64][..length],
            ..Record::default()
        };
        self.held.push(record);
        self.logged.push(record);
        let is_same = |it: &Record| it.subject == record.subject;
        let exceeds = |count: usize, limit: i64| count as u64 > limit.cast_unsigned();
        let count = self.held.iter().filter(|it| is_same(it)).count();
        if exceeds(count, config.max_msgs_per_subject) {
            self.held
                .remove(self.held.iter().position(is_same).unwrap());
        }
        while exceeds(self.held.len(), config.max_msgs) || exceeds(self.bytes(), config.max_bytes) {
            self.held.remove(0);
        }
        self.held
            .retain(|it| headers.is_empty() || !is_same(it) || it.sequence == self.last);
    }

    fn take_snapshot(&mut self) -> Start {
        self.logged.clear();
        self.deleted.clear();
        let deleted = Vec::from_iter(self.sequences().gaps(1..self.last + 1).iter().flatten());
        let state = json!({
            "messages": self.held.len(), "bytes": self.bytes(), "last_seq": self.last,
            "deleted": deleted,
        });
        Start::new(&Snapshot::decode(state.to_string().as_bytes()))
    }

    fn effects(&self, config: &StreamConfig) -> Effects {
        let mut effects = Effects {
            deleted: Runs::from_unordered(self.deleted.iter().map(|it| *it..it + 1).collect()),
            ..Effects::default()
        };
        self.logged
            .iter()
            .for_each(|it| effects.add_message(it, config));
        effects
    }
}

/// Returns the messages of a copy that the estimate calls lasting, and those that really are. The
/// group has taken a snapshot, and the copy has stopped, after so many of the `steps`.
fn lasting(config: StreamConfig, steps: &[Step], snapshot: usize, stop: usize) -> [Runs; 2] {
    let mut base = Model::default().after(&steps[..snapshot], &config);
    let mut start = base.take_snapshot();
    let newest = base.clone().after(&steps[snapshot..], &config);
    let effects = newest.effects(&config);
    let own = Model::default().after(&steps[..stop], &config);
    if stop < snapshot {
        let supplement = start.supplement.insert(Supplement::default());
        let unseen = own.last + 1..=base.last;
        let records = newest
            .held
            .iter()
            .filter(|it| unseen.contains(&it.sequence));
        records.for_each(|it| supplement.add(it, &effects));
    }
    let mut copy = GoCopy {
        held: own.sequences(),
        ..GoCopy::default()
    };
    copy.end.sequence = own.last;
    copy.definition.config = config;
    let mut limits = Limits::new(&copy.definition.config, &effects);
    let logged = own.logged.iter().filter(|it| it.sequence > base.last);
    logged.for_each(|it| limits.pass_logged(it));
    let history = History {
        start,
        effects,
        limits,
    };
    let others = Others {
        held: newest.sequences(),
        gaps: copy.held.clone(),
        consumers: Consumers::default(),
        copiers: Copiers::default(),
    };
    let read = |sink: Sink| own.held.iter().try_for_each(|it| sink(*it));
    let mut suspicions = Suspicions::new(&copy, history, others, &read, 0).unwrap();
    own.held.iter().for_each(|it| suspicions.pass(it));
    let found = suspicions.finish();
    let suspects = found.suspects.union(&Runs::from(0..found.trimmed_end));
    [
        copy.held.without(&suspects),
        copy.held.intersection(&newest.sequences()),
    ]
}

fn limits(max_bytes: impl Strategy<Value = i64>) -> impl Strategy<Value = StreamConfig> {
    let up_to = |max| prop_oneof![1 => Just(-1), 3 => 1_i64..=max];
    (up_to(10), up_to(3), max_bytes).prop_map(|(max_msgs, max_msgs_per_subject, max_bytes)| {
        StreamConfig {
            max_msgs,
            max_msgs_per_subject,
            max_bytes,
            allow_rollup_hdrs: true,
            ..StreamConfig::default()
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: gnatsd_tiers::cases(20_000),
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..Default::default()
    })]

    #[test]
    fn no_removed_message_is_lasting(
        config in limits(prop_oneof![Just(-1), 100_i64..600]),
        steps in prop::array::uniform16(prop_oneof![
            8 => (0..4_usize, 0..64_usize).prop_map(|it| Step::Publish(it.0, it.1)),
            1 => (0..4_usize).prop_map(Step::RollUp),
            2 => (0..8_usize).prop_map(Step::Delete),
        ]),
        snapshot in 0..=16_usize,
        stop in 1..=16_usize,
    ) {
        let [found, real] = lasting(config, &steps, snapshot, stop);
        prop_assert_eq!(found.without(&real), Runs::default());
    }

    #[test]
    fn publishes_under_limits_for_numbers_leave_each_kept_message_lasting(
        config in limits(Just(-1)),
        steps in prop::array::uniform16((0..4_usize).prop_map(|it| Step::Publish(it, 0))),
        snapshot in 0..=16_usize,
        stop in 1..=16_usize,
    ) {
        let [found, real] = lasting(config, &steps, snapshot, stop);
        prop_assert_eq!(found, real);
    }
}

#[test]
fn replaced_values_in_a_log_do_not_fill_the_bytes_of_a_stream() {
    let config = StreamConfig {
        max_msgs: -1,
        max_msgs_per_subject: 1,
        // This has room for a replaced value in the snapshot, whose subject no file tells.
        max_bytes: 100,
        ..StreamConfig::default()
    };
    let steps = [0, 1, 1, 1, 1, 1, 1].map(|it| Step::Publish(it, 0));
    for snapshot in 0..=steps.len() {
        assert_eq!(
            lasting(config.clone(), &steps, snapshot, 2)[0],
            Runs::from(1..2)
        );
    }
}
