//! Simple model of the permissions, and a test that compares both for random policies.
//!
//! The model shares no code with the permissions. It lists all subjects of up to five tokens. A
//! pattern is the set of subjects that it matches. It covers another pattern if it is a superset of
//! it, and overlaps with it if they have a common subject. Patterns have at most four tokens, and
//! subjects also contain tokens that no pattern names. The listed subjects are therefore sufficient
//! to find every difference between patterns.
//!
//! This command tests 10^6 policies: `PERMISSION_POLICIES=1000000 cargo test --release -p
//! gnatsd-core random_policies -- --nocapture`

use std::sync::Arc;

use super::{AccessLists, Entry, Permissions, PublishChecker, Rules};
use crate::rng::Rng;
use crate::time::Time;

/// Size of the token alphabet for generated tests. Patterns use two literals and the two wildcards;
/// subjects may also use a third literal and the empty token.
const TOKENS: u8 = 6;
const EMPTY: u8 = 3;
const STAR: u8 = 4;
const FULL_WILDCARD: u8 = 5;
const SUBJECT_TOKENS_MAX: usize = 5;
const PATTERN_TOKENS_MAX: usize = 4;

/// Token alphabets, one of which is chosen for each generated policy. The last one embeds wildcard
/// characters in literal tokens.
const TEXTS: [[&str; TOKENS as usize]; 4] = [
    ["a", "b", "z", "", "*", ">"],
    ["same-start-1", "same-start-2", "same-start", "", "*", ">"],
    ["seven77", "seven77\0", "seven7", "", "*", ">"],
    ["**", ">*", "*a", "", "*", ">"],
];

fn is_match(pattern: &[u8], subject: &[u8]) -> bool {
    match (pattern, subject) {
        ([], []) => true,
        ([FULL_WILDCARD], [_, ..]) => true,
        ([wanted, pattern @ ..], [token, subject @ ..]) => {
            (*wanted == STAR || wanted == token) && is_match(pattern, subject)
        }
        _ => false,
    }
}

/// Returns every token sequence of length 1 to `len_max`.
fn sequences(tokens: &[u8], len_max: usize) -> Vec<Vec<u8>> {
    let (mut all, mut longest) = (Vec::new(), vec![Vec::new()]);
    for _ in 0..len_max {
        let longer = |start: &Vec<u8>| {
            let start = start.clone();
            tokens
                .iter()
                .map(move |&token| [&start[..], &[token]].concat())
        };
        longest = longest.iter().flat_map(longer).collect();
        all.extend(longest.iter().cloned());
    }
    all
}

/// All test subjects and patterns, with their relationships precomputed.
struct Universe {
    subjects: Vec<Vec<u8>>,
    patterns: Vec<Vec<u8>>,
    /// `matches[pattern][subject]` is `true` if the pattern matches the subject.
    matches: Vec<Vec<bool>>,
    /// `covers[a][b]` is `true` if pattern `a` matches every subject that pattern `b` matches.
    covers: Vec<Vec<bool>>,
    /// `overlaps[a][b]` is `true` if some subject matches both patterns `a` and `b`.
    overlaps: Vec<Vec<bool>>,
    /// `matches_text[a][b]` is `true` if pattern `a` matches pattern `b` taken as a literal
    /// subject.
    matches_text: Vec<Vec<bool>>,
    /// Number of patterns with one or two tokens. They come first in `patterns`, and are also used
    /// for queue groups.
    short_patterns: usize,
}

impl Universe {
    fn new() -> Self {
        let subjects = sequences(&[0, 1, 2, EMPTY, STAR, FULL_WILDCARD], SUBJECT_TOKENS_MAX);
        let mut patterns = sequences(&[0, 1, STAR, FULL_WILDCARD], PATTERN_TOKENS_MAX);
        patterns.retain(|pattern| !pattern[..pattern.len() - 1].contains(&FULL_WILDCARD));
        let table = |relation: &dyn Fn(usize, usize) -> bool, width: usize| -> Vec<Vec<bool>> {
            let row = |a| (0..width).map(|b| relation(a, b)).collect();
            (0..patterns.len()).map(row).collect()
        };
        // An empty subject has no receivers.
        let is_match_of =
            |p: usize, s: usize| subjects[s] != [EMPTY] && is_match(&patterns[p], &subjects[s]);
        let matches = table(&is_match_of, subjects.len());
        let both = |a: usize, b: usize| matches[a].iter().zip(&matches[b]);
        Universe {
            covers: table(&|a, b| both(a, b).all(|(a, b)| *a || !*b), patterns.len()),
            overlaps: table(&|a, b| both(a, b).any(|(a, b)| *a && *b), patterns.len()),
            matches_text: table(&|a, b| is_match(&patterns[a], &patterns[b]), patterns.len()),
            short_patterns: patterns.iter().filter(|pattern| pattern.len() < 3).count(),
            matches,
            subjects,
            patterns,
        }
    }
}

/// Permission entry in the reference model: a subject pattern index and an optional queue group
/// pattern index.
#[derive(Clone, Copy)]
struct ModelEntry(usize, Option<usize>);

struct ModelSide {
    allow: Option<Vec<ModelEntry>>,
    deny: Vec<ModelEntry>,
}

impl ModelSide {
    fn random(universe: &Universe, rng: &mut Rng, with_queues: bool) -> Self {
        let mut list = |len: usize| -> Vec<ModelEntry> {
            let mut entry = || {
                let is_for_queue = with_queues && rng.below(3) == 0;
                let queue = is_for_queue.then(|| rng.below(universe.short_patterns));
                ModelEntry(random_pattern(universe, rng), queue)
            };
            (0..len).map(|_| entry()).collect()
        };
        let (allowed, denied) = (list(4), list(3));
        ModelSide {
            allow: match rng.below(6) {
                0 => None,
                len => Some(allowed[..len - 1].to_vec()),
            },
            deny: denied[..rng.below(4)].to_vec(),
        }
    }

    fn may_publish(&self, universe: &Universe, subject: usize) -> bool {
        let within =
            |list: &Vec<ModelEntry>| list.iter().any(|entry| universe.matches[entry.0][subject]);
        self.allow.as_ref().is_none_or(within) && !within(&self.deny)
    }

    fn may_subscribe(&self, universe: &Universe, subject: usize, queue: Option<usize>) -> bool {
        if let Some(list) = &self.allow {
            let covering: Vec<_> = list
                .iter()
                .filter(|entry| universe.covers[entry.0][subject])
                .collect();
            let named: Vec<usize> = covering.iter().filter_map(|entry| entry.1).collect();
            let is_allowed = match queue {
                Some(queue) if !named.is_empty() => {
                    named.iter().any(|&pattern| universe.covers[pattern][queue])
                }
                _ => covering.iter().any(|entry| entry.1.is_none()),
            };
            if !is_allowed {
                return false;
            }
        }
        !self
            .denials(universe, queue)
            .any(|pattern| universe.matches_text[pattern][subject])
    }

    /// Returns the denied patterns that apply to a subscription in the queue group `queue`.
    fn denials(&self, universe: &Universe, queue: Option<usize>) -> impl Iterator<Item = usize> {
        let concerns = move |entry: &&ModelEntry| match (entry.1, queue) {
            (None, _) => true,
            (Some(pattern), Some(queue)) => universe.matches_text[pattern][queue],
            (Some(_), None) => false,
        };
        self.deny.iter().filter(concerns).map(|entry| entry.0)
    }
}

/// Returns a random subject pattern. Short patterns are more likely, so that the patterns of a
/// policy often overlap.
fn random_pattern(universe: &Universe, rng: &mut Rng) -> usize {
    let bound = match rng.below(2) {
        0 => universe.short_patterns,
        _ => universe.patterns.len(),
    };
    rng.below(bound)
}

/// A random policy, held as both a reference model and the real implementation under test.
struct PolicyCheck<'w> {
    universe: &'w Universe,
    texts: &'static [&'static str; TOKENS as usize],
    publish: ModelSide,
    subscribe: ModelSide,
    permissions: Arc<Permissions>,
}

impl<'w> PolicyCheck<'w> {
    fn random(universe: &'w Universe, rng: &mut Rng) -> Self {
        let texts = &TEXTS[rng.below(TEXTS.len())];
        let publish = ModelSide::random(universe, rng, false);
        let subscribe = ModelSide::random(universe, rng, true);
        let pattern = |at: usize| text(texts, &universe.patterns[at]).into_boxed_str();
        let list = |entries: &[ModelEntry]| -> Vec<Entry> {
            let entry = |&ModelEntry(subject, queue): &ModelEntry| Entry {
                subject: pattern(subject),
                queue: queue.map(pattern),
            };
            entries.iter().map(entry).collect()
        };
        let side = |side: &ModelSide| AccessLists {
            allow: side.allow.as_deref().map(list),
            deny: list(&side.deny),
        };
        let permissions = Arc::new(Permissions::new(Rules {
            publish: side(&publish),
            subscribe: side(&subscribe),
            ..Rules::default()
        }));
        PolicyCheck {
            universe,
            texts,
            publish,
            subscribe,
            permissions,
        }
    }

    fn pattern(&self, at: usize) -> String {
        text(self.texts, &self.universe.patterns[at])
    }

    fn subject(&self, at: usize) -> String {
        text(self.texts, &self.universe.subjects[at])
    }

    /// Checks that the permission lists and a [`PublishChecker`] agree with the reference model on
    /// random subjects.
    fn check_publishes(&self, rng: &mut Rng, tally: &mut Tally) {
        let mut checker = PublishChecker::new(Arc::clone(&self.permissions), 7);
        let few: [usize; 3] = std::array::from_fn(|_| rng.below(self.universe.subjects.len()));
        for _ in 0..6 {
            let subject = few[rng.below(few.len())];
            let expected = self.publish.may_publish(self.universe, subject);
            let text = self.subject(subject);
            let about = || format!("publish {text:?} by {:?}", self.permissions);
            tally.compare(
                0,
                self.permissions.may_publish(text.as_bytes()),
                expected,
                about,
            );
            tally.compare(
                0,
                checker.allows(text.as_bytes(), Time::ZERO),
                expected,
                about,
            );
        }
    }

    /// Checks that the subscribe and delivery decisions for a random pattern agree with the
    /// reference model.
    fn check_subscribes(&self, rng: &mut Rng, tally: &mut Tally) {
        let universe = self.universe;
        let subscribed = random_pattern(universe, rng);
        let queue = (rng.below(2) == 0).then(|| rng.below(universe.short_patterns));
        let text = self.pattern(subscribed);
        let queue_text = queue.map(|queue| self.pattern(queue));
        let about = || {
            format!(
                "subscribe {text:?} {queue_text:?} by {:?}",
                self.permissions
            )
        };
        let queue_bytes = queue_text.as_ref().map(String::as_bytes);
        let is_let_in = self.permissions.may_subscribe(text.as_bytes(), queue_bytes);
        let expected = self.subscribe.may_subscribe(universe, subscribed, queue);
        tally.compare(1 + usize::from(queue.is_some()), is_let_in, expected, about);

        let filter = self.permissions.filter_for(text.as_bytes(), queue_bytes);
        let mut denials = self.subscribe.denials(universe, queue);
        let is_filtered = denials.any(|pattern| universe.overlaps[pattern][subscribed]);
        // Such a pattern also matches the subjects of the sessions of devices.
        let matches_sessions = (text == ">" || text.starts_with("*."))
            && !self.permissions.rules().subscribe.deny.is_empty();
        tally.compare(3, filter.is_some(), is_filtered || matches_sessions, about);
        for _ in 0..4 {
            let published = rng.below(universe.subjects.len());
            if !universe.matches[subscribed][published] {
                continue;
            }
            let name = self.subject(published);
            let about = || format!("deliver {name:?}: {}", about());
            let mut denials = self.subscribe.denials(universe, queue);
            let expected = denials.any(|pattern| universe.matches[pattern][published]);
            let is_denied = filter
                .as_ref()
                .is_some_and(|filter| filter.denies(name.as_bytes()));
            tally.compare(4, is_denied, expected, about);
            if is_let_in && !is_denied && queue.is_none() {
                // Each message that a subscription with wildcards receives could also be received
                // by subscribing to its subject.
                let by_name = self.permissions.may_subscribe(name.as_bytes(), None);
                assert!(
                    by_name || universe.subjects[published].contains(&FULL_WILDCARD),
                    "{}",
                    about()
                );
            }
        }
    }
}

fn text(texts: &[&str; TOKENS as usize], tokens: &[u8]) -> String {
    let texts: Vec<&str> = tokens.iter().map(|&at| texts[usize::from(at)]).collect();
    texts.join(".")
}

const QUESTIONS: [&str; 5] = [
    "publish",
    "subscribe",
    "subscribe by queue",
    "filter",
    "deliver",
];

/// Counts how often each kind of permission check returned `false` and `true`.
#[derive(Default)]
struct Tally([[u64; 2]; QUESTIONS.len()]);

impl Tally {
    fn compare(&mut self, question: usize, got: bool, want: bool, about: impl Fn() -> String) {
        assert_eq!(got, want, "{}", about());
        self.0[question][usize::from(got)] += 1;
    }
}

#[test]
fn random_policies_are_answered_like_the_model() {
    // The number is set at compile time, because this crate does not read the environment.
    let policies = option_env!("PERMISSION_POLICIES")
        .map_or(gnatsd_tiers::by_tier(2_000, 20_000), |count| {
            count.parse().expect("a number of policies")
        });
    let universe = Universe::new();
    let mut rng = Rng::new(2026);
    let mut tally = Tally::default();
    for _ in 0..policies {
        let check = PolicyCheck::random(&universe, &mut rng);
        check.check_publishes(&mut rng, &mut tally);
        for _ in 0..6 {
            check.check_subscribes(&mut rng, &mut tally);
        }
    }
    println!("{policies} policies, 0 differences");
    for (question, [no, yes]) in QUESTIONS.iter().zip(tally.0) {
        println!("{question}: {yes} yes, {no} no");
        assert!(no > 0 && yes > 0, "{question} was always answered alike");
    }
}
