//! Tests of the searches of a store against a plain list of its messages.

use std::collections::BTreeMap;

use super::*;
use crate::services::test_support::{account_on, run};
use crate::simulated::{Random, SimulatedDisk};
use crate::subjects::Filter;

fn put(store: &mut Store, subject: &str) -> u64 {
    let record = Record {
        sequence: store.last() + 1,
        subject: subject.as_bytes(),
        ..Record::default()
    };
    store.append(record).sequence
}

/// Returns a subject of which each token is a wildcard with a chance of `percent`.
fn random_subject(random: &mut Random, percent: u64) -> String {
    let tokens =
        [(3, "*"), (150, "*"), (5, ">")].map(|(count, wildcard)| match random.chance(percent) {
            true => wildcard.to_owned(),
            false => random.below(count).to_string(),
        });
    tokens.join(".")
}

/// Returns the sequences that a consumer gets.
async fn consume(store: &mut Store, mut from: u64, filter: &Filter, mut gaps: Gaps) -> Vec<u64> {
    let mut sequences = Vec::new();
    while let Lookup::Found(entry) = store.try_next(from, filter, &mut gaps).await.unwrap() {
        sequences.push(entry.sequence);
        from = entry.sequence + 1;
    }
    sequences
}

async fn compare_with_list(store: &mut Store, random: &mut Random) {
    let mut list = BTreeMap::new();
    for _ in 0..100 {
        let filter = Filter::new((0..=random.below(3)).map(|_| random_subject(random, 40)));
        let from = random.below(store.last() + 2);
        // The gaps must stay valid during the following changes.
        let (_, gaps) = store.count_with_gaps(from, &filter).await.unwrap();
        for _ in 0..random.below(400) {
            let subject = random_subject(random, 0);
            list.insert(put(store, &subject), subject);
        }
        let percent = random.pick(&[0, 0, 0, 0, 2, 2, 10, 90]);
        for sequence in Vec::from_iter(list.keys().copied().filter(|_| random.chance(percent))) {
            let entry = store.entry(sequence).await.unwrap().unwrap();
            store.remove(&entry);
            list.remove(&sequence);
        }
        let matching = list.iter().filter(|(_, it)| filter.matches(it.as_bytes()));
        let sequences = matching.clone().map(|(sequence, _)| *sequence);
        let later = Vec::from_iter(sequences.filter(|sequence| *sequence >= from));
        assert_eq!(consume(store, from, &filter, gaps).await, later);
        assert_eq!(
            store.count(from, &filter).await.unwrap(),
            later.len() as u64
        );
        let next = store.next(from, &filter).await.unwrap();
        assert_eq!(next.map(|it| it.sequence), later.first().copied());
        let newest = BTreeMap::from_iter(matching.map(|(sequence, it)| (it, *sequence)));
        let mut newest = Vec::from_iter(newest.into_values());
        newest.sort_unstable();
        let last = store.last_matching(&filter).await.unwrap();
        assert_eq!(last.map(|it| it.sequence), newest.last().copied());
        let found = store.last_per_subject(&filter, store.last()).await;
        assert_eq!(found.unwrap(), newest);
        store.check_invariants();
    }
}

#[test]
fn searches_agree_with_a_list_while_subjects_come_and_go() {
    for seed in 1..=gnatsd_tiers::seeds(4, 200) {
        let account = account_on("test", 1);
        let mut store = Store::new(account.services(), None);
        store.configure(false, seed % 2 == 0);
        let mut random = Random::new(seed);
        let work = compare_with_list(&mut store, &mut random);
        run(account.runtime(), &SimulatedDisk::new(1), work);
    }
}

#[test]
fn search_for_few_scattered_keys_needs_no_pause() {
    let account = account_on("test", 1);
    let runtime = account.runtime();
    let mut store = Store::new(account.services(), None);
    for number in 0..100_000 {
        put(&mut store, &format!("u{}.f{number}", number % 50_000));
    }
    run(runtime, &SimulatedDisk::new(1), async {
        for _ in 0..subjects::ORDERING_SEARCHES {
            store.matching_subjects(&Filter::new(["other.*"])).await;
        }
        // A pause would end with the poll of another task.
        runtime.enter(2);
        let filter = Filter::new(["u49000.*"]);
        let (count, gaps) = store.count_with_gaps(1, &filter).await.unwrap();
        assert_eq!(count, 2);
        assert_eq!(
            consume(&mut store, 1, &filter, gaps).await,
            [49_001, 99_001]
        );
        let next = store.next(49_002, &filter).await.unwrap();
        assert_eq!(next, store.last_matching(&filter).await.unwrap());
        assert_eq!(runtime.task(), 2);
    });
}
