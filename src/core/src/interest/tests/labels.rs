//! Test that a label gives the same receiver as a search, however late changes and messages are.

use std::collections::VecDeque;

use crate::interest::{AccountId, CacheLimits, ConnKey, ConnSubs, Interest, MatchHint, Receivers};
use crate::rng::Rng;

const PATTERNS: [&str; 7] = ["a.*", "a.*", "b.>", "b.>", "*.1", "a.2", "b.3"];

fn table() -> Interest {
    let limits = CacheLimits {
        simple_sets_max: 0,
        ..CacheLimits::default()
    };
    let mut table = Interest::with_limits(1, limits);
    table.record_changes();
    table
}

fn search(table: &mut Interest, account: AccountId, subject: &str) -> Receivers {
    let hint = &mut MatchHint::default();
    table
        .match_within(account, subject.as_bytes(), hint, usize::MAX)
        .unwrap()
}

#[test]
fn label_gives_the_receiver_of_a_search() {
    let (mut sender, mut receiver, mut subs) = (table(), table(), ConnSubs::default());
    let (mut rng, mut lane, mut spared) = (Rng::new(1), VecDeque::new(), 0);
    for step in 0..100_000 {
        let account = AccountId(rng.below(2) as u32);
        match rng.below(100) {
            0 => {
                let (pattern, sid) = (PATTERNS[rng.below(7)].as_bytes(), step.to_string());
                let queue = (rng.below(8) == 0).then_some(&b"q"[..]);
                receiver
                    .subscribe(
                        account,
                        ConnKey(1),
                        &mut subs,
                        pattern,
                        queue,
                        sid.as_bytes(),
                    )
                    .unwrap();
            }
            1 | 2 => {
                let id = receiver.of_conn(&subs).nth(rng.below(6));
                id.inspect(|&id| receiver.remove(&mut subs, id));
            }
            3..8 => receiver.encode_changes(1, usize::MAX),
            8..12 => sender.apply(1, &std::mem::take(receiver.outgoing().unwrap())),
            12..60 => {
                let subject = format!("{}.{}", ["a", "b"][rng.below(2)], rng.below(5));
                if let Receivers::Pattern(_, label) = search(&mut sender, account, &subject) {
                    lane.push_back((account, subject, label));
                }
            }
            _ => {
                let Some((account, subject, label)) = lane.pop_front() else {
                    continue;
                };
                let found = search(&mut receiver, account, &subject);
                receiver.take_work();
                let Some(known) = receiver.find_labelled(0, label) else {
                    receiver.learn_label(0, label, found);
                    continue;
                };
                assert!(
                    receiver.take_work() >= crate::meter::MATCH_WORK,
                    "step {step}"
                );
                let mut sid = |it| receiver.only_receiver(it).map(|sub| sub.sid().to_vec());
                assert_eq!(sid(known), sid(found), "step {step}");
                spared += 1;
            }
        }
    }
    assert!(spared > 2000, "{spared}");
}
