//! Runs a test with combinations of driver and shard count.
//!
//! The first tier runs one combination of each test. The name of the test determines which, so the
//! tests alternate and a failure repeats. The second tier and soak runs use all combinations, one
//! after the other. The second tier also repeats the delivery tests with forced moves.

use std::any::type_name_of_val;
use std::cell::Cell;
use std::env;

use gnatsd_tiers::{Tier, is_sized_by_tier, tier};

use super::builder::SERVER_VARIABLE;
use super::driver::Driver;
use super::soak::is_soak_run;

/// Environment variable that selects combinations, for example `epoll` or `two,uring`.
const ONLY_VARIABLE: &str = "GNATSD_TEST_ONLY";

/// Word in [`ONLY_VARIABLE`] that selects the runs with forced moves, and no others.
const FORCED_MOVES_WORD: &str = "forced-moves";

thread_local! {
    /// Whether the test on this thread is in its run with forced moves.
    static HAS_FORCED_MOVES: Cell<bool> = const { Cell::new(false) };
}

/// Both drivers of the server.
const DRIVERS: [Driver; 2] = [Driver::Uring, Driver::Epoll];

/// Shard counts by name. With four, some shards take no part in a delivery, and there may be more
/// shards than CPUs.
const SHARD_COUNTS: [(&str, usize); 3] = [("one", 1), ("two", 2), ("four", 4)];

/// Driver and shard count for one run of a test. The count is `None` if the test names no counts.
type Combination = (Driver, Option<usize>);

/// Runs `body` with io_uring and with epoll as the server's I/O driver.
pub fn both_drivers(body: impl Fn(Driver)) {
    run(test_name(&body), &[], &|driver, _| body(driver));
}

/// Runs `body` with both I/O drivers and with each of the shard `counts`, which are 1, 2 or 4.
pub fn on_shards(counts: &[usize], body: impl Fn(Driver, usize)) {
    run(test_name(&body), counts, &|driver, cores| {
        body(driver, cores.expect("a shard count"));
    });
}

/// Works like [`on_shards`]. In the second tier, `body` then runs again with the last of the
/// `counts`, while its servers move connections at random every 10 ms.
pub fn on_shards_with_moves(counts: &[usize], body: impl Fn(Driver, usize)) {
    let name = test_name(&body);
    let body = |driver, cores: Option<usize>| body(driver, cores.expect("a shard count"));
    run(name, counts, &body);
    // Only a debug build can force moves.
    let is_possible = cfg!(debug_assertions) && env::var_os(SERVER_VARIABLE).is_none();
    if is_possible && (tier() != Tier::First || only().is_some()) {
        HAS_FORCED_MOVES.set(true);
        run(name, &counts[counts.len() - 1..], &body);
        HAS_FORCED_MOVES.set(false);
    }
}

/// Returns whether the servers of the current test move connections at random.
pub fn has_forced_moves() -> bool {
    HAS_FORCED_MOVES.get()
}

/// Returns the value of [`ONLY_VARIABLE`], unless it is empty.
fn only() -> Option<String> {
    env::var(ONLY_VARIABLE).ok().filter(|only| !only.is_empty())
}

/// Returns the path of the test function that contains the closure `body`.
fn test_name<F>(body: &F) -> &'static str {
    type_name_of_val(body).trim_end_matches("::{{closure}}")
}

/// Runs the test `name` with the selected combinations of the available drivers and of `counts`.
/// Prints each combination first, so that the output of a failure shows it.
fn run(name: &str, counts: &[usize], body: &dyn Fn(Driver, Option<usize>)) {
    let mut chosen = combinations(counts);
    chosen.retain(|(driver, _)| driver.is_available());
    if let Some(only) = only() {
        if only.split(',').any(|word| word == FORCED_MOVES_WORD) != has_forced_moves() {
            return;
        }
        keep_only(&mut chosen, &only);
        if chosen.is_empty() {
            println!("skipped: no combination matches {ONLY_VARIABLE}={only}");
        }
    }
    let runs_all = only().is_some() || is_soak_run() || has_forced_moves();
    let tier = if runs_all { Tier::Second } else { tier() };
    run_tier(tier, name, &chosen, &mut |(driver, cores)| {
        let cores_text = cores.map_or(String::new(), |cores| format!(" x{cores}"));
        let moves = has_forced_moves().then(|| format!(" {FORCED_MOVES_WORD}"));
        println!(
            "combination: {}{cores_text}{}",
            driver.name(),
            moves.unwrap_or_default()
        );
        body(driver, cores);
    });
}

/// Calls `body` with those of `all` combinations that `tier` has for the test `name`.
fn run_tier(tier: Tier, name: &str, all: &[Combination], body: &mut dyn FnMut(Combination)) {
    match tier {
        Tier::First => body(first_tier_choice(name, all)),
        Tier::Second => all.iter().copied().for_each(body),
        Tier::Rest => {
            let first = first_tier_choice(name, all);
            all.iter()
                .copied()
                .filter(|it| *it != first)
                .for_each(&mut *body);
            // Only a run shows whether the first tier has had a smaller form of the test.
            if is_sized_by_tier() || all.len() == 1 {
                body(first);
            }
        }
    }
}

/// Returns the shard count with this name. Panics if there is none.
fn shard_count(name: &str) -> usize {
    let found = SHARD_COUNTS.iter().find(|(known, _)| *known == name);
    let found = found.unwrap_or_else(|| panic!("{name:?} is not uring, epoll, one, two or four"));
    found.1
}

/// Returns all combinations of the drivers and the shard counts. Panics if [`ONLY_VARIABLE`] could
/// not select one of the counts.
fn combinations(counts: &[usize]) -> Vec<Combination> {
    let is_named = |count: &usize| SHARD_COUNTS.iter().any(|(_, named)| named == count);
    assert!(counts.iter().all(is_named), "{counts:?}: use 1, 2 or 4");
    let mut counts: Vec<_> = counts.iter().copied().map(Some).collect();
    if counts.is_empty() {
        counts.push(None);
    }
    let with_drivers = |cores| DRIVERS.map(|driver| (driver, cores));
    counts.into_iter().flat_map(with_drivers).collect()
}

/// Keeps the combinations that match all comma-separated words of `only`. A combination without a
/// shard count matches every count.
fn keep_only(combinations: &mut Vec<Combination>, only: &str) {
    for word in only.split(',') {
        if DRIVERS.iter().any(|driver| driver.name() == word) {
            combinations.retain(|(driver, _)| driver.name() == word);
        } else if word != FORCED_MOVES_WORD {
            let count = shard_count(word);
            combinations.retain(|(_, cores)| cores.is_none_or(|cores| cores == count));
        }
    }
}

/// Returns the combination with which the first tier runs the test `name`.
fn first_tier_choice(name: &str, combinations: &[Combination]) -> Combination {
    combinations[crc32c::crc32c(name.as_bytes()) as usize % combinations.len()]
}

#[cfg(test)]
mod tests {
    use super::Driver::{Epoll, Uring};
    use super::*;

    #[test]
    fn first_tier_uses_all_combinations_about_equally() {
        let all = combinations(&[1, 2, 4]);
        assert_eq!(all.len(), 6);
        let choice = |number| first_tier_choice(&format!("it::test_{number}"), &all);
        for combination in &all {
            let count = (0..600).filter(|n| choice(*n) == *combination).count();
            assert!(count > 60, "{combination:?} is chosen {count} times");
        }
    }

    #[test]
    fn rest_completes_the_first_tier_and_repeats_it_only_at_another_size() {
        let all = combinations(&[1, 2, 4]);
        let mut runs = Vec::new();
        for tier in [Tier::First, Tier::Rest] {
            run_tier(tier, "test", &all, &mut |it| runs.push(it));
        }
        assert!(runs.len() == all.len() && all.iter().all(|it| runs.contains(it)));
        runs.clear();
        run_tier(Tier::Rest, "test", &all, &mut |it| {
            runs.push(gnatsd_tiers::by_tier(it, it))
        });
        assert!(runs.len() == all.len() && all.iter().all(|it| runs.contains(it)));
    }

    #[test]
    fn closure_has_the_name_of_its_test() {
        let name = concat!(module_path!(), "::closure_has_the_name_of_its_test");
        assert_eq!(test_name(&|| ()), name);
    }

    #[test]
    fn words_select_drivers_and_shard_counts() {
        let only = |counts: &[usize], words| {
            let mut all = combinations(counts);
            keep_only(&mut all, words);
            all
        };
        assert_eq!(only(&[1, 2], "two,epoll"), [(Epoll, Some(2))]);
        assert_eq!(only(&[1, 2], "four"), []);
        assert_eq!(only(&[], "four"), [(Uring, None), (Epoll, None)]);
        assert_eq!(only(&[], "uring"), [(Uring, None)]);
        assert_eq!(only(&[2], "forced-moves,epoll"), [(Epoll, Some(2))]);
    }

    #[test]
    #[should_panic(expected = "\"three\" is not")]
    fn unknown_word_is_an_error() {
        keep_only(&mut combinations(&[]), "three");
    }
}
