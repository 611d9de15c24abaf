//! Seeded tests with random patterns, which are compared with [`matches`] on all short subjects.

use gnatsd_tiers::by_tier;

use super::*;
use crate::accounts::index::PatternIndex;
use crate::accounts::pattern::intersection;
use crate::rng::Rng;
use crate::subject::{covers, overlaps};
use crate::subject::{is_valid_subscription, matches};

fn seeds() -> impl Iterator<Item = Rng> {
    (0..by_tier(300, 5000)).map(Rng::new)
}

fn choose<'a>(rng: &mut Rng, items: &[&'a str]) -> &'a str {
    items[rng.below(items.len())]
}

/// Returns a pattern of one to three tokens.
fn pattern(rng: &mut Rng) -> String {
    let mut tokens: Vec<_> = (0..rng.below(3))
        .map(|_| choose(rng, &["a", "ab", "*"]))
        .collect();
    tokens.push(choose(rng, &["a", "ab", "*", ">"]));
    tokens.join(".")
}

/// Returns all subjects of one to four tokens. No pattern has the token `c`.
fn subjects() -> Vec<String> {
    let tokens = ["a", "ab", "c"];
    let mut all = tokens.map(String::from).to_vec();
    for at in 0..3 + 9 + 27 {
        let longer = tokens.map(|token| format!("{}.{token}", all[at]));
        all.extend(longer);
    }
    all
}

fn is_match(pattern: impl AsRef<[u8]>, subject: impl AsRef<[u8]>) -> bool {
    matches(pattern.as_ref(), subject.as_ref())
}

/// Returns a value for `to` that has the wildcards of `subject` in a random order.
fn renamed(rng: &mut Rng, subject: &str) -> String {
    let mut tokens = Vec::new();
    let stars = (1..=subject.matches('*').count()).map(|number| format!("${number}"));
    for token in stars.chain([choose(rng, &["a", "ab"]).to_owned()]) {
        tokens.insert(rng.below(tokens.len() + 1), token);
    }
    tokens.extend(subject.ends_with('>').then(|| ">".to_owned()));
    tokens.join(".")
}

#[test]
fn an_intersection_matches_what_both_patterns_match() {
    let subjects = subjects();
    for mut rng in seeds() {
        let (a, b) = (pattern(&mut rng), pattern(&mut rng));
        let common = intersection(a.as_bytes(), b.as_bytes());
        for s in &subjects {
            let found = common.as_ref().is_some_and(|common| is_match(common, s));
            assert_eq!(found, is_match(&a, s) && is_match(&b, s), "{a} {b} {s}");
        }
        let is_covered = subjects.iter().all(|s| is_match(&a, s) || !is_match(&b, s));
        assert_eq!(covers(a.as_bytes(), b.as_bytes()), is_covered, "{a} {b}");
        let has_common = intersection(a.as_bytes(), b.as_bytes()).is_some();
        assert_eq!(overlaps(a.as_bytes(), b.as_bytes()), has_common, "{a} {b}");
    }
}

#[test]
fn the_index_finds_what_a_list_finds() {
    let subjects = subjects();
    for mut rng in seeds() {
        let patterns: Vec<_> = (0..rng.below(12)).map(|_| pattern(&mut rng)).collect();
        let index = PatternIndex::new(patterns.iter().zip(0..));
        let listed = |is_wanted: &dyn Fn(&String) -> bool| -> Vec<usize> {
            (0..patterns.len())
                .filter(|&at| is_wanted(&patterns[at]))
                .collect()
        };
        for subject in subjects.iter().step_by(3) {
            let mut found: Vec<usize> = index.matching(subject.as_bytes()).copied().collect();
            found.sort_unstable();
            assert_eq!(found, listed(&|p| is_match(p, subject)), "{patterns:?}");
        }
        let wanted = pattern(&mut rng);
        let near: Vec<usize> = index.near(wanted.as_bytes()).copied().collect();
        let overlapping = listed(&|p| intersection(p.as_bytes(), wanted.as_bytes()).is_some());
        let is_found_once = |at: &usize| near.iter().filter(|found| *found == at).count() == 1;
        assert!(
            overlapping.iter().all(is_found_once),
            "{patterns:?} {wanted}"
        );
    }
}

#[test]
fn a_shadow_matches_exactly_the_subjects_whose_translation_matches() {
    let (subjects, mut deliveries) = (subjects(), 0);
    for mut rng in seeds() {
        let exported = pattern(&mut rng);
        let spec = ImportSpec::stream("P", &exported);
        let spec = match rng.below(3) {
            0 => spec,
            1 => spec.prefixed("a"),
            _ => spec.to(&renamed(&mut rng, &exported)),
        };
        let accounts = compile(AccountsSpec::of([open("P"), named("A").importing(spec)]));
        let import = &accounts.named(b"A").unwrap().streams()[0];
        let subscription = pattern(&mut rng);
        let shadow = import.shadow(subscription.as_bytes());
        for subject in &subjects {
            let mut local = Vec::new();
            let expected = is_match(&exported, subject)
                && import.translate(subject.as_bytes(), &mut local)
                && is_match(&subscription, &local);
            let found = shadow
                .as_ref()
                .is_some_and(|shadow| is_match(shadow, subject));
            assert_eq!(found, expected, "{import:?} {subscription} {subject}");
            deliveries += usize::from(found);
        }
    }
    assert!(deliveries > 300, "{deliveries}");
}

#[test]
fn a_service_undoes_the_renaming_of_a_stream() {
    let subjects = subjects();
    for mut rng in seeds() {
        let exported = pattern(&mut rng);
        let to = renamed(&mut rng, &exported);
        let importer = named("A")
            .importing(ImportSpec::stream("P", &exported).to(&to))
            .importing(ImportSpec::service("P", &exported).to(&to));
        let accounts = compile(AccountsSpec::of([open("P"), importer]));
        let stream = &accounts.named(b"A").unwrap().streams()[0];
        for subject in subjects.iter().filter(|s| is_match(&exported, s)) {
            let mut local = Vec::new();
            assert!(stream.translate(subject.as_bytes(), &mut local));
            let found = requests(&accounts, "A", &text(&local));
            assert_eq!(found, [format!("P {subject}")], "{exported} {to}");
        }
    }
}

#[test]
fn no_published_subject_gives_an_invalid_one() {
    let functions = [
        "$1",
        "{{split(1,-)}}",
        "{{splitFromLeft(2,1)}}",
        "{{splitFromRight(1,2)}}",
        "{{sliceFromLeft(2,1)}}",
        "{{sliceFromRight(1,2)}}",
        "{{left(2,1)}}",
        "{{right(1,1)}}",
        "{{partition(3,1,2)}}",
    ];
    let parts = [
        "a", "a", "a", "é", "-", "-", ".", "*", ">", "\0", "\u{b}", "\u{7f}",
    ];
    let mut counts = [0; 2];
    for mut rng in seeds() {
        let destination = [(); 2].map(|()| choose(&mut rng, &functions)).join(".");
        let account = named("A").mapping("*.*.>", &format!("{destination}.>"));
        let accounts = compile(AccountsSpec::of([account]));
        for _ in 0..20 {
            let mut token = || {
                (0..rng.below(4))
                    .map(|_| choose(&mut rng, &parts))
                    .collect()
            };
            let subject = [(); 3].map(|()| -> String { token() }).join(".");
            let result = mapped(&accounts, &subject, 0).filter(|new| *new != subject);
            counts[usize::from(result.is_some())] += 1;
            let is_valid = |new: &String| {
                is_valid_subscription(new.as_bytes()) && !new.contains(char::is_control)
            };
            assert!(result.iter().all(is_valid), "{subject:?} {result:?}");
        }
    }
    assert!(counts.iter().all(|&count| count > 100), "{counts:?}");
}
