//! Runs a test with combinations of driver and shard count.
//!
//! The first tier runs one combination of each test. The name of the test determines which, so the
//! tests alternate and a failure repeats. The second tier and soak runs use all combinations, one
//! after the other.

use std::any::type_name_of_val;
use std::env;

use gnatsd_tiers::is_second_tier;

use super::crc32c::crc32c;
use super::driver::Driver;
use super::soak::is_soak_run;

/// Environment variable that selects combinations, for example `epoll` or `two,uring`.
const ONLY_VARIABLE: &str = "GNATSD_TEST_ONLY";

/// Both drivers of the server.
const DRIVERS: [Driver; 2] = [Driver::Uring, Driver::Epoll];

/// Shard counts by name. With four, some shards take no part in a delivery, and there may be more
/// shards than CPUs.
const SHARD_COUNTS: [(&str, usize); 3] = [("one", 1), ("two", 2), ("four", 4)];

/// Driver and shard count for one run of a test. The count is `None` if the test names no counts.
type Combination = (Driver, Option<usize>);

/// Runs `body` with io_uring and with epoll as the server's I/O driver.
pub(crate) fn both_drivers(body: impl Fn(Driver)) {
    run(test_name(&body), &[], &|driver, _| body(driver));
}

/// Runs `body` with both I/O drivers and with each of the shard `counts`, which are 1, 2 or 4.
pub(crate) fn on_shards(counts: &[usize], body: impl Fn(Driver, usize)) {
    run(test_name(&body), counts, &|driver, cores| {
        body(driver, cores.expect("a shard count"));
    });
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
    if let Some(only) = env::var(ONLY_VARIABLE).ok().filter(|only| !only.is_empty()) {
        keep_only(&mut chosen, &only);
        if chosen.is_empty() {
            println!("skipped: no combination matches {ONLY_VARIABLE}={only}");
        }
    } else if !is_second_tier() && !is_soak_run() {
        chosen = vec![first_tier_choice(name, &chosen)];
    }
    for (driver, cores) in chosen {
        let cores_text = cores.map_or(String::new(), |cores| format!(" x{cores}"));
        println!("combination: {}{cores_text}", driver.name());
        body(driver, cores);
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
        } else {
            let count = shard_count(word);
            combinations.retain(|(_, cores)| cores.is_none_or(|cores| cores == count));
        }
    }
}

/// Returns the combination with which the first tier runs the test `name`.
fn first_tier_choice(name: &str, combinations: &[Combination]) -> Combination {
    combinations[crc32c(name.as_bytes()) as usize % combinations.len()]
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
    }

    #[test]
    #[should_panic(expected = "\"three\" is not")]
    fn unknown_word_is_an_error() {
        keep_only(&mut combinations(&[]), "three");
    }
}
